//! One worker: a thread with a runtime of its own, a listener of its own on the shared port, and its own
//! connections to endpoints. Nothing a request needs is shared with another thread, except the pool (read
//! only), whose turn it is and the counts of its endpoint, of connections and of refusals (atomics).

use std::cell::{Cell, OnceCell, Ref, RefCell, RefMut};
use std::collections::{HashMap, HashSet};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant, SystemTime};

use arc_swap::{ArcSwap, Cache};
use bytes::Bytes;
use foldhash::fast::RandomState;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;
use tracing::{debug, info, warn};

use super::account::Sight;
use super::buffer::Buffers;
use super::connection;
use super::deadline::{self, Deadline, Deadlines};
use super::http1::{Request, Response};
use super::listeners::{Arrival, Event, Leaving, Sockets};
use super::retry::Budget;
use super::socket::{Outbox, Ring, Socket};
use super::upstream::Upstreams;
use crate::access::LogHandle;
use crate::access::reason::Reason;
use crate::config::{DebugHeaders, Limits};
use crate::metrics::{LocalSeries, Metrics};
use crate::pool::{Endpoint, PendingQueue, hash};
use crate::report::Reporter;
use crate::route::Route;
use crate::table::Table;
use crate::trace::Tracer;

/// Between sweeps of idle connections.
const SWEEP: Duration = Duration::from_secs(5);

/// After accepting failed for want of file descriptors: others have to be closed first.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// On stopping, for a connection whose request is on its way: its client could connect and so counts on an
/// answer. Long enough for a round trip around the world, short beside the grace.
const LAST_CALL: Duration = Duration::from_millis(500);

/// On closing a listener, for whoever has begun to connect: a handshake within a site, on a busy machine. Who comes in the
/// meantime hears nothing and asks again after a second, so that it should be short. That is so, too, where another listener of
/// ours takes over (0.0.0.0:80 from 127.0.0.1:80): until this one is closed, the kernel leaves newcomers to it.
const HANDSHAKE: Duration = Duration::from_millis(25);

/// Series kept at hand. Far more than endpoints, methods and statuses in use; beyond it the cache starts anew.
const SERIES_MAX: usize = 8192;

/// How long a Date may stand: it says seconds.
const DATE_FRESH: Duration = Duration::from_millis(100);

/// Heads kept for later: as many as requests are often in flight at once.
const SPARES_MAX: usize = 256;

/// How old the answer to a scrape may be. Nobody means to scrape more often.
const SCRAPE_FRESH: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;

/// What all workers share.
#[derive(Clone)]
pub struct Shared {
    /// Cancelled once requests may be taken. Who comes earlier waits in the kernel.
    pub open: CancellationToken,
    /// The latest table.
    pub table: Arc<ArcSwap<Table>>,
    /// Where requests wait for a slot.
    pub pending_queue: Arc<PendingQueue>,
    /// Limits of the data path.
    pub limits: Limits,
    /// To the control side.
    pub reporter: Reporter,
    /// Counts.
    pub metrics: Arc<Metrics>,
    /// What `/metrics` answers.
    pub exposition: Exposition,
    /// What clients are told about the way of their requests.
    pub debug_config: DebugHeaders,
    /// How old the catalog behind the table may be.
    pub age: Arc<dyn Fn() -> Option<Duration> + Send + Sync>,
    /// Where finished requests are told of.
    pub access: Option<LogHandle>,
    /// Where steps of traces are told of.
    pub tracer: Option<Tracer>,
    /// Whether the kernel is asked for io_uring.
    pub io_uring: bool,
}

/// What `/metrics` answers, for all workers. Anybody may ask, and need not read; of many endpoints it is long, and takes longer
/// than a request may. So it is made beside the worker, one at a time, and whoever asks within a second shares it.
#[derive(Clone)]
pub struct Exposition {
    make: Arc<dyn Fn() -> String + Send + Sync>,
    last: Arc<Mutex<Option<(tokio::time::Instant, Bytes)>>>,
}

impl Exposition {
    /// As `make` has it.
    pub fn new(make: impl Fn() -> String + Send + Sync + 'static) -> Exposition {
        Exposition { make: Arc::new(make), last: Arc::default() }
    }

    /// The text.
    pub async fn text(&self) -> Bytes {
        let mut last = self.last.clone().lock_owned().await;
        if let Some((made, text)) = &*last
            && made.elapsed() < SCRAPE_FRESH
        {
            return text.clone();
        }
        let make = self.make.clone();
        // Whoever asked may leave; the next one still waits for it.
        let making = tokio::task::spawn_blocking(move || {
            let text = Bytes::from(make());
            *last = Some((tokio::time::Instant::now(), text.clone()));
            text
        });
        making.await.expect("it can always be put together")
    }
}

