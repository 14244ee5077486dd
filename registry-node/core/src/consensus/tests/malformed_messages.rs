//! Malformed peer messages: invalid values in each field of each call, arbitrary bytes and out-of-range numbers. The
//! call must fail with a status, change nothing and leave the node running. Malformed responses are tested too.

use std::{cell::Cell, future::ready, sync::Arc};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use openraft::{
    EntryPayload, RaftNetworkFactory, RaftNetworkV2,
    async_runtime::watch::WatchReceiver,
    network::RPCOption,
    raft::{AppendEntriesRequest, AppendError, VoteRequest},
    vote::RaftLeaderId,
};
use proptest::prelude::*;
use prost::Message;
use proto::raft::v1::{self as pb, append_response::Result as Answer, raft_client::RaftClient};
use registry_storage::ENTRY_BYTES_MAX;
use tokio::{runtime::Runtime, time::Instant};
use tonic::{Code, Status, body::Body};
use tower::{ServiceExt, service_fn, util::BoxCloneSyncService};

use super::{
    super::{
        Address, PeerService, Wire, WireError, codec,
        peer::{
            clients::Peers,
            message::{to_log_id, to_vote},
            network::{Link, Network},
        },
        types::{Batch, Entry, LeaderId, LogId, Membership, StoredMembership, Types, Vote},
    },
    trio::{Node, TEST_TIMEOUT, Trio, registration, registration_at},
};
use crate::config::Config;

const PATH: &str = "/raft.v1.Raft";
/// The methods of the peer service.
const METHODS: [&str; 11] = [
    "Append",
    "Vote",
    "PreVote",
    "TransferLeader",
    "InstallSnapshot",
    "Propose",
    "ReadIndex",
    "Heartbeat",
    "CatalogMarks",
    "Identify",
    "Adopt",
];

/// A follower that has caught up and is then isolated, so that it receives only the test's messages.
struct Victim {
    trio: Trio,
    id: u64,
    leader: u64,
    /// The leader's vote.
    vote: Vote,
    /// The last entry, which is committed and applied.
    last: LogId,
}

/// The state that a rejected call must not change.
#[derive(Debug, PartialEq)]
struct NodeState {
    vote: String,
    log: [u64; 4],
    hash: u64,
    members: String,
}

impl Victim {
    async fn new() -> Self {
        let trio = Trio::start().await;
        let leader = trio.leader().await.id;
        let effect = trio.node(leader).register("before").await.expect("a quorum");
        let id = trio.others(leader).next().expect("a follower").id;
        let victim = trio.node(id);
        victim.watchable.reached(effect.revision, Instant::now() + TEST_TIMEOUT).await.expect("replicated");
        trio.cut(id, true);
        let vote = victim.consensus.0.node.raft().metrics().borrow_watched().vote;
        let last = victim.consensus.0.node.applied().borrow().expect("something is applied");
        assert_eq!(victim.consensus.status().last_log_index, last.index);
        Self { trio, id, leader, vote, last }
    }

    fn node(&self) -> &Node {
        self.trio.node(self.id)
    }

    fn client(&self) -> RaftClient<PeerService> {
        RaftClient::new(self.node().server.service())
    }

    fn header(&self) -> Option<pb::PeerHeader> {
        self.node().header(self.leader)
    }

    fn held(&self) -> NodeState {
        let status = self.node().consensus.status();
        let metrics = self.node().consensus.0.node.raft().metrics();
        NodeState {
            vote: metrics.borrow_watched().vote.to_string(),
            log: [status.last_log_index, status.applied_index, status.snapshot_index, status.purged_index],
            hash: status.catalog_hash,
            members: format!("{:?}", self.node().consensus.members()),
        }
    }

    /// Appends on a stream of its own.
    async fn appended(&self, append: pb::AppendRequest) -> Result<pb::AppendResponse, Status> {
        let mut answers = self.client().append(futures_util::stream::iter([append])).await?.into_inner();
        answers.message().await.map(|answer| answer.expect("an answer to each"))
    }

    async fn is_alive(&self) {
        let asked = pb::IdentifyRequest { from: self.leader, joining: false };
        let answer = self.client().identify(asked).await.expect("it answers").into_inner();
        assert_eq!(answer.node_id, self.id);
        assert!(!self.node().consensus.0.node.stopped(), "consensus has ended");
    }

