//! Faults in the simulated environment that no cluster can survive. They verify that the checker detects violations.

/// A fault that nothing survives: the judge must see it, or it sees nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InjectedFault {
    /// A sync that syncs nothing.
    LazySync,
    /// Votes never reach the disk.
    LostVotes,
    /// Reads that no quorum confirmed pass for linearizable ones.
    UnconfirmedReads,
    /// Heartbeats are acknowledged by nobody.
    EmptyRenewals,
    /// A watcher resumes one revision too early.
    EarlyResume,
    /// A client that should never stop to try never tries.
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
