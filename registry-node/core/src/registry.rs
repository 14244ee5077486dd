//! The registry's operations, one method each, independent of the protocol and of the node's role.
//!
//! Writes are proposed on the leader. A linearizable read waits until this node has applied everything that the leader
//! had committed when the read began. Heartbeats go to the leader's lease keeper. Calls wait for a leader for up to
//! [`Limits::call_timeout`], so a client without failover sees an election as a slow response instead of an error.
//!
//! A protocol adapter holds a [`Gate`], which returns a [`Registry`] for each authenticated caller. Each operation starts
//! by stating what it needs from that caller, and gets the node's state only in return.

mod blocking;
mod cluster;
mod deploys;
mod gate;
mod handle;
mod hosts;
mod instances;
mod internal;
mod keys;
mod quota;
mod routes;
mod tables;
mod tokens;

use std::sync::{Arc, OnceLock};

use registry_catalog::Catalog;
pub use registry_catalog::ServiceSummary;
use tokio::{sync::Semaphore, time::Instant};

pub use self::{
    cluster::{
        admin::Statistics,
        backup::{Backup, RestoreMode, Restored},
        histories::{Histories, Source},
    },
    deploys::{
        barriers::{Drained, Revised, WAIT_MAX},
        engine::{DeployChange, DeployList},
        pauses::Pause,
    },
    gate::Gate,
    handle::{Client, Registry},
    hosts::HostFiles,
    instances::{
        lookups::{Lookup, RecentChanges, Visibility},
        pages::PageRequest,
        pipeline::{CallResponse, Done, Pipeline},
        watches::{Feed, FeedRequest, FeedStep, StateChanges, Watcher},
        writes::Caller,
    },
    internal::Audience,
    keys::{
        Acquisition, KeyPage, KeyPageRequest, KeyRead, ListedLock, LockList, LockRequest, LockState,
        Transacted,
    },
    routes::{RoutesChanged, RoutesQuery, RoutesRequest, SavedRoute, check_regex_memory},
    tables::{RestoredRows, RowsPage, RowsRequest},
    tokens::{NewToken, RestoredTokens},
};
use self::{deploys::barriers::Deploys, keys::Uploads, quota::ClientQuota};
use crate::{
    config::Limits,
    consensus::{self, Consensus},
    health::CheckKeeper,
    leader::Coordinator,
    lease::LeaseKeeper,
    watch::WatchableStore,
};
pub use crate::{
    consensus::{Address, Header, Member, NodeStatus, Role},
    error::Error,
    leader::{LogQuery, LogSource, NodeReport, ReadApi},
    watch::{Batch, InstanceHistory, KeyChanges, KeySelector, Shared, Snapshot, Update},
};

/// A response value and its header.
#[derive(Debug, Clone)]
pub struct Answer<T> {
    /// Identifies the responding node and the revision.
    pub header: Header,
    /// The result of the call.
    pub value: T,
}

/// How fresh a read must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Consistency {
    /// The read reflects every write that completed before it began.
    #[default]
    Linearizable,
    /// The read reflects the entries that this node has applied.
    Stale,
}

/// The state of a node that all callers share.
struct Core {
    consensus: Consensus,
    watchable: WatchableStore,
    keeper: LeaseKeeper,
    checks: CheckKeeper,
    deploys: Arc<Deploys>,
    limits: Arc<Limits>,
    watcher_quota: ClientQuota,
    /// The single permit for expensive queries.
    blocking_slot: Arc<Semaphore>,
    /// Set if this node can admit hosts.
    host_files: OnceLock<HostFiles>,
    uploads: Uploads,
}

impl Core {
    fn new(
        consensus: Consensus,
        watchable: WatchableStore,
        keeper: LeaseKeeper,
        limits: Arc<Limits>,
    ) -> Self {
        let (watcher_quota, blocking_slot) = (ClientQuota::default(), Arc::new(Semaphore::new(1)));
        let lost_after = limits.participant_lost_after;
        let checks = CheckKeeper::new(consensus.clone(), watchable.clone());
        let coordinator = Coordinator::new(
            consensus.clone(),
            watchable.clone(),
            keeper.metrics(),
            checks.clone(),
            lost_after,
        );
        let deploys = Deploys::new(coordinator, &limits);
        let host_files = OnceLock::new();
        Self {
            consensus,
            watchable,
            keeper,
            checks,
            deploys,
            limits,
            watcher_quota,
            blocking_slot,
            host_files,
            uploads: Uploads::default(),
        }
    }

    /// Returns a response header for this node's current state.
    fn header(&self) -> Header {
        self.answer(()).header
    }

    /// Waits until a local read satisfies `consistency` and `min_revision`.
    async fn fresh(&self, consistency: Consistency, min_revision: u64) -> Result<(), Error> {
        let deadline = Instant::now() + self.limits.call_timeout;
        match consistency {
            Consistency::Linearizable => match self.consensus.wait_for_read_index(deadline).await {
                // A read changes nothing, so its outcome is never in doubt.
                Err(consensus::Error::Unknown { why }) => {
                    let why = format!("the leader did not confirm the read: {why}");
                    return Err(consensus::Error::NotReady { why }.into());
                }
                confirmed => confirmed?,
            },
            Consistency::Stale => self.consensus.caught_up()?,
        }
        if min_revision == 0 {
            return Ok(());
        }
        self.watchable.reached(min_revision, deadline).await.map_err(|at| consensus::Error::NotReady {
            why: format!("the applied revision is {at}, but the read needs {min_revision}"),
        })?;
        Ok(())
    }

    /// Wraps `value` with the current header.
    fn answer<T>(&self, value: T) -> Answer<T> {
        self.read(|_| value)
    }

    fn read<T>(&self, query: impl FnOnce(&Catalog) -> T) -> Answer<T> {
        let (revision, value) = self.watchable.read(|catalog| (catalog.revision(), query(catalog)));
        self.answer_at(revision, value)
    }

    fn answer_at<T>(&self, revision: u64, value: T) -> Answer<T> {
        let compact_revision = self.watchable.compact_revision();
        Answer { header: self.consensus.header(revision, compact_revision), value }
    }
}

fn refused(why: String) -> Error {
    consensus::Error::Refused { why }.into()
}

fn unexpected() -> Error {
    consensus::Error::Unknown { why: "the leader's response does not match the call".into() }.into()
}
