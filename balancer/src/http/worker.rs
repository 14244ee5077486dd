//! The state that requests share: [`Shared`] between all worker threads, and [`Worker`] within one thread.

use std::cell::{Cell, OnceCell, RefCell, RefMut};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use balancer_http1::{Request, Response};
use foldhash::fast::RandomState;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::warn;

use super::body_store::BodyStore;
use super::compression::encoder::Encoders;
use super::date::DateCache;
use super::endpoint_monitor::EndpointMonitor;
use super::repetition_state::Suspensions;
use super::stream_paths::StreamPaths;
use super::visits::Visits;
use crate::config::{DebugHeaders, Limits};
use crate::free_list::FreeList;
use crate::net::buffer::BufferPool;
use crate::net::deadline::{Deadline, Deadlines};
use crate::net::socket::WriteBatch;
use crate::net::splice::PipePool;
use crate::net::tls::automatic::Automatic;
use crate::policy::PasswordChecker;
use crate::pool::{PendingQueue, hash};
use crate::readiness::Readiness;
use crate::report::Reporter;
use crate::route::Route;
use crate::table::Table;
use crate::table::local::TableCache;
use crate::telemetry::access::LogHandle;
use crate::telemetry::access::reason::Reason;
use crate::telemetry::exposition::Exposition;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::request_log::Telemetry;
use crate::telemetry::trace::Tracer;
use crate::telemetry::worker_metrics::WorkerMetrics;
use crate::upstream::pool::ConnectionPool;
use crate::upstream::retry::RetryBudget;

/// How long a draining worker waits for a request that may already be in transit on an open connection. It covers a round
/// trip around the world and is short compared with the shutdown grace period.
pub const DRAIN_REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

/// The least time between two of a worker's warnings about the stream limit.
const STREAM_LIMIT_LOG_INTERVAL: Duration = Duration::from_secs(600);

/// The inputs of every worker.
#[derive(Clone)]
pub struct Shared {
    /// Cancelled when workers may start accepting. Earlier connections wait in the kernel's backlog.
    pub open: CancellationToken,
    /// The latest routing table.
    pub table: Arc<ArcSwap<Table>>,
    /// Holds buffered request bodies.
    pub bodies: Arc<BodyStore>,
    /// The queue of requests that wait for an endpoint with a free slot.
    pub pending_queue: Arc<PendingQueue>,
    /// Checks the passwords of basic authentication.
    pub passwords: Arc<PasswordChecker>,
    /// The services whose repetitions fail.
    pub suspensions: Arc<Suspensions>,
    /// The state of the readiness URL.
    pub readiness: Arc<Readiness>,
    /// Limits and timeouts of the data path.
    pub limits: Limits,
    /// Sends endpoint failures to the control plane.
    pub reporter: Reporter,
    /// The process's metrics.
    pub metrics: Arc<Metrics>,
    /// The response body of `/metrics`.
    pub exposition: Exposition,
    /// Which debug headers responses may carry.
    pub debug_config: DebugHeaders,
    /// Returns an upper bound on the age of the catalog behind the table.
    pub age: Arc<dyn Fn() -> Option<Duration> + Send + Sync>,
    /// The answers to ACME challenges, and the ports for redirects.
    pub automatic: Arc<Automatic>,
    /// The access log, if enabled.
    pub access: Option<LogHandle>,
    /// The span exporter, if tracing is enabled.
    pub tracer: Option<Tracer>,
    /// Whether to batch writes with io_uring where the kernel allows it.
    pub io_uring: bool,
}

/// The reusable buffers that one request owns from its start to its end.
#[derive(Default)]
pub struct ExchangeBuffers {
    /// The parsed head of the upstream response.
    pub response: Response,
    /// The serialised head: first of the request for the endpoint, then of the response for the client.
    pub head: Vec<u8>,
}

impl ExchangeBuffers {
    /// Capacity that an unused `head` may keep. It fits ordinary heads, and stops a burst of large ones from holding memory.
    const IDLE_HEAD_BYTES_MAX: usize = 8 * 1024;

    /// Returns the buffers to the worker's free list.
    pub fn release(mut self: Box<Self>, worker: &Worker) {
        self.head.clear();
        self.head.shrink_to(Self::IDLE_HEAD_BYTES_MAX);
        worker.exchange_buffers.give_back(self);
    }
}

