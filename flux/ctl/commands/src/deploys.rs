//! The commands `deploy`, `deploys`, `promote`, `rollback` and `restart`.

mod abort;
mod flags;
mod presence;
mod rollback;
#[cfg(test)]
mod tests;
mod text;

use flux_client::{Answer, Code, Deploy, DeployChange, DeployOutcome, DeployPhase, Error, ServiceDeploys};
use flux_input::command;
use flux_session::output::console::printable;
use flux_session::output::{line, table};
use flux_session::{CliError, Session};
use serde_json::json;

pub(crate) use self::flags::{
    DEPLOY_HELP, List, Promote, RESTART_HELP, ROLLBACK_HELP, Restart, RollBack, Start,
};
use self::presence::{Presence, read_presence, require_running};
pub(crate) use self::rollback::roll_back;
use crate::balancers::outwait_silence;
use crate::names::{require_known, warn_if_unknown};

/// The exit code of a deploy that was rolled back.
pub const ROLLED_BACK: u8 = 7;
/// The exit code of a deploy that waits for a promotion.
const AWAITS_PROMOTION: u8 = 8;

pub(crate) async fn start(session: &mut Session<'_>, what: &Start) -> Result<(), CliError> {
    let Start { service, version, replace, .. } = what;
    let options = what.options()?;
    Box::pin(require_deployable(session, service)).await?;
    if replace.queue {
        announce_queue(session, service).await;
    }
    let client = replace.reason.apply(&session.client);
    let result =
        outwait_silence(session, is_refused, async || client.deploy(service, version, options.clone()).await)
            .await;
    let change = accepted(result, format!("cannot deploy {version} to {service}"))?;
    let Some(deploy) = change.deploy.clone() else {
        let presence = Box::pin(require_running(session, service, version)).await?;
        return print_unchanged(session, service, &change, &presence);
    };
    if !change.changed && deploy.phase != DeployPhase::Done {
        session.log(&format!(
            "{service}: deploy {} to {version} is already running, with its own options",
            deploy.id
        ));
    }
    complete(session, deploy, replace.detach).await
}

/// Returns whether the deploy has recorded its version without starting a copy.
fn has_only_recorded(deploy: &Deploy) -> bool {
    deploy.phase == DeployPhase::Done && deploy.stages.len() == 1
}

fn is_refused<T>(result: &Result<T, Error>) -> bool {
    result.as_ref().is_err_and(|error| error.code() == Code::LostBalancers)
}

/// A service that has had a deploy may get its next version while all its supervisors are stopped.
async fn require_deployable(session: &Session<'_>, service: &str) -> Result<(), CliError> {
    match read(session, Some(service)).await?.iter().any(|found| !found.deploys.is_empty()) {
        true => Ok(()),
        false => require_known(session, service).await,
    }
}

pub(crate) async fn restart(session: &mut Session<'_>, what: &Restart) -> Result<(), CliError> {
    let Restart { service, replace, .. } = what;
    let options = what.options()?;
    if replace.queue {
        announce_queue(session, service).await;
    }
    let client = replace.reason.apply(&session.client);
    let result =
        outwait_silence(session, is_refused, async || client.restart(service, options.clone()).await).await;
    let change = accepted(result, format!("cannot restart {service}"))?;
    let Some(deploy) = change.deploy.clone() else { return unchanged(session, service, &change).await };
    complete(session, deploy, replace.detach).await
}

async fn announce_queue(session: &Session<'_>, service: &str) {
    if let Some(running) = latest(session, service).await.ok().filter(|it| it.phase != DeployPhase::Done) {
        session.log(&format!("{service}: waiting for the end of deploy {}", running.id));
    }
}

pub(crate) async fn promote(session: &mut Session<'_>, what: &Promote) -> Result<(), CliError> {
    let service = &what.service;
    let latest = latest(session, service).await?;
    let result = what.reason.apply(&session.client).promote_deploy(service, latest.id).await;
    let deploy = accepted(result, format!("cannot promote {service}"))?.deploy.unwrap_or(latest);
    complete(session, deploy, what.detach).await
}

/// Follows a deploy and prints its result, unless the command detaches.
async fn complete(session: &mut Session<'_>, deploy: Deploy, detaches: bool) -> Result<(), CliError> {
    if detaches && deploy.phase != DeployPhase::Done {
        return detach(session, &deploy);
    }
    let deploy = follow(session, deploy).await?;
    if deploy.unchanged || has_only_recorded(&deploy) {
        Box::pin(require_running(session, &deploy.service, &deploy.to_version)).await?;
    }
    conclude(session, &deploy)
}

pub(crate) async fn list(session: &mut Session<'_>, what: &List) -> Result<(), CliError> {
    if let Some(service) = what.service.as_deref().filter(|_| what.wait) {
        let deploy = follow(session, latest(session, service).await?).await?;
        return conclude(session, &deploy);
    }
    let services = read(session, what.service.as_deref()).await?;
    let mut deploys: Vec<&Deploy> = services.iter().flat_map(|service| &service.deploys).collect();
    if what.wait {
        deploys.retain(|deploy| deploy.phase != DeployPhase::Done);
        let [deploy] = deploys[..] else {
            let what = format!("{} deploys are running", deploys.len());
            return Err(CliError::Usage {
                what,
                hint: "name the service: registryctl deploys SERVICE --wait".to_owned(),
            });
        };
        let deploy = follow(session, deploy.clone()).await?;
        return conclude(session, &deploy);
    }
    if let Some(service) = what.service.as_deref().filter(|_| deploys.is_empty()) {
        warn_if_unknown(session, service).await;
    }
    if session.output.json {
        return session.print_while_read(&line(&json!({ "services": services })));
    }
    deploys.sort_by_key(|deploy| {
        std::cmp::Reverse((deploy.phase != DeployPhase::Done, text::began_at_ms(deploy)))
    });
    let mut output = table(&text::COLUMNS, deploys.iter().map(|deploy| text::row(deploy)).collect());
    if let ([service], Some(_)) = (&services[..], &what.service) {
        output += &text::details(service);
    }
    session.print_while_read(&output)
}

