//! Measures how long writes are unavailable when the leader is killed, frozen or stopped.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use nix::sys::signal::Signal;
use proto::registry::v1::registry_client::RegistryClient;
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, timeout_at},
};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use super::{
    Run,
    nodes::{Node, Nodes, Unary, client},
};
use crate::{
    load::Caller as _,
    report::{Bound, Line, median, quantile},
};

pub(super) const NAME: &str = "kills";

/// Writers per surviving node.
const WRITERS: usize = 2;
/// The interval at which each surviving node receives one more write, which does not wait for earlier ones.
const PACE: Duration = Duration::from_millis(20);
/// The number of distinct instances that are written.
const INSTANCES: u64 = 1_000;
/// The benchmark fails if no write succeeds for this long.
const RECOVERED_WITHIN: Duration = Duration::from_secs(20);
/// Delay before a writer retries, to avoid a busy loop.
const RETRY_DELAY: Duration = Duration::from_millis(2);
/// Time for the leader to exit after either signal.
const EXIT_TIMEOUT: Duration = Duration::from_secs(15);
/// Time for SIGSTOP to take effect. It is far below the election timeout.
const FREEZE_TIME: Duration = Duration::from_millis(100);
/// Time from SIGSTOP to the write that is timed. A much later write would never reach the frozen leader, because the
/// other writes would occupy all of the follower's calls to it.
const FORWARD_AFTER: Duration = Duration::from_millis(10);
/// The estimated duration of one failover and restart.
const CYCLE: Duration = Duration::from_millis(2_500);

pub(super) fn estimate(run: &Run<'_>) -> Duration {
    CYCLE * run.kills() * 3 + Duration::from_secs(3)
}

pub(super) async fn measure(run: &mut Run<'_>) -> Result<()> {
    let nodes = run.nodes("kills").await?;
    let cases = [
        ("kill -9", Signal::SIGKILL, 1_500.0, 1_200.0),
        ("SIGSTOP", Signal::SIGSTOP, 1_500.0, 1_200.0),
        ("SIGTERM", Signal::SIGTERM, 250.0, 50.0),
    ];
    let mut gaps = cases.map(|_| Vec::new());
    let mut forwarded = Vec::new();
    for round in 1..=run.kills() {
        for ((_, signal, ..), gaps) in cases.iter().zip(&mut gaps) {
            let Failover { gap, forwarded_write } = failover(&nodes, *signal).await?;
            gaps.push(gap.as_secs_f64() * 1e3);
            forwarded.extend(forwarded_write.map(|took| took.as_secs_f64() * 1e3));
        }
        run.progress(&format!("kills, round {round}: done"));
    }
    let (killed, frozen) = (median(&gaps[0]), median(&gaps[1]));
    let ratios: Vec<f64> = forwarded.iter().zip(&gaps[1]).map(|(write, gap)| write / gap).collect();
    for ((what, _, must, goal), gaps) in cases.into_iter().zip(gaps) {
        let of = |share| vec![quantile(&gaps, share)];
        let what = format!("{what} of the leader, {} times: write outage", gaps.len());
        let all = format!("p50 {:.0} ms, p99 {:.0} ms, max {:.0} ms", of(0.5)[0], of(0.99)[0], of(1.0)[0]);
        let mut line = Line::info(NAME, format!("{what}: p99"), of(0.99), "ms")
            .with_bound(Bound::AtMost { must, goal })
            .with_detail(all);
        line.samples = gaps;
        run.line(line);
    }
    run.line(
        Line::info(NAME, "write outage after kill -9: p50 vs SIGSTOP", vec![killed / frozen], "x")
            .with_bound(Bound::AtMost { must: 0.4, goal: 0.4 })
            .with_detail(format!("{killed:.0} ms vs {frozen:.0} ms")),
    );
    run.line(
        Line::info(NAME, "write to a follower just after SIGSTOP: time vs the outage", ratios, "x")
            .with_bound(Bound::AtMost { must: 1.3, goal: 1.3 })
            .with_detail(format!("{:.0} ms vs {frozen:.0} ms", median(&forwarded))),
    );
    nodes.shutdown().await
}

/// When a write was sent, and when it was acknowledged.
type Acknowledged = (Instant, Instant);

/// The times of one failover.
struct Failover {
    /// The longest gap between acknowledged writes, from the signal until the first write that was sent after the
    /// leader exited or froze.
    gap: Duration,
    /// The time from SIGSTOP to the acknowledgement of a write that a follower forwarded to the frozen leader.
    forwarded_write: Option<Duration>,
}

