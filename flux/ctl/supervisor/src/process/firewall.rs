//! Tells the host's firewall about the port of a copy, before its program listens there. Only a host that `init` or `join`
//! has set up has the socket of `flux-firewall.service`.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::Duration;

use flux_client::Instance;
use flux_session::{CliError, Session};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::timeout;

pub use crate::process::listener::listeners_by_port;
use crate::settings::flags::Run;
use crate::settings::port::FIREWALL_SOCKET;
pub use crate::system::address::{claimed_ports, is_claimed};

/// It leaves time for the unit to start, at a boot at which all services start too.
const TIMEOUT: Duration = Duration::from_secs(60);
const RESPONSE_BYTES_MAX: u64 = 64 << 10;

/// The port of one copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyPort {
    /// The TCP port, on all of the host's addresses.
    pub port: u16,
    /// Empty if the service is unknown.
    pub service: String,
    /// If false, the port is closed only while the registry says that the service is internal.
    pub is_private: bool,
}

/// Both messages are JSON. Fields may only be added, because the two sides can be of different versions.
#[derive(Default, Serialize, Deserialize)]
pub struct Request {
    /// A copy that is about to start.
    pub starting: Option<CopyPort>,
    /// Copies that already listen. Only root may name them.
    pub running: Vec<CopyPort>,
}

/// The reply to a [`Request`], which is sent once the kernel has the rules.
#[derive(Serialize, Deserialize)]
pub struct Response {
    /// Why the port stays open to the public.
    pub warning: Option<String>,
}

/// Sends `request`. Returns `None` if this host has no firewall.
pub async fn call(request: &Request) -> Result<Option<Response>, CliError> {
    let exchange = async {
        let mut stream = match UnixStream::connect(FIREWALL_SOCKET).await {
            Ok(stream) => stream,
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => return Ok(None),
            Err(_) if !Path::new(FIREWALL_SOCKET).exists() => return Ok(None),
            Err(error) => return Err(error),
        };
        stream.write_all(&serde_json::to_vec(request)?).await?;
        stream.shutdown().await?;
        let mut bytes = Vec::new();
        stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut bytes).await?;
        io::Result::Ok(Some(serde_json::from_slice(&bytes)?))
    };
    let result = timeout(TIMEOUT, exchange).await.unwrap_or_else(|late| Err(late.into()));
    result.map_err(|error| CliError::TimedOut {
        what: format!("flux-firewall.service does not respond: {error}"),
        hint: "see `journalctl -u flux-firewall`".to_owned(),
    })
}

/// Returns once the firewall knows the port of `instance`. A port that must be closed is not used without its response.
pub(crate) async fn announce(
    session: &Session<'_>,
    flags: &Run,
    instance: &Instance,
) -> Result<(), CliError> {
    let is_private = flags.has_private_port();
    let starting = CopyPort { port: instance.port, service: instance.service.clone(), is_private };
    match call(&Request { starting: Some(starting), running: Vec::new() }).await {
        Ok(Some(Response { warning: Some(why) })) if is_private => {
            session.log(&format!("warning: the firewall does not close port {}: {why}", instance.port));
            Ok(())
        }
        Err(error) if is_private => Err(error),
        _ => Ok(()),
    }
}
