//! Formats the cluster's status as a table.

use crate::{Status, output::columns};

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

fn up(pid: Option<i32>) -> String {
    if pid.is_some() { "up" } else { "down" }.into()
}

fn pid(pid: Option<i32>) -> String {
    pid.map_or("-".into(), |pid| pid.to_string())
}
