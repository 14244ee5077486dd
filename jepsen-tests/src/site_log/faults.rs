//! The faults of a site test.

use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::kinds::Kind;
use super::layout::{Host, Role, Service};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fault {
    pub effect: Effect,
    pub during: Range<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Effect {
    /// Damages the packets from the first role of each pair to the second.
    Links(Damage, Vec<(Role, Role)>),
    /// The processes are killed, and start again at the end of the fault.
    Crash(Vec<Role>),
    /// The processes are suspended. The copies of a supervisor keep running.
    Freeze(Role),
    /// The copies of a service on one host are killed.
    KillCopies(Service, Host),
    /// Every fsync blocks.
    HungDisk(Role),
    FullDisk(Host),
    /// A crash, after which the roles have the data that they had at the time `copied`.
    Rewind {
        roles: Vec<Role>,
        copied: u64,
    },
    /// The node of another cluster has the address of this host's node.
    Stranger(Host),
    ExpiredToken(Role),
    /// One request through this host's balancer crashes each copy of `web` that receives it.
    FatalRequest(Host, Kind),
    /// The host's balancer gets SIGTERM. The fault ends when it has exited and is started again.
    Restart(Host),
    /// The host's balancer gets SIGUSR2. The fault ends when it has started its successor.
    Upgrade(Host),
    /// The host's copy of `mail` gets SIGTERM. The fault ends when it has exited and is started again.
    StopCopy(Host),
    /// A second caller starts, picks a copy of each service, and exits without `close`.
    CallerExit,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Damage {
    Cut,
    LosesLargePackets,
    Delay { ms: u64 },
}

impl Effect {
    pub fn name(&self) -> &'static str {
        match self {
            Self::Links(Damage::Cut, _) => "cut",
            Self::Links(Damage::LosesLargePackets, _) => "lose-large",
            Self::Links(Damage::Delay { .. }, _) => "delay",
            Self::Crash(_) => "kill",
            Self::Freeze(_) => "pause",
            Self::KillCopies(..) => "kill-copies",
            Self::HungDisk(_) => "hang-sync",
            Self::FullDisk(_) => "full",
            Self::Rewind { .. } => "rewind",
            Self::Stranger(_) => "stranger",
            Self::ExpiredToken(_) => "expire-token",
            Self::FatalRequest(..) => "fatal-request",
            Self::Restart(_) => "restart",
            Self::Upgrade(_) => "upgrade",
            Self::StopCopy(_) => "stop-copy",
            Self::CallerExit => "exit",
        }
    }

    /// The roles that the fault touches, in order and without repetitions.
    pub fn roles(&self) -> Vec<Role> {
        let mut roles = match self {
            Self::Links(_, links) => links.iter().flat_map(|(from, to)| [*from, *to]).collect(),
            Self::Crash(roles) | Self::Rewind { roles, .. } => roles.clone(),
            Self::Freeze(role) | Self::HungDisk(role) | Self::ExpiredToken(role) => vec![*role],
            Self::CallerExit => vec![Role::Caller],
            Self::KillCopies(_, host) | Self::StopCopy(host) => vec![Role::Services(*host)],
            Self::FullDisk(host) => vec![Role::Node(*host), Role::Balancer(*host), Role::Services(*host)],
            Self::Stranger(host) => vec![Role::Node(*host)],
            Self::FatalRequest(host, _) | Self::Restart(host) | Self::Upgrade(host) => {
                vec![Role::Balancer(*host)]
            }
        };
        roles.sort();
        roles.dedup();
        roles
    }

    /// Returns whether the fault touches only programs that use the SDK, so that it must not disturb a deploy.
    pub fn is_of_sdk(&self) -> bool {
        self.roles().into_iter().all(Role::uses_sdk)
    }

    /// Returns whether the fault kills the processes of `role`.
    pub fn kills(&self, role: Role) -> bool {
        matches!(self, Self::Crash(roles) | Self::Rewind { roles, .. } if roles.contains(&role))
    }

    /// Returns whether the fault may keep `role` from working with the registry.
    pub fn separates(&self, role: Role) -> bool {
        let matters = |it: Role| it == role || it.is_node();
        match self {
            Self::Links(_, links) => links.iter().any(|(from, to)| matters(*from) && matters(*to)),
            Self::KillCopies(..)
            | Self::FatalRequest(..)
            | Self::Upgrade(_)
            | Self::StopCopy(_)
            | Self::CallerExit => false,
            _ => self.roles().into_iter().any(matters),
        }
    }

    /// Returns the same fault with the nodes of two hosts exchanged.
    pub fn exchange_nodes(&self, one: Host, other: Host) -> Self {
        let host =
            |host: Host| [(one, other), (other, one)].iter().find(|it| it.0 == host).map_or(host, |it| it.1);
        let role = |role: &Role| if let Role::Node(node) = role { Role::Node(host(*node)) } else { *role };
        match self {
            Self::Links(damage, links) => {
                Self::Links(*damage, links.iter().map(|(from, to)| (role(from), role(to))).collect())
            }
            Self::Crash(roles) => Self::Crash(roles.iter().map(role).collect()),
            Self::Freeze(it) => Self::Freeze(role(it)),
            Self::HungDisk(it) => Self::HungDisk(role(it)),
            Self::FullDisk(it) => Self::FullDisk(host(*it)),
            Self::Rewind { roles, copied } => {
                Self::Rewind { roles: roles.iter().map(role).collect(), copied: *copied }
            }
            Self::Stranger(it) => Self::Stranger(host(*it)),
            Self::KillCopies(..)
            | Self::ExpiredToken(_)
            | Self::FatalRequest(..)
            | Self::Restart(_)
            | Self::Upgrade(_)
            | Self::StopCopy(_)
            | Self::CallerExit => self.clone(),
        }
    }
}

/// The form in a failed run's output, such as `cut node-1>balancer-2`.
impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())?;
        match self {
            Self::Links(damage, links) => {
                if let Damage::Delay { ms } = damage {
                    write!(f, " by {ms} ms")?;
                }
                links.iter().try_for_each(|(from, to)| write!(f, " {from}>{to}"))
            }
            Self::KillCopies(service, host) => write!(f, " of {service} on {}", Role::Services(*host)),
            Self::FatalRequest(host, kind) => write!(f, " {kind:?} through {}", Role::Balancer(*host)),
            Self::FullDisk(host) => write!(f, " disk of host-{host}"),
            _ => self.roles().iter().try_for_each(|role| write!(f, " {role}")),
        }
    }
}
