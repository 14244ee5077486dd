//! Validates peer requests and responses and converts them to openraft's types. openraft assumes well-formed messages
//! and stops on a violation, so messages from a faulty or incompatible peer are rejected here, before any state
//! changes. Raft itself decides whether a well-formed message is acceptable.
//!
//! This module also converts votes and log ids to protobuf.

use bytes::Bytes;
use openraft::{
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
        VoteRequest, VoteResponse,
    },
    vote::RaftLeaderId,
};
use proto::raft::v1::{self as pb, append_response::Result as Answer};
use registry_storage::ENTRY_BYTES_MAX;
use tonic::Status;

use crate::consensus::{
    codec,
    types::{Entry, LeaderId, LogId, SnapshotMeta, Types, Vote},
};

/// Exclusive limit on terms and indices from peers, so that Raft can increment them without overflow.
const COUNT_MAX: u64 = 1 << 62;

/// The most appends that await a peer's response.
pub const APPENDS_IN_FLIGHT: usize = 16;

pub fn missing(what: &'static str) -> Status {
    Status::invalid_argument(format!("the message has no {what}"))
}

pub fn malformed_message(what: &str, error: impl std::fmt::Display) -> Status {
    Status::invalid_argument(format!("{what}: {error}"))
}

/// Returns the status for a request that failed because Raft has stopped.
pub fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("consensus has stopped: {error}"))
}

