//! Barriers and service settings, on any node.
//!
//! The node that receives a barrier call keeps its deadlines and sends short calls to the current leader, so a wait
//! continues across a leader change.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use flux_input::command;
use futures_util::{
    FutureExt,
    future::{self, Either},
};
use registry_catalog::{
    Catalog, Command, Effect, InstanceId, Outcome, Record, Refusal, Role, SETTINGS_BYTES_MAX, ServiceName,
    Settings, SettingsChange, Status,
};
use registry_deploys::{
    barriers::{Barrier, Budget, DrainKind, Failure, Unconfirmed, Verdict},
    engine::Versions,
};
use serde_json::json;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::Instant,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    access::{CHANGE_STATUS, Need, REGISTER},
    cause::Cause,
    config::Limits,
    consensus::{self, LeaderState, PeerServer},
    leader::{Call, Coordinator, HOLD_MAX, Reply, Response},
    registry::{Answer, Caller, Consistency, Core, Error, Registry, refused, unexpected},
    sim_context::scoped,
};

/// The longest wait for a barrier. It also limits how far progress can extend the wait for the budget.
pub const WAIT_MAX: Duration = Duration::from_secs(3_600);
/// A call that the leader held for this long before it failed shows that the leader was reachable.
const WAS_HELD: Duration = Duration::from_secs(1);

/// A drain with at most this timeout is one of a series of calls, by a client that cannot wait longer for a response.
const POLL_MAX: Duration = Duration::from_millis(500);

/// The result of a drain.
#[derive(Debug, Clone)]
pub enum Drained {
    /// The instance is no longer up, and this is the state of the drained barrier.
    Barrier(Verdict),
    /// The instance is still up.
    BudgetNotMet(Budget),
}

/// The settings of one or all services, and the settings revision.
#[derive(Debug, Clone)]
pub struct Revised<T> {
    /// The settings.
    pub settings: T,
    /// The versions of the services that have a running deploy or a version on standby.
    pub deploys: BTreeMap<ServiceName, Versions>,
    /// The settings revision that they reflect.
    pub revision: u64,
}

/// A node's state for deploy calls.
pub(in crate::registry) struct Deploys {
    pub(in crate::registry) coordinator: Coordinator,
    /// Permits for barriers and for long polls of the settings. They are separate, so that a large deploy does not keep
    /// balancers from following the settings.
    pub(in crate::registry) barriers: Semaphore,
    polls: Semaphore,
    /// Permits for long polls of tables. Each follower holds one, so their limit is that of watchers.
    pub(in crate::registry) table_polls: Semaphore,
    /// As many for the calls about output, which must not crowd those out.
    pub(in crate::registry) log_polls: Semaphore,
}

impl Deploys {
    pub(in crate::registry) fn new(coordinator: Coordinator, limits: &Limits) -> Arc<Self> {
        let [barriers, polls] = [limits.deploy_waits_max; 2].map(Semaphore::new);
        let [table_polls, log_polls] =
            [limits.watchers_max.min(Semaphore::MAX_PERMITS); 2].map(Semaphore::new);
        Arc::new(Self { coordinator, barriers, polls, table_polls, log_polls })
    }
}

impl Registry {
    /// Serves the deploy calls that other nodes forward, and tracks silent participants until `stop` is cancelled.
    /// The handle must come from [`Registry::new`].
    pub fn start_deploys(&self, server: &PeerServer, tracker: &TaskTracker, stop: CancellationToken) {
        let core = self.authorize("start", Need::Admin).expect("the handle is unrestricted");
        let coordinator = core.deploys.coordinator.clone();
        tracker.spawn(scoped(stop.run_until_cancelled_owned(coordinator.clone().run())));
        server.open_deploys(Box::new(move |call| Box::pin(coordinator.clone().serve_encoded(call))));
    }

