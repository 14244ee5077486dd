//! Asks the nodes that this machine can reach about those that it cannot, to tell a node that is down from one that is
//! unreachable only from here.

use std::time::Duration;

use flux_client::{Member, NodeStatus, internal};
use flux_session::Session;
use futures_util::future::join_all;
use proto::registry::v1 as wire;

/// The nodes' lists of all members and their reports, from those nodes that could be asked.
#[derive(Default)]
pub(crate) struct PeerViews(Vec<wire::ListNodesResponse>);

impl PeerViews {
    /// Asks the members that respond, and the endpoints that are not members' URLs, such as proxies. Each of `members`
    /// comes with whether it responds. Asks nothing if all do.
    pub(crate) async fn read(
        session: &Session<'_>,
        cluster_id: &str,
        members: &[(&Member, bool)],
        timeout: Duration,
    ) -> PeerViews {
        if members.iter().all(|(_, responds)| *responds) {
            return PeerViews::default();
        }
        let is_member =
            |url: &str| members.iter().any(|(member, _)| url == member.rest || url == member.grpc);
        let proxies =
            session.endpoints.iter().filter(|url| !is_member(url)).map(|url| session.client_at(url, timeout));
        let responding = members.iter().filter(|(_, responds)| *responds);
        let direct = responding.map(|(member, _)| session.client.for_member(member, timeout));
        let clients: Vec<_> = direct.chain(proxies).flatten().collect();
        let bodies: Vec<_> =
            clients.iter().map(|client| Box::pin(internal::fetch(client, "/v1/cluster"))).collect();
        let lists = join_all(bodies).await.into_iter().flatten();
        let lists = lists.filter_map(|body| serde_json::from_slice::<wire::ListNodesResponse>(&body).ok());
        PeerViews(
            lists.filter(|list| list.header.as_ref().is_some_and(|it| it.cluster_id == cluster_id)).collect(),
        )
    }

    /// Returns the status and the revision that node `id` has reported to a node that reaches it. It lacks the hash and
    /// the positions of the log other than the applied one.
    pub(crate) fn status_of(&self, id: u64) -> Option<(NodeStatus, u64)> {
        self.0.iter().find_map(|list| {
            let node = list.nodes.iter().find(|node| node.member.as_ref().is_some_and(|it| it.id == id))?;
            let (member, report) = (node.member.clone()?, node.status.clone()?);
            let status = wire::StatusResponse {
                header: Some(wire::ResponseHeader { term: report.term, ..list.header.clone()? }),
                name: member.name.clone(),
                node: Some(member),
                version: report.version,
                role: report.role,
                applied_index: report.applied_index,
                committed_index: report.applied_index,
                instances: report.instances,
                watchers: report.watchers,
                ready: report.ready,
                not_ready_reason: report.not_ready_reason,
                alarm: report.alarm,
                disk_slow: report.disk_slow,
                ..Default::default()
            };
            Some((status.into(), report.revision))
        })
    }

    /// Returns whether any node could be asked. If so, a node without a status is unreachable from there too.
    pub(crate) fn has_any(&self) -> bool {
        !self.0.is_empty()
    }
}

/// Returns whether `node` is ready. If this machine cannot reach it, as through a tunnel, the endpoints are asked about it.
pub(crate) async fn is_ready(session: &Session<'_>, cluster_id: &str, node: &Member) -> bool {
    let direct = async {
        let client = session.client.for_member(node, session.timeout).ok()?;
        Some(Box::pin(client.status()).await.ok()?.value.ready)
    };
    match direct.await {
        Some(is_ready) => is_ready,
        None => {
            let views =
                Box::pin(PeerViews::read(session, cluster_id, &[(node, false)], session.timeout)).await;
            views.status_of(node.id).is_some_and(|(status, _)| status.ready)
        }
    }
}
