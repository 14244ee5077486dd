//! What `upgrade`, `reset` and `hosts address` do to each installed service.

use flux_client::Code;
use flux_session::host::layout::{Layout, failed};
use flux_session::{CliError, Session};

use super::Service;
use crate::config::service_files::installed;
use crate::system::changes::Changes;
use crate::system::units;

/// Records what the services need to keep their addresses and data under a new supervisor.
pub(crate) async fn prepare_upgrade(session: &Session<'_>, layout: &Layout) -> Result<(), CliError> {
    for name in installed(layout)? {
        let service = Service::new(layout, &name)?;
        Box::pin(service.record_nat(session)).await?;
        // A failure is reported if the unit must restart.
        let _ = Box::pin(service.keep_host_names()).await;
    }
    Ok(())
}

/// Drains a service and removes its unit, without a call to the registry. Its variables and data stay.
pub(crate) async fn discard(
    session: &Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    name: &str,
) -> Result<(), CliError> {
    let service = Service::new(layout, name)?;
    let own_lines = service.own_lines()?;
    if layout.is_system {
        service.disable(session).await?;
    }
    service.remove_files(session, changes, &own_lines, false)
}

/// Restarts a service, and removes what it has left at the `old` addresses. If no other host serves it, its requests
/// wait meanwhile.
pub(crate) async fn renumber(
    session: &Session<'_>,
    layout: &Layout,
    name: &str,
    old: &[String],
) -> Result<(), CliError> {
    let (service, client) = (Service::new(layout, name)?, &session.client);
    let failure = |error: flux_client::Error| failed(&format!("cannot move {name}"), &error);
    let host = service.host().await.unwrap_or_default();
    let old: Vec<&String> = old.iter().filter(|address| **address != host).collect();
    let mut own = Box::pin(client.list(Some(name))).await.map_err(failure)?.value;
    own.retain(|copy| copy.host == host || old.contains(&&copy.host));
    if layout.is_system {
        Box::pin(service.keep_host_names()).await?;
        Box::pin(service.record_nat(session)).await?;
        Box::pin(units::control(session, "try-restart", &service.unit)).await?;
    }
    // A supervisor that has lost its address cannot deregister.
    for instance in own.iter().filter(|it| it.host != host) {
        let answer = Box::pin(client.deregister(&instance.id, Some(instance.reg_rev))).await;
        if let Some(error) = answer.err().filter(|error| error.code() != Code::Precondition) {
            return Err(failure(error));
        }
    }
    for address in old {
        Box::pin(client.remove_placement(name, address)).await.map_err(failure)?;
    }
    Ok(())
}
