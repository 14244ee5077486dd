//! Notices when a node is up but not well, and moves the leadership to a node that can do better.
//!
//! Heartbeats are small and need no disk, so they say little about whether writes succeed. Each node therefore also
//! watches its links (see `probe`), the age of its pending fsync and the progress of its log. `successor` decides whether
//! the leader hands over.

mod probe;
mod successor;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, Mutex},
    time::Duration,
};

use openraft::async_runtime::watch::WatchReceiver;
use registry_storage::Store;
use tokio::{task::JoinHandle, time::Instant};
use tracing::{info, warn};

use super::{
    leadership::{Leadership, followers::has_caught_up},
    node::Node,
    peer::{
        links::{LinkState, PeerLink, Report},
        network::Network,
    },
    types::LeaderState,
};

/// The interval between two checks.
const TICK: Duration = Duration::from_millis(500);
/// A node hands over at most this often within [`HANDOVER_PERIOD`], which bounds the elections if faults come and go.
const HANDOVERS_MAX: usize = 3;
const HANDOVER_PERIOD: Duration = Duration::from_secs(180);

/// The times after which slowness counts as a fault.
#[derive(Clone, Copy)]
struct Patience {
    /// The timeout of a probe.
    probe: Duration,
    /// How long the probes must agree before the state of a link changes.
    settle: Duration,
    /// How long the same node must be a better leader. The reports of the other nodes can be this much older than the
    /// leader's own observations.
    confirm: Duration,
    /// The longest fsync of a fast disk.
    fast_fsync: Duration,
    /// The age of a pending fsync from which the disk counts as hung.
    hung_fsync: Duration,
    /// How long entries may wait while none is applied. It exceeds the timeout of a client's call.
    stall: Duration,
}

impl Patience {
    /// The times grow with a minimum election timeout above 2 s, which indicates a slow network or slow disks.
    fn new(election_min: Duration) -> Self {
        let half_second = Duration::from_millis(500).max(election_min / 4);
        Self {
            probe: 3 * half_second,
            settle: 5 * half_second,
            confirm: 3 * half_second,
            fast_fsync: 2 * half_second,
            hung_fsync: 6 * half_second,
            stall: 10 * half_second,
        }
    }
}

/// The health of this node and of its links.
pub struct Health {
    node: Arc<Node>,
    leadership: Arc<Leadership>,
    network: Network,
    store: Store,
    patience: Patience,
    /// The applied index at the last check, and for how long later entries had been waiting by then, if any were.
    waiting: Mutex<(u64, Option<Duration>)>,
}

impl Health {
    pub fn new(node: Arc<Node>, leadership: Arc<Leadership>, network: Network, store: Store) -> Arc<Self> {
        let patience = Patience::new(node.timers().election_min);
        Arc::new(Self { node, leadership, network, store, patience, waiting: Mutex::default() })
    }

    /// For how long the pending fsync has lasted. Zero if there is none.
    pub fn fsync_age(&self) -> Duration {
        self.store.fsync_latency().pending(Instant::now())
    }

    /// For how long entries have waited without any being applied, although this node has contact with a leader or a
    /// quorum.
    pub fn waited(&self) -> Duration {
        let (index, waited) = *self.waiting.lock().expect("the lock is not poisoned");
        waited.filter(|_| index == self.applied_index()).unwrap_or_default()
    }

    /// Describes the symptom if the disk hangs.
    pub fn hung_disk(&self) -> Option<String> {
        let age = self.fsync_age();
        (age >= self.patience.hung_fsync).then(|| {
            format!(
                "the disk of node {} hangs: an fsync has been pending for {} s. Check the disk and the kernel's log",
                self.node.id(),
                age.as_secs()
            )
        })
    }

    /// Describes why this node cannot make progress, if it cannot.
    pub fn stall(&self) -> Option<String> {
        self.hung_disk().or_else(|| self.stalled_log())
    }

