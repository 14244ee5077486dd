//! The deploy workload: balancers that take part in barriers, and instances that are replaced through guarded drains.
//! `checker::ledger` checks the invariants P1 and P2.

mod deployer;
mod participant;

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use registry_catalog::SettingsChange;
use registry_core::registry::{Caller, Registry};

use crate::{actor::Actor, cluster::Cluster, params::deployed_service, trace::Trace};

/// One in this many seeds runs the workload, which limits its share of the simulation's cost.
const EVERY: u64 = 5;
/// The number of instances that are replaced concurrently.
const INSTANCES: u32 = 3;
/// The least drain time in half of those seeds.
const MIN_DRAIN_MS: u32 = 200;

/// Starts the workload if `seed` has one. It runs until `stop` is set.
pub fn start(seed: u64, cluster: &Cluster, trace: &Trace, stop: &Arc<AtomicBool>) {
    if !seed.is_multiple_of(EVERY) {
        return;
    }
    let mut actor = Actor::new(600, seed, cluster, trace, stop);
    tokio::spawn(async move {
        let mut changes =
            vec![SettingsChange { min_ready: Some(actor.rng.u32(1..INSTANCES)), ..Default::default() }];
        if seed.is_multiple_of(2 * EVERY) {
            // The second change of the shares leaves previous ones.
            changes.extend(["v1", "v2"].map(|version| SettingsChange {
                traffic: Some([(version.to_owned(), 100)].into()),
                min_drain_ms: Some(MIN_DRAIN_MS),
                internal: Some(version == "v1"),
                max_requests: Some(INSTANCES),
                alerts_off: Some(version == "v2"),
                ..Default::default()
            }));
        }
        for change in changes {
            let set = |registry: Registry| {
                let change = change.clone();
                async move { registry.set_settings(deployed_service(), change, Caller::default()).await }
            };
            while !actor.stopped() && actor.call("set", Duration::ZERO, set).await.is_none() {}
        }
        for number in 0..actor.rng.u64(1..=2) {
            tokio::spawn(participant::run(actor.fork(610 + number)));
        }
        for number in 0..INSTANCES {
            tokio::spawn(deployer::run(actor.fork(620 + u64::from(number))));
        }
    });
}
