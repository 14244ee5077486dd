//! Starts and stops the workers of a run: watchers, clients and the final calls.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use cluster::internal::Access;
use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use tracing::info;

use super::client::RegistryClient;
use super::recorder::Recorder;
use super::recording_client::{self, RecordingClient};
use super::rest::Rest;
use super::verdict::RuleViolation;
use super::{CALL_TIMEOUT, POLL_TIMEOUT, watchers};
use crate::artifacts::violated_rule_in;
use crate::history::Consistency;
use crate::plan;
use crate::plan::nemesis::Profile;
use crate::plan::script::Script;
use crate::plan::workload::{Focus, LeaseGenerator, LockGenerator, MixedGenerator, TTL_FOREVER};

/// The number of read-write clients bound to each node, and using flux.
const MIXED_PER_NODE: usize = 3;
const MIXED_FLUX: usize = 6;
/// How many of the flux clients register through a pipeline.
const MIXED_PIPELINES: usize = 2;
/// The number of clients that hold leases through flux. It is too small to trigger mass-expiry protection.
const KEEPERS: usize = 6;
/// The number of clients that compete for locks.
const LOCKERS: usize = 4;
/// The number of unfiltered flux watchers. Each node has its own watchers too, and one watcher follows a single
/// service.
const WATCHERS_FLUX: usize = 2;
/// Long enough to try two nodes. An unanswered write is resent to the next node with the same sequence number.
const PIPELINE_TIMEOUT: Duration = Duration::from_secs(3);
/// Close to the heartbeat interval, so that one stuck attempt costs only one heartbeat.
const BEAT_TIMEOUT: Duration = Duration::from_millis(800);
/// Final calls use a typical client timeout.
const FINAL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long final calls are retried.
const SERVES_WITHIN: Duration = Duration::from_secs(30);
/// The wait for clients to finish their last call. It is many times the longest call timeout.
const CLIENTS_WITHIN: Duration = Duration::from_secs(60);
/// The wait for each watcher's first snapshot, and for its last events.
pub(super) const WATCHERS_WITHIN: Duration = Duration::from_secs(20);

/// A client's name and task. The task is aborted on drop.
pub(super) type Worker = (String, AbortOnDropHandle<()>);

pub(super) fn spawn_worker(name: String, client: impl Future<Output = ()> + Send + 'static) -> Worker {
    (name, AbortOnDropHandle::new(tokio::spawn(client)))
}

/// Waits for clients that have been signalled to stop. Fails if one panicked or has a call that hangs.
pub(super) async fn join_workers(clients: Vec<Worker>) -> anyhow::Result<()> {
    let finish = async |(name, client): Worker| match timeout(CLIENTS_WITHIN, client).await {
        Ok(finished) => finished.with_context(|| RuleViolation::new("R4", format!("{name} panicked"))),
        Err(_) => {
            Err(RuleViolation::new("C3", format!("a call of {name} neither ended nor timed out")).into())
        }
    };
    join_all(clients.into_iter().map(finish)).await.into_iter().collect()
}

pub(super) type WatcherTask = tokio::task::JoinHandle<std::io::Result<()>>;
/// A watcher's current revision.
pub(super) type PositionReceiver = watch::Receiver<Option<u64>>;

/// Waits until a watcher is at `revision`.
pub(super) async fn wait_for_revision(position: &mut PositionReceiver, revision: u64) {
    drop(position.wait_for(|at| *at >= Some(revision)).await);
}

