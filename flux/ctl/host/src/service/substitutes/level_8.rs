//! Looks for a substitute while the cluster has a node of 0.1.4 or earlier, as it does during an upgrade from one.

use std::time::Duration;

use flux_client::{Client, Instance, Status};

/// How many other copies are tried as a substitute, and how long the balancers may take to confirm each.
const SUBSTITUTES_MAX: usize = 3;
const SUBSTITUTE_WAIT: Duration = Duration::from_secs(2);

/// Returns whether the balancers have one of `others` in rotation for the requests that `copy` gets.
pub(super) async fn has_substitute(client: &Client, copy: &Instance, others: &[Instance]) -> bool {
    let is_alike = |it: &&Instance| {
        it.status == Status::Up
            && it.version == copy.version
            && copy.tags.iter().all(|tag| it.tags.contains(tag))
    };
    for other in others.iter().filter(is_alike).take(SUBSTITUTES_MAX) {
        let barrier = client.ready_barrier(&other.id).reachable_only().deadline(SUBSTITUTE_WAIT);
        if barrier.wait().await.is_ok_and(|report| report.is_confirmed()) {
            return true;
        }
    }
    false
}
