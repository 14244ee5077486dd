//! Helpers for tests: decoders for stored log entries and votes, a single-node cluster, an example store and
//! instances with checks.

pub mod example_store;
mod foreign;
mod single_node;

use std::collections::BTreeSet;

use bytes::Bytes;
use openraft::EntryPayload;
use registry_catalog::Proposal;

pub use self::{
    foreign::{check, persistent},
    single_node::SingleNode,
};
use super::codec;

/// A log entry.
#[derive(Debug, Clone)]
pub struct Entry {
    /// The term in which the entry was proposed.
    pub term: u64,
    /// The id of the leader that proposed the entry.
    pub node: u64,
    /// The log index.
    pub index: u64,
    /// The decoded payload.
    pub what: What,
}

/// The payload of a log entry.
#[derive(Debug, Clone)]
pub enum What {
    /// The empty first entry of a leader's term.
    Blank,
    /// Proposals, in the order in which they are applied.
    Batch(Vec<Proposal>),
    /// A membership change. A quorum needs a majority of each set in `voters`. `nodes` lists voters and learners.
    Members { voters: Vec<BTreeSet<u64>>, nodes: BTreeSet<u64> },
}

/// A Raft vote. The ordering is such that a node's successive votes never decrease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Vote {
    /// The term of the vote.
    pub term: u64,
    /// The id of the node that received the vote.
    pub node: u64,
    /// Whether a majority voted for that node.
    pub committed: bool,
}

/// Decodes a stored log entry.
pub fn entry_in(bytes: &[u8]) -> Result<Entry, String> {
    let entry = codec::decode_entry(&Bytes::copy_from_slice(bytes)).map_err(|e| e.to_string())?;
    let id = entry.log_id;
    let what = match entry.payload {
        EntryPayload::Blank => What::Blank,
        EntryPayload::Normal(batch) => {
            What::Batch(batch.proposals().iter().map(|s| s.proposal.clone()).collect())
        }
        EntryPayload::Membership(members) => What::Members {
            voters: members.get_joint_config().clone(),
            nodes: members.nodes().map(|(id, _)| *id).collect(),
        },
    };
    Ok(Entry { term: id.leader_id.term, node: id.leader_id.node_id, index: id.index, what })
}

/// Decodes a stored vote.
pub fn vote_in(bytes: &[u8]) -> Result<Vote, String> {
    let vote = codec::decode_vote(bytes).map_err(|e| e.to_string())?;
    Ok(Vote { term: vote.leader_id.term, node: vote.leader_id.node_id, committed: vote.committed })
}
