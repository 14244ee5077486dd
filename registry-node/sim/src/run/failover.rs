//! Scenarios and checks for early elections, which replace a leader that refuses connections.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use registry_catalog::InstanceId;
use registry_core::consensus::LeaderState;
use tokio::time::{Instant, sleep};

use crate::{
    cluster::Process,
    world::{RECOVERY, TICK, World},
};

/// With fast disks, a write and a read must succeed this soon after the leader is killed (C5). An ordinary election
/// does not begin for about 800 ms.
const FAILOVER: Duration = Duration::from_millis(450);
/// The number of disk operations that are allowed in addition, for the votes, the entries and any snapshots.
const FAILOVER_DISK_OPERATIONS: u32 = 30;
/// How often a flaky link fails.
const FLAPS: usize = 3;
/// The longest failure of all the leader's links. With a heartbeat interval before it, it is shorter than the lease.
const OUTAGE_MS_MAX: u64 = 180;
/// Longer than the followers wait before an ordinary election.
const ELECTION_DUE: Duration = Duration::from_millis(1_300);

impl World {
    /// Runs one of the scenarios in three of eight seeds. The cluster must not have had any faults yet.
    pub(super) async fn check_failover(&mut self, seed: u64) {
        if seed % 8 < 5 || self.params.voters == 1 {
            return;
        }
        let warm_up = Duration::from_millis(self.rng.u64(..300));
        self.wait_until(Instant::now() + warm_up).await;
        self.wait(RECOVERY, |world| world.undisputed_leader().is_some()).await;
        let Some((leader, term)) = self.undisputed_leader() else { return };
        self.net.set_refusing(true);
        match seed % 8 {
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
        let limit = FAILOVER + FAILOVER_DISK_OPERATIONS * Duration::from_micros(self.params.disk_micros_max);
        let took = killed.elapsed();
        self.trace.note(&[17, took.as_millis() as u64, self.params.disk_micros_max], "failover");
        if took > limit && !self.has_failed() {
            let what = format!("C5: failover took {took:?} after the leader was killed, more than {limit:?}");
            self.cluster.checker().violated(what);
        }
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
    fn undisputed_leader(&self) -> Option<(Process, u64)> {
        let (leader, term) = self.leader()?;
        let follows = |process: &Process| match process.consensus.leader_state() {
            LeaderState::Elsewhere { id, .. } => id == leader.id && process.consensus.status().term == term,
            _ => process.id == leader.id,
        };
        self.cluster.processes().iter().all(follows).then_some((leader, term))
    }

    fn followers(&self, leader: &Process) -> Vec<u64> {
        self.cluster.ids().into_iter().filter(|id| *id != leader.id).collect()
    }

    fn cut_off(&self, leader: &Process, followers: &[u64]) {
        for id in followers {
            self.net.cut(leader.id, *id);
            self.net.cut(*id, leader.id);
        }
    }
}
