//! The upgrade test: starts a cluster from the last release and replaces one process at a time with this build, under
//! load. No request may fail and no acknowledged write may be lost.

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use cluster::{Cluster, Kind, Options, Ports};
use flux::Client;

pub use crate::steady_load::Totals;
use crate::steady_load::{Load, POLL_INTERVAL, TIMEOUT, check_nodes_agree, own_address};

/// Time for the leader to raise the feature level once all nodes are new. It checks every second.
const FEATURE_LEVEL_TIME: Duration = Duration::from_secs(3);

/// The log is purged so early that a node that misses [`WRITES_WHILE_DOWN`] writes needs a snapshot.
/// The election timeouts allow for an unoptimised earlier build, so that leadership moves only as planned.
const NODE_ARGS: [&str; 4] =
    ["--snapshot-every=20", "--log-keep=1", "--election-min-ms=1500", "--election-max-ms=3000"];
const WRITES_WHILE_DOWN: u64 = 60;

/// Upgrades a cluster in `dir` from the `cluster` executable `from` to the one beside this program. Prints each step.
pub async fn run(from: &Path, dir: &Path) -> Result<Totals> {
    let options = Options {
        dir: Some(dir.to_owned()),
        exe: Some(from.to_owned()),
        host: own_address(),
        ports: Ports::Free,
        node_args: NODE_ARGS.map(String::from).to_vec(),
        ..Options::default()
    };
    let cluster = Cluster::launch(options).await.context("cannot start the earlier build")?;
    let load = Load::start(&cluster)?;
    let admin = cluster.client_builder()?.call_timeout(TIMEOUT).build()?;
    let upgrade =
        Upgrade { cluster, load, admin, old: from.to_owned(), new: cluster::internal::executable::path() };
    upgrade.steps().await?;
    let Upgrade { cluster, load, .. } = upgrade;
    let totals = load.finish().await?;
    check_nodes_agree(&cluster).await?;
    cluster.shutdown().await?;
    Ok(totals)
}

#[derive(Clone, Copy, Debug)]
enum Build {
    Old,
    New,
}

struct Upgrade {
    cluster: Cluster,
    load: Load,
    admin: Client,
    old: PathBuf,
    new: PathBuf,
}

impl Upgrade {
    async fn steps(&self) -> Result<()> {
        use Build::{New, Old};

        // The nodes go first. Each build leads, and sends entries and a snapshot to the other.
        self.transfer_to(3).await?;
        self.restart("node-1", New).await?;
        self.transfer_to(1).await?;
        self.restart("node-2", Old).await?;
        // A new leader crashes among old nodes, and an old leader among both kinds.
        self.crash_leader(1).await?;
        self.crash_leader(3).await?;
        self.transfer_to(2).await?;
        // An old leader hands over at shutdown, and then the last old node leads two new ones.
        self.restart("node-2", New).await?;
        // An old leader crashes among new nodes, and a new leader among both kinds.
        self.crash_leader(3).await?;
        self.crash_leader(1).await?;
        self.transfer_to(3).await?;
        self.restart("node-3", New).await?;
        // Old clients with new nodes, both those that kept running and those that start now.
        tokio::time::sleep(FEATURE_LEVEL_TIME).await;
        self.restart("backend-2", Old).await?;
        self.restart("lb-2", Old).await?;
        for name in ["lb-1", "lb-2", "backend-1", "backend-2", "backend-3"] {
            self.restart(name, New).await?;
        }
        Ok(())
    }

    /// Stops a process gracefully and starts it from `build`, with the same arguments and data.
    async fn restart(&self, name: &str, build: Build) -> Result<()> {
        println!("restarting {name} from the {} build", format!("{build:?}").to_lowercase());
        let mut spec = self.cluster.spec(name)?;
        let exe = match build {
            Build::Old => &self.old,
            Build::New => &self.new,
        };
        spec.argv[0] = exe.display().to_string();
        let is_node = matches!(spec.kind, Kind::Node { .. });
        let withheld = self.load.withhold_requests(name).await;
        self.cluster.stop(name).await?;
        if is_node {
            self.load.await_progress(WRITES_WHILE_DOWN).await?;
        }
        self.cluster.respecify(spec)?;
        self.cluster.start(name).await?;
        self.cluster.wait_ready().await?;
        drop(withheld);
        self.load.await_progress(10).await
    }

    /// Makes node `id` the leader and kills it. Starts it again once the other nodes have resumed the writes.
    async fn crash_leader(&self, id: u64) -> Result<()> {
        self.transfer_to(id).await?;
        let name = format!("node-{id}");
        println!("killing the leader {name}");
        self.cluster.kill(&name).await?;
        self.load.await_progress(10).await?;
        self.cluster.start(&name).await?;
        Ok(self.cluster.wait_ready().await?)
    }

    /// Makes node `id` the leader.
    async fn transfer_to(&self, id: u64) -> Result<()> {
        println!("transferring leadership to node-{id}");
        let (name, deadline, mut refusal) = (format!("node-{id}"), Instant::now() + TIMEOUT, None);
        while self.cluster.leader().await?.as_ref() != Some(&name) {
            ensure!(Instant::now() < deadline, "{name} did not become the leader: {refusal:?}");
            refusal = self.admin.transfer_leadership(Some(id)).await.err();
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.load.await_progress(10).await
    }
}
