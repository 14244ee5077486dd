//! Deduplicates retries by storing the latest outcomes of each client that sends sequence numbers.
//!
//! A retry with the same sequence number returns the original outcome. Both the clients and the outcomes per client are
//! bounded. A retry whose outcome was evicted is rejected. A client that was evicted is treated as new: see
//! [`CLIENTS_MAX`].

use std::{
    borrow::Cow,
    collections::{BTreeSet, VecDeque},
};

use compact_str::{CompactString, format_compact};

use super::{
    cow_map::CowMap,
    hash::{self, SpecHash, chain, name_hash, tag},
    types::{Origin, Outcome, Refusal},
};

/// Maximum number of client sessions. The least recently used is evicted first.
///
/// With thousands of clients writing per second, a session can be evicted before a retry arrives, and the retry is then
/// applied again. A conditional write can thus fail although its first attempt succeeded, and the client must read the
/// record to find out. A repeated deregistration cannot remove a later incarnation if it includes `reg_rev`, as flux's
/// `Registration` does.
pub const CLIENTS_MAX: usize = 1_024;

/// Maximum outcomes stored per client, and therefore the maximum number of its writes in flight.
pub const OUTCOMES_MAX: usize = 32;

/// Qualifies the client id with the authenticated identity, so that no caller can read or evict the outcomes in another
/// identity's session by using its client id. An identity never contains the separator.
pub fn scoped<'a>(origin: &'a Origin, identity: &str) -> Cow<'a, Origin> {
    match identity {
        "" => Cow::Borrowed(origin),
        _ => Cow::Owned(Origin { client: format_compact!("{identity}\0{}", origin.client), seq: origin.seq }),
    }
}

/// The sessions of all clients.
#[derive(Clone, Debug, Default)]
pub struct Sessions {
    clients: CowMap<CompactString, Session>,
    /// Eviction order: one (revision, client) entry per client. Ties are broken by name, so every node evicts the same
    /// client. The revision is a lower bound of the last use: a write does not move the entry, and eviction corrects it.
    by_use: BTreeSet<(u64, CompactString)>,
    /// Wrapping sum of the hashes of clients and outcomes, maintained incrementally.
    hash: u64,
}

/// Ignores `by_use`, whose lower bounds differ after a restore without changing the eviction order.
impl PartialEq for Sessions {
    fn eq(&self, other: &Sessions) -> bool {
        (&self.clients, self.hash) == (&other.clients, other.hash)
    }
}

impl Eq for Sessions {}

/// The deduplication state of one client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    /// The revisions that the catalog and the key store had taken at the client's last write.
    pub used: u64,
    /// The highest evicted sequence number, or 0 if none was evicted.
    pub forgotten: u64,
    /// Outcomes in the order of their sequence numbers, which are all greater than `forgotten`.
    pub outcomes: VecDeque<(u64, Done)>,
    /// The hash of the client's name.
    name: u64,
}

/// A command that was applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Done {
    /// The command's digest, which detects a reused sequence number.
    pub digest: u64,
    /// The command's outcome.
    pub outcome: Outcome,
    /// The hash of the digest and the outcome.
    hash: u64,
}

impl Done {
    /// Creates an entry. `spec` is the hash of the command's spec, if already computed.
    pub fn new(digest: u64, outcome: Outcome, spec: Option<SpecHash>) -> Done {
        let hash = chain(&[digest, hash::outcome_hash(&outcome, spec)]);
        Done { digest, outcome, hash }
    }
}

impl Sessions {
    /// Returns the outcome for a repeated or stale command, or `None` if the command must be applied.
    pub fn recall(&self, origin: &Origin, digest: u64) -> Option<Outcome> {
        let session = self.clients.get(origin.client.as_str())?;
        if let Ok(index) = session.find(origin.seq) {
            let (_, done) = &session.outcomes[index];
            let same = done.digest == digest;
            return Some(if same { done.outcome.clone() } else { Outcome::Refused(Refusal::SequenceReused) });
        }
        (origin.seq <= session.forgotten).then_some(Outcome::Refused(Refusal::StaleSequence))
    }

