//! A member of the cluster and its role.

use openraft::ServerState;

use super::types::Address;

/// A node's Raft role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Accepts proposals.
    Leader,
    /// Votes and replicates.
    Follower,
    /// Replicates only.
    Learner,
    /// Requests votes.
    Candidate,
}

/// A cluster member and its full URLs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Its id.
    pub id: u64,
    /// The display name.
    pub name: String,
    /// For other nodes.
    pub peer: String,
    /// For gRPC clients.
    pub grpc: String,
    /// For REST clients.
    pub rest: String,
    /// Its role, as seen by the responding node.
    pub role: Role,
}

impl Member {
    /// Creates a member from its address.
    pub fn new(id: u64, address: Address, role: Role) -> Self {
        let Address { name, peer, grpc, rest } = address;
        Self { id, name, peer, grpc, rest, role }
    }

    /// Returns the member's name and URLs.
    pub(super) fn address(&self) -> Address {
        let Self { name, peer, grpc, rest, .. } = self.clone();
        Address { name, peer, grpc, rest }
    }
}

pub fn role(state: ServerState) -> Role {
    match state {
        ServerState::Leader => Role::Leader,
        ServerState::Candidate => Role::Candidate,
        ServerState::Learner => Role::Learner,
        _ => Role::Follower,
    }
}
