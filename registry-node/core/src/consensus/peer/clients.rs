//! Connections to other nodes, with one persistent channel per peer and purpose. Each call carries the ids of the
//! cluster, sender and recipient. This file also makes the forwarding and hash calls, each with a deadline. Raft's own
//! RPCs are in `network`.

use std::{
    collections::BTreeMap,
    error::Error as _,
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use proto::raft::v1::{self as pb, raft_client::RaftClient};
use registry_catalog::{Effect, HASH_VERSION, InstanceId, decode_outcome, lineage::Position};
use tokio::time::Instant;
use tonic::{Code, Status, body::Body};
use tower::ServiceExt as _;

use super::{
    dialer::{Dial, Dialer, Tuning, Wire},
    known_commit::KnownCommit,
    links::Links,
    metadata,
};
use crate::{
    config::Config,
    consensus::{
        error::Error,
        store::hash_checkpoints::{CHECKPOINTS_MAX, HashCheckpoint},
        types::Address,
    },
};

/// Maximum size of a peer message: a snapshot chunk, or an append of several log frames.
pub const MESSAGE_BYTES_MAX: usize = 16 << 20;

/// A call failed because the connection was refused, so the peer did not receive it.
#[derive(Debug, thiserror::Error)]
#[error("no connection")]
pub struct NoConnection;

/// The purpose of a channel. Each purpose has its own channel, so that a snapshot never delays a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    Log,
    /// Raft's heartbeats, votes and other messages that are always small.
    Heartbeat,
    /// Probes that test whether large packets arrive.
    Probe,
    Snapshot,
    Forward,
    Deploys,
}

/// A peer's response to a hash request.
#[derive(Debug)]
pub enum HashResponse {
    /// The peer's hashes and capabilities.
    Hashes {
        /// Empty if the peer uses another hash version.
        checkpoints: Vec<HashCheckpoint>,
        /// The feature level that the peer supports.
        understands: u32,
        /// Whether the peer has enough disk space to be the leader.
        has_space: bool,
        /// The peer's history position.
        position: Option<Position>,
        /// Whether the peer's history lacks the position in the request.
        excludes_us: bool,
    },
    /// The peer rejected this node, which was removed or does not support the cluster's feature level.
    Refused(String),
    /// The request failed or timed out.
    Silence,
}

/// Persistent channels to the other nodes. Cheap to clone.
#[derive(Clone)]
pub struct Peers(Arc<Inner>);

struct Inner {
    id: u64,
    cluster_id: Arc<str>,
    overrides: BTreeMap<u64, String>,
    /// URLs of members that respond at their `--members` address instead of the recorded one.
    redirects: Mutex<BTreeMap<u64, String>>,
    dialer: Dialer,
    channels: Mutex<BTreeMap<(u64, Purpose), Channel>>,
    links: Links,
    known_commit: KnownCommit,
}

struct Channel {
    url: String,
    tuning: Tuning,
    wire: Wire,
    /// Set once another node than the intended one has responded.
    is_misdirected: Arc<AtomicBool>,
}

impl Peers {
    pub fn new(config: &Config, cluster_id: Arc<str>, dial: Dial) -> Self {
        let (overrides, dialer) = (config.peer_override.clone(), Dialer::new(config, &dial));
        let (redirects, channels, links, known_commit) = Default::default();
        Self(Arc::new(Inner {
            id: config.id,
            cluster_id,
            overrides,
            redirects,
            dialer,
            channels,
            links,
            known_commit,
        }))
    }

    /// Returns the URL for calls to node `id`: its override, its redirect or else the `recorded` one.
    pub fn url(&self, id: u64, recorded: &str) -> String {
        let redirect = || self.0.redirects.lock().expect("the lock is not poisoned").get(&id).cloned();
        let overridden = self.0.overrides.get(&id).map(|to| format!("http://{to}"));
        overridden.or_else(redirect).unwrap_or_else(|| recorded.to_owned())
    }

    /// The newest commit index that a peer has reported.
    pub fn known_commit(&self) -> &KnownCommit {
        &self.0.known_commit
    }

    /// The state of the links to the other nodes.
    pub fn links(&self) -> &Links {
        &self.0.links
    }

    /// Returns whether `--peer-override` lists node `id`.
    pub fn has_override(&self, id: u64) -> bool {
        self.0.overrides.contains_key(&id)
    }

    /// Directs later calls to node `id` to `url`, or back to its recorded URL.
    pub fn redirect(&self, id: u64, url: Option<String>) {
        let mut redirects = self.0.redirects.lock().expect("the lock is not poisoned");
        match url {
            Some(url) => redirects.insert(id, url),
            None => redirects.remove(&id),
        };
    }

    /// Returns a client for node `id`, or for any node, at `url` on a connection of its own.
    pub fn client_at(&self, id: Option<u64>, url: &str) -> RaftClient<Wire> {
        client_on(self.0.dialer.open(id, url, Tuning::default()))
    }