    /// Stores the outcome of a command that [`Sessions::recall`] did not find. `revision` becomes [`Session::used`].
    pub fn remember(&mut self, origin: &Origin, revision: u64, done: Done) {
        let Origin { client, seq } = origin;
        let session = match self.clients.get_mut(client) {
            Some(session) => session,
            None => self.insert(client.clone(), revision, 0),
        };
        let mut change = outcome_hash(session.name, *seq, &done).wrapping_sub(session.head_hash());
        session.used = revision;
        let (Ok(index) | Err(index)) = session.find(*seq);
        if session.outcomes.len() == OUTCOMES_MAX {
            // Doubling the capacity for one more outcome would waste half of it.
            session.outcomes.reserve_exact(1);
        }
        session.outcomes.insert(index, (*seq, done));
        if session.outcomes.len() > OUTCOMES_MAX
            && let Some((seq, done)) = session.outcomes.pop_front()
        {
            change = change.wrapping_sub(outcome_hash(session.name, seq, &done));
            session.forgotten = seq;
        }
        change = change.wrapping_add(session.head_hash());
        self.hash = self.hash.wrapping_add(change);
        if self.clients.len() > CLIENTS_MAX {
            self.evict();
        }
    }

    /// Iterates over the sessions in client name order.
    pub fn iter(&self) -> impl Iterator<Item = (&CompactString, &Session)> {
        self.clients.iter()
    }

    /// Adds a session without outcomes, unless it already exists. Returns the client's session.
    pub fn insert(&mut self, client: CompactString, used: u64, forgotten: u64) -> &mut Session {
        self.clients.get_or_insert_with(&client, || {
            let session = Session { used, forgotten, outcomes: VecDeque::new(), name: name_hash(&client) };
            self.hash = self.hash.wrapping_add(session.head_hash());
            self.by_use.insert((used, client.clone()));
            session
        })
    }

    /// Restores an outcome, unless it already exists or its session is missing.
    pub fn insert_outcome(&mut self, client: &str, seq: u64, done: Done) {
        let Some(session) = self.clients.get_mut(client) else { return };
        if let Err(index) = session.find(seq) {
            self.hash = self.hash.wrapping_add(outcome_hash(session.name, seq, &done));
            session.outcomes.insert(index, (seq, done));
        }
    }

    /// Returns this part of the catalog hash.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// Removes the least recently used session.
    fn evict(&mut self) {
        while let Some((queued, client)) = self.by_use.pop_first() {
            let session = self.clients.get(&client).expect("every client in `by_use` has a session");
            if session.used > queued {
                self.by_use.insert((session.used, client));
                continue;
            }
            let outcomes = session.outcomes.iter().map(|(seq, done)| outcome_hash(session.name, *seq, done));
            self.hash = self.hash.wrapping_sub(outcomes.fold(session.head_hash(), u64::wrapping_add));
            self.clients.remove(&client);
            return;
        }
    }
}

impl Session {
    /// Returns the index of the outcome of `seq`. The error is the index at which it would be inserted.
    fn find(&self, seq: u64) -> Result<usize, usize> {
        match self.outcomes.back() {
            Some((last, _)) if seq <= *last => self.outcomes.binary_search_by_key(&seq, |(seq, _)| *seq),
            _ => Err(self.outcomes.len()),
        }
    }

    /// Hashes the session without its outcomes.
    fn head_hash(&self) -> u64 {
        chain(&[tag::CLIENT, self.name, self.used, self.forgotten])
    }
}

fn outcome_hash(name: u64, seq: u64, done: &Done) -> u64 {
    chain(&[tag::OUTCOME, name, seq, done.hash])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(sessions: &mut Sessions, client: &str, seq: u64, revision: u64) {
        let done = Done::new(seq, Outcome::Joined, None);
        sessions.remember(&Origin { client: client.into(), seq }, revision, done);
    }

    #[test]
    fn eviction_follows_the_last_use_and_then_the_name() {
        let mut sessions = Sessions::default();
        let name = |number: usize| format!("c{number:04}");
        (0..CLIENTS_MAX).rev().for_each(|number| write(&mut sessions, &name(number), 1, 1));
        write(&mut sessions, &name(0), 2, 2);
        write(&mut sessions, &name(2), 2, 2);
        write(&mut sessions, "new-1", 1, 3);
        write(&mut sessions, "new-2", 1, 3);
        let first: Vec<_> = sessions.iter().take(3).map(|(client, _)| client.as_str()).collect();
        assert_eq!(first, ["c0000", "c0002", "c0004"]);
    }

    #[test]
    fn lowest_sequence_number_is_evicted_whatever_the_order_of_arrival() {
        let mut sessions = Sessions::default();
        (1..=OUTCOMES_MAX as u64 + 1).rev().for_each(|seq| write(&mut sessions, "c", seq, 1));
        let recall = |seq| sessions.recall(&Origin { client: "c".into(), seq }, seq);
        assert_eq!(recall(1), Some(Outcome::Refused(Refusal::StaleSequence)));
        assert!((2..=OUTCOMES_MAX as u64 + 1).all(|seq| recall(seq) == Some(Outcome::Joined)));
        assert_eq!(recall(OUTCOMES_MAX as u64 + 2), None);
    }
}