/// Route, endpoint, method, status.
type SeriesKey = (u64, u64, usize, u16);

/// One table, as this worker has it: requests share it without touching what other threads touch.
pub struct Here {
    /// The table.
    pub table: Arc<Table>,
    lasting: OnceCell<Rc<Here>>,
}

impl Here {
    fn new(table: Arc<Table>) -> Rc<Here> {
        Rc::new(Here { table, lasting: OnceCell::new() })
    }

    /// The same without its pools, for a response that lasts: it must not keep all endpoints of its time in memory.
    pub fn lasting(&self) -> Rc<Here> {
        let without_pools = || {
            let Table { revision, routes, .. } = &*self.table;
            Here::new(Arc::new(Table { revision: *revision, ..Table::without_pools(routes.clone()) }))
        };
        self.lasting.get_or_init(without_pools).clone()
    }
}

/// What the tasks of one worker share.
pub struct Worker {
    latest: RefCell<Cache<Arc<ArcSwap<Table>>, Arc<Table>>>,
    here: RefCell<Rc<Here>>,
    /// Where requests wait for a slot.
    pub pending_queue: Arc<PendingQueue>,
    /// Limits of the data path.
    pub limits: Limits,
    /// To the control side.
    pub reporter: Reporter,
    /// Counts.
    pub metrics: Arc<Metrics>,
    /// What `/metrics` answers.
    pub exposition: Exposition,
    /// What clients are told about the way of their requests.
    pub debug_config: DebugHeaders,
    /// How old the catalog behind the table may be.
    pub age: Arc<dyn Fn() -> Option<Duration> + Send + Sync>,
    /// Who looks at requests.
    pub sight: Option<Sight>,
    /// Connections to endpoints.
    pub upstreams: Upstreams,
    /// For what is being read.
    pub buffers: Rc<Buffers>,
    outbox: Rc<Outbox>,
    /// Time limits of its tasks.
    pub deadlines: Rc<Deadlines>,
    /// Heads of requests that nobody has.
    pub requests: Spares<Request>,
    /// Heads of responses that nobody has.
    pub responses: Spares<Response>,
    /// For a head that is written and sent at once.
    pub head: RefCell<Vec<u8>>,
    /// By the hashes of the names of routes: what was saved outlasts a reload.
    budgets: RefCell<HashMap<u64, Budget, RandomState>>,
    stopping: Cell<Option<Instant>>,
    /// The time as HTTP has it, and when it was looked at.
    date: RefCell<Option<(Instant, String)>>,
    /// Every task of this worker that serves a client.
    pub tasks: TaskTracker,
    series: RefCell<HashMap<SeriesKey, Option<Arc<LocalSeries>>, RandomState>>,
    /// By the keys of endpoints.
    upstream: RefCell<HashMap<u64, Option<Arc<LocalSeries>>, RandomState>>,
}

impl Worker {
    /// One that has served nobody.
    pub fn new(shared: &Shared) -> Worker {
        let buffers = Buffers::new(shared.limits.buffer_bytes_max);
        let outbox = Rc::<Outbox>::default();
        Worker {
            latest: RefCell::new(Cache::new(shared.table.clone())),
            here: RefCell::new(Here::new(shared.table.load_full())),
            pending_queue: shared.pending_queue.clone(),
            upstreams: Upstreams::new(&shared.limits, buffers.clone(), outbox.clone()),
            buffers,
            outbox,
            deadlines: Rc::default(),
            requests: Spares::default(),
            responses: Spares::default(),
            head: RefCell::default(),
            budgets: RefCell::default(),
            stopping: Cell::default(),
            date: RefCell::default(),
            limits: shared.limits.clone(),
            reporter: shared.reporter.clone(),
            metrics: shared.metrics.clone(),
            exposition: shared.exposition.clone(),
            debug_config: shared.debug_config,
            age: shared.age.clone(),
            sight: Sight::new(shared.access.as_ref().map(LogHandle::buffer), shared.tracer.clone()),
            tasks: TaskTracker::new(),
            series: RefCell::default(),
            upstream: RefCell::default(),
        }
    }

    /// The latest table.
    pub fn here(&self) -> Rc<Here> {
        let mut latest = self.latest.borrow_mut();
        let table = latest.load();
        let mut here = self.here.borrow_mut();
        if !Arc::ptr_eq(table, &here.table) {
            *here = Here::new(table.clone());
        }
        here.clone()
    }

