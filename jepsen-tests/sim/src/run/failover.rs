//! Scenarios and checks for the replacement of a leader that is frozen or refuses connections.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use registry_catalog::InstanceId;
use registry_core::{config::Limits, consensus::LeaderState};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};

use crate::{
    clients::RetryPolicy,
    cluster::Process,
    world::{RECOVERY, TICK, World},
};

/// With fast disks, a write and a read must succeed this soon after the leader is killed (C5). An ordinary election
/// does not begin for about 800 ms.
const FAILOVER: Duration = Duration::from_millis(450);
/// The number of disk operations that are allowed in addition, for the votes, the entries and any snapshots.
const FAILOVER_DISK_OPERATIONS: u32 = 30;
/// The number of writes that are sent around the time at which the leader freezes.
const FREEZE_WRITES: u32 = 16;
/// How often a flaky link fails.
const FLAPS: usize = 3;
/// The longest failure of all the leader's links. With a heartbeat interval before it, it is shorter than the lease.
const OUTAGE_MS_MAX: u64 = 180;
/// Longer than the followers wait before an ordinary election.
const ELECTION_DUE: Duration = Duration::from_millis(1_300);

impl World {
    /// Runs one of the scenarios in half of the seeds. The cluster must not have had any faults yet.
    pub(super) async fn check_failover(&mut self, seed: u64) {
        if seed % 8 < 4 || self.params.voters == 1 {
            return;
        }
        let warm_up = Duration::from_millis(self.rng.u64(..300));
        self.wait_until(Instant::now() + warm_up).await;
        self.wait(RECOVERY, |world| world.undisputed_leader().is_some()).await;
        let Some((leader, term)) = self.undisputed_leader() else { return };
        self.net.set_refusing(true);
        match seed % 8 {
            4 => self.check_frozen_leader(&leader).await,
            5 => self.check_killed_leader(&leader).await,
            6 => self.check_flaky_links(&leader, term).await,
            _ => self.check_firewalled_leader(&leader, term).await,
        }
        self.end_all_faults();
    }

    /// C5: the cluster serves again soon after its leader is killed.
    async fn check_killed_leader(&mut self, leader: &Process) {
        self.faults.leader_kills += 1;
        self.cluster.crash(leader.id, false);
        let survivors = self.cluster.processes();
        let survivor = survivors[self.rng.usize(..survivors.len())].clone();
        let (mut client, served) = (self.client(600), Arc::new(AtomicBool::new(false)));
        let (done, killed) = (served.clone(), Instant::now());
        tokio::spawn(async move {
            while !client.try_all(&survivor).await && killed.elapsed() < RECOVERY {
                sleep(TICK).await;
            }
            done.store(true, Ordering::Relaxed);
        });
        self.wait(RECOVERY, |_| served.load(Ordering::Relaxed)).await;
        let limit = self.failover_limit();
        let took = killed.elapsed();
        self.trace.note(&[17, took.as_millis() as u64, self.params.disk_micros_max], "failover");
        if took > limit && !self.has_failed() {
            let what = format!("C5: failover took {took:?} after the leader was killed, more than {limit:?}");
            self.cluster.checker().violated(what);
        }
    }

    /// C7: writes that were forwarded to a frozen leader end soon after it is replaced, and numbered ones succeed. The
    /// freeze finds them at different stages, so the successor has some of them already (S5, S8).
    async fn check_frozen_leader(&mut self, leader: &Process) {
        self.faults.leader_freezes += 1;
        let mut survivors = self.cluster.processes();
        survivors.retain(|process| process.id != leader.id);
        let interval = Duration::from_micros(500 + self.params.disk_micros_max / 4);
        let mut writes = Vec::new();
        for nth in 0..FREEZE_WRITES {
            let node = survivors[self.rng.usize(..survivors.len())].clone();
            let retry = if nth % 2 == 0 { RetryPolicy::Node } else { RetryPolicy::Never };
            let (client, checker) = (self.client(6_000 + u64::from(nth)), self.cluster.checker().clone());
            writes.push(tokio::spawn(async move {
                sleep(nth * interval).await;
                let deadline = Instant::now() + Limits::default().call_timeout;
                let acknowledged = client.register(&node, retry).await;
                if !acknowledged && retry == RetryPolicy::Node && Instant::now() < deadline {
                    checker.violated(format!("C7: node {} gave up a numbered write early", node.id));
                }
            }));
        }
        self.wait_until(Instant::now() + FREEZE_WRITES / 2 * interval).await;
        self.cluster.pause(leader.id);

        // An election can take several rounds, so the limit counts from the last moment without an agreed successor.
        let (limit, mut disputed) = (self.failover_limit(), Instant::now());
        while !writes.iter().all(JoinHandle::is_finished) && !self.has_failed() {
            if !agree_on_leader(&survivors) {
                disputed = Instant::now();
            } else if disputed.elapsed() > limit {
                let what = format!("C7: a write still waits {limit:?} after the frozen leader was replaced");
                self.cluster.checker().violated(what);
            }
            self.tick().await;
        }
    }