/// The state that the tasks of one worker thread share.
pub struct Worker {
    /// The latest routing table.
    pub table: TableCache,
    /// Holds buffered request bodies.
    pub bodies: Arc<BodyStore>,
    /// See [`Shared::pending_queue`].
    pub pending_queue: Arc<PendingQueue>,
    /// Checks the passwords of basic authentication.
    pub passwords: Arc<PasswordChecker>,
    /// Limits and timeouts of the data path.
    pub limits: Limits,
    /// The process's metrics.
    pub metrics: Arc<Metrics>,
    /// This worker's request metrics.
    pub local_metrics: Rc<WorkerMetrics>,
    /// The response body of `/metrics`.
    pub exposition: Exposition,
    /// Which debug headers responses may carry.
    pub debug_config: DebugHeaders,
    /// See [`Shared::age`].
    pub catalog_age: Arc<dyn Fn() -> Option<Duration> + Send + Sync>,
    /// See [`Shared::automatic`].
    pub automatic: Arc<Automatic>,
    /// The access log and the tracer, if either is enabled.
    pub telemetry: Option<Telemetry>,
    /// The permits of the client connections that it may still accept, and how many it has in all.
    pub connections: OnceCell<(Arc<Semaphore>, usize)>,
    /// Connections to endpoints.
    pub upstreams: ConnectionPool,
    /// The endpoints that are down or draining.
    pub endpoints: EndpointMonitor,
    /// The paths of event streams.
    pub stream_paths: StreamPaths,
    /// The table of the last [`Worker::check_endpoints`].
    pub table_changes: watch::Sender<Weak<Table>>,
    /// When the last held request was, or will be, released.
    pub last_release: Cell<Option<Instant>>,
    /// Read buffers.
    pub buffers: Rc<BufferPool>,
    /// Pipes for splicing large responses.
    pub pipes: Rc<PipePool>,
    /// The encoders that compress responses.
    pub encoders: Rc<Encoders>,
    /// Short writes that are sent with one system call.
    pub write_batch: Rc<WriteBatch>,
    /// The timeouts of this worker's tasks.
    pub deadlines: Rc<Deadlines>,
    /// Unused request heads.
    pub requests: FreeList<Request>,
    /// Unused exchange buffers.
    pub exchange_buffers: FreeList<ExchangeBuffers>,
    /// The value of the `Date` header.
    pub date: DateCache,
    /// All tasks that serve a client.
    pub tasks: TaskTracker,
    /// The services whose repetitions fail.
    pub suspensions: Arc<Suspensions>,
    /// The state of the readiness URL.
    pub readiness: Arc<Readiness>,
    /// The open requests of visitors.
    pub visits: Visits,
    /// Indexed by the hash of the route's name, so that a budget survives a configuration reload.
    retry_budgets: RefCell<HashMap<u64, RetryBudget, RandomState>>,
    /// When a client at its stream limit was last logged.
    stream_limit_logged: Cell<Option<Instant>>,
    is_draining: Cell<bool>,
    /// When idle connections started to be closed early.
    draining_since: Cell<Option<Instant>>,
}

impl Worker {
    /// Creates the state of one worker thread.
    pub fn new(shared: &Shared) -> Worker {
        // Bodies pass through the same buffers, so a low limit on heads does not shrink them.
        let buffers = BufferPool::new(shared.limits.buffer_bytes_max.max(Limits::default().buffer_bytes_max));
        let write_batch = Rc::<WriteBatch>::default();
        let local_metrics = WorkerMetrics::new(
            shared.metrics.clone(),
            shared.reporter.clone(),
            shared.limits.gateway_failures,
        );
        Worker {
            table: TableCache::new(&shared.table),
            bodies: shared.bodies.clone(),
            pending_queue: shared.pending_queue.clone(),
            passwords: shared.passwords.clone(),
            limits: shared.limits.clone(),
            metrics: shared.metrics.clone(),
            local_metrics: Rc::new(local_metrics),
            exposition: shared.exposition.clone(),
            debug_config: shared.debug_config,
            catalog_age: shared.age.clone(),
            automatic: shared.automatic.clone(),
            telemetry: Telemetry::new(shared.access.as_ref().map(LogHandle::buffer), shared.tracer.clone()),
            upstreams: ConnectionPool::new(&shared.limits, buffers.clone(), write_batch.clone()),
            connections: OnceCell::new(),
            endpoints: EndpointMonitor::default(),
            stream_paths: StreamPaths::default(),
            table_changes: watch::Sender::new(Weak::new()),
            last_release: Cell::new(None),
            buffers,
            write_batch,
            pipes: Rc::default(),
            encoders: Encoders::new(shared.metrics.compression.clone()),
            deadlines: Rc::default(),
            requests: FreeList::default(),
            exchange_buffers: FreeList::default(),
            date: DateCache::default(),
            tasks: TaskTracker::new(),
            suspensions: shared.suspensions.clone(),
            readiness: shared.readiness.clone(),
            visits: Visits::default(),
            retry_budgets: RefCell::default(),
            stream_limit_logged: Cell::default(),
            is_draining: Cell::default(),
            draining_since: Cell::default(),
        }
    }

