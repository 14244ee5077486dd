//! What `upgrade`, `reset` and `hosts address` do to each installed service.

use flux_client::{Code, Status};
use flux_session::host::layout::{self, Layout, failed};
use flux_session::{CliError, Session};
use flux_supervisor::{ADDRESS_VARIABLE, is_own, local_host};

use super::hold::Notice;
use super::{Service, recorded_address, substitutes};
use crate::config::lines;
use crate::config::record::Record;
use crate::config::service_files::installed;
use crate::system::changes::Changes;
use crate::system::units;

/// Gives a host of an earlier release what keeps its services' addresses and volumes through a restart.
pub(crate) async fn convert(
    session: &Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    record: &Record,
) -> Result<(), CliError> {
    record_address(session, layout, changes, record).await?;
    for name in installed(layout)? {
        let service = Service::new(layout, &name)?;
        // A failure is reported when it is the service's turn.
        if let Some(paths) = Box::pin(service.keep_volumes()).await.ok().filter(|paths| !paths.is_empty()) {
            session.log(&format!(
                "{name} now keeps the data in {} when its containers are replaced; that implies --stop-first",
                paths.join(" and ")
            ));
        }
    }
    Ok(())
}

/// Records the address that the services use, which is that of the `record` unless the host has several.
async fn record_address(
    session: &Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    record: &Record,
) -> Result<(), CliError> {
    if recorded_address(layout).is_some() {
        return Ok(());
    }
    if !is_own(record.address) {
        session.log(&format!(
            "warning: this host lacks its address {}; bring it back and repeat the command, or run `registryctl hosts address`",
            record.address
        ));
        return Ok(());
    }
    let address = local_host(&layout.endpoints()?).await.unwrap_or_else(|| record.address.to_string());
    let text = layout.read(layout::CLIENT_ENV)?.unwrap_or_default();
    match lines::with_line(&text, &format!("{ADDRESS_VARIABLE}="), &address, true) {
        Some(text) => changes.edit(layout::CLIENT_ENV, &text).map(drop),
        None => Ok(()),
    }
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

/// Restarts a service, and removes what it has left at the `old` addresses. If no other host serves it, the balancers
/// hold its requests meanwhile.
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
    let all = Box::pin(client.list(Some(name))).await.map_err(failure)?.value;
    let (own, others): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|it| it.host == host || old.contains(&&it.host));
    if layout.is_system {
        Box::pin(service.keep_volumes()).await?;
        Box::pin(service.record_nat(session)).await?;
        let as_service = layout.client(session, layout.read(&service.token)?.unwrap_or_default().trim())?;
        let mut notice = None;
        let mut only_copies = &own[..0];
        if let Some(copy) = own.iter().filter(|it| it.status == Status::Up).max_by_key(|it| it.reg_rev) {
            let addresses = Vec::from_iter(old.iter().copied().chain([&host]).cloned());
            if !Box::pin(substitutes::find(session, &addresses, copy, &others))
                .await
                .map_err(failure)?
                .suffice
            {
                only_copies = &own;
            }
            notice = Box::pin(Notice::offer(session, &as_service, name, &copy.host)).await;
        }
        let result = tokio::select! {
            result = Box::pin(units::control(session, "try-restart", &service.unit)) => result,
            never = Box::pin(service.force_drain(&as_service, only_copies)) => match never {},
        };
        if let Some(notice) = notice {
            notice.withdraw().await;
        }
        result?;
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
