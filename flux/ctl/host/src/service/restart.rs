//! Moves a service's unit to the installed program. Its supervisor hands over if it can. Otherwise the unit restarts, and
//! the balancers hold its requests meanwhile, unless other hosts can take them.

use std::convert::Infallible;
use std::time::{Duration, SystemTime};

use flux_client::internal::{is_retiring, own_status, retire_now};
use flux_client::{Client, Code, FOLLOWER_KEY, Instance, Status};
use flux_commands::pause;
use flux_records::PauseOwner;
use flux_session::host::layout::Layout;
use flux_session::{CliError, Session};
use flux_supervisor::{HandoverRefusal, UnitStatus, ask_for_handover};
use tokio::time::{Instant, sleep, timeout};

use super::hold::{self, Notice, is_held, resume};
use super::{Service, substitutes};
use crate::servers::running::{self, State};
use crate::servers::turn::{Obstacle, POLL_INTERVAL, Turns, wait};
use crate::system::{failpoint, journal};

const PROGRAM: &str = "registryctl";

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
    /// A client that may pause services.
    pub operator: Option<Client>,
    pub force: bool,
}

/// What a restart needs so that no request fails.
#[derive(Default)]
struct Cover {
    /// The host for which to give a [`Notice`].
    notice: Option<String>,
    needs_pause: bool,
    /// The copies in rotation, if no other host can take their requests.
    only_copies: Vec<Instance>,
}

