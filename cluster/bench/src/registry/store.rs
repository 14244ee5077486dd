//! Fills the key store, and measures memory, continuous large writes, a new node and a restore.

use std::{cell::Cell, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use flux::{Client, Instance, Keys};
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep};

use super::{
    Run,
    nodes::{Nodes, VALUE_BYTES},
};
use crate::{
    machine,
    report::{Bound, Line},
    servers,
};

pub(super) const NAME: &str = "store";

/// The default limit of the store, and the limit of a value.
const STORE_MIB: f64 = 64.0;
const LARGE_BYTES: usize = 512 << 10;
/// The instances that must stay registered during the large writes. They have the shortest lease.
const INSTANCES: u16 = 20;
const TTL: Duration = Duration::from_secs(3);
const CATCH_UP_WITHIN: Duration = Duration::from_secs(60);
const PREFIX: &str = "full/";

/// The contents of a full store.
#[derive(Clone, Copy)]
struct Shape {
    name: &'static str,
    value_bytes: usize,
    writers: usize,
}

const SHAPES: [Shape; 2] = [
    Shape { name: "512 KiB values", value_bytes: LARGE_BYTES, writers: 2 },
    Shape { name: "256-byte values", value_bytes: VALUE_BYTES, writers: 64 },
];

fn shapes(run: &Run<'_>) -> &'static [Shape] {
    if run.args.quick { &SHAPES[..1] } else { &SHAPES }
}

fn large_writes_time(run: &Run<'_>) -> Duration {
    run.window() * run.rounds() * 3
}

pub(super) fn estimate(run: &Run<'_>) -> Duration {
    (large_writes_time(run) + Duration::from_secs(45)) * shapes(run).len() as u32
}

pub(super) async fn measure(run: &mut Run<'_>) -> Result<()> {
    for shape in shapes(run) {
        Box::pin(shape.measure(run)).await.context(shape.name)?;
    }
    Ok(())
}

impl Shape {
    async fn measure(self, run: &mut Run<'_>) -> Result<()> {
        let dir = format!("{NAME}-{}", self.value_bytes);
        let nodes = run.nodes(&format!("{dir}/full")).await?;
        let client = nodes.sdk().await?;
        let idle = nodes.rss_mib()?.into_iter().fold(f64::INFINITY, f64::min);
        client.keys().put("large", value(0, LARGE_BYTES)).await?;
        let count = self.fill(&client.keys()).await?;
        run.line(self.line("keys in a full store", count as f64, ""));
        for node in nodes.running()? {
            node.snapshot().await?;
        }
        run.line(self.memory("after a snapshot", &nodes, idle)?);
        Box::pin(self.write_large(run, &nodes, &client)).await?;
        run.line(self.memory("after large writes", &nodes, idle)?);

        let began = Instant::now();
        Box::pin(catch_up(&nodes, &client, &run.args.log_store[0])).await?;
        run.line(self.line("a new node catches up", began.elapsed().as_secs_f64(), "s"));
        let file = run.dir.join(&dir).join("backup");
        run.line(self.line("backup", snapshot(&nodes, "save", &file).await?, "s"));
        run.line(self.memory("after the new node and backup", &nodes, idle)?);
        let (leader, began) = (nodes.leader().await?, Instant::now());
        nodes.kill_and_restart(&leader.name).await?;
        run.line(self.line("restart after SIGKILL", began.elapsed().as_secs_f64(), "s"));
        run.line(self.memory("after the restart", &nodes, idle)?);
        nodes.shutdown().await?;

        let nodes = run.nodes(&format!("{dir}/restored")).await?;
        let keys = nodes.sdk().await?.keys();
        run.line(self.line("restore", snapshot(&nodes, "restore", &file).await?, "s"));
        let restored = keys.list(PREFIX).await?.value;
        ensure!(restored.len() == count, "{} of {count} keys were restored", restored.len());
        for entry in restored {
            let expected = value(entry.key[PREFIX.len()..].parse()?, self.value_bytes);
            ensure!(entry.value == expected, "{} was restored with another value", entry.key);
        }
        nodes.shutdown().await?;
        Ok(std::fs::remove_dir_all(run.dir.join(dir))?)
    }

    fn line(self, what: &str, figure: f64, unit: &'static str) -> Line {
        Line::info(NAME, format!("{}: {what}", self.name), vec![figure], unit)
    }

    /// Returns the highest peak of any node above `idle_mib`, as a multiple of the store's size.
    fn memory(self, when: &str, nodes: &Nodes, idle_mib: f64) -> Result<Line> {
        let peaks: Vec<f64> =
            nodes.running()?.iter().map(|node| machine::peak_rss_mib(node.pid.pid)).collect();
        let extra = peaks.iter().copied().fold(0.0, f64::max) - idle_mib;
        let detail = format!("idle {idle_mib:.0}, now {:.0?}, peak {peaks:.0?} MiB", nodes.rss_mib()?);
        let line = self.line(&format!("extra memory {when}"), extra / STORE_MIB, "x");
        Ok(line.with_bound(Bound::AtMost { must: 3.0, goal: 3.0 }).with_detail(detail))
    }

    /// Adds keys until the store refuses them, and returns their number.
    async fn fill(self, keys: &Keys) -> Result<usize> {
        let (next, count) = (Cell::new(0_u64), Cell::new(0));
        let write = async || loop {
            let nth = next.replace(next.get() + 1);
            match keys.put(&format!("{PREFIX}{nth:08}"), value(nth, self.value_bytes)).await {
                Ok(_) => count.set(count.get() + 1),
                Err(error) if error.to_string().contains("its limit is 67108864 bytes") => {
                    return anyhow::Ok(());
                }
                Err(error) => return Err(error).context("cannot fill the store"),
            }
            ensure!(
                count.get() * self.value_bytes <= (STORE_MIB as usize) << 20,
                "the store exceeds its limit"
            );
        };
        try_join_all((0..self.writers).map(|_| write())).await?;
        Ok(count.get())
    }

    /// Registers instances, and then replaces a large value without pause.
    async fn write_large(self, run: &mut Run<'_>, nodes: &Nodes, client: &Client) -> Result<()> {
        let (registrar, keys) = (nodes.sdk().await?, client.keys());
        let register = |port| registrar.register(Instance::new("kept", "127.0.0.1", port).ttl(TTL));
        let registrations = try_join_all((1..=INSTANCES).map(register)).await?;
        let highest = async |metric: &str| {
            let nodes = nodes.running()?;
            let each = try_join_all(nodes.iter().map(|node| node.metric(metric))).await?;
            anyhow::Ok(each.into_iter().fold(0.0, f64::max))
        };
        let (term, began, mut writes) = (highest("registry_raft_term").await?, Instant::now(), 0);
        while began.elapsed() < large_writes_time(run) {
            writes += 1;
            keys.put("large", value(writes, LARGE_BYTES)).await?;
        }
        let none = Bound::AtMost { must: 0.0, goal: 0.0 };
        run.line(self.line("large writes", writes as f64 / began.elapsed().as_secs_f64(), "/s"));
        run.line(self.line("elections", highest("registry_raft_term").await? - term, "").with_bound(none));
        run.line(
            self.line("expired instances", highest("registry_expirations_total").await?, "").with_bound(none),
        );
        drop(registrations);
        Ok(())
    }
}

/// Returns bytes that depend only on `seed`, and do not compress.
fn value(seed: u64, bytes: usize) -> Vec<u8> {
    let mut value = vec![0; bytes];
    fastrand::Rng::with_seed(seed).fill(&mut value);
    value
}

/// Adds a node, and waits until it has the catalog hash of the node behind `client`.
async fn catch_up(nodes: &Nodes, client: &Client, log_store: &str) -> Result<()> {
    let new = Client::connect([nodes.add_learner(log_store).await?.grpc])?;
    let deadline = Instant::now() + CATCH_UP_WITHIN;
    while new.status().await?.value.catalog_hash != client.status().await?.value.catalog_hash {
        ensure!(Instant::now() < deadline, "the new node did not catch up within {CATCH_UP_WITHIN:?}");
        sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

/// Runs `registryctl snapshot ACTION FILE`, and returns the seconds that it took.
async fn snapshot(nodes: &Nodes, action: &str, file: &Path) -> Result<f64> {
    let mut command = tokio::process::Command::from(servers::command("registryctl")?);
    command.args(["--endpoints", &nodes.leader().await?.grpc, "snapshot", action]).arg(file);
    let began = Instant::now();
    let output = command.kill_on_drop(true).output().await?;
    ensure!(output.status.success(), "snapshot {action} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(began.elapsed().as_secs_f64())
}
