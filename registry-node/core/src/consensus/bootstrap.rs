//! Creates a cluster, joins one, or resumes membership in one.
//!
//! A node with existing state uses its stored cluster id. Empty nodes create a cluster only if all members take part.
//! The member with the lowest id, the founder, queries every listed peer. Once all have reported that they are empty,
//! it generates a cluster id, has each peer store it, and only then initializes Raft.
//!
//! If a peer is already running, the empty directory was wiped. A node that has lost its vote could vote twice in one
//! term and let two leaders be elected, so it must rejoin under a new id.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use flux_input::shell;
use futures_util::future::join_all;
use proto::raft::v1 as pb;
use registry_catalog::Invalid;
use registry_storage::Recovered;
use tokio::time::Instant;
use tracing::{info, warn};
use uuid::Uuid;

use super::{
    codec::{self, Identity},
    error::removed_id_message,
    peer::{
        clients::client_at,
        dialer::{Dial, tls_failure},
        metadata,
    },
    server::PeerServer,
    types::Address,
};
use crate::config::{Config, MEMBERS_MAX, Origin};

/// Interval between two rounds of peer queries.
const ROUND: Duration = Duration::from_millis(100);
/// Timeout of one peer query.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout of a join request, which needs a round trip to the leader.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between log messages about missing peers.
const REMIND: Duration = Duration::from_secs(5);

/// Why a node cannot create or join a cluster.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The directory belongs to another node.
    #[error("{} belongs to node {found}, but this is node {asked}: give each node its own --dir, or start it with --id {found}", .dir.display())]
    OtherNode {
        /// The directory.
        dir: std::path::PathBuf,
        /// The node id stored in the directory.
        found: u64,
        /// The configured node id.
        asked: u64,
    },
    /// The directory is empty, but the node is a member of a running cluster.
    #[error(
        "{dir} is empty, but node {peer} reports that cluster {cluster} is running: node {id} has lost its data and must not \
         vote again under its id. Replace it by a node with a new id: start `registry-node --id NEW --dir DIR --join {join}`, \
         then `registryctl --endpoints {rest} cluster replace {id} REST_URL_OF_NEW`",
        dir = .dir.display(), join = shell::word(.join), rest = shell::word(.rest)
    )]
    Wiped {
        /// The directory.
        dir: std::path::PathBuf,
        /// This node.
        id: u64,
        /// The peer that reported the running cluster.
        peer: u64,
        /// The id of that cluster.
        cluster: String,
        /// That peer's address.
        join: String,
        /// That peer's REST address.
        rest: String,
    },
    /// The directory is empty, and a node in `--members` is in a running cluster that does not list this node.
    #[error(
        "{dir} is empty, but node {peer} already belongs to cluster {cluster} and does not list node {id} as a member. \
         --members only creates a new cluster, from empty directories. To add this node, start it with --join {join} instead. \
         If node {id} was a member, it has lost its data: replace it by a node with a new id, started with --join", dir = .dir.display()
    )]
    NotListed {
        /// The directory.
        dir: std::path::PathBuf,
        /// This node.
        id: u64,
        /// The peer that reported the running cluster.
        peer: u64,
        /// The id of that cluster.
        cluster: String,
        /// That peer's address.
        join: String,
    },
    /// The node's id was removed from the cluster it wants to join.
    #[error("cannot join cluster {cluster}: {why}. Start this node again with another --id")]
    Removed {
        /// The cluster.
        cluster: String,
        /// The revision of the removal, and why the id cannot be reused.
        why: String,
    },
    /// A peer has stored the id of another cluster, whose bootstrap never completed.
    #[error(
        "node {peer} has the id of another cluster ({cluster}) whose bootstrap never completed: empty its directory and start it again"
    )]
    Promised {
        /// The peer.
        peer: u64,
        /// The cluster id that the peer has stored.
        cluster: String,
    },
    /// More members than a new cluster may have.
    #[error("--members lists {0} nodes; at most {max} are allowed", max = MEMBERS_MAX)]
    TooMany(usize),
    /// A peer reported an invalid name or address.
    #[error("node {peer} cannot be a member: its {why}")]
    Unfit {
        /// The peer.
        peer: u64,
        /// The invalid field.
        why: Invalid,
    },
    /// The join request failed.
    #[error("cannot join through {peer}: {why}")]
    Join {
        /// The address of the contacted peer.
        peer: String,
        /// The cause of the failure.
        why: String,
    },
    /// The cluster id could not be written to the store.
    #[error("cannot store the cluster id")]
    Io(#[from] std::io::Error),
}

/// The result of [`bootstrap()`].
#[derive(Debug)]
pub struct Bootstrapped {
    /// The cluster id.
    pub cluster_id: Arc<str>,
    /// The initial members, if this node is the founder.
    pub found_with: Option<BTreeMap<u64, Address>>,
}

/// Determines this node's cluster. Waits for peers without a time limit.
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