    /// Waits up to `timeout` for a barrier and returns its state. `by` is the actor shown in the list of barriers.
    pub async fn wait_for(
        &self,
        barrier: Barrier,
        timeout: Duration,
        (by, why): (String, String),
    ) -> Result<Answer<Verdict>, Error> {
        let (operation, service) = match &barrier {
            Barrier::Ready { .. } => ("wait_ready", None),
            Barrier::Drained { service, .. } => ("drain", Some(service)),
            Barrier::Settings { .. } => ("wait_settings", None),
        };
        let core = self.authorize(operation, Need::read(service))?;
        if let Barrier::Ready { id, .. } = &barrier {
            self.check_instance(core, operation, &[Role::Read], id).await?;
        }
        let _permit = core.wait_permit(&core.deploys.barriers, "barriers waiting")?;
        let cause = self.cause(by, why);
        let wait = Box::pin(core.await_barrier(barrier, &cause, timeout));
        let mut answer = self.while_valid(wait).await?;
        core.watchable.read(|catalog| {
            let is_visible = |named: &Unconfirmed| {
                self.may_see_participant(
                    catalog.roster().get(&named.id).and_then(|entry| entry.service.as_ref()),
                )
            };
            answer.value.unconfirmed.retain(is_visible);
            answer.value.lost.retain(is_visible);
        });
        Ok(answer)
    }

    /// Sets an instance to draining once `min_ready` allows it, and waits for the drained barrier. Each of the two
    /// waits gets `timeout`, and the first restarts whenever another instance of the service becomes ready. The
    /// second also lasts for the service's least drain time, unless `timeout` is at most 500 ms.
    pub async fn drain(
        &self,
        id: InstanceId,
        mut reg_rev: Option<u64>,
        force: bool,
        timeout: Duration,
        caller: Caller,
    ) -> Result<Answer<Drained>, Error> {
        let core = self.authorize("drain", Need::OneOf(CHANGE_STATUS, None))?;
        self.recall_expired(("drain", CHANGE_STATUS), &id, &mut reg_rev, Some(Status::Draining), &caller)
            .await?;
        self.drain_as(core, (id, reg_rev), (DrainKind::Operator, force), timeout, caller).await
    }

    /// Like [`Registry::drain`], for the owner of an instance that is about to stop.
    pub async fn retire(
        &self,
        id: InstanceId,
        reg_rev: Option<u64>,
        force: bool,
        timeout: Duration,
        caller: Caller,
    ) -> Result<Answer<Drained>, Error> {
        let core = self.authorize("retire", Need::OneOf(REGISTER, None))?;
        self.drain_as(core, (id, reg_rev), (DrainKind::Retirement, force), timeout, caller).await
    }

    async fn drain_as(
        &self,
        core: &Core,
        (id, mut reg_rev): (InstanceId, Option<u64>),
        (kind, force): (DrainKind, bool),
        timeout: Duration,
        caller: Caller,
    ) -> Result<Answer<Drained>, Error> {
        let retires = kind == DrainKind::Retirement;
        let (operation, roles) = if retires { ("retire", REGISTER) } else { ("drain", CHANGE_STATUS) };
        // An incarnation never changes its service, so naming it keeps the drain within the caller's grants.
        if let Some(record) = self.check_instance(core, operation, roles, &id).await?
            && *reg_rev.get_or_insert(record.reg_rev) != record.reg_rev
        {
            return Err(Error::Superseded { id: id.to_string(), current: record.reg_rev });
        }
        // An owner that cannot wait on a busy node must still be able to take its instance out.
        let waits = !(retires && timeout.is_zero());
        let _permit =
            waits.then(|| core.wait_permit(&core.deploys.barriers, "barriers waiting")).transpose()?;
        let mut entry = self.audit(
            operation,
            || json!({ "instance": id.as_str(), "force": force, "by": caller.by, "why": caller.why }),
        );
        let cause = self.cause(caller.by, caller.why);
        let call = || match retires {
            true => {
                Call::Retire { id: id.clone(), reg_rev, force, cause: cause.clone(), hold: Duration::ZERO }
            }
            false => {
                Call::Drain { id: id.clone(), reg_rev, force, cause: cause.clone(), hold: Duration::ZERO }
            }
        };
        let mut sent = false;
        let begun = self.while_valid(Box::pin(core.await_budget(call, timeout, &mut sent))).await;
        let (reg_rev, service) = match begun.map_err(|error| if sent { in_doubt(error) } else { error }) {
            Ok((_, Response::Draining { reg_rev, service })) => (reg_rev, service),
            Ok((revision, Response::Budget(budget))) => {
                entry.finish_as("BUDGET_NOT_MET");
                return Ok(core.answer_at(revision, Drained::BudgetNotMet(budget)));
            }
            Ok(_) => return Err(unexpected()),
            // The leader may have received the call before the token ended, so the entry's outcome stays unknown.
            Err(error @ Error::Unauthenticated { .. }) => return Err(error),
            Err(error) => {
                entry.finish_as(error.code());
                return Err(error);
            }
        };
        entry.set("service", service.as_str());
        entry.finish_as("ok");
        let barrier = Barrier::Drained { id, reg_rev, service: service.clone() };
        let wait = Box::pin(self.while_valid(core.await_barrier(barrier, &cause, timeout)));
        // Ask the other nodes during the wait. A later reader gets the instance only from a follower that lags.
        let warning = Box::pin(core.deploys.coordinator.readers_warning(&service));
        let (answer, warning) = match future::select(wait, warning).await {
            Either::Left((answer, warning)) => (answer, warning.left_future()),
            Either::Right((warning, wait)) => (wait.await, future::ready(warning).right_future()),
        };
        let Answer { header, mut value } = answer.map_err(in_doubt)?;
        if value.holds
            && let Some((warning, cache_time)) = warning.await
        {
            value.warnings.push(warning);
            value.cache_time = cache_time;
        }
        Ok(Answer { header, value: Drained::Barrier(value) })
    }

