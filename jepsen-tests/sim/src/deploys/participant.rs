//! A simulated balancer. It follows the catalog, sends requests to the instances in rotation, and acknowledges its
//! state. It is sometimes cut off from the registry, and then keeps sending requests from its last catalog.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use registry_catalog::{EventKind, InstanceId, Record, Status};
use registry_core::registry::{Caller, Registry, Source, Update};
use registry_deploys::barriers::{Acknowledgement, Obstacle, ObstacleKind, Receipt};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, sleep_until, timeout},
};

use crate::{actor::Actor, params::deployed_service};

/// The mean interval between two requests.
const REQUEST_EVERY_MS: u64 = 40;

/// One balancer process.
struct Balancer {
    id: String,
    state: Mutex<State>,
    /// Signals that there may be something to acknowledge.
    changed: Notify,
}

struct State {
    revision: u64,
    /// Each instance with the time at which it passes its first health check.
    instances: BTreeMap<InstanceId, (Arc<Record>, Instant)>,
    /// Each request in flight with the time at which it reaches its instance, which is also when it ends.
    requests: Vec<(Arc<Record>, Instant)>,
    /// Until this time, no message passes between the balancer and the registry.
    cut_off_until: Instant,
}

/// Runs one balancer process after another until the workload stops.
pub async fn run(mut actor: Actor) {
    let address = std::net::IpAddr::from([10, 0, 0, actor.number as u8]);
    for generation in 1.. {
        let id = format!("balancer-{}-{generation}", actor.number);
        let only = actor.rng.bool().then(deployed_service);
        let joined = loop {
            let (id, only) = (id.clone(), only.clone());
            let join = async |registry: Registry| {
                registry.join(id, "lb".into(), only, Some(address), Caller::default()).await
            };
            if actor.stopped() {
                return;
            } else if let Some(joined) = actor.call("join", Duration::ZERO, join).await {
                break joined.header.revision;
            }
        };
        let (instances, requests) = Default::default();
        let state = Mutex::new(State { revision: 0, instances, requests, cut_off_until: Instant::now() });
        let balancer = Balancer { id: id.clone(), state, changed: Notify::new() };
        let [follower, reporter] = [(); 2].map(|()| actor.fork(actor.number));
        tokio::select! {
            biased;
            () = balancer.send_requests(&mut actor) => {}
            () = balancer.follow(follower, joined) => {}
            () = balancer.acknowledge(reporter) => {}
        }
        if actor.stopped() {
            return;
        }
        let leave = async |registry: Registry| registry.leave(id, Caller::default()).await;
        actor.call("leave", Duration::ZERO, leave).await;
    }
}