/// Starts all watchers and waits for their first snapshots: the log must begin before the first write.
pub(super) async fn start_watchers(
    seed: u64,
    nodes: &[(String, String)],
    access: &Access,
    recorder: &Recorder,
    tasks: &TaskTracker,
    stop: &CancellationToken,
) -> anyhow::Result<(Vec<WatcherTask>, Vec<PositionReceiver>)> {
    let urls: Vec<String> = nodes.iter().map(|(_, rest)| rest.clone()).collect();
    let mut watcher_tasks = Vec::new();
    let mut positions = Vec::new();
    for (number, (name, rest)) in nodes.iter().enumerate() {
        let transcript = recorder.transcript(name, None, vec![rest.clone()])?;
        let (position, seen) = watch::channel(None);
        let (node, stop) = (Rest::with(access, rest, CALL_TIMEOUT), stop.clone());
        // Alternate between server-sent events and long polls, which have the same guarantees.
        watcher_tasks.push(match number % 2 {
            0 => tasks.spawn(watchers::through_events(node, transcript, position, stop)),
            _ => tasks.spawn(watchers::through_node(node, transcript, position, None, stop)),
        });
        positions.push((name.clone(), seen));
    }
    for (name, rest) in nodes {
        let id = format!("{name}-leaps");
        let transcript = recorder.transcript(&id, None, vec![rest.clone()])?;
        let (position, seen) = watch::channel(None);
        let (node, seeks) = (Rest::with(access, rest, CALL_TIMEOUT), plan::rng(seed, &id));
        watcher_tasks.push(tasks.spawn(watchers::through_node(
            node,
            transcript,
            position,
            Some(seeks),
            stop.clone(),
        )));
        positions.push((id, seen));
    }
    let services = std::iter::repeat_n(None, WATCHERS_FLUX).chain([Some(crate::history::CAS)]);
    for (number, service) in services.enumerate() {
        let id = format!("flux-{}", number + 1);
        let transcript = recorder.transcript(&id, service, urls.clone())?;
        let (position, seen) = watch::channel(None);
        let client = access.client(urls.clone()).name(&id).build()?;
        watcher_tasks.push(tasks.spawn(watchers::through_flux(
            client.watch(service),
            transcript,
            position,
            stop.clone(),
        )));
        positions.push((id, seen));
    }
    let since = recorder.now();
    for (id, seen) in &mut positions {
        let first = timeout(WATCHERS_WITHIN, seen.wait_for(Option::is_some)).await;
        let none = || {
            let what = format!("watcher {id} has no snapshot after {WATCHERS_WITHIN:?}");
            RuleViolation::late("W12", since..recorder.now(), what)
        };
        first.with_context(none)??;
    }
    Ok((watcher_tasks, positions.into_iter().map(|(_, seen)| seen).collect()))
}

pub(super) fn start_mixed_clients(
    seed: u64,
    (profile, script): (Profile, Option<Script>),
    nodes: &[(String, String)],
    access: &Access,
    recorder: &Recorder,
    stop: &CancellationToken,
) -> anyhow::Result<Vec<Worker>> {
    // With all faults combined, there is often no leader. Call faster to get as many successes in the remaining time.
    let speedup = if profile == Profile::Everything { 2 } else { 1 };
    let mut started = Vec::new();
    let mut start = |registry: RegistryClient, node: Option<&str>, focus: Option<Focus>| {
        let number = started.len() as u64 + 1;
        let name = format!("mixed-{number}");
        let client = RecordingClient::new(registry, recorder, name.clone(), node.map(str::to_owned));
        let plan = MixedGenerator::new(seed, number, node.is_some()).focused(focus);
        started.push(spawn_worker(name, recording_client::mix(client, plan, speedup, stop.clone())));
    };
    for (name, rest) in nodes {
        for nth in 0..MIXED_PER_NODE {
            let focus = script.and_then(Script::node_focus).filter(|_| nth == 0);
            start(RegistryClient::Node(Rest::with(access, rest, CALL_TIMEOUT).into()), Some(name), focus);
        }
    }
    for _ in 0..MIXED_PIPELINES {
        start(pipeline_registry(nodes, access)?, None, script.and_then(Script::pipeline_focus));
    }
    for _ in MIXED_PIPELINES..MIXED_FLUX {
        start(flux_registry(nodes, access, CALL_TIMEOUT)?, None, None);
    }
    Ok(started)
}

pub(super) fn start_lease_clients(
    seed: u64,
    nodes: &[(String, String)],
    access: &Access,
    recorder: &Recorder,
    (stop_acquiring, stop): (&CancellationToken, &CancellationToken),
) -> anyhow::Result<Vec<Worker>> {
    let mut started = Vec::new();
    // Continue numbering after the read-write clients, because written values are derived from the number.
    let first = (nodes.len() * MIXED_PER_NODE + MIXED_FLUX) as u64 + 1;
    for number in (first..).take(KEEPERS) {
        let name = format!("keeper-{number}");
        let client =
            RecordingClient::new(flux_registry(nodes, access, BEAT_TIMEOUT)?, recorder, name.clone(), None);
        let plan = LeaseGenerator::new(seed, number);
        started.push(spawn_worker(
            name,
            recording_client::keep(client, plan, stop_acquiring.clone(), stop.clone()),
        ));
    }
    for number in (first + KEEPERS as u64..).take(LOCKERS) {
        let name = format!("locker-{number}");
        let client =
            RecordingClient::new(flux_registry(nodes, access, BEAT_TIMEOUT)?, recorder, name.clone(), None);
        let plan = LockGenerator::new(seed, number);
        started.push(spawn_worker(
            name,
            recording_client::lock(client, plan, stop_acquiring.clone(), stop.clone()),
        ));
    }
    Ok(started)
}