    /// Applies a validated change to the settings of a service.
    pub async fn set_settings(
        &self,
        service: ServiceName,
        change: SettingsChange,
        caller: Caller,
    ) -> Result<Answer<Revised<Settings>>, Error> {
        let need = match change.is_for_own_token() {
            true => Need::OneOf(&[Role::Register, Role::Operate], Some(&service)),
            false => Need::Service(Role::Operate, &service),
        };
        let core = self.authorize("set_settings", need)?;
        if let Some(port @ 1..) = change.calls.tcp_port
            && !self.identity().allows(Role::Operate, &service)
        {
            self.require("set_settings", Need::TcpPort(port))?;
        }
        if change.alerts_off.is_some() {
            self.require_level(registry_catalog::ALERTS_OFF_LEVEL, "the setting alerts_off").await?;
        }
        let command = Command::SetSettings { service: service.clone(), change: change.clone() };
        let Effect { revision, outcome } = self.propose(core, command, caller).await?;
        match outcome {
            Outcome::SettingsSet { settings, revision: settings_revision } => {
                let deploys = core.watchable.read(|catalog| versions_of(catalog, [&service]));
                Ok(core.answer_at(revision, Revised { settings, deploys, revision: settings_revision }))
            }
            Outcome::Refused(Refusal::Forbidden) => {
                Err(core.read_fresh(|catalog| shares_are_owned(catalog, &service)).await?.value)
            }
            Outcome::Refused(Refusal::PortUnavailable) => {
                let why = core
                    .read_fresh(|catalog| catalog.settings().port_obstacle(&service, &change))
                    .await?
                    .value;
                Err(refused(why.unwrap_or_else(|| "the TCP port was in use a moment ago: try again".into())))
            }
            Outcome::Refused(Refusal::Full) => Err(refused(format!(
                "the settings of all services would exceed {SETTINGS_BYTES_MAX} bytes: reset the settings of services \
                 that no longer exist"
            ))),
            _ => Err(unexpected()),
        }
    }

    /// Returns the settings of a service with a linearizable read.
    pub async fn settings(&self, service: &ServiceName) -> Result<Answer<Revised<Settings>>, Error> {
        let core = self.authorize("get_settings", Need::Service(Role::Read, service))?;
        core.fresh(Consistency::Linearizable, 0).await?;
        Ok(core.read(|catalog| Revised {
            settings: catalog.settings().get(service).cloned().unwrap_or_default(),
            deploys: versions_of(catalog, [service]),
            revision: catalog.settings().revision(),
        }))
    }