/// Parses an append request, which carries entries or is a heartbeat.
pub fn append(request: &pb::AppendRequest) -> Result<AppendEntriesRequest<Types>, Status> {
    let vote = leader_vote(request.vote.as_ref())?;
    let prev_log_id = log_id("the previous entry", request.prev.as_ref())?;
    let entries: Vec<Entry> = request.entries.iter().map(entry).collect::<Result<_, _>>()?;
    let mut before = prev_log_id;
    for Entry { log_id, .. } in &entries {
        follows(before, *log_id)?;
        before = Some(*log_id);
    }
    check_not_newer_than_vote(&vote, before)?;
    let leader_commit = log_id("the commit index", request.leader_commit.as_ref())?;
    check_not_newer_than_vote(&vote, leader_commit)?;
    Ok(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
}

/// Returns one request with the effect of `requests`, if there are several and each continues the one before it.
pub fn joined(requests: &[pb::AppendRequest]) -> Option<pb::AppendRequest> {
    let [first, .., last] = requests else { return None };
    let start = |request: &pb::AppendRequest| request.prev.map_or(0, |prev| u128::from(prev.index) + 1);
    let continues = |(before, after): (&pb::AppendRequest, &pb::AppendRequest)| {
        (&before.header, before.vote) == (&after.header, after.vote)
            && start(before) + before.entries.len() as u128 == start(after)
    };
    requests.iter().zip(&requests[1..]).all(continues).then(|| pb::AppendRequest {
        header: first.header.clone(),
        vote: first.vote,
        prev: first.prev,
        entries: requests.iter().flat_map(|request| &request.entries).cloned().collect(),
        leader_commit: last.leader_commit,
    })
}

/// Parses a follower's response to the append request `sent`.
pub fn appended(
    sent: &AppendEntriesRequest<Types>,
    answer: &pb::AppendResponse,
) -> Result<AppendResult<Types>, Status> {
    match answer.result.as_ref().ok_or_else(|| missing("result"))? {
        Answer::Success(_) => Ok(Ok(sent.last_log_id())),
        Answer::Partial(id) => {
            let mut known = sent.entries.iter().map(|entry| entry.log_id).chain(sent.prev_log_id);
            let taken = known.find(|known| to_log_id(known) == *id);
            let taken = taken.ok_or_else(|| {
                malformed_message("the last accepted entry", "the request did not contain this entry")
            })?;
            Ok(Ok(Some(taken)))
        }
        Answer::Conflict(_) => match sent.prev_log_id {
            Some(log_id) => Ok(Err(AppendError::Conflict { log_id, hint: None })),
            None => {
                Err(malformed_message("a conflict", "the request had no previous entry to conflict with"))
            }
        },
        Answer::HigherVote(vote) => Ok(Err(AppendError::HigherVote(parse_vote(Some(vote))?))),
    }
}

/// Parses a vote request.
pub fn vote(request: &pb::VoteRequest) -> Result<VoteRequest<Types>, Status> {
    let vote = parse_vote(request.vote.as_ref())?;
    if vote.committed {
        return Err(Status::invalid_argument("a candidate's vote must not be committed"));
    }
    let last_log_id = log_id("the last entry", request.last_log.as_ref())?;
    check_not_newer_than_vote(&vote, last_log_id)?;
    // The protocol does not name the leader that has handed over. Its successor campaigns in the next term, and only
    // after it has stored that leader's whole log, which ends with an entry of that leader.
    let leadership_transfer_from = last_log_id
        .filter(|last| request.leadership_transfer && last.leader_id.term + 1 == vote.leader_id.term)
        .map(|last| Vote { leader_id: last.leader_id, committed: true });
    Ok(VoteRequest { vote, last_log_id, leadership_transfer_from })
}

/// Parses a vote response.
pub fn voted(answer: &pb::VoteResponse) -> Result<VoteResponse<Types>, Status> {
    let vote = parse_vote(answer.vote.as_ref())?;
    let last_log_id = log_id("the last entry", answer.last_log.as_ref())?;
    Ok(VoteResponse { vote, vote_granted: answer.granted, last_log_id })
}

/// Parses a leadership transfer request.
pub fn transfer(request: &pb::TransferLeaderRequest) -> Result<TransferLeaderRequest<Types>, Status> {
    let vote = leader_vote(request.from_leader.as_ref())?;
    let last_log_id = log_id("the last entry", request.last_log.as_ref())?;
    check_not_newer_than_vote(&vote, last_log_id)?;
    Ok(TransferLeaderRequest::new(vote, request.to_node, last_log_id))
}

/// Parses the metadata at the start of a snapshot stream.
pub fn snapshot(meta: &pb::SnapshotMeta) -> Result<(Vote, SnapshotMeta), Status> {
    let vote = leader_vote(meta.vote.as_ref())?;
    let last_log_id = log_id("the snapshot's last entry", meta.last_log.as_ref())?;
    check_not_newer_than_vote(&vote, last_log_id)?;
    check_entry_size("the membership", &meta.membership)?;
    let last_membership = codec::decode_stored_membership(&meta.membership)
        .map_err(|e| malformed_message("the membership", e))?;
    if *last_membership.log_id() > last_log_id {
        return Err(Status::invalid_argument("the snapshot's membership is newer than the snapshot"));
    }
    if last_log_id.is_some() && last_membership.membership().voter_ids().next().is_none() {
        return Err(Status::invalid_argument("the snapshot's membership has no voters"));
    }
    Ok((vote, SnapshotMeta { last_log_id, last_membership }))
}

/// Parses a follower's response to a snapshot.
pub fn installed(answer: &pb::SnapshotAck) -> Result<SnapshotResponse<Types>, Status> {
    parse_vote(answer.vote.as_ref()).map(SnapshotResponse::new)
}

/// Rejects log ids from a leader that conflict with the last `applied` entry, because applying cannot be undone.
pub fn check_against_applied(
    applied: Option<LogId>,
    told: impl IntoIterator<Item = LogId>,
) -> Result<(), Status> {
    let Some(applied) = applied else { return Ok(()) };
    let contradicts = |told: &LogId| told.index.cmp(&applied.index) != told.cmp(&applied);
    match told.into_iter().find(contradicts) {
        Some(told) => Err(Status::failed_precondition(format!(
            "the logs have diverged: this node has applied {applied}, but the request refers to {told}"
        ))),
        None => Ok(()),
    }
}

fn parse_vote(vote: Option<&pb::Vote>) -> Result<Vote, Status> {
    let vote = vote.ok_or_else(|| missing("vote"))?;
    let leader =
        vote.leader.as_ref().ok_or_else(|| malformed_message("the vote", "the leader id is missing"))?;
    check_range("the vote's term", leader.term)?;
    Ok(Vote { leader_id: from_leader(leader), committed: vote.committed })
}

fn leader_vote(vote: Option<&pb::Vote>) -> Result<Vote, Status> {
    let vote = parse_vote(vote)?;
    match vote.committed {
        true => Ok(vote),
        false => Err(Status::invalid_argument("the request requires a leader's vote, but has a candidate's")),
    }
}

fn log_id(what: &'static str, id: Option<&pb::LogId>) -> Result<Option<LogId>, Status> {
    let Some(id) = id else { return Ok(None) };
    let leader = id.leader.as_ref().ok_or_else(|| malformed_message(what, "the leader id is missing"))?;
    check_range(what, id.index)?;
    check_range(what, leader.term)?;
    Ok(Some(LogId { leader_id: from_leader(leader), index: id.index }))
}

fn entry(bytes: &Bytes) -> Result<Entry, Status> {
    check_entry_size("a log entry", bytes)?;
    codec::decode_entry(bytes).map_err(|error| malformed_message("a log entry", error))
}

/// Rejects data that is too large for a log frame. Writing it would fail the store permanently.
fn check_entry_size(what: &str, bytes: &[u8]) -> Result<(), Status> {
    match bytes.len() {
        ..=ENTRY_BYTES_MAX => Ok(()),
        len => Err(malformed_message(
            what,
            format!("the size is {len} bytes; at most {ENTRY_BYTES_MAX} are allowed"),
        )),
    }
}

fn follows(before: Option<LogId>, next: LogId) -> Result<(), Status> {
    let expected = before.map_or(0, |before| before.index + 1);
    let older = before.is_some_and(|before| next.leader_id < before.leader_id);
    if next.index != expected || older {
        let before = before.map_or_else(|| "nothing".to_owned(), |before| before.to_string());
        return Err(Status::invalid_argument(format!("log entry {next} cannot follow {before}")));
    }
    check_range("a log entry", next.index)
}

/// Rejects a log id that is newer than the sender's vote, which no correct node can have.
fn check_not_newer_than_vote(vote: &Vote, id: Option<LogId>) -> Result<(), Status> {
    let leader: LeaderId = vote.leader_id;
    match id.filter(|id| id.leader_id > leader) {
        Some(id) => {
            Err(Status::invalid_argument(format!("entry {id} is newer than its sender's vote {vote}")))
        }
        None => Ok(()),
    }
}

fn check_range(what: &str, number: u64) -> Result<(), Status> {
    match number < COUNT_MAX {
        true => Ok(()),
        false => Err(malformed_message(what, format!("{number} is out of range"))),
    }
}

pub fn to_vote(vote: &Vote) -> pb::Vote {
    pb::Vote { leader: Some(to_leader(&vote.leader_id)), committed: vote.committed }
}

pub fn to_log_id(id: &LogId) -> pb::LogId {
    pb::LogId { leader: Some(to_leader(&id.leader_id)), index: id.index }
}

fn to_leader(id: &LeaderId) -> pb::LeaderId {
    pb::LeaderId { term: id.term, node_id: id.node_id }
}

fn from_leader(id: &pb::LeaderId) -> LeaderId {
    LeaderId::new(id.term, id.node_id)
}
