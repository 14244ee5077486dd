//! Restarts a service's unit for `upgrade`. The balancers hold its requests meanwhile, unless other hosts can take them.

use std::time::{Duration, SystemTime};

use flux_client::tables::Table;
use flux_client::{Client, Code, Error, Instance, Status};
use proto::registry::v1 as wire;
use tokio::time::{Instant, sleep};

use super::Service;
use crate::commands::pause;
use crate::install::journal;
use crate::install::layout::{Layout, failed};
use crate::install::running::{self, State};
use crate::install::turn::{Obstacle, POLL_INTERVAL, Turns, wait};
use crate::supervisor::{FAILED, NOT_READY};
use crate::{CliError, Session};

const PROGRAM: &str = "registryctl";

/// How long a request may be held. The odd value tells this pause from an operator's, also on nodes of 0.1.2.
const HOLD_MS: u32 = 300_007;
/// How long a start may keep failing, and the registry may stay unavailable for the resume.
const RETRY_TIME: Duration = Duration::from_secs(60);
/// How many other copies are tried as a substitute, and how long the balancers may take to confirm each.
const SUBSTITUTES_MAX: usize = 3;
const SUBSTITUTE_WAIT: Duration = Duration::from_secs(2);

/// What the restarts of a host's services share.
pub(in crate::install) struct Restarts<'a> {
    pub layout: &'a Layout,
    pub turns: &'a Turns<'a>,
    /// A client that may pause services.
    pub operator: Option<Client>,
    pub force: bool,
}

impl Restarts<'_> {
    /// Ends the pause that a killed command has left, once the unit has started.
    pub async fn finish_interrupted(&self, session: &Session<'_>, name: &str) -> Result<(), CliError> {
        let (service, Some(operator)) = (Service::new(self.layout, name)?, &self.operator) else {
            return Ok(());
        };
        let is_left = async || -> Result<bool, Obstacle> { Ok(is_held(session, name).await?) };
        if !wait(session, self.turns.limit, is_left).await? {
            return Ok(());
        }
        let is_settled = async || running::look(&service.unit, PROGRAM).await;
        let finish = async |_: State| resume(session, operator, name).await;
        self.turns.take(session, &service.unit, is_settled, finish).await
    }

    pub async fn upgrade(&self, session: &Session<'_>, name: &str) -> Result<State, CliError> {
        let service = Service::new(self.layout, name)?;
        let state = running::state(session, &service.unit, PROGRAM, self.turns.limit).await?;
        if state != State::Outdated {
            if let Some(problem) = service.problem().await.filter(|_| state == State::Current) {
                session.log(&format!("warning: {}: {problem}", service.unit));
            }
            return Ok(state);
        }
        let check = async || self.needs_hold(session, &service).await;
        let restart = async |needs_hold: bool| -> Result<(), CliError> {
            let Some(operator) = self.operator.as_ref().filter(|_| needs_hold) else {
                return service.restart(session).await;
            };
            let result = match Box::pin(hold(session, operator, name)).await {
                Ok(()) => service.restart(session).await,
                failure => failure,
            };
            Box::pin(resume(session, operator, name)).await.and(result)
        };
        self.turns.take(session, &service.unit, check, restart).await.map(|()| State::Upgraded)
    }

    /// Checks that the unit may restart now, and returns whether its requests must be held.
    async fn needs_hold(&self, session: &Session<'_>, service: &Service<'_>) -> Result<bool, Obstacle> {
        let (client, name) = (&session.client, service.name);
        let deploys = Box::pin(client.deploys(Some(name))).await?.value;
        if deploys.iter().flat_map(|it| &it.deploys).any(|deploy| deploy.outcome.is_none()) {
            return Err(Obstacle::Wait(format!("the deploy of {name} to end")));
        }
        let hosts = [self.turns.host.address.to_string(), service.host().await.unwrap_or_default()];
        let all = Box::pin(client.list(Some(name))).await?.value;
        let (own, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|it| hosts.contains(&it.host));
        let refuse = |what: String, hint: String| match self.force {
            true => Ok(()),
            false => Err(Obstacle::Fatal(CliError::Refused { what, hint })),
        };

        let keeps_maintenance = service.supervisor().await.is_some_and(|it| !it.is_outdated());
        let is_kept = |status| status == Status::Up || status == Status::Maintenance && keeps_maintenance;
        if let Some(Instance { id, status, .. }) = own.iter().find(|it| !is_kept(it.status)) {
            refuse(
                format!("a restart would put {id} back into rotation; its status is {}", status.as_str()),
                format!("run `registryctl up {id}`, stop {}, or give --force", service.unit),
            )?;
        }
        let serving = own.iter().filter(|it| it.status == Status::Up).max_by_key(|it| it.reg_rev);
        let Some(copy) = serving else { return Ok(false) };
        if Box::pin(has_substitute(client, copy, &others)).await {
            return Ok(false);
        }

        // If the program did not start again on another host, it may not here either.
        let placements = match Box::pin(client.placements(Some(name))).await {
            Err(error) if matches!(error.code(), Code::Unimplemented | Code::NotFound) => Vec::new(),
            answer => answer?.value,
        };
        let broken = placements.iter().find(|it| !hosts.contains(&it.host) && !it.problem.is_empty());
        if let Some(other) = broken.filter(|_| !self.force) {
            return Err(Obstacle::Wait(format!(
                "{name} on {} ({}), because only --force restarts its last working copy",
                other.host, other.problem
            )));
        }
        if let Some(pause) = Box::pin(pause::read(session, name)).await? {
            return Ok(pause["maxHoldMs"] == HOLD_MS);
        }
        if self.operator.is_none() {
            refuse(
                format!("only this host serves {name}, and a host without a node may not hold its requests"),
                format!(
                    "give --operator-token-file, or first run `registryctl service pause {name} --wait` on a node; \
                     with --force, requests fail during the restart"
                ),
            )?;
        }
        Ok(true)
    }
}

