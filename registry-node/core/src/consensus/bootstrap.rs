//! How a node comes by its place in a cluster.
//!
//! A directory that knows its cluster says it. An empty one founds a cluster only together with all the others:
//! the member with the lowest id asks every named peer, gives the new cluster an id once all have answered that
//! they are empty too, has each of them keep that id, and only then begins. If any peer already runs, the empty
//! directory was wiped: a node that had voted and forgot it could vote again, and two leaders could be elected.
//! It must come back under a new id.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use proto::raft::v1 as pb;
use registry_catalog::Invalid;
use registry_storage::Recovered;
use tokio::time::Instant;
use tracing::{info, warn};
use uuid::Uuid;

use super::{
    codec,
    codec::Identity,
    error::removed_id_message,
    metadata,
    peer_server::PeerServer,
    peers::{Dial, client_at},
    types::Address,
};
use crate::config::{Config, MEMBERS_MAX, Origin};

/// Between two rounds of asking.
const ROUND: Duration = Duration::from_millis(100);
/// A peer answers this soon or not at all in this round.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// A joining node's question needs a round trip through the leader.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a waiting node says what it waits for.
const REMIND: Duration = Duration::from_secs(5);

/// Why a node has no place.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The directory is another node's.
    #[error("{} belongs to node {found}, and this is node {asked}: give each node its own --dir, or start it with --id {found}", .dir.display())]
    OtherNode {
        /// The directory.
        dir: std::path::PathBuf,
        /// Whose it is.
        found: u64,
        /// Who was started.
        asked: u64,
    },
    /// The directory was emptied while the cluster went on.
    #[error(
        "{dir} is empty, but node {peer} says that cluster {cluster} is running: node {id} has lost its memory and must not \
         vote again under its id. Replace it by a node with a new id: start `registry-node --id NEW --dir DIR --join {join}`, \
         then `registryctl --endpoints {rest} cluster replace {id} REST_URL_OF_NEW`", dir = .dir.display()
    )]
    Wiped {
        /// The directory.
        dir: std::path::PathBuf,
        /// This node.
        id: u64,
        /// Who knows better.
        peer: u64,
        /// The cluster it knows.
        cluster: String,
        /// That peer's address.
        join: String,
        /// That peer's REST address.
        rest: String,
    },
    /// The node's id was removed from the cluster it wants to join.
    #[error("cluster {cluster} cannot be joined: {why}: start this node again with another --id")]
    Removed {
        /// The cluster.
        cluster: String,
        /// When, and why that is for ever.
        why: String,
    },
    /// A peer keeps the id of a cluster that never began.
    #[error(
        "node {peer} keeps the id of another cluster that never began ({cluster}): empty its directory and start it again"
    )]
    Promised {
        /// The peer.
        peer: u64,
        /// The id it keeps.
        cluster: String,
    },
    /// More members than a new cluster may have.
    #[error("--members names {0} nodes; {max} are allowed", max = MEMBERS_MAX)]
    TooMany(usize),
    /// A peer says of itself what no member can.
    #[error("node {peer} cannot be a member: its {why}")]
    Unfit {
        /// The peer.
        peer: u64,
        /// What it says.
        why: Invalid,
    },
    /// The cluster to be joined cannot take the node.
    #[error("cannot join through {peer}: {why}")]
    Join {
        /// The peer asked.
        peer: String,
        /// What it said.
        why: String,
    },
    /// The store.
    #[error("cannot keep the cluster's id")]
    Io(#[from] std::io::Error),
}

/// A node's place.
#[derive(Debug)]
pub struct Bootstrapped {
    /// The cluster.
    pub cluster_id: Arc<str>,
    /// The members to begin with, if this node founds the cluster.
    pub found_with: Option<BTreeMap<u64, Address>>,
}

