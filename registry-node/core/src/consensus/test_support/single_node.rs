//! A node that is a cluster by itself, for tests of what stands on consensus.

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

/// How long anything may take on a busy machine.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// It leads, in `term`, and answers.
pub struct SingleNode {
    /// What it was started with.
    pub config: Config,
    /// Its part in itself.
    pub consensus: Consensus,
    /// Where its catalog lives.
    pub watchable: WatchableStore,
    /// What it measures.
    pub metrics: Arc<Metrics>,
    /// Confirmed.
    pub term: u64,
    /// Its directory goes with this.
    pub dir: tempfile::TempDir,
}

impl SingleNode {
    /// Starts a node with `config` in a temporary directory, and returns once it is the leader.
    pub async fn start(config: Config) -> Self {
        Self::start_within(Space::unbounded(), config).await
    }

    /// The same on a disk with this room.
    pub async fn start_within(space: Space, config: Config) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let config = Config { dir: dir.path().into(), ..config };
        let metrics = Arc::new(Metrics::new());
        let (store, recovered) =
            Store::open(&config.dir, &verify, metrics.clone(), |error| panic!("{error}")).expect("empty");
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
        let consensus = Consensus::start(parts).await.expect("it founds a cluster");
        let deadline = Instant::now() + TEST_TIMEOUT;
        let term = loop {
            match consensus.confirmed_term() {
                Some(term) => break term,
                None => consensus.await_change(Instant::now() + Duration::from_millis(100)).await,
            }
            assert!(Instant::now() < deadline, "it does not lead");
        };
        Self { config, consensus, watchable, metrics, term, dir }
    }
}
