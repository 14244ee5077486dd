//! The generator of the site test, which draws a site, its faults and its operators' commands from a seed.
//!
//! Each seed uses only some kinds of commands and flags, and therefore uses those more often. This makes a given
//! combination more likely than it would be if every seed used everything (swarm testing).

use std::time::Duration;

use super::rng;
use crate::site_log::{Layout, Placement, Service};

mod commands;
mod faults;
#[cfg(test)]
mod tests;

pub(crate) use commands::{Invocation, POLICY, Step, make_internal, opening, protect, rollback};
pub(crate) use faults::Planned;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    pub layout: Layout,
    /// Every fault ends within the time limit.
    pub faults: Vec<Planned>,
    /// The steps of operators who work at the same time. Each has more steps than fit into the time limit.
    pub operators: Vec<Vec<Step>>,
}

pub(crate) fn plan(seed: u64, limit: Duration) -> Plan {
    let layout = layout(seed);
    let mut operators: Vec<Vec<Step>> =
        Service::ALL.into_iter().map(|service| commands::releases(seed, service, limit)).collect();
    operators.push(commands::settings(seed, &layout, limit));
    Plan { faults: faults::schedule(seed, &layout, limit), operators, layout }
}

fn layout(seed: u64) -> Layout {
    let mut rng = rng(seed, "layout");
    let main = faults::main_kind(seed);
    let (hosts, nodes) = match rng.u8(..10) {
        _ if main.needs_three_nodes() => (3, 3),
        0 => (1, 1),
        1..=4 => (2, 1),
        5..=6 => (3, 1),
        _ => (3, 3),
    };
    // A balancer without TLS that knows only one address follows any cluster at that address.
    let is_plain = nodes == 3 && rng.u8(..4) < if main == faults::Kind::Stranger { 3 } else { 1 };
    let web = Placement {
        service: Service::Web,
        hosts,
        copies: if hosts < 3 && rng.u8(..3) == 0 { 2 } else { 1 },
        stops_first: false,
    };
    let pay = Placement {
        service: Service::Pay,
        hosts: rng.u8(1..=hosts.min(2)),
        copies: 1,
        stops_first: rng.u8(..5) == 0,
    };
    Layout { hosts, nodes, is_plain, placements: vec![web, pay] }
}
