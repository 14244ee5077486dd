//! What the leader knows about its followers: which of them respond, and which have caught up.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use openraft::{RaftMetrics, async_runtime::watch::WatchReceiver};

use crate::consensus::{error::Error, node::Node, types::Types};

/// Maximum lag of a learner at promotion, in entries. This many replicate within one or two heartbeats.
const PROMOTION_LAG_MAX: u64 = 100;

/// Fails unless this node is the leader, and node `id` is reachable and has nearly all of the log.
pub fn has_caught_up(node: &Node, id: u64) -> Result<(), Error> {
    let metrics = node.raft().metrics();
    let metrics = metrics.borrow_watched();
    let replication = metrics.replication.as_ref().ok_or(Error::NoLeader)?;
    let refused = |why: String| Err(Error::Refused { why });
    let Some(matched) = replication.get(&id) else {
        return refused(format!("node {id} is not a member: add it first"));
    };
    if matched.is_none() || !answering(node, &metrics).contains(&id) {
        return refused(format!(
            "node {id} has not responded yet: check that it is running and that its disk works"
        ));
    }
    let (last, at) = (metrics.last_log_index.unwrap_or(0), matched.map_or(0, |id| id.index));
    if last.saturating_sub(at) > PROMOTION_LAG_MAX {
        return refused(format!(
            "node {id} has replicated the log only up to index {at} of {last}: retry when it has caught up"
        ));
    }
    Ok(())
}

/// A peer that has been silent for this long counts as unreachable.
pub fn liveness_window(node: &Node) -> Duration {
    2 * node.timers().election_max
}

/// Returns this leader and the nodes that have recently responded to it. A node whose disk hangs answers heartbeats, but
/// is of no use to a quorum, so it is left out.
pub fn answering(node: &Node, metrics: &RaftMetrics<Types>) -> BTreeSet<u64> {
    let liveness_window = liveness_window(node);
    let heard = metrics.heartbeat.iter().flatten().filter_map(|(id, acked)| acked.map(|at| (*id, at)));
    let fresh = heard.filter(|(_, at)| openraft::Instant::elapsed(&at.into_inner()) < liveness_window);
    let links = node.peers().links().all();
    let stores =
        |id: &u64| links.get(id).and_then(|link| link.report.as_ref()).is_none_or(|it| !it.has_hung_disk);
    fresh.map(|(id, _)| id).filter(stores).chain([node.id()]).collect()
}

/// Returns the time since each node last responded to this leader, which includes itself.
pub fn silences(node: &Node) -> BTreeMap<u64, Duration> {
    let metrics = node.raft().metrics();
    let metrics = metrics.borrow_watched();
    let heard = metrics.heartbeat.iter().flatten().filter_map(|(id, acked)| acked.map(|at| (*id, at)));
    let others = heard.map(|(id, at)| (id, openraft::Instant::elapsed(&at.into_inner())));
    others.chain([(node.id(), Duration::ZERO)]).collect()
}
