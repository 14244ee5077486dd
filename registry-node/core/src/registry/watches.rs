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
    /// Follows the changes of a service, or of all, for a client at `peer` that holds a revision of a cluster.
    /// Whatever cannot be resumed (another cluster, nothing held, behind the ring) starts with a reset, which is
    /// not older than `min_revision`: a node that is behind what the client knows waits for it.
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
            let what =
                format!("watchers of one client: each address may have {}", limits.watchers_per_client_max);
            consensus::Error::Overloaded { what }
        })?;
        let ours = cluster_id == &*self.consensus.cluster_id();
        let resume = after_revision.filter(|_| ours);
        // What is known of another cluster means nothing here.
        let known = if ours || cluster_id.is_empty() { min_revision } else { 0 };
        let needed = resume.unwrap_or(0).max(known);
        self.watchable.reached(needed, Instant::now() + WATCH_CATCH_UP).await.map_err(|at| consensus::Error::NotReady {
            why: format!(
                "it has applied revision {at}, the watch needs {needed}; if that is another cluster's, name its \
                 cluster_id with it"
            ),
        })?;
        let too_many = || consensus::Error::Overloaded {
            what: format!("watchers: this node serves {}", limits.watchers_max),
        };
        let cursor = self.watchable.watcher(service, resume).ok_or_else(too_many)?;
        Ok(Watcher { cursor, consensus: self.consensus.clone(), _permit: permit })
    }

    /// Memory that the ring of recent changes holds, by estimate.
    pub fn history_bytes(&self) -> usize {
        self.watchable.history_bytes()
    }

    /// How often watchers were called because something changed that concerns them.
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
    /// The next update, at the latest after a second, or two where it starts over. Cancel-safe. After an error
    /// the watch has to be resumed anew, elsewhere if this node serves no longer.
    pub async fn next(&mut self) -> Result<Update, Error> {
        let update = self.cursor.next().await.map_err(too_many_resets)?;
        self.consensus.caught_up()?;
        Ok(update)
    }

    /// What there is to tell a client that waits no longer: progress, or an error if it has to start over first.
    pub fn current_progress(&self) -> Result<Update, Error> {
        self.cursor.current_progress().map_err(too_many_resets)
    }
}

fn too_many_resets(_: watch::TooManyResets) -> Error {
    consensus::Error::Overloaded { what: "watchers that start over at once".into() }.into()
}
