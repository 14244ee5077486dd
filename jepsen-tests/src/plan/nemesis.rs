//! Generates the nemesis's fault schedule.
//!
//! The schedule is fixed before the run. Targets are chosen at injection time ([`super::targets`]), when the leader is
//! known. Faults may overlap. Fault kinds are drawn from a shuffled deck, so each occurs once before any repeats. A
//! profile may use several decks concurrently, each at its own rate.

use std::fmt;
use std::time::Duration;

use super::faults::{Action, Fault, Kind, Scope};

/// The set of faults in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Profile {
    /// Kill, stop and pause nodes.
    Processes,
    /// Partition one, several or all nodes, in one or both directions. Requires root.
    Partition,
    /// Partition clients from a healthy cluster. Requires root.
    Clients,
    /// Delay, drop, duplicate, reorder, corrupt and throttle packets; blackhole and reset connections. Requires root.
    Links,
    /// Make wall clocks jump and oscillate, and monotonic clocks run fast or slow.
    Clocks,
    /// Make disks slow, fail, fill up and lose power. Requires root.
    Disks,
    /// Corrupt one node's files while it is down.
    Damage,
    /// Wipe or remove nodes (two at once from five nodes) and replace them, and add a temporary node. Includes process
    /// faults.
    Members,
    /// Transfer leadership, take snapshots and do rolling restarts. Also starve nodes of CPU or memory, block their log
    /// output, and briefly pause all of them.
    Operations,
    /// Combine process, network, clock and disk faults. Requires root.
    Everything,
}

const PROCESSES: [Kind; 8] = [
    (Action::Kill, Scope::Leader),
    (Action::Kill, Scope::Follower),
    (Action::Kill, Scope::Majority),
    (Action::Kill, Scope::All),
    (Action::Term, Scope::One),
    (Action::Pause, Scope::Leader),
    (Action::Pause, Scope::One),
    (Action::Pause, Scope::Majority),
];

const PARTITION: [Kind; 13] = [
    (Action::Cut, Scope::Leader),
    (Action::Cut, Scope::Minority),
    (Action::Cut, Scope::Half),
    (Action::Cut, Scope::All),
    (Action::CutIn, Scope::Leader),
    (Action::CutIn, Scope::Follower),
    (Action::CutOut, Scope::Leader),
    (Action::CutOut, Scope::Follower),
    (Action::Bridge, Scope::Minority),
    (Action::Ring, Scope::All),
    (Action::Swizzle, Scope::One),
    (Action::Unplug, Scope::Leader),
    (Action::Unplug, Scope::Follower),
];

const CLIENT_CUTS: [Kind; 5] = [
    (Action::Clients, Scope::Leader),
    (Action::Clients, Scope::Follower),
    (Action::Clients, Scope::All),
    (Action::Requests, Scope::One),
    (Action::Answers, Scope::Leader),
];

const LINKS: [Kind; 13] = [
    (Action::Delay, Scope::All),
    (Action::Delay, Scope::Leader),
    (Action::Lose, Scope::All),
    (Action::Lose, Scope::One),
    (Action::Duplicate, Scope::All),
    (Action::Reorder, Scope::All),
    (Action::Corrupt, Scope::All),
    (Action::Reset, Scope::All),
    (Action::Narrow, Scope::Leader),
    (Action::Narrow, Scope::Follower),
    (Action::Silence, Scope::All),
    (Action::Silence, Scope::Leader),
    (Action::Mess, Scope::All),
];

const CLOCKS: [Kind; 8] = [
    (Action::Jump, Scope::Leader),
    (Action::Jump, Scope::Follower),
    (Action::Jump, Scope::All),
    (Action::Swing, Scope::All),
    (Action::Fast, Scope::Leader),
    (Action::Fast, Scope::Follower),
    (Action::Slow, Scope::Leader),
    (Action::Slow, Scope::Follower),
];

const DISKS: [Kind; 13] = [
    (Action::LateSync, Scope::Leader),
    (Action::LateSync, Scope::All),
    (Action::BadSync, Scope::Leader),
    (Action::BadSync, Scope::Follower),
    (Action::Fill, Scope::Leader),
    (Action::Fill, Scope::Follower),
    (Action::Fill, Scope::All),
    (Action::Full, Scope::Leader),
    (Action::Full, Scope::Follower),
    (Action::Power, Scope::Leader),
    (Action::Power, Scope::Follower),
    (Action::Power, Scope::Majority),
    (Action::Power, Scope::All),
];

const DAMAGE: [Kind; 8] = [
    (Action::Flip, Scope::Leader),
    (Action::Flip, Scope::Follower),
    (Action::Zero, Scope::Leader),
    (Action::Zero, Scope::Follower),
    (Action::Shorten, Scope::Leader),
    (Action::Shorten, Scope::Follower),
    (Action::Delete, Scope::Leader),
    (Action::Delete, Scope::Follower),
];