    /// Returns a client for node `id`, whose recorded URL is `peer`.
    pub fn client(&self, id: u64, peer: &str, purpose: Purpose) -> RaftClient<Wire> {
        client_on(self.channel(id, peer, purpose))
    }

    /// Returns the channel that [`Peers::client`] uses.
    pub fn channel(&self, id: u64, peer: &str, purpose: Purpose) -> Wire {
        let url = self.url(id, peer);
        let small_packets = match purpose {
            Purpose::Heartbeat => true,
            Purpose::Probe => false,
            _ => self.0.links.needs_small_packets(id),
        };
        let tuning = Tuning { small_packets, bulk: purpose == Purpose::Snapshot };
        let mut channels = self.0.channels.lock().expect("the lock is not poisoned");
        let known = channels.get(&(id, purpose)).filter(|known| known.url == url && known.tuning == tuning);
        known.map(|known| known.wire.clone()).unwrap_or_else(|| {
            let channel = self.open(id, url, tuning);
            let wire = channel.wire.clone();
            channels.insert((id, purpose), channel);
            wire
        })
    }

    fn open(&self, id: u64, url: String, tuning: Tuning) -> Channel {
        let expected = metadata::responder(id, &self.0.cluster_id);
        let is_misdirected = Arc::<AtomicBool>::default();
        let flag = is_misdirected.clone();
        let check = move |response: http::Response<Body>| {
            if response.headers().get(metadata::RESPONDER).is_some_and(|found| *found != expected) {
                flag.store(true, Ordering::Relaxed);
            }
            response
        };
        let wire = Wire::new(self.0.dialer.open(Some(id), &url, tuning).map_response(check));
        Channel { url, tuning, wire, is_misdirected }
    }

    /// Returns whether any connection for node `id` leads to another node.
    pub fn is_misdirected(&self, id: u64) -> bool {
        let channels = self.0.channels.lock().expect("the lock is not poisoned");
        channels.iter().any(|((to, _), channel)| *to == id && channel.is_misdirected.load(Ordering::Relaxed))
    }

    /// Makes all later calls to node `id` use new connections.
    pub fn reconnect_all(&self, id: u64) {
        self.0.channels.lock().expect("the lock is not poisoned").retain(|(to, _), _| *to != id);
    }

    /// Makes the next call to node `id` for `purpose` use a new connection.
    pub fn reconnect(&self, id: u64, purpose: Purpose) {
        self.0.channels.lock().expect("the lock is not poisoned").remove(&(id, purpose));
    }

    /// Returns the header for a call to node `to`.
    pub fn header(&self, to: u64) -> Option<pb::PeerHeader> {
        Some(pb::PeerHeader { cluster_id: self.0.cluster_id.to_string(), from: self.0.id, to })
    }

    /// Forwards proposals to the leader. Returns one outcome for each, in order.
    pub async fn propose(
        &self,
        id: u64,
        address: &Address,
        commands: Vec<Bytes>,
        deadline: Instant,
    ) -> Result<Vec<Result<Effect, Error>>, Error> {
        let count = commands.len();
        let request = pb::ProposeRequest { header: self.header(id), commands };
        let mut client = self.client(id, &address.peer, Purpose::Forward);
        let outcomes = complete(by(deadline, client.propose(request)).await?.outcomes, count)?;
        Ok(outcomes.into_iter().map(|outcome| proposed(outcome.result)).collect())
    }

    /// Requests a read index from the leader.
    pub async fn read_index(&self, id: u64, address: &Address, deadline: Instant) -> Result<u64, Error> {
        let request = pb::ReadIndexRequest { header: self.header(id) };
        let mut client = self.client(id, &address.peer, Purpose::Forward);
        Ok(by(deadline, client.read_index(request)).await?.index)
    }

    /// Forwards heartbeats to the leader.
    pub async fn heartbeat(
        &self,
        id: u64,
        address: &Address,
        beats: &[(InstanceId, Option<u64>)],
        deadline: Instant,
    ) -> Result<Vec<bool>, Error> {
        let count = beats.len();
        let beats = beats
            .iter()
            .map(|(id, rev)| pb::PeerBeat { id: id.to_string(), reg_rev: rev.unwrap_or(0) })
            .collect();
        let request = pb::PeerHeartbeatRequest { header: self.header(id), beats };
        let mut client = self.client(id, &address.peer, Purpose::Forward);
        complete(by(deadline, client.heartbeat(request)).await?.renewed, count)
    }

