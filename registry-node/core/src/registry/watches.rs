//! Starting a watch, within the limits per node and per client.

use std::{net::IpAddr, time::Duration};

use registry_catalog::ServiceName;
use tokio::time::Instant;

use super::{Registry, error::Error, quota};
use crate::{
    consensus::{self, Consensus},
    watch::{self, Update},
};

/// How long a watch waits for a revision that this node has not applied yet.
const WATCH_CATCH_UP: Duration = Duration::from_secs(2);

impl Registry {
    /// Starts a watch on one or all services for the client at `peer`. A watch that cannot resume (different cluster,
    /// no revision, or a compacted revision) starts with a reset at `min_revision` or later. A node that is behind the
    /// client waits to catch up.
    pub async fn watch(
        &self,
        service: Option<ServiceName>,
        cluster_id: &str,
        after_revision: Option<u64>,
        min_revision: u64,
        peer: Option<IpAddr>,
    ) -> Result<Watcher, Error> {
        self.consensus.caught_up()?;
        let limits = &self.limits;
        let permit = self.watcher_quota.acquire(peer, limits.watchers_per_client_max).ok_or_else(|| {
            let what = format!(
                "watchers of one client: the limit per address is {}",
                limits.watchers_per_client_max
            );
            consensus::Error::Overloaded { what }
        })?;
        let ours = cluster_id == &*self.consensus.cluster_id();
        let resume = after_revision.filter(|_| ours);
        // Revisions of another cluster do not apply to this one.
        let known = if ours || cluster_id.is_empty() { min_revision } else { 0 };
        let needed = resume.unwrap_or(0).max(known);
        self.watchable.reached(needed, Instant::now() + WATCH_CATCH_UP).await.map_err(|at| consensus::Error::NotReady {
            why: format!(
                "the applied revision is {at}, but the watch needs {needed}; if that revision is from another cluster, send its cluster_id too"
            ),
        })?;
        let too_many = || consensus::Error::Overloaded {
            what: format!("watchers: the limit for this node is {}", limits.watchers_max),
        };
        let cursor = self.watchable.watcher(service, resume).ok_or_else(too_many)?;
        Ok(Watcher { cursor, consensus: self.consensus.clone(), _permit: permit })
    }

    /// Returns the estimated memory use of the event history.
    pub fn history_bytes(&self) -> usize {
        self.watchable.history_bytes()
    }

    /// Returns the number of times that a change woke a watcher.
    pub fn wake_ups(&self) -> u64 {
        self.watchable.wake_ups()
    }
}

/// A cursor over the changes of a service, or of all.
pub struct Watcher {
    cursor: watch::Watcher,
    consensus: Consensus,
    _permit: quota::Permit,
}

impl Watcher {
    /// Returns the next update within one second, or two if a snapshot is needed. Cancel-safe. After an error the
    /// client must start a new watch, on another node if this one has stopped serving.
    pub async fn next(&mut self) -> Result<Update, Error> {
        let update = self.cursor.next().await.map_err(too_many_resets)?;
        self.consensus.caught_up()?;
        Ok(update)
    }

    /// Returns a progress update for a client whose wait has ended, or an error if it still needs a snapshot.
    pub fn current_progress(&self) -> Result<Update, Error> {
        self.cursor.current_progress().map_err(too_many_resets)
    }
}

fn too_many_resets(_: watch::TooManyResets) -> Error {
    consensus::Error::Overloaded { what: "concurrent watch snapshots".into() }.into()
}
