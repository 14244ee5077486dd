//! Fault definitions: the action, the choice of nodes, and the effect on links and machines.

use std::fmt;
use std::time::Duration;

use super::links::{CLIENTS, Host, Link, Rule};
use super::machines::Machine;

/// The action that a fault applies to its target nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Action {
    /// SIGKILL. The heal starts the node again.
    Kill,
    /// SIGTERM. The heal starts the node again.
    Term,
    /// SIGSTOP. The heal sends SIGCONT.
    Pause,
    /// Alternates SIGSTOP and SIGCONT, leaving the node 5% of a CPU.
    Starve,
    /// Caps the node's memory while clients make it allocate. The heal lifts the cap and restarts the node if it
    /// aborted.
    Squeeze,
    /// Fills the node's log pipe and stops reading it. The node must keep serving.
    Mute,
    /// Partitions the targets from the other nodes. With all nodes as targets, isolates each one.
    Cut,
    /// Drops packets from the other nodes to the targets.
    CutIn,
    /// Drops packets from the targets to the other nodes.
    CutOut,
    /// Partitions the targets from all other nodes but one. For a minority, this leaves two halves that share one node.
    Bridge,
    /// Leaves each node connected to its neighbours in a ring, so that each reaches a different majority.
    Ring,
    /// Partitions nodes one after another and heals them in a different order. Each node is a separate fault.
    Swizzle,
    /// Partitions the targets from the other nodes and the clients.
    Unplug,
    /// Partitions the targets from the clients only.
    Clients,
    /// Drops packets from the clients to the targets.
    Requests,
    /// Drops packets from the targets to the clients.
    Answers,
    /// Delays packets to and from the targets.
    Delay,
    /// Drops some packets to and from the targets.
    Lose,
    /// Duplicates some packets to and from the targets.
    Duplicate,
    /// Reorders some packets to and from the targets.
    Reorder,
    /// Flips bits in some packets to and from the targets.
    Corrupt,
    /// Resets TCP connections to and from the targets.
    Reset,
    /// Throttles links to and from the targets to 64 kbit/s.
    Narrow,
    /// Blackholes existing connections to and from the targets. New connections work.
    Silence,
    /// Combines mild delay, loss, duplication, reordering and corruption.
    Mess,
    /// Moves the wall clock forward or back by an hour or a day.
    Jump,
    /// Applies and removes such a jump 25 times per second.
    Swing,
    /// Runs the monotonic clock at double speed.
    Fast,
    /// Runs the monotonic clock at half speed.
    Slow,
    /// Delays every fsync.
    LateSync,
    /// Blocks every fsync until the heal.
    HangSync,
    /// Fails one fsync, after which the node must exit. The heal starts it again.
    BadSync,
    /// Nearly fills the disk, so that a leader rejects writes.
    Fill,
    /// Fills the disk completely. The heal frees the space and restarts the node if it exited.
    Full,
    /// Discards unsynced data and kills the node. The heal remounts the disk and starts the node.
    Power,
    /// Kills the node and flips a bit in its data. For this and the next three actions, the heal starts the node, or
    /// replaces it if it refuses to start.
    Flip,
    /// Kills the node and zeroes a page of its data.
    Zero,
    /// Kills the node and truncates one of its files.
    Shorten,
    /// Kills the node and deletes one of its files.
    Delete,
    /// Kills the node and deletes all its data. The heal replaces it with a new node.
    Wipe,
    /// Removes the node from the membership while its process keeps running. The heal replaces it with a new node.
    Remove,
    /// Adds a voter. The heal replaces the target with a new node, then removes the added voter.
    Grow,
    /// Transfers leadership.
    Transfer,
    /// Takes a snapshot and purges the log that it covers.
    Snapshot,
    /// Performs a rolling restart.
    Roll,
}

/// How the target nodes are chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Scope {
    /// The leader.
    Leader,
    /// One follower.
    Follower,
    /// Any one node.
    One,
    /// The largest minority.
    Minority,
    /// Half of the nodes, rounded down.
    Half,
    /// Enough nodes that the rest have no quorum.
    Majority,
    /// All nodes that are not already faulty.
    All,
}

