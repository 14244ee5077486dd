//! The roster, acknowledgements, barriers and service settings, on any node.
//!
//! The node that receives a barrier call keeps its deadlines and sends short calls to the current leader, so a wait
//! continues across a leader change.

use std::{sync::Arc, time::Duration};

use registry_catalog::{
    Catalog, Command, DEPLOYS_LEVEL, Effect, InstanceId, Outcome, PARTICIPANTS_MAX, Refusal,
    SETTINGS_BYTES_MAX, ServiceName, Settings, SettingsChange,
    barriers::{Acknowledgement, Barrier, Budget, Failure, ParticipantStatus, Receipt, Verdict},
};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::Instant,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{Answer, Caller, Consistency, Registry, error::Error};
use crate::{
    config::Limits,
    consensus::{self, LeaderState, PeerServer},
    deploys::{Call, Coordinator, HOLD_MAX, Reply, Response},
    sim_context::scoped,
};

/// The longest wait for a barrier. It also limits how far progress can extend the wait for the budget.
pub const WAIT_MAX: Duration = Duration::from_secs(3_600);
/// A call that the leader held for this long before it failed shows that the leader was reachable.
const WAS_HELD: Duration = Duration::from_secs(1);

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
    /// The settings revision that they reflect.
    pub revision: u64,
}

/// A node's state for deploy calls.
pub(super) struct Deploys {
    coordinator: Coordinator,
    /// Permits for barriers and for long polls of the settings. They are separate, so that a large deploy does not keep
    /// balancers from following the settings.
    barriers: Semaphore,
    polls: Semaphore,
}

impl Deploys {
    pub(super) fn new(coordinator: Coordinator, limits: &Limits) -> Arc<Self> {
        let [barriers, polls] = [limits.deploy_waits_max; 2].map(Semaphore::new);
        Arc::new(Self { coordinator, barriers, polls })
    }
}

impl Registry {
    /// Serves the deploy calls that other nodes forward, and tracks silent participants until `stop` is cancelled.
    pub fn start_deploys(&self, server: &PeerServer, tracker: &TaskTracker, stop: CancellationToken) {
        let coordinator = self.deploys.coordinator.clone();
        tracker.spawn(scoped(stop.run_until_cancelled_owned(coordinator.clone().run())));
        server.open_deploys(Box::new(move |call| Box::pin(coordinator.clone().serve_encoded(call))));
    }

    /// Adds a participant to the roster. It must then use a catalog at the header's revision or later.
    pub async fn join(
        &self,
        id: String,
        name: String,
        service: Option<ServiceName>,
        caller: Caller,
    ) -> Result<Answer<()>, Error> {
        self.require_deploys().await?;
        match self.propose(Command::Join { id, name, service }, Caller { repeats: true, ..caller }).await? {
            Effect { revision, outcome: Outcome::Joined } => Ok(self.answer_at(revision, ())),
            _ => {
                let what = format!(
                    "participants: the roster holds at most {PARTICIPANTS_MAX}; remove unused ones with `registryctl \
                     balancers remove`"
                );
                Err(consensus::Error::Overloaded { what }.into())
            }
        }
    }

    /// Removes a participant and returns whether it was on the roster.
    pub async fn leave(&self, id: String, caller: Caller) -> Result<Answer<bool>, Error> {
        self.require_deploys().await?;
        let Effect { revision, outcome } = self.propose(Command::Leave { id }, caller).await?;
        Ok(self.answer_at(revision, outcome == Outcome::Left { found: true }))
    }

    /// Passes a participant's state to the leader. The state of another cluster only shows that the participant is
    /// alive.
    pub async fn acknowledge(
        &self,
        cluster_id: &str,
        mut ack: Acknowledgement,
    ) -> Result<Answer<Receipt>, Error> {
        self.require_deploys().await?;
        if *cluster_id != *self.consensus.cluster_id() {
            (ack.revision, ack.settings_revision) = (0, 0);
        }
        match self.ask_leader(Call::Acknowledge(ack), Instant::now(), &mut false).await? {
            (revision, Response::Receipt(receipt)) => Ok(self.answer_at(revision, receipt)),
            _ => Err(unexpected()),
        }
    }

    /// Lists the roster as the leader sees it. The header has the leader's revision.
    pub async fn participants(&self) -> Result<Answer<Vec<ParticipantStatus>>, Error> {
        self.require_deploys().await?;
        match self.ask_leader(Call::ListParticipants, Instant::now(), &mut false).await? {
            (revision, Response::Participants(participants)) => Ok(self.answer_at(revision, participants)),
            _ => Err(unexpected()),
        }
    }

    /// Waits up to `timeout` for a barrier and returns its state.
    pub async fn wait_for(&self, barrier: Barrier, timeout: Duration) -> Result<Answer<Verdict>, Error> {
        self.require_deploys().await?;
        let _permit = self.wait_permit(&self.deploys.barriers, "barriers waiting")?;
        self.await_barrier(barrier, Instant::now() + timeout).await
    }

