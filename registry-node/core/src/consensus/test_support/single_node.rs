//! A single-node cluster, for tests of the modules that depend on consensus.

use std::{sync::Arc, time::Duration};

use registry_storage::{Space, Store};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use crate::{
    config::Config,
    consensus::{Consensus, Parts, PeerServer, over_tcp, verify},
    metrics::Metrics,
    watch::WatchableStore,
};

/// Timeout for the node to become the leader, with a margin for a busy machine.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A running node that is the leader of a single-node cluster.
pub struct SingleNode {
    /// The node's configuration.
    pub config: Config,
    /// The node's consensus handle.
    pub consensus: Consensus,
    /// The store that holds the node's catalog.
    pub watchable: WatchableStore,
    /// The node's metrics.
    pub metrics: Arc<Metrics>,
    /// The term in which the node's leadership was confirmed.
    pub term: u64,
    /// The data directory, which is deleted on drop.
    pub dir: tempfile::TempDir,
}

impl SingleNode {
    /// Starts a node with `config` in a temporary directory, and returns once it is the leader.
    pub async fn start(config: Config) -> Self {
        Self::start_within(Space::unbounded(), config).await
    }

    /// Like [`SingleNode::start`], but with `space` as the free disk space monitor.
    pub async fn start_within(space: Space, config: Config) -> Self {
        let dir = tempfile::tempdir().expect("failed to create a temporary directory");
        let config = Config { dir: dir.path().into(), ..config };
        let metrics = Arc::new(Metrics::new());
        let (store, recovered) =
            Store::open(&config.dir, &verify, metrics.clone(), |error| panic!("{error}"))
                .expect("failed to open the store");
        let server = PeerServer::new(&config, store.clone(), None, false);
        let watchable = WatchableStore::new(8);
        let parts = Parts {
            config: &config,
            store: store.within(space),
            recovered,
            watchable: watchable.clone(),
            dial: over_tcp(),
            server: &server,
            tracker: &TaskTracker::new(),
        };
        let consensus = Consensus::start(parts).await.expect("failed to create the cluster");
        let deadline = Instant::now() + TEST_TIMEOUT;
        let term = loop {
            match consensus.confirmed_term() {
                Some(term) => break term,
                None => consensus.await_change(Instant::now() + Duration::from_millis(100)).await,
            }
            assert!(Instant::now() < deadline, "the node did not become the leader in time");
        };
        Self { config, consensus, watchable, metrics, term, dir }
    }
}