    /// Returns the append request that the leader would send next.
    fn append(&self) -> pb::AppendRequest {
        let next = LogId { index: self.last.index + 1, ..self.last };
        pb::AppendRequest {
            header: self.header(),
            vote: Some(to_vote(&self.vote)),
            prev: Some(to_log_id(&self.last)),
            entries: vec![entry(next)],
            leader_commit: Some(to_log_id(&self.last)),
        }
    }

    /// Returns a valid vote request for the next term.
    fn question(&self) -> pb::VoteRequest {
        pb::VoteRequest {
            header: self.header(),
            vote: Some(to_vote(&Vote::new(self.vote.leader_id.term + 1, self.leader))),
            last_log: Some(to_log_id(&self.last)),
            leadership_transfer: true,
        }
    }

    fn transfer(&self) -> pb::TransferLeaderRequest {
        pb::TransferLeaderRequest {
            header: self.header(),
            from_leader: Some(to_vote(&self.vote)),
            to_node: self.id,
            last_log: Some(to_log_id(&self.last)),
        }
    }

    /// Returns the leader's catalog as a snapshot that ends after this node's log.
    fn snapshot(&self) -> Vec<pb::SnapshotChunk> {
        let chunks = self.trio.node(self.leader).watchable.catalog().to_chunks();
        let last = LogId { index: self.last.index + 10, ..self.last };
        let meta = pb::SnapshotMeta {
            header: self.header(),
            vote: Some(to_vote(&self.vote)),
            last_log: Some(to_log_id(&last)),
            membership: membership(self.last, [1, 2, 3]),
            total_bytes: chunks.iter().map(|chunk| chunk.len() as u64).sum(),
        };
        let first = pb::SnapshotChunk { meta: Some(meta), ..Default::default() };
        let data =
            chunks.into_iter().map(|data| pb::SnapshotChunk { data: data.into(), ..Default::default() });
        let last = pb::SnapshotChunk { last: true, ..Default::default() };
        std::iter::once(first).chain(data).chain([last]).collect()
    }

    async fn install(&self, chunks: Vec<pb::SnapshotChunk>) -> Result<(), Status> {
        self.client().install_snapshot(tokio_stream::iter(chunks)).await.map(drop)
    }
}

fn entry(id: LogId) -> Bytes {
    let payload = EntryPayload::Normal(Batch::new([registration("told")]));
    codec::encode_entry(&Entry { log_id: id, payload })
}

/// Returns a valid entry of exactly `bytes` bytes.
fn entry_of(id: LogId, bytes: usize) -> Bytes {
    let with = |url_bytes| {
        let payload = EntryPayload::Normal(Batch::new([registration_at("told", &"x".repeat(url_bytes))]));
        codec::encode_entry(&Entry { log_id: id, payload })
    };
    with(bytes - with(0).len())
}

fn membership<const N: usize>(id: LogId, voters: [u64; N]) -> Bytes {
    named_membership(id, voters, "")
}

fn named_membership<const N: usize>(id: LogId, voters: [u64; N], name: &str) -> Bytes {
    let nodes = voters.map(|id| (id, Address { name: name.into(), ..Address::default() }));
    let members = match voters.is_empty() {
        true => Membership::default(),
        false => {
            Membership::new(vec![voters.into()], std::collections::BTreeMap::from(nodes)).expect("valid")
        }
    };
    codec::encode_stored_membership(&StoredMembership::new(Some(id), members)).into()
}

fn no_leader(index: u64) -> Option<pb::LogId> {
    Some(pb::LogId { leader: None, index })
}

/// Returns log ids that are invalid in a message with `vote`.
fn wrong_ids(last: LogId, vote: Vote) -> [Option<pb::LogId>; 4] {
    let newer = LogId { leader_id: LeaderId::new(vote.leader_id.term + 9, 1), ..last };
    let far = LogId { index: u64::MAX, ..last };
    let long_after = LogId { leader_id: LeaderId::new(u64::MAX, 1), ..last };
    [no_leader(last.index), Some(to_log_id(&newer)), Some(to_log_id(&far)), Some(to_log_id(&long_after))]
}

/// Returns invalid variants of a leader's or candidate's vote.
fn wrong_votes(vote: Vote) -> [Option<pb::Vote>; 4] {
    let other_kind = Vote { committed: !vote.committed, ..vote };
    let far = Vote { leader_id: LeaderId::new(u64::MAX, 1), ..vote };
    let without_leader = pb::Vote { leader: None, committed: vote.committed };
    [None, Some(without_leader), Some(to_vote(&other_kind)), Some(to_vote(&far))]
}