    /// How long a client may take nothing of its responses, where no route says anything else: as it is configured now.
    pub fn body_idle(&self) -> Duration {
        self.here().table.routes.limits().body_idle
    }

    /// What further attempts of `route` may cost. One that fails takes nothing from the others.
    pub fn budget(&self, route: &Route) -> RefMut<'_, Budget> {
        RefMut::map(self.budgets.borrow_mut(), |budgets| {
            budgets.entry(hash(route.name.as_bytes())).or_insert_with(|| Budget::new(Instant::now()))
        })
    }

    /// Lets go of what is kept for endpoints and routes that have gone, and of idle connections.
    fn sweep(&self) {
        let table = &self.here().table;
        self.upstreams.sweep(table);
        let routes: HashSet<u64> =
            table.routes.all().iter().map(|route| hash(route.name.as_bytes())).collect();
        self.budgets.borrow_mut().retain(|key, _| routes.contains(key));
    }

    /// Since when it serves what it has and takes nothing new.
    pub fn stopping(&self) -> Option<Instant> {
        self.stopping.get()
    }

    /// Ready once a client has been waited for since `since` for as long as `patience` has it, or, if the worker is stopping,
    /// as a last call has it.
    pub fn poll_patience(
        &self,
        cx: &mut Context<'_>,
        deadline: &Deadline,
        since: Instant,
        patience: Duration,
    ) -> Poll<()> {
        let at = since + patience;
        deadline.poll(cx, self.stopping().map_or(at, |stopping| at.min(stopping.max(since) + LAST_CALL)))
    }

    /// About now, as a Date field has it (RFC 9110 §5.6.7).
    pub fn date(&self) -> Ref<'_, str> {
        let now = deadline::now();
        let is_fresh =
            self.date.borrow().as_ref().is_some_and(|(at, _)| now.duration_since(*at) < DATE_FRESH);
        if !is_fresh {
            *self.date.borrow_mut() = Some((now, httpdate::fmt_http_date(SystemTime::now())));
        }
        Ref::map(self.date.borrow(), |date| date.as_ref().map_or("", |(_, text)| text))
    }

    /// Counts how long `endpoint` took to answer.
    pub fn heard(&self, endpoint: &Endpoint, took: Duration) {
        let mut cache = self.upstream.borrow_mut();
        if cache.len() > SERIES_MAX {
            cache.clear();
        }
        let series = cache.entry(endpoint.key).or_insert_with(|| self.metrics.upstream(&endpoint.service));
        if let Some(series) = series {
            series.observe(took);
        }
    }

    /// Counts what the balancer refuses.
    pub fn refused(&self, reason: Reason) {
        self.metrics.refused.with_label_values(&[reason.name()]).inc();
    }

    /// Counts a finished request.
    pub fn measure(
        &self,
        route: &Route,
        method: usize,
        status: u16,
        (key, backend): (u64, &str),
        took: Duration,
    ) {
        let mut cache = self.series.borrow_mut();
        if cache.len() > SERIES_MAX {
            cache.clear();
        }
        let series = cache
            .entry((route.key, key, method, status))
            .or_insert_with(|| self.metrics.request(route, method, status, backend));
        if let Some(series) = series {
            series.observe(took);
        }
    }
}

/// Values that are filled again and again, so that a request allocates none.
pub struct Spares<T>(RefCell<Vec<Box<T>>>);

impl<T> Default for Spares<T> {
    fn default() -> Spares<T> {
        Spares(RefCell::default())
    }
}

impl<T: Default> Spares<T> {
    /// One with whatever it was filled with last.
    pub fn take(&self) -> Box<T> {
        self.0.borrow_mut().pop().unwrap_or_default()
    }

    /// Keeps it, unless there are enough.
    pub fn give_back(&self, spare: Box<T>) {
        let mut spares = self.0.borrow_mut();
        if spares.len() < SPARES_MAX {
            spares.push(spare);
        }
    }
}

