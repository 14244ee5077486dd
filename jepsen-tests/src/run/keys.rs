//! Runs the key workload under a fault schedule: clients of registers, watchers, and contenders for locks.

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use anyhow::Context as _;
use cluster::Cluster;
use cluster::internal::Access;
use flux::Transport;
use key_checker::Event;
use key_checker::workload::Generator;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::call::CallError;
use super::hosts::Hosts;
use super::nemesis::Nemesis;
use super::net::Network;
use super::recorder::{HISTORY, Recorder};
use super::rest::Rest;
use super::verdict::RuleViolation;
use super::workers::{check_alarms, join_workers, spawn_worker};
use super::{CALL_TIMEOUT, Settings, WARM_UP};
use crate::artifacts::{KEYS, is_bug};
use crate::history::{History, write_line};
use crate::plan::faults::Fault;
use crate::{files, plan};

mod locks;
mod registers;

/// The transports of the SDK clients. Each client has one watcher, and a contender for each lock.
const TRANSPORTS: [Transport; 3] = [Transport::Auto, Transport::Auto, Transport::Rest];
/// The callers that share a client, whose calls it may therefore batch.
const CALLERS: u64 = 3;
const LOCKS: [&str; 3] = ["locks/a", "locks/b", "locks/c"];
/// Long enough for the SDK to send a write to a second node.
const SDK_TIMEOUT: Duration = Duration::from_secs(3);
/// The delay before a failed call is repeated.
const RETRY: Duration = Duration::from_millis(100);

/// The state that the workers share.
#[derive(Clone)]
struct Shared {
    recorder: Recorder,
    events: Arc<Mutex<Vec<Event>>>,
    /// The first error that only a bug can cause.
    bug: Arc<OnceLock<String>>,
    /// Tells the workers to make their final calls.
    stop: CancellationToken,
}

impl Shared {
    fn now(&self) -> u64 {
        self.recorder.now()
    }

    fn add(&self, event: Event) {
        self.events.lock().unwrap_or_else(PoisonError::into_inner).push(event);
    }

    /// Notes an error, and returns whether the call certainly had no effect.
    fn failed(&self, error: impl Into<CallError>) -> bool {
        let error = error.into();
        if is_bug(&error.message) {
            self.bug.get_or_init(|| error.message);
        }
        error.no_effect
    }

    fn save(&self, dir: &Path) -> anyhow::Result<()> {
        self.recorder.flush()?;
        let history = History::read(files::open(&dir.join(HISTORY))?)?;
        for fault in history.episodes().iter().filter(|fault| fault.install.value.clock_percent.is_some()) {
            // A session keeps the error in its deadline until its next renewal.
            let end = fault.healed.map_or(u64::MAX, |healed| healed + locks::TTL.as_nanos() as u64);
            self.add(Event::WrongClockSpeed(fault.install.time..end));
        }
        let mut file = BufWriter::new(File::create(dir.join(KEYS))?);
        let events = self.events.lock().unwrap_or_else(PoisonError::into_inner);
        events.iter().try_for_each(|event| write_line(&mut file, event))?;
        Ok(file.flush()?)
    }
}

/// Runs the workload and the faults, and returns the result of each part.
pub(super) async fn drive(
    settings: &Settings,
    cluster: &Cluster,
    machines: (Option<&Network>, &Hosts),
    (nodes, access): (&[(String, String)], &Access),
    faults: &[Fault],
    recorder: &Recorder,
) -> anyhow::Result<Vec<anyhow::Result<()>>> {
    let stop = CancellationToken::new();
    let shared = Shared { recorder: recorder.clone(), events: Arc::default(), bug: Arc::default(), stop };
    let (mut rng, mut workers) = (plan::rng(settings.seed, "keys"), Vec::new());
    for (number, transport) in (1..).zip(TRANSPORTS) {
        let urls = nodes.iter().map(|(_, rest)| rest.clone());
        let builder =
            || access.client(urls.clone()).call_timeout(SDK_TIMEOUT).transport(transport).name("jepsen");
        let keys = builder().build()?.keys();
        registers::wait_for_support(&keys).await?;
        for caller in number * CALLERS..(number + 1) * CALLERS {
            let calls = registers::call(keys.clone(), Generator::new(caller, rng.fork()), shared.clone());
            workers.push(spawn_worker(format!("caller-{caller}"), calls));
        }
        workers
            .push(spawn_worker(format!("watcher-{number}"), registers::watch(keys, number, shared.clone())));
        for lock in LOCKS {
            let contender = locks::contend(builder(), lock, rng.fork(), shared.clone());
            workers.push(spawn_worker(format!("contender-{number} for {lock}"), contender));
        }
    }
    for (name, rest) in nodes {
        let (node, generator) = (Rest::with(access, rest, CALL_TIMEOUT), Generator::new(0, rng.fork()));
        workers.push(spawn_worker(
            format!("the reader of {name}"),
            registers::read(node, generator, shared.clone()),
        ));
    }

    sleep(WARM_UP).await;
    let mut nemesis = Nemesis::new(cluster, machines, recorder, nodes, plan::rng(settings.seed, "whom"));
    let injected = nemesis.run(faults, settings.time_limit).await.context("the nemesis failed");
    let names: Vec<&str> = nodes.iter().map(|(name, _)| name.as_str()).collect();
    let recovered = cluster.wait_ready_of(&names).await.context("not all nodes recovered");
    shared.stop.cancel();
    let finished = join_workers(workers).await.context(RuleViolation::new("V6", "the final calls failed"));
    shared.save(&settings.dir)?;
    let mut outcomes = match injected {
        Ok(()) => vec![recovered, finished, check_alarms(nodes, access).await.map_err(Into::into)],
        // A fault may still be active, which would explain a worker that hangs.
        failed => vec![failed],
    };
    outcomes.extend(shared.bug.get().map(|bug| Err(RuleViolation::new("R4", bug).into())));
    Ok(outcomes)
}
