//! The faults of a site test.

use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::kinds::Kind;
use super::layout::{Host, NEW_HOST, Role, Service};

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
    /// One copy of `web` on this host is suspended for good. The fault ends when it has been replaced and has exited.
    HangCopy(Host),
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
    /// The host's balancer gets SIGTERM, exits at the time `exited`, and starts again at the end of the fault.
    Stop {
        host: Host,
        exited: u64,
    },
    /// The host's balancer is killed, and starts with an empty state directory at the end of the fault. With
    /// `is_removed`, the operator runs `balancers remove` meanwhile.
    Wipe {
        host: Host,
        is_removed: bool,
    },
    /// The host's supervisors are killed. Until they start again, another program listens at the ports of their copies.
    ReusePorts(Host),
    /// The host leaves for good. The fault ends when it is removed and off.
    Leave {
        host: Host,
        has_node: bool,
        how: Departure,
    },
    /// [`NEW_HOST`] joins. The fault ends when its balancer is ready.
    Join {
        has_node: bool,
    },
}

/// The state of a host when the operator removes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Departure {
    /// `hosts drain` has succeeded before the fault, and the host is turned off.
    Drained,
    Dead,
    /// The host cannot reach the other nodes. It keeps running for a while after its removal.
    CutOff,
}

fn roles_of(host: Host, has_node: bool) -> Vec<Role> {
    let node = has_node.then_some(Role::Node(host));
    node.into_iter().chain([Role::Balancer(host), Role::Services(host)]).collect()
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
            Self::HangCopy(_) => "hang-copy",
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
            Self::Stop { .. } => "stop",
            Self::Wipe { .. } => "wipe",
            Self::ReusePorts(_) => "reuse-ports",
            Self::Leave { how: Departure::Drained, .. } => "remove-drained",
            Self::Leave { how: Departure::Dead, .. } => "remove-dead",
            Self::Leave { how: Departure::CutOff, .. } => "remove-cut-off",
            Self::Join { .. } => "join",
        }
    }

    /// The roles that the fault touches, in order and without repetitions.
    pub fn roles(&self) -> Vec<Role> {
        let mut roles = match self {
            Self::Links(_, links) => links.iter().flat_map(|(from, to)| [*from, *to]).collect(),
            Self::Crash(roles) | Self::Rewind { roles, .. } => roles.clone(),
            Self::Freeze(role) | Self::HungDisk(role) | Self::ExpiredToken(role) => vec![*role],
            Self::CallerExit => vec![Role::Caller],
            Self::KillCopies(_, host)
            | Self::HangCopy(host)
            | Self::StopCopy(host)
            | Self::ReusePorts(host) => {
                vec![Role::Services(*host)]
            }
            Self::FullDisk(host) => roles_of(*host, true),
            Self::Leave { host, has_node, .. } => roles_of(*host, *has_node),
            Self::Join { has_node } => roles_of(NEW_HOST, *has_node),
            Self::Stranger(host) => vec![Role::Node(*host)],
            Self::FatalRequest(host, _)
            | Self::Restart(host)
            | Self::Upgrade(host)
            | Self::Stop { host, .. }
            | Self::Wipe { host, .. } => {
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
        match self {
            // Turning a drained host off must fail no request.
            Self::Leave { how: Departure::Drained, .. } => false,
            Self::Crash(_)
            | Self::Rewind { .. }
            | Self::Wipe { .. }
            | Self::ReusePorts(_)
            | Self::Leave { .. } => self.roles().contains(&role),
            _ => false,
        }
    }

    pub fn rewinds_node(&self) -> bool {
        matches!(self, Self::Rewind { roles, .. } if roles.iter().any(|role| role.is_node()))
    }

    /// Returns whether the fault shuts `balancer` down, whether or not it starts again at once.
    pub fn stops_gracefully(&self, balancer: Role) -> bool {
        matches!(self, Self::Restart(host) | Self::Stop { host, .. } if Role::Balancer(*host) == balancer)
    }

    /// Returns whether the fault may keep `role` from working with the registry.
    pub fn separates(&self, role: Role) -> bool {
        let matters = |it: Role| it == role || it.is_node();
        match self {
            Self::Links(_, links) => links.iter().any(|(from, to)| matters(*from) && matters(*to)),
            Self::KillCopies(..)
            | Self::HangCopy(_)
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
            | Self::HangCopy(_)
            | Self::ExpiredToken(_)
            | Self::FatalRequest(..)
            | Self::Restart(_)
            | Self::Upgrade(_)
            | Self::StopCopy(_)
            | Self::CallerExit
            | Self::Stop { .. }
            | Self::Wipe { .. }
            | Self::ReusePorts(_)
            | Self::Leave { .. }
            | Self::Join { .. } => self.clone(),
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
