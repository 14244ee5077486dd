//! One upstream endpoint: its address, and the atomic counters that carry over from pool to pool.
//!
//! Workers count requests in flight. When a request ends, its slot is offered to the pending queue.

use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::{Duration, Instant};

use flux_records::deadline::DrainDeadline;
use tokio::sync::mpsc;

use super::address::Address;
use super::clock::{EPOCH, clock_ms};
use super::connections::{ConnectionUse, HeldDrain};
use super::host::Host;
use super::latency::Latency;
use super::networks::AllowedNetworks;
use super::pending_queue::PendingQueue;
use super::protocol::Protocol;
use super::tls::TlsTarget;
use super::{hash, mix};
use crate::adaptive::Vitals;

/// The number of an endpoint's requests in each second that a deploy's versions are compared on.
const SAMPLE_MAX: u32 = 10;

/// For how long an endpoint's slowest response shows what is normal for it.
const SLOWEST_MEMORY: Duration = Duration::from_secs(600);

/// One instance at one upstream address.
///
/// Consecutive pools share the same value while the id, the URL, the host's addresses and the TLS files stay the same, so its counters
/// are continuous.
pub struct Endpoint {
    /// A number that is unique within this process and never reused.
    pub key: u64,
    /// The instance's id.
    pub id: Arc<str>,
    /// The instance's service.
    pub service: Arc<str>,
    /// The parsed URL.
    pub address: Address,
    /// The upstream protocol.
    pub protocol: Protocol,
    /// `host:port`, for connecting, logs and labels.
    pub authority: Arc<str>,
    /// A hash of `id` that is the same on every balancer. Signed session cookies contain it.
    pub id_hash: u64,
    /// The host name and its addresses, or `None` if the URL has an IP address.
    pub host: Option<Arc<Host>>,
    /// The address to use while `host` has none.
    pub fallback_address: Option<IpAddr>,
    /// The addresses to which connections may be made.
    pub networks: AllowedNetworks,
    /// Present for a usable `https` URL.
    pub tls: Option<Box<TlsTarget>>,
    /// The index of the host's address that last accepted a connection.
    pub preferred_address: AtomicUsize,
    /// How much its TCP connections are used.
    pub connections: ConnectionUse,
    details: RwLock<Details>,
    version_key: AtomicU64,
    /// See [`Endpoint::close`].
    closed: AtomicBool,
    /// See [`Endpoint::set_paused`].
    paused: AtomicBool,
    /// Receives the id when the endpoint is closed and its last request ends.
    idle: OnceLock<mpsc::Sender<Arc<str>>>,
    /// The second of the last sampled request, shifted by 8 bits, and the number of them in it.
    sampled: AtomicU32,
    /// The service's limit on requests in flight. `u32::MAX` means none.
    requests_max: AtomicU32,
    /// Only the strategy `adaptive` records all of them.
    pub(crate) vitals: Vitals,
    load: Load,
    pending_queue: Arc<PendingQueue>,
}

/// The fields that seldom change. They share a lock, which takes 16 bytes.
#[derive(Default)]
struct Details {
    /// The instance's version, which a new registration can change.
    version: Arc<str>,
    /// See [`Endpoint::note`].
    note: Option<Box<str>>,
    deadline: DrainDeadline,
    held_drain: Option<Box<HeldDrain>>,
    /// The number of requests that its drain has cut.
    cut: u32,
    /// When a body has last moved during its drain.
    body_moved_at: Option<Instant>,
    /// The time that its slowest recent response took, and when that is forgotten.
    slowest: Option<(Duration, Instant)>,
}

/// The counters that all workers write. They have their own cache line, which also separates the `Arc` counts from the
/// read-only fields.
#[derive(Default)]
#[repr(align(64))]
struct Load {
    in_flight: AtomicU32,
    served: AtomicU64,
    connects: AtomicU64,
    responses: AtomicU64,
    response_micros: AtomicU64,
    errors: AtomicU64,
    refusals: AtomicU64,
    latency: Latency,
}

