//! Runs one seed: starts a cluster and its clients, injects random faults, checks progress while some faults persist,
//! and finally removes all faults and checks recovery.

mod failover;
mod partial_faults;

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use registry_core::consensus::LeaderState;
use tokio::time::{Instant, sleep};

use crate::{
    checker::Counts,
    checks,
    clients::Client,
    cluster::{Cluster, Process},
    deploys,
    keys::Keys,
    net::{Net, NetworkConditions},
    params::TTL,
    rollback, tables,
    world::{Faults, RECOVERY, RunOptions, TICK, World},
};

/// Each node of a healthy majority must serve `ROUNDS` writes and reads within this time, regardless of the other nodes
/// (C2).
const PROGRESS: Duration = Duration::from_secs(5);
const ROUNDS: u32 = 3;
/// Renewals after which a lease counts as renewed.
const RENEWALS: usize = 6;
/// More entries than a leader allows in flight.
const IN_FLIGHT: u64 = 16;
/// After recovery, a dead instance must expire within its lease, plus a new leader's grace period, plus one second
/// (E2).
const EXPIRY: Duration = Duration::from_millis(1_500 + 500 + 600 + 1_000);

/// How often the key workload loses its leader after the other faults.
const LEADER_CHANGES: u32 = 3;

/// The result of a run.
#[derive(Debug, Clone)]
pub struct Report {
    pub seed: u64,
    pub violations: Vec<String>,
    pub hash: u64,
    pub simulated: Duration,
    pub counts: Counts,
    pub faults: Faults,
}

/// Runs a seed to completion. Some seeds then run a second cluster, whose disks are rolled back.
pub fn run(seed: u64, how: RunOptions) -> Report {
    let mut report = run_world(seed, how, async |world| world.play(seed).await);
    if seed.is_multiple_of(rollback::EVERY) && how.fault.is_none() {
        let second = run_world(seed, how, rollback::play);
        report.violations.extend(second.violations);
        report.hash ^= second.hash.rotate_left(1);
        report.faults.rollbacks = second.faults.rollbacks;
    }
    report
}

fn run_world(seed: u64, how: RunOptions, play: impl AsyncFnOnce(&mut World)) -> Report {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("failed to build the runtime");
    runtime.block_on(async {
        let mut world = World::new(seed, how);
        play(&mut world).await;
        world.report(seed)
    })
}

impl World {
    fn report(&self, seed: u64) -> Report {
        Report {
            seed,
            violations: self.cluster.checker().violations(),
            hash: self.trace.hash(),
            simulated: self.trace.now(),
            counts: self.cluster.checker().counts(),
            faults: Faults { traffic: self.net.traffic(), ..self.faults },
        }
    }

    /// Starts the nodes, and waits until they can take faults.
    pub async fn found_cluster(&mut self) {
        self.cluster.ids().into_iter().for_each(|id| self.cluster.start(id));
        if !self.wait(RECOVERY, |world| world.cluster.processes().len() as u64 == world.params.voters).await {
            return self.cluster.checker().violated("C3: the cluster did not bootstrap".into());
        }
        // Delay faults until the bootstrap entry is replicated, because losing it would destroy the cluster.
        let founded = |world: &mut Self| {
            let mut all = world.cluster.processes().into_iter().map(|node| node.consensus.status());
            all.all(|status| status.applied_index > 0 && status.not_ready.is_none())
        };
        if !self.wait(RECOVERY, founded).await {
            let states = self.states();
            self.cluster.checker().violated(format!("C3: the cluster did not become ready: {states}"));
        }
    }

