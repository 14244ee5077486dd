//! Response types other than [`Instance`], and their conversion from protobuf messages.

use std::time::Duration;

use proto::registry::v1 as wire;
use serde::Serialize;

use crate::error::Code;
use crate::{Error, EventKind, Instance};

/// A response value together with its response header.
#[doc(alias = "Response", alias = "ResponseHeader")]
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Answer<T> {
    /// The catalog revision that the response reflects.
    pub revision: u64,
    /// The id of the responding cluster. Revisions of different clusters are not comparable.
    pub cluster_id: String,
    /// The id of the responding node.
    pub node_id: u64,
    /// The time since that node's last contact with a leader. A stale read may be this far out of date.
    pub age: Duration,
    /// The result of the call.
    pub value: T,
}

impl<T> Answer<T> {
    /// Combines `value` with the fields of `header`.
    #[doc(hidden)]
    pub fn new(header: wire::ResponseHeader, value: T) -> Answer<T> {
        let wire::ResponseHeader { revision, cluster_id, node_id, age_ms, .. } = header;
        Answer { revision, cluster_id, node_id, age: Duration::from_millis(age_ms), value }
    }

    /// Transforms the value and keeps the header fields.
    pub fn map<U>(self, f: impl FnOnce(T) -> U) -> Answer<U> {
        Answer {
            revision: self.revision,
            cluster_id: self.cluster_id,
            node_id: self.node_id,
            age: self.age,
            value: f(self.value),
        }
    }

    /// Extracts the instance record, which every successful response must contain.
    pub(crate) fn instance(
        self,
        record: impl FnOnce(T) -> Option<wire::Instance>,
    ) -> Result<Answer<Instance>, Error> {
        let answer = self.map(record);
        if answer.value.is_none() {
            return Err(Error::new(Code::Internal, "invalid response: the instance is missing"));
        }
        Ok(answer.map(|record| record.unwrap_or_default().into()))
    }
}

/// A service and its instance counts, as returned by [`Client::services`](crate::Client::services).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ServiceSummary {
    /// The service name.
    pub name: String,
    /// The number of registered instances, in any status.
    pub instances: u32,
    /// The number of instances whose status is [`Up`](crate::Status::Up).
    pub up: u32,
}

impl From<wire::ServiceSummary> for ServiceSummary {
    fn from(s: wire::ServiceSummary) -> ServiceSummary {
        ServiceSummary { name: s.name, instances: s.instances, up: s.up }
    }
}

/// The recent changes to one instance, as returned by [`Client::history`](crate::Client::history).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct History {
    /// The current record, or `None` if the id is not registered.
    pub instance: Option<Instance>,
    /// The most recent changes, oldest first.
    pub changes: Vec<Change>,
    /// Whether the node has older changes that the limit excluded.
    #[doc(alias = "has_more")]
    pub more: bool,
    /// The node has discarded the events up to and including this revision.
    pub compact_revision: u64,
}

impl From<wire::InstanceHistoryResponse> for History {
    fn from(h: wire::InstanceHistoryResponse) -> History {
        History {
            instance: h.instance.map(Into::into),
            changes: h.changes.into_iter().filter_map(change).collect(),
            more: h.more,
            compact_revision: h.header.map_or(0, |header| header.compact_revision),
        }
    }
}

/// One entry in the [`History`] of an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// The revision at which the change was applied.
    pub revision: u64,
    /// The type of change.
    pub kind: EventKind,
    /// The new record for a put, or the removed record for a removal.
    pub instance: Instance,
    /// The record that a put replaced. `None` for a new registration and for a removal.
    pub previous: Option<Instance>,
    /// The actor that made the change.
    #[doc(alias = "actor")]
    pub by: String,
    /// The name of the actor's token, `root` or `anonymous`. Unlike [`Change::by`], the caller cannot choose it. It is `None`
    /// if authentication was off, or if the registry made the change.
    pub identity: Option<String>,
    /// The reason that the actor gave. May be empty.
    #[doc(alias = "reason")]
    pub why: String,
    /// Unix time in milliseconds, from the clock of the node that received the request.
    pub at_ms: u64,
}

