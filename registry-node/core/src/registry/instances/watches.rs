//! Starting a watch, within the limits per node and per client, and limiting it to what the caller may read.

mod feed;

use std::{net::IpAddr, sync::Arc, time::Duration};

use futures_util::{
    FutureExt,
    future::{BoxFuture, OptionFuture},
};
use registry_catalog::{Event, Grants, Role, ServiceName};
use tokio::time::Instant;

pub use self::feed::{Feed, FeedRequest, FeedStep, StateChanges};
use crate::{
    access::Need,
    consensus::{self, Consensus},
    registry::{
        Core, Error, Registry, Source,
        cluster::histories::WATCH_CATCH_UP,
        internal::{Audience, InternalFilter},
        quota,
    },
    watch::{self, Batch, Shared, Snapshot, Update},
};

/// How long a watcher may receive nothing while only services that it cannot read change. With the next progress update,
/// that stays below the 3 s of silence after which clients close a stream.
const HIDDEN_SILENCE_MAX: Duration = Duration::from_millis(500);

impl Registry {
    /// Starts a watch on one or all services for the client at `peer`. A watch that cannot resume (different cluster,
    /// no revision, or a compacted revision) starts with a reset at `min_revision` or later. A node that is behind the
    /// client waits to catch up. If the cluster's history lacks the client's position, the reset has the current revision.
    pub async fn watch(
        &self,
        service: Option<ServiceName>,
        Source { cluster_id, history }: Source<'_>,
        after_revision: Option<u64>,
        min_revision: u64,
        peer: Option<IpAddr>,
    ) -> Result<Watcher, Error> {
        let core = self.authorize("watch", Need::read(service.as_ref()))?;
        core.consensus.caught_up()?;
        let permit = core.watcher_permit(peer)?;
        let ours = cluster_id == &*core.consensus.cluster_id();
        let resume = after_revision.filter(|_| ours);
        // Revisions of another cluster do not apply to this one.
        let known = if ours || cluster_id.is_empty() { min_revision } else { 0 };
        // A client that knows no positions may ask for a revision that is still to be written.
        let seen = resume.unwrap_or(0).max(if history.is_some() { known } else { 0 });
        let history_lost = core.lacks_history(history.unwrap_or_default()).await?
            || core.is_ahead(|catalog| catalog.revision() < seen).await?;
        let (resume, needed) = if history_lost { (None, 0) } else { (resume, known) };
        core.watchable.reached(needed, Instant::now() + WATCH_CATCH_UP).await.map_err(|at| consensus::Error::NotReady {
            why: format!(
                "the applied revision is {at}, but the watch needs {needed}; if that revision is from another cluster, send its cluster_id too"
            ),
        })?;
        let identity = self.identity();
        let is_filtered = service.is_none() && !identity.allows_all(Role::Read);
        Ok(Watcher {
            cursor: core.watchable.watcher(service, resume).ok_or_else(|| core.too_many_watchers())?,
            consensus: core.consensus.clone(),
            caller: self.clone(),
            filter: is_filtered.then(|| identity.grants().clone()),
            ended: identity.is_authenticated().then(|| self.ended().boxed()),
            internal: None,
            sends_history: history.is_some(),
            history_lost,
            _permit: permit,
        })
    }
}

impl Core {
    /// Counts a watcher of the client at `peer` until the permit is dropped.
    pub(in crate::registry) fn watcher_permit(
        &self,
        peer: Option<IpAddr>,
    ) -> Result<quota::Permit, consensus::Error> {
        let max = self.limits.watchers_per_client_max;
        self.watcher_quota.acquire(peer, max).ok_or_else(|| consensus::Error::Overloaded {
            what: format!("watchers of one client: the limit per address is {max}"),
        })
    }

    pub(in crate::registry) fn too_many_watchers(&self) -> consensus::Error {
        let what = format!("watchers: the limit for this node is {}", self.limits.watchers_max);
        consensus::Error::Overloaded { what }
    }
}

/// A cursor over the changes of a service, or of all.
pub struct Watcher {
    cursor: watch::Watcher,
    consensus: Consensus,
    caller: Registry,
    /// Set if the cursor returns services that the caller may not read.
    filter: Option<Grants>,
    internal: Option<Box<InternalFilter>>,
    sends_history: bool,
    /// Whether the cluster's history lacks the position that the client resumed from.
    history_lost: bool,
    /// `None` while authentication is off, and once it has completed. The check after each update then suffices.
    ended: Option<BoxFuture<'static, Error>>,
    _permit: quota::Permit,
}

