//! Draws the lasting changes of a site test: hosts that leave or join, balancers that stay away or lose their state, and
//! ports that pass to another program. Each kind has its own sequence of random numbers.

use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;

use super::faults::{CALM_MS, Planned, SHORT_MS, STARTUP};
use crate::plan::rng;
use crate::site_log::{Damage, Departure, Effect, Host, Layout, PRIMARY_HOST, Role};

/// A shorter run has no lasting changes.
pub(super) const LIMIT_MIN: Duration = Duration::from_secs(30);
/// A shorter run keeps its hosts, because a fault can delay their commands beyond its end.
const HOSTS_LIMIT_MIN: Duration = Duration::from_secs(60);
/// The time that is reserved for a host to leave. After it, the operator forces the drain.
const DEPARTURE_MS: u64 = 40_000;
/// The operator notices a lost host only after its leases have expired.
const LATE_REMOVAL_MS: Range<u64> = 14_000..20_000;
/// A balancer that is away for this long misses whole deploys.
const ABSENCE_MS: Range<u64> = 20_000..40_000;
/// The time for which a returning balancer has only its cache.
const CUT_MS: Range<u64> = 8_000..25_000;
/// Ports stay reused until well after the leases have expired.
const REUSE_MS: Range<u64> = 22_000..27_000;
/// The number of periods that are tried for a change which other faults may prevent.
const ATTEMPTS: usize = 20;

pub(super) fn add(seed: u64, layout: &Layout, limit: Duration, faults: &mut Vec<Planned>) {
    if limit < LIMIT_MIN {
        return;
    }
    let mut draw = Draw { rng: rng(seed, "hosts"), layout, limit_ms: limit.as_millis() as u64, faults };
    if limit >= HOSTS_LIMIT_MIN && draw.rng.bool() {
        draw.change_hosts();
    }
    draw.rng = rng(seed, "stopped balancer");
    if draw.rng.u8(..3) == 0 {
        draw.stop_balancer();
    }
    draw.rng = rng(seed, "wiped balancer");
    if draw.rng.u8(..4) == 0 {
        draw.wipe_balancer();
    }
    draw.rng = rng(seed, "reused ports");
    if draw.rng.u8(..3) == 0 {
        draw.reuse_ports();
    }
    faults.sort_by_key(|fault| fault.during.start);
}

/// Returns whether the effect needs a running balancer on `host`.
fn is_event_of(effect: &Effect, host: Host) -> bool {
    matches!(effect, Effect::Restart(it) | Effect::Upgrade(it) | Effect::FatalRequest(it, _) if *it == host)
}

fn is_near(fault: &Planned, ms: &Range<u64>) -> bool {
    fault.during.start < Duration::from_millis(ms.end) + STARTUP
        && Duration::from_millis(ms.start) < fault.during.end + STARTUP
}

struct Draw<'a> {
    rng: Rng,
    layout: &'a Layout,
    limit_ms: u64,
    faults: &'a mut Vec<Planned>,
}