    /// Returns the currently configured body idle timeout for responses to which no route's timeout applies.
    pub fn body_idle_timeout(&self) -> Duration {
        self.table.latest().table.routes.limits().body_idle
    }

    /// Whether more than half of its client connections are in use.
    pub fn is_short_of_connections(&self) -> bool {
        self.connections.get().is_some_and(|(free, all)| free.available_permits() < all / 2)
    }

    /// Returns the retry budget of `route`. Each route has its own, so a failing route cannot exhaust another's.
    pub fn retry_budget(&self, route: &Route) -> RefMut<'_, RetryBudget> {
        RefMut::map(self.retry_budgets.borrow_mut(), |budgets| {
            budgets.entry(hash(route.name.as_bytes())).or_insert_with(|| RetryBudget::new(Instant::now()))
        })
    }

    /// Closes expired idle connections, and drops the state of removed endpoints and routes.
    pub fn sweep(&self) {
        let table = &self.table.latest().table;
        self.upstreams.sweep(table);
        self.suspensions.sweep(Instant::now());
        self.retry_budgets.borrow_mut().retain(|key, _| table.routes.has_name(*key));
    }

    /// Wakes the requests in flight if one of their endpoints has gone down or started to drain, and the
    /// connections if the host has.
    pub fn check_endpoints(&self) {
        let latest = self.table.latest();
        let table = Arc::downgrade(&latest.table);
        self.table_changes.send_if_modified(|known| !std::mem::replace(known, table.clone()).ptr_eq(&table));
        let now = Instant::now();
        let has_drain_begun = self.visits.report(&self.readiness, now);
        if self.endpoints.update(&latest.table, now) || has_drain_begun {
            self.deadlines.wake_all();
        }
    }

    /// Returns an unused request head, set to the configured limit on fields.
    pub fn take_request(&self) -> Box<Request> {
        let mut request = self.requests.take();
        request.fields.set_limit(self.limits.fields_max);
        request
    }

    /// Makes all client connections close after their current requests.
    pub fn start_draining(&self) {
        self.draining_since.set(Some(Instant::now()));
        self.disable_keep_alive();
    }

    /// Like [`Worker::start_draining`], but an idle HTTP/1 connection may wait for its last request as long as usual.
    pub fn disable_keep_alive(&self) {
        self.is_draining.set(true);
        self.deadlines.wake_all();
        self.tasks.close();
    }

    /// Returns whether the worker is shutting down.
    pub fn is_draining(&self) -> bool {
        self.is_draining.get()
    }

    /// Returns since when the worker has been closing its connections for a shutdown. An upgrade does not count.
    pub fn stopping_since(&self) -> Option<Instant> {
        self.draining_since.get()
    }

    /// Ready when a wait for the client that started at `since` has lasted for `timeout`. A draining worker waits at most
    /// [`DRAIN_REQUEST_TIMEOUT`].
    pub fn poll_client_timeout(
        &self,
        cx: &mut Context<'_>,
        deadline: &Deadline,
        since: Instant,
        timeout: Duration,
    ) -> Poll<()> {
        let at = since + timeout;
        let shortened = |draining: Instant| at.min(draining.max(since) + DRAIN_REQUEST_TIMEOUT);
        deadline.poll(cx, self.draining_since.get().map_or(at, shortened))
    }

    /// Logs that `peer` has as many gRPC calls open as it may. It waits silently before it sends more.
    pub fn warn_of_stream_limit(&self, peer: &str) {
        if self.stream_limit_logged.get().is_none_or(|at| at.elapsed() >= STREAM_LIMIT_LOG_INTERVAL) {
            self.stream_limit_logged.set(Some(Instant::now()));
            let limit = self.limits.streams_max;
            warn!(
                peer,
                limit,
                "a gRPC client is at its stream limit, so its further calls wait; raise maxConcurrentStreams"
            );
        }
    }

    /// Counts a rejected request or connection.
    pub fn count_rejection(&self, reason: Reason) {
        self.metrics.refused.with_label_values(&[reason.name()]).inc();
    }
}
