//! Service churn: many registered services, with instances that keep deregistering and registering.

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use anyhow::{Context as _, Result};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use super::baselines::{Registry, SERVICES};

/// Concurrent registrations during setup.
const CONCURRENCY: usize = 64;
/// Interval between changes, for 100 changes per second.
const INTERVAL: Duration = Duration::from_millis(10);

/// The registered services.
#[derive(Debug)]
pub(super) struct Services {
    registry: Registry,
    address: SocketAddr,
    instances: usize,
}

/// A running task that changes the services.
#[derive(Debug)]
pub(super) struct Churn {
    stop: CancellationToken,
    task: tokio::task::JoinHandle<Result<u64>>,
}

fn name(n: usize) -> (String, String) {
    (format!("other-{}", n % SERVICES), format!("other-{}-{}", n % SERVICES, n / SERVICES))
}

/// Gives each instance of a service its own base path, because the balancer uses only one record per URL. If `address`
/// is unspecified, each instance gets its own loopback address instead, so that none supersedes another that refuses.
fn place(address: SocketAddr, n: usize) -> String {
    match address.ip().is_unspecified() {
        true => format!("{}:{}", Ipv4Addr::from(0x7f10_0001 + n as u32), address.port()),
        false => format!("{address}/{}", n / SERVICES),
    }
}

impl Services {
    /// Registers this many `instances` at `address`, spread over all services.
    pub async fn register(registry: Registry, address: SocketAddr, instances: usize) -> Result<Services> {
        let all = stream::iter(0..instances).map(|n| {
            let registry = registry.clone();
            async move {
                let (service, id) = name(n);
                registry.register(&service, &id, place(address, n)).await
            }
        });
        all.buffer_unordered(CONCURRENCY).try_collect::<()>().await?;
        Ok(Services { registry, address, instances })
    }

    /// Deregisters and registers one instance after another, until [`Churn::end`] is called.
    pub fn change(&self) -> Churn {
        let stop = CancellationToken::new();
        let (registry, address, stopped) = (self.registry.clone(), self.address, stop.clone());
        let instances = self.instances;
        let task = tokio::spawn(async move {
            let mut ticks = tokio::time::interval(INTERVAL);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
            let mut changes = 0;
            // Stop only after a complete pair, so that all instances are registered afterwards.
            for n in (0..instances).cycle().skip(fastrand::usize(..instances)) {
                if stopped.is_cancelled() {
                    break;
                }
                let (service, id) = name(n);
                ticks.tick().await;
                registry.deregister(&id).await?;
                ticks.tick().await;
                registry.register(&service, &id, place(address, n)).await?;
                changes += 2;
            }
            Ok(changes)
        });
        Churn { stop, task }
    }
}

impl Churn {
    /// Stops the changes and returns their number.
    pub async fn end(self) -> Result<u64> {
        self.stop.cancel();
        self.task.await.context("the churn task panicked")?
    }
}