    /// Sets an instance to draining once `min_ready` allows it, and waits for the drained barrier. Each of the two
    /// waits gets `timeout`, and the first restarts whenever another instance of the service becomes ready.
    pub async fn drain(
        &self,
        id: InstanceId,
        reg_rev: Option<u64>,
        force: bool,
        timeout: Duration,
        caller: Caller,
    ) -> Result<Answer<Drained>, Error> {
        self.require_deploys().await?;
        let _permit = self.wait_permit(&self.deploys.barriers, "barriers waiting")?;
        let began = Instant::now();
        let (mut until, mut sent) = (began + timeout, false);
        let (reg_rev, service) = loop {
            let (by, why) = (caller.by.clone(), caller.why.clone());
            let call = Call::Drain { id: id.clone(), reg_rev, force, by, why, hold: Duration::ZERO };
            match self.ask_leader(call, until, &mut sent).await {
                Ok((_, Response::Draining { reg_rev, service })) => break (reg_rev, service),
                Ok((revision, Response::Budget(budget))) => {
                    let now = Instant::now();
                    if let Some(since) = budget.since_progress {
                        until = until.max(now + timeout.saturating_sub(since)).min(began + WAIT_MAX);
                    }
                    if now >= until {
                        return Ok(self.answer_at(revision, Drained::BudgetNotMet(budget)));
                    }
                }
                Ok(_) => return Err(unexpected()),
                Err(error) => return Err(if sent { in_doubt(error) } else { error }),
            }
        };
        let barrier = Barrier::Drained { id, reg_rev, service };
        let Answer { header, value } =
            self.await_barrier(barrier, Instant::now() + timeout).await.map_err(in_doubt)?;
        Ok(Answer { header, value: Drained::Barrier(value) })
    }

    /// Applies a validated change to the settings of a service.
    pub async fn set_settings(
        &self,
        service: ServiceName,
        change: SettingsChange,
        caller: Caller,
    ) -> Result<Answer<Revised<Settings>>, Error> {
        self.require_deploys().await?;
        let Effect { revision, outcome } =
            self.propose(Command::SetSettings { service, change }, caller).await?;
        match outcome {
            Outcome::SettingsSet { settings, revision: settings_revision } => {
                Ok(self.answer_at(revision, Revised { settings, revision: settings_revision }))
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
        self.require_deploys().await?;
        self.fresh(Consistency::Linearizable, 0).await?;
        Ok(self.read(|catalog| Revised {
            settings: catalog.settings().get(service).cloned().unwrap_or_default(),
            revision: catalog.settings().revision(),
        }))
    }

    /// Returns the settings of all services that have any. With a zero `wait` the read is linearizable. Otherwise it
    /// waits for a settings revision above `after_revision`, and then reads this node's state.
    pub async fn all_settings(
        &self,
        after_revision: u64,
        wait: Duration,
    ) -> Result<Answer<Revised<Vec<(ServiceName, Settings)>>>, Error> {
        self.require_deploys().await?;
        if wait.is_zero() {
            self.fresh(Consistency::Linearizable, 0).await?;
        } else {
            self.consensus.caught_up()?;
            let _permit = self.wait_permit(&self.deploys.polls, "long polls of the settings")?;
            self.watchable.wait_for_settings_after(after_revision, Instant::now() + wait).await;
            self.consensus.check_serving()?;
        }
        Ok(self.read(|catalog| {
            let all =
                catalog.settings().iter().map(|(service, settings)| (service.clone(), settings.clone()));
            Revised { settings: all.collect(), revision: catalog.settings().revision() }
        }))
    }

    /// Fails unless every member of the cluster supports deploy calls.
    async fn require_deploys(&self) -> Result<(), Error> {
        let supported = || self.watchable.read(Catalog::feature_level) >= DEPLOYS_LEVEL;
        if supported() {
            return Ok(());
        }
        // This node may be behind, or the cluster may be new.
        self.fresh(Consistency::Linearizable, 0).await?;
        self.consensus.await_initial_level(Instant::now() + self.limits.call_timeout).await?;
        if supported() { Ok(()) } else { Err(Error::UpgradeIncomplete) }
    }

    fn wait_permit<'a>(&self, permits: &'a Semaphore, what: &str) -> Result<SemaphorePermit<'a>, Error> {
        permits.try_acquire().map_err(|_| {
            let max = self.limits.deploy_waits_max;
            let what = format!("{what} on this node: the limit is {max} (--deploy-waits-max)");
            consensus::Error::Overloaded { what }.into()
        })
    }

    async fn await_barrier(&self, barrier: Barrier, until: Instant) -> Result<Answer<Verdict>, Error> {
        loop {
            let call = Call::Wait { barrier: barrier.clone(), hold: Duration::ZERO };
            match self.ask_leader(call, until, &mut false).await? {
                (_, Response::Verdict(verdict)) if !verdict.holds && Instant::now() < until => {}
                (revision, Response::Verdict(verdict)) => return Ok(self.answer_at(revision, verdict)),
                _ => return Err(unexpected()),
            }
        }
    }

    /// Sends a call to the leader, which may hold it until `until`. Retries until no leader has been available for the
    /// call timeout. Sets `sent` once a leader may have received the call.
    async fn ask_leader(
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
            if let Call::Wait { hold, .. } | Call::Drain { hold, .. } = &mut call {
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

fn refused(why: String) -> Error {
    consensus::Error::Refused { why }.into()
}

fn unexpected() -> Error {
    consensus::Error::Unknown { why: "the leader's response does not match the call".into() }.into()
}
