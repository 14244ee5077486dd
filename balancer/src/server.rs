//! Starts and stops the worker threads.
//!
//! Each worker has its own single-threaded runtime, its own socket for every listener, and its own upstream connections.
//! Workers share only the read-only table, the pending queue and some atomic counters.

use std::io;
use std::rc::Rc;
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;
use tracing::{info, warn};

use crate::http::Shared;
use crate::http::worker::Worker;
use crate::net::listeners::{Listeners, WorkerListeners};
use crate::net::socket::Ring;

mod accept;

/// Interval between sweeps of idle upstream connections.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Interval between checks for endpoints that have gone down or started to drain.
const ENDPOINT_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The steps of stopping the workers, in order.
#[derive(Clone, Default)]
pub struct Stop {
    /// Makes the workers stop accepting, and close each connection after its next response.
    pub accepting: CancellationToken,
    /// Makes them close idle connections too.
    pub idle_connections: CancellationToken,
    /// Makes them close all remaining connections.
    pub requests: CancellationToken,
}

/// Tests whether the workers' event loops are running.
pub struct Liveness(Vec<mpsc::Sender<oneshot::Sender<()>>>);

impl Liveness {
    /// Returns once every worker has responded or exited. Does not return while one of them hangs.
    pub async fn check(&self) {
        for worker in &self.0 {
            let (reply, replied) = oneshot::channel();
            // Both fail only if the worker has exited, which shuts the process down.
            let _ = worker.send(reply).await;
            let _ = replied.await;
        }
    }
}

/// Starts `count` workers. They accept connections until `stop` ends that, and exit once their connections have closed.
/// A worker that exits for any other reason cancels `stop.accepting`, so that the whole process shuts down.
pub fn spawn(
    listeners: &Listeners,
    count: usize,
    shared: &Shared,
    stop: &Stop,
) -> io::Result<(Vec<JoinHandle<io::Result<()>>>, Liveness)> {
    let connections_max = shared.limits.connections_max.div_ceil(count.max(1));
    let listening_workers = TaskTracker::new();
    listening_workers.close();
    let (senders, checks): (Vec<_>, Vec<_>) = (0..count).map(|_| mpsc::channel(1)).unzip();
    let start = |(n, checks)| {
        let (listeners, shared, stop_on_exit) =
            (listeners.for_worker(n), shared.clone(), stop.accepting.clone().drop_guard());
        let stop = Stop { accepting: stop.accepting.child_token(), ..stop.clone() };
        let listening = listening_workers.token();
        std::thread::Builder::new().name(format!("worker-{n}")).spawn(move || {
            let _stop_on_exit = stop_on_exit;
            run_worker(listeners, &shared, connections_max, listening, checks, stop)
        })
    };
    let threads = checks.into_iter().enumerate().map(start).collect::<io::Result<_>>()?;
    Ok((threads, Liveness(senders)))
}

/// Runs one worker on the current thread. The worker holds `listening` until it has closed its listening sockets.
fn run_worker(
    listeners: WorkerListeners,
    shared: &Shared,
    connections_max: usize,
    listening: TaskTrackerToken,
    checks: mpsc::Receiver<oneshot::Sender<()>>,
    stop: Stop,
) -> io::Result<()> {
    let Stop { accepting: stop, idle_connections: close_idle, requests: abort } = stop;
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build_local(Default::default())?;
    let (worker, ready) = (Rc::new(Worker::new(shared)), shared.open.clone());
    let ring = shared.io_uring.then(Ring::new).and_then(|ring| {
        ring.inspect_err(|error| info!(%error, "io_uring is unavailable; this worker uses ordinary writes"))
            .ok()
    });
    runtime.spawn_local(worker.write_batch.clone().run(ring));
    runtime.block_on(async move {
        let background = [
            tokio::task::spawn_local(run_timers(worker.clone())),
            tokio::task::spawn_local(flush_access_log(worker.clone())),
            tokio::task::spawn_local(answer_liveness_checks(checks)),
        ];
        tokio::select! {
            () = ready.cancelled() => {}
            () = stop.cancelled() => {}
        }
        accept::run(&worker, listeners, connections_max, &stop).await;
        // A client that receives `Connection: close` reconnects. Drain only after every worker has closed its sockets,
        // so that the new connection is refused.
        let listening_workers = listening.task_tracker().clone();
        drop(listening);
        tokio::select! {
            () = listening_workers.wait() => {}
            () = abort.cancelled() => {}
        }
        worker.disable_keep_alive();
        close_idle.run_until_cancelled(worker.tasks.wait()).await;
        worker.start_draining();
        tokio::select! {
            () = worker.tasks.wait() => {}
            () = abort.cancelled() => warn!(tasks = worker.tasks.len(), "aborted the requests that were still in flight"),
        }
        background.iter().for_each(tokio::task::JoinHandle::abort);
        worker.upstreams.clear();
    });
    // Do not wait for blocking tasks that are still running.
    runtime.shutdown_background();
    Ok(())
}

async fn periodically(interval: Duration, worker: Rc<Worker>, job: fn(&Worker)) {
    let mut ticks = tokio::time::interval(interval);
    loop {
        ticks.tick().await;
        job(&worker);
    }
}

async fn answer_liveness_checks(mut checks: mpsc::Receiver<oneshot::Sender<()>>) {
    while let Some(reply) = checks.recv().await {
        // The caller may have stopped waiting.
        let _ = reply.send(());
    }
}

async fn flush_access_log(worker: Rc<Worker>) {
    if let Some(telemetry) = &worker.telemetry {
        telemetry.flush().await;
    }
}

/// Runs the deadlines and the periodic jobs of `worker`, until it is dropped.
pub(crate) async fn run_timers(worker: Rc<Worker>) {
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn_local(periodically(SWEEP_INTERVAL, worker.clone(), Worker::sweep));
    tasks.spawn_local(periodically(ENDPOINT_CHECK_INTERVAL, worker.clone(), Worker::check_endpoints));
    worker.deadlines.run().await;
}
