//! Injects and heals faults in the nodes' processes, disks and membership.

use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::Context as _;
use cluster::{Cluster, Pid, ProcessSpec};
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use nix::sys::signal::Signal;
use tokio::time::{Instant, sleep};
use tracing::info;

use super::damage::damage;
use super::hosts::Hosts;
use super::memory_pressure::{CONNECTIONS, MemoryPressure};
use super::recorder::Recorder;
use super::verdict::RuleViolation;
use crate::plan::{self, faults::Action};

mod members;

use members::rest_of;

/// The time for a node to exit after a failed fsync, with a margin for a stalled machine.
const ENDS_WITHIN: Duration = Duration::from_secs(30);
/// The wait for a node that may or may not exit. A healthy node always costs this much time.
const MAY_END_WITHIN: Duration = Duration::from_secs(1);
/// The wait for a node's next fsync. A partitioned node receives no writes until it is healed, and no new fault starts
/// meanwhile.
const SYNCS_WITHIN: Duration = Duration::from_secs(30);
/// The exit code of a node that rejects its data directory and must be replaced.
const EXIT_REJECTED_DATA: i32 = 78;
/// The exit code for a disk I/O error.
const EXIT_DISK_ERROR: i32 = 74;
const POLL: Duration = Duration::from_millis(5);
/// The free space on a nearly full disk: below the 64 MiB at which a leader rejects writes, and above the 32 MiB at
/// which a follower stalls replication.
const NEARLY_FULL_BYTES: u64 = 40 << 20;

/// The cluster and the hosts that it runs on.
#[derive(Clone, Copy)]
pub(super) struct Environment<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) hosts: &'a Hosts,
    /// Provides the run's clock.
    pub(super) recorder: &'a Recorder,
}