    /// Returns the settings of all readable services that have any. With a zero `wait` the read is linearizable.
    /// Otherwise it waits for a settings revision above `after_revision`, and then reads this node's state.
    /// The flag is set if the cluster's history lacks the position `history` or `after_revision`.
    pub async fn all_settings(
        &self,
        after_revision: u64,
        history: &str,
        wait: Duration,
    ) -> Result<(Answer<Revised<Vec<(ServiceName, Settings)>>>, bool), Error> {
        let core = self.authorize("list_settings", Need::read(None))?;
        let history_lost = core.lacks_history(history).await?;
        if wait.is_zero() || history_lost {
            core.fresh(Consistency::Linearizable, 0).await?;
        } else {
            core.consensus.caught_up()?;
            let _permit = core.wait_permit(&core.deploys.polls, "long polls of the settings")?;
            let changed = core.watchable.wait_for_settings_after(after_revision, Instant::now() + wait);
            self.while_valid(changed.map(Ok)).await?;
            core.consensus.check_serving()?;
        }
        // A client that knows no positions ignores the result, so it must not be spared the wait above.
        let is_ahead = core.is_ahead(|catalog| catalog.settings().revision() < after_revision).await;
        let answer = core
            .read(|catalog| Revised::select(catalog, |service| self.identity().allows(Role::Read, service)));
        Ok((answer, history_lost || is_ahead.unwrap_or(false)))
    }

    /// Fails unless the caller has one of `roles` for the service of instance `id`. Returns the record that it checked,
    /// or `None` if the caller's grants cover all services.
    pub(in crate::registry) async fn check_instance(
        &self,
        core: &Core,
        operation: &str,
        roles: &'static [Role],
        id: &InstanceId,
    ) -> Result<Option<Arc<Record>>, Error> {
        if roles.iter().any(|role| self.identity().allows_all(*role)) {
            return Ok(None);
        }
        core.fresh(Consistency::Linearizable, 0).await?;
        let record = core.watchable.read(|catalog| catalog.get(id).cloned());
        let record = record.ok_or_else(|| Error::NotFound { id: id.to_string() })?;
        self.require(operation, Need::OfRecord(roles, Some(record.service())))?;
        Ok(Some(record))
    }

    pub(in crate::registry) fn cause(&self, by: String, why: String) -> Cause {
        Cause { by, why, identity: self.recorded_identity().to_owned() }
    }
}

impl Core {
    /// Sends a drain to the leader until the instance is draining or the wait for the budget ends, and returns the last
    /// response. Sets `sent` once a leader may have received the call.
    async fn await_budget(
        &self,
        call: impl Fn() -> Call,
        timeout: Duration,
        sent: &mut bool,
    ) -> Result<(u64, Response), Error> {
        let began = Instant::now();
        let mut until = began + timeout;
        loop {
            let reply = self.ask_leader(call(), until, sent).await?;
            let (_, Response::Budget(budget)) = &reply else { return Ok(reply) };
            let now = Instant::now();
            if let Some(since) = budget.since_progress {
                until = until.max(now + timeout.saturating_sub(since)).min(began + WAIT_MAX);
            }
            if now >= until {
                return Ok(reply);
            }
        }
    }

    pub(in crate::registry) fn wait_permit<'a>(
        &self,
        permits: &'a Semaphore,
        what: &str,
    ) -> Result<SemaphorePermit<'a>, Error> {
        permits.try_acquire().map_err(|_| {
            let max = self.limits.deploy_waits_max;
            let what = format!("{what} on this node: the limit is {max} (--deploy-waits-max)");
            consensus::Error::Overloaded { what }.into()
        })
    }

    async fn await_barrier(
        &self,
        barrier: Barrier,
        cause: &Cause,
        timeout: Duration,
    ) -> Result<Answer<Verdict>, Error> {
        let mut until = Instant::now() + timeout;
        loop {
            let call = Call::Wait { barrier: barrier.clone(), cause: cause.clone(), hold: Duration::ZERO };
            match self.ask_leader(call, until, &mut false).await? {
                (_, Response::Verdict(verdict)) if verdict.waits_for_min_drain() && timeout > POLL_MAX => {
                    until = until.max(Instant::now() + WAS_HELD);
                }
                (_, Response::Verdict(verdict)) if !verdict.holds && Instant::now() < until => {}
                (revision, Response::Verdict(verdict)) => return Ok(self.answer_at(revision, verdict)),
                _ => return Err(unexpected()),
            }
        }
    }

    /// Sends a call to the leader, which may hold it until `until`. Retries until no leader has been available for the
    /// call timeout. Sets `sent` once a leader may have received the call.
    pub(in crate::registry) async fn ask_leader(
        &self,
        mut call: Call,
        until: Instant,
        sent: &mut bool,
    ) -> Result<(u64, Response), Error> {
        let patience = self.limits.call_timeout;
        let mut failing_since = Instant::now();
        loop {
            self.consensus.check_serving()?;
            let began = Instant::now();
            let held = until.saturating_duration_since(began).min(HOLD_MAX);
            if let Call::Wait { hold, .. }
            | Call::Drain { hold, .. }
            | Call::Retire { hold, .. }
            | Call::WaitTable { hold, .. } = &mut call
            {
                *hold = held;
            }
            *sent |= self.consensus.leader_state() != LeaderState::Nowhere;
            let deadline = (failing_since + patience).max(began + WAS_HELD) + held;
            let error = match self.deploys.coordinator.send(&call, deadline).await {
                Ok(Reply { revision, result }) => return Ok((revision, result.map_err(rejected)?)),
                Err(error @ (consensus::Error::NoLeader | consensus::Error::Unknown { .. })) => error,
                Err(error) => return Err(error.into()),
            };
            let held = began.elapsed().min(held);
            if held >= WAS_HELD {
                failing_since = began + held;
            }
            if failing_since.elapsed() >= patience || self.consensus.is_isolated_leader(failing_since) {
                return Err(error.into());
            }
            self.consensus.await_change(failing_since + patience).await;
        }
    }
}

