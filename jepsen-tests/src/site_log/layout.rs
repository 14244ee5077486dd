//! The hosts of a site, their roles, and the services and releases that they run.

use std::fmt;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::kinds::Kind;

/// The number of a host, from 1.
pub(crate) type Host = u8;

/// The version of all services at the start.
pub(crate) const FIRST_VERSION: &str = "v0";

/// The machines that each run a copy of `mail`. They have not joined the cluster, and run nothing else.
pub(crate) const MAIL_HOSTS: RangeInclusive<Host> = 4..=5;
/// The host that joins during some runs.
pub(crate) const NEW_HOST: Host = 6;
/// The host whose copy of `pay` has the tag `primary`. It is not the first, whose drain is refused if it has the only node.
pub(crate) const PRIMARY_HOST: Host = 2;
/// The name under which the registry knows the callers.
pub(crate) const CALLER_NAME: &str = "site-caller";

/// A site test with one subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub enum Preset {
    /// Up to 1,000 requests a second on kept connections, while each kind of process is restarted, killed and cut off.
    Proxy,
    /// Concurrent drains that compete for `minReady`, while the leader fails and balancers lose the registry.
    Deploys,
}

/// The site at the start of a run. Every host has a balancer, and the first hosts have the nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Layout {
    pub preset: Option<Preset>,
    pub hosts: Host,
    pub nodes: Host,
    /// Whether the balancers reach the nodes without TLS.
    pub is_plain: bool,
    pub placements: Vec<Placement>,
    /// The kinds of requests that clients send besides `Get` and `Post`.
    pub traffic: Vec<Kind>,
    /// The supervisors' `--deadline`.
    pub deadline_s: u64,
    /// Whether a copy of `web` handles one request at a time, including its health checks.
    pub has_one_worker: bool,
    /// Whether the public route of `web` is set with `--buffer-requests`.
    pub buffers_requests: bool,
    /// Whether the TCP port of `pay` leads only to the copy on [`PRIMARY_HOST`]. The other copies are replicas.
    pub has_primary: bool,
    pub sdk: Sdk,
}

/// The choices for the programs that use the SDK.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sdk {
    /// The roles that cannot use HTTP/2 to the nodes.
    pub without_http2: Vec<Role>,
    /// Whether some of the caller's requests to `pay` take several seconds.
    pub has_slow_calls: bool,
    /// Whether a second caller exits just before the first deploys, which no fault can excuse.
    pub has_early_exit: bool,
}

/// A service that supervisors run on the hosts from 1 to `hosts`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Placement {
    pub service: Service,
    pub hosts: Host,
    /// The number of copies on each host.
    pub copies: usize,
    /// Whether the supervisors have `--stop-first`.
    pub stops_first: bool,
}

impl Layout {
    pub fn placement(&self, service: Service) -> Placement {
        *self.placements.iter().find(|it| it.service == service).expect("the service is supervised")
    }

    /// Returns whether `host` runs `service` while it belongs to the site.
    pub fn runs(&self, service: Service, host: Host) -> bool {
        match (service, host) {
            (Service::Mail, _) => MAIL_HOSTS.contains(&host),
            (Service::Web, NEW_HOST) => true,
            (Service::Pay, NEW_HOST) => self.placement(service).hosts > 1,
            _ => host <= self.placement(service).hosts,
        }
    }

    pub fn is_primary(&self, service: Service, host: Host) -> bool {
        self.has_primary && service == Service::Pay && host == PRIMARY_HOST
    }

    /// Returns whether a request of this kind may go to the copies of `service` on `host`.
    pub fn may_serve(&self, service: Service, kind: Kind, host: Host) -> bool {
        if self.has_primary && kind.is_tcp() {
            self.is_primary(service, host)
        } else {
            self.runs(service, host)
        }
    }

    pub fn copies_per_host(&self, service: Service) -> usize {
        if service == Service::Mail { 1 } else { self.placement(service).copies }
    }

    pub fn uses_tcp_port(&self) -> bool {
        self.traffic.iter().any(|kind| kind.is_tcp())
    }

