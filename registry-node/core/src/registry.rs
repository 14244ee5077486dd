//! The use cases, one method each: what a caller of the registry can ask for, whichever protocol carried it and
//! whichever node it reached.
//!
//! A write is proposed wherever the leader is; a linearizable read waits until this node has applied what the
//! leader had committed when the read began; a heartbeat is renewed by the leader's lease keeper. Calls wait
//! for a leader up to [`Limits::call_timeout`], so that a caller without fail-over of its own sees an election
//! as a slow answer, not as an error.

mod admin;
mod backup;
mod blocking;
mod error;
mod pipeline;
mod quota;
mod reads;
mod watches;
mod writes;

use std::sync::Arc;

use registry_catalog::Catalog;
pub use registry_catalog::ServiceSummary;
use tokio::{sync::Semaphore, time::Instant};

use self::quota::ClientQuota;
pub use self::{
    backup::{Backup, RestoreMode, Restored},
    error::Error,
    pipeline::{Answered, Done, Pipeline},
    watches::Watcher,
    writes::Caller,
};
use crate::{
    config::Limits,
    consensus::{self, Consensus},
    lease::LeaseKeeper,
    watch::WatchableStore,
};
pub use crate::{
    consensus::{Address, Header, Member, NodeStatus, Role},
    watch::{Batch, InstanceHistory, Shared, Snapshot, Update},
};

/// An answer and what it is an answer about.
#[derive(Debug, Clone)]
pub struct Answer<T> {
    /// Who answered, about which revision.
    pub header: Header,
    /// What was asked for.
    pub value: T,
}

/// How fresh a read must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Consistency {
    /// As if there were one copy.
    #[default]
    Linearizable,
    /// What this node has applied.
    Stale,
}

/// A node's registry. Cheap to clone.
#[derive(Clone)]
pub struct Registry {
    consensus: Consensus,
    watchable: WatchableStore,
    keeper: LeaseKeeper,
    limits: Arc<Limits>,
    watcher_quota: ClientQuota,
    /// The one place for work that takes long.
    blocking_slot: Arc<Semaphore>,
}

impl Registry {
    /// Puts the use cases on top of their parts.
    pub fn new(
        consensus: Consensus,
        watchable: WatchableStore,
        keeper: LeaseKeeper,
        limits: Arc<Limits>,
    ) -> Self {
        let (watcher_quota, blocking_slot) = (ClientQuota::default(), Arc::new(Semaphore::new(1)));
        Self { consensus, watchable, keeper, limits, watcher_quota, blocking_slot }
    }

    /// A client's calls on their way at once.
    pub fn pipeline(&self) -> Pipeline {
        Pipeline::new(self.clone())
    }

    /// What this node knows now.
    pub fn header(&self) -> Header {
        self.answer(()).header
    }

    /// Waits until a read here is as fresh as asked for.
    async fn fresh(&self, consistency: Consistency, min_revision: u64) -> Result<(), Error> {
        let deadline = Instant::now() + self.limits.call_timeout;
        match consistency {
            Consistency::Linearizable => self.consensus.wait_for_read_index(deadline).await?,
            Consistency::Stale => self.consensus.caught_up()?,
        }
        self.watchable.reached(min_revision, deadline).await.map_err(|at| consensus::Error::NotReady {
            why: format!("it has applied revision {at}, the read asks for {min_revision}"),
        })?;
        Ok(())
    }

    /// `value`, and what this node knows now.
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
