//! Measures the memory of many watchers on the leader, while they are idle and while they do not read.
//!
//! The "ring" is the node's event history: the ring buffer from which watchers read.

use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::task::JoinSet;
use tonic::transport::Channel;

use super::{
    Run,
    nodes::{Node, Nodes},
    watchers::{PER_CONNECTION, Watch, WatchMessage},
};
use crate::{
    machine,
    net::connect,
    report::{Bound, Line},
};

pub(super) const NAME: &str = "fanout";

/// Idle time before memory is measured. By then, each watcher has received a progress notification.
const IDLE: Duration = Duration::from_secs(3);
/// One in this many watchers stops reading.
const STALLED_ONE_IN: usize = 5;
/// The memory that a stalled watcher may hold in the node: data waiting for its flow-control window, one message, and
/// its connection's buffer.
const STALLED_KIB: f64 = 128.0;
/// The number of distinct instances that are written to fill the ring.
const INSTANCES: u64 = 1_000;
/// The size limit of the ring.
const RING_MIB: f64 = 64.0;
/// Time for a stalled watcher to receive its reset after it resumes reading.
const RESET_TIMEOUT: Duration = Duration::from_secs(20);
/// Time for the node to close the watches that were dropped.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn estimate(run: &Run<'_>) -> Duration {
    2 * IDLE + Duration::from_secs(if run.args.quick { 12 } else { 60 })
}

pub(super) async fn measure(run: &mut Run<'_>) -> Result<()> {
    let nodes = run.nodes("fanout").await?;
    let leader = nodes.leader().await?;
    // Measure this before any load, because the allocator releases the load's memory at an unpredictable time.
    idle(run, &leader).await?;
    wait_for_no_watchers(&leader).await?;
    ring(run, &nodes, &leader).await?;
    run.progress("fanout: event history filled");
    stalled(run, &nodes, &leader).await?;
    nodes.shutdown().await
}

/// Waits until the watches of a step have closed, because they would distort the next step.
async fn wait_for_no_watchers(node: &Node) -> Result<()> {
    let closed = async {
        while node.metric("registry_watchers").await? > 0.0 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    };
    tokio::time::timeout(CLOSE_TIMEOUT, closed).await.context("dropped watches are still open on the node")?
}

/// Opens `count` watches on new connections.
async fn open(node: &Node, count: usize) -> Result<Vec<Watch>> {
    let mut watches = Vec::with_capacity(count);
    let mut channel: Option<Channel> = None;
    for nth in 0..count {
        if nth % PER_CONNECTION == 0 || channel.is_none() {
            channel = Some(connect(&node.grpc).await?);
        }
        if let Some(channel) = &channel {
            watches.push(Watch::open(channel).await?);
        }
    }
    Ok(watches)
}

/// Measures the memory and CPU time of idle watchers.
async fn idle(run: &mut Run<'_>, leader: &Node) -> Result<()> {
    // Warm up, so that allocations that all watchers share are not counted. These stay open, or the others would reuse their
    // memory.
    let warm = open(leader, run.watchers()).await?;
    let cpu = machine::cpu_time(leader.pid.pid);
    tokio::time::sleep(IDLE).await;
    let cpu = machine::cpu_time(leader.pid.pid).saturating_sub(cpu).as_secs_f64() / IDLE.as_secs_f64();
    let before = machine::rss_mib(leader.pid.pid);
    let watches = open(leader, run.watchers()).await?;
    tokio::time::sleep(IDLE).await;
    let after = machine::rss_mib(leader.pid.pid);
    drop((warm, watches));
    let each = (after - before) * 1_024.0 / run.watchers() as f64;
    run.line(
        Line::info(NAME, "memory of an idle watcher", vec![each], "KiB")
            .with_bound(Bound::AtMost { must: 5.0, goal: 4.0 })
            .with_detail(format!(
                "{} watchers: {before:.1} MiB, {after:.1} MiB with them; they use {:.1} % of a core",
                run.watchers(),
                100.0 * cpu
            )),
    );
    Ok(())
}

