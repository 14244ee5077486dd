//! The parts of requests that `proto/calls.yaml` names, but cannot describe.

use proto::calls;
use proto::registry::v1 as wire;

use crate::nodes::transport::rest_request::Request;

/// The longest time that the leader holds a supervisor's call.
const FOLLOW_HOLD_MS: u32 = 2_000;

/// The time that a node may take to validate and store each route, in addition to the call's timeout.
const ROUTE_MS: u32 = 10;

pub(super) fn register_over_rest(request: &wire::RegisterRequest) -> Request {
    let id = request.instance.as_ref().map_or("", |instance| &instance.id);
    Request::new(&calls::REGISTRY_REGISTER, &[&id])
        .query("expected_revision", &request.expected_revision)
        .query("by", &request.by)
        .query("why", &request.why)
        .query("client", &request.client)
        .query("seq", &request.seq)
        .json(&request.instance)
}

pub(super) fn heartbeat_over_rest(request: &wire::HeartbeatRequest) -> Request {
    let [beat] = &request.beats[..] else { unreachable!("only a pipeline renews several leases at once") };
    Request::new(&calls::REGISTRY_HEARTBEAT, &[&beat.id]).query("reg_rev", &beat.reg_rev)
}

pub(super) fn list_over_rest(request: &wire::ListRequest) -> Request {
    let call = &calls::CATALOG_LIST_INSTANCES;
    let list = if request.service.is_empty() {
        Request::new(call, &[])
    } else {
        Request::new(call, &[&request.service])
    };
    list.query("consistency", &request.consistency())
        .query("min_revision", &request.min_revision)
        .query("at", &request.at_revision)
}

pub(super) fn list_instances_over_rest(request: &wire::ListInstancesRequest) -> Request {
    let wire::ListInstancesRequest { service, consistency, min_revision, at_revision, page_size, page_token } =
        request.clone();
    list_over_rest(&wire::ListRequest { service, consistency, min_revision, at_revision })
        .query("page_size", &page_size)
        .query("page_token", &page_token)
}

pub(super) fn add_learner_over_rest(request: &wire::AddLearnerRequest) -> Request {
    Request::new(&calls::ADMIN_ADD_LEARNER, &[]).json(&request.member)
}

/// The node waits once for the budget, and once for the participants.
pub(super) fn drain_ms(deadline_ms: u32) -> u32 {
    deadline_ms.saturating_mul(2)
}

pub(super) fn follow_ms(request: &wire::FollowRequest) -> u32 {
    if request.known_revision == u64::MAX { 0 } else { FOLLOW_HOLD_MS }
}

pub(super) fn set_routes_ms(request: &wire::SetRoutesRequest) -> u32 {
    request.routes.len().min(100_000) as u32 * ROUTE_MS
}
