//! The leader's task that adds the nodes of new hosts as learners, promotes them, deletes old invitations, and applies the
//! drains of hosts.
//!
//! A node is added only once it runs and has stored the cluster's id. One that first started as a member would take
//! itself for a node that has lost its data.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use futures_util::future::join_all;
use registry_catalog::{
    Catalog,
    tables::{RowWrite, Table},
};
use serde_json::json;
use tracing::{debug, info};

use super::{
    HostFiles,
    rows::{self, HOST, HostRow, INVITATION, InvitationRow, SEALED},
};
use crate::{
    access,
    registry::{Caller, Core, Error, Gate, Registry, Role},
};

/// The interval between rounds.
const INTERVAL: Duration = Duration::from_millis(250);
/// The peer port of a node that `registryctl join` has set up.
const PEER_PORT: u16 = 7091;
/// How long an invitation is kept after it has expired. An interrupted `join` can be repeated until then.
const RETENTION_MS: u64 = 86_400_000;

/// What the task needs from one revision of the table.
#[derive(Default)]
struct View {
    revision: u64,
    /// The id, the name and the peer URL of each host's node.
    nodes: Vec<(u64, String, String)>,
    /// The expiry and the id of the invitation that expires first.
    oldest_invitation: Option<(u64, String)>,
}

impl Gate {
    /// Lets this node admit hosts, and returns the task, which runs until it is dropped.
    pub fn manage_hosts(&self, files: HostFiles) -> impl Future<Output = ()> + Send + use<> {
        let (registry, core) = self.internal(None);
        core.host_files.get_or_init(|| files);
        let core = core.clone();
        async move {
            let mut view = View::default();
            loop {
                core.consensus.tick(INTERVAL).await;
                core.watchable.read(|catalog| view.update(catalog));
                // Followers need them too, because an election may depend on a node that has moved.
                core.consensus.set_host_urls(view.nodes.iter().map(|(id, _, peer)| (*id, peer.clone())));
                if core.consensus.confirmed_term().is_some()
                    && let Err(error) = Box::pin(registry.keep_hosts(&core, &view)).await
                {
                    debug!(%error, "cannot update the hosts; the next round tries again");
                }
            }
        }
    }
}

impl View {
    fn update(&mut self, catalog: &Catalog) {
        let revision = catalog.table(Table::Hosts).revision();
        if revision == self.revision {
            return;
        }
        let node = |HostRow { host, .. }| {
            let peer = SocketAddr::new(host.address.parse::<IpAddr>().ok()?, PEER_PORT);
            (host.node_id != 0).then(|| (host.node_id, host.name, format!("https://{peer}")))
        };
        let invitations = rows::all::<InvitationRow>(catalog, INVITATION);
        let oldest_invitation =
            invitations.map(|row| (row.invitation.expires_at_ms, row.invitation.id)).min();
        *self = View {
            revision,
            nodes: rows::all::<HostRow>(catalog, HOST).filter_map(node).collect(),
            oldest_invitation,
        };
    }
}

impl Registry {
    async fn keep_hosts(&self, core: &Core, view: &View) -> Result<(), Error> {
        Box::pin(self.keep_drains(core)).await?;
        let (consensus, members) = (&core.consensus, core.consensus.members());
        let voters = members.iter().filter(|member| member.role != Role::Learner).count();
        let (mut ready, mut probes) = (Vec::new(), Vec::new());
        for (id, name, peer) in &view.nodes {
            match members.iter().find(|member| member.id == *id) {
                Some(member)
                    if member.role == Role::Learner
                        && member.name == *name
                        && consensus.has_caught_up(*id) =>
                {
                    ready.push(*id);
                }
                None if core.watchable.read(|catalog| catalog.retired_node(*id)).is_none() => {
                    probes.push(consensus.find_new_node(*id, peer));
                }
                _ => {}
            }
        }
        ready.truncate(promotions(voters, ready.len()));
        if !ready.is_empty() {
            self.audit("promote", || json!({ "nodes": ready }))
                .record(consensus.promote_all(&ready).await)?;
            info!(nodes = ?ready, "promoted the nodes of new hosts");
        }
        for member in join_all(probes).await.into_iter().flatten() {
            let node = member.id;
            self.audit("add_learner", || json!({ "node": node }))
                .record(consensus.add_learner(member).await)?;
            info!(node, "added the node of a new host as a learner");
        }
        if let Some((expires_at_ms, id)) = &view.oldest_invitation
            && access::now_ms() > expires_at_ms.saturating_add(RETENTION_MS)
        {
            let writes = [INVITATION, SEALED].map(|prefix| RowWrite::delete(format!("{prefix}{id}"))).into();
            self.write_rows(core, "delete_invitation", Table::Hosts, writes, Caller::default()).await?;
        }
        Ok(())
    }
}

/// Returns how many of the `ready` learners to promote. An even number of voters tolerates no more failures than one
/// voter fewer, and has more nodes that can fail.
pub(super) fn promotions(voters: usize, ready: usize) -> usize {
    if (voters + ready) % 2 == 1 { ready } else { ready.saturating_sub(1) }
}
