//! Deduplicates retries by storing the latest outcomes of each client that sends sequence numbers.
//!
//! A retry with the same sequence number returns the original outcome. Both the clients and the outcomes per client are
//! bounded. A retry whose outcome was evicted is rejected. A client that was evicted is treated as new: see
//! [`CLIENTS_MAX`].

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
};

use compact_str::{CompactString, format_compact};

use super::{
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
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sessions {
    clients: BTreeMap<CompactString, Session>,
    /// Eviction order: one (last use, client) entry per client. Ties are broken by name, so every node evicts the same
    /// client.
    by_use: BTreeSet<(u64, CompactString)>,
    /// Wrapping sum of the hashes of clients and outcomes, maintained incrementally.
    hash: u64,
}

/// The deduplication state of one client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Session {
    /// The catalog revision at the client's last write.
    pub used: u64,
    /// The highest evicted sequence number, or 0 if none was evicted.
    pub forgotten: u64,
    /// Outcomes by sequence number, all greater than `forgotten`.
    pub outcomes: BTreeMap<u64, Done>,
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
        if let Some(done) = session.outcomes.get(&origin.seq) {
            let same = done.digest == digest;
            return Some(if same { done.outcome.clone() } else { Outcome::Refused(Refusal::SequenceReused) });
        }
        (origin.seq <= session.forgotten).then_some(Outcome::Refused(Refusal::StaleSequence))
    }

    /// Stores the outcome of a command that [`Sessions::recall`] did not find. `revision` is the current catalog
    /// revision.
    pub fn remember(&mut self, origin: &Origin, revision: u64, done: Done) {
        let Origin { client, seq } = origin;
        let name = name_hash(client);
        let session = self.clients.entry(client.clone()).or_default();
        // A new session is not yet in the eviction order or the hash.
        if self.by_use.remove(&(session.used, client.clone())) {
            self.hash = self.hash.wrapping_sub(session.head_hash(name));
        }
        self.by_use.insert((revision, client.clone()));
        session.used = revision;
        self.hash = self.hash.wrapping_add(outcome_hash(name, *seq, &done));
        session.outcomes.insert(*seq, done);
        if session.outcomes.len() > OUTCOMES_MAX
            && let Some((seq, done)) = session.outcomes.pop_first()
        {
            self.hash = self.hash.wrapping_sub(outcome_hash(name, seq, &done));
            session.forgotten = seq;
        }
        self.hash = self.hash.wrapping_add(session.head_hash(name));
        if self.clients.len() > CLIENTS_MAX {
            self.evict();
        }
    }

    /// Iterates over the sessions in client name order.
    pub fn iter(&self) -> impl Iterator<Item = (&CompactString, &Session)> {
        self.clients.iter()
    }

    /// Restores a session without its outcomes, unless it already exists.
    pub fn insert(&mut self, client: CompactString, used: u64, forgotten: u64) {
        if let Entry::Vacant(new) = self.clients.entry(client) {
            let session = Session { used, forgotten, outcomes: BTreeMap::new() };
            self.hash = self.hash.wrapping_add(session.head_hash(name_hash(new.key())));
            self.by_use.insert((used, new.key().clone()));
            new.insert(session);
        }
    }

    /// Restores an outcome, unless it already exists or its session is missing.
    pub fn insert_outcome(&mut self, client: &str, seq: u64, done: Done) {
        let Some(session) = self.clients.get_mut(client) else { return };
        if let Entry::Vacant(new) = session.outcomes.entry(seq) {
            self.hash = self.hash.wrapping_add(outcome_hash(name_hash(client), seq, &done));
            new.insert(done);
        }
    }

    /// Returns this part of the catalog hash.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    fn evict(&mut self) {
        let Some((_, client)) = self.by_use.pop_first() else { return };
        if let Some(session) = self.clients.remove(&client) {
            let name = name_hash(&client);
            self.hash = self.hash.wrapping_sub(session.head_hash(name));
            for (seq, done) in &session.outcomes {
                self.hash = self.hash.wrapping_sub(outcome_hash(name, *seq, done));
            }
        }
    }
}

impl Session {
    /// Hashes the session without its outcomes.
    fn head_hash(&self, name: u64) -> u64 {
        chain(&[tag::CLIENT, name, self.used, self.forgotten])
    }
}

fn outcome_hash(name: u64, seq: u64, done: &Done) -> u64 {
    chain(&[tag::OUTCOME, name, seq, done.hash])
}
