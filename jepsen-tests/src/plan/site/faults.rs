//! Draws the faults of a site test.
//!
//! One partial fault follows another. One of them is long, and consecutive seeds take its kind from a list in turn. In
//! most seeds, short crashes or further link faults overlap them, and so do restarts and upgrades of balancers.

use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;

use crate::plan::rng;
use crate::site_log::{self, COMMAND_TIMEOUT, Damage, Effect, Layout, MAIL_HOSTS, Role, Service};

/// The time without faults at the start, in which the first commands begin.
pub(super) const CALM_MS: u64 = 3_000;
/// The long fault outlasts the 30 s after which `doctor` must notice failures.
const LONG_MS: Range<u64> = 45_000..52_000;
/// Shorter than a lease.
pub(super) const SHORT_MS: Range<u64> = 2_000..8_000;
/// Leases expire, and balancers count as lost.
const MEDIUM_MS: Range<u64> = 12_000..28_000;
/// The time that a balancer gets to start before it is sent a signal.
pub(super) const STARTUP: Duration = Duration::from_secs(5);
/// The time that is reserved for a restart, an upgrade or a fatal request. Each ends by itself.
const EVENT_MS: u64 = 12_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Planned {
    pub effect: Effect,
    /// A rewind copies the data at the start of this period, and returns to the copy at its end.
    pub during: Range<Duration>,
    /// Whether the leader at that time takes the place of node 1.
    pub aims_at_leader: bool,
}

impl Planned {
    /// Returns the period in which the fault could prolong an outage that the operator begins.
    pub(super) fn obstruction(&self) -> Option<Range<Duration>> {
        let Range { start, end } = self.during;
        let short = Duration::from_millis(SHORT_MS.end);
        match self.effect {
            _ if !self.effect.separates(Role::Operator) => None,
            // The other nodes are a majority.
            Effect::Leave { .. } | Effect::Join { .. } => None,
            // An outage that is in the copied data comes back, and the operator does not know it.
            Effect::Rewind { .. } => Some(start.saturating_sub(2 * short)..start),
            _ => (end - start > short).then(|| start.saturating_sub(short)..end),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Cut(Pair),
    LoseLarge(Pair),
    Delay(Pair),
    HungDisk,
    FullDisk,
    Rewind,
    Stranger,
    ExpiredToken,
}

/// The roles that talk to each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pair {
    Nodes,
    BalancerAndNode,
    ServicesAndNode,
    BalancerAndServices,
    OperatorAndNode,
}

impl Kind {
    const OFF_THE_NETWORK: [Self; 5] =
        [Self::Rewind, Self::Stranger, Self::HungDisk, Self::ExpiredToken, Self::FullDisk];

    fn of_links() -> Vec<Self> {
        use Pair::{BalancerAndNode, BalancerAndServices, Nodes, OperatorAndNode, ServicesAndNode};
        let pairs = [BalancerAndNode, ServicesAndNode, Nodes, BalancerAndServices, OperatorAndNode];
        [Self::Cut, Self::LoseLarge, Self::Delay].into_iter().flat_map(|kind| pairs.map(kind)).collect()
    }

