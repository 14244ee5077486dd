//! The endpoints that describe the registry itself: its members, its datacenter and the caller's agent.

use axum::{Router, extract::State, http::StatusCode, response::Response, routing::get};
use registry_core::registry::{Member, Role};
use registry_formats::consul::{Query, view};
use serde_json::json;

use super::{
    Consul,
    call::Call,
    reply::{Failure, json},
};

/// The release of Consul whose API this adapter follows. Clients parse it to decide which calls to make.
const CONSUL_VERSION: &str = "1.8.0";

pub(super) fn routes() -> Router<Consul> {
    Router::new()
        .route("/v1/status/leader", get(leader))
        .route("/v1/status/peers", get(peers))
        .route("/v1/catalog/datacenters", get(datacenters))
        .route("/v1/agent/self", get(agent))
}

/// Responds with an empty string while there is no leader, as Consul does.
async fn leader(call: Call) -> Result<Response, Failure> {
    refuse_filter(&call.query)?;
    let leader = call.registry.members()?.header.leader;
    Ok(json(&leader.as_ref().map_or("", peer_address)))
}

async fn peers(call: Call) -> Result<Response, Failure> {
    refuse_filter(&call.query)?;
    let members = call.registry.members()?.value;
    let voters: Vec<_> =
        members.iter().filter(|member| member.role != Role::Learner).map(peer_address).collect();
    match voters.is_empty() {
        true => Err(Failure::new(StatusCode::INTERNAL_SERVER_ERROR, "this node has not joined a cluster")),
        false => Ok(json(&voters)),
    }
}

async fn datacenters(State(consul): State<Consul>, call: Call) -> Result<Response, Failure> {
    refuse_filter(&call.query)?;
    Ok(json(&[&consul.settings.datacenter]))
}

/// Describes the caller's agent, which is the caller's address. Clients require every value to be an object.
async fn agent(State(consul): State<Consul>, call: Call) -> Result<Response, Failure> {
    refuse_filter(&call.query)?;
    let name = call.peer.map(|address| address.to_string()).unwrap_or_default();
    let (datacenter, id) = (&consul.settings.datacenter, view::node_id(&name));
    Ok(json(&json!({
        "Config": {
            "Datacenter": datacenter,
            "PrimaryDatacenter": datacenter,
            "NodeName": name,
            "NodeID": id.as_str(),
            "Server": false,
            "Version": CONSUL_VERSION,
        },
        "Member": {
            "Name": name,
            "Addr": name,
            "Port": 0,
            "Status": 1,
            "Tags": { "dc": datacenter, "id": id.as_str(), "role": "node" },
        },
        "Coord": {},
        "DebugConfig": {},
        "Meta": {},
        "Stats": {},
    })))
}

fn refuse_filter(query: &Query) -> Result<(), Failure> {
    match query.all("filter").all(str::is_empty) {
        true => Ok(()),
        false => Err(Failure::bad_request("this endpoint does not support filter: remove the parameter")),
    }
}

/// Returns `host:port` of the member's Raft address.
fn peer_address(member: &Member) -> &str {
    member.peer.split_once("://").map_or(member.peer.as_str(), |(_, address)| address).trim_end_matches('/')
}
