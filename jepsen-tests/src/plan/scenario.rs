//! The scenarios of the proxy test, and the request failures that each one allows.

use std::fmt;

use super::links::{CLIENTS, Host, Link};

/// A fault or operation that is applied while requests flow through the balancers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, clap::ValueEnum)]
pub enum Scenario {
    /// Restart each backend in turn.
    RestartBackends,
    /// Restart each registry node in turn.
    RestartNodes,
    /// Restart each balancer in turn.
    RestartBalancers,
    /// Kill a backend, then start it again.
    KillBackend,
    /// Drop a backend's responses for a while, kill it as if its host had failed, then start it again.
    LoseBackend,
    /// Kill a balancer, then start it again.
    KillBalancer,
    /// Kill the registry leader, then start it again.
    KillLeader,
    /// Pause the registry leader for a while.
    PauseLeader,
    /// Kill all registry nodes, then start them again.
    KillRegistry,
    /// Deregister a running instance, which then registers again.
    RemoveInstance,
    /// Reload the balancers' configuration, first with an invalid file that must be rejected.
    ReloadConfig,
    /// Replace the balancers' certificate, first with an invalid file that must be rejected.
    RenewCertificate,
    /// Partition a balancer from the registry.
    CutBalancer,
    /// Partition a backend from all hosts, or from one balancer.
    CutBackend,
}

/// All scenarios.
pub const SCENARIOS: [Scenario; 14] = [
    Scenario::RestartBackends,
    Scenario::RestartNodes,
    Scenario::RestartBalancers,
    Scenario::KillBackend,
    Scenario::LoseBackend,
    Scenario::KillBalancer,
    Scenario::KillLeader,
    Scenario::PauseLeader,
    Scenario::KillRegistry,
    Scenario::RemoveInstance,
    Scenario::ReloadConfig,
    Scenario::RenewCertificate,
    Scenario::CutBalancer,
    Scenario::CutBackend,
];

/// The request failures that a scenario unavoidably causes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AllowedFailures {
    /// Responses in progress may be truncated.
    pub breaks_off: bool,
    /// POSTs, which cannot be retried, may fail.
    pub fails_posts: bool,
    /// The connection to a balancer may close without a response.
    pub loses: bool,
    /// The maximum number of failed requests per client.
    pub requests: usize,
}

impl Scenario {
    /// The action and scope recorded in the history, such as `("kill", "backend")`.
    pub fn name(self) -> (&'static str, &'static str) {
        match self {
            Self::RestartBackends => ("restart", "backends"),
            Self::RestartNodes => ("restart", "nodes"),
            Self::RestartBalancers => ("restart", "balancers"),
            Self::KillBackend => ("kill", "backend"),
            Self::LoseBackend => ("lose", "backend"),
            Self::KillBalancer => ("kill", "balancer"),
            Self::KillLeader => ("kill", "leader"),
            Self::PauseLeader => ("pause", "leader"),
            Self::KillRegistry => ("kill", "registry"),
            Self::RemoveInstance => ("remove", "instance"),
            Self::ReloadConfig => ("reload", "config"),
            Self::RenewCertificate => ("renew", "certificate"),
            Self::CutBalancer => ("cut", "balancer"),
            Self::CutBackend => ("cut", "backend"),
        }
    }

    /// Finds the scenario with this recorded action and scope.
    pub fn of(f: &str, scope: &str) -> Option<Self> {
        SCENARIOS.into_iter().find(|scenario| scenario.name() == (f, scope))
    }

    /// Returns the failures that this scenario may cause. Graceful operations allow none: a stopping balancer finishes
    /// its requests and gives clients time to notice the close. A client has one request in flight. A lost host may
    /// cost two, because the balancer detects the loss from the first and may send the next on another connection.
    pub fn allowed_failures(self) -> AllowedFailures {
        let one = AllowedFailures { breaks_off: true, fails_posts: true, loses: false, requests: 1 };
        match self {
            Self::KillBackend | Self::CutBackend => one,
            Self::LoseBackend => AllowedFailures { requests: 2, ..one },
            Self::KillBalancer => AllowedFailures { fails_posts: false, loses: true, ..one },
            _ => AllowedFailures::default(),
        }
    }

    /// Returns whether catalog updates may reach the balancers late.
    pub fn delays_updates(self) -> bool {
        matches!(self, Self::RestartNodes | Self::KillLeader | Self::PauseLeader) || self.isolates_registry()
    }

    /// Returns whether a balancer cannot reach the registry at all.
    pub fn isolates_registry(self) -> bool {
        matches!(self, Self::KillRegistry | Self::CutBalancer)
    }

    /// Returns the links to cut when the targets run on the hosts `hit`. Links are cut in both directions, except that
    /// a lost backend still receives packets. `hosts` excludes the clients' host, and the first `nodes` hosts run the
    /// registry.
    pub fn links(self, hit: &[Host], nodes: usize, hosts: usize) -> Vec<Link> {
        let (one, others): (Host, Vec<Host>) = match (self, hit) {
            (Self::LoseBackend, [one]) => (*one, (nodes + 1..=hosts).filter(|other| other != one).collect()),
            (Self::CutBalancer, [one]) => (*one, (1..=nodes).collect()),
            (Self::CutBackend, [one]) => (*one, (CLIENTS..=hosts).filter(|other| other != one).collect()),
            (Self::CutBackend, [one, other]) => (*one, vec![*other]),
            _ => return Vec::new(),
        };
        let wait_for_revision = self == Self::LoseBackend;
        let links = others
            .into_iter()
            .map(|other| [Some((one, other)), (!wait_for_revision).then_some((other, one))]);
        links.flatten().flatten().collect()
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (what, scope) = self.name();
        write!(f, "{what}-{scope}")
    }
}

/// Returns the available scenarios, restricted to `only` if given. Partitions require a simulated network.
pub fn possible(has_network: bool, only: Option<Scenario>) -> Vec<Scenario> {
    let needs_network = |scenario: &Scenario| {
        matches!(scenario, Scenario::LoseBackend | Scenario::CutBalancer | Scenario::CutBackend)
    };
    let wanted = SCENARIOS.into_iter().filter(|scenario| only.is_none_or(|only| only == *scenario));
    wanted.filter(|scenario| has_network || !needs_network(scenario)).collect()
}

/// Yields `deck` endlessly, reshuffled from the seed for each round.
pub fn scenarios(seed: u64, deck: Vec<Scenario>) -> impl Iterator<Item = Scenario> {
    let mut rng = super::rng(seed, "acts");
    std::iter::repeat_with(move || {
        let mut deck = deck.clone();
        rng.shuffle(&mut deck);
        deck
    })
    .flatten()
}
