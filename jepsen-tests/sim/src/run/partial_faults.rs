//! Scenarios and checks for lasting faults that let heartbeats pass: bad links and hung disks.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::time::{Instant, sleep};

use crate::{
    clients::{Client, RetryPolicy},
    cluster::Process,
    net::LargeMessages,
    world::{RECOVERY, World},
};

/// Writes through every node must resume within this time (C8).
const RESUMES_WITHIN: Duration = Duration::from_secs(10);
/// For how much longer the leader must then stay the same. A further handover would take less.
const STAYS_FOR: Duration = Duration::from_secs(5);
/// The time in which the nodes forget the earlier faults of their links.
const CALM: Duration = Duration::from_secs(6);
const WRITE_INTERVAL: Duration = Duration::from_millis(500);

/// What must hold while a fault lasts.
struct Expected {
    /// The nodes that must accept writes.
    writable: Vec<u64>,
    /// Words that the alarm or the readiness of some node must contain.
    symptom: String,
    /// Whether another node must take over.
    moves: bool,
}

impl World {
    /// C8: under one fault of the leader, writes resume through every node, a node names the fault, and the leadership
    /// then stays. C9: a fault that all nodes share does not move it.
    pub(super) async fn check_partial_fault(&mut self) {
        self.wait_until(Instant::now() + CALM).await;
        self.wait(RECOVERY, |world| world.undisputed_leader().is_some()).await;
        let Some((leader, term)) = self.undisputed_leader() else { return };
        let began = Instant::now();
        let expected = self.inject_partial_fault(&leader, began);
        let stop = Arc::new(AtomicBool::new(false));
        self.keep_writing(&stop);
        // A write that is sent a little earlier ends at about this time.
        self.wait_until(began + RESUMES_WITHIN - Duration::from_secs(1)).await;
        let successor = self.leader().map(|(leader, term)| (leader.id, term));
        let write = |id: &u64| {
            let (node, client) = (self.cluster.process(*id)?, self.client(700 + id));
            Some((*id, tokio::spawn(async move { client.register(&node, RetryPolicy::Never).await })))
        };
        let writes: Vec<_> = expected.writable.iter().filter_map(write).collect();
        self.wait_until(began + RESUMES_WITHIN).await;

        let mut violations = Vec::new();
        for (id, write) in writes {
            if !(write.is_finished() && write.await.unwrap_or(false)) {
                violations.push(format!("C8: a write through node {id} fails after {RESUMES_WITHIN:?}"));
            }
        }
        let statuses = self.cluster.processes().into_iter().map(|node| node.consensus.status());
        let mut symptoms = statuses.flat_map(|status| [status.alarm, status.not_ready]).flatten();
        if !symptoms.any(|symptom| symptom.contains(&expected.symptom)) {
            violations.push("C8: no node reports the fault".to_owned());
        }
        self.wait_until(Instant::now() + STAYS_FOR).await;
        let last = self.leader().map(|(leader, term)| (leader.id, term));
        if expected.moves && (last != successor || last.is_none_or(|(id, _)| id == leader.id)) {
            violations.push(format!("C8: the leader was {successor:?}, and then {last:?}"));
        } else if !expected.moves && last != Some((leader.id, term)) {
            violations.push(format!("C9: a fault of all nodes ended term {term}"));
        }
        if let Some(what) = violations.first().filter(|_| !self.has_failed()) {
            let (symptom, states) = (expected.symptom, self.states());
            self.cluster
                .checker()
                .violated(format!("{what}, when node {} led and {symptom:?}: {states}", leader.id));
        }
        stop.store(true, Ordering::Relaxed);
        self.end_all_faults();
        // Let the last writes end.
        self.wait_until(Instant::now() + CALM).await;
    }

    fn inject_partial_fault(&mut self, leader: &Process, now: Instant) -> Expected {
        let (all, followers, leader) = (self.cluster.ids(), self.followers(leader), leader.id);
        let other = followers[self.rng.usize(..followers.len())];
        let is_outbound = self.rng.bool();
        let way = |other| if is_outbound { (leader, other) } else { (other, leader) };
        let large = if self.rng.bool() { LargeMessages::Lost } else { LargeMessages::LostInFullPackets };
        let hang_end = now + RESUMES_WITHIN + STAYS_FOR + WRITE_INTERVAL;
        let small_packets = "only small packets pass".to_owned();
        match self.rng.u32(..6) {
            0 => {
                self.faults.bad_links += 1;
                self.net.set_refusing(self.rng.bool());
                self.net.cut(way(other).0, way(other).1);
                Expected { writable: all, symptom: "cannot reach the peer port".to_owned(), moves: true }
            }
            1 => {
                self.faults.bad_links += 1;
                self.net.narrow(way(other).0, way(other).1, large);
                Expected { writable: all, symptom: small_packets, moves: true }
            }
            2 => {
                self.faults.bad_links += 1;
                followers.iter().for_each(|id| self.net.narrow(way(*id).0, way(*id).1, large));
                let writable = if large == LargeMessages::Lost { followers } else { all };
                Expected { writable, symptom: small_packets, moves: true }
            }
            3 => {
                self.faults.hung_disks += 1;
                self.cluster.disk(leader).hang_until(hang_end);
                Expected { writable: all, symptom: format!("the disk of node {leader} hangs"), moves: true }
            }
            4 => {
                self.faults.shared_faults += 1;
                for from in &all {
                    all.iter().for_each(|to| self.net.narrow(*from, *to, large));
                }
                let writable = if large == LargeMessages::Lost { Vec::new() } else { all };
                Expected { writable, symptom: small_packets, moves: false }
            }
            _ => {
                self.faults.shared_faults += 1;
                all.iter().for_each(|id| self.cluster.disk(*id).hang_until(hang_end));
                Expected { writable: Vec::new(), symptom: "hangs".to_owned(), moves: false }
            }
        }
    }

    /// Sends writes through every node until `stop` is set.
    fn keep_writing(&mut self, stop: &Arc<AtomicBool>) {
        for node in self.cluster.processes() {
            let (cluster, trace, stop) = (self.cluster.clone(), self.trace.clone(), stop.clone());
            let mut client = Client::new(800 + node.id, cluster, trace, self.rng.fork(), stop.clone());
            tokio::spawn(async move {
                while !stop.load(Ordering::Relaxed) {
                    client.write_something(&node).await;
                    sleep(WRITE_INTERVAL).await;
                }
            });
        }
    }
}
