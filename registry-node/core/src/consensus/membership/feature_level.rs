//! Feature levels, which keep a cluster of mixed versions from replicating anything that a member does not support.
//!
//! Each node includes its supported level in the requests and responses of the corruption check, once a second. When
//! every member supports a higher level than the cluster's, the leader raises the cluster's level permanently. Peers
//! then reject an older binary: it cannot join, and it halts if it is a member. A node also checks its own level,
//! because no peer may be reachable.
//!
//! The leader raises a cluster to [`FEATURE_LEVEL_MIN`] without asking its peers. A node serves nothing until then.
//!
//! A new cluster does not wait for the first corruption check to go higher. Its nodes exchange their levels at once,
//! and report ready only once the level is raised or a member is known to be older. A member that does not respond is
//! taken to run the same release, because a cluster is created with one.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use registry_catalog::{Catalog, Command, FEATURE_LEVEL_MIN, Proposal};
use registry_storage::Recovered;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tonic::Status;
use tracing::{info, warn};

use crate::{
    config::{Config, Origin},
    consensus::{
        error::Error,
        leadership::Leadership,
        node::{Node, RETRY, changed_or},
        peer::clients::HashResponse,
        types::{EncodedProposal, LeaderState},
        writes::{Writes, provenance},
    },
    ordered_watch,
};

/// How long a new cluster waits for a member that does not respond.
const INITIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout of one attempt to reach the lowest level, and the least interval between two that fail.
const ATTEMPT: Duration = Duration::from_secs(1);

/// Returns whether this node is about to create a cluster.
pub fn is_new_cluster(config: &Config, recovered: &Recovered) -> bool {
    let is_empty = recovered.vote.is_none() && recovered.log.is_empty() && recovered.quarantine.is_none();
    is_empty && matches!(config.origin, Origin::Bootstrap(_))
}

/// Raises and enforces the cluster's feature level.
pub struct FeatureLevel {
    node: Arc<Node>,
    leadership: Arc<Leadership>,
    writes: Arc<Writes>,
    /// True while a new cluster is raising its level for the first time.
    raising: ordered_watch::Sender<bool>,
}

impl FeatureLevel {
    /// `is_new` is the result of [`is_new_cluster`].
    pub fn new(node: Arc<Node>, leadership: Arc<Leadership>, writes: Arc<Writes>, is_new: bool) -> Arc<Self> {
        Arc::new(Self { node, leadership, writes, raising: ordered_watch::channel(is_new).0 })
    }

    /// Waits until the cluster is at the lowest level, and a new cluster at the level that all members support. The leader
    /// raises it.
    pub async fn raise_initial_level(self: Arc<Self>) {
        let mut applied = self.node.applied().clone();
        while self.level() < FEATURE_LEVEL_MIN {
            if self.node.stopped() {
                return;
            }
            // An entry of an earlier term may raise the level, so a new leader applies those first.
            if let LeaderState::Here { term } = self.node.leader_state()
                && self.node.has_applied_own_entry(term)
            {
                let deadline = Instant::now() + ATTEMPT;
                self.raise_level(FEATURE_LEVEL_MIN, deadline).await;
                if self.level() < FEATURE_LEVEL_MIN {
                    sleep_until(deadline).await;
                }
            } else {
                changed_or(Instant::now() + RETRY, &mut applied).await;
            }
        }
        self.node.note_min_level();
        let is_new = *self.raising.borrow();
        if is_new {
            let (own, asked_until) = (self.node.settings().feature_level, Instant::now() + INITIAL_TIMEOUT);
            let deadline = asked_until + ATTEMPT;
            let raised = async {
                let mut supported = None;
                while self.level() < supported.unwrap_or(own) {
                    match supported {
                        Some(level) => {
                            self.raise_level(level, deadline).await;
                            changed_or(Instant::now() + RETRY, &mut applied).await;
                        }
                        None => supported = self.level_of_all_members(asked_until).await,
                    }
                }
            };
            let _ = timeout_at(deadline, raised).await; // the corruption check raises the level later
        }
        self.raising.send_replace(false);
    }

    /// Returns the cluster's level in the applied state.
    fn level(&self) -> u32 {
        self.node.watchable().read(Catalog::feature_level)
    }

    /// Returns the level that all members support. If one does not respond before `deadline`, returns `None` after a short
    /// pause, and at that time the level of the others.
    async fn level_of_all_members(&self, deadline: Instant) -> Option<u32> {
        let (own, members) = (self.node.settings().feature_level, self.node.members());
        let others = members.iter().filter(|member| member.id != self.node.id());
        let asked = others
            .map(|member| self.node.peers().catalog_marks(member.id, &member.peer, own, None, deadline));
        let (mut level, mut is_complete) = (own, true);
        for response in join_all(asked).await {
            match response {
                HashResponse::Hashes { understands, .. } => level = level.min(understands),
                _ => is_complete = false,
            }
        }
        if is_complete || level < own || Instant::now() + RETRY >= deadline {
            return Some(level);
        }
        sleep(RETRY).await;
        None
    }

    /// Fails while a new cluster is still raising its level.
    pub fn check_initial_level(&self) -> Result<(), Error> {
        match *self.raising.borrow() {
            true => Err(Error::NotReady { why: "the new cluster is waiting for all of its members".into() }),
            false => Ok(()),
        }
    }

    /// Waits until a new cluster has raised its level as far as it can. Returns at once in any other cluster.
    pub async fn await_initial_level(&self, deadline: Instant) -> Result<(), Error> {
        let mut raising = self.raising.subscribe();
        let _ = timeout_at(deadline, raising.wait_for(|raising| !raising)).await; // checked below
        self.check_initial_level()
    }

    /// Raises the cluster's level to `understood`, if that is higher and this node is the leader. The caller retries
    /// after a failure.
    pub async fn raise_level(&self, understood: u32, deadline: Instant) {
        let leads = matches!(self.node.leader_state(), LeaderState::Here { .. });
        if !leads || understood <= self.level() {
            return;
        }
        let cause = provenance("registry".into(), "all members support this feature level".into());
        let command = Command::SetFeatureLevel { level: understood };
        match self
            .writes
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
    pub async fn halt_if_outdated(&self) {
        if let Err(refused) = self.admit(self.node.id(), self.node.settings().feature_level) {
            self.leadership.halt(refused.message().to_owned()).await;
        }
    }

    /// Rejects node `from` if its supported level is below the cluster's.
    pub fn admit(&self, from: u64, understood: u32) -> Result<(), Status> {
        let level = self.level();
        if understood >= level {
            return Ok(());
        }
        Err(Status::permission_denied(format!(
            "the cluster has reached feature level {level}, but node {from} supports only {understood}: start it with a \
             newer binary"
        )))
    }
}