impl Endpoint {
    /// Creates an endpoint with zeroed counters.
    pub fn new(key: u64, id: &str, service: &str, address: Address) -> Endpoint {
        LazyLock::force(&EPOCH);
        let authority = address.authority().into();
        Endpoint {
            key,
            id: id.into(),
            service: service.into(),
            address,
            protocol: Protocol::default(),
            authority,
            id_hash: mix(hash(id.as_bytes())),
            host: None,
            fallback_address: None,
            networks: AllowedNetworks::default(),
            tls: None,
            preferred_address: AtomicUsize::new(0),
            connections: ConnectionUse::default(),
            details: RwLock::default(),
            version_key: AtomicU64::new(mix(hash(service.as_bytes()))),
            closed: AtomicBool::new(false),
            paused: AtomicBool::new(false),
            idle: OnceLock::new(),
            sampled: AtomicU32::new(0),
            requests_max: AtomicU32::new(u32::MAX),
            vitals: Vitals::default(),
            load: Load::default(),
            pending_queue: Arc::default(),
        }
    }

    /// Sets the queue to notify when a slot becomes free.
    pub fn with_queue(self, pending_queue: Arc<PendingQueue>) -> Endpoint {
        Endpoint { pending_queue, ..self }
    }

    /// Sets the upstream protocol.
    pub fn with_protocol(self, protocol: Protocol) -> Endpoint {
        Endpoint { protocol, ..self }
    }

    /// Sets the source of the addresses of a URL with a host name.
    pub fn with_host(self, host: Option<Arc<Host>>) -> Endpoint {
        Endpoint { host, ..self }
    }

    /// Sets the address to use while the host name has none.
    pub fn with_fallback_address(self, fallback_address: Option<IpAddr>) -> Endpoint {
        Endpoint { fallback_address, ..self }
    }

    /// Sets the addresses to which connections may be made.
    pub fn with_networks(self, networks: AllowedNetworks) -> Endpoint {
        Endpoint { networks, ..self }
    }

    /// Sets how to make TLS connections.
    pub fn with_tls(self, tls: Option<TlsTarget>) -> Endpoint {
        Endpoint { tls: tls.map(Box::new), ..self }
    }

    fn details(&self) -> RwLockReadGuard<'_, Details> {
        self.details.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn details_mut(&self) -> RwLockWriteGuard<'_, Details> {
        self.details.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the instance's version, or an empty string.
    pub fn version(&self) -> Arc<str> {
        self.details().version.clone()
    }

    /// Sets the instance's version.
    pub fn set_version(&self, version: &str) {
        self.details_mut().version = version.into();
        let key = mix(hash(self.service.as_bytes())) ^ hash(version.as_bytes());
        self.version_key.store(key, Ordering::Release);
    }

    /// Returns a hash of the service and the version, without a lock.
    pub fn version_key(&self) -> u64 {
        self.version_key.load(Ordering::Acquire)
    }

    /// Returns why the strategy `adaptive` gives the endpoint less traffic, as of the last second.
    pub fn note(&self) -> Option<String> {
        self.details().note.as_deref().map(str::to_owned)
    }

    /// Sets the result of [`Endpoint::note`].
    pub fn set_note(&self, note: Option<String>) {
        self.details_mut().note = note.map(String::into_boxed_str);
    }

    /// Returns the deadline of the instance's drains.
    pub fn deadline(&self) -> DrainDeadline {
        self.details().deadline
    }

    /// Sets the result of [`Endpoint::deadline`].
    pub fn set_deadline(&self, deadline: DrainDeadline) {
        self.details_mut().deadline = deadline;
    }

    /// Returns the state of its drain, if that began while its service was waiting for another copy.
    pub fn held_drain(&self) -> Option<HeldDrain> {
        self.details().held_drain.as_deref().copied()
    }

    /// Sets the result of [`Endpoint::held_drain`].
    pub fn set_held_drain(&self, drain: HeldDrain) {
        self.details_mut().held_drain = Some(Box::new(drain));
    }

    /// Counts a request that a drain has cut. Call it before the request frees its slot.
    pub fn record_cut(&self) {
        self.details_mut().cut += 1;
    }

    /// Returns the number of requests that its drain has cut.
    pub fn cut_count(&self) -> u32 {
        self.details().cut
    }

    /// Notes that a body for which its drain waits has moved `at` that time.
    pub fn note_moving_body(&self, at: Instant) {
        if self.details().body_moved_at < Some(at) {
            self.details_mut().body_moved_at = Some(at);
        }
    }

    /// Whether such a body has moved within the default deadline.
    pub fn has_moving_body(&self, now: Instant) -> bool {
        self.details().body_moved_at.is_some_and(|at| now < at + DrainDeadline::default().duration())
    }

    /// Forgets the last drain or pause, because the instance is or has just been in service.
    pub fn forget_drain(&self) {
        let mut details = self.details_mut();
        (details.held_drain, details.cut, details.body_moved_at) = (None, 0, None);
    }

