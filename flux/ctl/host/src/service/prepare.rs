//! Serves one connection of `flux-prepare.socket`, as root. Only a service's supervisor gets a response. It chooses among
//! the releases that are on the host, and everything else comes from files that only root can write.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use flux_session::CliError;
use flux_session::host::layout::Layout;
use flux_supervisor::prepare::{Request, Response};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::Service;
use super::account::find_user;
use super::acl::Subject;
use super::sandbox::SANDBOX_DROP_IN;
use super::writable::Writable;
use crate::config::service_files::user_part;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_BYTES_MAX: u64 = 4 << 10;

pub(crate) async fn run(layout: &Layout) -> Result<(), CliError> {
    let failed = |error: io::Error| CliError::Other(format!("cannot serve flux-prepare.socket: {error}"));
    let (mut stream, request) = receive().await.map_err(failed)?;
    let (service, peer) = (Service::new(layout, &request.service)?, stream.peer_cred().map_err(failed)?);
    let supervisor = service.supervisor().await.map(|it| (Some(it.pid.as_raw()), it.user.as_raw()));
    if supervisor != Some((peer.pid(), peer.uid())) {
        return Err(CliError::Other(format!("the caller is not the main process of {}", service.unit)));
    }
    let mut warnings = Box::pin(service.open_release(&request.version)).await?;
    warnings.extend(service.edited_originals());
    let environment = match layout.read(&service.env)?.as_deref().and_then(user_part) {
        Some(_) => Some(Box::pin(service.environment()).await?),
        None => None,
    };
    // Each comes from another call of systemctl. A failed call must not look like deleted variables.
    let expected = ["PATH", "FLUX_INSTALLED", "COMMAND"];
    if environment.as_ref().is_some_and(|all| expected.iter().any(|name| !all.contains_key(*name))) {
        return Err(CliError::Other(format!("systemctl does not show the variables of {}", service.unit)));
    }
    let response = serde_json::json!(Response { environment, warnings }).to_string();
    stream.write_all(response.as_bytes()).await.map_err(failed)
}

async fn receive() -> io::Result<(UnixStream, Request)> {
    let stream = std::os::unix::net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    stream.local_addr()?; // fails unless it is a socket
    stream.set_nonblocking(true)?;
    let (mut limited, mut bytes) = (UnixStream::from_std(stream)?.take(REQUEST_BYTES_MAX), Vec::new());
    timeout(REQUEST_TIMEOUT, limited.read_to_end(&mut bytes)).await??;
    Ok((limited.into_inner(), serde_json::from_slice(&bytes)?))
}

impl Service<'_> {
    /// Gives the service its writable paths in the release `version`, and returns warnings.
    pub(super) async fn open_release(&self, version: &str) -> Result<Vec<String>, CliError> {
        let drop_in = self.layout.read(&format!("{}/{SANDBOX_DROP_IN}", self.drop_ins))?.unwrap_or_default();
        let mut warnings = Vec::new();
        for path in Writable::versioned_in(&drop_in) {
            let name = self.user_name().await?;
            let user = find_user(&name).ok_or_else(|| {
                CliError::Other(format!("the user {name} does not exist; repeat `install`"))
            })?;
            let granted = Writable::new(path, &self.layout.path(&self.state))
                .and_then(|path| path.grant(&user, Subject::user(user.uid.as_raw()), Some(version)));
            warnings.extend(granted.unwrap_or_else(|error| vec![error.explain(&[]).1]));
        }
        Ok(warnings)
    }
}
