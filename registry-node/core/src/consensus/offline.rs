//! Offline access to a stopped node's store: decodes its identity and log, rebuilds its catalog, and writes the store
//! of a new cluster from one surviving node's data.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
    sync::Arc,
};

use bytes::Bytes;
use openraft::{EntryPayload, vote::RaftLeaderId};
use registry_catalog::{Applied, Catalog, Proposal};
use registry_storage::{self as storage, Corruption, Inspection, Purged, Slot, Snapshot, Store};

use super::{
    codec::{self, Identity},
    types::{Address, LeaderId, LogId, Membership, SnapshotMeta, StoredMembership, Vote},
};
use crate::metrics::Metrics;

/// The id of a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryId {
    /// The term of the leader that created the entry.
    pub term: u64,
    /// The id of that leader.
    pub leader: u64,
    /// The log index.
    pub index: u64,
}

/// A member as recorded in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The node id.
    pub id: u64,
    /// Whether the member is a voter, as opposed to a learner.
    pub voter: bool,
    /// The member's name and URLs.
    pub address: Address,
}

/// The payload of a log entry.
#[derive(Debug)]
pub enum Content {
    /// The first entry of a leader's term.
    Blank,
    /// A new membership.
    Members(Vec<Peer>),
    /// Commands, each with its result if the preceding catalog state is known.
    Commands(Vec<(Proposal, Option<Applied>)>),
}

/// An entry of the log.
#[derive(Debug)]
pub struct LogEntry {
    /// The entry's term, leader and index.
    pub entry_id: EntryId,
    /// The decoded payload.
    pub content: Content,
}

/// The node's most recent vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastVote {
    /// The term.
    pub term: u64,
    /// The node that received the vote.
    pub node: u64,
    /// Whether that node is known to have become the leader.
    pub elected: bool,
}

/// A summary of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotOutline {
    /// The last log entry that the snapshot covers.
    pub last: EntryId,
    /// The catalog's revision.
    pub revision: u64,
    /// The number of instances.
    pub instances: usize,
    /// The total size in bytes.
    pub bytes: usize,
    /// The number of chunks.
    pub chunks: usize,
}

/// The decodable contents of a store, and the problems found in it.
#[derive(Debug, Default)]
pub struct StoreReport {
    /// The cluster and node that the store belongs to.
    pub identity: Option<Identity>,
    /// The last vote.
    pub vote: Option<LastVote>,
    /// The last entry recorded as committed. Later entries may also be committed.
    pub committed: Option<EntryId>,
    /// The last entry purged from the log.
    pub purged: Option<EntryId>,
    /// The newest snapshot.
    pub snapshot: Option<SnapshotOutline>,
    /// All intact entries, in order.
    pub log: Vec<LogEntry>,
    /// The newest membership, committed or not.
    pub members: Vec<Peer>,
    /// The last entry reachable without a gap, and the catalog after it. `None` if there is no state to replay from.
    pub catalog: Option<(Option<EntryId>, Catalog)>,
    /// All entries below this index were recorded as durable.
    pub promised: Option<u64>,
    /// All corruption found in the store and its contents.
    pub corruptions: Vec<Corruption>,
    /// Findings that are not errors.
    pub notes: Vec<Corruption>,
}

impl StoreReport {
    /// Decodes and cross-checks the result of an inspection.
    pub fn of(inspection: Inspection) -> Self {
        let Inspection { corruptions, notes, promised, .. } = inspection;
        let mut reading = Self { corruptions, notes, promised, ..Self::default() };
        reading.identity = reading.decoded("sled/meta identity", inspection.identity, codec::decode_identity);
        let vote = reading.decoded("sled/meta vote", inspection.vote, codec::decode_vote);
        reading.vote = vote.map(|vote| LastVote {
            term: vote.leader_id.term,
            node: vote.leader_id.node_id,
            elected: vote.committed,
        });
        let committed = reading.decoded("sled/meta committed", inspection.committed, codec::decode_log_id);
        reading.committed = committed.as_ref().map(EntryId::from);
        let purged_id = inspection.purged.map(|purged| purged.log_id);
        let purged = reading.decoded("sled/meta purged", purged_id, codec::decode_log_id);
        reading.purged = purged.as_ref().map(EntryId::from);
        if let Some(snapshot) = inspection.snapshot {
            reading.take_snapshot(&snapshot);
        } else if reading.purged.is_none() {
            reading.catalog = Some((None, Catalog::default()));
        }
        for (index, bytes) in inspection.entries {
            reading.take_entry(index, &bytes);
        }
        reading.compare();
        reading
    }

