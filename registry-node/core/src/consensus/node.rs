//! The local node: its settings, its Raft instance, and what they say about the leader, the members and whether the node
//! is in service. Every other part of consensus builds on it.

mod quarantine;

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
    time::Duration,
};

use flux_input::command;
use openraft::{Raft, ServerState, async_runtime::watch::WatchReceiver, errors::Fatal};
use registry_catalog::{Catalog, FEATURE_LEVEL_MIN};
use tokio::{sync::oneshot, task::JoinHandle, time::Instant};
use tokio_util::task::TaskTracker;

pub use self::quarantine::Quarantine;
use super::{
    error::Error,
    member::{Member, Role, role},
    peer::clients::Peers,
    store::state_machine::StateMachine,
    types::{Address, LeaderState, LogId, Types, Vote, quorum_silence},
};
use crate::{
    config::{Config, Origin, Timers},
    ordered_watch,
    sim_context::scoped,
    watch::WatchableStore,
};

/// Delay between two attempts if the leader does not change.
pub const RETRY: Duration = Duration::from_millis(50);
/// Maximum wait for shutdown. Giving up is safe, because acknowledged entries are already on disk.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// What stays the same while the process runs.
pub struct Settings {
    pub id: u64,
    pub cluster_id: Arc<str>,
    /// This node's advertised addresses.
    pub own: Address,
    /// The value of `--members` or `--join`.
    pub origin: Origin,
    /// The newest feature level that this binary supports.
    pub feature_level: u32,
    pub timers: Timers,
}

impl Settings {
    pub fn new(config: &Config, cluster_id: Arc<str>) -> Self {
        let Config { id, feature_level, timers, .. } = *config;
        Self {
            id,
            cluster_id,
            own: Address::of(config),
            origin: config.origin.clone(),
            feature_level,
            timers,
        }
    }
}

/// This node's Raft instance and its view of the cluster.
pub struct Node {
    settings: Settings,
    raft: Raft<Types, StateMachine>,
    peers: Peers,
    watchable: WatchableStore,
    lead: ordered_watch::Receiver<LeaderState>,
    /// The vote of the newest leader that has called this node while its disk hung.
    caller: ordered_watch::Sender<Option<Vote>>,
    applied: ordered_watch::Receiver<Option<LogId>>,
    /// Whether the applied feature level is at least [`FEATURE_LEVEL_MIN`].
    has_min_level: ordered_watch::Sender<bool>,
    quarantine: Quarantine,
    /// The reason why this node has halted, if it has.
    halted: OnceLock<String>,
    started: Instant,
    tracker: TaskTracker,
}