async fn read(session: &Session<'_>, service: Option<&str>) -> Result<Vec<ServiceDeploys>, CliError> {
    Ok(session
        .client
        .deploys(service)
        .await
        .map_err(|error| CliError::call("cannot list the deploys", error))?
        .value)
}

async fn latest(session: &Session<'_>, service: &str) -> Result<Deploy, CliError> {
    let mut deploys = read(session, Some(service)).await?.into_iter().flat_map(|service| service.deploys);
    deploys.next().ok_or_else(|| CliError::NotFound {
        what: format!("{service} has had no deploy"),
        hint: "`registryctl deploys` lists the deploys of all services".to_owned(),
    })
}

/// Converts the result of a change. The registry's refusals name their own remedy.
fn accepted(result: Result<Answer<DeployChange>, Error>, failure: String) -> Result<DeployChange, CliError> {
    result.map(|answer| answer.value).map_err(|error| match error.code() {
        Code::LostBalancers => {
            CliError::TimedOut { what: format!("{failure}: {error}"), hint: String::new() }
        }
        Code::Precondition => CliError::Refused { what: format!("{failure}: {error}"), hint: String::new() },
        _ => CliError::call(failure, error),
    })
}

/// Shows the progress of a deploy until it has ended or waits for a promotion.
async fn follow(session: &Session<'_>, deploy: Deploy) -> Result<Deploy, CliError> {
    if deploy.phase == DeployPhase::Done {
        return Ok(deploy);
    }
    let (service, id, mut shown) = (&deploy.service, deploy.id, deploy.stages.len().saturating_sub(1));
    let mut announce = |deploy: &Deploy| {
        let stages = deploy.stages.iter().skip(std::mem::replace(&mut shown, deploy.stages.len()));
        stages.filter_map(|stage| text::announcement(deploy, stage)).for_each(|text| session.log(&text));
    };
    announce(&deploy);
    let show = |deploy: &Deploy| {
        announce(deploy);
        text::progress(deploy).inspect(|text| session.console.progress(&format!("{service}: {text}")));
    };
    let _reminder = Reminder { session, service, id };
    let result = session.client.wait_for_deploy(service, id, show).await;
    session.console.end_progress();
    result.inspect(announce).map_err(|error| CliError::Call {
        what: format!("cannot follow deploy {id} of {service}"),
        error,
        hint: format!(
            "the deploy continues without this command; attach with `{deploys}`",
            deploys = command!("registryctl deploys {} --wait", service),
        ),
    })
}

/// Tells a user who interrupts the command that this does not stop the deploy.
struct Reminder<'a, 's> {
    session: &'a Session<'s>,
    service: &'a str,
    id: u64,
}

impl Drop for Reminder<'_, '_> {
    fn drop(&mut self) {
        let Reminder { session, service, id } = self;
        if session.stop.is_cancelled() {
            session.log(&format!(
                "deploy {id} of {service} continues: follow it with `{deploys}`, or end it with `{rollback}`",
                deploys = command!("registryctl deploys {} --wait", service),
                rollback = command!("registryctl rollback {}", service),
            ));
        }
    }
}

/// Prints the result of a deploy that has ended or waits, and returns its exit code.
fn conclude(session: &mut Session<'_>, deploy: &Deploy) -> Result<(), CliError> {
    let output = if session.output.json {
        let mut result = json!(deploy);
        if deploy.unchanged {
            result["outcome"] = json!("unchanged");
        }
        line(&result)
    } else {
        text::result(deploy).iter().map(|text| format!("{}\n", printable(text))).collect()
    };
    session.print(&output)?;
    match deploy.outcome {
        Some(DeployOutcome::Promoted) => Ok(()),
        Some(_) => Err(CliError::Exit(ROLLED_BACK)),
        None => Err(CliError::Exit(AWAITS_PROMOTION)),
    }
}

fn detach(session: &mut Session<'_>, deploy: &Deploy) -> Result<(), CliError> {
    let Deploy { service, id, .. } = deploy;
    let text = format!(
        "{service}: deploy {id} is running; attach with `{deploys}`",
        deploys = command!("registryctl deploys {} --wait", service),
    );
    session.print(&if session.output.json { line(&json!(deploy)) } else { format!("{}\n", printable(&text)) })
}

/// Reports that the service already has the version.
async fn unchanged(session: &mut Session<'_>, service: &str, change: &DeployChange) -> Result<(), CliError> {
    let presence = Box::pin(read_presence(session, service, &change.current_version)).await?;
    print_unchanged(session, service, change, &presence)
}

fn print_unchanged(
    session: &mut Session<'_>,
    service: &str,
    change: &DeployChange,
    presence: &Presence,
) -> Result<(), CliError> {
    let version = &change.current_version;
    let text = match presence {
        Presence::Up | Presence::Unconfirmed { .. } => format!("{service}: already runs {version}"),
        Presence::Down { .. } | Presence::NotInstalled => {
            format!("{service}: {version} is already recorded, but no instance of it is up")
        }
    };
    session.print(&match session.output.json {
        true => line(
            &json!({ "service": service, "to_version": version, "phase": "done", "outcome": "unchanged" }),
        ),
        false => format!("{}\n", printable(&text)),
    })
}
