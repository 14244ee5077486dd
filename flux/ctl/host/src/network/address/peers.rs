//! Tells this host's node where the others are, after so many have moved that no majority can record it.

use std::net::{IpAddr, SocketAddr};

use flux_client::Member;
use flux_session::host::layout::{Layout, NODE_CONFIG};
use flux_session::{CliError, Session};
use futures_util::future::join_all;

use crate::config::differences::parse;
use crate::config::record::{PEER_PORT, REST_PORT};
use crate::system::changes::Changes;

const KEY: &str = "peerOverride";
/// The end of the line that this module writes.
const COMMENT: &str = "# Until `registryctl hosts address` has finished.";

/// A node's id and its peer address.
pub(super) type Peer = (u64, SocketAddr);

pub(super) fn endpoint(address: IpAddr) -> String {
    format!("https://{}", SocketAddr::new(address, REST_PORT))
}

/// Returns the nodes that respond at `addresses`. Each has shown a certificate from this cluster's CA.
pub(super) async fn find(session: &Session<'_>, addresses: &[IpAddr]) -> Vec<Peer> {
    let probes = addresses.iter().map(async |address| {
        let client = session.client_at(&endpoint(*address), session.timeout).ok()?;
        Some((Box::pin(client.status()).await.ok()?.value.node?.id, SocketAddr::new(*address, PEER_PORT)))
    });
    join_all(probes).await.into_iter().flatten().collect()
}

pub(super) fn is_recorded((id, address): &Peer, members: &[Member]) -> bool {
    members.iter().any(|member| member.id == *id && member.peer.ends_with(&format!("//{address}")))
}

/// Writes `peers` to the node's file in place of the earlier ones, and returns whether that changed it.
pub(super) fn set(layout: &Layout, changes: &mut Changes<'_>, peers: &[Peer]) -> Result<bool, CliError> {
    let text = layout.read(NODE_CONFIG)?.unwrap_or_default();
    let mut text: String = text.split_inclusive('\n').filter(|line| !line.contains(COMMENT)).collect();
    if !peers.is_empty() {
        if parse(&text).get(KEY).is_some() {
            return Err(CliError::Refused {
                what: format!("{} has the key {KEY}, which --nodes needs", layout.shown(NODE_CONFIG)),
                hint: "remove it, and repeat the command".to_owned(),
            });
        }
        let list: Vec<String> = peers.iter().map(|(id, address)| format!("{id}={address}")).collect();
        text = format!("{}\n{KEY}: \"{}\" {COMMENT}\n", text.trim_end(), list.join(","));
    }
    changes.edit(NODE_CONFIG, &text)
}
