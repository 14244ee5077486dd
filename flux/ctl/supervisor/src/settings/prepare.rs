//! Asks `flux-prepare.socket` for what an installed service needs root for before each release: access to that release's
//! writable paths, and the current variables of its unit.

use std::io;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::timeout;

use crate::settings::launch::{Environment, Launch};

/// Names the socket. The packaged unit sets it.
pub(crate) const SOCKET_VARIABLE: &str = "FLUX_PREPARE_SOCKET";

/// The `RuntimeMaxSec=` of `flux-prepare@.service`.
const TIMEOUT: Duration = Duration::from_secs(60);
const RESPONSE_BYTES_MAX: u64 = 8 << 20;

/// Both messages are JSON. Fields may only be added, because the two sides can be of different versions.
#[derive(Serialize, Deserialize)]
pub struct Request {
    /// The name of the installed service.
    pub service: String,
    /// The version that is about to start.
    pub version: String,
}

/// The reply to a [`Request`].
#[derive(Serialize, Deserialize)]
pub struct Response {
    /// What systemd would start the unit with now. `None` for a unit that was set up by hand.
    pub environment: Option<Environment>,
    /// Messages for the supervisor's log.
    pub warnings: Vec<String>,
}

/// Updates the environment of `launch`, and returns warnings. After a failure, the last response still applies.
pub(crate) async fn request(launch: &mut Launch) -> Vec<String> {
    let Some(socket) = launch.variable(SOCKET_VARIABLE).filter(|it| !it.is_empty()) else {
        return Vec::new();
    };
    let Ok(version) = launch.next_version() else { return Vec::new() };
    let request = Request { service: launch.flags.instance.service.clone(), version };
    let result = timeout(TIMEOUT, call(Path::new(socket), &request)).await;
    let response = result.unwrap_or_else(|late| Err(late.into())).unwrap_or_else(|error| {
        let warning = format!(
            "did not update the writable paths and the unit's variables, because flux-prepare.socket failed: {error}"
        );
        Response { environment: None, warnings: vec![warning] }
    });
    let mut edits = launch.edits.0.borrow_mut();
    if let Some(latest) = response.environment {
        let first = edits.take().map_or_else(|| latest.clone(), |(first, _)| first);
        *edits = Some((first, latest));
    }
    if let Some((first, latest)) = &*edits {
        let is_edited = |name: &str| first.get(name) != latest.get(name);
        launch.environment.retain(|(name, _)| !name.to_str().is_some_and(is_edited));
        let edited = latest.iter().filter(|(name, _)| is_edited(name));
        launch.environment.extend(edited.map(|(name, value)| (name.into(), value.into())));
    }
    response.warnings
}

async fn call(socket: &Path, request: &Request) -> io::Result<Response> {
    let (mut stream, mut bytes) = (UnixStream::connect(socket).await?, Vec::new());
    stream.write_all(&serde_json::to_vec(request)?).await?;
    stream.shutdown().await?;
    stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut bytes).await?;
    serde_json::from_slice(&bytes).map_err(|_| io::Error::other("see `journalctl -u 'flux-prepare@*'`"))
}
