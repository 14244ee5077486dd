//! Where a catalog comes from: its recent leaderships, the clusters that it was recovered from, and its last rollback.
//!
//! Nodes that return to old copies of their disks issue the same terms and revisions again, for other writes. A
//! [`Position`] tells the two histories apart. It has the id of a leadership, which is never issued twice, and the
//! number of proposals applied so far. A leadership ends where the next begins, so a position that continues a
//! leadership beyond that point belongs to another history.
//!
//! A leader commits a random id. Another proposal may precede that one in its term, so the first proposal of a term
//! always begins a leadership, whose id is then derived from the proposal and its timestamp.

#[cfg(test)]
mod tests;

use std::{fmt, sync::Arc};

use failpoints::Bug;
use serde::{Deserialize, Serialize};

pub use crate::types::lineage::LineageCommand;
use crate::{
    Catalog, Command, Outcome, Provenance, Rule,
    hash::{chain, command_digest, item_hash, tag},
    keys::KeyBatch,
};

/// The number of leaderships that a catalog remembers. An older position gets a reset.
pub const LEADERSHIPS_MAX: usize = 256;

/// Added to the revisions after a recovery or a rollback. The lost history may have issued later revisions, but not
/// this many: it equals more than an hour at 250,000 writes per second.
pub const REVISION_GAP: u64 = 1_000_000_000;

/// Added to the leadership number after a rollback, so that the numbers of the lost history are all lower.
const LEADERSHIP_GAP: u64 = 1_000_000;

/// A lost history may have recorded a few rollbacks of its own. A leadership further ahead comes from a damaged position, which
/// would be new evidence after every rollback that it causes.
const EVIDENCE_AHEAD_MAX: u64 = 4 * LEADERSHIP_GAP;

/// The least wait for locks after a rollback, which is the default TTL of a lock. The lost history may have had the
/// cluster's first sessions.
const LOCK_WAIT_MIN_MS: u32 = 15_000;

/// The number of earlier cluster ids that a catalog remembers.
const ANCESTORS_MAX: usize = 16;

/// A point in the history of one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The number of the leadership. Unlike its id, another history may have it too.
    pub leadership: u64,
    id: u64,
    proposals: u64,
}

/// How a position relates to a catalog's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// The catalog has passed through it.
    Included,
    /// The catalog may still reach it. If the catalog has everything that is committed, the position is lost.
    Ahead,
    /// The catalog has taken another way.
    Lost,
    /// It is older than the remembered leaderships.
    Forgotten,
}

/// The history of a catalog. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage {
    past: Arc<Past>,
    /// The hash of `past`, or 0 while that is empty.
    past_hash: u64,
    proposals: u64,
}

/// The part of a lineage that rarely changes. The encoding is frozen, like that of the two types below.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Past {
    /// Oldest first.
    leaderships: Vec<Leadership>,
    ancestors: Vec<String>,
    rollback: Option<Rollback>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Leadership {
    number: u64,
    id: u64,
    term: u64,
    /// The number of proposals before it.
    start: u64,
}

/// The last rollback that the cluster has noticed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollback {
    /// Names the node or the participant that held a lost position.
    pub witness: String,
    /// Whether an operator has cleared the alarm.
    pub is_cleared: bool,
    /// The revision at which the catalog, the settings and the tables continued.
    pub revision: u64,
    /// The revision at which the key store continued.
    pub key_revision: u64,
    /// The leadership that recorded it.
    leadership: u64,
}

impl Position {
    /// Reads the output of `Display`.
    pub fn parse(text: &str) -> Option<Position> {
        let (leadership, rest) = text.split_once('-')?;
        let (id, proposals) = rest.split_once('-')?;
        let id = u64::from_str_radix(id, 16).ok()?;
        Some(Position { leadership: leadership.parse().ok()?, id, proposals: proposals.parse().ok()? })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}-{:016x}-{}", self.leadership, self.id, self.proposals)
    }
}

impl Lineage {
    /// Returns the catalog's position, or `None` before it has counted a proposal.
    pub fn position(&self) -> Option<Position> {
        let last = self.past.leaderships.last()?;
        Some(Position { leadership: last.number, id: last.id, proposals: self.proposals })
    }

    /// Compares `position` with this history.
    pub fn relation(&self, position: Position) -> Relation {
        let all = &self.past.leaderships;
        let at = all.partition_point(|leadership| leadership.number < position.leadership);
        let is_later = position.proposals > self.proposals;
        match (all.get(at), all.get(at + 1)) {
            (None, _) if is_later => Relation::Ahead,
            (Some(first), _) if at == 0 && first.number > position.leadership => Relation::Forgotten,
            (Some(own), next) if (own.number, own.id) == (position.leadership, position.id) => match next {
                Some(next)
                    if position.proposals > next.start && !failpoints::is(Bug::LostPositionResumes) =>
                {
                    Relation::Lost
                }
                None if is_later => Relation::Ahead,
                _ => Relation::Included,
            },
            _ => Relation::Lost,
        }
    }

    /// Returns whether a lost position in `leadership` shows a rollback that has not been recorded. See
    /// [`LineageCommand::RecordRollback`].
    pub fn is_new_evidence(&self, leadership: Option<u64>) -> bool {
        let Some(leadership) = leadership else { return self.alarm().is_none() };
        let own = self.position().map_or(0, |position| position.leadership);
        !self.precedes_rollback(leadership) && leadership <= own.saturating_add(EVIDENCE_AHEAD_MAX)
    }