    /// Sets the service's limit on requests in flight.
    pub fn set_requests_max(&self, limit: Option<u32>) {
        self.requests_max.store(limit.unwrap_or(u32::MAX), Ordering::Relaxed);
    }

    /// Counts a request that was refused because this endpoint and the rest of its pool were at their limit.
    pub fn record_refusal(&self) {
        self.load.refusals.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of such requests since the last call.
    pub fn take_refusals(&self) -> u64 {
        self.load.refusals.swap(0, Ordering::Relaxed)
    }

    /// Returns the lower of `limit` and the service's limit.
    pub fn limit(&self, limit: u32) -> u32 {
        limit.min(self.requests_max.load(Ordering::Relaxed))
    }

    /// Whether the requests in flight are below both `limit` and the service's limit.
    pub fn has_room(&self, limit: u32) -> bool {
        let limit = self.limit(limit);
        limit == u32::MAX || self.in_flight() < limit
    }

    /// Makes [`Endpoint::try_begin`] fail, and returns the number of requests in flight. That number includes every
    /// request that will ever start before [`Endpoint::reopen`]. When the last one ends, the id is sent to `idle`.
    pub fn close(&self, idle: &mpsc::Sender<Arc<str>>) -> u32 {
        self.idle.get_or_init(|| idle.clone());
        // `try_begin` writes the count and then reads the flag. With `SeqCst`, one side sees the other's write.
        self.closed.store(true, Ordering::SeqCst);
        self.load.in_flight.load(Ordering::SeqCst)
    }

    /// Lets requests start again.
    pub fn reopen(&self) {
        self.closed.store(false, Ordering::SeqCst);
    }

    /// Whether the endpoint takes no new requests. If so, the latest table does not offer it.
    pub fn is_closed(&self) -> bool {
        self.closed.load(Ordering::SeqCst)
    }

    /// Marks whether the service is paused or stopped, and returns the number of requests in flight. That number includes
    /// every request that has taken its slot and then not seen the mark.
    pub fn set_paused(&self, is_paused: bool) -> u32 {
        self.paused.store(is_paused, Ordering::SeqCst);
        self.load.in_flight.load(Ordering::SeqCst)
    }

    /// Whether the service is paused or stopped. Ask after taking a slot, and before sending anything.
    pub fn is_paused(&self) -> bool {
        self.paused.load(Ordering::SeqCst)
    }

    /// Returns the number of requests whose response has not ended, including upgraded connections.
    pub fn in_flight(&self) -> u32 {
        self.load.in_flight.load(Ordering::Relaxed)
    }

    /// Returns the total number of requests sent to this endpoint.
    pub fn served(&self) -> u64 {
        self.load.served.load(Ordering::Relaxed)
    }

    /// Returns the number of successful connections plus responses. An increase shows that the endpoint is reachable.
    pub fn contact_count(&self) -> u64 {
        self.load.connects.load(Ordering::Relaxed) + self.response_count()
    }

    /// Returns the number of responses received.
    pub fn response_count(&self) -> u64 {
        self.load.responses.load(Ordering::Relaxed)
    }

    /// Counts a successful connection.
    pub fn record_connect(&self) {
        self.load.connects.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a response.
    pub fn record_response(&self) {
        self.load.responses.fetch_add(1, Ordering::Relaxed);
    }

    /// Adds the time to the head of a response that [`Endpoint::record_response`] has counted. Both counters share a cache
    /// line.
    pub fn record_response_time(&self, took: Duration) {
        self.load.response_micros.fetch_add(took.as_micros() as u64, Ordering::Relaxed);
    }

    /// Returns the sum of the response times.
    pub fn response_time(&self) -> Duration {
        Duration::from_micros(self.load.response_micros.load(Ordering::Relaxed))
    }

    /// Returns 20 times the mean response time, or `None` without a response. Whatever their distribution, at most 5 % of
    /// the responses have taken that long (Markov's inequality).
    pub fn unusual_wait(&self) -> Option<Duration> {
        let mean = self.load.response_micros.load(Ordering::Relaxed).checked_div(self.response_count())?;
        Some(Duration::from_micros(mean) * 20)
    }

    /// Records a good response that `took` long.
    #[cold]
    pub fn record_slow_response(&self, took: Duration, now: Instant) {
        let slowest = &mut self.details_mut().slowest;
        // A similar time renews the memory.
        if slowest.is_none_or(|(known, until)| took >= known * 3 / 4 || until <= now) {
            *slowest = Some((took, now + SLOWEST_MEMORY));
        }
    }

    /// Returns the [unusual wait](Endpoint::unusual_wait), and at least twice the time of the slowest recent response. A few
    /// slow exports among many quick pages hardly change the mean.
    pub fn overdue_after(&self, now: Instant) -> Option<Duration> {
        let slowest = self.details().slowest;
        let recent = slowest.filter(|(_, until)| now < *until).map(|(took, _)| 2 * took);
        self.unusual_wait().max(recent)
    }

    /// Adds a request to the sample of a deploy, unless that is full for this second.
    pub fn try_sample(&self, now: Instant) -> bool {
        let second = clock_ms(now) / 1_000;
        let add = |state: u32| match (state >> 8).wrapping_sub(second) {
            // Another worker's clock may be slightly ahead.
            0 | 1 => ((state & 0xff) < SAMPLE_MAX).then_some(state + 1),
            _ => Some((second << 8) + 1),
        };
        self.sampled.try_update(Ordering::Relaxed, Ordering::Relaxed, add).is_ok()
    }

    /// Counts an attempt that failed or got a 5xx response.
    pub fn record_error(&self) {
        self.load.errors.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of attempts that failed or got a 5xx response.
    pub fn error_count(&self) -> u64 {
        self.load.errors.load(Ordering::Relaxed)
    }

    /// Returns the peak EWMA of the response time at `now`, in µs, or `None` if nothing has been observed.
    pub fn latency(&self, now: Instant) -> Option<f32> {
        self.load.latency.read(clock_ms(now))
    }

    /// Returns the [latency](Endpoint::latency) of this endpoint and of `other`, scaled by a common factor. That is
    /// enough to compare them, at half the cost.
    pub fn relative_latency(&self, other: &Endpoint, now: Instant) -> (Option<f32>, Option<f32>) {
        self.load.latency.relative_to(&other.load.latency, clock_ms(now))
    }

    /// Records the duration of an attempt that completed or failed at `now`.
    pub fn observe(&self, took: Duration, failed: bool, now: Instant) {
        match failed {
            false => self.load.latency.observe(took, clock_ms(now)),
            true => self.load.latency.observe_failure(took, clock_ms(now)),
        }
    }

    /// Records an attempt that was abandoned at `now`, without a response after `took`.
    pub fn observe_abandoned(&self, took: Duration, now: Instant) {
        self.load.latency.observe_abandoned(took, clock_ms(now));
    }

    /// Like [`Endpoint::try_begin`] without a limit, for tests and benchmarks. Panics if the endpoint is closed.
    pub fn begin(self: &Arc<Self>) -> InFlight {
        self.try_begin(u32::MAX).expect("the endpoint is open")
    }

    /// Counts a request as in flight until the returned guard is dropped. Returns `None` if `limit` requests are in
    /// flight, the service's limit is reached or the endpoint is closed. The checks are atomic.
    pub fn try_begin(self: &Arc<Self>, limit: u32) -> Option<InFlight> {
        let limit = self.limit(limit);
        if limit == u32::MAX {
            self.load.in_flight.fetch_add(1, Ordering::SeqCst);
        } else {
            let room = |n: u32| (n < limit).then_some(n + 1);
            self.load.in_flight.try_update(Ordering::SeqCst, Ordering::SeqCst, room).ok()?;
        }
        let in_flight = InFlight(self.clone());
        if self.is_closed() {
            return None;
        }
        self.load.served.fetch_add(1, Ordering::Relaxed);
        Some(in_flight)
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}#{}", self.id, self.authority, self.key)
    }
}

/// A guard for one request in flight. Dropping it frees the slot.
#[derive(Debug)]
pub struct InFlight(Arc<Endpoint>);

impl InFlight {
    /// Returns the endpoint that has the request.
    pub fn endpoint(&self) -> &Arc<Endpoint> {
        &self.0
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let before = self.0.load.in_flight.fetch_sub(1, Ordering::SeqCst);
        assert!(before > 0, "in-flight count of {:?} fell below zero", self.0);
        self.0.pending_queue.slot_freed(self.0.key);
        if before == 1
            && self.0.is_closed()
            && let Some(idle) = self.0.idle.get()
        {
            // If the channel is full, the control task notices at its next recount.
            let _ = idle.try_send(self.0.id.clone());
        }
    }
}
