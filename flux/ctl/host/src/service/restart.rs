//! Moves a service's unit to the installed program. Its supervisor hands over if it can. Otherwise the unit restarts, and
//! its requests wait for the new copies, unless other hosts can take them.

use std::time::{Duration, SystemTime};

use flux_client::internal::{is_retiring, own_status};
use flux_client::{Instance, Status};
use flux_commands::losses;
use flux_session::host::layout::Layout;
use flux_session::{CliError, Session};
use flux_supervisor::{HandoverRefusal, UnitStatus, ask_for_handover};
use proto::registry::v1::loss::Need;
use tokio::time::{Instant, sleep, timeout};

use super::Service;
use crate::servers::running::{self, State};
use crate::servers::turn::{Obstacle, POLL_INTERVAL, Turns, wait};
use crate::system::{failpoint, journal};

pub(crate) const PROGRAM: &str = "registryctl";

/// For how long a service that was crashing is watched for a further exit.
const CRASH_WATCH: Duration = Duration::from_secs(30);

/// How long a start may keep failing.
const RETRY_TIME: Duration = Duration::from_secs(60);
/// How long a supervisor may take to respond. It exceeds the limits of a handover's steps.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(90);

/// What the restarts of a host's services share.
pub(crate) struct Restarts<'a> {
    pub layout: &'a Layout,
    pub turns: &'a Turns<'a>,
    pub force: bool,
}

/// Where the requests of a service go while its unit restarts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cover {
    OtherHosts,
    /// They wait for the new copies.
    Wait,
}