/// Finds the place, waiting for peers as long as it takes.
pub async fn bootstrap(
    config: &Config,
    found: &Recovered,
    server: &PeerServer,
    dial: &Dial,
) -> Result<Bootstrapped, Error> {
    let known = server.identity();
    if let Some(Identity { node_id, .. }) = known.as_ref().filter(|identity| identity.node_id != config.id) {
        return Err(Error::OtherNode { dir: config.dir.clone(), found: *node_id, asked: config.id });
    }
    let running = found.vote.is_some()
        || !found.log.is_empty()
        || found.snapshot.is_some()
        || found.quarantine.is_some();
    match (&config.origin, known) {
        (_, Some(known)) if running => {
            Ok(Bootstrapped { cluster_id: known.cluster_id.into(), found_with: None })
        }
        (Origin::Join(_), Some(known)) => {
            Ok(Bootstrapped { cluster_id: known.cluster_id.into(), found_with: None })
        }
        (Origin::Join(peer), None) => join(config, peer, server, dial).await,
        (Origin::Bootstrap(members), known) if members.keys().next() == Some(&config.id) => {
            found_cluster(config, members, known, server, dial).await
        }
        (Origin::Bootstrap(members), _) => await_founding(config, members, server, dial).await,
    }
}

/// Takes the cluster's id from a member; the leader sends everything else once it has been told of this node.
async fn join(config: &Config, peer: &str, server: &PeerServer, dial: &Dial) -> Result<Bootstrapped, Error> {
    let refused = |why: String| Error::Join { peer: peer.into(), why };
    let mut client = client_at(dial, peer);
    let mut question = tonic::Request::new(pb::IdentifyRequest { from: config.id, joining: true });
    metadata::set_feature_level(question.metadata_mut(), config.feature_level);
    let answer = tokio::time::timeout(JOIN_TIMEOUT, client.identify(question))
        .await
        .map_err(|_| refused("it does not answer".into()))?
        .map_err(|e| refused(e.message().into()))?
        .into_inner();
    if answer.cluster_id.is_empty() {
        return Err(refused("it belongs to no cluster yet".into()));
    }
    if let Some(revision) = answer.removed_at_revision {
        return Err(Error::Removed {
            cluster: answer.cluster_id,
            why: removed_id_message(config.id, revision),
        });
    }
    if answer.knows_you {
        return Err(Error::Wiped {
            dir: config.dir.clone(),
            id: config.id,
            peer: answer.node_id,
            cluster: answer.cluster_id,
            join: peer.into(),
            rest: answer.rest,
        });
    }
    let identity =
        Identity::told(answer.cluster_id.clone(), config.id).map_err(|e| refused(e.to_string()))?;
    server.adopt(identity).await?;
    let (Config { id, .. }, at) = (config, &config.advertise);
    info!(
        "joined cluster {}; tell it: registryctl --endpoints {} cluster join {} (then `cluster promote {id}`), or \
         `cluster replace OLD {}`",
        answer.cluster_id, answer.rest, at.rest, at.rest
    );
    Ok(Bootstrapped { cluster_id: answer.cluster_id.into(), found_with: None })
}

/// The founder's part.
async fn found_cluster(
    config: &Config,
    members: &BTreeMap<u64, String>,
    known: Option<Identity>,
    server: &PeerServer,
    dial: &Dial,
) -> Result<Bootstrapped, Error> {
    let mut reminder = Reminder::new();
    loop {
        let answers = ask(config, members, dial).await;
        refuse_founding(config, members, &answers)?;
        if answers.len() + 1 == members.len() {
            let found_with = addresses(config, &answers)?;
            let cluster_id = match &known {
                Some(known) => known.cluster_id.clone(),
                None => server
                    .identity()
                    .map_or_else(|| Uuid::new_v4().simple().to_string(), |identity| identity.cluster_id),
            };
            if let Some(other) =
                answers.iter().find(|a| !a.cluster_id.is_empty() && a.cluster_id != cluster_id)
            {
                return Err(Error::Promised { peer: other.node_id, cluster: other.cluster_id.clone() });
            }
            server.adopt(Identity { cluster_id: cluster_id.clone(), node_id: config.id }).await?;
            if adopted_by_all(config, members, &cluster_id, dial).await {
                info!(cluster = cluster_id, members = members.len(), "founding the cluster");
                return Ok(Bootstrapped { cluster_id: cluster_id.into(), found_with: Some(found_with) });
            }
        }
        reminder.waits_for(config, members, &answers);
        tokio::time::sleep(ROUND).await;
    }
}

