//! The deploy workload: balancers that take part in barriers, and instances that are replaced through guarded drains.
//! `ledger` checks the invariants P1 and P2.

mod deployer;
mod ledger;
mod participant;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use registry_catalog::{ServiceName, SettingsChange};
use registry_core::registry::{Caller, Error, Registry};
use tokio::time::{sleep, timeout};

pub use self::ledger::Ledger;
use crate::{checker::Checker, cluster::Cluster, trace::Trace};

/// The silence after which a participant is lost. It is short enough to occur within a run.
pub const LOST_AFTER: Duration = Duration::from_millis(3_500);
/// One in this many seeds runs the workload, which limits its share of the simulation's cost.
const EVERY: u64 = 5;
/// The number of instances that are replaced concurrently.
const INSTANCES: u32 = 3;

/// Starts the workload if `seed` has one. It runs until `stop` is set.
pub fn start(seed: u64, cluster: &Cluster, trace: &Trace, stop: &Arc<AtomicBool>) {
    if !seed.is_multiple_of(EVERY) {
        return;
    }
    let rng = fastrand::Rng::with_seed(!seed);
    let mut actor =
        Actor { number: 600, cluster: cluster.clone(), trace: trace.clone(), rng, stop: stop.clone() };
    tokio::spawn(async move {
        let change = SettingsChange { min_ready: Some(actor.rng.u32(1..INSTANCES)), traffic: None };
        let set = |registry: Registry| {
            let change = change.clone();
            async move { registry.set_settings(service(), change, Caller::default()).await }
        };
        while !actor.stopped() && actor.call("set", Duration::ZERO, set).await.is_none() {}
        for number in 0..actor.rng.u64(1..=2) {
            tokio::spawn(participant::run(actor.fork(610 + number)));
        }
        for number in 0..INSTANCES {
            tokio::spawn(deployer::run(actor.fork(620 + u64::from(number))));
        }
    });
}

fn service() -> ServiceName {
    ServiceName::new("deployed").expect("a valid name")
}

/// One task of the workload.
struct Actor {
    number: u64,
    cluster: Cluster,
    trace: Trace,
    rng: fastrand::Rng,
    stop: Arc<AtomicBool>,
}

impl Actor {
    fn fork(&mut self, number: u64) -> Actor {
        let (cluster, trace, stop) = (self.cluster.clone(), self.trace.clone(), self.stop.clone());
        Actor { number, cluster, trace, rng: self.rng.fork(), stop }
    }

    fn stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    fn checker(&self) -> &Checker {
        self.cluster.checker()
    }

    fn up_to_ms(&mut self, most: u64) -> Duration {
        Duration::from_millis(self.rng.u64(1..=most))
    }

    /// Makes a call through a random node, allowing it one second more than `waits`. After a failure, pauses briefly and
    /// returns `None`.
    async fn call<T, F: Future<Output = Result<T, Error>>>(
        &mut self,
        what: &str,
        waits: Duration,
        call: impl FnOnce(Registry) -> F,
    ) -> Option<T> {
        let mut value = None;
        if let Some(node) = self.rng.choice(self.cluster.processes()) {
            let call = Box::pin(node.call(call(node.registry.clone())));
            value = timeout(waits + Duration::from_secs(1), call).await.ok().flatten().and_then(Result::ok);
            self.trace.note(&[17, self.number, node.id, u64::from(value.is_some())], what);
        }
        if value.is_none() {
            sleep(self.up_to_ms(100)).await;
        }
        value
    }
}
