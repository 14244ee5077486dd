//! The upgrade test: starts a cluster from an earlier build and replaces one process at a time with this build, under
//! load. No request may fail and no acknowledged write may be lost.

mod load;

use std::{
    net::Ipv4Addr,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use cluster::{Cluster, Kind, Options, Ports};
use flux::Client;

use self::load::Load;
pub use self::load::Totals;

/// Timeout of each wait and of each registry call. It allows for unoptimised builds on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time for the leader to raise the feature level once all nodes are new. It checks every second.
const FEATURE_LEVEL_TIME: Duration = Duration::from_secs(3);

/// The log is purged so early that a node that misses [`WRITES_WHILE_DOWN`] writes needs a snapshot.
/// The election timeouts allow for an unoptimised earlier build, so that leadership moves only as planned.
const NODE_ARGS: [&str; 4] =
    ["--snapshot-every=20", "--log-keep=1", "--election-min-ms=1500", "--election-max-ms=3000"];
const WRITES_WHILE_DOWN: u64 = 60;

/// Upgrades a cluster in `dir` from the `cluster` executable `from` to the current executable. Prints each step.
pub async fn run(from: &Path, dir: &Path) -> Result<Totals> {
    let options = Options {
        dir: Some(dir.to_owned()),
        exe: Some(from.to_owned()),
        // Outgoing connections take their ports on 127.0.0.1, so a stopped process finds its ports free here.
        host: Ipv4Addr::new(127, fastrand::u8(128..255), fastrand::u8(..), fastrand::u8(1..255)),
        ports: Ports::Free,
        node_args: NODE_ARGS.map(String::from).to_vec(),
        ..Options::default()
    };
    let cluster = Cluster::launch(options).await.context("cannot start the earlier build")?;
    let (mut nodes, mut balancers) = (Vec::new(), Vec::new());
    for spec in cluster.specs()? {
        match spec.kind {
            Kind::Node { rest, .. } => nodes.push(rest),
            Kind::Balancer { http, .. } => balancers.push((spec.name, http)),
            Kind::Backend { .. } => {}
        }
    }
    let load = Load::start(&nodes, balancers)?;
    let admin = Client::builder(&nodes).call_timeout(TIMEOUT).build()?;
    let upgrade = Upgrade { cluster, load, admin, old: from.to_owned(), new: std::env::current_exe()? };
    upgrade.steps().await?;
    let Upgrade { cluster, load, .. } = upgrade;
    let totals = load.finish(&nodes).await?;
    check_nodes_agree(&nodes).await?;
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

        // New clients with old nodes. The writers of the load use the new SDK throughout.
        self.restart("lb-1", New).await?;
        self.restart("backend-1", New).await?;
        // A mixed cluster. Each build leads, and sends entries and a snapshot to the other.
        self.transfer_to(3).await?;
        self.restart("node-1", New).await?;
        self.transfer_to(1).await?;
        self.restart("node-2", Old).await?;
        self.transfer_to(2).await?;
        // An old leader hands over at shutdown, and then the last old node leads two new ones.
        self.restart("node-2", New).await?;
        self.transfer_to(3).await?;
        self.restart("node-3", New).await?;
        // Old clients with new nodes, both those that kept running and those that start now.
        tokio::time::sleep(FEATURE_LEVEL_TIME).await;
        self.restart("backend-2", Old).await?;
        self.restart("lb-2", Old).await?;
        for name in ["backend-2", "backend-3", "lb-2"] {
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

/// Waits until all nodes have the same catalog, and fails if one has an alarm.
async fn check_nodes_agree(nodes: &[String]) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let mut hashes = Vec::new();
        for node in nodes {
            let status = cluster::internal::http::get(&format!("{node}/v1/status"), TIMEOUT).await?;
            let status = status.json().with_context(|| format!("the status of {node} is not JSON"))?;
            if let Some(alarm) = status["alarm"].as_str().filter(|alarm| !alarm.is_empty()) {
                bail!("{node} has an alarm: {alarm}");
            }
            hashes.push(status["catalogHash"].as_str().context("the status has no catalog hash")?.to_owned());
        }
        if hashes.iter().all(|hash| *hash == hashes[0]) {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "the nodes have different catalogs: {hashes:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
