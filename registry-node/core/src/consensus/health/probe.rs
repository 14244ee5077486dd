//! Probes the link to one peer with a small and a large message, each on its own connection. The response is as large as
//! the request, and has the peer's report.

use std::{sync::Arc, time::Duration};

use openraft::async_runtime::watch::WatchReceiver;
use proto::raft::v1 as pb;
use tokio::time::{Instant, sleep_until, timeout};
use tonic::Request;
use tracing::{info, warn};

use crate::consensus::{
    node::Node,
    peer::{
        clients::Purpose,
        links::{LinkState, Report},
        metadata,
    },
};
use crate::protocol_detect::is_new_warning;

/// The interval between the starts of two probes.
const INTERVAL: Duration = Duration::from_secs(1);
/// The padding of a large probe, which fills an Ethernet frame.
const FRAME_BYTES: usize = 1_500;
/// The padding while the link is in doubt, which fills a jumbo frame too.
const JUMBO_FRAME_BYTES: usize = 9_000;

/// Probes node `id` until the task is aborted. A result becomes the state of the link once it has lasted for `settle`.
pub async fn run(node: Arc<Node>, id: u64, limit: Duration, settle: Duration) {
    let links = node.peers().links();
    loop {
        let began = Instant::now();
        let padding = if links.take_suspicion(id) { JUMBO_FRAME_BYTES } else { FRAME_BYTES };
        let small = async {
            let response = call(&node, id, Purpose::Heartbeat, 0, limit).await;
            let took = response.is_ok().then(|| began.elapsed());
            links.set_report(id, response.unwrap_or_default());
            took
        };
        let (small_took, large) =
            tokio::join!(biased; small, call(&node, id, Purpose::Probe, padding, limit));
        let result = match (small_took, large) {
            (_, Ok(_)) => LinkState::Good,
            (Some(took), Err(NoResponse)) if took < limit / 4 => LinkState::SmallPackets,
            // The peer or the link is only slow.
            (Some(_), Err(NoResponse)) => LinkState::Good,
            (None, Err(NoResponse)) => LinkState::Lost,
        };
        let [before, after] = links.record(id, result, began, settle);
        // TCP retransmits at growing intervals, so the old connection would notice the repair late.
        if result == LinkState::SmallPackets || (result, after) == (LinkState::Lost, LinkState::Lost) {
            node.peers().reconnect(id, Purpose::Probe);
        }
        if node.peers().is_misdirected(id) {
            leave_wrong_node(&node, id);
        }
        match after {
            _ if after == before => {}
            LinkState::Good => info!(peer = id, "the link to the peer works again"),
            LinkState::SmallPackets => warn!(
                peer = id,
                "large packets to or from the peer are lost, so this node sends small ones: check the MTU of the network"
            ),
            LinkState::Lost => {
                warn!(peer = id, "the peer does not respond: it is down, or the link to it is lost")
            }
        }
        sleep_until(began + INTERVAL).await;
    }
}

/// Drops all connections for node `id`, which would otherwise stay with the wrong node after its name is corrected.
fn leave_wrong_node(node: &Node, id: u64) {
    node.peers().reconnect_all(id);
    if is_new_warning(format!("another node responds for {id}")) {
        warn!(
            peer = id,
            "another node responds at the peer's address: check that address and its DNS record"
        );
    }
}

/// The call has failed or timed out, or another node has responded.
struct NoResponse;

async fn call(
    node: &Node,
    id: u64,
    purpose: Purpose,
    padding: usize,
    limit: Duration,
) -> Result<Option<Report>, NoResponse> {
    let membership = node.raft().server_metrics().borrow_watched().membership_config.clone();
    let mut client = node.peers().client(id, &membership.get_node(&id).ok_or(NoResponse)?.peer, purpose);
    let mut request = Request::new(pb::IdentifyRequest { from: node.id(), joining: false });
    metadata::set_padding(request.metadata_mut(), padding);
    let Ok(Ok(response)) = timeout(limit, client.identify(request)).await else { return Err(NoResponse) };
    let pb::IdentifyResponse { node_id, cluster_id, .. } = response.get_ref();
    if *node_id != id || *cluster_id != *node.settings().cluster_id {
        leave_wrong_node(node, id);
        return Err(NoResponse);
    }
    Ok(metadata::report(response.metadata()))
}
