//! The endpoints that describe the registry itself: its members, its datacenter and the caller's agent.

use axum::{Router, extract::State, http::StatusCode, response::Response, routing::get};
use registry_core::registry::Role;
use registry_formats::consul::{Query, view};
use serde_json::{Value, json};

use super::{
    Consul,
    call::Call,
    reply::{Failure, json},
};
use crate::adapters::{peer_address, peer_host};

/// The release of Consul whose API this adapter follows. Clients parse it to decide which calls to make.
const CONSUL_VERSION: &str = "1.8.0";

pub(super) fn routes() -> Router<Consul> {
    Router::new()
        .route("/v1/status/leader", get(leader))
        .route("/v1/status/peers", get(peers))
        .route("/v1/catalog/datacenters", get(datacenters))
        .route("/v1/agent/self", get(agent))
        .route("/v1/agent/members", get(members))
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
    let (name, members) = (agent_name(&call), call.registry.members()?);
    let (datacenter, id) = (&consul.settings.datacenter, view::node_id(&name));
    Ok(json(&json!({
        "Config": {
            "Datacenter": datacenter,
            "PrimaryDatacenter": datacenter,
            "NodeName": name,
            "NodeID": id.as_str(),
            "Revision": "",
            "Server": false,
            "Version": CONSUL_VERSION,
        },
        "Member": member(&name, &name, "node", datacenter),
        "Coord": {},
        "DebugConfig": {},
        "Meta": {},
        "Stats": {
            "build": { "version": CONSUL_VERSION },
            "consul": {
                "known_servers": members.value.len().to_string(),
                "leader_addr": members.header.leader.as_ref().map_or("", peer_address),
                "server": "false",
            },
        },
    })))
}

/// Lists the caller's agent and the registry's nodes.
async fn members(State(consul): State<Consul>, call: Call) -> Result<Response, Failure> {
    refuse_filter(&call.query)?;
    let (datacenter, name) = (&consul.settings.datacenter, agent_name(&call));
    let servers = call.registry.members()?.value;
    let servers = servers.iter().map(|server| member(&server.name, peer_host(server), "consul", datacenter));
    // Agents are not members of Consul's pool of datacenters.
    let agent = (call.query.flag("wan")? != Some(true)).then(|| member(&name, &name, "node", datacenter));
    Ok(json(&agent.into_iter().chain(servers).collect::<Vec<_>>()))
}

fn agent_name(call: &Call) -> String {
    call.peer.map(|address| address.to_string()).unwrap_or_default()
}

/// Describes a member that is alive. There is no gossip, but Java clients require the versions of its protocols.
fn member(name: &str, address: &str, role: &str, datacenter: &str) -> Value {
    json!({
        "Name": name,
        "Addr": address,
        "Port": 0,
        "Status": 1,
        "Tags": {
            "build": CONSUL_VERSION, "dc": datacenter, "id": view::node_id(name).as_str(), "role": role, "vsn": "2",
        },
        "ProtocolMin": 1, "ProtocolMax": 5, "ProtocolCur": 2,
        "DelegateMin": 2, "DelegateMax": 5, "DelegateCur": 4,
    })
}

fn refuse_filter(query: &Query) -> Result<(), Failure> {
    match query.all("filter").all(str::is_empty) {
        true => Ok(()),
        false => Err(Failure::bad_request("this endpoint does not support filter: remove the parameter")),
    }
}