    fn stalled_log(&self) -> Option<String> {
        let (own, waited) = (self.node.id(), self.waited());
        let (is_stalled, seconds) = (waited >= self.patience.stall, waited.as_secs());
        match self.node.leader_state() {
            LeaderState::Here { .. } if is_stalled => Some(format!(
                "node {own} leads, but has committed nothing for {seconds} s although writes wait. Check the disks and \
                 the links of the other nodes"
            )),
            LeaderState::Elsewhere { id, .. } if is_stalled => Some(format!(
                "node {own} is behind the leader, node {id}, and has applied nothing for {seconds} s. Unless it is \
                 receiving a snapshot, check its disk and its link to the leader"
            )),
            LeaderState::Elsewhere { id, .. } => {
                let stalled_at = self.node.peers().links().all().remove(&id)?.report?.stalled_at?;
                (self.applied_index() <= stalled_at)
                    .then(|| format!("the leader, node {id}, commits nothing although writes wait"))
            }
            _ => None,
        }
    }

    /// Describes the links of this node that pass only small packets, or are lost although the peer runs.
    pub fn bad_links(&self) -> Option<String> {
        let (own, links) = (self.node.id(), self.node.peers().links().all());
        let describe = |(id, link): (&u64, &PeerLink)| match link.state {
            _ if !link.misses() => None,
            LinkState::SmallPackets => Some(format!(
                "only small packets pass between node {own} and node {id}, as with a wrong MTU. Correct the MTU \
                 of the network between them"
            )),
            _ if link.since.elapsed() < self.patience.settle + self.patience.confirm => None,
            _ => {
                let reaches =
                    |link: &PeerLink| link.report.as_ref().is_some_and(|it| it.reaches.contains(id));
                let (witness, _) = links.iter().find(|(_, link)| reaches(link))?;
                Some(format!(
                    "node {own} cannot reach the peer port of node {id}, although node {witness} can. Check the network \
                     and the firewalls between them"
                ))
            }
        };
        let faults: Vec<String> = links.iter().filter_map(describe).collect();
        (!faults.is_empty()).then(|| faults.join("; "))
    }

    /// Returns what this node tells the peers that probe it.
    pub fn report(&self) -> Report {
        let (own, links) = (self.node.id(), self.node.peers().links().all());
        let peers = |which: &dyn Fn(&PeerLink) -> bool| -> BTreeSet<u64> {
            links.iter().filter(|(_, link)| which(link)).map(|(id, _)| *id).collect()
        };
        let leads = matches!(self.node.leader_state(), LeaderState::Here { .. });
        Report {
            reaches: peers(&PeerLink::reaches),
            misses: peers(&PeerLink::misses),
            serves: peers(&|link| link.is_good(own)),
            has_fast_disk: self.store.fsync_latency().latest(Instant::now()) < self.patience.fast_fsync,
            has_hung_disk: self.hung_disk().is_some(),
            may_lead: self.node.check_serving().is_ok() && self.store.space().for_proposals().is_ok(),
            stalled_at: (leads && self.waited() >= self.patience.stall).then(|| self.applied_index()),
        }
    }

    /// Probes the members, logs stalls and hands over the leadership, until the node stops.
    pub async fn run(self: Arc<Self>) {
        let (mut probes, mut handovers) = (BTreeMap::new(), VecDeque::<Instant>::new());
        let (mut was_stalled, mut better) = (false, None::<(u64, Instant)>);
        while !self.node.stopped() {
            self.probe_members(&mut probes);
            self.measure_progress();
            let stall = self.stall();
            match &stall {
                Some(why) if !was_stalled => warn!(node = self.node.id(), "{why}"),
                None if was_stalled => info!(node = self.node.id(), "the stall has ended"),
                _ => {}
            }
            was_stalled = stall.is_some();

            let successor = self.successor(was_stalled);
            let unchanged = better.filter(|(id, _)| Some(*id) == successor);
            better = unchanged.or_else(|| successor.map(|id| (id, Instant::now())));
            handovers.retain(|at| at.elapsed() < HANDOVER_PERIOD);
            if handovers.len() < HANDOVERS_MAX
                && let Some((to, _)) = better.take_if(|(_, since)| since.elapsed() >= self.patience.confirm)
            {
                handovers.push_back(Instant::now());
                self.hand_over(to, stall).await;
            }
            self.node.tick(TICK).await;
        }
        probes.values().for_each(JoinHandle::abort);
    }