impl Watcher {
    /// Adapts the internal services to `audience`, if this is a watch of all services.
    pub fn for_audience(mut self, audience: Option<Audience>) -> Watcher {
        let filter =
            |audience| Box::new(InternalFilter::new(audience, self.consensus.cluster_id().to_string()));
        self.internal = audience.filter(|_| self.cursor.is_of_all_services()).map(filter);
        self
    }

    /// Returns the next update within one second, or two if a snapshot is needed. Cancel-safe. After an error the
    /// client must start a new watch, on another node if this one has stopped serving.
    pub async fn next(&mut self) -> Result<Update, Error> {
        let silent_until = self.filter.as_ref().map(|_| Instant::now() + HIDDEN_SILENCE_MAX);
        loop {
            let update = Watcher::unless_ended(&mut self.ended, self.cursor.next()).await?;
            let update = update.map_err(too_many_resets)?;
            self.check_caller()?;
            // Later resets have other causes.
            self.history_lost &= matches!(update, Update::Reset { .. });
            match self.adapt(update) {
                Update::Progress { .. } if silent_until.is_some_and(|until| Instant::now() < until) => {}
                update => return Ok(update),
            }
        }
    }

    /// Awaits `next`, unless the caller's token ends first.
    async fn unless_ended<T>(
        ended: &mut Option<BoxFuture<'static, Error>>,
        next: impl Future<Output = T>,
    ) -> Result<T, Error> {
        tokio::select! {
            biased;
            Some(error) = OptionFuture::from(ended.as_mut()) => {
                *ended = None;
                Err(error)
            }
            value = next => Ok(value),
        }
    }

    /// Fails if this node or the caller's token no longer allows the watch.
    fn check_caller(&self) -> Result<(), Error> {
        self.consensus.caught_up()?;
        self.caller.check_unchanged("watch")?;
        self.caller.count_if_anonymous();
        Ok(())
    }

    /// Marks the instances for the audience, and removes those that the caller may not read.
    fn adapt(&mut self, mut update: Update) -> Update {
        if let Some(internal) = &mut self.internal {
            self.cursor.read(|catalog| internal.refresh(catalog));
            update = internal.apply(update);
        }
        match &self.filter {
            Some(grants) => readable(update, grants),
            None => update,
        }
    }

    /// Returns the history position for `update`, and whether that is a reset which follows a lost position. Returns `None`
    /// if the client knows no positions.
    pub fn history(&self, update: &Update) -> Option<(String, bool)> {
        let is_lost = self.history_lost && matches!(update, Update::Reset { .. });
        self.sends_history.then(|| (self.caller.history_position(), is_lost))
    }

    /// Returns a progress update for a client whose wait has ended, or an error if it still needs a snapshot.
    pub fn current_progress(&self) -> Result<Update, Error> {
        self.cursor.current_progress().map_err(too_many_resets)
    }
}

/// Removes the services that `grants` cannot read. An update with no event left becomes a progress update.
fn readable(update: Update, grants: &Grants) -> Update {
    match update {
        Update::Reset { snapshot, turn } => {
            let records = (0..snapshot.parts()).flat_map(|part| snapshot.part(part));
            let records = records.filter(|record| grants.allows(Role::Read, record.service())).cloned();
            Update::Reset { snapshot: Arc::new(Snapshot::new(snapshot.revision, records.collect())), turn }
        }
        Update::Events { revision, batches } => {
            let batches: Vec<_> =
                batches.into_iter().filter_map(|shared| readable_events(shared, grants)).collect();
            if batches.is_empty() {
                Update::Progress { revision }
            } else {
                Update::Events { revision, batches }
            }
        }
        progress @ Update::Progress { .. } => progress,
    }
}

/// A batch that is readable as a whole keeps the encoding that it shares with other watchers.
fn readable_events(shared: Arc<Shared>, grants: &Grants) -> Option<Arc<Shared>> {
    let is_readable = |event: &Event| grants.allows(Role::Read, event.service());
    let batch = shared.batch();
    if batch.events.iter().all(is_readable) {
        return Some(shared);
    }
    let events: Vec<Event> = batch.events.iter().filter(|event| is_readable(event)).cloned().collect();
    (!events.is_empty()).then(|| Arc::new(Shared::new(Arc::new(Batch { revision: batch.revision, events }))))
}

fn too_many_resets(_: watch::TooManyResets) -> Error {
    consensus::Error::Overloaded { what: "concurrent watch snapshots".into() }.into()
}
