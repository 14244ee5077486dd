//! Generates the power cuts of a run from a seed: the file system, nodes and timing of each.

use std::fmt;
use std::time::Duration;

use super::rng;

/// The file system of the nodes' disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Fs {
    /// ext4.
    Ext4,
    /// xfs.
    Xfs,
}

/// Which nodes lose power, and what happens to the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Mode {
    /// The node of a single-node cluster.
    Single,
    /// One of three nodes. The others keep running.
    Minority,
    /// All three nodes at once.
    All,
    /// One of three, and the others are killed at the same moment.
    MinorityAndKill,
}

/// A planned power cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cut {
    /// Which nodes lose power.
    pub mode: Mode,
    /// The zero-based target node, for modes that affect one of several.
    pub node: usize,
    /// The number of newly acknowledged writes to wait for, so that there is data to lose.
    pub acks: u64,
    /// A further delay, so that the cut falls anywhere between two fsyncs.
    pub after: Duration,
    /// How long the nodes run without their disks before they are killed.
    pub kill_delay: Duration,
}

/// A cluster on its own disks, with its planned power cuts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rig {
    /// The one-based number within the run.
    pub number: usize,
    /// The file system of its disks.
    pub fs: Fs,
    /// The number of nodes.
    pub nodes: usize,
    /// The seed that chooses the nodes' log stores. Clusters of the same size get consecutive seeds.
    pub store_seed: u64,
    /// The cuts in order.
    pub cuts: Vec<Cut>,
}

/// The maximum number of cuts per cluster. New clusters matter because the first write to an empty disk has the most
/// directories to sync.
pub const CUTS_PER_RIG_MAX: usize = 15;

/// Spreads `cycles` cuts evenly over file systems and modes. `nodes` (1 or 3) selects the modes of that cluster size.
pub fn plan(seed: u64, cycles: usize, fs: &[Fs], nodes: Option<usize>) -> Vec<Rig> {
    let modes: Vec<Mode> = [Mode::Minority, Mode::All, Mode::MinorityAndKill, Mode::Single]
        .into_iter()
        .filter(|mode| nodes.is_none_or(|nodes| nodes == mode.nodes()))
        .collect();
    let mut draw = rng(seed, "power cuts");
    // Each round has every mode on every file system. It is shuffled because the last round may be partial.
    let mut hand: Vec<(Fs, Mode)> = fs.iter().flat_map(|fs| modes.iter().map(|mode| (*fs, *mode))).collect();
    let mut dealt = Vec::with_capacity(cycles);
    while dealt.len() < cycles {
        draw.shuffle(&mut hand);
        dealt.extend(hand.iter().copied().take(cycles - dealt.len()));
    }
    let mut rigs = Vec::new();
    for fs in fs {
        for nodes in [1, 3] {
            let cuts: Vec<Cut> = dealt
                .iter()
                .filter(|(on, mode)| on == fs && mode.nodes() == nodes)
                .map(|(_, mode)| cut(*mode, &mut draw))
                .collect();
            rigs.extend(cuts.chunks(CUTS_PER_RIG_MAX).map(|cuts| (*fs, nodes, cuts.to_vec())));
        }
    }
    let numbered = rigs.into_iter().zip(1..);
    let mut store_seeds = [seed; 2];
    let rig = |((fs, nodes, cuts), number)| {
        let next = &mut store_seeds[usize::from(nodes > 1)];
        let store_seed = std::mem::replace(next, next.wrapping_add(1));
        Rig { number, fs, nodes, store_seed, cuts }
    };
    numbered.map(rig).collect()
}

fn cut(mode: Mode, draw: &mut fastrand::Rng) -> Cut {
    Cut {
        mode,
        node: draw.usize(..mode.nodes()),
        acks: draw.u64(20..200),
        after: Duration::from_micros(draw.u64(..20_000)),
        kill_delay: Duration::from_micros(if draw.bool() { 0 } else { draw.u64(..100_000) }),
    }
}

impl Mode {
    /// The cluster size for this mode.
    pub fn nodes(self) -> usize {
        if self == Mode::Single { 1 } else { 3 }
    }

    /// The nodes without power, counted from 0.
    pub fn dark(self, node: usize) -> Vec<usize> {
        match self {
            Mode::Single | Mode::All => (0..self.nodes()).collect(),
            Mode::Minority | Mode::MinorityAndKill => vec![node],
        }
    }
}

impl fmt::Display for Fs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Fs::Ext4 => "ext4",
            Fs::Xfs => "xfs",
        })
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Mode::Single => "single",
            Mode::Minority => "minority",
            Mode::All => "all",
            Mode::MinorityAndKill => "minority+kill",
        })
    }
}
