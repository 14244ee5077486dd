//! Faults in the simulated environment that no cluster can survive. They verify that the checker detects violations.

/// A fault that the checker must report as a violation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InjectedFault {
    /// An fsync succeeds without making any write durable.
    LazySync,
    /// Votes never reach the disk.
    LostVotes,
    /// Linearizable reads are served without confirmation by a quorum.
    UnconfirmedReads,
    /// Heartbeats count as acknowledged regardless of the response.
    EmptyRenewals,
    /// A watcher resumes one revision too early.
    EarlyResume,
    /// A client that is expected to retry its heartbeats sends none.
    SilentClient,
}

impl InjectedFault {
    pub const ALL: [Self; 6] = [
        Self::LazySync,
        Self::LostVotes,
        Self::UnconfirmedReads,
        Self::EmptyRenewals,
        Self::EarlyResume,
        Self::SilentClient,
    ];
}