    /// Returns whether a rollback was recorded after the leadership with this number began.
    pub fn precedes_rollback(&self, leadership: u64) -> bool {
        self.rollback().is_some_and(|last| leadership < last.leadership)
    }

    /// Returns the last recorded rollback.
    pub fn rollback(&self) -> Option<&Rollback> {
        self.past.rollback.as_ref()
    }

    /// Returns the last recorded rollback, until an operator clears its alarm.
    pub fn alarm(&self) -> Option<&Rollback> {
        self.rollback().filter(|rollback| !rollback.is_cleared)
    }

    /// Returns whether the catalog was recovered from that of the cluster `cluster_id`, directly or not.
    pub fn descends_from(&self, cluster_id: &str) -> bool {
        self.past.ancestors.iter().any(|ancestor| ancestor == cluster_id)
    }

    /// Returns what a snapshot stores, or `None` if the lineage is empty.
    pub(crate) fn parts(&self) -> Option<(Arc<Past>, u64)> {
        (self.past_hash != 0).then(|| (self.past.clone(), self.proposals))
    }

    pub(crate) fn from_parts(past: Arc<Past>, proposals: u64) -> Lineage {
        Lineage { past_hash: item_hash(tag::LINEAGE, &*past) | 1, past, proposals }
    }

    /// Returns this part of the catalog hash, which is 0 while the lineage is empty.
    pub(crate) fn hash(&self) -> u64 {
        if self.past_hash == 0 { 0 } else { chain(&[self.past_hash, self.proposals]) }
    }

    /// Counts a proposal that has just been executed.
    pub(crate) fn count(&mut self, term: u64, command: &Command, cause: &Provenance) {
        if self.past.leaderships.last().is_none_or(|last| last.term < term) {
            self.begin(term, 1, chain(&[cause.at_ms, command_digest(command, None)]));
        }
        self.proposals += 1;
    }

    /// Starts the leadership that is `step` after the last, and returns its number. Its id depends on all earlier ones,
    /// so two histories never meet again.
    fn begin(&mut self, term: u64, step: u64, random: u64) -> u64 {
        let (number, id) = self.past.leaderships.last().map_or((0, 0), |last| (last.number, last.id));
        let next =
            Leadership { number: number + step, id: chain(&[id, term, random]), term, start: self.proposals };
        self.change(|past| push_bounded(&mut past.leaderships, next, LEADERSHIPS_MAX));
        next.number
    }

    fn change(&mut self, change: impl FnOnce(&mut Past)) {
        change(Arc::make_mut(&mut self.past));
        *self = Lineage::from_parts(self.past.clone(), self.proposals);
    }
}

impl Catalog {
    /// Returns the catalog's history.
    pub fn lineage(&self) -> &Lineage {
        &self.lineage
    }

    /// Records that the catalog is being recovered from the cluster `cluster_id`, whose clients may follow it.
    pub fn descend_from(&mut self, cluster_id: &str) {
        self.lineage.change(|past| push_bounded(&mut past.ancestors, cluster_id.to_owned(), ANCESTORS_MAX));
    }

    pub(crate) fn execute_lineage(
        &mut self,
        term: u64,
        command: &LineageCommand,
    ) -> (Outcome, Option<KeyBatch>) {
        let (changed, batch) = match command {
            _ if !self.follows(Rule::Lineage) => (false, None),
            LineageCommand::Begin { random } => {
                self.lineage.begin(term, 1, *random);
                (true, None)
            }
            LineageCommand::RecordRollback { leadership, witness, now_us }
                if self.lineage.is_new_evidence(*leadership) =>
            {
                (true, self.record_rollback(term, witness, *now_us))
            }
            LineageCommand::ClearAlarm if self.lineage.alarm().is_some() => {
                self.lineage.change(|past| past.rollback.iter_mut().for_each(|it| it.is_cleared = true));
                (true, None)
            }
            LineageCommand::RecordRollback { .. } | LineageCommand::ClearAlarm => (false, None),
        };
        (Outcome::Lineage { changed }, batch)
    }

    /// Does what a recovery does. Clients that know no history positions then get a reset too, because every revision
    /// that they can hold is compacted.
    fn record_rollback(&mut self, term: u64, witness: &str, now_us: u64) -> Option<KeyBatch> {
        self.skip_to(self.revision.saturating_add(REVISION_GAP));
        let fence = now_us.max(self.keys.revision().saturating_add(REVISION_GAP));
        let batch = if failpoints::is(Bug::RollbackKeepsFences) {
            None
        } else {
            self.recover_keys_waiting(fence, LOCK_WAIT_MIN_MS)
        };
        let rollback = Rollback {
            witness: witness.to_owned(),
            is_cleared: false,
            revision: self.revision,
            key_revision: self.keys.revision(),
            leadership: self.lineage.begin(term, LEADERSHIP_GAP, now_us),
        };
        self.lineage.change(|past| past.rollback = Some(rollback));
        batch
    }
}

/// Appends `item`, and drops the oldest if there are more than `max`.
fn push_bounded<T>(items: &mut Vec<T>, item: T, max: usize) {
    items.push(item);
    items.drain(..items.len().saturating_sub(max));
}
