//! The client side of the workloads that only some seeds run.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use registry_core::registry::{Error, Registry};
use tokio::time::{sleep, timeout};

use crate::{checker::Checker, cluster::Cluster, trace::Trace};

/// One task of a workload.
pub struct Actor {
    pub number: u64,
    pub cluster: Cluster,
    pub trace: Trace,
    pub rng: fastrand::Rng,
    stop: Arc<AtomicBool>,
}

impl Actor {
    /// Creates the first task of a workload. Its random numbers are independent of the run's.
    pub fn new(number: u64, seed: u64, cluster: &Cluster, trace: &Trace, stop: &Arc<AtomicBool>) -> Actor {
        let rng = fastrand::Rng::with_seed(!seed);
        Actor { number, cluster: cluster.clone(), trace: trace.clone(), rng, stop: stop.clone() }
    }

    pub fn fork(&mut self, number: u64) -> Actor {
        let (cluster, trace, stop) = (self.cluster.clone(), self.trace.clone(), self.stop.clone());
        Actor { number, cluster, trace, rng: self.rng.fork(), stop }
    }

    pub fn stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    pub fn checker(&self) -> &Checker {
        self.cluster.checker()
    }

    pub fn up_to_ms(&mut self, most: u64) -> Duration {
        Duration::from_millis(self.rng.u64(1..=most))
    }

    /// Makes a call through a random node, allowing it one second more than `waits`. After a failure, pauses briefly and
    /// returns `None`.
    pub async fn call<T, F: Future<Output = Result<T, Error>>>(
        &mut self,
        what: &str,
        waits: Duration,
        call: impl FnOnce(Registry) -> F,
    ) -> Option<T> {
        self.try_call(what, waits, call).await?.ok()
    }

    /// Like [`Actor::call`], but returns `None` only if there is no response.
    pub async fn try_call<T, F: Future<Output = Result<T, Error>>>(
        &mut self,
        what: &str,
        waits: Duration,
        call: impl FnOnce(Registry) -> F,
    ) -> Option<Result<T, Error>> {
        let mut result = None;
        if let Some(node) = self.rng.choice(self.cluster.processes()) {
            let call = Box::pin(node.call(call(node.registry.clone())));
            result = timeout(waits + Duration::from_secs(1), call).await.ok().flatten();
            self.trace.note(&[17, self.number, node.id, u64::from(matches!(result, Some(Ok(_))))], what);
        }
        if !matches!(result, Some(Ok(_))) {
            sleep(self.up_to_ms(100)).await;
        }
        result
    }

    /// Returns the nanoseconds since the start of the run.
    pub fn now(&self) -> u64 {
        self.trace.now().as_nanos() as u64
    }
}
