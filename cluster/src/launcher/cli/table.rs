//! Formats the cluster's status as tables or as JSON.

use serde::Serialize;

use crate::launcher::{adapters::Addresses, output::columns};
use crate::{BackendStatus, BalancerStatus, NodeStatus, ProcessSpec, Status};

#[cfg(test)]
mod tests;

/// Returns a table with one row per process.
pub(super) fn status(status: &Status) -> String {
    let mut rows = vec![["NAME", "STATE", "PID", "URL", "DETAILS"].map(String::from)];
    for node in &status.nodes {
        let also = format!("grpc {}  revision {}", node.grpc, node.revision);
        rows.push([node.name.clone(), node.role.to_string(), pid(node.pid), node.rest.clone(), also]);
    }
    for balancer in &status.balancers {
        let also = format!("admin {}  {} ready endpoints", balancer.admin, balancer.ready_endpoints);
        rows.push([balancer.name.clone(), up(balancer.pid), pid(balancer.pid), balancer.http.clone(), also]);
    }
    for backend in &status.backends {
        let also = format!("service {}", backend.service);
        rows.push([backend.name.clone(), up(backend.pid), pid(backend.pid), backend.url.clone(), also]);
    }
    columns(&rows)
}

/// Returns an empty line and a table of the nodes' adapters, or nothing if no node has them.
pub(super) fn adapters(specs: &[ProcessSpec]) -> String {
    let mut rows = vec![["NAME", "CONSUL", "EUREKA", "DNS"].map(String::from)];
    rows.extend(specs.iter().filter_map(|spec| {
        let Addresses { consul, eureka, dns } = Addresses::of(spec)?;
        Some([spec.name.clone(), consul, format!("{eureka}/eureka"), dns])
    }));
    if rows.len() > 1 { format!("\n{}", columns(&rows)) } else { String::new() }
}

/// Returns `status` as JSON, with the addresses of its adapters in each node that has them, and each balancer's internal listener.
pub(super) fn json(status: &Status, specs: &[ProcessSpec]) -> serde_json::Result<String> {
    #[derive(Serialize)]
    struct Node<'a> {
        #[serde(flatten)]
        status: &'a NodeStatus,
        #[serde(flatten)]
        adapters: Option<Addresses>,
    }
    #[derive(Serialize)]
    struct Balancer<'a> {
        #[serde(flatten)]
        status: &'a BalancerStatus,
        #[serde(skip_serializing_if = "Option::is_none")]
        internal: Option<String>,
    }
    #[derive(Serialize)]
    struct Output<'a> {
        nodes: Vec<Node<'a>>,
        balancers: Vec<Balancer<'a>>,
        backends: &'a [BackendStatus],
    }
    let Status { nodes, balancers, backends } = status;
    let adapters = |name: &str| specs.iter().find(|spec| spec.name == name).and_then(Addresses::of);
    let nodes = nodes.iter().map(|status| Node { status, adapters: adapters(&status.name) }).collect();
    let internal = |name: &str| {
        specs.iter().find(|spec| spec.name == name).and_then(crate::launcher::internal_listeners::url)
    };
    let balancers =
        balancers.iter().map(|status| Balancer { status, internal: internal(&status.name) }).collect();
    serde_json::to_string_pretty(&Output { nodes, balancers, backends })
}

fn up(pid: Option<i32>) -> String {
    if pid.is_some() { "up" } else { "down" }.into()
}

fn pid(pid: Option<i32>) -> String {
    pid.map_or("-".into(), |pid| pid.to_string())
}