    /// Requests a peer's catalog hashes, and sends it the feature level that this binary supports and this node's
    /// history position.
    pub async fn catalog_marks(
        &self,
        id: u64,
        peer: &str,
        understood: u32,
        own: Option<Position>,
        deadline: Instant,
    ) -> HashResponse {
        let mut request = tonic::Request::new(pb::CatalogMarksRequest { header: self.header(id) });
        metadata::set_feature_level(request.metadata_mut(), understood);
        metadata::set_position(request.metadata_mut(), own);
        let mut client = self.client(id, peer, Purpose::Forward);
        match tokio::time::timeout_at(deadline, client.catalog_marks(request)).await {
            Ok(Ok(answer)) => {
                let understands = metadata::feature_level(answer.metadata());
                let has_space = metadata::has_space(answer.metadata());
                let position = metadata::position(answer.metadata());
                let excludes_us = metadata::excludes_asker(answer.metadata());
                let pb::CatalogMarksResponse { hash_version, marks } = answer.into_inner();
                let marks =
                    marks.into_iter().map(|pb::CatalogMark { index, hash }| HashCheckpoint { index, hash });
                let comparable = if hash_version == HASH_VERSION { CHECKPOINTS_MAX } else { 0 };
                let checkpoints = marks.take(comparable).collect();
                HashResponse::Hashes { checkpoints, understands, has_space, position, excludes_us }
            }
            Ok(Err(status)) if status.code() == Code::PermissionDenied => {
                HashResponse::Refused(status.message().to_owned())
            }
            _ => HashResponse::Silence,
        }
    }
}

/// A client for a peer that is not yet a member, for bootstrap.
pub fn client_at(config: &Config, dial: &Dial, id: Option<u64>, address: &str) -> RaftClient<Wire> {
    client_on(Dialer::new(config, dial).open(id, &format!("http://{address}"), Tuning::default()))
}

fn client_on(channel: Wire) -> RaftClient<Wire> {
    RaftClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// Runs a forwarded call with a deadline and maps its failure to an [`Error`].
pub async fn by<T>(
    deadline: Instant,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, Error> {
    match tokio::time::timeout_at(deadline, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) if never_sent(&status) || status.code() == Code::FailedPrecondition => {
            Err(Error::NoLeader)
        }
        Ok(Err(status)) if matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated) => {
            Err(Error::NotReady { why: status.message().to_owned() })
        }
        Ok(Err(status)) => {
            Err(Error::Unknown { why: format!("the request to the leader failed: {}", status.message()) })
        }
        Err(_) => Err(Error::Unknown { why: "the request to the leader timed out".into() }),
    }
}

/// Returns whether a call failed before it was connected, in which case the peer did not receive it.
fn never_sent(status: &Status) -> bool {
    let mut cause = status.source();
    while let Some(error) = cause {
        if error.is::<tonic::ConnectError>() || error.is::<NoConnection>() {
            return true;
        }
        cause = error.source();
    }
    false
}

/// Returns whether a call failed because the peer's host refused the connection.
pub fn was_refused(status: &Status) -> bool {
    std::iter::successors(status.source(), |&error| error.source()).any(|error| {
        let kind = error.downcast_ref::<io::Error>().map(io::Error::kind);
        kind == Some(io::ErrorKind::ConnectionRefused) || error.is::<NoConnection>()
    })
}

/// Checks that the leader returned exactly `count` results.
fn complete<T>(answers: Vec<T>, count: usize) -> Result<Vec<T>, Error> {
    match answers.len() == count {
        true => Ok(answers),
        false => Err(Error::Unknown { why: "the leader returned the wrong number of results".into() }),
    }
}

/// Decodes the leader's result for one proposal.
fn proposed(result: Option<pb::propose_outcome::Result>) -> Result<Effect, Error> {
    match result {
        Some(pb::propose_outcome::Result::Outcome(effect)) => {
            let outcome = decode_outcome(&effect.outcome).map_err(|e| Error::Unknown {
                why: format!("failed to decode the leader's response: {e}"),
            })?;
            Ok(Effect { revision: effect.revision, outcome })
        }
        Some(pb::propose_outcome::Result::Error(error)) => Err(from_peer(error)),
        None => Err(Error::Unknown { why: "the leader's response is empty".into() }),
    }
}

/// Converts a peer's error to a local one.
pub fn from_peer(error: pb::PeerError) -> Error {
    let why = error.message;
    match error.code.as_str() {
        "NO_LEADER" => Error::NoLeader,
        "NOT_READY" => Error::NotReady { why },
        "OVERLOADED" => Error::Overloaded { what: why },
        "REFUSED" => Error::Refused { why },
        "DISK_FULL" => Error::DiskFull { why },
        _ => Error::Unknown { why },
    }
}

/// Converts a local error for sending to a peer.
pub fn to_peer(error: &Error) -> pb::PeerError {
    let (code, message) = match error {
        Error::NoLeader => ("NO_LEADER", String::new()),
        Error::NotReady { why } => ("NOT_READY", why.clone()),
        Error::Overloaded { what } => ("OVERLOADED", what.clone()),
        Error::Refused { why } => ("REFUSED", why.clone()),
        Error::DiskFull { why } => ("DISK_FULL", why.clone()),
        Error::Unknown { why } => ("UNKNOWN", why.clone()),
    };
    pb::PeerError { code: code.into(), message }
}