fn wrong_headers(right: &pb::PeerHeader) -> [Option<pb::PeerHeader>; 3] {
    let other_cluster = pb::PeerHeader { cluster_id: "another".into(), ..right.clone() };
    [None, Some(other_cluster), Some(pb::PeerHeader { to: 9, ..right.clone() })]
}

/// Returns one copy of `right` for each value in `wrong`, with `field` set to that value.
fn each<R: Clone, T>(
    right: &R,
    wrong: impl IntoIterator<Item = T>,
    field: impl Fn(&mut R) -> &mut T,
) -> Vec<R> {
    let garble = |value| {
        let mut request = right.clone();
        *field(&mut request) = value;
        request
    };
    wrong.into_iter().map(garble).collect()
}

/// Asserts that a call fails and changes nothing.
async fn refused<T: std::fmt::Debug>(
    victim: &Victim,
    what: &str,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) {
    let before = victim.held();
    let status = call.await.map(tonic::Response::into_inner).expect_err(what);
    let expected = [Code::InvalidArgument, Code::FailedPrecondition, Code::ResourceExhausted, Code::DataLoss];
    assert!(expected.contains(&status.code()), "{what}: {status:?}");
    assert!(!status.message().is_empty(), "{what}");
    assert_eq!(victim.held(), before, "{what}");
    victim.is_alive().await;
}

#[tokio::test(start_paused = true)]
async fn malformed_append_is_rejected() {
    let victim = Victim::new().await;
    let (right, last) = (victim.append(), victim.last);
    let next = LogId { index: last.index + 1, ..last };
    let older = LogId { leader_id: LeaderId::new(0, 0), ..next };
    let newer = LogId { leader_id: LeaderId::new(victim.vote.leader_id.term + 1, 1), ..next };
    // Conflicts with the entry that this node has applied at that index.
    let contradiction = LogId { leader_id: LeaderId::new(0, 0), ..last };
    let wrong_entries = [
        vec![entry(last)],
        vec![entry(LogId { index: next.index + 1, ..next })],
        vec![entry(next), entry(next)],
        vec![entry(older)],
        vec![entry(newer)],
        vec![entry(LogId { index: u64::MAX, ..next })],
        vec![Bytes::new()],
        vec![entry_of(next, ENTRY_BYTES_MAX + 1)],
    ];
    let mut garbled = each(&right, wrong_headers(&victim.header().expect("a header")), |it| &mut it.header);
    garbled.extend(each(&right, wrong_votes(victim.vote), |it| &mut it.vote));
    garbled.extend(each(&right, wrong_ids(last, victim.vote), |it| &mut it.prev));
    garbled.extend(each(&right, [None, Some(to_log_id(&contradiction))], |it| &mut it.prev));
    garbled.extend(each(&right, wrong_ids(last, victim.vote), |it| &mut it.leader_commit));
    garbled.extend(each(&right, [Some(to_log_id(&contradiction))], |it| &mut it.leader_commit));
    garbled.extend(each(&right, wrong_entries, |it| &mut it.entries));
    for request in garbled {
        refused(&victim, &format!("{request:?}"), async {
            victim.appended(request.clone()).await.map(tonic::Response::new)
        })
        .await;
    }
    // A valid request is accepted, even with an entry of the maximum size.
    let right = pb::AppendRequest { entries: vec![entry_of(next, ENTRY_BYTES_MAX)], ..right };
    let taken = victim.appended(right).await.expect("a valid message is accepted");
    assert!(matches!(taken.result, Some(Answer::Success(_))), "{taken:?}");
    assert_eq!(victim.held().log[0], next.index);
}

/// A deposed leader may have a conflicting log. It must still receive the higher vote.
#[tokio::test(start_paused = true)]
async fn deposed_leader_receives_higher_vote() {
    let victim = Victim::new().await;
    let old = LeaderId::new(0, 0);
    let prev = LogId { leader_id: old, index: victim.last.index + 3 };
    let vote = Vote { leader_id: old, committed: true };
    let request = pb::AppendRequest {
        vote: Some(to_vote(&vote)),
        prev: Some(to_log_id(&prev)),
        entries: Vec::new(),
        leader_commit: None,
        ..victim.append()
    };
    let before = victim.held();
    let answer = victim.appended(request).await.expect("an answer");
    assert!(matches!(answer.result, Some(Answer::HigherVote(_))), "{answer:?}");
    assert_eq!(victim.held(), before);
}