    /// Keeps one task in `probes` for each other member.
    fn probe_members(&self, probes: &mut BTreeMap<u64, JoinHandle<()>>) {
        let membership = self.node.raft().server_metrics().borrow_watched().membership_config.clone();
        let is_member = |id: u64| membership.get_node(&id).is_some();
        probes.extract_if(.., |id, _| !is_member(*id)).for_each(|(_, probe)| probe.abort());
        self.node.peers().links().retain(is_member);
        for (&id, _) in membership.nodes().filter(|(id, _)| **id != self.node.id()) {
            let Patience { probe, settle, .. } = self.patience;
            probes
                .entry(id)
                .or_insert_with(|| self.node.spawn(probe::run(self.node.clone(), id, probe, settle)));
        }
    }

    /// Counts ticks instead of reading the clock, so that a pause of this process is not taken for a stall.
    fn measure_progress(&self) {
        let (applied, index) = (*self.node.applied().borrow(), self.applied_index());
        let is_waiting = match self.node.leader_state() {
            // Full disks have their own error, and reads continue.
            LeaderState::Here { .. } => {
                let last = self.node.raft().metrics().borrow_watched().last_log_index;
                last > Some(index) && self.network.check_quorum_space().is_ok()
            }
            LeaderState::Elsewhere { .. } => self.node.peers().known_commit().is_after(applied),
            LeaderState::Nowhere => false,
        };
        let counts = is_waiting && !self.leadership.is_out_of_contact();
        let mut waiting = self.waiting.lock().expect("the lock is not poisoned");
        let before = waiting.1.filter(|_| waiting.0 == index);
        *waiting = (index, counts.then(|| before.map_or(Duration::ZERO, |waited| waited + TICK)));
    }

    fn applied_index(&self) -> u64 {
        (*self.node.applied().borrow()).map_or(0, |id| id.index)
    }

    /// Returns the node that should lead instead of this one, if this one leads.
    fn successor(&self, is_stalled: bool) -> Option<u64> {
        self.leadership.lease().confirmed_term()?;
        // A snapshot can fill a slow link so that probes fail, and another leader would begin it again.
        if !is_stalled && self.network.has_sent_snapshot_within(self.patience.settle) {
            return None;
        }
        let (own, links) = (self.node.id(), self.node.peers().links().all());
        let leader = successor::Leader {
            id: own,
            is_stalled,
            unserved: links.iter().filter(|(_, link)| link.is_bad(own)).map(|(id, _)| *id).collect(),
        };
        let reports = links.into_iter().filter_map(|(id, link)| Some((id, link.report?))).collect();
        successor::choose(&leader, &self.node.voters(), &reports, |id| has_caught_up(&self.node, id).is_ok())
    }

    async fn hand_over(&self, to: u64, stall: Option<String>) {
        let own = self.node.id();
        let why = stall.unwrap_or_else(|| {
            let links = self.node.peers().links().all();
            let bad: Vec<u64> =
                links.iter().filter(|(_, link)| link.is_bad(own)).map(|(id, _)| *id).collect();
            format!("the links to the nodes {bad:?} are lost or pass only small packets")
        });
        warn!(node = own, to, "transferring leadership to a healthier node: {why}");
        if let Err(error) = self.leadership.resign(to).await {
            warn!(node = own, to, %error, "leadership transfer failed");
        }
    }
}
