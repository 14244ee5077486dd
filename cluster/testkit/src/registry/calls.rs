//! The table of the fake registry's gRPC calls. It refuses every other call.

use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use axum::routing::{MethodRouter, post};
use proto::calls::{self, Call};
use proto::registry::v1::{self as wire, registry_server::RegistryServer};
use tonic::server::Grpc;
use tonic::service::Routes;
use tonic_prost::ProstCodec;

use super::node::{Answer, Node};

/// The lists that are always empty.
pub(super) const EMPTY: [&Call; 9] = [
    &calls::AVAILABILITY_LIST_ABSENT_BALANCERS,
    &calls::DEPLOYS_LIST_PARTICIPANTS,
    &calls::OVERVIEW_LIST_ROTATION,
    &calls::PLACEMENTS_LIST_PLACEMENTS,
    &calls::PLACEMENTS_LIST_UNSERVED_ROUTES,
    &calls::ROUTES_LIST_ROUTES,
    &calls::SETTINGS_GET_SETTINGS,
    &calls::TABLES_LIST_REPORTS,
    &calls::TRAFFIC_LIST_TRAFFIC,
];

pub(super) fn routes(node: &Node) -> Router {
    let served = [
        (&calls::ADMIN_STATUS, unary(node, Node::status)),
        (&calls::ADMIN_MEMBERS, unary(node, Node::members)),
        (&calls::ADMIN_ADD_LEARNER, unary(node, Node::add_learner)),
        (&calls::ADMIN_RELEASE_LEASES, unary(node, Node::release_leases)),
        (&calls::CATALOG_INSTANCE_HISTORY, unary(node, Node::instance_history)),
        (&calls::DEPLOYS_JOIN, unary(node, Node::join)),
        (&calls::DEPLOYS_LEAVE, unary(node, Node::leave)),
        (&calls::DEPLOYS_ACKNOWLEDGE, unary(node, Node::acknowledge)),
        (&calls::DEPLOYS_WAIT_READY, unary(node, Node::wait_ready)),
        (&calls::OWNERS_RETIRE, unary(node, Node::retire)),
        (&calls::ROLLOUTS_FOLLOW, unary(node, Node::follow)),
        (&calls::SETTINGS_LIST_SETTINGS, unary(node, Node::list_settings)),
        (&calls::TABLES_READ_ROWS, unary(node, Node::read_rows)),
        (&calls::TABLES_WRITE_ROWS, unary(node, Node::write_rows)),
        (&calls::TABLES_WAIT_TABLE, unary(node, Node::wait_table)),
        (&calls::TABLES_SYNC, feed(node)),
        (&calls::TABLES_REPORT, unary(node, Node::report)),
    ];
    let empty = EMPTY.map(|call| (call, unary(node, |node, ()| async move { node.empty() })));
    let mut router = Routes::new(RegistryServer::new(node.clone())).into_axum_router();
    for (call, handler) in served.into_iter().chain(empty) {
        router = router.route(call.grpc.expect("it is a gRPC call"), handler);
    }
    router
}

fn unary<In, Out, Work>(node: &Node, handler: fn(Node, In) -> Work) -> MethodRouter
where
    In: prost::Message + Default + 'static,
    Out: prost::Message + 'static,
    Work: Future<Output = Answer<Out>> + Send + 'static,
{
    let node = node.clone();
    post(async move |request: Request| -> Response {
        let service =
            tower::service_fn(move |call: tonic::Request<In>| handler(node.clone(), call.into_inner()));
        Grpc::new(ProstCodec::<Out, In>::default()).unary(service, request).await.map(axum::body::Body::new)
    })
}

fn feed(node: &Node) -> MethodRouter {
    let node = node.clone();
    post(async move |request: Request| -> Response {
        let service = tower::service_fn(move |call: tonic::Request<wire::SyncRequest>| {
            node.clone().sync(call.into_inner())
        });
        Grpc::new(ProstCodec::default()).server_streaming(service, request).await.map(axum::body::Body::new)
    })
}

impl Node {
    /// Returns a message that has only a header, which a client reads as an empty response of any type.
    pub(super) fn empty(&self) -> Answer<wire::JoinResponse> {
        self.enter()?;
        Ok(wire::JoinResponse { header: self.header() }.into())
    }
}
