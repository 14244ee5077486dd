//! Has systemd write the nodes' addresses to the host's files when the members change. The node may not write them.

use std::{env, time::Duration};

use registry_core::consensus::{Consensus, LeaderState};
use tokio::fs;
use tracing::warn;

/// The file in the unit's runtime directory that `flux-refresh.path` waits for.
const MARKER: &str = "members-changed";
const INTERVAL: Duration = Duration::from_millis(500);

/// Creates the marker after each change while this node, `id`, is a member and knows a leader. The first list counts as a
/// change, unless the node is alone.
pub async fn mark_changes(consensus: Consensus, id: u64) {
    let directory = env::var_os("RUNTIME_DIRECTORY").and_then(|all| env::split_paths(&all).next());
    let Some(marker) = directory.map(|directory| directory.join(MARKER)) else { return };
    let mut known = Vec::new();
    loop {
        consensus.tick(INTERVAL).await;
        let members = Vec::from_iter(consensus.members().into_iter().map(|member| (member.id, member.rest)));
        if consensus.leader_state() == LeaderState::Nowhere || members.iter().all(|(member, _)| *member != id)
        {
            continue;
        }
        let has_changed = if known.is_empty() { members.len() > 1 } else { members != known };
        if has_changed && let Err(error) = fs::write(&marker, "").await {
            warn!(file = %marker.display(), %error, "cannot ask for a refresh of the host's files");
        }
        known = members;
    }
}