    async fn play(&mut self, seed: u64) {
        self.found_cluster().await;
        if self.has_failed() {
            return;
        }
        self.start_clients();
        deploys::start(seed, &self.cluster, &self.trace, &self.stop);
        checks::start(seed, &self.cluster, &self.trace, &self.stop);
        tables::start(seed, &self.cluster, &self.trace, &self.stop);
        let keys = Keys::start(seed, &self.cluster, &self.trace);
        self.check_failover(seed).await;
        let chaos = Duration::from_millis(self.rng.u64(1_000..4_000));
        self.net.set_refusing(seed.is_multiple_of(3));
        self.chaos(chaos).await;
        self.net.set_refusing(false);
        // After a membership change the voter set is uncertain, so a majority cannot be chosen.
        if self.rng.u32(..3) == 0 && self.params.voters > 1 && self.faults.members == 0 {
            self.check_majority_progress().await;
        }
        if self.rng.u32(..5) == 0 && self.faults.members == 0 {
            self.check_quorum_loss().await;
        }
        if self.rng.u32(..6) == 0 && self.params.voters > 1 && self.faults.members == 0 {
            self.check_late_expiry().await;
        }
        if let Some(keys) = keys {
            self.change_leaders().await;
            self.check_keys(&keys).await;
        }
        self.check_recovery(seed).await;
    }

    fn start_clients(&mut self) {
        for number in 0..self.rng.u64(5..9) {
            let client = Client::new(
                number,
                self.cluster.clone(),
                self.trace.clone(),
                self.rng.fork(),
                self.stop.clone(),
            );
            match number % 4 {
                0 | 3 => drop(tokio::spawn(client.write_and_read())),
                1 => drop(tokio::spawn(client.keep_alive())),
                _ => drop(tokio::spawn(client.follow())),
            }
        }
    }

    pub async fn chaos(&mut self, lasts: Duration) {
        let end = Instant::now() + lasts;
        while Instant::now() < end && !self.has_failed() {
            let calm = Duration::from_millis(self.rng.u64(5..300));
            let until = Instant::now() + calm;
            self.wait(calm, |_| Instant::now() >= until).await;
            self.inject_random_fault();
        }
    }

    fn inject_random_fault(&mut self) {
        let ids = self.cluster.ids();
        let id = ids[self.rng.usize(..ids.len())];
        // The last two kinds can leave a cluster without a quorum, which would end a site's run without a verdict.
        match self.rng.u32(..if self.is_site { 18 } else { 20 }) {
            0..=2 => {
                self.faults.power_cuts += 1;
                self.cluster.crash(id, true);
                self.restart_later(id, 1_500);
            }
            3..=4 => {
                self.faults.kills += 1;
                self.cluster.crash(id, false);
                self.restart_later(id, 300);
            }
            5 => self.cluster.disk(id).schedule_power_cut(self.rng.u32(..30)),
            6..=8 => {
                self.faults.pauses += 1;
                self.cluster.pause(id);
                let (after, cluster) = (Duration::from_millis(self.rng.u64(20..2_500)), self.cluster.clone());
                tokio::spawn(async move {
                    sleep(after).await;
                    cluster.resume(id);
                });
            }
            9..=12 => self.partition_randomly(&ids),
            13..=14 => self.net.mend(),
            15 => self.degrade_network(),
            16 => {
                self.faults.transfers += 1;
                self.on_a_node(|process| async move { drop(process.registry.transfer(None).await) });
            }
            17 => {
                self.faults.snapshots += 1;
                self.on_a_node(|process| async move { drop(process.registry.snapshot().await) });
            }
            18 => self.change_members(),
            _ => self.damage_one(id),
        }
    }