    /// Returns the last entry in the log or the snapshot.
    pub fn last(&self) -> Option<EntryId> {
        let logged = self.log.last().map(|entry| entry.entry_id);
        logged.max_by_index(self.snapshot.map(|snapshot| snapshot.last)).max_by_index(self.purged)
    }

    /// Returns the last entry that is certainly committed: it is recorded as committed, or is in the snapshot.
    pub fn certain(&self) -> Option<EntryId> {
        self.committed.max_by_index(self.snapshot.map(|snapshot| snapshot.last))
    }

    fn decoded<T>(
        &mut self,
        location: &str,
        bytes: Option<Vec<u8>>,
        decode: impl Fn(&[u8]) -> Result<T, registry_envelope::Error>,
    ) -> Option<T> {
        match bytes.map(|bytes| decode(&bytes)).transpose() {
            Ok(value) => value,
            Err(error) => {
                self.add_corruption(location, error.to_string());
                None
            }
        }
    }

    fn add_corruption(&mut self, location: impl Into<String>, what: impl Into<String>) {
        self.corruptions.push(Corruption { location: location.into(), what: what.into() });
    }

    fn take_snapshot(&mut self, snapshot: &Snapshot) {
        let location = format!("sled/snapshot up to entry {}", snapshot.index);
        let meta = match codec::decode_snapshot_meta(&snapshot.meta) {
            Ok(meta) => meta,
            Err(error) => return self.add_corruption(location, format!("invalid metadata: {error}")),
        };
        self.members = peers(meta.last_membership.membership());
        let catalog = match Catalog::from_chunks(&snapshot.chunks) {
            Ok(catalog) => catalog,
            Err(error) => return self.add_corruption(location, error.to_string()),
        };
        let Some(last) = meta.last_log_id.as_ref().map(EntryId::from) else {
            return self.add_corruption(location, "the snapshot has no last log id");
        };
        self.snapshot = Some(SnapshotOutline {
            last,
            revision: catalog.revision(),
            instances: catalog.len(),
            bytes: snapshot.chunks.iter().map(Bytes::len).sum(),
            chunks: snapshot.chunks.len(),
        });
        self.catalog = Some((Some(last), catalog));
    }

    fn take_entry(&mut self, index: u64, bytes: &Bytes) {
        let location = format!("sled/log entry {index}");
        let entry = match codec::decode_entry(bytes) {
            Ok(entry) if entry.log_id.index == index => entry,
            Ok(entry) => {
                return self.add_corruption(
                    location,
                    format!("the stored entry has the wrong index {}", entry.log_id.index),
                );
            }
            Err(error) => return self.add_corruption(location, error.to_string()),
        };
        let entry_id = EntryId::from(&entry.log_id);
        if self.log.last().is_some_and(|last| last.entry_id.term > entry_id.term) {
            self.add_corruption(location, "the entry's term is lower than that of the previous entry");
        }
        // Apply the entry only if there is no gap before it.
        let follows = self.catalog.as_ref().is_some_and(|(at, _)| at.map_or(0, |at| at.index + 1) == index);
        let content = match entry.payload {
            EntryPayload::Blank => Content::Blank,
            EntryPayload::Membership(membership) => {
                let members = peers(&membership);
                self.members.clone_from(&members);
                Content::Members(members)
            }
            EntryPayload::Normal(batch) => {
                let catalog = self.catalog.as_mut().filter(|_| follows);
                let mut apply =
                    catalog.map(|(_, catalog)| |proposal: &Proposal| catalog.apply(entry_id.term, proposal));
                let commands = batch.proposals().iter().map(|encoded| {
                    let applied = apply.as_mut().map(|apply| apply(&encoded.proposal));
                    (encoded.proposal.clone(), applied)
                });
                Content::Commands(commands.collect())
            }
        };
        if let Some((at, _)) = self.catalog.as_mut().filter(|_| follows) {
            *at = Some(entry_id);
        }
        self.log.push(LogEntry { entry_id, content });
    }