    pub fn node_roles(&self) -> Vec<Role> {
        (1..=self.nodes).map(Role::Node).collect()
    }
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(preset) = self.preset {
            write!(f, "preset: {preset:?}; ")?;
        }
        let plain = if self.is_plain { " without TLS" } else { "" };
        write!(f, "hosts: {}; nodes: {}{plain}", self.hosts, self.nodes)?;
        for Placement { service, hosts, copies, stops_first } in &self.placements {
            let flag = if *stops_first { " --stop-first" } else { "" };
            write!(f, "; {service} --copies {copies}{flag} on {hosts}")?;
        }
        let worker = if self.has_one_worker { "; web has one worker" } else { "" };
        let buffers = if self.buffers_requests { "; --buffer-requests" } else { "" };
        let primary = if self.has_primary { "; pay has a primary" } else { "" };
        write!(
            f,
            "; --deadline {}s{worker}{buffers}{primary}; traffic: {:?}; {:?}",
            self.deadline_s, self.traffic, self.sdk
        )
    }
}

/// A part of the site that has its own address, so that each of its links can fail separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Role {
    /// Runs the commands, and sends the allowed requests.
    Operator,
    Outsider,
    Node(Host),
    Balancer(Host),
    /// The supervisors of a host and their copies, or a copy of `mail`.
    Services(Host),
    /// A program that finds the copies of `pay` and `mail` with the SDK.
    Caller,
}

impl Role {
    pub fn host(self) -> Option<Host> {
        match self {
            Self::Operator | Self::Outsider | Self::Caller => None,
            Self::Node(host) | Self::Balancer(host) | Self::Services(host) => Some(host),
        }
    }

    pub fn is_node(self) -> bool {
        matches!(self, Self::Node(_))
    }

    pub fn uses_sdk(self) -> bool {
        self == Self::Caller || self.host().is_some_and(|host| MAIL_HOSTS.contains(&host))
    }

    pub fn kind(self) -> &'static str {
        match self {
            Self::Operator => "operator",
            Self::Outsider => "outsider",
            Self::Node(_) => "node",
            Self::Balancer(_) => "balancer",
            Self::Services(_) => "services",
            Self::Caller => "caller",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind())?;
        self.host().map_or(Ok(()), |host| write!(f, "-{host}"))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Service {
    /// Public, with one protected path.
    Web,
    /// Internal.
    Pay,
    /// Public. It has no supervisor, and registers itself with the SDK.
    Mail,
}

impl Service {
    pub const ALL: [Self; 3] = [Self::Web, Self::Pay, Self::Mail];
    pub const SUPERVISED: [Self; 2] = [Self::Web, Self::Pay];
    /// The services that the caller uses.
    pub const CALLED: [Self; 2] = [Self::Pay, Self::Mail];

    pub fn name(self) -> &'static str {
        match self {
            Self::Web => "web",
            Self::Pay => "pay",
            Self::Mail => "mail",
        }
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|service| service.name() == name)
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// What is wrong with a release. The end of its version names the flaw, because a copy knows only its version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    /// It takes some seconds to start, and then works.
    Slow,
    /// It exits before it listens.
    Exits,
    /// It passes its health check, and fails every other request.
    Fails,
    /// It crashes during a deploy.
    Crashes,
    /// It crashes after a short deploy has ended.
    CrashesLate,
}

impl Flaw {
    pub const ALL: [Self; 5] = [Self::Slow, Self::Exits, Self::Fails, Self::Crashes, Self::CrashesLate];

    pub fn suffix(self) -> &'static str {
        match self {
            Self::Slow => "-slow",
            Self::Exits => "-exits",
            Self::Fails => "-fails",
            Self::Crashes => "-crashes",
            Self::CrashesLate => "-crashes-late",
        }
    }

    pub fn of(version: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|flaw| version.ends_with(flaw.suffix()))
    }

    pub fn breaks(version: &str) -> bool {
        Self::of(version).is_some_and(|flaw| flaw != Self::Slow)
    }
}