/// Signals the leader while the other nodes receive writes, then restarts it.
async fn failover(nodes: &Nodes, signal: Signal) -> Result<Failover> {
    let leader = nodes.leader().await?;
    let others: Vec<Node> = nodes.running()?.into_iter().filter(|node| node.name != leader.name).collect();
    let (acknowledged, mut writes) = mpsc::unbounded_channel();
    let stop = CancellationToken::new();
    let _stop_writers = stop.clone().drop_guard();
    for node in &others {
        let connection = client(&node.grpc).await?;
        let paced = write_paced(connection.clone(), acknowledged.clone());
        tokio::spawn(stop.clone().run_until_cancelled_owned(paced));
        for writer in Unary::callers(&[connection], WRITERS) {
            let writes = write(writer, acknowledged.clone());
            tokio::spawn(stop.clone().run_until_cancelled_owned(writes));
        }
    }
    writes.recv().await.context("no write succeeded before the leader was signalled")?;
    let signalled = Instant::now();
    nodes.signal(&leader, signal)?;
    let exited = async || match leader.pid.wait_exit(EXIT_TIMEOUT).await {
        true => Ok(Instant::now()),
        false => bail!("{} did not exit within {EXIT_TIMEOUT:?}", leader.name),
    };
    let failover = if signal == Signal::SIGSTOP {
        let frozen = signalled + FREEZE_TIME;
        let follower = others.first().context("the cluster has no follower")?;
        let (gap, written) = tokio::try_join!(
            longest(&mut writes, signalled, async { Ok(frozen) }),
            write_at(follower, signalled + FORWARD_AFTER)
        )?;
        // A resumed node could still report itself as the leader when the next measurement starts.
        nodes.signal(&leader, Signal::SIGKILL)?;
        exited().await?;
        Failover { gap, forwarded_write: Some(written - signalled) }
    } else {
        Failover { gap: longest(&mut writes, signalled, exited()).await?, forwarded_write: None }
    };
    nodes.start(&leader.name).await?;
    nodes.ready(&leader.name).await?;
    Ok(failover)
}

/// Sends a numbered write to `node` at `start`, and another after each failure. Returns when one was acknowledged.
async fn write_at(node: &Node, start: Instant) -> Result<Instant> {
    let mut writer = Unary::callers(&[client(&node.grpc).await?], 1).remove(0);
    tokio::time::sleep_until(start).await;
    let written = async {
        while writer.call(0).await.is_err() {
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Instant::now()
    };
    let written = timeout_at(start + RECOVERED_WITHIN, written).await;
    written.with_context(|| format!("{} acknowledged no write for {RECOVERED_WITHIN:?}", node.name))
}

/// Returns the longest gap between acknowledged writes sent since `signalled`, up to the first one sent after `gone`
/// completes.
async fn longest(
    writes: &mut mpsc::UnboundedReceiver<Acknowledged>,
    signalled: Instant,
    gone: impl Future<Output = Result<Instant>>,
) -> Result<Duration> {
    let mut gone = std::pin::pin!(gone);
    let (mut last, mut longest, mut gone_at) = (signalled, Duration::ZERO, None);
    loop {
        tokio::select! {
            at = &mut gone, if gone_at.is_none() => gone_at = Some(at?),
            write = timeout_at(last + RECOVERED_WITHIN, writes.recv()) => {
                let write = write.with_context(|| format!("no write succeeded for {RECOVERED_WITHIN:?}"))?;
                let (sent, at) = write.context("the writers have stopped")?;
                if sent < signalled {
                    continue;
                }
                longest = longest.max(at.saturating_duration_since(last));
                last = last.max(at);
                if gone_at.is_some_and(|gone| sent >= gone) {
                    return Ok(longest);
                }
            }
        }
    }
}

/// Starts a write every [`PACE`]. A write that was forwarded to a frozen leader outlasts the election, so sequential
/// writers alone would overstate the outage.
async fn write_paced(connection: RegistryClient<Channel>, acknowledged: mpsc::UnboundedSender<Acknowledged>) {
    let mut writes = JoinSet::new();
    loop {
        tokio::time::sleep(PACE).await;
        let mut writer = Unary::callers(std::slice::from_ref(&connection), 1).remove(0);
        let acknowledged = acknowledged.clone();
        writes.spawn(async move {
            let sent = Instant::now();
            if writer.call(fastrand::u64(..INSTANCES)).await.is_ok() {
                let _ = acknowledged.send((sent, Instant::now())); // the measurement may have ended
            }
        });
    }
}

/// Writes sequentially until the receiver is dropped.
async fn write(mut writer: Unary, acknowledged: mpsc::UnboundedSender<Acknowledged>) {
    loop {
        let sent = Instant::now();
        match writer.call(fastrand::u64(..INSTANCES)).await {
            Ok(()) if acknowledged.send((sent, Instant::now())).is_ok() => {}
            Ok(()) => return,
            Err(_) => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
}
