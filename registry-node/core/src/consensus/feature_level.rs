//! Feature levels, which keep a cluster of mixed versions from replicating anything that a member does not support.
//!
//! Each node includes its supported level in the requests and responses of the corruption check, once a second. When
//! every member supports a higher level than the cluster's, the leader raises the cluster's level permanently. Peers
//! then reject an older binary: it cannot join, and it halts if it is a member. A node also checks its own level,
//! because no peer may be reachable.
//!
//! A new cluster does not wait for the first corruption check. Its nodes exchange their levels as soon as they have a
//! leader, and report ready only once the level is raised or a member is known to be older.

use std::time::Duration;

use futures_util::future::join_all;
use registry_catalog::{Catalog, Command, Proposal};
use registry_storage::Recovered;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Status;
use tracing::{info, warn};

use super::{
    Consensus, RETRY, changed_or,
    error::Error,
    hash_checkpoints::HashResponse,
    provenance,
    types::{EncodedProposal, LeaderState},
};
use crate::config::{Config, Origin};

/// How long a new cluster waits for a member that does not respond. After that it reports ready at level 0.
const INITIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns whether this node is about to create a cluster.
pub(super) fn is_new_cluster(config: &Config, recovered: &Recovered) -> bool {
    let is_empty = recovered.vote.is_none() && recovered.log.is_empty() && recovered.quarantine.is_none();
    is_empty && matches!(config.origin, Origin::Bootstrap(_))
}

impl Consensus {
    /// In a new cluster, waits until the level is as high as all members support. The leader raises it.
    pub(super) async fn raise_initial_level(self) {
        let mut applied = self.0.applied.clone();
        let is_new = *self.0.raising_level.borrow();
        if is_new && applied.wait_for(Option::is_some).await.is_ok() {
            let deadline = Instant::now() + INITIAL_TIMEOUT;
            let raised = async {
                let mut supported = None;
                while self.0.watchable.read(Catalog::feature_level)
                    < supported.unwrap_or(self.0.feature_level)
                {
                    match supported {
                        Some(level) => {
                            self.raise_level(level, deadline).await;
                            changed_or(Instant::now() + RETRY, &mut applied).await;
                        }
                        None => supported = self.level_of_all_members(deadline).await,
                    }
                }
            };
            let _ = timeout_at(deadline, raised).await; // the corruption check raises the level later
        }
        self.0.raising_level.send_replace(false);
    }

    /// Returns the level that all members support. If one does not respond, returns `None` after a short pause.
    async fn level_of_all_members(&self, deadline: Instant) -> Option<u32> {
        let (own, members) = (self.0.feature_level, self.members());
        let others = members.iter().filter(|member| member.id != self.0.id);
        let asked = others.map(|member| self.0.peers.catalog_marks(member.id, &member.peer, own, deadline));
        let mut level = Some(own);
        for response in join_all(asked).await {
            level = match response {
                HashResponse::Hashes { understands, .. } => level.min(Some(understands)),
                _ => None,
            };
        }
        if level.is_none() {
            sleep(RETRY).await;
        }
        level
    }

    /// Fails while a new cluster is still raising its level.
    pub(super) fn check_initial_level(&self) -> Result<(), Error> {
        match *self.0.raising_level.borrow() {
            true => Err(Error::NotReady { why: "the new cluster is waiting for all of its members".into() }),
            false => Ok(()),
        }
    }

    /// Waits until a new cluster has raised its level as far as it can. Returns at once in any other cluster.
    pub async fn await_initial_level(&self, deadline: Instant) -> Result<(), Error> {
        let mut raising = self.0.raising_level.subscribe();
        let _ = timeout_at(deadline, raising.wait_for(|raising| !raising)).await; // checked below
        self.check_initial_level()
    }

    /// Raises the cluster's level to `understood`, the level that all members support, if that is higher and this node
    /// is the leader. A failure is retried after the next corruption check.
    pub(super) async fn raise_level(&self, understood: u32, deadline: Instant) {
        let leads = matches!(self.leader_state(), LeaderState::Here { .. });
        if !leads || understood <= self.0.watchable.read(Catalog::feature_level) {
            return;
        }
        let cause = provenance("registry".into(), "all members support this feature level".into());
        let command = Command::SetFeatureLevel { level: understood };
        match self
            .propose(EncodedProposal::new(Proposal { command, cause, origin: None, guard: None }), deadline)
            .await
        {
            Ok(_) => info!(feature_level = understood, "raised the cluster's feature level"),
            Err(error) => {
                warn!(%error, feature_level = understood, "failed to raise the cluster's feature level, will retry")
            }
        }
    }

    /// Halts this node if the binary does not support the cluster's level in the applied state.
    pub(super) async fn halt_if_outdated(&self) {
        if let Err(refused) = self.admit(self.0.id, self.0.feature_level) {
            self.halt(refused.message().to_owned()).await;
        }
    }

    /// Rejects node `from` if its supported level is below the cluster's.
    pub(super) fn admit(&self, from: u64, understood: u32) -> Result<(), Status> {
        let level = self.0.watchable.read(Catalog::feature_level);
        if understood >= level {
            return Ok(());
        }
        Err(Status::permission_denied(format!(
            "the cluster has reached feature level {level}, but node {from} supports only {understood}: start it with a \
             newer binary"
        )))
    }
}