impl Environment<'_> {
    /// Applies `action` to `nodes`, using `draw` as the seed, and returns details for the history. Link and machine
    /// faults are applied by the nemesis instead.
    pub(super) async fn inject(
        self,
        action: Action,
        nodes: &[String],
        draw: u64,
    ) -> anyhow::Result<Vec<String>> {
        let struck = nodes.iter().map(async |node| {
            let struck = self.inject_one(action, node, plan::rng(draw, node)).await;
            struck.with_context(|| format!("{action} of {node}"))
        });
        Ok(each(action, struck).await?.into_iter().flatten().collect())
    }

    async fn inject_one(
        self,
        action: Action,
        node: &str,
        mut rng: fastrand::Rng,
    ) -> anyhow::Result<Option<String>> {
        let Self { cluster, hosts, .. } = self;
        if action.is_exclusive() {
            self.must_run(node).await?;
        }
        match action {
            Action::Kill => cluster.kill(node).await?,
            Action::Term => cluster.stop(node).await?,
            Action::Pause => cluster.pause(node).await?,
            Action::Starve => hosts.starve(cluster, node)?,
            Action::Squeeze => return Ok(Some(self.squeeze(node, rng.usize(CONNECTIONS))?)),
            Action::Mute => hosts.stdout_pipe(node)?.block().await?,
            Action::BadSync => self.fail_sync(node).await?,
            Action::Fill => hosts.disk(node)?.fill(NEARLY_FULL_BYTES)?,
            Action::Full => hosts.disk(node)?.fill(0)?,
            Action::Power => {
                hosts.disk(node)?.cut()?;
                self.kill(node).await?;
            }
            Action::Flip | Action::Zero | Action::Shorten | Action::Delete => {
                self.kill(node).await?;
                return Ok(Some(damage(action, &data_of(&cluster.spec(node)?)?, &mut rng)?));
            }
            Action::Wipe => {
                self.kill(node).await?;
                std::fs::remove_dir_all(data_of(&cluster.spec(node)?)?)?;
            }
            Action::Remove => self.remove(node).await?,
            Action::Grow => self.grow().await?,
            Action::Transfer => self.transfer(node).await?,
            Action::Snapshot => self.snapshot(node).await?,
            Action::Roll => {
                cluster.stop(node).await?;
                self.start(node).await?;
                cluster.wait_ready_of(&[node]).await?;
            }
            _ => {}
        }
        Ok(None)
    }

    /// Heals `action` and waits until the nodes run again. Returns the nodes that kept running after a failed fsync.
    pub(super) async fn heal(self, action: Action, nodes: &[String]) -> anyhow::Result<Vec<String>> {
        let healed = nodes.iter().map(async |node| {
            let went_on = self.heal_one(action, node).await.with_context(|| format!("{action} of {node}"))?;
            anyhow::Ok(went_on.then(|| node.clone()))
        });
        Ok(each(action, healed).await?.into_iter().flatten().collect())
    }

    async fn heal_one(self, action: Action, node: &str) -> anyhow::Result<bool> {
        let Self { cluster, hosts, .. } = self;
        match action {
            Action::Kill | Action::Term => self.start(node).await?,
            Action::Pause => cluster.resume(node).await?,
            Action::Starve => hosts.feed(cluster, node).await?,
            Action::Squeeze => {
                hosts.release(node)?;
                self.revive(node).await?;
            }
            Action::Mute => {
                // A snapshot makes the node log, and it must keep serving although its output is blocked.
                self.snapshot(node).await?;
                cluster.wait_ready_of(&[node]).await?;
                hosts.stdout_pipe(node)?.unblock();
            }
            Action::BadSync => {
                if !self.ends(node, ENDS_WITHIN).await? {
                    return Ok(true);
                }
                self.start(node).await?;
            }
            Action::Fill | Action::Full => {
                hosts.disk(node)?.empty()?;
                self.revive(node).await?;
            }
            Action::Power => {
                hosts.disk(node)?.restore().await?;
                self.start(node).await?;
            }
            Action::Flip | Action::Zero | Action::Shorten | Action::Delete => {
                self.start(node).await?;
                if let Err(error) = cluster.wait_ready_of(&[node]).await {
                    let ended = cluster.exit_status(node).await?;
                    if ended.and_then(|status| status.code()) != Some(EXIT_REJECTED_DATA) {
                        return Err(error.into());
                    }
                    info!(node, "node rejected its damaged directory; replacing it");
                    self.replace(node).await?;
                }
            }
            Action::Wipe | Action::Remove => self.replace(node).await?,
            Action::Grow => self.shrink(node).await?,
            _ => {}
        }
        Ok(false)
    }

    /// Fails with the exit status if `node`, which has no exclusive fault, has exited. A delayed exit caused by an
    /// earlier full disk or memory limit is allowed, and the node is restarted.
    pub(super) async fn must_run(self, node: &str) -> anyhow::Result<()> {
        if !self.has_ended(node)? {
            return Ok(());
        }
        let had_no_room = |status: ExitStatus| match status.signal() {
            // Rust aborts when an allocation fails.
            Some(signal) => signal == Signal::SIGABRT as i32 && self.hosts.was_squeezed(node),
            None => status.code() == Some(EXIT_DISK_ERROR) && self.hosts.disk(node).is_ok(),
        };
        if self.cluster.exit_status(node).await?.is_some_and(had_no_room) {
            return Ok(self.start(node).await?);
        }
        Ok(self.cluster.wait_ready_of(&[node]).await?)
    }

    /// Caps the memory of `node` and opens `clients` connections that make it allocate. Returns details for the
    /// history.
    fn squeeze(self, node: &str, clients: usize) -> anyhow::Result<String> {
        let rest = rest_of(&self.cluster.spec(node)?)?;
        let pid = self.pid(node)?.context("the node has just exited")?;
        self.hosts.squeeze(node, MemoryPressure::begin(pid, rest.trim_start_matches("http://"), clients)?);
        Ok(format!("{clients} clients each announce a 1 MB request"))
    }

    /// Waits briefly and restarts `node` if it exits, which is allowed after it ran out of disk space or memory.
    async fn revive(self, node: &str) -> anyhow::Result<()> {
        if self.ends(node, MAY_END_WITHIN).await? {
            self.start(node).await?;
        }
        Ok(())
    }

    /// Starts `node`. A memory limit on the previous process does not allow the new one to abort.
    pub(super) async fn start(self, node: &str) -> Result<(), cluster::Error> {
        self.cluster.start(node).await?;
        self.hosts.forget_squeeze(node);
        Ok(())
    }

    /// Makes an fsync of `node` fail, and waits until that has happened.
    async fn fail_sync(self, node: &str) -> anyhow::Result<()> {
        let (machine, deadline) = (self.hosts.machine(node)?, Instant::now() + SYNCS_WITHIN);
        let since = self.recorder.now();
        loop {
            // Restart the node if it exited late for lack of space. It syncs during startup.
            self.must_run(node).await?;
            machine.fail_sync();
            sleep(POLL).await;
            if !machine.cancel_sync_failure() {
                return Ok(());
            }
            if Instant::now() >= deadline {
                let what = format!("the node made no fsync call within {SYNCS_WITHIN:?}");
                return Err(RuleViolation::late("C1", since..self.recorder.now(), what).into());
            }
        }
    }

    /// Sends SIGKILL. Succeeds if the node has already exited, for example after losing its disk.
    pub(super) async fn kill(self, node: &str) -> Result<(), cluster::Error> {
        match self.cluster.kill(node).await {
            Err(cluster::Error::NotRunning { .. }) => Ok(()),
            other => other,
        }
    }

    /// Waits for `node` to exit. Returns `false` on timeout.
    async fn ends(self, node: &str, within: Duration) -> anyhow::Result<bool> {
        let deadline = Instant::now() + within;
        while !self.has_ended(node)? {
            if Instant::now() >= deadline {
                return Ok(false);
            }
            sleep(POLL).await;
        }
        Ok(true)
    }

    pub(super) fn has_ended(self, node: &str) -> anyhow::Result<bool> {
        Ok(self.pid(node)?.is_none())
    }

    fn pid(self, node: &str) -> anyhow::Result<Option<Pid>> {
        let mut running = self.cluster.running()?.into_iter();
        let (_, process) = running.find(|(name, _)| name == node).context("unknown process name")?;
        Ok(process)
    }
}

/// Awaits one future per node, concurrently or in sequence as `action` requires.
async fn each<T>(
    action: Action,
    nodes: impl Iterator<Item = impl Future<Output = anyhow::Result<T>>>,
) -> anyhow::Result<Vec<T>> {
    let at_once = if action.goes_in_turn() { 1 } else { usize::MAX };
    stream::iter(nodes).buffered(at_once).try_collect().await
}

/// Returns a node's data directory.
pub(super) fn data_of(spec: &ProcessSpec) -> anyhow::Result<PathBuf> {
    let named = spec.argv.windows(2).find(|pair| pair[0] == "--dir").map(|pair| &pair[1]);
    named.map(|dir| spec.dir.join(dir)).with_context(|| format!("{} has no --dir", spec.name))
}

#[cfg(test)]
mod tests;