#[tokio::test(start_paused = true)]
async fn malformed_vote_and_transfer_are_rejected() {
    let victim = Victim::new().await;
    let right = victim.question();
    let candidate = Vote::new(victim.vote.leader_id.term + 1, victim.leader);
    let mut garbled = each(&right, wrong_headers(&victim.header().expect("a header")), |it| &mut it.header);
    garbled.extend(each(&right, wrong_votes(candidate), |it| &mut it.vote));
    garbled.extend(each(&right, wrong_ids(victim.last, candidate), |it| &mut it.last_log));
    for request in garbled {
        refused(&victim, &format!("{request:?}"), victim.client().vote(request.clone())).await;
        refused(&victim, &format!("{request:?}"), victim.client().pre_vote(request.clone())).await;
    }
    let right_transfer = victim.transfer();
    let headers = wrong_headers(&victim.header().expect("a header"));
    let mut garbled = each(&right_transfer, headers, |it| &mut it.header);
    garbled.extend(each(&right_transfer, wrong_votes(victim.vote), |it| &mut it.from_leader));
    garbled.extend(each(&right_transfer, wrong_ids(victim.last, victim.vote), |it| &mut it.last_log));
    for request in garbled {
        refused(&victim, &format!("{request:?}"), victim.client().transfer_leader(request.clone())).await;
    }
    let granted = victim.client().vote(right).await.expect("a valid message is accepted").into_inner();
    assert!(granted.granted, "{granted:?}");
}

#[tokio::test(start_paused = true)]
async fn malformed_snapshot_is_rejected() {
    let victim = Victim::new().await;
    let right = victim.snapshot();
    let meta = right[0].meta.clone().expect("the first chunk has metadata");
    let contradiction = LogId { leader_id: LeaderId::new(0, 0), index: victim.last.index + 10 };
    let after = LogId { index: victim.last.index + 11, ..victim.last };
    let wrong_members = [
        Bytes::new(),
        Bytes::from_static(b"nobody"),
        membership(after, [1, 2, 3]),
        membership(victim.last, []),
        named_membership(victim.last, [1, 2, 3], &"x".repeat(ENTRY_BYTES_MAX)),
    ];
    let mut metas = each(&meta, wrong_headers(&victim.header().expect("a header")), |it| &mut it.header);
    metas.extend(each(&meta, wrong_votes(victim.vote), |it| &mut it.vote));
    metas.extend(each(&meta, wrong_ids(victim.last, victim.vote), |it| &mut it.last_log));
    metas.extend(each(&meta, [Some(to_log_id(&contradiction))], |it| &mut it.last_log));
    metas.extend(each(&meta, wrong_members, |it| &mut it.membership));
    metas.extend(each(&meta, [0, 1, meta.total_bytes + 1, u64::MAX], |it| &mut it.total_bytes));
    let with = |meta| {
        let mut chunks = right.clone();
        chunks[0].meta = Some(meta);
        chunks
    };
    let mut garbled: Vec<Vec<pb::SnapshotChunk>> = metas.into_iter().map(with).collect();
    garbled.extend([Vec::new(), right[1..].to_vec(), right[..right.len() - 1].to_vec()]);
    garbled.extend((1..right.len() - 1).map(|missing| {
        let mut chunks = right.clone();
        chunks.remove(missing);
        chunks
    }));
    let mut flipped = right.clone();
    flipped[1].data = flipped[1].data.iter().map(|byte| byte ^ 1).collect::<Vec<u8>>().into();
    garbled.push(flipped);
    for chunks in garbled {
        let what = format!("{chunks:?}");
        refused(&victim, &what, async { victim.install(chunks).await.map(tonic::Response::new) }).await;
    }
    victim.install(right).await.expect("a valid message is accepted");
    assert_eq!(victim.held().log[2], victim.last.index + 10);
}