/// Everybody else's part: wait for the founder, unless the cluster turns out to be running.
async fn await_founding(
    config: &Config,
    members: &BTreeMap<u64, String>,
    server: &PeerServer,
    dial: &Dial,
) -> Result<Bootstrapped, Error> {
    let mut reminder = Reminder::new();
    loop {
        if let Some(identity) = server.identity() {
            return Ok(Bootstrapped { cluster_id: identity.cluster_id.into(), found_with: None });
        }
        let answers = ask(config, members, dial).await;
        if server.identity().is_none() {
            refuse_founding(config, members, &answers)?;
        }
        reminder.waits_for(config, members, &answers);
        tokio::time::sleep(ROUND).await;
    }
}

async fn ask(config: &Config, members: &BTreeMap<u64, String>, dial: &Dial) -> Vec<pb::IdentifyResponse> {
    let others = members.iter().filter(|(id, _)| **id != config.id);
    let asked = others.map(|(id, address)| async move {
        let mut client = client_at(dial, config.peer_override.get(id).unwrap_or(address));
        let answer = tokio::time::timeout(
            ASK_TIMEOUT,
            client.identify(pb::IdentifyRequest { from: config.id, joining: false }),
        )
        .await
        .ok()?;
        answer.ok().map(tonic::Response::into_inner).filter(|answer| answer.node_id == *id)
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Fails if the cluster is running already, or would have too many members.
fn refuse_founding(
    config: &Config,
    members: &BTreeMap<u64, String>,
    answers: &[pb::IdentifyResponse],
) -> Result<(), Error> {
    match answers.iter().find(|answer| answer.initialised) {
        None if members.len() > MEMBERS_MAX => Err(Error::TooMany(members.len())),
        None => Ok(()),
        Some(answer) => Err(Error::Wiped {
            dir: config.dir.clone(),
            id: config.id,
            peer: answer.node_id,
            cluster: answer.cluster_id.clone(),
            join: members.get(&answer.node_id).cloned().unwrap_or_default(),
            rest: answer.rest.clone(),
        }),
    }
}

async fn adopted_by_all(
    config: &Config,
    members: &BTreeMap<u64, String>,
    cluster_id: &str,
    dial: &Dial,
) -> bool {
    let others = members.iter().filter(|(id, _)| **id != config.id);
    let asked = others.map(|(id, address)| async move {
        let mut client = client_at(dial, config.peer_override.get(id).unwrap_or(address));
        let request = pb::AdoptRequest { from: config.id, to: *id, cluster_id: cluster_id.into() };
        match tokio::time::timeout(ASK_TIMEOUT, client.adopt(request)).await {
            Ok(Ok(_)) => true,
            Ok(Err(status)) => {
                warn!(peer = id, "the peer does not take part yet: {}", status.message());
                false
            }
            Err(_) => false,
        }
    });
    join_all(asked).await.into_iter().all(|adopted| adopted)
}

/// Where all members are, as each says of itself.
fn addresses(config: &Config, answers: &[pb::IdentifyResponse]) -> Result<BTreeMap<u64, Address>, Error> {
    let mut addresses = BTreeMap::from([(config.id, Address::of(config))]);
    for pb::IdentifyResponse { node_id, name, peer, grpc, rest, .. } in answers.iter().cloned() {
        let address = Address { name, peer, grpc, rest };
        address.validate().map_err(|why| Error::Unfit { peer: node_id, why })?;
        addresses.insert(node_id, address);
    }
    Ok(addresses)
}

/// Says from time to time whom a node waits for.
struct Reminder(Instant);

impl Reminder {
    fn new() -> Self {
        Self(Instant::now() + REMIND)
    }

    fn waits_for(
        &mut self,
        config: &Config,
        members: &BTreeMap<u64, String>,
        answers: &[pb::IdentifyResponse],
    ) {
        if Instant::now() < self.0 {
            return;
        }
        self.0 = Instant::now() + REMIND;
        let silent: Vec<_> = members
            .iter()
            .filter(|(id, _)| **id != config.id && answers.iter().all(|answer| answer.node_id != **id))
            .map(|(id, address)| format!("{id}={address}"))
            .collect();
        info!(waiting_for = ?silent, "an empty node founds a cluster only when every member answers that it is empty too");
    }
}

/// What a directory says of itself.
pub fn identity_in(found: &Recovered) -> Result<Option<Identity>, String> {
    codec::decode_stored("the node's identity", found.identity.as_deref(), codec::decode_identity)
}
