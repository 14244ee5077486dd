//! The command `rollback`.

use flux_client::{Code, Deploy, DeployChange, DeployOutcome, DeployPhase};
use flux_input::command;
use flux_session::output::console::printable;
use flux_session::{CliError, Session};

use super::presence::{Presence, read_presence};
use super::{
    ROLLED_BACK, RollBack, abort, accepted, conclude, detach, follow, latest, print_unchanged, read,
};

pub(crate) async fn roll_back(session: &mut Session<'_>, what: &RollBack) -> Result<(), CliError> {
    let (service, to) = (&what.service, what.to.as_deref());
    let (client, failure) = (what.reason.apply(&session.client), format!("cannot roll back {service}"));
    if what.abort_command
        && let Some(host) = Box::pin(abort::command(session, what)).await?
        && to.is_none()
    {
        // Any deploy that the command belonged to has been rolled back, and a further rollback would undo the one before.
        if let Some(deploy) =
            latest(session, service).await.ok().filter(|it| it.outcome.is_some() && !what.detach)
        {
            follow(session, deploy).await?;
        }
        return abort::report(session, service, Some(&host));
    }
    let mut latest = latest(session, service).await?;
    if what.abort_command && to.is_none() && latest.outcome.is_some() {
        return abort::report(session, service, None);
    }
    let undone = latest.id;
    // A further return can start only when the running deploy has ended.
    let goes_further =
        to.is_some_and(|to| to != latest.from_version && (latest.undoes == 0 || to != latest.to_version));
    if goes_further && latest.outcome.is_none() {
        let result = client.rollback(service, undone, Some(&latest.from_version)).await;
        latest = accepted(result, failure.clone())?.deploy.unwrap_or(latest);
    }
    let change = loop {
        let result = client.rollback(service, undone, to).await;
        let is_refused = result
            .as_ref()
            .is_err_and(|error| matches!(error.code(), Code::Precondition | Code::LostBalancers));
        if is_refused && latest.phase != DeployPhase::Done {
            latest = super::latest(session, service).await?;
            if latest.id == undone && latest.outcome.is_some() {
                latest = follow(session, latest).await?;
                continue;
            }
        }
        break accepted(result, failure)?;
    };
    let version = match change.deploy.clone() {
        Some(running) if what.detach && running.phase != DeployPhase::Done => {
            return detach(session, &running);
        }
        Some(deploy) => Box::pin(report(session, what, change.clone(), deploy)).await?,
        None => change.current_version.clone(),
    };
    let presence = Box::pin(read_presence(session, service, &version)).await?;
    if change.deploy.is_none() {
        print_unchanged(session, service, &change, &presence)?;
    }
    match presence {
        Presence::Down { cause } | Presence::Unconfirmed { cause } if !version.is_empty() => {
            session.log(&format!(
                "{service}: no host has a ready copy of {version} ({cause}); `registryctl doctor` names the remedy"
            ));
            Err(CliError::Exit(ROLLED_BACK))
        }
        _ => Ok(()),
    }
}

/// Follows the rollback and prints its result. Returns the version that should serve now, which is empty if none is recorded.
async fn report(
    session: &mut Session<'_>,
    what: &RollBack,
    change: DeployChange,
    deploy: Deploy,
) -> Result<String, CliError> {
    let service = &what.service;
    if !change.changed && deploy.phase == DeployPhase::Done {
        let history = read(session, Some(service)).await?.into_iter().flat_map(|it| it.deploys);
        let earlier = history
            .filter(|it| it.outcome == Some(DeployOutcome::Promoted) && it.undoes == 0)
            .filter(|it| it.to_version == change.current_version)
            .map(|it| it.from_version)
            .find(|it| !it.is_empty() && *it != change.current_version);
        let kind =
            if deploy.restart && deploy.undoes == 0 && deploy.outcome == Some(DeployOutcome::RolledBack) {
                "restart"
            } else {
                "deploy"
            };
        let mut text = format!("{service}: nothing changed: its last {kind} has been undone already");
        if !change.current_version.is_empty() {
            text += &format!(
                ", and it stays on {}; `{rollback}` goes further back",
                change.current_version,
                rollback = command!(
                    "registryctl rollback {} --to {}",
                    service,
                    earlier.as_deref().unwrap_or("VERSION")
                ),
            );
        }
        if !session.output.json && (deploy.undoes == 0 || deploy.outcome == Some(DeployOutcome::Promoted)) {
            session.print(&format!("{}\n", printable(&text)))?;
            return Ok(change.current_version);
        }
        session.log(&text);
    }
    let deploy = follow(session, deploy).await?;
    match conclude(session, &deploy) {
        Ok(()) => Ok(deploy.to_version),
        // That is the aim, unless it was the return itself that failed.
        Err(CliError::Exit(ROLLED_BACK))
            if deploy.undoes == 0 || what.to.as_ref() == Some(&deploy.from_version) =>
        {
            Ok(deploy.from_version)
        }
        Err(error) => Err(error),
    }
}
