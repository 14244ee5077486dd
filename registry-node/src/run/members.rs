//! Has systemd write the nodes' addresses to the host's files when the members change. The node may not write them.

use std::{env, time::Duration};

use registry_core::consensus::Consensus;
use tokio::{fs, time::sleep};
use tracing::warn;

/// The file in the unit's runtime directory that `flux-refresh.path` waits for.
const MARKER: &str = "members-changed";
const INTERVAL: Duration = Duration::from_millis(500);

/// Creates the marker after each change, except when this node, `id`, joins or is removed.
pub async fn mark_changes(consensus: Consensus, id: u64) {
    let directory = env::var_os("RUNTIME_DIRECTORY").and_then(|all| env::split_paths(&all).next());
    let Some(marker) = directory.map(|directory| directory.join(MARKER)) else { return };
    let mut known = Vec::new();
    loop {
        let members = Vec::from_iter(consensus.members().into_iter().map(|member| (member.id, member.rest)));
        let stays = [&known, &members].iter().all(|list| list.iter().any(|(member, _)| *member == id));
        if stays
            && members != known
            && let Err(error) = fs::write(&marker, "").await
        {
            warn!(file = %marker.display(), %error, "cannot ask for a refresh of the host's files");
        }
        known = members;
        sleep(INTERVAL).await;
    }
}