/// Overwrites the ring while some watchers are stalled, and checks that they receive a reset.
///
/// Overwriting the ring grows memory by itself, because new events are allocated before old ones are freed and the
/// allocator releases memory late. The ring is therefore filled once to warm up, and once more without watchers as the
/// control.
async fn stalled(run: &mut Run<'_>, nodes: &Nodes, leader: &Node) -> Result<()> {
    fill_ring(run, nodes).await?;
    let without = overwrite_ring(run, nodes, leader).await?;
    let count = run.watchers() / STALLED_ONE_IN;
    let watches = open(leader, count).await?;
    let stalled_at = leader.head().await?;
    let with = overwrite_ring(run, nodes, leader).await?;
    let each = ((with.1 - with.0) - (without.1 - without.0)).max(0.0) * 1_024.0 / count as f64;
    let ring_begins = leader.head().await?.compact_revision;
    // Resume all watchers at once, as a real client would. Watchers on one connection share its flow-control window, so
    // a single one would be blocked by the unread data of the others.
    let channel = connect(&leader.grpc).await?;
    let mut readers = JoinSet::new();
    for mut watch in watches {
        let (channel, stalled_at) = (channel.clone(), stalled_at.clone());
        readers.spawn(async move {
            match receives_reset(&mut watch, ring_begins).await {
                // The node closed the stalled watch, so resume it from the last revision received.
                Err(_) => {
                    let mut again = Watch::resume(&channel, &stalled_at).await?;
                    Ok::<_, anyhow::Error>((receives_reset(&mut again, ring_begins).await?, true))
                }
                Ok(got_reset) => Ok((got_reset, false)),
            }
        });
    }
    let (mut resets, mut disconnected) = (0, 0);
    while let Some(got_reset) = readers.join_next().await {
        let (got_reset, reconnected) = got_reset.context("a watcher task panicked")??;
        resets += usize::from(got_reset);
        disconnected += usize::from(reconnected);
    }
    run.line(
        Line::info(
            NAME,
            "stalled watchers that received a reset",
            vec![resets as f64 / count as f64],
            "of all",
        )
        .with_bound(Bound::AtLeast { must: 1.0, goal: 1.0 })
        .with_detail(format!(
            "{resets} of {count}; {disconnected} of them were disconnected first and reconnected"
        )),
    );
    run.line(
        Line::info(NAME, "memory of a stalled watcher", vec![each], "KiB")
            .with_bound(Bound::AtMost { must: STALLED_KIB, goal: STALLED_KIB })
            .with_detail(format!(
                "resident memory while the event history is overwritten: {:.1} to {:.1} MiB without stalled watchers, {:.1} to {:.1} MiB with {count}",
                without.0, without.1, with.0, with.1
            )),
    );
    Ok(())
}

/// Returns the memory of `leader` in MiB before and after its whole ring is overwritten.
async fn overwrite_ring(run: &Run<'_>, nodes: &Nodes, leader: &Node) -> Result<(f64, f64)> {
    let before = machine::rss_mib(leader.pid.pid);
    fill_ring(run, nodes).await?;
    Ok((before, machine::rss_mib(leader.pid.pid)))
}

/// Measures the memory of a full ring. While the first half fills, the in-memory tail of the Raft log also grows to 16
/// MiB. Only the second half therefore gives the ratio of real memory to the size that the node reports.
async fn ring(run: &mut Run<'_>, nodes: &Nodes, leader: &Node) -> Result<()> {
    let empty = (ring_mib(leader).await?, machine::rss_mib(leader.pid.pid));
    let half_full = async || -> Result<bool> { Ok(ring_mib(leader).await? >= RING_MIB / 2.0) };
    nodes.write_until(run.filler(), INSTANCES, half_full).await?;
    let half = (ring_mib(leader).await?, machine::rss_mib(leader.pid.pid));
    fill_ring(run, nodes).await?;
    let full = (ring_mib(leader).await?, machine::rss_mib(leader.pid.pid));
    let grown = (full.1 - half.1).max(0.0) / (full.0 - half.0);
    run.line(
        Line::info(NAME, "memory of a full event history", vec![grown * full.0], "MiB")
            .with_bound(Bound::AtMost { must: RING_MIB, goal: RING_MIB })
            .with_detail(format!(
                "the node reports {:.1} MiB; resident {:.1} MiB at a reported {:.1} MiB, {:.1} at {:.1}, {:.1} when full",
                full.0, empty.1, empty.0, half.1, half.0, full.1
            )),
    );
    Ok(())
}

/// Returns the size of the ring that the node reports, in MiB.
async fn ring_mib(node: &Node) -> Result<f64> {
    Ok(node.metric("registry_watch_ring_bytes").await? / f64::from(1 << 20))
}

/// Reads buffered messages and returns whether a reset arrives. Progress past `ring_begins` without a reset means that
/// events were skipped.
async fn receives_reset(watch: &mut Watch, ring_begins: u64) -> Result<bool> {
    let listen = async {
        loop {
            match watch.next().await? {
                WatchMessage::Reset => return Ok(true),
                WatchMessage::Progress(revision) if revision > ring_begins => return Ok(false),
                WatchMessage::Events(_) | WatchMessage::Progress(_) => {}
            }
        }
    };
    tokio::time::timeout(RESET_TIMEOUT, listen).await.unwrap_or(Ok(false))
}

/// Writes until every event that was in the ring has been evicted.
async fn fill_ring(run: &Run<'_>, nodes: &Nodes) -> Result<()> {
    let leader = nodes.leader().await?;
    let begin = leader.head().await?.revision;
    let replaced = async || -> Result<bool> { Ok(leader.head().await?.compact_revision > begin) };
    nodes.write_until(run.filler(), INSTANCES, replaced).await
}