const MEMBERS: [Kind; 6] = [
    (Action::Wipe, Scope::Leader),
    (Action::Wipe, Scope::Follower),
    (Action::Remove, Scope::Leader),
    (Action::Remove, Scope::Follower),
    (Action::Remove, Scope::Minority),
    (Action::Grow, Scope::Follower),
];

const OPERATIONS: [Kind; 12] = [
    (Action::Transfer, Scope::Leader),
    (Action::Snapshot, Scope::Leader),
    (Action::Snapshot, Scope::All),
    (Action::Term, Scope::Leader),
    (Action::Roll, Scope::All),
    (Action::Starve, Scope::Leader),
    (Action::Starve, Scope::Follower),
    (Action::Squeeze, Scope::Leader),
    (Action::Squeeze, Scope::Follower),
    (Action::Mute, Scope::Leader),
    (Action::Mute, Scope::All),
    (Action::Pause, Scope::All),
];

/// The candidates for the long final fault. Each leaves a healthy majority.
const FINAL_FAULTS: [Kind; 3] =
    [(Action::Pause, Scope::Leader), (Action::Kill, Scope::Leader), (Action::HangSync, Scope::Leader)];
/// The candidates with a simulated network. The leader stays up, but the nodes have different views of the cluster.
const FINAL_NETWORK_FAULTS: [Kind; 7] = [
    (Action::HangSync, Scope::Leader),
    (Action::Cut, Scope::Leader),
    (Action::CutIn, Scope::Leader),
    (Action::CutOut, Scope::Leader),
    (Action::Bridge, Scope::Leader),
    (Action::Ring, Scope::All),
    (Action::Pause, Scope::Leader),
];

/// The interval between faults. Eight maximum intervals take 28 s, so a 30 s run covers every process fault.
const INTERVAL_MS: std::ops::RangeInclusive<u64> = 2_000..=3_500;
/// With several decks, the time to draw each deck once, so that a 60 s run covers every fault.
const DECK_MS: u64 = 58_000;
/// The start of the first fault. The warm-up already provides a fault-free period.
const FIRST_MS: u64 = 500;
/// Fault durations range from well below one election timeout to several, to cover both outcomes of that race.
const LASTS_MS: std::ops::RangeInclusive<u64> = 200..=3_500;
/// One pause in three is shortened by this factor, so that it interrupts the node's work without triggering a timeout.
const SHORT_PAUSE_DIVISOR: u64 = 20;
/// The number of nodes that a swizzle partitions, [`SWIZZLE_EVERY`] apart.
const SWIZZLED: u32 = 3;
const SWIZZLE_EVERY: Duration = Duration::from_millis(300);
/// The duration of the final fault: enough to elect a leader and then serve for as long again. A node paused for this
/// long resumes after all of its leases have run out.
const FINAL_FAULT_DURATION: Duration = Duration::from_secs(10);

impl Profile {
    /// Returns whether the profile needs a simulated network.
    pub fn needs_network(self) -> bool {
        matches!(self, Self::Partition | Self::Clients | Self::Links | Self::Everything)
    }

    /// Returns whether each node needs its own disk.
    pub fn needs_disks(self) -> bool {
        matches!(self, Self::Disks | Self::Everything)
    }