/// Writes, reads, lists and deregisters through flux and through each node. Then every client lists the catalog again,
/// at the same revision. Failed calls are retried for [`SERVES_WITHIN`], because a busy machine can cause an election
/// even now. Returns the last revision.
pub(super) async fn final_calls(
    seed: u64,
    nodes: &[(String, String)],
    access: &Access,
    recorder: &Recorder,
) -> anyhow::Result<u64> {
    let mut doors: Vec<(RegistryClient, Option<&str>)> =
        vec![(flux_registry(nodes, access, FINAL_TIMEOUT)?, None)];
    doors.extend(nodes.iter().map(|(name, rest)| {
        let registry = RegistryClient::Node(Rest::with(access, rest, FINAL_TIMEOUT).into());
        (registry, Some(name.as_str()))
    }));
    info!(seed, "final calls");
    let deadline = Instant::now() + SERVES_WITHIN;
    // Each attempt uses a new key and value, because the previous outcome may be unknown.
    let mut numbers = 1..;
    let mut clients = Vec::new();
    for (registry, node) in doors {
        let name = format!("final-{}", node.unwrap_or("flux"));
        let mut client = RecordingClient::new(registry, recorder, name, node.map(str::to_owned)).last();
        for number in numbers.by_ref() {
            if serves(&mut client, number).await.is_some() || Instant::now() >= deadline {
                break;
            }
            tokio::time::sleep(POLL_TIMEOUT).await;
        }
        clients.push(client);
    }
    let mut last = 0;
    for client in &mut clients {
        loop {
            let shown = client.list(None, Consistency::Linearizable).await;
            last = last.max(shown.unwrap_or(0));
            if shown.is_some() || Instant::now() >= deadline {
                break;
            }
            tokio::time::sleep(POLL_TIMEOUT).await;
        }
    }
    Ok(last)
}

/// Makes one round of final calls, stopping at the first error.
async fn serves(client: &mut RecordingClient, number: u64) -> Option<()> {
    let key = format!("final-{number}");
    client.register(&key, number, TTL_FOREVER).await?;
    client.read(&key).await?;
    client.list(None, Consistency::Linearizable).await?;
    client.deregister(&key, None).await.map(drop)
}

/// Fails if a node's status has an alarm that indicates a violation. Its log may have missed it during a `mute` fault.
pub(super) async fn check_alarms(nodes: &[(String, String)], access: &Access) -> Result<(), RuleViolation> {
    for (name, rest) in nodes {
        // An unresponsive node has already failed its final calls.
        let alarm = Rest::with(access, rest, CALL_TIMEOUT).alarm().await.unwrap_or_default();
        if let Some(rule) = violated_rule_in(&alarm) {
            return Err(RuleViolation::new(
                rule,
                format!("{name} has an alarm at the end of the run: {alarm}"),
            ));
        }
    }
    Ok(())
}

fn flux_registry(
    nodes: &[(String, String)],
    access: &Access,
    call_timeout: Duration,
) -> Result<RegistryClient, flux::Error> {
    flux_client(nodes, access, call_timeout).map(RegistryClient::Flux)
}

fn pipeline_registry(nodes: &[(String, String)], access: &Access) -> Result<RegistryClient, flux::Error> {
    let writes = flux_client(nodes, access, PIPELINE_TIMEOUT)?.pipeline();
    Ok(RegistryClient::Pipeline { client: flux_client(nodes, access, CALL_TIMEOUT)?, writes })
}

fn flux_client(
    nodes: &[(String, String)],
    access: &Access,
    call_timeout: Duration,
) -> Result<flux::Client, flux::Error> {
    let urls = nodes.iter().map(|(_, rest)| rest.clone());
    access.client(urls).call_timeout(call_timeout).name("jepsen").build()
}