    pub(super) fn needs_three_nodes(self) -> bool {
        use Pair::Nodes;
        matches!(self, Self::Cut(Nodes) | Self::LoseLarge(Nodes) | Self::Delay(Nodes) | Self::Stranger)
    }
}

/// The kind of the long fault. Any twenty consecutive seeds have every kind.
pub(super) fn main_kind(seed: u64) -> Kind {
    let kinds = [Kind::of_links(), Kind::OFF_THE_NETWORK.to_vec()].concat();
    kinds[(seed % kinds.len() as u64) as usize]
}

pub(super) fn schedule(seed: u64, layout: &Layout, limit: Duration) -> Vec<Planned> {
    let mut draw = Draw { rng: rng(seed, "site faults"), layout, faults: Vec::new() };
    let limit_ms = limit.as_millis() as u64;
    let calm_ms = CALM_MS.min(limit_ms / 2);
    let long_ms = draw.rng.u64(LONG_MS).min(limit_ms - calm_ms);
    let start_ms = draw.rng.u64(calm_ms..=limit_ms - long_ms);
    let main = draw.partial(main_kind(seed), Reach::Wide);
    draw.add(main, start_ms..start_ms + long_ms);
    for period in [calm_ms..start_ms, start_ms + long_ms..limit_ms] {
        draw.fill(period, 1_000..8_000, |draw| {
            let kind = match draw.rng.u8(..10) {
                0..5 => draw.link_kind(),
                5 => Kind::Rewind,
                _ => draw.pick(&Kind::OFF_THE_NETWORK),
            };
            (draw.partial(kind, Reach::Any), draw.length())
        });
    }
    // In half of the seeds, no other fault can hide the effect of the long one.
    let mut periods = vec![calm_ms..start_ms.saturating_sub(CALM_MS), start_ms + long_ms..limit_ms];
    if draw.rng.bool() {
        periods = Vec::from_iter(Some(calm_ms..limit_ms));
    }
    let (has_crashes, has_more_links) = (draw.rng.u8(..4) > 0, draw.rng.u8(..4) == 0);
    for period in periods {
        if has_crashes {
            draw.fill(period.clone(), 3_000..25_000, |draw| (draw.crash(), draw.rng.u64(SHORT_MS)));
        }
        if has_more_links {
            draw.fill(period, 10_000..40_000, |draw| {
                let kind = draw.link_kind();
                (draw.partial(kind, Reach::Any), draw.length())
            });
        }
    }
    if draw.rng.u8(..4) > 0 {
        draw.fill(calm_ms..limit_ms, 1_000..20_000, |draw| (draw.event(), EVENT_MS));
        let all = draw.faults.clone();
        draw.faults.retain(|fault| !all.iter().any(|other| prevents(other, fault)));
    }
    draw.rng = rng(seed, "sdk faults");
    draw.sdk_faults(calm_ms..limit_ms);
    draw.faults.sort_by_key(|fault| fault.during.start);
    draw.faults
}

/// Returns whether `fault` kills the balancer to which `event` sends a signal.
fn prevents(fault: &Planned, event: &Planned) -> bool {
    let (Effect::Restart(host) | Effect::Upgrade(host)) = event.effect else { return false };
    fault.effect.kills(Role::Balancer(host))
        && fault.during.start < event.during.end
        && event.during.start < fault.during.end + STARTUP
}

/// How many nodes a fault touches.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reach {
    /// All that it can, so that the others do not hide it.
    Wide,
    Any,
}

struct Draw<'a> {
    rng: Rng,
    layout: &'a Layout,
    faults: Vec<Planned>,
}

