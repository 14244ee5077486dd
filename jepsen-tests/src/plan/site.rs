//! The generator of the site test, which draws a site, its faults and its operators' commands from a seed.
//!
//! Each seed uses only some kinds of commands and flags, and therefore uses those more often. This makes a given
//! combination more likely than it would be if every seed used everything (swarm testing).

use std::ops::Range;
use std::time::Duration;

use super::rng;
use crate::site_log::{Effect, Host, Kind, Layout, MAIL_HOSTS, Placement, Role, Sdk, Service};

mod changes;
mod commands;
mod faults;
mod presets;
#[cfg(test)]
mod tests;

pub(crate) use commands::{
    Invocation, POLICY, PRIMARY_TAG, Step, TCP_PORT, closing, drain_host, make_internal, opening, protect,
    publish, resume_host, rollback,
};
pub(crate) use faults::Planned;
pub(crate) use presets::preset_plan;

/// The time in which a supervisor finds a hung copy, starts its substitute, drains it and kills it. The supervisors have a
/// `--deadline`, without which the copy would keep running for ten minutes.
const HANG_MAX: Duration = Duration::from_mins(2);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    pub layout: Layout,
    /// Every fault ends within the time limit.
    pub faults: Vec<Planned>,
    /// The steps of operators who work at the same time. Each has more steps than fit into the time limit.
    pub operators: Vec<Vec<Step>>,
    /// The periods in which the operator begins no outage, because a fault would prolong it.
    pub cautious: Vec<Range<Duration>>,
    /// A fault that follows all others, and after which the operator does nothing. Its time counts from then.
    pub unattended: Option<Planned>,
}

impl Plan {
    pub fn leaving_host(&self) -> Option<Host> {
        self.faults.iter().find_map(|fault| match fault.effect {
            Effect::Leave { host, .. } => Some(host),
            _ => None,
        })
    }
}

pub(crate) fn plan(seed: u64, limit: Duration) -> Plan {
    let mut layout = layout(seed);
    add_primary(seed, &mut layout);
    let mut operators: Vec<Vec<Step>> =
        Service::SUPERVISED.into_iter().map(|service| commands::releases(seed, service, limit)).collect();
    operators.push(commands::settings(seed, &layout, limit));
    let mut faults = faults::schedule(seed, &layout, limit);
    changes::add(seed, &layout, limit, &mut faults);
    // Some seeds still test that a pause or a stop outlasts such a fault.
    let is_cautious = rng(seed, "caution").u8(..8) > 0;
    let cautious =
        if is_cautious { faults.iter().filter_map(Planned::obstruction).collect() } else { Vec::new() };
    let mut plan = Plan { layout, faults, operators, cautious, unattended: None };
    let staying = (1..=plan.layout.hosts).find(|host| Some(*host) != plan.leaving_host());
    plan.unattended = staying.filter(|_| seed.is_multiple_of(3)).map(|host| Planned {
        effect: Effect::HangCopy(host),
        during: Duration::ZERO..HANG_MAX,
        aims_at_leader: false,
    });
    plan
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
    let has_one_worker = rng.u8(..5) == 0;
    Layout {
        preset: None,
        hosts,
        nodes,
        is_plain,
        placements: vec![web, pay],
        traffic: traffic(seed, has_one_worker),
        deadline_s: if rng.u8(..4) == 0 { 20 } else { 10 },
        has_one_worker,
        buffers_requests: has_one_worker || rng.bool(),
        has_primary: false,
        sdk: sdk(seed),
    }
}

fn add_primary(seed: u64, layout: &mut Layout) {
    let mut rng = rng(seed, "primary");
    let has_replica = layout.placement(Service::Pay).hosts > 1;
    layout.has_primary = has_replica && layout.uses_tcp_port() && rng.u8(..4) > 0;
    // A database usually cannot run twice.
    if layout.has_primary && rng.bool() {
        for placement in layout.placements.iter_mut().filter(|it| it.service == Service::Pay) {
            placement.stops_first = true;
        }
    }
}

fn sdk(seed: u64) -> Sdk {
    let mut rng = rng(seed, "sdk");
    let mut without_http2 = Vec::new();
    // The seeds take the four combinations in turn. The faults repeat after twenty seeds, and then meet another.
    let combination = seed % 4 + seed / 20;
    if combination % 2 == 1 {
        without_http2.push(Role::Caller);
    }
    if combination % 4 >= 2 {
        without_http2.extend(MAIL_HOSTS.map(Role::Services));
    }
    Sdk { without_http2, has_slow_calls: rng.bool(), has_early_exit: rng.u8(..4) == 0 }
}

fn traffic(seed: u64, has_one_worker: bool) -> Vec<Kind> {
    let mut rng = rng(seed, "traffic");
    let mut draw = |mut kinds: Vec<Kind>| {
        // Only a service without long requests can have a low `--max-requests`.
        let has_any = rng.u8(..4) > 0;
        kinds.retain(|_| has_any && rng.u8(..3) > 0);
        kinds
    };
    let pay = draw(vec![Kind::UnaryCall, Kind::StreamingCall, Kind::BusyConnection, Kind::IdleConnection]);
    let web = if has_one_worker {
        // Streams would occupy every worker.
        vec![Kind::SlowGet, Kind::Upload]
    } else {
        draw(vec![
            Kind::SlowGet,
            Kind::SlowPost,
            Kind::Download,
            Kind::Answer,
            Kind::LongAnswer,
            Kind::Events,
            Kind::WebSocket,
            Kind::Upload,
            Kind::Session,
        ])
    };
    [web, pay].concat()
}
