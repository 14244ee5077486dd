//! The rollout workload: hosts that run the supervisor's plan, a balancer that feeds the judge, and a user who deploys,
//! restarts, promotes and rolls back. The seed chooses the flags of `run` and of each deploy.
//!
//! ```text
//! user       the requests, and the checks of their results (P4, P5, P8, P10)
//! host       carries out the plan's actions and follows the registry (P3, P12)
//! replica    one copy's start, registration and drain
//! balancer   sends requests by the shares, and reports their counts; a second one is often cut off
//! site       what really runs, and the checks of each start (P6, P7) and release (P9)
//! ```

mod balancer;
mod host;
mod replica;
mod site;
mod user;

use std::{sync::Arc, time::Duration};

use tokio::task::JoinSet;

use self::site::{Edge, Site};
use crate::{actor::Actor, cluster::Cluster, trace::Trace};

/// One in this many seeds runs the workload. They are not the seeds of the other workloads, and take twice as long.
const EVERY: u64 = 10;
/// One in this many further seeds runs it with a second balancer, which is often cut off from the registry.
const WITH_EDGE_EVERY: u64 = 20;
/// How long the workload may take after the last fault. It takes 8 s for a killed supervisor to vanish, and up to 10 s for
/// a failed copy to be started again.
pub const SETTLES_WITHIN: Duration = Duration::from_secs(30);

/// The workload, which runs until this is dropped.
pub struct Rollouts {
    site: Site,
    _tasks: JoinSet<()>,
}

impl Rollouts {
    /// Starts the workload if `seed` has one.
    pub fn start(seed: u64, cluster: &Cluster, trace: &Trace) -> Option<Rollouts> {
        let has_edge = seed % WITH_EDGE_EVERY == 8;
        if seed % EVERY != 3 && !has_edge {
            return None;
        }
        let mut actor = Actor::new(900, seed, cluster, trace, &Arc::default());
        let (site, mut tasks) = (Site::new(&mut actor.rng), JoinSet::new());
        for index in 0..site.lock().hosts.len() {
            tasks.spawn(host::run(actor.fork(901 + index as u64), site.clone(), index));
        }
        tasks.spawn(balancer::run(actor.fork(910), site.clone(), balancer::MAIN));
        if has_edge {
            site.lock().edge = Some(Edge::default());
            tasks.spawn(balancer::run(actor.fork(911), site.clone(), balancer::EDGE));
        }
        tasks.spawn(user::run(actor, site.clone()));
        Some(Rollouts { site, _tasks: tasks })
    }

    /// Ends the faults of the hosts and their programs, and lets the user finish.
    pub fn end_faults(&self) {
        self.site.lock().has_faults = false;
    }

    /// Returns the invariant that is violated unless the workload gets further, or `None` once it has finished.
    pub fn unmet(&self) -> Option<String> {
        self.site.lock().unmet.clone()
    }
}