impl Draw<'_> {
    fn add(&mut self, effect: Effect, ms: Range<u64>) {
        let during = Duration::from_millis(ms.start)..Duration::from_millis(ms.end);
        self.faults.push(Planned { effect, during, aims_at_leader: self.rng.u8(..4) > 0 });
    }

    /// Adds one fault after another to the period. `next` returns an effect and its length.
    fn fill(&mut self, ms: Range<u64>, gap_ms: Range<u64>, next: impl Fn(&mut Self) -> (Effect, u64)) {
        let mut start = ms.start + self.rng.u64(gap_ms.clone());
        while start + SHORT_MS.start + gap_ms.start <= ms.end {
            let (effect, length) = next(self);
            let end = (start + length).min(ms.end - gap_ms.start);
            self.add(effect, start..end);
            start = end + self.rng.u64(gap_ms.clone());
        }
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.rng.usize(..items.len())]
    }

    fn length(&mut self) -> u64 {
        let range = if self.rng.u8(..3) == 0 { SHORT_MS } else { MEDIUM_MS };
        self.rng.u64(range)
    }

    fn host(&mut self) -> u8 {
        self.rng.u8(1..=self.layout.hosts)
    }

    fn link_kind(&mut self) -> Kind {
        let mut kinds = Kind::of_links();
        kinds.retain(|kind| self.layout.nodes > 1 || !kind.needs_three_nodes());
        self.pick(&kinds)
    }

    /// Node 1, or a balancer or the services of any host.
    fn role(&mut self) -> Role {
        let host = self.host();
        self.pick(&[Role::Node(1), Role::Node(1), Role::Balancer(host), Role::Services(host)])
    }

    fn partial(&mut self, kind: Kind, reach: Reach) -> Effect {
        let host = self.host();
        match kind {
            Kind::Cut(pair) => Effect::Links(Damage::Cut, self.links(pair, reach)),
            Kind::LoseLarge(pair) => Effect::Links(Damage::LosesLargePackets, self.links(pair, reach)),
            Kind::Delay(pair) => {
                Effect::Links(Damage::Delay { ms: self.rng.u64(300..2_000) }, self.links(pair, reach))
            }
            Kind::HungDisk if reach == Reach::Wide => Effect::HungDisk(Role::Node(1)),
            Kind::HungDisk => Effect::HungDisk(self.role()),
            Kind::FullDisk => Effect::FullDisk(host),
            Kind::Rewind => {
                let is_registry = reach == Reach::Wide || self.rng.bool();
                let roles = if is_registry { self.layout.node_roles() } else { vec![self.role()] };
                Effect::Rewind { roles, copied: 0 }
            }
            Kind::Stranger => Effect::Stranger(1),
            Kind::ExpiredToken => {
                Effect::ExpiredToken(self.pick(&[Role::Balancer(host), Role::Services(host)]))
            }
        }
    }

    /// Returns one or both directions of the links between one or all roles of each side.
    fn links(&mut self, pair: Pair, reach: Reach) -> Vec<(Role, Role)> {
        let hosts = 1..=self.layout.hosts;
        let balancers = self.one_or_all(hosts.clone().map(Role::Balancer).collect());
        let services = self.one_or_all(hosts.map(Role::Services).collect());
        let mut nodes = self.layout.node_roles();
        if pair == Pair::Nodes {
            nodes.remove(0);
        }
        if reach == Reach::Any && self.rng.u8(..3) == 0 {
            nodes.truncate(1);
        }
        let (ones, others) = match pair {
            Pair::Nodes => (vec![Role::Node(1)], nodes),
            Pair::BalancerAndNode => (balancers, nodes),
            Pair::ServicesAndNode => (services, nodes),
            Pair::BalancerAndServices => (balancers, services),
            Pair::OperatorAndNode => (vec![Role::Operator], nodes),
        };
        let forth = ones.iter().flat_map(|one| others.iter().map(move |other| (*one, *other)));
        let back = forth.clone().map(|(one, other)| (other, one));
        match self.rng.u8(..3) {
            0 => forth.collect(),
            1 => back.collect(),
            _ => forth.chain(back).collect(),
        }
    }

    fn one_or_all(&mut self, roles: Vec<Role>) -> Vec<Role> {
        if self.rng.u8(..5) < 2 { roles } else { vec![self.pick(&roles)] }
    }

    fn event(&mut self) -> Effect {
        let host = self.host();
        match self.rng.u8(..8) {
            0..4 => Effect::Upgrade(host),
            4 => Effect::Restart(host),
            5..7 => Effect::FatalRequest(host, site_log::Kind::FatalGet),
            _ => Effect::FatalRequest(host, site_log::Kind::FatalPost),
        }
    }

    /// The second copy of `mail` keeps running, so that the service always has one.
    fn sdk_faults(&mut self, ms: Range<u64>) {
        let host = *MAIL_HOSTS.start();
        self.fill(ms.clone(), 5_000..12_000, |draw| match draw.rng.u8(..3) {
            0 => (Effect::Crash(vec![Role::Services(host)]), draw.rng.u64(SHORT_MS)),
            _ => (Effect::StopCopy(host), EVENT_MS),
        });
        // Each exit may delay the barriers for 15 s, so no command meets two of them.
        self.fill(ms, 8_000..16_000, |_| (Effect::CallerExit, COMMAND_TIMEOUT / 1_000_000));
    }

    fn crash(&mut self) -> Effect {
        let host = self.host();
        match self.rng.u8(..10) {
            0..3 => Effect::Crash(vec![Role::Services(host)]),
            3..5 => Effect::Crash(vec![self.role()]),
            5 => Effect::Crash(vec![Role::Node(host), Role::Balancer(host), Role::Services(host)]),
            6 => Effect::Crash(self.layout.node_roles()),
            7 => Effect::Freeze(self.pick(&[Role::Node(1), Role::Services(host)])),
            _ => {
                let service = self.pick(&Service::SUPERVISED);
                Effect::KillCopies(service, self.rng.u8(1..=self.layout.placement(service).hosts))
            }
        }
    }
}