/// A leader that has no record of a follower's progress sends a snapshot, which may end before the follower's log does.
#[tokio::test(start_paused = true)]
async fn snapshot_within_log_only_advances_commit_index() {
    let victim = Victim::new().await;
    let [first, second] = [1, 2].map(|n| LogId { index: victim.last.index + n, ..victim.last });
    let both = pb::AppendRequest { entries: vec![entry(first), entry(second)], ..victim.append() };
    victim.appended(both).await.expect("a valid message is accepted");
    let mut snapshot = victim.snapshot();
    snapshot[0].meta.as_mut().expect("the first chunk has metadata").last_log = Some(to_log_id(&first));
    let before = victim.held().log;
    victim.install(snapshot).await.expect("a valid message is accepted");
    super::trio::until("it applies what is committed", || victim.held().log[1] == first.index).await;
    assert_eq!(victim.held().log, [second.index, first.index, before[2], before[3]]);
    let prev = Some(to_log_id(&second));
    let next = pb::AppendRequest { prev, entries: Vec::new(), ..victim.append() };
    let taken = victim.appended(next).await.expect("a valid message is accepted");
    assert!(matches!(taken.result, Some(Answer::Success(_))), "{taken:?}");
}

/// The entries of an earlier replication stream can arrive during the transfer. The check at its start has given openraft
/// the commit index, despite the conflict, so openraft commits those entries and ignores the snapshot.
#[tokio::test(start_paused = true)]
async fn snapshot_that_the_log_overtakes_is_not_installed() {
    let victim = Victim::new().await;
    let [first, second] = [1, 2].map(|n| LogId { index: victim.last.index + n, ..victim.last });
    let mut snapshot = victim.snapshot();
    snapshot[0].meta.as_mut().expect("the first chunk has metadata").last_log = Some(to_log_id(&first));
    let before = victim.held().log;
    let (chunks, stream) = tokio::sync::mpsc::channel(snapshot.len());
    let sends = async {
        for chunk in snapshot {
            if chunk.last {
                tokio::time::sleep(std::time::Duration::from_millis(10)).await;
                let both =
                    pb::AppendRequest { entries: vec![entry(first), entry(second)], ..victim.append() };
                victim.appended(both).await.expect("a valid message is accepted");
            }
            chunks.send(chunk).await.expect("the transfer is running");
        }
    };
    let mut client = victim.client();
    let (installed, ()) =
        tokio::join!(client.install_snapshot(tokio_stream::wrappers::ReceiverStream::new(stream)), sends);
    installed.expect("a valid message is accepted");
    tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    victim.is_alive().await;
    assert_eq!(victim.held().log, [second.index, first.index, before[2], before[3]]);
}

