//! The coverage requirements in a history's header.

use serde::{Deserialize, Serialize};

use super::F;

/// The minimum that a run must exercise. A run that misses a requirement is inconclusive and fails.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Coverage {
    /// Names of faults that must have been installed and healed, such as `kill-leader`.
    pub faults: Vec<String>,
    /// The id of the long final fault. Another fault with the same name does not replace it.
    pub lasting: Option<u64>,
    /// Minimum acknowledged calls per second before the first fault.
    pub calls_per_second_min: u64,
    /// Maximum percentage of calls with an unknown outcome.
    pub unknown_percent_max: u64,
    /// Minimum percentage of calls that succeed while at most a minority of the nodes is faulty.
    pub ok_percent_min: u64,
    /// Minimum number of calls made while at most a minority is faulty.
    pub majority_calls_min: u64,
    /// Operation types that must each succeed at least once.
    pub calls: Vec<F>,
    /// Maximum percentage of acknowledged calls whose revision no watcher covered.
    pub uncovered_percent_max: u64,
    /// Minimum amount of input for each checker.
    pub judged_min: CheckedCounts,
    /// Whether every node must serve a read of the whole catalog after the last heal.
    pub final_reads: bool,
}

/// The default has no requirements.
impl Default for Coverage {
    fn default() -> Self {
        Self {
            faults: Vec::new(),
            lasting: None,
            calls_per_second_min: 0,
            unknown_percent_max: 100,
            ok_percent_min: 0,
            majority_calls_min: 0,
            calls: Vec::new(),
            uncovered_percent_max: 100,
            judged_min: CheckedCounts::default(),
            final_reads: false,
        }
    }
}

/// How much input each checker had.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CheckedCounts {
    /// Expired leases.
    pub expiries: u64,
    /// Changes of a lock's holder.
    pub handovers: u64,
    /// Reads of the append-only service.
    pub lists: u64,
    /// Keys searched for a linearization.
    pub keys: u64,
    /// Lines of the nodes' Raft logs.
    pub entries: u64,
    /// Watch resumes at a chosen revision that received a response.
    pub resumes: u64,
    /// Resumes that received a snapshot because the history was compacted.
    pub resets: u64,
    /// Changes returned by instance history queries.
    pub pasts: u64,
}