impl Node {
    /// Starts to follow the leader changes of `raft`.
    #[expect(clippy::too_many_arguments, reason = "each argument becomes a field")]
    pub fn start(
        settings: Settings,
        raft: Raft<Types, StateMachine>,
        peers: Peers,
        watchable: WatchableStore,
        applied: ordered_watch::Receiver<Option<LogId>>,
        quarantine: Quarantine,
        tracker: TaskTracker,
    ) -> Arc<Self> {
        let (leads, lead) = ordered_watch::channel(LeaderState::Nowhere);
        let (caller, callers) = ordered_watch::channel(None);
        tracker.spawn(scoped(track_leader(raft.clone(), settings.id, callers, leads)));
        let (has_min_level, _) =
            ordered_watch::channel(watchable.read(Catalog::feature_level) >= FEATURE_LEVEL_MIN);
        let (halted, started) = (OnceLock::new(), Instant::now());
        Arc::new(Self {
            settings,
            raft,
            peers,
            watchable,
            lead,
            caller,
            applied,
            has_min_level,
            quarantine,
            halted,
            started,
            tracker,
        })
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    pub fn id(&self) -> u64 {
        self.settings.id
    }

    pub fn timers(&self) -> Timers {
        self.settings.timers
    }

    pub fn raft(&self) -> &Raft<Types, StateMachine> {
        &self.raft
    }

    /// Returns the id of the last entry in Raft's log.
    pub async fn last_log_id(&self) -> Result<Option<LogId>, Fatal<Types>> {
        // `Raft::with_raft_state` logs an error if its caller has been cancelled.
        let (sender, receiver) = oneshot::channel();
        self.raft.external_request(|state| _ = sender.send(state.log_ids.last().copied())).await?;
        receiver.await.map_err(|_| Fatal::Stopped)
    }

    pub fn peers(&self) -> &Peers {
        &self.peers
    }

    pub fn watchable(&self) -> &WatchableStore {
        &self.watchable
    }

    /// Raft's view of the leader. Unlike [`Node::leader_state`], it ignores a halt.
    pub fn lead(&self) -> &ordered_watch::Receiver<LeaderState> {
        &self.lead
    }

    /// Records a call from the leader with `vote` while the disk hangs. Raft cannot follow a new leader before it has
    /// stored that vote, but this node can already forward its clients' calls.
    pub fn note_leader(&self, vote: Vote) {
        self.caller.send_if_modified(|known| {
            let is_newer = Some(vote) > *known;
            if is_newer {
                *known = Some(vote);
            }
            is_newer
        });
    }

    /// The id of the last applied entry.
    pub fn applied(&self) -> &ordered_watch::Receiver<Option<LogId>> {
        &self.applied
    }

    /// Returns whether the last applied entry is one that this node has appended as the leader in `term`.
    pub fn has_applied_own_entry(&self, term: u64) -> bool {
        self.applied.borrow().is_some_and(|id| id.leader_id.term == term && id.leader_id.node_id == self.id())
    }

    /// Returns whether this node has applied [`FEATURE_LEVEL_MIN`]. Until then it serves no reads, accepts no writes and
    /// does none of the leader's work, so no other code needs to know of the lower levels.
    pub fn has_min_level(&self) -> bool {
        *self.has_min_level.borrow()
    }

    /// Records that this node has applied [`FEATURE_LEVEL_MIN`].
    pub fn note_min_level(&self) {
        self.has_min_level.send_replace(true);
    }

    /// Waits until this node has applied [`FEATURE_LEVEL_MIN`].
    pub async fn await_min_level(&self, deadline: Instant) -> Result<(), Error> {
        if !self.has_min_level() {
            let mut has_min_level = self.has_min_level.subscribe();
            let _ = tokio::time::timeout_at(deadline, has_min_level.wait_for(|has| *has)).await; // checked below
        }
        match self.has_min_level() {
            true => Ok(()),
            false => Err(Error::NotReady {
                why: format!(
                    "the leader has not raised the cluster to feature level {FEATURE_LEVEL_MIN} yet"
                ),
            }),
        }
    }

    pub fn quarantine(&self) -> &Quarantine {
        &self.quarantine
    }

    /// Sleeps until the next multiple of `interval` since the start.
    pub fn tick(&self, interval: Duration) -> tokio::time::Sleep {
        tokio::time::sleep_until(self.round_down(Instant::now() + interval, interval))
    }

    /// Rounds `time` down to a multiple of `interval` since the start.
    pub fn round_down(&self, time: Instant, interval: Duration) -> Instant {
        let excess = (time - self.started).as_nanos().checked_rem(interval.as_nanos());
        time - Duration::from_nanos_u128(excess.unwrap_or(0))
    }

    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// Spawns a background task that the node waits for at shutdown.
    pub fn spawn<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.tracker.spawn(scoped(task))
    }

    /// Returns the reason why this node has halted, if it has.
    pub fn halted(&self) -> Option<&str> {
        self.halted.get().map(String::as_str)
    }

    /// Fails all later requests with `why`. Returns false if the node had halted already.
    pub fn mark_halted(&self, why: String) -> bool {
        self.halted.set(why).is_ok()
    }

    /// Whether this node has ever voted or held a log.
    pub fn is_initialised(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.current_term > 0 || metrics.last_log_index.is_some()
    }

    pub fn stopped(&self) -> bool {
        self.raft.metrics().borrow_watched().running_state.is_err()
    }

    /// Returns the current leader. A halted node reports none.
    pub fn leader_state(&self) -> LeaderState {
        match self.halted.get() {
            Some(_) => LeaderState::Nowhere,
            None => self.lead.borrow().clone(),
        }
    }

    /// Fails if this node has halted.
    pub fn check_not_halted(&self) -> Result<(), Error> {
        self.halted.get().map_or(Ok(()), |why| Err(Error::NotReady { why: why.clone() }))
    }

    /// Fails if this node has halted, is in quarantine or has not been added to the cluster, so that the client can try
    /// another node immediately.
    pub fn check_serving(&self) -> Result<(), Error> {
        self.quarantine.check()?;
        self.check_not_halted()?;
        self.check_added()
    }

