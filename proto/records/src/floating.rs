//! The state of a floating address on one host, as the host's guard and its balancer pass it on.
//!
//! The *guard* is the program that tells keepalived whether its host should have the address. It writes a [`GuardStatus`] to
//! [`STATUS_FILE`]. The balancer reports that to the registry, and gives the other hosts' guards a [`GuardReply`].

use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The file with the guard's [`GuardStatus`] as JSON. The guard replaces it every second.
pub const STATUS_FILE: &str = "/run/flux-float-guard/status.json";

/// A status that is older than this comes from a guard that no longer runs.
pub const STATUS_AGE_MAX: Duration = Duration::from_secs(5);

/// The start of the `User-Agent` with which a guard requests the readiness URL. The floating address follows.
pub const AGENT_PREFIX: &str = "flux-float/";

/// The state of a floating address on one balancer's host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FloatingAddress {
    /// The address.
    pub address: IpAddr,
    /// Whether an interface of the host has it.
    pub is_held: bool,
    /// Whether the host can take it. Without a guard, this only means that keepalived checks the balancer.
    pub can_take: bool,
    /// `None` on a host that release 0.1.4 has set up.
    pub guard: Option<GuardStatus>,
}

impl FloatingAddress {
    /// Returns the guard's [`GuardStatus::obstacle`].
    pub fn obstacle(&self) -> Option<Obstacle> {
        self.guard?.obstacle
    }

    /// Returns whether visitors of the address reach this host.
    pub fn is_served(&self) -> bool {
        self.is_held && self.obstacle() != Some(Obstacle::TakeoverFailed)
    }
}

/// What a guard knows about its own host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GuardStatus {
    /// Why the host cannot take the address.
    pub obstacle: Option<Obstacle>,
    /// Whether the host reaches no majority of the hosts on one of its networks.
    pub is_cut_off: bool,
    /// The network on which its keepalived sends and receives VRRP.
    pub network: Network,
    /// The host's own address on the visitors' network, if that is not the cluster's network.
    pub visitors_address: Option<IpAddr>,
    /// Whether the host has an `--on-takeover`.
    pub has_takeover: bool,
    /// Whether that command has yet to succeed since the host last lacked the address.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_takeover: bool,
}

/// Why a host cannot take its floating address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Obstacle {
    /// keepalived does not run.
    Stopped,
    /// keepalived is in the state FAULT for a reason of its own, such as an interface that is down.
    Fault,
    /// The balancer is not ready.
    Unready,
    /// The host is cut off, and another one is better placed.
    CutOff,
    /// The last run of `--on-takeover` has failed.
    TakeoverFailed,
    /// The guard has stopped writing its status.
    NoGuard,
    /// A reason of a later release.
    #[serde(other)]
    Unknown,
}

impl Obstacle {
    /// Returns whether it lasts until an operator repairs the host.
    pub fn needs_repair(self) -> bool {
        matches!(self, Obstacle::Stopped | Obstacle::Fault | Obstacle::TakeoverFailed | Obstacle::NoGuard)
    }
}

/// A network that the hosts share.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Network {
    /// The network of the addresses that `registryctl hosts` lists.
    #[default]
    Cluster,
    /// The network of the floating address, where that is another one.
    Visitors,
}

/// The JSON body with which a balancer answers a guard's check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GuardReply {
    /// Whether the balancer's host is drained.
    pub is_drained: bool,
    /// How well that host is placed to have the address that the guard has named.
    pub standing: Standing,
}

/// How well a host is placed to have a floating address, from the worst to the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Standing {
    /// It cannot take the address.
    Out,
    /// It can take the address, but is [cut off](GuardStatus::is_cut_off).
    CutOff,
    /// It can take the address, and reaches most hosts.
    Fit,
}