/// Fetches the cluster id from a member. The leader sends all other state once this node has been added.
async fn join(config: &Config, peer: &str, server: &PeerServer, dial: &Dial) -> Result<Bootstrapped, Error> {
    let refused = |why: String| Error::Join { peer: peer.into(), why };
    server.set_startup_phase(format!("joining the cluster through {peer}"));
    let mut client = client_at(config, dial, None, peer);
    let mut question = tonic::Request::new(pb::IdentifyRequest { from: config.id, joining: true });
    metadata::set_feature_level(question.metadata_mut(), config.feature_level);
    let answer = tokio::time::timeout(JOIN_TIMEOUT, client.identify(question))
        .await
        .map_err(|_| refused("the request timed out".into()))?
        .map_err(|e| refused(join_failure(config, &e)))?
        .into_inner();
    if answer.cluster_id.is_empty() {
        return Err(refused("the peer is not a member of a cluster yet".into()));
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
        Identity::from_peer(answer.cluster_id.clone(), config.id).map_err(|e| refused(e.to_string()))?;
    server.adopt(identity).await?;
    let (Config { id, .. }, at) = (config, &config.advertise);
    info!(
        "joined cluster {}. Unless `registryctl join` is adding this node, run: registryctl --endpoints {} cluster join {} \
         (then `cluster promote {id}`), or `cluster replace OLD {}`",
        answer.cluster_id,
        shell::word(&answer.rest),
        shell::word(&at.rest),
        shell::word(&at.rest)
    );
    Ok(Bootstrapped { cluster_id: answer.cluster_id.into(), found_with: None })
}

fn join_failure(config: &Config, status: &tonic::Status) -> String {
    let is_plain = config.tls.as_ref().is_none_or(|tls| tls.peer_mode.is_none());
    // Only a status that the peer did not send has a source.
    let hint = match std::error::Error::source(status) {
        Some(_) if is_plain => {
            "; check that this is the peer port of a running node. If that uses TLS, this node needs --tls-ca"
        }
        _ => "",
    };
    tls_failure(status).unwrap_or_else(|| format!("{}{hint}", status.message()))
}

/// Creates the cluster. Runs on the founder.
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
                info!(cluster = cluster_id, members = members.len(), "creating a new cluster");
                return Ok(Bootstrapped { cluster_id: cluster_id.into(), found_with: Some(found_with) });
            }
        }
        reminder.report(server, waiting_for(config, members, &answers));
        tokio::time::sleep(ROUND).await;
    }
}

/// Waits for the founder to assign a cluster id. Fails if the cluster is already running.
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
        reminder.report(server, waiting_for(config, members, &answers));
        tokio::time::sleep(ROUND).await;
    }
}

async fn ask(config: &Config, members: &BTreeMap<u64, String>, dial: &Dial) -> Vec<pb::IdentifyResponse> {
    let others = members.iter().filter(|(id, _)| **id != config.id);
    let asked = others.map(|(id, address)| async move {
        let mut client = client_at(config, dial, Some(*id), config.peer_override.get(id).unwrap_or(address));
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
        Some(answer) if !answer.knows_you => Err(Error::NotListed {
            dir: config.dir.clone(),
            id: config.id,
            peer: answer.node_id,
            cluster: answer.cluster_id.clone(),
            join: members.get(&answer.node_id).cloned().unwrap_or_default(),
        }),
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
        let mut client = client_at(config, dial, Some(*id), config.peer_override.get(id).unwrap_or(address));
        let request = pb::AdoptRequest { from: config.id, to: *id, cluster_id: cluster_id.into() };
        match tokio::time::timeout(ASK_TIMEOUT, client.adopt(request)).await {
            Ok(Ok(_)) => true,
            Ok(Err(status)) => {
                warn!(peer = id, "the peer has not accepted the cluster id yet: {}", status.message());
                false
            }
            Err(_) => false,
        }
    });
    join_all(asked).await.into_iter().all(|adopted| adopted)
}

/// Collects and validates the addresses that the members advertise.
fn addresses(config: &Config, answers: &[pb::IdentifyResponse]) -> Result<BTreeMap<u64, Address>, Error> {
    let mut addresses = BTreeMap::from([(config.id, Address::of(config))]);
    for pb::IdentifyResponse { node_id, name, peer, grpc, rest, .. } in answers.iter().cloned() {
        let address = Address { name, peer, grpc, rest };
        address.validate().map_err(|why| Error::Unfit { peer: node_id, why })?;
        addresses.insert(node_id, address);
    }
    Ok(addresses)
}

/// Describes what a node that takes part in creating a cluster is waiting for.
fn waiting_for(config: &Config, members: &BTreeMap<u64, String>, answers: &[pb::IdentifyResponse]) -> String {
    let silent: Vec<_> = members
        .iter()
        .filter(|(id, _)| **id != config.id && answers.iter().all(|answer| answer.node_id != **id))
        .map(|(id, address)| format!("{id}={}", config.peer_override.get(id).unwrap_or(address)))
        .collect();
    if silent.is_empty() {
        let founder = members.keys().next().unwrap_or(&config.id);
        return format!(
            "waiting for node {founder} to create the cluster: every node needs the same --members"
        );
    }
    format!(
        "waiting for peers {}: a new cluster is created only after every member has reported an empty directory",
        silent.join(", ")
    )
}

/// Publishes what the node is waiting for, and logs it periodically.
struct Reminder(Instant);

impl Reminder {
    fn new() -> Self {
        Self(Instant::now() + REMIND)
    }

    fn report(&mut self, server: &PeerServer, phase: String) {
        if Instant::now() >= self.0 {
            self.0 = Instant::now() + REMIND;
            info!("{phase}");
        }
        server.set_startup_phase(phase);
    }
}

/// Decodes the identity in a recovered store, if it has one.
pub fn identity_in(found: &Recovered) -> Result<Option<Identity>, String> {
    codec::decode_stored("the node's identity", found.identity.as_deref(), codec::decode_identity)
}