    /// Fails if this node was started with `--join` and no leader has contacted it yet.
    fn check_added(&self) -> Result<(), Error> {
        if !matches!(self.settings.origin, Origin::Join(_)) || self.is_initialised() {
            return Ok(());
        }
        let (id, cluster, rest) = (self.settings.id, &self.settings.cluster_id, &self.settings.own.rest);
        Err(Error::NotReady {
            why: format!(
                "node {id} is waiting to be added to cluster {cluster}. Unless `registryctl join` has set it up, run \
                 `{join}` or `{replace}`. If that is done, check that the leader can reach {}",
                self.settings.own.peer,
                join = command!("registryctl cluster join {}", rest),
                replace = command!("registryctl cluster replace OLD {}", rest),
            ),
        })
    }

    /// Waits until the leader changes, a new leader's first entry is applied, a short retry delay passes or `deadline`
    /// is reached.
    pub async fn await_change(&self, deadline: Instant) {
        let (mut lead, mut applied) = (self.lead.clone(), self.applied.clone());
        lead.mark_unchanged();
        let leader_of = |applied: &Option<LogId>| applied.map(|id| id.leader_id);
        let before = leader_of(&applied.borrow());
        tokio::select! {
            biased;
            () = changed_or(deadline.min(Instant::now() + RETRY), &mut lead) => {}
            Ok(()) = applied.wait_for(|applied| leader_of(applied) != before) => {}
        }
    }

    /// Returns whether a call that began at `since` should stop waiting for a leader. That is the case if this node is
    /// the leader, but has had no quorum for so long that the others may have elected a new leader that cannot reach
    /// it. The client should try another node.
    pub fn is_isolated_leader(&self, since: Instant) -> bool {
        let Timers { heartbeat, election_max, .. } = self.settings.timers;
        since.elapsed() >= 3 * heartbeat
            && matches!(*self.lead.borrow(), LeaderState::Here { .. })
            && self.quorum_age().is_some_and(|age| age >= 2 * election_max)
    }

    /// Returns the time since a quorum last acknowledged this leader, or `None` if none has yet.
    pub fn quorum_age(&self) -> Option<Duration> {
        let metrics = self.raft.metrics();
        let age = quorum_silence(&metrics.borrow_watched())?;
        // Heartbeats are periodic, so an age of up to two intervals counts as zero.
        Some(if age <= 2 * self.settings.timers.heartbeat { Duration::ZERO } else { age })
    }

    /// Runs a request to node `leader`, and cancels it with [`Error::NoLeader`] as soon as that node is not known as the
    /// leader. The request must be safe to repeat.
    pub async fn until_leader_changes<T>(
        &self,
        leader: u64,
        asked: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let mut lead = self.lead.clone();
        if self.leader_id(&lead.borrow_and_update()) != Some(leader) {
            return Err(Error::NoLeader);
        }
        tokio::select! {
            biased;
            answer = asked => answer,
            _ = lead.changed() => Err(Error::NoLeader),
        }
    }

    /// Waits until another node has replaced `leader` and the responses of `leader` are overdue. Returns the successor.
    ///
    /// A replaced leader that still runs learns the outcomes of its last writes from its successor's first commit, as
    /// after a transfer. It gets one heartbeat interval from then to report them.
    pub async fn await_replacement(&self, leader: u64) -> u64 {
        let (mut lead, mut applied) = (self.lead.clone(), self.applied.clone());
        let successor = loop {
            let current = self.leader_id(&lead.borrow_and_update());
            if let Some(successor) = current.filter(|id| *id != leader) {
                break successor;
            }
            if lead.changed().await.is_err() {
                return std::future::pending().await; // Raft has stopped
            }
        };
        let Timers { heartbeat, election_min, .. } = self.settings.timers;
        let committed = applied.wait_for(|last| last.is_some_and(|id| id.leader_id.node_id == successor));
        let _ = tokio::time::timeout(election_min, committed).await; // this node may be far behind
        tokio::time::sleep(heartbeat).await;
        successor
    }

    fn leader_id(&self, lead: &LeaderState) -> Option<u64> {
        match lead {
            LeaderState::Here { .. } => Some(self.id()),
            LeaderState::Elsewhere { id, .. } => Some(*id),
            LeaderState::Nowhere => None,
        }
    }