/// Returns `None` if the message lacks its event or instance.
fn change(change: wire::HistoryChange) -> Option<Change> {
    let event = change.event?;
    let cause = event.cause.clone().unwrap_or_default();
    Some(Change {
        revision: event.revision,
        kind: event.kind().into(),
        instance: event.instance?.into(),
        previous: change.previous.map(Into::into),
        by: cause.by,
        identity: Some(cause.identity).filter(|identity| !identity.is_empty()),
        why: cause.why,
        at_ms: cause.at_ms,
    })
}

/// A node of the registry cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Member {
    /// The node id. A cluster never reuses an id.
    pub id: u64,
    /// The node's display name.
    pub name: String,
    /// The URL for Raft traffic from other nodes.
    pub peer: String,
    /// The URL for gRPC clients.
    pub grpc: String,
    /// The URL for REST clients.
    pub rest: String,
    /// The node's role, according to the responding node.
    pub role: Role,
}

impl From<wire::Member> for Member {
    fn from(m: wire::Member) -> Member {
        let role = m.role().into();
        Member { id: m.id, name: m.name, peer: m.peer, grpc: m.grpc, rest: m.rest, role }
    }
}

/// The Raft role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Role {
    /// Orders writes and replicates them to the other nodes.
    Leader,
    /// Replicates the leader's log and votes in elections.
    Follower,
    /// Replicates the leader's log but does not vote.
    Learner,
    /// Is requesting votes to become leader.
    Candidate,
    /// The response did not specify a role that this version recognises.
    Unknown,
}

impl Role {
    /// Returns the lowercase name used in `registryctl` tables and JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Role::Leader => "leader",
            Role::Follower => "follower",
            Role::Learner => "learner",
            Role::Candidate => "candidate",
            Role::Unknown => "unknown",
        }
    }
}

impl From<wire::member::Role> for Role {
    fn from(role: wire::member::Role) -> Role {
        match role {
            wire::member::Role::Leader => Role::Leader,
            wire::member::Role::Follower => Role::Follower,
            wire::member::Role::Learner => Role::Learner,
            wire::member::Role::Candidate => Role::Candidate,
            wire::member::Role::Unspecified => Role::Unknown,
        }
    }
}

/// A node's own state, as returned by [`Client::status`](crate::Client::status).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct NodeStatus {
    /// The node's display name.
    pub name: String,
    /// The node's advertised identity and addresses, even if it is not a member yet.
    pub node: Option<Member>,
    /// The node's software version.
    pub version: String,
    /// The node's current role.
    pub role: Role,
    /// The node's current Raft term.
    pub term: u64,
    /// The id of the node's current leader, or 0 if it has none.
    pub leader_id: u64,
    /// The index of the last log entry applied to the catalog.
    pub applied_index: u64,
    /// The index of the last log entry known to be stored on a majority.
    pub committed_index: u64,
    /// The index of the last entry in the node's log.
    pub last_log_index: u64,
    /// The index of the last log entry that the node's snapshot covers.
    pub snapshot_index: u64,
    /// The index of the last purged log entry. The log starts after it.
    pub purged_index: u64,
    /// The number of registered instances.
    pub instances: u64,
    /// The number of watches that the node is serving.
    pub watchers: u64,
    /// Whether the node can currently serve linearizable reads.
    pub ready: bool,
    /// A human-readable reason if `ready` is false.
    pub not_ready_reason: String,
    /// The catalog hash at [`Answer::revision`].
    pub catalog_hash: String,
    /// Describes a condition that needs operator attention. Empty if there is none.
    pub alarm: String,
    /// A description if the disk is too slow for the election timeouts, and empty otherwise.
    pub disk_slow: String,
}

impl From<wire::StatusResponse> for NodeStatus {
    fn from(s: wire::StatusResponse) -> NodeStatus {
        let role = s.role().into();
        let header = s.header.unwrap_or_default();
        NodeStatus {
            name: s.name,
            node: s.node.map(Into::into),
            version: s.version,
            role,
            term: header.term,
            leader_id: header.leader.map_or(0, |leader| leader.id),
            applied_index: s.applied_index,
            committed_index: s.committed_index,
            last_log_index: s.last_log_index,
            snapshot_index: s.snapshot_index,
            purged_index: s.purged_index,
            instances: s.instances,
            watchers: s.watchers,
            ready: s.ready,
            not_ready_reason: s.not_ready_reason,
            alarm: s.alarm,
            disk_slow: s.disk_slow,
            catalog_hash: s.catalog_hash,
        }
    }
}
