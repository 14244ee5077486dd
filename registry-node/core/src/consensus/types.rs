//! The openraft type configuration. openraft's types are not exposed outside the `consensus` module.

use std::{
    fmt, io,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use openraft::RaftMetrics;
use registry_catalog::{Catalog, Effect, Invalid, Proposal, check_address, check_label};
use registry_storage::{SnapshotHandle, Store};

use super::runtime::Runtime;
use crate::config::Config;

/// This node's view of the current leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaderState {
    /// This node.
    Here {
        /// Its term.
        term: u64,
    },
    /// Another member.
    Elsewhere {
        /// Its id.
        id: u64,
        /// Its addresses.
        address: Address,
    },
    /// No leader is known.
    Nowhere,
}

/// A proposal with its encoding for the disk and the network, which is computed once.
#[derive(Debug, Clone)]
pub struct EncodedProposal {
    /// The decoded proposal.
    pub proposal: Proposal,
    /// The proposal encoded in an envelope.
    pub bytes: Bytes,
}

/// The proposals of one log entry, applied in order. Caches the encoded entry, which the log and all followers share.
/// Cheap to clone.
#[derive(Clone)]
pub struct Batch(Arc<Shared>);

struct Shared {
    proposals: Box<[EncodedProposal]>,
    /// The log id and encoded entry, set on first use.
    entry: OnceLock<(LogId, Bytes)>,
}

impl Batch {
    /// Creates a batch that is not encoded yet.
    pub fn new(proposals: impl Into<Box<[EncodedProposal]>>) -> Self {
        Self(Arc::new(Shared { proposals: proposals.into(), entry: OnceLock::new() }))
    }

    /// Returns the proposals in order.
    pub fn proposals(&self) -> &[EncodedProposal] {
        &self.0.proposals
    }

    /// Returns the encoded entry for `id`. Calls `encode` if it is not cached.
    pub fn entry_bytes(&self, id: LogId, encode: impl Fn() -> Bytes) -> Bytes {
        let (known, bytes) = self.0.entry.get_or_init(|| (id, encode()));
        if *known == id { bytes.clone() } else { encode() }
    }
}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Batch").field(&self.proposals()).finish()
    }
}

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} proposals", self.proposals().len())
    }
}

/// A member's name and full URLs. Replicated with the membership.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Address {
    /// The display name.
    pub name: String,
    /// For other nodes.
    pub peer: String,
    /// For gRPC clients.
    pub grpc: String,
    /// For REST clients.
    pub rest: String,
}

impl Address {
    /// Returns the advertised addresses in `config`.
    pub(super) fn of(config: &Config) -> Self {
        let at = &config.advertise;
        let (peer, grpc, rest) = (at.peer.clone(), at.grpc.clone(), at.rest.clone());
        Self { name: config.name.clone(), peer, grpc, rest }
    }

    /// Validates the fields and reports the first invalid one by its API name. Lengths are limited because one log
    /// entry must hold the addresses of all members.
    pub fn validate(&self) -> Result<(), Invalid> {
        check_label("name", &self.name)?;
        check_address("peer", &self.peer)?;
        check_address("grpc", &self.grpc)?;
        check_address("rest", &self.rest)
    }
}

openraft::declare_raft_types!(
    /// The Raft types: requests are batches and responses are effects. Leader ids are (term, node), which breaks ties.
    pub Types:
        D = Batch,
        R = Vec<Effect>,
        Node = Address,
        AsyncRuntime = Runtime,
);

pub type LeaderId = openraft::type_config::alias::LeaderIdOf<Types>;
pub type LogId = openraft::type_config::alias::LogIdOf<Types>;
pub type Vote = openraft::type_config::alias::VoteOf<Types>;
pub type Entry = openraft::type_config::alias::EntryOf<Types>;
pub type Membership = openraft::Membership<u64, Address>;
pub type StoredMembership = openraft::type_config::alias::StoredMembershipOf<Types>;
pub type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<Types>;
/// A snapshot's encoded chunks, as stored and sent.
pub type Chunks = Vec<Bytes>;
pub type Snapshot = openraft::type_config::alias::SnapshotOf<Types, Payload>;

/// The snapshot data type for openraft.
pub enum Payload {
    /// A local snapshot on disk. Its chunks are read lazily, because openraft requests the snapshot between applying
    /// two entries, and again after every failed transfer.
    Stored(Store, SnapshotHandle),
    /// A snapshot received from a leader. It is encoded again for the disk, because keeping its chunks would double
    /// the memory.
    Received(Box<Catalog>),
}

impl Payload {
    /// Returns the total size of the chunks.
    pub fn bytes(&self) -> u64 {
        match self {
            Self::Stored(_, kept) => kept.bytes,
            Self::Received(catalog) => catalog.chunks().map(|chunk| chunk.len() as u64).sum(),
        }
    }

    /// Returns the chunks, or `None` if a newer snapshot has replaced this one.
    pub async fn chunks(self) -> io::Result<Option<Chunks>> {
        match self {
            Self::Stored(store, kept) => store.load_snapshot(&kept).await,
            Self::Received(catalog) => Ok(Some(catalog.chunks().map(Bytes::from).collect())),
        }
    }
}

/// Returns the time since a quorum last acknowledged this leader, or `None` if none has yet.
pub fn quorum_silence(metrics: &RaftMetrics<Types>) -> Option<Duration> {
    if metrics.membership_config.voter_ids().eq([metrics.id]) {
        return Some(Duration::ZERO); // it is a quorum by itself
    }
    metrics.last_quorum_acked.map(|at| openraft::Instant::elapsed(&at.into_inner()))
}