/// An earlier openraft built such a request if the node lost and regained the leadership between two of its reads. The
/// follower would apply entries that have been overwritten since.
#[tokio::test(start_paused = true)]
async fn commit_index_of_a_later_term_is_not_accepted_with_an_old_vote() {
    let victim = Victim::new().await;
    let mut link =
        victim.trio.network(victim.leader, victim.id).new_client(victim.id, &Address::default()).await;
    for (later_by, is_accepted) in [(0, true), (2, false)] {
        let leader_id = LeaderId::new(victim.vote.leader_id.term + later_by, victim.leader);
        let request = AppendEntriesRequest {
            vote: victim.vote,
            prev_log_id: Some(victim.last),
            entries: Vec::new(),
            leader_commit: Some(LogId { leader_id, index: victim.last.index + later_by }),
        };
        let response = link.append_entries(request, RPCOption::new(TEST_TIMEOUT)).await;
        assert_eq!(response.is_ok(), is_accepted, "{later_by} terms later: {response:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn malformed_forwarded_request_is_rejected() {
    let victim = Victim::new().await;
    let header = victim.header();
    let wrong = wrong_headers(&header.clone().expect("a header"));
    let command = registration("forwarded").bytes;
    let right = pb::ProposeRequest { header: header.clone(), commands: vec![command.clone()] };
    let mut garbled = each(&right, wrong.clone(), |it| &mut it.header);
    let bytes =
        [Bytes::new(), Bytes::from_static(b"?"), command.slice(1..), command.slice(..command.len() - 1)];
    garbled.extend(each(&right, bytes, |it| &mut it.commands[0]));
    garbled.extend(each(&right, [vec![command; 4_097]], |it| &mut it.commands));
    for request in garbled {
        let what = format!("{:?} {}", request.header, request.commands.len());
        refused(&victim, &what, victim.client().propose(request)).await;
    }
    let beat = pb::PeerBeat { id: "a".into(), reg_rev: 1 };
    let right = pb::PeerHeartbeatRequest { header, beats: vec![beat.clone()] };
    let mut garbled = each(&right, wrong.clone(), |it| &mut it.header);
    garbled.extend(each(&right, [String::new(), "x".repeat(257)], |it| &mut it.beats[0].id));
    garbled.extend(each(&right, [vec![beat; 4_097]], |it| &mut it.beats));
    for request in garbled {
        let what = format!("{:?} {}", request.header, request.beats.len());
        refused(&victim, &what, victim.client().heartbeat(request)).await;
    }
    for header in wrong {
        let request = pb::ReadIndexRequest { header: header.clone() };
        refused(&victim, "read index", victim.client().read_index(request)).await;
        let request = pb::CatalogMarksRequest { header };
        refused(&victim, "marks", victim.client().catalog_marks(request)).await;
    }
    let cluster_id = victim.node().consensus.cluster_id().to_string();
    for (from, to, cluster_id) in
        [(1, 9, cluster_id.clone()), (9, victim.id, cluster_id), (1, victim.id, "x".into())]
    {
        let request = pb::AdoptRequest { from, to, cluster_id };
        refused(&victim, &format!("{request:?}"), victim.client().adopt(request)).await;
    }
}

/// Returns a link to a peer that sends `answer` in response to every request.
async fn link_with_response(answer: &impl Message) -> Link {
    let answer = answer.encode_to_vec();
    let peer = service_fn(move |_: http::Request<Body>| ready(Ok::<_, WireError>(answered(&answer))));
    network_to(BoxCloneSyncService::new(peer)).new_client(2, &Address::default()).await
}

/// Returns a network in which `peer` handles the calls to all nodes.
pub fn network_to(peer: Wire) -> Network {
    let config = Config { dir: "/one".into(), ..Config::default() };
    let peers = Peers::new(&config, "a cluster".into(), Arc::new(move |_: &str, _| peer.clone()));
    Network::new(&config, peers, Default::default())
}

/// Returns a gRPC response that contains `message`.
pub fn answered(message: &[u8]) -> http::Response<Body> {
    let mut end = http::HeaderMap::new();
    end.insert("grpc-status", http::HeaderValue::from_static("0"));
    let body = Full::new(framed(message)).with_trailers(ready(Some(Ok(end))));
    http::Response::new(Body::new(body))
}

/// A term too large to increment would otherwise be adopted, persisted and spread by the next candidate.
#[tokio::test(start_paused = true)]
async fn malformed_peer_response_is_rejected() {
    let last = LogId { leader_id: LeaderId::new(3, 1), index: 7 };
    let next = LogId { index: 8, ..last };
    let append = AppendEntriesRequest {
        vote: Vote::new_committed(3, 1),
        prev_log_id: Some(last),
        entries: vec![Entry { log_id: next, payload: EntryPayload::Blank }],
        leader_commit: None,
    };
    let appended = async |append: &AppendEntriesRequest<Types>, result: Option<Answer>| {
        let mut link = link_with_response(&pb::AppendResponse { result }).await;
        link.append_entries(append.clone(), RPCOption::new(TEST_TIMEOUT)).await
    };
    let voted = async |answer: pb::VoteResponse| {
        let (vote, last_log_id) = (Vote::new(4, 1), Some(last));
        let question = VoteRequest::<Types>::new(vote, last_log_id);
        let mut link = link_with_response(&answer).await;
        let asked_before = link.pre_vote(question.clone(), RPCOption::new(TEST_TIMEOUT)).await;
        [asked_before, link.vote(question, RPCOption::new(TEST_TIMEOUT)).await]
    };

    let newer = Vote::new(5, 2);
    let far = Vote { leader_id: LeaderId::new(u64::MAX, 2), ..newer };
    for vote in [pb::Vote { leader: None, committed: false }, to_vote(&far)] {
        let answer = appended(&append, Some(Answer::HigherVote(vote))).await;
        assert!(answer.is_err(), "{answer:?}");
        let answers = voted(pb::VoteResponse { vote: Some(vote), ..Default::default() }).await;
        assert!(answers.iter().all(Result::is_err), "{answers:?}");
    }
    let wrong_ids = wrong_ids(last, newer);
    let [without_leader, _, far_on, far_later] = wrong_ids;
    let right = pb::VoteResponse { vote: Some(to_vote(&newer)), granted: false, last_log: None };
    for last_log in [without_leader, far_on, far_later] {
        let answers = voted(pb::VoteResponse { last_log, ..right }).await;
        assert!(answers.iter().all(Result::is_err), "{answers:?}");
    }
    // Otherwise entries that were never sent would count as replicated.
    for id in wrong_ids.into_iter().flatten() {
        let answer = appended(&append, Some(Answer::Partial(id))).await;
        assert!(answer.is_err(), "{answer:?}");
    }
    let conflict = Some(Answer::Conflict(pb::append_response::Conflict::default()));
    let first = AppendEntriesRequest { prev_log_id: None, ..append.clone() };
    for answer in [appended(&first, conflict).await, appended(&append, None).await] {
        assert!(answer.is_err(), "{answer:?}");
    }

    // Valid responses are accepted.
    let answers = voted(right).await;
    assert!(answers.iter().all(|answer| answer.as_ref().is_ok_and(|it| it.vote == newer)), "{answers:?}");
    let expected = [
        (Answer::HigherVote(to_vote(&newer)), Err(AppendError::HigherVote(newer))),
        (Answer::Partial(to_log_id(&next)), Ok(Some(next))),
        (
            Answer::Conflict(pb::append_response::Conflict::default()),
            Err(AppendError::Conflict { log_id: last, hint: None }),
        ),
    ];
    for (answer, expected) in expected {
        assert_eq!(appended(&append, Some(answer)).await.expect("a valid message is accepted"), expected);
    }
}

fn runtime() -> Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().expect("a runtime")
}

/// Adds the gRPC length prefix to `message`.
fn framed(message: &[u8]) -> Bytes {
    let length = u32::try_from(message.len()).expect("short").to_be_bytes();
    [&[0][..], &length, message].concat().into()
}

async fn raw(victim: &Victim, method: &str, body: Bytes) -> http::HeaderMap {
    let request = http::Request::post(format!("{PATH}/{method}"))
        .header("content-type", "application/grpc")
        .body(Body::new(Full::new(body)))
        .expect("a request");
    let answer = victim.node().server.service().oneshot(request).await.expect("never fails");
    let (head, body) = answer.into_parts();
    let end = BodyExt::collect(body).await.expect("it ends");
    end.trailers().cloned().unwrap_or(head.headers)
}

/// Generates realistic, boundary and out-of-range numbers.
fn number() -> impl Strategy<Value = u64> {
    prop_oneof![6 => 0u64..8, 1 => Just((1 << 62) - 1), 1 => Just(u64::MAX), 1 => any::<u64>()]
}

fn any_id() -> impl Strategy<Value = LogId> {
    let id = (number(), 0u64..5, number());
    id.prop_map(|(term, node, index)| LogId { leader_id: LeaderId::new(term, node), index })
}

fn any_log_id() -> impl Strategy<Value = Option<LogId>> {
    prop::option::weighted(0.8, any_id())
}

fn any_vote() -> impl Strategy<Value = Vote> {
    let vote = (number(), 0u64..5, any::<bool>());
    vote.prop_map(|(term, node, committed)| Vote { leader_id: LeaderId::new(term, node), committed })
}

/// A well-formed call with arbitrary values.
#[derive(Debug, Clone)]
enum Call {
    /// Vote, previous log id, (term, node) of each entry, and commit id.
    Append(Vote, Option<LogId>, Vec<(u64, u64)>, Option<LogId>),
    Vote(Vote, Option<LogId>),
    PreVote(Vote, Option<LogId>),
    Transfer(Vote, u64, Option<LogId>),
    /// Vote, last log id, and log id of the membership.
    Snapshot(Vote, Option<LogId>, LogId),
}

fn any_call() -> impl Strategy<Value = Call> {
    let leaders = prop::collection::vec((number(), 0u64..5), 0..4);
    prop_oneof![
        4 => (any_vote(), any_log_id(), leaders, any_log_id()).prop_map(|(v, p, e, c)| Call::Append(v, p, e, c)),
        2 => (any_vote(), any_log_id()).prop_map(|(v, l)| Call::Vote(v, l)),
        1 => (any_vote(), any_log_id()).prop_map(|(v, l)| Call::PreVote(v, l)),
        1 => (any_vote(), number(), any_log_id()).prop_map(|(v, n, l)| Call::Transfer(v, n, l)),
        2 => (any_vote(), any_log_id(), any_id())
            .prop_map(|(v, l, m)| Call::Snapshot(v, l, m)),
    ]
}

impl Call {
    async fn make(self, victim: &Victim) -> Result<(), Status> {
        let (header, mut client) = (victim.header(), victim.client());
        let id = |id: Option<LogId>| id.as_ref().map(to_log_id);
        match self {
            Self::Append(vote, prev, leaders, commit) => {
                let first = prev.map_or(0, |prev| prev.index.wrapping_add(1));
                let entries = (first..).zip(leaders).map(|(index, (term, node))| {
                    entry(LogId { leader_id: LeaderId::new(term, node), index })
                });
                let (vote, entries) = (Some(to_vote(&vote)), entries.collect());
                let (prev, leader_commit) = (id(prev), id(commit));
                let append = pb::AppendRequest { header, vote, prev, entries, leader_commit };
                victim.appended(append).await.map(drop)
            }
            Self::Vote(vote, last) => {
                let (vote, last_log) = (Some(to_vote(&vote)), id(last));
                client
                    .vote(pb::VoteRequest { header, vote, last_log, leadership_transfer: true })
                    .await
                    .map(drop)
            }
            Self::PreVote(vote, last) => {
                let (vote, last_log) = (Some(to_vote(&vote)), id(last));
                let request = pb::VoteRequest { header, vote, last_log, leadership_transfer: false };
                client.pre_vote(request).await.map(drop)
            }
            Self::Transfer(vote, to_node, last) => {
                let (from_leader, last_log) = (Some(to_vote(&vote)), id(last));
                let request = pb::TransferLeaderRequest { header, from_leader, to_node, last_log };
                client.transfer_leader(request).await.map(drop)
            }
            Self::Snapshot(vote, last, members) => {
                let mut chunks = victim.snapshot();
                let meta = chunks[0].meta.as_mut().expect("the first chunk has metadata");
                meta.vote = Some(to_vote(&vote));
                meta.last_log = id(last);
                meta.membership = membership(members, [1, 2, 3]);
                victim.install(chunks).await
            }
        }
    }
}

#[test]
fn arbitrary_peer_input_does_not_stop_node() {
    let runtime = runtime();
    let victim = runtime.block_on(Victim::new());
    let any_bytes = prop::collection::vec(any::<u8>(), 0..200);
    proptest!(ProptestConfig::with_cases(512), |(method in prop::sample::select(&METHODS[..]), bytes in any_bytes, frame in any::<bool>())| {
        let before = victim.held();
        let body = if frame { framed(&bytes) } else { bytes.into() };
        let end = runtime.block_on(raw(&victim, method, body));
        let status = end.get("grpc-status").map(|status| status.as_bytes().to_vec());
        // `Identify` does not require a peer header.
        prop_assert!(method == "Identify" || status.as_deref().is_some_and(|status| status != b"0"), "{end:?}");
        prop_assert_eq!(victim.held(), before);
        runtime.block_on(victim.is_alive());
    });
    // With a valid header, the random bytes reach the field decoders.
    let any_bytes = prop::collection::vec(any::<u8>(), 0..200);
    proptest!(ProptestConfig::with_cases(256), |(bytes in any_bytes)| {
        let before = victim.held();
        let append = pb::AppendRequest { entries: vec![bytes.clone().into()], ..victim.append() };
        let propose = pb::ProposeRequest { header: victim.header(), commands: vec![bytes.clone().into()] };
        let mut snapshot = victim.snapshot();
        snapshot[0].meta.as_mut().expect("the first chunk has metadata").membership = bytes.clone().into();
        let mut altered = victim.snapshot();
        altered[0].meta.as_mut().expect("the first chunk has metadata").total_bytes = bytes.len() as u64;
        altered.splice(1..altered.len() - 1, [pb::SnapshotChunk { data: bytes.into(), ..Default::default() }]);
        runtime.block_on(async {
            let answers = [
                victim.appended(append).await.err(),
                victim.client().propose(propose).await.err(),
                victim.install(snapshot).await.err(),
                victim.install(altered).await.err(),
            ];
            assert!(answers.iter().all(Option::is_some), "{answers:?}");
            victim.is_alive().await;
        });
        prop_assert_eq!(victim.held(), before);
    });
}

#[test]
fn arbitrary_well_formed_calls_do_not_stop_node() {
    let runtime = runtime();
    let calls = prop::collection::vec(any_call(), 1..8);
    let answered = Cell::new(0);
    proptest!(ProptestConfig::with_cases(96), |(calls in calls)| {
        runtime.block_on(async {
            let victim = Victim::new().await;
            for call in calls {
                let before = victim.held();
                match call.clone().make(&victim).await {
                    Ok(()) => answered.set(answered.get() + 1),
                    Err(status) => assert_eq!(victim.held(), before, "{call:?}: {status:?}"),
                }
                victim.is_alive().await;
            }
        });
    });
    assert!(answered.get() > 0, "every call was rejected, so no handler was tested");
}