    fn failover_limit(&self) -> Duration {
        FAILOVER + FAILOVER_DISK_OPERATIONS * Duration::from_micros(self.params.disk_micros_max)
    }

    /// C6: links that refuse connections cause no election, whether those of all followers fail briefly or those of a
    /// minority keep failing.
    async fn check_flaky_links(&mut self, leader: &Process, term: u64) {
        self.faults.flaky_links += 1;
        self.cut_off(leader, &self.followers(leader));
        let outage = Duration::from_millis(self.rng.u64(20..=OUTAGE_MS_MAX));
        self.wait_until(Instant::now() + outage).await;
        self.net.mend();
        self.wait_until(Instant::now() + ELECTION_DUE).await;
        self.check_term(term, &format!("an outage of the leader's links for {outage:?}"));

        let mut minority = self.followers(leader);
        self.rng.shuffle(&mut minority);
        minority.truncate(minority.len() / 2);
        for _ in 0..FLAPS {
            self.cut_off(leader, &minority);
            let (down, up) = (self.rng.u64(200..700), self.rng.u64(..200));
            self.wait_until(Instant::now() + Duration::from_millis(down)).await;
            self.net.mend();
            self.wait_until(Instant::now() + Duration::from_millis(up)).await;
        }
        self.check_term(term, &format!("flaky links of nodes {minority:?}"));
    }

    fn check_term(&self, term: u64, fault: &str) {
        if self.cluster.observe().iter().any(|node| node.status.term != term) && !self.has_failed() {
            let states = self.states();
            self.cluster.checker().violated(format!("C6: {fault} ended term {term}: {states}"));
        }
    }

    /// E9: a leader that runs behind a firewall that rejects connections looks like a killed one. It must not respond
    /// to a heartbeat that is sent after its successor has committed an entry.
    async fn check_firewalled_leader(&mut self, leader: &Process, term: u64) {
        self.faults.firewalls += 1;
        self.cut_off(leader, &self.followers(leader));
        if !self.wait(RECOVERY, |world| world.cluster.checker().latest_leader().0 > term).await {
            return;
        }
        let (leader, checker) = (leader.clone(), self.cluster.checker().clone());
        let heartbeat = tokio::spawn(async move {
            let beats = vec![(InstanceId::new("unknown").expect("the id is valid"), None)];
            if let Some(Ok(_)) = leader.call(leader.registry.heartbeat(beats)).await {
                checker.violated(format!("E9: deposed leader {} responded to a heartbeat", leader.id));
            }
        });
        self.wait(RECOVERY, |_| heartbeat.is_finished()).await;
        heartbeat.abort();
    }

    /// Returns the leader and its term if all other nodes follow it.
    pub(super) fn undisputed_leader(&self) -> Option<(Process, u64)> {
        let (leader, term) = self.leader()?;
        self.cluster.processes().iter().all(|node| follows(node, &leader, term)).then_some((leader, term))
    }

    pub(super) fn followers(&self, leader: &Process) -> Vec<u64> {
        self.cluster.ids().into_iter().filter(|id| *id != leader.id).collect()
    }

    fn cut_off(&self, leader: &Process, followers: &[u64]) {
        for id in followers {
            self.net.cut(leader.id, *id);
            self.net.cut(*id, leader.id);
        }
    }
}

/// Returns whether one of `nodes` is a confirmed leader that the others follow.
fn agree_on_leader(nodes: &[Process]) -> bool {
    nodes.iter().any(|leader| {
        let term = leader.consensus.confirmed_term();
        term.is_some_and(|term| nodes.iter().all(|node| follows(node, leader, term)))
    })
}

/// Returns whether `node` is `leader`, or follows it in `term`.
fn follows(node: &Process, leader: &Process, term: u64) -> bool {
    match node.consensus.leader_state() {
        LeaderState::Elsewhere { id, .. } => id == leader.id && node.consensus.status().term == term,
        _ => node.id == leader.id,
    }
}
