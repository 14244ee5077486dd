//! The Consul, Eureka and DNS listeners of a cluster's nodes. A node's arguments are the only record of them.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::launcher::{
    ports::{self, Assigned, PortRequest, Ports},
    spec::port_of,
};
use crate::{Kind, ProcessSpec};

/// The name of each adapter, which is also its flag, and its usual port. Node n uses that port plus n - 1.
const ADAPTERS: [(&str, u16); 3] = [("consul", 8500), ("eureka", 8761), ("dns", 8600)];

/// The addresses of one node's adapters.
#[derive(Debug, Serialize)]
pub(crate) struct Addresses {
    /// The URL of Consul's API.
    pub consul: String,
    /// The URL of Eureka's API, without `/eureka`.
    pub eureka: String,
    /// `HOST:PORT`, for UDP and TCP.
    pub dns: String,
}

impl Addresses {
    /// Returns the addresses if `spec` is a node with all adapters.
    pub(crate) fn of(spec: &ProcessSpec) -> Option<Addresses> {
        let Kind::Node { rest, .. } = &spec.kind else { return None };
        let (scheme, _) = rest.split_once("://")?;
        let url = |flag| spec.flag(flag).map(|address| format!("{scheme}://{address}"));
        Some(Addresses {
            consul: url("--consul")?,
            eureka: url("--eureka")?,
            dns: spec.flag("--dns")?.into(),
        })
    }
}

/// Returns the name and port of each listener of `spec`, including adapters and an internal listener.
pub(crate) fn all_ports(spec: &ProcessSpec) -> Vec<(&'static str, u16)> {
    let adapters = ADAPTERS.iter().filter_map(|(name, _)| Some((*name, spec.flag(&format!("--{name}"))?)));
    let listeners = spec
        .kind
        .listens()
        .into_iter()
        .chain(adapters)
        .chain(spec.flag("--internal").map(|at| ("internal", at)));
    listeners.filter_map(|(name, address)| Some((name, port_of(address)?))).collect()
}

/// Returns the ports that `specs` use.
pub(crate) fn reserved_ports(specs: &[ProcessSpec]) -> BTreeSet<u16> {
    specs.iter().flat_map(all_ports).map(|(_, port)| port).collect()
}

/// Gives all adapters and `--run-checks` to each node that has no adapters yet. Returns the ports that it assigned.
pub(crate) fn enable(
    specs: &mut [ProcessSpec],
    policy: Ports,
    free_below: u16,
    is_free: impl FnMut(u16) -> bool,
) -> Result<Vec<Assigned>, ports::Error> {
    let reserved = reserved_ports(specs);
    let nodes = specs.iter_mut().filter(|spec| matches!(spec.kind, Kind::Node { .. }));
    let nodes: Vec<_> = nodes.zip(0..).filter(|(node, _)| Addresses::of(node).is_none()).collect();
    let wants = nodes.iter().flat_map(|(node, index)| {
        ADAPTERS
            .map(|(name, port)| PortRequest { owner: format!("{} {name}", node.name), port: port + index })
    });
    let assigned = ports::assign(&wants.collect::<Vec<_>>(), policy, &reserved, free_below, is_free)?;
    for ((node, _), ports) in nodes.into_iter().zip(assigned.chunks(ADAPTERS.len())) {
        let rest = node.flag("--rest").and_then(|address| address.rsplit_once(':'));
        let host = rest.map_or("127.0.0.1", |(host, _)| host).to_owned();
        for ((name, _), Assigned { port, .. }) in ADAPTERS.iter().zip(ports) {
            node.set_flag(&format!("--{name}"), &format!("{host}:{port}"));
        }
        node.argv.push("--run-checks".into());
    }
    Ok(assigned)
}