impl Draw<'_> {
    fn add(&mut self, effect: Effect, ms: Range<u64>) {
        let during = Duration::from_millis(ms.start)..Duration::from_millis(ms.end);
        self.faults.push(Planned { effect, during, aims_at_leader: false });
    }

    fn cut_from_nodes(&mut self, roles: impl Iterator<Item = Role>, ms: Range<u64>) {
        let nodes = self.layout.node_roles();
        let links = roles.flat_map(|role| nodes.iter().flat_map(move |node| [(role, *node), (*node, role)]));
        self.add(Effect::Links(Damage::Cut, links.collect()), ms);
    }

    /// One host leaves, or one joins, or both. The first host stays, because the operator uses its files.
    fn change_hosts(&mut self) {
        // After a rewind of the nodes, the operator would have to repeat the change.
        let rewinds = self.faults.iter().filter(|fault| fault.effect.rewinds_node());
        let rewound_ms = rewinds.map(|fault| fault.during.end.as_millis() as u64).max().unwrap_or_default();
        let starts = rewound_ms + 2 * CALM_MS..self.limit_ms - DEPARTURE_MS;
        if starts.is_empty() {
            return;
        }
        let start = self.rng.u64(starts);
        let may_leave = |host: &Host| !self.layout.has_primary || *host != PRIMARY_HOST;
        let candidates: Vec<Host> = (2..=self.layout.hosts).filter(may_leave).collect();
        let leaving = if self.rng.u8(..5) == 0 { None } else { self.rng.choice(candidates) };
        let has_node = leaving.is_some_and(|host| host <= self.layout.nodes);
        if let Some(host) = leaving {
            self.leave(host, has_node, start);
        }
        // A host cannot join a cluster that advertises addresses without TLS.
        if !self.layout.is_plain && (leaving.is_none() || self.rng.bool()) {
            // The new host waits until the old one has left.
            self.add(Effect::Join { has_node }, start + CALM_MS..start + DEPARTURE_MS);
        }
    }

    fn leave(&mut self, host: Host, has_node: bool, start: u64) {
        let rest = start..self.limit_ms;
        self.faults.retain(|fault| !is_event_of(&fault.effect, host) || !is_near(fault, &rest));
        let how = [Departure::Drained, Departure::Dead, Departure::CutOff][self.rng.usize(..3)];
        let length = match how {
            Departure::Drained => DEPARTURE_MS,
            _ if self.rng.u8(..3) == 0 => self.rng.u64(SHORT_MS),
            _ => self.rng.u64(LATE_REMOVAL_MS),
        };
        self.add(Effect::Leave { host, has_node, how }, start..start + length);
        // The balancers keep the host's expired instances only if those of the other hosts have expired too.
        if how == Departure::CutOff && self.rng.bool() {
            let others = (1..=self.layout.hosts).filter(|other| *other != host).map(Role::Services);
            self.cut_from_nodes(others, start..start + DEPARTURE_MS);
        }
    }

    /// Finds a period of this length in which no fault touches the processes or the disk of `role`. Events do not count.
    fn free_period(&mut self, role: Role, length_ms: u64) -> Option<Range<u64>> {
        let length_ms = length_ms.min(self.limit_ms - CALM_MS);
        let prevents = |fault: &Planned, ms: &Range<u64>| match fault.effect {
            Effect::Links(..) | Effect::Restart(_) | Effect::Upgrade(_) | Effect::FatalRequest(..) => false,
            Effect::Leave { host, .. } => {
                role.host() == Some(host) && fault.during.start < Duration::from_millis(ms.end) + STARTUP
            }
            // It follows the leader to any host.
            Effect::FullDisk(_) => is_near(fault, ms),
            _ => fault.effect.roles().contains(&role) && is_near(fault, ms),
        };
        for _ in 0..ATTEMPTS {
            let start = self.rng.u64(CALM_MS..=self.limit_ms - length_ms);
            let period = start..start + length_ms;
            if !self.faults.iter().any(|fault| prevents(fault, &period)) {
                return Some(period);
            }
        }
        None
    }

    /// Finds a period in which the balancer of `host` can be away, and cancels its events in that period.
    fn absence(&mut self, host: Host, length_ms: u64) -> Option<Range<u64>> {
        let period = self.free_period(Role::Balancer(host), length_ms)?;
        self.faults.retain(|fault| !is_event_of(&fault.effect, host) || !is_near(fault, &period));
        Some(period)
    }

    fn absence_ms(&mut self) -> u64 {
        let range = if self.rng.u8(..3) == 0 { SHORT_MS } else { ABSENCE_MS };
        self.rng.u64(range)
    }

    fn stop_balancer(&mut self) {
        let host = self.rng.u8(1..=self.layout.hosts);
        let cut_ms = if self.rng.u8(..3) > 0 { self.rng.u64(CUT_MS).min(self.limit_ms / 3) } else { 0 };
        let length_ms = self.absence_ms() + cut_ms;
        let Some(period) = self.absence(host, length_ms) else { return };
        let returns = period.end - cut_ms;
        self.add(Effect::Stop { host, exited: 0 }, period.start..returns);
        if cut_ms > 0 {
            self.cut_from_nodes([Role::Balancer(host)].into_iter(), returns - 1_000..period.end);
        }
    }

    fn wipe_balancer(&mut self) {
        let host = self.rng.u8(1..=self.layout.hosts);
        let length_ms = self.absence_ms();
        let Some(period) = self.absence(host, length_ms) else { return };
        let is_removed = self.rng.u8(..3) == 0;
        self.add(Effect::Wipe { host, is_removed }, period);
    }

    fn reuse_ports(&mut self) {
        // The first host may have the only copy of `pay`, which the balancers would keep after its expiry.
        let host = if self.rng.bool() { 1 } else { self.rng.u8(1..=self.layout.hosts) };
        let length_ms = self.rng.u64(REUSE_MS);
        if let Some(period) = self.free_period(Role::Services(host), length_ms) {
            self.add(Effect::ReusePorts(host), period);
        }
    }
}
