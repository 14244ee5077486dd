//! The state of one run, and the loop that advances simulated time and checks the invariants at every tick.

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use registry_core::config::Limits;
use tokio::time::{Instant, sleep};

use crate::{
    clients::Client,
    cluster::{Cluster, ClusterParams, Process},
    injected_fault::InjectedFault,
    net::{Net, Traffic},
    params::LOST_AFTER,
    trace::Trace,
};

/// Interval between invariant checks.
pub const TICK: Duration = Duration::from_millis(5);
const SITE_TICK: Duration = Duration::from_millis(50);
/// More entries than a site commits in a tick. The checker must read each one before the nodes purge it.
const SITE_LOG_KEEP: u64 = 32;
/// After all faults end, requests must succeed within this time (C3).
pub const RECOVERY: Duration = Duration::from_secs(10);

/// Limits on time and messages that detect a livelock. A normal run needs a tenth of each.
const SIMULATED_MAX: Duration = Duration::from_secs(120);
const MESSAGES_MAX: u64 = 50_000;

/// How often each kind of fault happened.
#[derive(Debug, Default, Clone, Copy)]
pub struct Faults {
    pub power_cuts: u64,
    pub kills: u64,
    pub torn: u64,
    pub flips: u64,
    pub rollbacks: u64,
    pub pauses: u64,
    pub cuts: u64,
    pub network_changes: u64,
    pub transfers: u64,
    pub snapshots: u64,
    pub members: u64,
    pub traffic: Traffic,
    pub cores: u64,
    pub leader_kills: u64,
    pub leader_freezes: u64,
    pub flaky_links: u64,
    pub firewalls: u64,
    pub bad_links: u64,
    pub hung_disks: u64,
    pub shared_faults: u64,
}

/// Options for one run.
#[derive(Debug, Default, Clone, Copy)]
pub struct RunOptions {
    /// Prints every trace event.
    pub verbose: bool,
    /// Seed of the wall clocks. It must not affect the run (E7).
    pub clocks: u64,
    pub fault: Option<InjectedFault>,
    /// Whether the nodes serve a whole site, which has the shipped timers and so runs much longer.
    pub is_site: bool,
}

/// The simulated cluster and network of one run.
pub struct World {
    pub rng: fastrand::Rng,
    pub trace: Trace,
    pub net: Net,
    pub cluster: Cluster,
    pub params: ClusterParams,
    pub faults: Faults,
    pub next_id: u64,
    pub stop: Arc<AtomicBool>,
    pub is_site: bool,
}

impl World {
    pub fn new(seed: u64, RunOptions { verbose, clocks, fault, is_site }: RunOptions) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed);
        let trace = Trace::new(verbose);
        let net = Net::new(rng.fork(), trace.clone());
        let tiny = rng.bool();
        let params = ClusterParams {
            voters: if is_site { [1, 3][rng.usize(..2)] } else { [1, 3, 3, 3, 3, 3, 5, 5][rng.usize(..8)] },
            snapshot_every: if tiny { rng.u64(5..60) } else { 10_000 },
            log_keep: if rng.bool() { 0 } else { rng.u64(1..40) } + if is_site { SITE_LOG_KEEP } else { 0 },
            disk_micros_max: [50, 500, 5_000, 40_000][rng.usize(..4)],
            ring: if rng.bool() { rng.usize(4..24) } else { 1 << 17 },
            clocks: (!is_site).then_some(clocks),
            lost_after: if is_site { Limits::default().participant_lost_after } else { LOST_AFTER },
            fault,
        };
        let cluster = Cluster::new(params.clone(), rng.fork(), net.clone(), trace.clone());
        let next_id = params.voters + 1;
        Self {
            rng,
            trace,
            net,
            cluster,
            params,
            faults: Faults::default(),
            next_id,
            stop: Arc::default(),
            is_site,
        }
    }

    pub fn has_failed(&self) -> bool {
        !self.cluster.checker().violations().is_empty()
    }

    /// Advances time until `until` returns true. Returns false on timeout or after a violation.
    pub async fn wait(&mut self, most: Duration, mut until: impl FnMut(&mut Self) -> bool) -> bool {
        let deadline = Instant::now() + most;
        while !until(self) {
            if Instant::now() >= deadline || self.has_failed() {
                return false;
            }
            self.tick().await;
        }
        true
    }

    pub async fn tick(&mut self) {
        sleep(if self.is_site { SITE_TICK } else { TICK }).await;
        let observed = self.cluster.observe();
        self.cluster.checker().look(&observed);
        self.check_leader_leases();
        self.cluster.note_repaired(&observed);
        let (messages, now) = (self.net.traffic().messages, self.trace.now());
        if (messages > MESSAGES_MAX || now > SIMULATED_MAX) && !self.is_site && !self.has_failed() {
            let what =
                format!("R2: {messages} messages in {now:?}, at most {MESSAGES_MAX} in {SIMULATED_MAX:?}");
            self.cluster.checker().violated(what);
        }
        let power_failed = self.cluster.stop_unpowered_nodes();
        self.faults.torn += power_failed.len() as u64;
        for id in power_failed {
            self.restart_later(id, 500);
        }
    }

    /// E9: no leader holds its lease after a later leader has committed an entry.
    fn check_leader_leases(&self) {
        let checker = self.cluster.checker();
        let latest = checker.latest_leader();
        for Process { id, consensus, .. } in self.cluster.processes() {
            if let Some(term) = consensus.leased_term().filter(|term| (*term, id) < latest) {
                checker.violated(format!(
                    "E9: node {id} holds the lease of term {term}, but node {} has committed in term {}",
                    latest.1, latest.0
                ));
            }
        }
    }

    pub fn restart_later(&mut self, id: u64, most_ms: u64) {
        let after = Duration::from_millis(self.rng.u64(1..most_ms));
        let cluster = self.cluster.clone();
        tokio::spawn(async move {
            sleep(after).await;
            cluster.start(id);
        });
    }

    pub async fn wait_until(&mut self, then: Instant) {
        self.wait(then.saturating_duration_since(Instant::now()) + TICK, |_| Instant::now() >= then).await;
    }

    /// Returns the leader that a quorum has confirmed, and its term.
    pub fn leader(&self) -> Option<(Process, u64)> {
        self.cluster
            .processes()
            .into_iter()
            .find_map(|process| process.consensus.confirmed_term().map(|term| (process, term)))
    }

    pub fn client(&mut self, number: u64) -> Client {
        Client::new(number, self.cluster.clone(), self.trace.clone(), self.rng.fork(), self.stop.clone())
    }

    pub fn end_all_faults(&mut self) {
        self.net.heal();
        for id in self.cluster.ids() {
            self.cluster.disk(id).cancel_power_cut();
            self.cluster.resume(id);
            self.cluster.start(id);
        }
    }

    pub fn states(&self) -> String {
        let line = |node: &Process| {
            let s = node.consensus.status();
            format!(
                "node {} {:?} term {} log {} committed {} applied {} revision {}{}",
                node.id,
                s.role,
                s.term,
                s.last_log_index,
                s.committed_index,
                s.applied_index,
                s.revision,
                s.not_ready.as_ref().map(|why| format!(" ({why})")).unwrap_or_default()
            )
        };
        self.cluster.processes().iter().map(line).collect::<Vec<_>>().join("; ")
    }
}
