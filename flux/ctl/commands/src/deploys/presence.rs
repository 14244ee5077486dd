//! Checks that a version runs, for the commands that can end without having started a copy of it.

use flux_client::{Placement, Status};
use flux_session::{CliError, Session};

use crate::availability::reported_placements;

/// Whether the recorded version of a service runs.
pub(super) enum Presence {
    /// A copy of it is up.
    Up,
    /// An instance is up, but no host reports a ready copy. The copy has crashed, or its host's report is late.
    Unconfirmed { cause: String },
    /// No copy of it is up, although the service has placements, instances of that version, or only instances that are out.
    Down { cause: String },
    /// Nothing is there to run it yet.
    NotInstalled,
}

pub(super) async fn read_presence(
    session: &Session<'_>,
    service: &str,
    version: &str,
) -> Result<Presence, CliError> {
    let failed = |error| CliError::call(format!("cannot check that {service} has a ready copy"), error);
    let placements = Box::pin(reported_placements(session, Some(service))).await.map_err(failed)?;
    let has_failed = |placement: &Placement| placement.ready == 0 && !placement.problem.is_empty();
    let mut instances = Box::pin(session.client.list(Some(service))).await.map_err(failed)?.value;
    let is_all_out = !instances.is_empty() && instances.iter().all(|instance| instance.status != Status::Up);
    instances.retain(|instance| instance.version == version);
    let is_up = instances.iter().any(|instance| instance.status == Status::Up)
        || placements.iter().any(|placement| placement.worker && !has_failed(placement));
    if let Some(first) = placements.first().filter(|_| placements.iter().all(has_failed)) {
        let cause = format!("{}: {}", first.host, first.problem);
        return Ok(if is_up { Presence::Unconfirmed { cause } } else { Presence::Down { cause } });
    }
    Ok(match instances.first() {
        _ if is_up => Presence::Up,
        Some(first) => {
            Presence::Down { cause: format!("{} has the status {}", first.id, first.status.as_str()) }
        }
        None if placements.is_empty() && !is_all_out => Presence::NotInstalled,
        None => Presence::Down { cause: "none is registered".to_owned() },
    })
}

/// Fails if no copy of the recorded `version` is up, unless the service has yet to be installed.
pub(super) async fn require_running(
    session: &Session<'_>,
    service: &str,
    version: &str,
) -> Result<Presence, CliError> {
    match read_presence(session, service, version).await? {
        Presence::Down { cause } => Err(CliError::Refused {
            what: format!("{service}: {version} is recorded, but no copy of it is up ({cause})"),
            hint: "`registryctl doctor` names the remedy".to_owned(),
        }),
        presence => Ok(presence),
    }
}