impl Balancer {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("mutex poisoned")
    }

    async fn until_connected(&self) {
        let until = self.state().cut_off_until;
        if until > Instant::now() {
            sleep_until(until).await;
        }
    }

    /// Sends requests until the process is restarted or the workload stops.
    async fn send_requests(&self, actor: &mut Actor) {
        let restart_at = Instant::now() + Duration::from_secs(1) + actor.up_to_ms(15_000);
        while !actor.stopped() && Instant::now() < restart_at {
            sleep(actor.up_to_ms(2 * REQUEST_EVERY_MS)).await;
            let (now, state) = (Instant::now(), &mut *self.state());
            for (record, _) in state.requests.extract_if(.., |(_, arrives)| *arrives <= now) {
                if let Err(violation) = actor.checker().ledger().request_arrived(&self.id, &record) {
                    actor.checker().violated(violation);
                }
            }
            let in_rotation = state.instances.values().filter(|(it, healthy)| is_up(it) && *healthy <= now);
            if let Some((record, _)) = actor.rng.choice(in_rotation.collect::<Vec<_>>()) {
                state.requests.push((record.clone(), now + actor.up_to_ms(200)));
            }
            if state.cut_off_until < now && actor.rng.u32(..150) == 0 {
                state.cut_off_until = now + actor.up_to_ms(6_000);
            }
            self.changed.notify_one();
        }
    }

    /// Watches the service through random nodes, from revision `joined` or later. Never returns.
    async fn follow(&self, mut actor: Actor, joined: u64) {
        loop {
            sleep(actor.up_to_ms(50)).await;
            let Some(node) = actor.rng.choice(actor.cluster.processes()) else { continue };
            let (resume, cluster_id) =
                (Some(self.state().revision).filter(|at| *at > 0), node.consensus.cluster_id());
            let least = if resume.is_none() { joined } else { 0 };
            let open = node.call(node.registry.watch(
                Some(deployed_service()),
                Source { cluster_id: &cluster_id, history: None },
                resume,
                least,
                None,
            ));
            let Ok(Some(Ok(mut watcher))) = timeout(Duration::from_secs(1), Box::pin(open)).await else {
                continue;
            };
            while let Ok(Some(Ok(update))) = timeout(Duration::from_secs(2), node.call(watcher.next())).await
            {
                self.until_connected().await;
                self.state().apply(&update, Instant::now() + actor.up_to_ms(150));
                self.changed.notify_one();
            }
        }
    }

    /// Reports every change, and at least once a second. Never returns.
    async fn acknowledge(&self, mut actor: Actor) {
        // The last accepted call: its `seq`, revision and obstacles.
        let mut base = (0, 0, BTreeMap::new());
        let (mut seq, mut due) = (0, Instant::now());
        loop {
            self.until_connected().await;
            let (revision, obstacles) = self.state().report(Instant::now());
            if base.0 != 0 && (base.1, &base.2) == (revision, &obstacles) && Instant::now() < due {
                self.changed.notified().await;
                continue;
            }
            (seq, due) = (seq + 1, Instant::now() + Duration::from_millis(900));
            let (base_seq, _, known) = std::mem::take(&mut base);
            let new = obstacles.iter().filter(|(id, kind)| known.get(id) != Some(kind));
            let ack = Acknowledgement {
                id: self.id.clone(),
                revision,
                seq,
                base_seq,
                obstacles: new
                    .map(|(id, kind)| {
                        (
                            id.clone(),
                            Obstacle { kind: *kind, reason: String::new(), cause: Default::default() },
                        )
                    })
                    .collect(),
                cleared: known.keys().filter(|id| !obstacles.contains_key(id)).cloned().collect(),
                ..Acknowledgement::default()
            };
            let not_ready = self.state().not_ready(&obstacles);
            actor.checker().ledger().reported(revision, &not_ready, base_seq == 0);
            let send =
                async |registry: Registry| registry.acknowledge(&registry.header().cluster_id, ack).await;
            if actor.call("ack", Duration::ZERO, send).await.is_some_and(|it| it.value == Receipt::Accepted) {
                base = (seq, revision, obstacles);
            } else {
                sleep(actor.up_to_ms(20)).await;
            }
        }
    }
}

impl State {
    /// Applies a watch update. New instances pass their health check at `healthy`.
    fn apply(&mut self, update: &Update, healthy: Instant) {
        let known = self.instances.clone();
        let entry = |record: &Arc<Record>| {
            let id = &record.spec.id;
            (id.clone(), (record.clone(), known.get(id).map_or(healthy, |(_, healthy)| *healthy)))
        };
        match update {
            Update::Reset { snapshot, .. } => {
                self.instances =
                    (0..snapshot.parts()).flat_map(|part| snapshot.part(part)).map(entry).collect();
            }
            Update::Events { batches, .. } => {
                for event in batches.iter().flat_map(|shared| &shared.batch().events) {
                    self.instances.remove(&event.record.spec.id);
                    self.instances.extend((event.kind == EventKind::Put).then(|| entry(&event.record)));
                }
            }
            Update::Progress { .. } => {}
        }
        self.revision = update.revision();
    }

    /// Returns the revision and the obstacles to acknowledge.
    fn report(&self, now: Instant) -> (u64, BTreeMap<InstanceId, ObstacleKind>) {
        let checking = self.instances.iter().filter(|(_, (record, healthy))| is_up(record) && now < *healthy);
        let requested = self.requests.iter().map(|(record, _)| &record.spec.id);
        let in_use = requested.filter(|id| !self.instances.get(id).is_some_and(|(record, _)| is_up(record)));
        let checking = checking.map(|(id, _)| (id.clone(), ObstacleKind::NotReady));
        (self.revision, checking.chain(in_use.map(|id| (id.clone(), ObstacleKind::InUse))).collect())
    }

    /// Returns the `reg_rev` of each instance that `obstacles` lists as not ready.
    fn not_ready(&self, obstacles: &BTreeMap<InstanceId, ObstacleKind>) -> Vec<u64> {
        let ids = obstacles.iter().filter(|(_, kind)| **kind == ObstacleKind::NotReady);
        ids.map(|(id, _)| self.instances[id].0.reg_rev).collect()
    }
}

fn is_up(record: &Record) -> bool {
    record.spec.status == Status::Up
}
