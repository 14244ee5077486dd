//! The ports that installed services have in `--port`.

use flux_session::host::layout::Layout;
use flux_supervisor::firewall::CopyPort;

use super::Service;
use crate::config::service_files::installed;

/// Returns the fixed port of the service `name`.
pub(crate) fn fixed(layout: &Layout, name: &str) -> Option<CopyPort> {
    let flags = Service::new(layout, name).ok()?.flags()?;
    Some(CopyPort {
        port: flags.fixed_port()?,
        service: name.to_owned(),
        is_private: flags.has_private_port(),
    })
}

/// Returns the fixed ports of the services that run. The port of one that has failed may be another program's.
pub(crate) async fn running(layout: &Layout) -> Vec<CopyPort> {
    let mut ports = Vec::new();
    for name in installed(layout).unwrap_or_default() {
        if let (Some(port), Ok(service)) = (fixed(layout, &name), Service::new(layout, &name))
            && service.supervisor().await.is_some()
            && !service.status().await.has_failed()
        {
            ports.push(port);
        }
    }
    ports
}
