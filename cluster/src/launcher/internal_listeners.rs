//! The internal listeners of a cluster's balancers. A balancer's arguments are the only record of them.

use std::net::Ipv4Addr;

use crate::launcher::{
    adapters::reserved_ports,
    ports::{self, Assigned, PortRequest},
};
use crate::{Kind, Options, ProcessSpec};

const FLAG: &str = "--internal";

/// Balancer n uses this port plus 100 (n - 1).
const PORT: u16 = 7090;

/// Returns the URL of a balancer's internal listener.
pub(crate) fn url(spec: &ProcessSpec) -> Option<String> {
    spec.flag(FLAG).map(|address| format!("http://{address}"))
}

/// Gives a listener on loopback to each balancer that has none. Returns the ports that it assigned.
pub(crate) fn enable(specs: &mut [ProcessSpec], options: &Options) -> Result<Vec<Assigned>, ports::Error> {
    let host = Some(options.host).filter(Ipv4Addr::is_loopback).unwrap_or(Ipv4Addr::LOCALHOST);
    let (reserved, free_below) = (reserved_ports(specs), ports::ephemeral_range_start());
    let balancers = specs.iter_mut().filter(|spec| matches!(spec.kind, Kind::Balancer { .. }));
    let balancers: Vec<_> = balancers.zip(0u16..).filter(|(spec, _)| spec.flag(FLAG).is_none()).collect();
    let wants = balancers.iter().map(|(spec, index)| PortRequest {
        owner: format!("{} internal", spec.name),
        port: PORT + 100 * index,
    });
    let is_free = |port| ports::is_free(host, port);
    let assigned = ports::assign(&wants.collect::<Vec<_>>(), options.ports, &reserved, free_below, is_free)?;
    for ((spec, _), Assigned { port, .. }) in balancers.into_iter().zip(&assigned) {
        spec.set_flag(FLAG, &format!("{host}:{port}"));
    }
    Ok(assigned)
}