impl Service<'_> {
    async fn problem(&self) -> Option<String> {
        Some(self.property("StatusText").await)
            .filter(|it| it.starts_with(FAILED) || it.starts_with(NOT_READY))
    }

    /// Restarts the unit, and waits until it is ready if it was before. A signal does not interrupt it.
    async fn restart(&self, session: &Session<'_>) -> Result<(), CliError> {
        let (unit, since, was_ready) = (&self.unit, SystemTime::now(), self.problem().await.is_none());
        Box::pin(running::restart(session, unit, PROGRAM)).await?;
        let end = Instant::now() + RETRY_TIME;
        while let Some(problem) = self.problem().await {
            if !was_ready {
                session.log(&format!("warning: {unit}, as before its restart: {problem}"));
                break;
            } else if Instant::now() >= end {
                journal::show(session, unit, since).await;
                return Err(CliError::Other(format!(
                    "{unit}, after its restart: {problem}; repair it before you upgrade another host"
                )));
            }
            session.console.progress(&format!("waiting for {unit}: {problem}"));
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// Returns whether the balancers have one of `others` in rotation for the requests that `copy` gets.
async fn has_substitute(client: &Client, copy: &Instance, others: &[Instance]) -> bool {
    let is_alike = |it: &&Instance| {
        it.status == Status::Up
            && it.version == copy.version
            && copy.tags.iter().all(|tag| it.tags.contains(tag))
    };
    for other in others.iter().filter(is_alike).take(SUBSTITUTES_MAX) {
        let barrier = client.ready_barrier(&other.id).reachable_only().deadline(SUBSTITUTE_WAIT);
        if barrier.wait().await.is_ok_and(|report| report.is_confirmed()) {
            return true;
        }
    }
    false
}

async fn is_held(session: &Session<'_>, service: &str) -> Result<bool, Error> {
    Ok(Box::pin(pause::read(session, service)).await?.is_some_and(|pause| pause["maxHoldMs"] == HOLD_MS))
}

async fn set_pause(
    operator: &Client,
    service: &str,
    state: &str,
    hold_ms: Option<u32>,
) -> Result<u64, Error> {
    let mut request = wire::SetPauseRequest::default();
    (request.service, request.state, request.max_hold_ms) = (service.to_owned(), state.to_owned(), hold_ms);
    Box::pin(operator.set_pause(request)).await
}

async fn hold(session: &Session<'_>, operator: &Client, service: &str) -> Result<(), CliError> {
    session.log(&format!("holding the requests of {service}, which no other host can take"));
    let what = format!("cannot hold the requests of {service}");
    let revision = set_pause(operator, service, "paused", Some(HOLD_MS)).await;
    let barrier = operator.table_barrier(Table::Pauses, revision.map_err(|error| failed(&what, &error))?);
    let outcome = barrier.wait().await.map_err(|error| failed(&what, &error))?;
    if outcome.report.is_confirmed() && outcome.failed.is_empty() {
        return Ok(());
    }
    let hint = "see `registryctl balancers`, and repeat the command".to_owned();
    Err(CliError::TimedOut { what: format!("{what}: {outcome}"), hint })
}

/// Ends the pause, unless an operator has replaced it. A signal does not interrupt it.
async fn resume(session: &Session<'_>, operator: &Client, service: &str) -> Result<(), CliError> {
    let end = Instant::now() + RETRY_TIME;
    loop {
        let result = match is_held(session, service).await {
            Ok(true) => set_pause(operator, service, "running", None).await.map(drop),
            other => other.map(drop),
        };
        let Err(error) = result else { return Ok(()) };
        if Instant::now() >= end {
            return Err(CliError::TimedOut {
                what: format!("{service} may still be paused: {error}"),
                hint: format!("repeat the command, or run `registryctl service resume {service}`"),
            });
        }
        sleep(POLL_INTERVAL).await;
    }
}