impl Restarts<'_> {
    /// Ends the pause that a killed command has left, once the unit has started. Fails if this host may not end it.
    pub async fn finish_interrupted(&self, session: &Session<'_>, name: &str) -> Result<(), CliError> {
        let service = Service::new(self.layout, name)?;
        let is_left = async || -> Result<bool, Obstacle> { Ok(is_held(session, name).await?) };
        if !wait(session, self.turns.limit, is_left).await? {
            return Ok(());
        }
        let Some(operator) = &self.operator else {
            return Box::pin(self.require_no_pause(session, &service)).await;
        };
        let is_settled = async || running::look(&service.unit, PROGRAM).await;
        let finish = async |_: State| resume(session, operator, name).await;
        self.turns.take(session, &service.unit, is_settled, finish).await
    }

    /// Waits while another host's command may be holding the service's requests, and fails if a killed one left its pause.
    async fn require_no_pause(&self, session: &Session<'_>, service: &Service<'_>) -> Result<(), CliError> {
        let name = service.name;
        let remedy = format!(
            "repeat the command with --operator-token-file, or run `registryctl service resume {name}` on a node"
        );
        // A running command has the service's turn. A host that takes no turns cannot tell it from a killed one.
        let check = async || match is_held(session, name).await? {
            true if self.turns.client.is_none() => Err(Obstacle::Wait(format!(
                "another upgrade to end its pause of {name}; if that command was killed, {remedy}"
            ))),
            is_left => Ok(is_left),
        };
        if Box::pin(self.turns.take(session, &service.unit, check, async |is_left| Ok(is_left))).await? {
            let what =
                format!("an interrupted upgrade has left {name} paused, and this host may not resume it");
            return Err(CliError::Refused { what, hint: remedy });
        }
        Ok(())
    }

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
        Box::pin(service.record_nat(session)).await?;
        if state != State::Outdated {
            return Ok(state);
        }
        // `install` has given the unit all its flags in this file.
        if let Err(error) = service.read_flags().and_then(|run| run.map_or(Ok(()), |run| run.check())) {
            return Err(service.rejected(&error.explain(&[]).1));
        }
        Box::pin(service.keep_volumes()).await?;
        let may_stay = async || service.hand_over(session, self.force).await;
        if !Box::pin(service.needs_new_containers(session)).await
            && wait(session, self.turns.limit, may_stay).await?
        {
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
        let (name, token) = (service.name, self.layout.read(&service.token)?.unwrap_or_default());
        let client = self.layout.client(session, token.trim())?;
        // A deploy may have replaced the containers while the command waited for its turn.
        Box::pin(service.keep_volumes()).await?;
        let operator = self.operator.as_ref().filter(|_| cover.needs_pause);
        if !cover.only_copies.is_empty() && (cover.notice.is_some() || operator.is_some()) {
            session.log(&format!("holding the requests of {name}, which no other host can take"));
        }
        let notice = match &cover.notice {
            Some(host) => Some(Box::pin(Notice::give(&client, name, host)).await?),
            None => None,
        };
        let restart = async {
            if let Some(operator) = operator {
                Box::pin(hold::pause(operator, name)).await?;
            }
            failpoint::reach(&format!("upgrade-restart-{name}"));
            tokio::select! {
                result = Box::pin(service.restart(session)) => result,
                never = Box::pin(service.force_drain(&client, &cover.only_copies)) => match never {},
            }
        };
        let result = Box::pin(restart).await;
        if let Some(notice) = notice {
            notice.withdraw().await;
        }
        match operator {
            Some(operator) => Box::pin(resume(session, operator, name)).await.and(result),
            None => result,
        }
    }

    /// Checks that the unit may restart now.
    async fn cover(&self, session: &Session<'_>, service: &Service<'_>) -> Result<Cover, Obstacle> {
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

        let is_current_unit = service.supervisor().await.is_some_and(|it| !it.is_outdated());
        let is_kept = |status| status == Status::Up || status == Status::Maintenance && is_current_unit;
        if let Some(Instance { id, status, .. }) =
            own.iter().find(|copy| !is_kept(own_status(copy)) && !is_retiring(copy))
        {
            refuse(
                format!("a restart would put {id} back into rotation; its status is {}", status.as_str()),
                format!("run `registryctl up {id}`, stop {}, or give --force", service.unit),
            )?;
        }
        let own: Vec<_> = own.into_iter().filter(|it| it.status == Status::Up).collect();
        let Some(copy) = own.iter().max_by_key(|it| it.reg_rev) else { return Ok(Cover::default()) };
        let placements = match Box::pin(client.placements(Some(name))).await {
            Err(error) if error.code() == Code::Unimplemented => None,
            answer => Some(answer?.value),
        };
        let notice = placements.is_some().then(|| copy.host.clone());
        let has_turn = self.turns.client.is_some();
        let substitutes = Box::pin(substitutes::find(session, &hosts, copy, &others)).await?;
        if (has_turn || notice.is_some()) && substitutes.suffice {
            // An older leader counts only the copies of supervisors that report, so it would pause the others in vain.
            let reports =
                substitutes.leader_agrees || is_current_unit || copy.metadata.contains_key(FOLLOWER_KEY);
            return Ok(Cover { notice: notice.filter(|_| reports || !has_turn), ..Cover::default() });
        }

        // If the program did not start again on another host, it may not here either.
        let elsewhere = || placements.iter().flatten().filter(|it| !self.force && !hosts.contains(&it.host));
        if let Some(other) = elsewhere().find(|it| it.unreported) {
            return Err(Obstacle::Wait(format!("{name} on {} to report to the new leader", other.host)));
        }
        if let Some(other) = elsewhere().find(|it| !it.problem.is_empty()) {
            return Err(Obstacle::Wait(format!(
                "{name} on {} ({}), because only --force restarts its last working copy",
                other.host, other.problem
            )));
        }
        let is_paused =
            Box::pin(pause::owner(session, name)).await?.is_some_and(|it| it != PauseOwner::Deploy);
        if !is_paused && notice.is_none() && self.operator.is_none() && !self.force {
            return Err(Obstacle::Wait(format!(
                "the upgrade of all nodes, because until then this host needs --operator-token-file to hold the \
                 requests of {name}"
            )));
        }
        let may_mistake = !substitutes.leader_agrees && others.iter().any(|it| it.status == Status::Up);
        let needs_pause = !is_paused && (notice.is_none() || may_mistake);
        Ok(Cover { notice, needs_pause, only_copies: own })
    }
}

impl Service<'_> {
    /// Returns whether the unit must restart, because a handover would keep the way that its ports are published.
    async fn needs_new_containers(&self, session: &Session<'_>) -> bool {
        let Some(run) = self.flags() else { return false };
        if let Some(port) = self.exposed_port(&run).await {
            session.log(&format!(
                "port {port} of {} is published on all addresses; a restart closes it",
                self.name
            ));
            return true;
        }
        self.lacks_nat(&run).await
    }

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
        let Some(supervisor) = self.supervisor().await.filter(|it| !it.is_outdated()) else {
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

    /// Drains `copies` once the unit is stopping. Their supervisor would wait for `minReady`, while requests are held.
    pub(super) async fn force_drain(&self, client: &Client, copies: &[Instance]) -> Infallible {
        loop {
            sleep(POLL_INTERVAL).await;
            if !copies.is_empty() && self.property("ActiveState").await == "deactivating" {
                for copy in copies {
                    // It fails if the copy is gone.
                    let _ = Box::pin(retire_now(client, copy)).await;
                }
                return std::future::pending().await;
            }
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
