//! Measures unary writes of keys beside etcd, with a delay on the network between the nodes.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::{
    Run,
    keys::{
        KEYS,
        callers::{Operation, System},
        in_turns, rate, versus,
    },
    nodes::{Nodes, fill},
};
use crate::{
    etcd::Etcd,
    report::{Bound, Line},
};

pub(super) const NAME: &str = "delay";

const CALLERS: [usize; 3] = [1, 16, 256];
/// Each round trip in milliseconds, with the required and the target ratio for each of [`CALLERS`].
const ROUND_TRIPS: [(u64, [(f64, f64); 3]); 3] = [
    (0, [(0.85, 1.0), (1.1, 1.5), (1.2, 1.5)]),
    (2, [(0.85, 1.0), (1.1, 1.7), (1.3, 2.0)]),
    (10, [(0.9, 1.0), (1.0, 1.2), (1.3, 1.7)]),
];

pub(super) fn estimate(run: &Run<'_>) -> Duration {
    run.window().mul_f64(1.3) * 27 * run.rounds() + Duration::from_secs(30)
}

pub(super) async fn measure(run: &mut Run<'_>) -> Result<()> {
    for (ms, bounds) in ROUND_TRIPS {
        let (dir, round_trip) = (run.dir.join(format!("{NAME}-{ms}")), Duration::from_millis(ms));
        let mut registries = Vec::new();
        for (number, other) in [None].into_iter().chain(run.args.versus.as_deref().map(Some)).enumerate() {
            let dir = dir.join(number.to_string());
            registries.push(Nodes::launch_build(other, &dir, &run.args.log_store[0], round_trip).await?);
        }
        let mut systems = Vec::new();
        for nodes in &registries {
            systems.push(System::unary(nodes, run.connections()).await?);
        }
        let etcd = match run.etcd_version {
            Some(_) => Some(Etcd::launch(&dir.join("etcd"), round_trip).await?),
            None => None,
        };
        if let Some(etcd) = &etcd {
            systems.push(System::Etcd(etcd.clients(run.connections()).await?));
        }
        for system in &systems {
            fill(system.callers(Operation::Put, 64).await?, 0..KEYS).await?;
        }
        for (callers, (must, goal)) in CALLERS.into_iter().zip(bounds) {
            let window = run.window();
            let rates =
                in_turns(run.rounds(), &systems, async |it| rate(it, Operation::Put, callers, window).await)
                    .await?;
            let (builds, peers) = rates.split_at(registries.len());
            let what = format!("writes, round trip of {ms} ms, {callers} callers");
            let line = |what: &str, ours, bound| Line {
                section: NAME,
                ..versus(what, ours, peers, "/s", f64::max, bound)
            };
            run.line(line(&what, &builds[0], Some(Bound::AtLeast { must, goal })));
            if let Some(other) = builds.get(1) {
                run.line(line(&format!("{what}, {}", crate::servers::OTHER), other, None));
            }
        }
        if let Some(etcd) = &etcd {
            ensure!(etcd.leader_unchanged().await, "etcd's leader changed; run the benchmark again");
        }
        for nodes in registries {
            nodes.shutdown().await?;
        }
    }
    Ok(())
}
