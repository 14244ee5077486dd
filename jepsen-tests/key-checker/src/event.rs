//! The records of a run. Times are nanoseconds on one clock, and revisions are those of the key store.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// One observation.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    /// A call of a register ended.
    Call(Call),
    /// A linearizable list returned all registers.
    List {
        /// The time before the request was sent.
        invoked: u64,
        /// The revision of the response.
        revision: u64,
        /// The last change of each key.
        entries: Vec<Change>,
    },
    /// A watcher of all registers received an update.
    Update(Update),
    /// A client acquired a lock.
    Hold(Hold),
    /// The registry accepted a write on the condition that a lock is held with a fencing number.
    FencedWrite {
        /// The lock.
        lock: String,
        /// The fencing number.
        fence: u64,
        /// The time before the request was sent.
        invoked: u64,
    },
    /// A session may have ended early in this interval, because a node's monotonic clock ran at the wrong speed.
    WrongClockSpeed(Range<u64>),
}

/// A call of a register.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Call {
    /// The register.
    pub key: String,
    /// The operation.
    pub request: Request,
    /// The time before the request was sent.
    pub invoked: u64,
    /// The time after the response or the timeout.
    pub returned: u64,
    /// The result.
    pub outcome: Outcome,
}

/// An operation on a register. Each written value is unique within a run, and above 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// A linearizable read.
    Get,
    /// Writes a value.
    Put(u64),
    /// Replaces what the client has just read. `None` stands for a missing key.
    Swap {
        /// The revision that was read, or 0 if the key was missing.
        expected: u64,
        /// The value that was read.
        from: Option<u64>,
        /// The new value.
        to: Option<u64>,
    },
}

impl Request {
    /// Returns `None` for a read or a deletion.
    pub fn written(self) -> Option<u64> {
        match self {
            Self::Get => None,
            Self::Put(value) => Some(value),
            Self::Swap { to, .. } => to,
        }
    }
}

/// The result of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// A write took effect at this revision.
    Wrote(u64),
    /// A read found the key.
    Found {
        /// The value.
        value: u64,
        /// The revision that wrote it.
        revision: u64,
    },
    /// A read found no key.
    Missing,
    /// The call certainly had no effect.
    Failed,
    /// The call may take effect at any later time, or never.
    Unknown,
}

/// A write or a deletion. Changes sort by revision.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Change {
    /// The revision that made the change.
    pub revision: u64,
    /// The register.
    pub key: String,
    /// `None` for a deletion.
    pub value: Option<u64>,
}

/// One response to a watch.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Update {
    /// The watcher's number.
    pub watcher: u64,
    /// The watcher's position after the update.
    pub revision: u64,
    /// Whether `changes` lists all keys, instead of the changes since the previous update.
    pub reset: bool,
    /// The changes in the order of their delivery.
    pub changes: Vec<Change>,
}

/// One acquisition of a lock.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Hold {
    /// The lock.
    pub lock: String,
    /// The fencing number.
    pub fence: u64,
    /// The time before the first request was sent.
    pub invoked: u64,
    /// The time after the lock was granted.
    pub acquired: u64,
    /// The last time at which the client could rely on the lock. It precedes `acquired` if the grant arrived too late.
    pub until: u64,
    /// Whether the client lost the lock before it could release it.
    pub lost: bool,
}

/// How much input the checks had.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    /// Successful reads.
    pub reads: u64,
    /// Acknowledged writes, including deletions.
    pub writes: u64,
    /// Acknowledged deletions.
    pub deletions: u64,
    /// Calls without an effect.
    pub failed: u64,
    /// Calls with an unknown outcome.
    pub unknown: u64,
    /// Lists of all registers.
    pub lists: u64,
    /// Changes that watchers received, apart from resets.
    pub watched: u64,
    /// Acquisitions.
    pub holds: u64,
    /// Acquisitions that ended in a loss.
    pub losses: u64,
    /// Accepted writes with a fencing number.
    pub fenced_writes: u64,
}

impl Tally {
    /// Counts `events`.
    pub fn of(events: &[Event]) -> Self {
        let mut tally = Self::default();
        for event in events {
            match event {
                Event::Call(call) => match call.outcome {
                    Outcome::Wrote(_) => {
                        tally.writes += 1;
                        tally.deletions += u64::from(call.request.written().is_none());
                    }
                    Outcome::Found { .. } | Outcome::Missing => tally.reads += 1,
                    Outcome::Failed => tally.failed += 1,
                    Outcome::Unknown => tally.unknown += 1,
                },
                Event::List { .. } => tally.lists += 1,
                Event::Update(update) if !update.reset => tally.watched += update.changes.len() as u64,
                Event::Hold(hold) => {
                    tally.holds += 1;
                    tally.losses += u64::from(hold.lost);
                }
                Event::FencedWrite { .. } => tally.fenced_writes += 1,
                Event::Update(_) | Event::WrongClockSpeed(_) => {}
            }
        }
        tally
    }
}

pub(crate) fn calls(events: &[Event]) -> impl Iterator<Item = &Call> {
    events.iter().filter_map(|event| match event {
        Event::Call(call) => Some(call),
        _ => None,
    })
}