    /// The members, in order of their ids.
    pub fn members(&self) -> Vec<Member> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = &metrics.membership_config;
        let voters: Vec<u64> = membership.voter_ids().collect();
        let part = |id: u64| match metrics.current_leader {
            Some(leader) if leader == id => Role::Leader,
            _ if id == self.settings.id => role(metrics.state),
            _ if voters.contains(&id) => Role::Follower,
            _ => Role::Learner,
        };
        membership.nodes().map(|(id, address)| Member::new(*id, address.clone(), part(*id))).collect()
    }

    /// Returns the voters. In a joint configuration, returns the union of both sets.
    pub fn voters(&self) -> BTreeSet<u64> {
        self.raft.voter_ids().collect()
    }

    /// Returns the voters that remain once a joint configuration ends. Raft applies the next change to these.
    pub fn target_voters(&self) -> BTreeSet<u64> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().get_joint_config().last().cloned().unwrap_or_default()
    }

    /// Returns the log id of the joint configuration, if there is one and this node is the leader.
    pub fn joint_config_log_id(&self) -> Option<LogId> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = &metrics.membership_config;
        let changing = metrics.state.is_leader() && membership.membership().get_joint_config().len() > 1;
        changing.then(|| *membership.log_id()).flatten()
    }

    /// Whether the latest membership entry in this node's log has been applied.
    pub fn is_membership_applied(&self) -> bool {
        let entry = *self.raft.server_metrics().borrow_watched().membership_config.log_id();
        entry <= *self.applied.borrow()
    }

    /// Returns the revision at which node `id` was removed, according to the applied state.
    pub fn retired_at(&self, id: u64) -> Option<u64> {
        let revision = self.watchable.read(|catalog| catalog.retired_node(id))?;
        // Old ids are retired as a range, which can include the ids of current members.
        let is_member = self.members().iter().any(|member| member.id == id);
        (!is_member).then_some(revision)
    }

    /// Stops Raft. Gives up after a timeout, in case the disk hangs.
    pub async fn stop(&self) {
        let _ = tokio::time::timeout(STOP_TIMEOUT, self.raft.shutdown()).await;
    }

    /// Returns when Raft has stopped unexpectedly. The process must then exit.
    pub async fn failed(&self) {
        // The metrics sender is dropped when Raft stops, even after a panic.
        let mut metrics = self.raft.server_metrics();
        while metrics.changed().await.is_ok() {}
        if self.halted.get().is_some() {
            // A halted node keeps running in order to report the reason.
            std::future::pending::<()>().await;
        }
    }
}

/// Publishes openraft's leader changes on `lead`. A `caller` that is newer than openraft's vote takes precedence.
async fn track_leader(
    raft: Raft<Types, StateMachine>,
    id: u64,
    mut caller: ordered_watch::Receiver<Option<Vote>>,
    lead: ordered_watch::Sender<LeaderState>,
) {
    let mut metrics = raft.server_metrics();
    loop {
        let now = {
            let metrics = metrics.borrow_watched();
            let address = |id| metrics.membership_config.get_node(&id).cloned();
            let newer = (*caller.borrow_and_update()).filter(|vote| *vote > metrics.vote);
            match newer.map(|vote| vote.leader_id.node_id).or(metrics.current_leader) {
                Some(leader) if leader == id && metrics.state == ServerState::Leader => {
                    LeaderState::Here { term: metrics.vote.leader_id.term }
                }
                Some(leader) if leader != id => address(leader)
                    .map_or(LeaderState::Nowhere, |address| LeaderState::Elsewhere { id: leader, address }),
                _ => LeaderState::Nowhere,
            }
        };
        lead.send_if_modified(|current| {
            let changed = *current != now;
            if changed {
                tracing::info!(node = id, lead = ?now, "leadership");
                *current = now;
            }
            changed
        });
        tokio::select! {
            biased;
            changed = metrics.changed() => if changed.is_err() { return },
            Ok(()) = caller.changed() => {}
        }
    }
}

/// Waits until `value` changes or `until` is reached. If the channel is closed, sleeps until `until` so that a retry
/// loop does not spin.
pub async fn changed_or<T>(until: Instant, value: &mut ordered_watch::Receiver<T>) {
    let changed = tokio::time::timeout_at(until, value.changed()).await;
    if let Ok(Err(ordered_watch::Closed)) = changed {
        tokio::time::sleep_until(until).await;
    }
}