impl Restarts<'_> {
    pub async fn upgrade(&self, session: &Session<'_>, name: &str) -> Result<State, CliError> {
        let service = Service::new(self.layout, name)?;
        let earlier = service.status().await;
        let state = Box::pin(self.replace_supervisor(session, &service)).await?;
        if matches!(state, State::Stopped | State::Failing) {
            return Ok(state);
        }
        // A new supervisor counts from 0, and the cause of the earlier exits may have been repaired.
        let was_crashing =
            earlier.has_failed() || matches!(earlier, UnitStatus::Restarted(running::CRASHES_MAX..));
        let excused = if state == State::Current { earlier.restarts() } else { 0 };
        let end = Instant::now() + if was_crashing { CRASH_WATCH } else { Duration::ZERO };
        loop {
            let status = service.status().await;
            let is_failing = status.has_failed() || was_crashing && status.restarts() > excused;
            if is_failing || Instant::now() >= end {
                if is_failing || status.is_problem() || status.restarts() > 0 {
                    session.log(&format!("warning: {}: {status}", service.unit));
                }
                return Ok(if is_failing { State::Failing } else { state });
            }
            session.console.progress(&format!("waiting to see whether {} keeps running", service.unit));
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn replace_supervisor(
        &self,
        session: &Session<'_>,
        service: &Service<'_>,
    ) -> Result<State, CliError> {
        let state = running::state(session, &service.unit, PROGRAM, self.turns.limit).await?;
        if state != State::Outdated {
            return Ok(state);
        }
        // `install` has given the unit all its flags in this file.
        if let Err(error) = service.read_flags().and_then(|run| run.map_or(Ok(()), |run| run.check())) {
            return Err(service.rejected(&error.explain(&[]).1));
        }
        let may_stay = async || service.hand_over(session, self.force).await;
        if wait(session, self.turns.limit, may_stay).await? {
            return Ok(State::Upgraded);
        }
        let check = async || self.cover(session, service).await;
        let restart = async |cover: Cover| self.restart(session, service, cover).await;
        self.turns.take(session, &service.unit, check, restart).await.map(|()| State::Restarted)
    }

    async fn restart(
        &self,
        session: &Session<'_>,
        service: &Service<'_>,
        cover: Cover,
    ) -> Result<(), CliError> {
        let name = service.name;
        Box::pin(service.keep_host_names()).await?;
        if cover == Cover::Wait {
            session.log(&format!("holding the requests of {name}, which no other host can take"));
        }
        failpoint::reach(&format!("upgrade-restart-{name}"));
        Box::pin(service.restart(session)).await
    }

    /// Checks that the unit may restart now.
    async fn cover(&self, session: &Session<'_>, service: &Service<'_>) -> Result<Cover, Obstacle> {
        let (client, name) = (&session.client, service.name);
        let deploys = Box::pin(client.deploys(Some(name))).await?.value;
        if deploys.iter().flat_map(|it| &it.deploys).any(|deploy| deploy.outcome.is_none()) {
            return Err(Obstacle::Wait(format!("the deploy of {name} to end")));
        }
        let hosts = [self.turns.host.address.to_string(), service.host().await.unwrap_or_default()];
        let mut own = Box::pin(client.list(Some(name))).await?.value;
        own.retain(|copy| hosts.contains(&copy.host));
        let refuse = |what: String, hint: String| match self.force {
            true => Ok(()),
            false => Err(Obstacle::Fatal(CliError::Refused { what, hint })),
        };

        if let Some(Instance { id, status, .. }) =
            own.iter().find(|copy| own_status(copy) == Status::Draining && !is_retiring(copy))
        {
            refuse(
                format!("a restart would put {id} back into rotation; its status is {}", status.as_str()),
                format!("run `registryctl up {id}`, stop {}, or give --force", service.unit),
            )?;
        }
        if own.iter().all(|copy| copy.status != Status::Up) {
            return Ok(Cover::OtherHosts);
        }
        let losses = Box::pin(losses::read(session, Some(name), hosts.to_vec())).await?;
        if losses.iter().all(|loss| loss.need() == Need::MinReady) {
            return Ok(Cover::OtherHosts);
        }

        let placements = Box::pin(client.placements(Some(name))).await?.value;
        // If the program did not start again on another host, it may not here either.
        let elsewhere = || placements.iter().filter(|it| !self.force && !hosts.contains(&it.host));
        if let Some(other) = elsewhere().find(|it| it.unreported) {
            return Err(Obstacle::Wait(format!("{name} on {} to report to the new leader", other.host)));
        }
        if let Some(other) = elsewhere().find(|it| !it.problem.is_empty()) {
            return Err(Obstacle::Wait(format!(
                "{name} on {} ({}), because only --force restarts its last working copy",
                other.host, other.problem
            )));
        }
        Ok(Cover::Wait)
    }
}

impl Service<'_> {
    fn rejected(&self, why: &str) -> CliError {
        CliError::Refused {
            what: format!(
                "{} keeps running under the old program, because the new one rejects it: {why}",
                self.unit
            ),
            hint: "correct the service with `registryctl install`, and repeat the command".to_owned(),
        }
    }

    /// Has the supervisor replace itself. Returns false if the unit needs a restart instead.
    async fn hand_over(&self, session: &Session<'_>, force: bool) -> Result<bool, Obstacle> {
        let unit = &self.unit;
        if running::look(unit, PROGRAM).await? != State::Outdated {
            return Ok(true);
        }
        let Some(supervisor) = self.supervisor().await else {
            return Ok(false);
        };
        if self.problem().await.is_some() {
            return Ok(false);
        }
        match timeout(HANDOVER_TIMEOUT, ask_for_handover(supervisor.pid.as_raw().cast_unsigned())).await {
            Ok(Ok(Ok(_))) => Ok(running::look(unit, PROGRAM).await? == State::Current),
            Ok(Ok(Err(why @ HandoverRefusal::Busy(_)))) => Err(Obstacle::Wait(format!("{unit}: {why}"))),
            Ok(Ok(Err(HandoverRefusal::Rejected(why)))) if !force => {
                Err(Obstacle::Fatal(self.rejected(&why)))
            }
            Ok(Ok(Err(why))) => {
                session.log(&format!("warning: {unit} cannot hand over: {why}"));
                Ok(false)
            }
            // Its sandbox may forbid the socket.
            Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused => Ok(false),
            Ok(Err(error)) => Err(Obstacle::Fatal(CliError::Other(format!(
                "the supervisor of {unit} ended during its handover: {error}; see `journalctl -u {unit}`"
            )))),
            Err(_) => Err(Obstacle::Wait(format!("the supervisor of {unit} to respond"))),
        }
    }

    pub(super) async fn problem(&self) -> Option<UnitStatus> {
        Some(self.status().await).filter(UnitStatus::is_problem)
    }

    /// Restarts the unit, and waits until it is ready if it was before. A signal does not interrupt it.
    pub(super) async fn restart(&self, session: &Session<'_>) -> Result<(), CliError> {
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