    /// Checks that the log, snapshot and metadata are consistent with each other.
    fn compare(&mut self) {
        let last = self.last().map(|entry_id| entry_id.index);
        if let Some(committed) =
            self.committed.filter(|committed| last.is_none_or(|last| last < committed.index))
        {
            let what =
                format!("entries up to {} were committed, but the log ends at {last:?}", committed.index);
            self.add_corruption("sled/meta committed", what);
        }
        let reach = self.snapshot.map(|snapshot| snapshot.last.index);
        if let Some(purged) = self.purged.filter(|purged| reach.is_none_or(|reach| reach < purged.index)) {
            let what =
                format!("the log is purged up to {}, but the snapshot ends at {reach:?}", purged.index);
            self.add_corruption("sled/meta purged", what);
        }
        if self.identity.is_none() && (self.vote.is_some() || last.is_some()) {
            self.add_corruption("sled/meta identity", "the node identity is missing");
        }
    }
}

trait Later {
    fn max_by_index(self, other: Self) -> Self;
}

impl Later for Option<EntryId> {
    fn max_by_index(self, other: Self) -> Self {
        [self, other].into_iter().flatten().max_by_key(|entry_id| entry_id.index)
    }
}

impl From<&LogId> for EntryId {
    fn from(id: &LogId) -> Self {
        Self { term: id.leader_id.term, leader: id.leader_id.node_id, index: id.index }
    }
}

fn peers(membership: &Membership) -> Vec<Peer> {
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    let peer = |(id, address): (&u64, &Address)| Peer {
        id: *id,
        voter: voters.contains(id),
        address: address.clone(),
    };
    membership.nodes().map(peer).collect()
}

/// The initial state for [`force_new_cluster`].
#[derive(Debug, Clone)]
pub struct NewCluster {
    /// The ids of the new cluster and of its only node.
    pub identity: Identity,
    /// The addresses of that node.
    pub address: Address,
    /// The last entry applied to `catalog`. The new log starts after it.
    pub last: EntryId,
    /// A term higher than any in the old cluster.
    pub term: u64,
    /// The recovered catalog.
    pub catalog: Catalog,
    /// The log store of the new directory.
    pub log_store: storage::StoreKind,
}

/// Writes the store of a single-node cluster into the empty directory `dir`. On return, the store is durable and
/// closed.
pub fn force_new_cluster(dir: &Path, beginning: &NewCluster) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (store, _) =
        Store::open_as(dir, Some(beginning.log_store), &super::verify, Arc::new(Metrics::new()), |_| ())
            .map_err(|error| io::Error::other(format!("{error}")))?;
    runtime.block_on(async {
        let NewCluster { identity, address, last, term, catalog, .. } = beginning;
        let id = identity.node_id;
        let last_id = LogId { leader_id: LeaderId::new(last.term, last.leader), index: last.index };
        let nodes: BTreeMap<u64, Address> = [(id, address.clone())].into();
        let membership = Membership::new(vec![BTreeSet::from([id])], nodes).map_err(io::Error::other)?;
        let last_membership = StoredMembership::new(Some(last_id), membership);
        let meta = SnapshotMeta { last_log_id: Some(last_id), last_membership };
        let chunks = catalog.to_chunks().into_iter().map(Bytes::from).collect();
        let meta = codec::encode_snapshot_meta(&meta);
        store.put(Slot::Identity, codec::encode_identity(identity)).await?;
        store.save_snapshot(Snapshot { index: last.index, meta, chunks }).await?;
        store.purge(Purged { index: last.index, log_id: codec::encode_log_id(&last_id) }).await?;
        store.put(Slot::Committed, codec::encode_log_id(&last_id)).await?;
        let vote = Vote { leader_id: LeaderId::new(*term, id), committed: false };
        store.put(Slot::Vote, codec::encode_vote(&vote)).await
    })?;
    drop(store);
    storage::await_release(dir)
}