/// A scheduled fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The one-based id.
    pub id: u64,
    /// The start time, relative to the start of the fault phase.
    pub at: Duration,
    /// How long until it is healed.
    pub lasts: Duration,
    /// The action.
    pub action: Action,
    /// How the targets are chosen.
    pub scope: Scope,
    /// The behaviour of the affected links.
    pub rule: Rule,
    /// The behaviour of the targets' machines.
    pub machine: Machine,
    /// Whether the fault must not overlap any other fault.
    pub alone: bool,
}

/// A kind of fault.
pub type Kind = (Action, Scope);

const HOUR_S: i64 = 3_600;
const DAY_S: i64 = 24 * HOUR_S;
/// 64 kbit/s.
const NARROW_BYTES_PER_S: u32 = 8_000;

impl Action {
    /// Returns whether a node can have only one such fault at a time. This applies to process and data faults and to
    /// swizzles. Other link and machine faults may overlap freely.
    pub fn is_exclusive(self) -> bool {
        match self {
            Self::Swizzle => true,
            Self::Kill | Self::Term | Self::Pause | Self::Starve | Self::Squeeze | Self::Mute => true,
            Self::BadSync | Self::Fill | Self::Full | Self::Power | Self::Roll => true,
            _ => self.loses_data(),
        }
    }

    /// Returns whether the action is applied and healed one node at a time, because it needs the other nodes for a
    /// quorum.
    pub fn goes_in_turn(self) -> bool {
        matches!(self, Self::Roll | Self::Remove)
    }

    /// Returns whether a node may lose acknowledged state. At most a minority may do so at a time.
    pub(super) fn loses_data(self) -> bool {
        let damage = matches!(self, Self::Flip | Self::Zero | Self::Shorten | Self::Delete);
        damage || matches!(self, Self::Wipe | Self::Remove | Self::Grow)
    }

    /// Generates the link behaviour for this action.
    pub(super) fn rule(self, rng: &mut fastrand::Rng) -> Rule {
        let none = Rule::default();
        let ms = Duration::from_millis;
        match self {
            Self::Cut | Self::CutIn | Self::CutOut | Self::Bridge | Self::Ring => Rule::CUT,
            Self::Swizzle | Self::Unplug | Self::Clients | Self::Requests | Self::Answers => Rule::CUT,
            Self::Delay => {
                let delay = rng.u64(5..=300);
                Rule { delay: ms(delay), jitter: ms(rng.u64(0..=delay / 2)), ..none }
            }
            Self::Lose => Rule { loss: rng.u8(1..=30), ..none },
            Self::Duplicate => Rule { duplicate: rng.u8(1..=50), ..none },
            Self::Reorder => Rule { reorder: rng.u8(5..=50), ..none },
            Self::Corrupt => Rule { corrupt: rng.u8(1..=20), ..none },
            Self::Reset => Rule { reset: rng.u8(1..=5), ..none },
            Self::Narrow => Rule { bytes_per_s: Some(NARROW_BYTES_PER_S), ..none },
            Self::Silence => Rule { silent: true, ..none },
            Self::Mess => Rule {
                delay: ms(rng.u64(1..=40)),
                jitter: ms(rng.u64(0..=20)),
                loss: rng.u8(1..=5),
                duplicate: rng.u8(1..=20),
                reorder: rng.u8(1..=20),
                corrupt: rng.u8(1..=5),
                ..none
            },
            _ => none,
        }
    }

    /// Generates the machine behaviour for this action.
    pub(super) fn machine(self, rng: &mut fastrand::Rng) -> Machine {
        let well = Machine::default();
        let mut off = || [-DAY_S, -HOUR_S, HOUR_S, DAY_S][rng.usize(..4)];
        match self {
            Self::Jump => Machine { wall_s: off(), ..well },
            Self::Swing => Machine { wall_s: off(), swings: true, ..well },
            Self::Fast => Machine { clock_percent: 200, ..well },
            Self::Slow => Machine { clock_percent: 50, ..well },
            Self::LateSync => Machine { sync_late: Duration::from_millis(rng.u64(20..=400)), ..well },
            Self::HangSync => Machine { sync_late: Duration::MAX, ..well },
            _ => well,
        }
    }
}