    /// Sends a request to a random node without waiting for the response.
    fn on_a_node<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        ask: impl FnOnce(Process) -> F + Send + 'static,
    ) {
        let processes = self.cluster.processes();
        if processes.is_empty() {
            return;
        }
        let process = processes[self.rng.usize(..processes.len())].clone();
        tokio::spawn(async move { process.clone().call(ask(process)).await });
    }

    fn partition_randomly(&mut self, ids: &[u64]) {
        self.faults.cuts += 1;
        let one = ids[self.rng.usize(..ids.len())];
        let cut_both = |net: &Net, a: u64, b: u64| {
            net.cut(a, b);
            net.cut(b, a);
        };
        match self.rng.u32(..6) {
            // Isolate one node.
            0 => ids.iter().filter(|id| **id != one).for_each(|id| cut_both(&self.net, one, *id)),
            // Block all outgoing or all incoming messages of one node.
            1 => ids.iter().filter(|id| **id != one).for_each(|id| self.net.cut(one, *id)),
            2 => ids.iter().filter(|id| **id != one).for_each(|id| self.net.cut(*id, one)),
            // Split the cluster in two.
            3 => {
                let side: BTreeSet<u64> = ids.iter().copied().filter(|_| self.rng.bool()).collect();
                for a in ids.iter().filter(|id| side.contains(id)) {
                    ids.iter().filter(|id| !side.contains(id)).for_each(|b| cut_both(&self.net, *a, *b));
                }
            }
            // A ring: each node reaches only the next one.
            4 => {
                for (at, from) in ids.iter().enumerate() {
                    let next = ids[(at + 1) % ids.len()];
                    ids.iter()
                        .filter(|to| **to != next && *to != from)
                        .for_each(|to| self.net.cut(*from, *to));
                }
            }
            // A bridge: two partitions that share one node.
            _ => {
                for (at, a) in ids.iter().enumerate().filter(|(_, id)| **id != one) {
                    let others = ids.iter().enumerate().filter(|(n, id)| **id != one && n % 2 != at % 2);
                    others.for_each(|(_, b)| self.net.cut(*a, *b));
                }
            }
        }
    }

    fn degrade_network(&mut self) {
        self.faults.network_changes += 1;
        let micros = Duration::from_micros;
        let conditions = NetworkConditions {
            delay_min: micros(self.rng.u64(50..2_000)),
            delay_max: micros(self.rng.u64(2_000..60_000)),
            lost: self.rng.u32(..200),
            doubled: self.rng.u32(..100),
            late: self.rng.u32(..50),
        };
        self.net.set_conditions(conditions);
    }

    /// Adds and promotes a new node, or removes one if there are more than three.
    fn change_members(&mut self) {
        self.faults.members += 1;
        let members = self.cluster.ids();
        if members.len() < 5 && self.rng.bool() {
            let Some(through) = self.cluster.processes().first().map(|process| process.id) else { return };
            let id = self.next_id;
            self.next_id += 1;
            self.cluster.add(id, through);
            self.cluster.start(id);
            let cluster = self.cluster.clone();
            self.everywhere(move |process| {
                let cluster = cluster.clone();
                async move {
                    // The node must request to join before it is added.
                    while cluster.process(id).is_none() {
                        cluster.start(id);
                        sleep(Duration::from_millis(100)).await;
                    }
                    if process.registry.add_learner(Cluster::member(id)).await.is_ok() {
                        while process.registry.promote(id).await.is_err() {
                            sleep(Duration::from_millis(100)).await;
                            if !matches!(process.consensus.leader_state(), LeaderState::Here { .. }) {
                                return;
                            }
                        }
                    }
                }
            });
        } else if members.len() > 3 && self.cluster.refused().is_empty() {
            // Remove only members. Any other node would be stopped and could still be added afterwards.
            let known = self.cluster.checker().members();
            let members: Vec<u64> = members.into_iter().filter(|id| known.contains(id)).collect();
            if members.is_empty() {
                return;
            }
            let id = members[self.rng.usize(..members.len())];
            let cluster = self.cluster.clone();
            self.everywhere(move |process| {
                let cluster = cluster.clone();
                async move {
                    if cluster.checker().during_removal(id, process.registry.remove_member(id)).await.is_ok()
                    {
                        // The node may still be the leader or be unaware of its removal, so stop it after a delay.
                        tokio::spawn(async move {
                            sleep(Duration::from_millis(200)).await;
                            cluster.note_removed(id);
                        });
                    }
                }
            });
        }
    }

    /// Sends a request to every node, so that it reaches the leader.
    fn everywhere<F: Future<Output = ()> + Send + 'static>(
        &self,
        ask: impl Fn(Process) -> F + Clone + Send + 'static,
    ) {
        for process in self.cluster.processes() {
            let ask = ask.clone();
            tokio::spawn(async move { process.clone().call(ask(process)).await });
        }
    }

    /// Flips a bit on one disk, keeping the damaged nodes a minority. The node must recover the correct state, be
    /// repaired by its peers or refuse to start.
    fn damage_one(&mut self, id: u64) {
        let (members, refused) = (self.cluster.ids().len(), self.cluster.refused().len());
        if (refused + 1) * 2 >= members
            || members as u64 != self.params.voters
            || self.cluster.process(id).is_none()
        {
            return;
        }
        self.faults.flips += 1;
        self.cluster.damage(id);
        self.restart_later(id, 300);
    }

    /// C2: a healthy majority makes progress regardless of the other nodes.
    async fn check_majority_progress(&mut self) {
        self.faults.cores += 1;
        let refused = self.cluster.refused();
        let (mut healthy, mut others): (Vec<u64>, Vec<u64>) =
            self.cluster.ids().into_iter().partition(|id| !refused.contains(id));
        let majority = self.cluster.ids().len() / 2 + 1;
        if healthy.len() < majority {
            return;
        }
        while healthy.len() > majority {
            others.push(healthy.swap_remove(self.rng.usize(..healthy.len())));
        }
        self.net.heal_among(&healthy);
        for id in &healthy {
            self.cluster.disk(*id).cancel_power_cut();
            self.cluster.resume(*id);
            self.cluster.start(*id);
        }
        let pattern = self.rng.u32(..5);
        for (at, other) in others.iter().enumerate() {
            // Two other nodes and one node of the majority could form a quorum that the rest cannot reach. Its leader
            // would not step down, so block the links among the other nodes.
            if matches!(pattern, 2 | 3) {
                others.iter().filter(|o| *o != other).for_each(|o| self.net.cut(*other, *o));
            }
            for (n, core) in healthy.iter().enumerate() {
                match pattern {
                    // The other node can only send, or only receive.
                    0 => self.net.cut(*core, *other),
                    1 => self.net.cut(*other, *core),
                    // The other node sends to one node and receives from the rest.
                    2 if n != at % healthy.len() => self.net.cut(*other, *core),
                    2 => self.net.cut(*core, *other),
                    // The other node is connected to only one node.
                    3 if n != at % healthy.len() => {
                        self.net.cut(*other, *core);
                        self.net.cut(*core, *other);
                    }
                    // These two form a quorum. If the other node leads, every call depends on their link.
                    3 if self.params.voters == 3 => self.net.set_fair(&[*other, *core]),
                    _ => {}
                }
            }
            self.cluster.resume(*other);
            self.cluster.start(*other);
        }
        let stop = Arc::new(AtomicBool::new(false));
        let served = Arc::new(AtomicUsize::new(0));
        for (number, id) in (100..).zip(healthy.clone()) {
            let mut client =
                Client::new(number, self.cluster.clone(), self.trace.clone(), self.rng.fork(), stop.clone());
            let (cluster, stop, served) = (self.cluster.clone(), stop.clone(), served.clone());
            tokio::spawn(async move {
                let mut rounds = 0;
                while rounds < ROUNDS && !stop.load(Ordering::Relaxed) {
                    match cluster.process(id) {
                        Some(process) => rounds += u32::from(client.try_all(&process).await),
                        None => sleep(TICK).await,
                    }
                }
                served.fetch_add(usize::from(rounds == ROUNDS), Ordering::Relaxed);
            });
        }
        // With three nodes, the other node and its one neighbour form a quorum, so the third may not reach the leader.
        let needed = if pattern == 3 && self.params.voters == 3 { 1 } else { healthy.len() };
        let flapping = pattern == 4;
        let mut flaps = 0_u32;
        let all_others = others.clone();
        let ok = self
            .wait(PROGRESS, |world| {
                flaps += 1;
                if flapping && flaps.is_multiple_of(40) {
                    all_others.iter().for_each(|id| world.cluster.crash(*id, flaps.is_multiple_of(80)));
                    all_others.iter().for_each(|id| world.cluster.start(*id));
                }
                served.load(Ordering::Relaxed) >= needed
            })
            .await;
        stop.store(true, Ordering::Relaxed);
        if !ok && !self.has_failed() {
            let states = self.states();
            self.cluster.checker().violated(format!(
                "C2: healthy nodes {healthy:?} made no progress in {PROGRESS:?}, pattern {pattern}: {states}"
            ));
        }
    }

    /// E6: an instance whose client keeps sending heartbeats survives a quorum loss of any duration.
    async fn check_quorum_loss(&mut self) {
        self.end_all_faults();
        if !self.wait(RECOVERY, |world| world.cluster.refused().is_empty()).await {
            return; // a node that refuses to start never returns
        }
        let (stop, kept) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
        let client =
            Client::new(300, self.cluster.clone(), self.trace.clone(), self.rng.fork(), stop.clone());
        tokio::spawn(client.keep_trying(kept.clone()));
        let renewed_again = || {
            let (kept, before) = (kept.clone(), kept.load(Ordering::Relaxed));
            // Require several renewals, because responses to earlier heartbeats may arrive late.
            move |_: &mut Self| kept.load(Ordering::Relaxed) >= before + RENEWALS
        };
        if self.wait(RECOVERY, renewed_again()).await {
            self.cluster.checker().count(|counts| counts.outages += 1);
            let mut ids = self.cluster.ids();
            self.rng.shuffle(&mut ids);
            let away = &ids[..ids.len() / 2 + 1];
            match self.rng.u32(..3) {
                0 => away.iter().for_each(|id| self.cluster.crash(*id, true)),
                1 => away.iter().for_each(|id| self.cluster.pause(*id)),
                _ => {
                    for (a, b) in
                        ids.iter().flat_map(|a| ids.iter().map(move |b| (*a, *b))).filter(|(a, b)| a != b)
                    {
                        self.net.cut(a, b);
                    }
                }
            }
            let back = Instant::now() + Duration::from_millis(self.rng.u64(100..6_000));
            self.wait(Duration::from_secs(10), |_| Instant::now() >= back).await;
            self.end_all_faults();
            if !self.wait(RECOVERY, renewed_again()).await && !self.has_failed() {
                let states = self.states();
                let what = format!(
                    "C3: no lease was renewed within {RECOVERY:?} after the quorum returned: {states}"
                );
                self.cluster.checker().violated(what);
            }
            // Wait for any expiry that the outage might still cause.
            let settled = Instant::now() + 2 * TTL;
            self.wait(3 * TTL, |_| Instant::now() >= settled).await;
        } else if !self.has_failed() && self.params.fault.is_none() {
            let states = self.states();
            self.cluster
                .checker()
                .violated(format!("C3: no lease was renewed within {RECOVERY:?}: {states}"));
        }
        stop.store(true, Ordering::Relaxed);
    }

    /// E4: an expiry proposed in one term is committed in a later one. The leader loses its quorum, fills its window of
    /// in-flight entries, queues the expiry behind them and steps down. It has the longest log, so it is re-elected and
    /// commits all of them.
    async fn check_late_expiry(&mut self) {
        self.end_all_faults();
        let settled = |world: &mut Self| world.cluster.refused().is_empty() && world.leader().is_some();
        if !self.wait(RECOVERY, settled).await {
            return;
        }
        let Some((leader, _)) = self.leader() else { return };
        let registered = Arc::new(AtomicBool::new(false));
        let client = self.client(400);
        tokio::spawn(client.abandon(leader.clone(), registered.clone()));
        if !self.wait(RECOVERY, |_| registered.load(Ordering::Relaxed)).await {
            return;
        }
        let (granted, ms) = (Instant::now(), Duration::from_millis);
        let early = ms(self.rng.u64(50..200));
        self.wait_until(granted + TTL - early).await;
        let ids = self.cluster.ids();
        for (from, to) in ids.iter().flat_map(|a| ids.iter().map(move |b| (*a, *b))).filter(|(a, b)| a != b) {
            self.net.cut(from, to);
        }
        // Space the writes out, because simultaneous writes share one entry.
        for number in 0..IN_FLIGHT + 4 {
            let (mut client, leader) = (self.client(401 + number), leader.clone());
            tokio::spawn(async move {
                sleep(ms(2 * number)).await;
                client.write_something(&leader).await;
            });
        }
        // The lease has ended, and the last contact with a quorum is recent enough for the leader to propose the
        // expiry.
        self.wait_until(granted + TTL + ms(250)).await;
        let asked = leader.clone();
        tokio::spawn(async move { asked.clone().call(asked.registry.transfer(None)).await });
        // The transfer fails after a second, and the leader then campaigns again.
        self.wait_until(Instant::now() + ms(1_000)).await;
        // The other nodes cannot win an election, because the old leader's log is longer.
        ids.iter().filter(|id| **id != leader.id).for_each(|id| self.net.heal_among(&[leader.id, *id]));
        self.wait(RECOVERY, |world| world.leader().is_some()).await;
        self.end_all_faults();
        self.wait_until(Instant::now() + ms(300)).await;
    }

    /// Gives a workload time for several deploys or locks, and replaces the leader meanwhile. The other clients stop,
    /// because they cause most of a run's cost.
    async fn change_leaders(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.end_all_faults();
        for _ in 0..LEADER_CHANGES {
            let calm = Duration::from_millis(self.rng.u64(500..4_000));
            self.wait_until(Instant::now() + calm).await;
            let Some((leader, _)) = self.leader() else { continue };
            if self.rng.bool() {
                self.faults.kills += 1;
                self.cluster.crash(leader.id, false);
                self.restart_later(leader.id, 300);
            } else {
                self.faults.transfers += 1;
                tokio::spawn(async move { leader.call(leader.registry.transfer(None)).await });
            }
        }
    }

    /// V1 to V7: after all faults end, the key workload makes its final calls, and its history is valid.
    async fn check_keys(&mut self, keys: &Keys) {
        self.end_all_faults();
        keys.stop();
        let has_ended = |world: &mut Self| {
            // Restart nodes whose join got no response, as an operator would.
            world.cluster.checker().members().iter().for_each(|id| world.cluster.start(*id));
            keys.unfinished().is_none()
        };
        self.wait(3 * RECOVERY, has_ended).await;
        keys.check(self.cluster.checker());
        if let Some(client) = keys.unfinished() {
            let refused = self.cluster.refused();
            let up: Vec<u64> = self.cluster.ids().into_iter().filter(|id| !refused.contains(id)).collect();
            self.report_no_progress(&up, |states| format!("V6: {client} did not finish: {states}"));
        }
    }

    /// C3, E2, S7: after all faults end, requests succeed, the catalogs converge and dead instances expire.
    async fn check_recovery(&mut self, seed: u64) {
        if self.has_failed() {
            return;
        }
        self.end_all_faults();
        self.stop.store(true, Ordering::Relaxed);
        let refused = self.cluster.refused();
        let up: Vec<u64> = self.cluster.ids().into_iter().filter(|id| !refused.contains(id)).collect();
        let succeeded = Arc::new(AtomicBool::new(false));
        let (cluster, trace, rng, done) =
            (self.cluster.clone(), self.trace.clone(), self.rng.fork(), succeeded.clone());
        let everyone = up.clone();
        tokio::spawn(async move {
            let mut client = Client::new(200, cluster.clone(), trace, rng, Arc::default());
            for id in everyone {
                // Skip nodes that were never added or have been removed.
                while cluster.checker().members().contains(&id) {
                    match cluster.process(id) {
                        Some(process) if client.try_all(&process).await => break,
                        _ => sleep(Duration::from_millis(20)).await,
                    }
                }
            }
            done.store(true, Ordering::Relaxed);
        });
        let all_served = |world: &mut Self| {
            // Restart nodes whose join got no response, as an operator would.
            world.cluster.checker().members().iter().for_each(|id| world.cluster.start(*id));
            succeeded.load(Ordering::Relaxed)
        };
        if !self.wait(RECOVERY, all_served).await {
            self.report_no_progress(&up, |states| {
                format!("C3: some requests still failed after {RECOVERY:?}: {states}")
            });
            return;
        }
        let gone = |world: &mut Self| {
            let checker = world.cluster.checker();
            let (revision, hash, members) = (checker.revision(), checker.hash(), checker.members());
            let mut all = world.cluster.observe().into_iter().filter(|node| members.contains(&node.id));
            let agree = all.all(|node| (node.status.revision, node.status.catalog_hash) == (revision, hash));
            agree && checker.registered().is_empty()
        };
        let mut leaders = self.cluster.checker().counts().leaders;
        while !self.wait(EXPIRY + TTL, gone).await {
            // A membership change may still change the leader. Each new leader extends the deadline.
            let more = self.cluster.checker().counts().leaders;
            if self.has_failed() || more == leaders || self.faults.members == 0 {
                let left = self.cluster.checker().registered().len();
                self.report_no_progress(&up, |states| {
                    format!("E2: {left} dead instances remain, or the catalogs differ: {states}")
                });
                break;
            }
            leaders = more;
        }
        if self.rng.u32(..4) == 0 && self.faults.members == 0 {
            self.check_expiry_deadline().await;
        }
        if seed % 4 == 3 && self.params.voters > 1 && self.faults.members == 0 && refused.is_empty() {
            self.check_partial_fault().await;
        }
        self.check_oldest_revision().await;
        self.cluster.checker().close();
    }

    /// W3, W9: a watch skips no event at the start of the retained history. Random watchers seldom resume exactly there.
    async fn check_oldest_revision(&mut self) {
        let newest = self.cluster.checker().revision();
        if let Some((leader, _)) = self.leader()
            && newest > self.params.ring as u64
        {
            let watches = tokio::spawn(self.client(600).resume_until_reset(leader, newest));
            self.wait(RECOVERY, |_| watches.is_finished()).await;
        }
    }

    /// E2: an instance without heartbeats is removed within a second after its lease ends, unless the leader changes.
    async fn check_expiry_deadline(&mut self) {
        let Some((leader, term)) = self.leader() else { return };
        // A leader that is new or has fallen behind its watch history restarts every lease with a grace period.
        self.wait_until(Instant::now() + Duration::from_millis(300)).await;
        tokio::spawn(self.client(500).abandon(leader, Arc::default()));
        let there = |world: &mut Self| !world.cluster.checker().registered().is_empty();
        if !self.wait(RECOVERY, there).await {
            return;
        }
        let gone = self.wait(TTL + Duration::from_secs(1), |world| !there(world)).await;
        if !gone && !self.has_failed() && self.leader().is_some_and(|(_, now)| now == term) {
            let states = self.states();
            let what = format!("E2: an instance outlived its lease of {TTL:?} by a second: {states}");
            self.cluster.checker().violated(what);
        }
    }

    /// Reports a liveness violation if the nodes in `up` form a quorum. A removal combined with a damaged disk can
    /// leave no quorum, and then no progress is expected.
    fn report_no_progress(&self, up: &[u64], what: impl FnOnce(String) -> String) {
        let checker = self.cluster.checker();
        let up = up.iter().copied().filter(|id| self.cluster.ids().contains(id)).collect();
        match checker.can_decide(&up) {
            _ if self.has_failed() => {}
            true => checker.violated(what(self.states())),
            false => checker.count(|counts| counts.stranded += 1),
        }
    }
}