    /// The profile's decks. The name seeds a deck, so it is shuffled the same way in every profile.
    fn decks(self) -> Vec<(&'static str, &'static [Kind])> {
        let processes: (_, &'static [Kind]) = ("nemesis", &PROCESSES);
        let partition: (_, &'static [Kind]) = ("partition", &PARTITION);
        let clients: (_, &'static [Kind]) = ("clients", &CLIENT_CUTS);
        let links: (_, &'static [Kind]) = ("links", &LINKS);
        let clocks: (_, &'static [Kind]) = ("clocks", &CLOCKS);
        let disks: (_, &'static [Kind]) = ("disks", &DISKS);
        match self {
            Self::Processes => vec![processes],
            Self::Partition => vec![partition],
            Self::Clients => vec![clients],
            Self::Links => vec![links],
            Self::Clocks => vec![clocks],
            Self::Disks => vec![disks],
            Self::Damage => vec![("damage", &DAMAGE)],
            Self::Members => vec![processes, ("members", &MEMBERS)],
            Self::Operations => vec![("operations", &OPERATIONS)],
            Self::Everything => vec![processes, partition, clients, links, clocks, disks],
        }
    }

    /// Generates the final fault. It is too long to wait out and overlaps no other fault, so the healthy majority must
    /// serve.
    fn last(self, seed: u64, nodes: usize, limit: Duration) -> Option<Fault> {
        let deck: &[Kind] = if self.needs_network() { &FINAL_NETWORK_FAULTS } else { &FINAL_FAULTS };
        let (mut rng, at, lasts) = (super::rng(seed, "lasting"), limit, FINAL_FAULT_DURATION);
        let (action, scope) = rng.choice(possible(deck, nodes))?;
        let (rule, machine) = (action.rule(&mut rng), action.machine(&mut rng));
        // A cluster of fewer than three nodes tolerates no faulty node.
        (nodes >= 3).then_some(Fault { id: 0, at, lasts, action, scope, rule, machine, alone: true })
    }

    /// Returns the fault kinds that apply to a cluster of this size.
    pub fn kinds(self, nodes: usize) -> Vec<Kind> {
        self.decks().into_iter().flat_map(|(_, deck)| possible(deck, nodes)).collect()
    }
}

/// Returns the kinds in `deck` that apply to a cluster of this size.
fn possible(deck: &[Kind], nodes: usize) -> Vec<Kind> {
    let fits = |(action, scope): &Kind| match (action, scope) {
        // With fewer than five nodes, a ring is fully connected.
        (Action::Ring, _) => nodes >= 5,
        // With two nodes, a bridge cuts no link.
        (Action::Bridge, _) => nodes >= 3,
        (Action::Swizzle, _) => nodes >= SWIZZLED as usize,
        // With an odd number of nodes, this duplicates the minority partition.
        (Action::Cut, Scope::Half) => nodes.is_multiple_of(2),
        (Action::Cut, Scope::Minority) => nodes >= 3,
        (Action::Cut | Action::CutIn | Action::CutOut, _) => nodes > 1,
        // With fewer than five nodes, this duplicates the removal of one node.
        (Action::Remove, Scope::Minority) => nodes >= 5,
        // A cluster has at most nine nodes.
        (Action::Grow, _) => (3..9).contains(&nodes),
        // Two other nodes must keep the data.
        (action, _) if action.loses_data() => nodes >= 3,
        (Action::Transfer, _) => nodes > 1,
        (_, Scope::Follower) => nodes > 1,
        _ => true,
    };
    deck.iter().copied().filter(fits).collect()
}

/// Returns the faults that start within `limit`, in order, followed by the long final fault.
pub fn schedule(profile: Profile, seed: u64, nodes: usize, limit: Duration) -> Vec<Fault> {
    let decks = profile.decks();
    let side_by_side = decks.len() > 1;
    let mut faults: Vec<Fault> = decks
        .into_iter()
        .flat_map(|(name, deck)| {
            let deck = possible(deck, nodes);
            let interval = if side_by_side { shared_interval(deck.len()) } else { INTERVAL_MS };
            dealt(seed, name, &deck, interval, limit)
        })
        .chain(profile.last(seed, nodes, limit))
        .collect();
    faults.sort_by_key(|fault| fault.at);
    faults.iter_mut().zip(1..).for_each(|(fault, id)| fault.id = id);
    faults
}

/// Returns an interval range with which `kinds` faults always fit into [`DECK_MS`].
fn shared_interval(kinds: usize) -> std::ops::RangeInclusive<u64> {
    let longest = DECK_MS / kinds.max(1) as u64;
    longest / 2..=longest
}

fn dealt(
    seed: u64,
    name: &str,
    kinds: &[Kind],
    interval_ms: std::ops::RangeInclusive<u64>,
    limit: Duration,
) -> Vec<Fault> {
    let mut rng = super::rng(seed, name);
    let mut rules = super::rng(seed, &format!("{name} rules"));
    let mut faults = Vec::new();
    let mut deck: Vec<Kind> = Vec::new();
    let mut at = Duration::from_millis(FIRST_MS);
    while at < limit && !kinds.is_empty() {
        if deck.is_empty() {
            deck = kinds.to_vec();
            rng.shuffle(&mut deck);
        }
        let (action, scope) = deck.pop().expect("the list of fault kinds was just refilled");
        let faults_of_card = if action == Action::Swizzle { SWIZZLED } else { 1 };
        for nth in 0..faults_of_card {
            // The first partition of a swizzle is not healed before the last one starts.
            let lasts = lasts(action, rng.u64(LASTS_MS)) + SWIZZLE_EVERY * (faults_of_card - 1);
            let (rule, machine) = (action.rule(&mut rules), action.machine(&mut rules));
            let at = at + SWIZZLE_EVERY * nth;
            faults.push(Fault { id: 0, at, lasts, action, scope, rule, machine, alone: false });
        }
        at += Duration::from_millis(rng.u64(interval_ms.clone()));
    }
    faults.retain(|fault| fault.at < limit);
    faults
}

/// Converts a random `ms` into the fault's duration.
fn lasts(action: Action, ms: u64) -> Duration {
    let blinks = action == Action::Pause && ms.is_multiple_of(3);
    Duration::from_millis(if blinks { ms / SHORT_PAUSE_DIVISOR } else { ms })
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Processes => "processes",
            Self::Partition => "partition",
            Self::Clients => "clients",
            Self::Links => "links",
            Self::Clocks => "clocks",
            Self::Disks => "disks",
            Self::Damage => "damage",
            Self::Members => "members",
            Self::Operations => "operations",
            Self::Everything => "everything",
        })
    }
}