impl Revised<Vec<(ServiceName, Settings)>> {
    /// Reads the settings of the services that are `wanted`.
    pub(in crate::registry) fn select(catalog: &Catalog, wanted: impl Fn(&ServiceName) -> bool) -> Self {
        let selected = catalog.settings().iter().filter(|(service, _)| wanted(service));
        let settings: Vec<_> =
            selected.map(|(service, settings)| (service.clone(), settings.clone())).collect();
        let deploys = versions_of(catalog, settings.iter().map(|(service, _)| service));
        Revised { settings, deploys, revision: catalog.settings().revision() }
    }
}

fn versions_of<'a>(
    catalog: &Catalog,
    services: impl IntoIterator<Item = &'a ServiceName>,
) -> BTreeMap<ServiceName, Versions> {
    services
        .into_iter()
        .map(|service| (service.clone(), catalog.versions(service)))
        .filter(|(_, versions)| versions.running.is_some() || versions.orders.standby().is_some())
        .collect()
}

/// Explains why the shares of `service` cannot be set by hand.
fn shares_are_owned(catalog: &Catalog, service: &ServiceName) -> Error {
    let versions = catalog.versions(service);
    let losers: Vec<_> = versions.losers.iter().map(|(version, _)| version.as_str()).collect();
    refused(match versions.running {
        None if !losers.is_empty() => format!(
            "a deploy owns the shares of {service} until its losing version is gone: stop the instances of {}",
            losers.join(", ")
        ),
        _ => format!(
            "a deploy owns the shares of {service}: end it with `{promote}` or `{rollback}`",
            promote = command!("registryctl promote {}", service),
            rollback = command!("registryctl rollback {}", service),
        ),
    })
}

fn rejected(failure: Failure) -> Error {
    let future = |field: &str, named: u64, current: u64| Error::Invalid {
        field: field.into(),
        why: format!(
            "is {named}, but the cluster is at {current}: use a revision that this cluster has returned"
        ),
    };
    match failure {
        Failure::NotFound(id) => Error::NotFound { id: id.to_string() },
        Failure::Superseded(id, current) => Error::Superseded { id: id.to_string(), current },
        Failure::UpAgain(id) => refused(format!(
            "instance {id} was set to up during its drain: do not stop it, or drain it again"
        )),
        Failure::FutureRevision { named, current } => future("revision", named, current),
        Failure::FutureSettings { named, current } => future("settings_revision", named, current),
        Failure::TooManyObstacles => {
            consensus::Error::Overloaded { what: "obstacles reported by all participants".into() }.into()
        }
    }
}

/// Converts an error that would claim to have had no effect, although the instance may already be draining.
fn in_doubt(error: Error) -> Error {
    match error {
        Error::Consensus(cause @ (consensus::Error::NoLeader | consensus::Error::NotReady { .. })) => {
            let why = format!("{cause}; the instance may be draining, so repeat the call");
            consensus::Error::Unknown { why }.into()
        }
        other => other,
    }
}