/// Serves who comes to `sockets` until `stop`, then lets what is in flight finish until `cut`. Blocks the thread. Each worker
/// has a token like `listens` for as long as it has sockets.
pub fn run(
    sockets: Sockets,
    shared: &Shared,
    connections_max: usize,
    listens: TaskTrackerToken,
    stop: CancellationToken,
    cut: CancellationToken,
) -> std::io::Result<()> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build_local(Default::default())?;
    let (worker, open) = (Rc::new(Worker::new(shared)), shared.open.clone());
    match shared.io_uring.then(Ring::new) {
        Some(Ok(ring)) => drop(runtime.spawn_local(worker.outbox.clone().run(ring))),
        Some(Err(error)) => info!(%error, "io_uring is not to be had; this worker does without it"),
        None => {}
    }
    let life = async move {
        let sweeper = tokio::task::spawn_local(sweep(worker.clone()));
        let deadlines = worker.deadlines.clone();
        let clock = tokio::task::spawn_local(async move { deadlines.run().await });
        let watching = worker.clone();
        let watcher = tokio::task::spawn_local(async move {
            if let Some(sight) = &watching.sight {
                sight.flush().await;
            }
        });
        tokio::select! {
            () = open.cancelled() => {}
            () = stop.cancelled() => {}
        }
        serve(&worker, sockets, connections_max, &stop).await;
        // Whoever is told to close connects anew, and hears that nobody listens only when every worker has closed its sockets.
        let workers = listens.task_tracker().clone();
        drop(listens);
        tokio::select! {
            () = workers.wait() => {}
            () = cut.cancelled() => {}
        }
        worker.stopping.set(Some(Instant::now()));
        worker.deadlines.wake_all();
        worker.tasks.close();
        tokio::select! {
            () = worker.tasks.wait() => {}
            () = cut.cancelled() => warn!(tasks = worker.tasks.len(), "cut off what was still in flight"),
        }
        sweeper.abort();
        watcher.abort();
        clock.abort();
        worker.upstreams.clear();
    };
    runtime.block_on(life);
    // A name may still be being looked up; nobody waits for it any more.
    runtime.shutdown_background();
    Ok(())
}

async fn sweep(worker: Rc<Worker>) {
    let mut ticks = tokio::time::interval(SWEEP);
    loop {
        ticks.tick().await;
        worker.sweep();
    }
}

/// Accepts until `stop`, and then whoever has begun to connect: those clients may believe that they are connected. The same
/// for each listener that goes. Returns once all sockets are closed.
async fn serve(worker: &Rc<Worker>, mut sockets: Sockets, connections_max: usize, stop: &CancellationToken) {
    let permits = Arc::new(Semaphore::new(connections_max));
    close(worker, sockets.follow(), &permits);
    loop {
        let event = tokio::select! {
            biased;
            () = stop.cancelled() => break,
            event = sockets.next(&permits) => event,
        };
        match event {
            Event::Came(permit, Ok(arrival)) => start(worker, arrival, permit),
            Event::Came(_, Err(error)) => {
                debug!(%error, "cannot accept");
                worker.sweep();
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
            Event::Changed => drop(close(worker, sockets.follow(), &permits)),
        }
    }
    for closed in close(worker, sockets.leave(), &permits) {
        // One that panicked is closed, too.
        let _ = closed.await;
    }
}

/// Has each socket let in whoever has begun to connect, and then close: as a task of its own.
fn close(worker: &Rc<Worker>, leaving: Vec<Leaving>, permits: &Arc<Semaphore>) -> Vec<JoinHandle<()>> {
    let until = tokio::time::Instant::now() + HANDSHAKE;
    let let_go = |mut socket: Leaving| {
        let (worker, permits) = (worker.clone(), permits.clone());
        worker.clone().tasks.spawn_local(async move {
            loop {
                match socket.next(until).await {
                    Ok(Some(arrival)) => {
                        // One too many is closed: it cannot wait at a socket that goes.
                        if let Ok(permit) = permits.clone().try_acquire_owned() {
                            start(&worker, arrival, permit);
                        }
                    }
                    // One that has left again says nothing about the others.
                    Err(error) if error.kind() == std::io::ErrorKind::ConnectionAborted => {}
                    Err(error) => return debug!(%error, "cannot accept who was connecting"),
                    Ok(None) => return,
                }
            }
        })
    };
    leaving.into_iter().map(let_go).collect()
}

fn start(worker: &Rc<Worker>, arrival: Arrival, permit: OwnedSemaphorePermit) {
    let served = worker.clone();
    let Arrival { stream, peer, door } = arrival;
    worker.tasks.spawn_local(async move {
        served.metrics.connections.inc();
        // Counts down on a panic, too.
        let _open = Open(served.metrics.connections.clone(), permit);
        match door.enter(&served, Socket::new(stream, served.outbox.clone()), peer).await {
            Ok((stream, client)) => connection::serve(served, stream, client).await,
            Err(why) => {
                debug!(%peer, why, "refused a connection");
                served.refused(Reason::Handshake);
                if let Some(sight) = &served.sight {
                    sight.shut_out(&peer.ip().to_canonical().to_string(), &why);
                }
            }
        }
    });
}

struct Open(prometheus::IntGauge, #[allow(dead_code)] OwnedSemaphorePermit);

impl Drop for Open {
    fn drop(&mut self) {
        self.0.dec();
    }
}
