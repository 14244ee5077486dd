//! openraft's types filled in with ours, and nothing of it outside this folder.

use std::{
    fmt, io,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use registry_catalog::{Catalog, Effect, Invalid, Proposal, check_address, check_label};
use registry_storage::{SnapshotHandle, Store};

use super::runtime::Runtime;
use crate::config::Config;

/// Who leads, as far as this node knows.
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
        /// Where it is.
        address: Address,
    },
    /// Nobody known.
    Nowhere,
}

/// A proposal and the bytes it has on disk and between nodes; encoded once.
#[derive(Debug, Clone)]
pub struct EncodedProposal {
    /// What is proposed.
    pub proposal: Proposal,
    /// In its envelope.
    pub bytes: Bytes,
}

/// The proposals of one log entry, applied in order, and the entry as it lies on disk and travels: the log and each
/// follower get the same bytes. Cheap to clone.
#[derive(Clone)]
pub struct Batch(Arc<Shared>);

struct Shared {
    proposals: Box<[EncodedProposal]>,
    /// The entry in its envelope, and which one it is; unknown until somebody needs it.
    entry: OnceLock<(LogId, Bytes)>,
}

impl Batch {
    /// The proposals of an entry that nobody has encoded yet.
    pub fn new(proposals: impl Into<Box<[EncodedProposal]>>) -> Self {
        Self(Arc::new(Shared { proposals: proposals.into(), entry: OnceLock::new() }))
    }

    /// What is proposed, in order.
    pub fn proposals(&self) -> &[EncodedProposal] {
        &self.0.proposals
    }

    /// The bytes of the entry of this id, which `encode` makes if they are not known.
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

/// Where a member is reached; full URLs. Replicated with the membership.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Address {
    /// For people.
    pub name: String,
    /// For other nodes.
    pub peer: String,
    /// For gRPC clients.
    pub grpc: String,
    /// For REST clients.
    pub rest: String,
}

impl Address {
    /// Where a node wants to be reached.
    pub(super) fn of(config: &Config) -> Self {
        let at = &config.advertise;
        let (peer, grpc, rest) = (at.peer.clone(), at.grpc.clone(), at.rest.clone());
        Self { name: config.name.clone(), peer, grpc, rest }
    }

    /// Checks what is said of a member: the first wrong field, by its name in the API. An entry of the log has to hold
    /// the texts of all members.
    pub fn validate(&self) -> Result<(), Invalid> {
        check_label("name", &self.name)?;
        check_address("peer", &self.peer)?;
        check_address("grpc", &self.grpc)?;
        check_address("rest", &self.rest)
    }
}

openraft::declare_raft_types!(
    /// Our Raft: batches in, effects out. Leader ids are (term, node), so that a tie between candidates breaks.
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
/// A snapshot's chunks, as they lie on disk and travel.
pub type Chunks = Vec<Bytes>;
pub type Snapshot = openraft::type_config::alias::SnapshotOf<Types, Payload>;

/// What openraft hands around as a snapshot's data.
pub enum Payload {
    /// What this node has saved, still on its disk: openraft asks for it between two entries that it applies, and again
    /// whenever a peer has not taken it. Only who needs the chunks reads them.
    Stored(Store, SnapshotHandle),
    /// What a leader has sent, and the catalog that it holds.
    Received(Catalog, Chunks),
}

impl Payload {
    /// Bytes of all chunks together.
    pub fn bytes(&self) -> u64 {
        match self {
            Self::Stored(_, kept) => kept.bytes,
            Self::Received(_, chunks) => chunks.iter().map(|chunk| chunk.len() as u64).sum(),
        }
    }

    /// The chunks; none if a newer snapshot has taken the place of this one.
    pub async fn chunks(self) -> io::Result<Option<Chunks>> {
        match self {
            Self::Stored(store, kept) => store.load_snapshot(&kept).await,
            Self::Received(_, chunks) => Ok(Some(chunks)),
        }
    }
}