impl Fault {
    /// The name used in coverage requirements, such as `kill-leader`.
    pub fn name(&self) -> String {
        format!("{}-{}", self.action, self.scope)
    }

    /// Returns the affected link directions when the targets are `hit` in a cluster of `nodes`.
    pub fn links(&self, hit: &[Host], nodes: usize) -> Vec<Link> {
        let is = |host: Host| hit.contains(&host);
        let spared: Vec<Host> = (1..=nodes).filter(|host| !is(*host)).collect();
        let bridge = spared.get(self.id as usize % spared.len().max(1)).copied();
        let concerns = |(from, to): &Link| {
            let (from, to) = (*from, *to);
            let peers = from != CLIENTS && to != CLIENTS;
            match self.action {
                Action::Cut if self.scope == Scope::All => peers,
                Action::Cut | Action::Swizzle => peers && is(from) != is(to),
                Action::CutIn => peers && is(to) && !is(from),
                Action::CutOut => peers && is(from) && !is(to),
                Action::Bridge => peers && is(from) != is(to) && Some(from) != bridge && Some(to) != bridge,
                Action::Ring => {
                    let apart = from.abs_diff(to);
                    peers && apart.min(nodes - apart) > (nodes / 2).div_ceil(2)
                }
                Action::Unplug => is(from) != is(to),
                Action::Clients => !peers && (is(from) || is(to)),
                Action::Requests => from == CLIENTS && is(to),
                Action::Answers => to == CLIENTS && is(from),
                Action::Delay
                | Action::Lose
                | Action::Duplicate
                | Action::Reorder
                | Action::Corrupt
                | Action::Reset
                | Action::Narrow
                | Action::Silence
                | Action::Mess => is(from) || is(to),
                _ => false,
            }
        };
        let pairs = (0..=nodes).flat_map(|from| (0..=nodes).map(move |to| (from, to)));
        pairs.filter(|(from, to)| from != to).filter(concerns).collect()
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kill => "kill",
            Self::Term => "term",
            Self::Pause => "pause",
            Self::Starve => "starve",
            Self::Squeeze => "squeeze",
            Self::Mute => "mute",
            Self::Cut => "cut",
            Self::CutIn => "cut-in",
            Self::CutOut => "cut-out",
            Self::Bridge => "bridge",
            Self::Ring => "ring",
            Self::Swizzle => "swizzle",
            Self::Unplug => "unplug",
            Self::Clients => "clients",
            Self::Requests => "requests",
            Self::Answers => "answers",
            Self::Delay => "delay",
            Self::Lose => "lose",
            Self::Duplicate => "duplicate",
            Self::Reorder => "reorder",
            Self::Corrupt => "corrupt",
            Self::Reset => "reset",
            Self::Narrow => "narrow",
            Self::Silence => "silence",
            Self::Mess => "mess",
            Self::Jump => "jump",
            Self::Swing => "swing",
            Self::Fast => "fast",
            Self::Slow => "slow",
            Self::LateSync => "late-sync",
            Self::HangSync => "hang-sync",
            Self::BadSync => "bad-sync",
            Self::Fill => "fill",
            Self::Full => "full",
            Self::Power => "power",
            Self::Flip => "flip",
            Self::Zero => "zero",
            Self::Shorten => "shorten",
            Self::Delete => "delete",
            Self::Wipe => "wipe",
            Self::Remove => "remove",
            Self::Grow => "grow",
            Self::Transfer => "transfer",
            Self::Snapshot => "snapshot",
            Self::Roll => "roll",
        })
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::One => "one",
            Self::Minority => "minority",
            Self::Half => "half",
            Self::Majority => "majority",
            Self::All => "all",
        })
    }
}
