//! One upstream: where it is, and what changes while it is known, in atomics that survive from pool to pool.
//!
//! Requests are counted in flight where they begin and end, on the worker threads; a slot that a request gives back
//! is offered to whoever waits for one.

use std::fmt;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use super::latency::Latency;
use super::pending_queue::PendingQueue;

/// Where an endpoint is reached: the parsed form of an instance's URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// Host name or IP address, IPv6 without brackets.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// Path to put in front of a request's path; empty or `/segment...` without a trailing slash.
    pub base_path: String,
}

/// Why a URL cannot be used as an upstream.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum AddressError {
    /// Not a URL at all.
    #[error("{0:?} is not a URL")]
    Invalid(String),
    /// A scheme this balancer does not speak to upstreams.
    #[error("scheme {0:?} is not supported, only http is")]
    Scheme(String),
    /// A URL without a host.
    #[error("{0:?} names no host")]
    NoHost(String),
    /// A URL with something behind its host that is no port.
    #[error("{0:?} names a port that is none; ports are numbers up to 65535")]
    Port(String),
}

impl Address {
    /// Parses `http://host[:port][/path]`. Port 80 if none is given; query and fragment are refused.
    pub fn parse(url: &str) -> Result<Address, AddressError> {
        let uri: http::Uri = url.parse().map_err(|_| AddressError::Invalid(url.to_owned()))?;
        match uri.scheme_str() {
            Some("http") => {}
            Some(other) => return Err(AddressError::Scheme(other.to_owned())),
            None => return Err(AddressError::Invalid(url.to_owned())),
        }
        if uri.query().is_some() {
            return Err(AddressError::Invalid(url.to_owned()));
        }
        let authority = uri.authority().map(http::uri::Authority::as_str).unwrap_or_default();
        let named = uri.host().unwrap_or_default();
        let host = named.trim_matches(['[', ']']);
        if host.is_empty() {
            return Err(AddressError::NoHost(url.to_owned()));
        }
        // One that cannot be read must not become the default: somebody else may be there.
        let port = match authority.rsplit('@').next().and_then(|place| place.strip_prefix(named)) {
            None | Some("" | ":") => Some(80),
            Some(with_queue) => with_queue.strip_prefix(':').and_then(|port| port.parse().ok()),
        };
        Ok(Address {
            host: host.to_owned(),
            port: port.ok_or_else(|| AddressError::Port(url.to_owned()))?,
            base_path: uri.path().trim_end_matches('/').to_owned(),
        })
    }

    /// `host:port`, with brackets around an IPv6 address.
    pub fn authority(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }
}

/// What an endpoint is spoken to in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Protocol {
    /// HTTP/1.1.
    #[default]
    Http1,
    /// HTTP/2 without TLS and without asking first (RFC 9113 §3.3).
    H2c,
    /// The same, for gRPC, whose health service is asked unless something else is said.
    Grpc,
}

impl Protocol {
    /// By its name in configuration and metadata.
    pub fn named(name: &str) -> Option<Protocol> {
        match name.to_ascii_lowercase().as_str() {
            "http1" => Some(Protocol::Http1),
            "h2c" => Some(Protocol::H2c),
            "grpc" => Some(Protocol::Grpc),
            _ => None,
        }
    }

    /// The name.
    pub fn name(self) -> &'static str {
        match self {
            Protocol::Http1 => "http1",
            Protocol::H2c => "h2c",
            Protocol::Grpc => "grpc",
        }
    }

    /// Whether it is HTTP/2, whatever for.
    pub fn is_http2(self) -> bool {
        matches!(self, Protocol::H2c | Protocol::Grpc)
    }
}

/// One upstream address under one instance id, for as long as the balancer knows it.
///
/// The same value is carried from pool to pool while id and URL stay the same, so its counters mean something.
pub struct Endpoint {
    /// Unique among all endpoints this process ever made; never reused.
    pub key: u64,
    /// The instance's id.
    pub id: Arc<str>,
    /// The instance's service.
    pub service: Arc<str>,
    /// Where it is.
    pub address: Address,
    /// What it is spoken to in.
    pub protocol: Protocol,
    /// `host:port`, for connecting, logs and labels.
    pub authority: Arc<str>,
    /// A hash of `id`, the same in every balancer: what a signed session names.
    pub id_hash: u64,
    load: Load,
    pending_queue: Arc<PendingQueue>,
}

/// What every worker writes. In a cache line of its own, which also keeps the counts of the `Arc` out of those that are only read.
#[derive(Default)]
#[repr(align(64))]
struct Load {
    in_flight: AtomicU32,
    served: AtomicU64,
    connects: AtomicU64,
    responses: AtomicU64,
    latency: Latency,
}

impl Endpoint {
    /// An endpoint without load.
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
            load: Load::default(),
            pending_queue: Arc::default(),
        }
    }

    /// The same, telling those who wait at `pending_queue` of slots that become free.
    pub fn with_queue(self, pending_queue: Arc<PendingQueue>) -> Endpoint {
        Endpoint { pending_queue, ..self }
    }

    /// The same, spoken to in `protocol`.
    pub fn with_protocol(self, protocol: Protocol) -> Endpoint {
        Endpoint { protocol, ..self }
    }

    /// Requests whose response has not ended yet, upgraded connections included.
    pub fn in_flight(&self) -> u32 {
        self.load.in_flight.load(Ordering::Relaxed)
    }

    /// Requests ever sent here.
    pub fn served(&self) -> u64 {
        self.load.served.load(Ordering::Relaxed)
    }

    /// How often it showed that it is there: a connection was made, or a response came.
    pub fn contact_count(&self) -> u64 {
        self.load.connects.load(Ordering::Relaxed) + self.response_count()
    }

    /// How often a response came.
    pub fn response_count(&self) -> u64 {
        self.load.responses.load(Ordering::Relaxed)
    }

    /// It showed that it is there.
    pub fn record_connect(&self) {
        self.load.connects.fetch_add(1, Ordering::Relaxed);
    }

    /// It answered a request, which shows that it is there, too.
    pub fn record_response(&self) {
        self.load.responses.fetch_add(1, Ordering::Relaxed);
    }

    /// How long it takes to answer as of `now`, in µs, as a peak EWMA has it; `None` if nobody has looked yet.
    pub fn latency(&self, now: Instant) -> Option<f32> {
        self.load.latency.read(clock_ms(now))
    }

    /// Its [latency](Endpoint::latency) and that of `other`, up to a common factor: good for comparing them, at half the cost.
    pub fn relative_latency(&self, other: &Endpoint, now: Instant) -> (Option<f32>, Option<f32>) {
        self.load.latency.relative_to(&other.load.latency, clock_ms(now))
    }

    /// An attempt was answered, or failed, by `now` after `took`.
    pub fn observe(&self, took: Duration, failed: bool, now: Instant) {
        match failed {
            false => self.load.latency.observe(took, clock_ms(now)),
            true => self.load.latency.observe_failure(took, clock_ms(now)),
        }
    }

    /// An attempt was given up by `now`, unanswered after `took`.
    pub fn observe_abandoned(&self, took: Duration, now: Instant) {
        self.load.latency.observe_abandoned(took, clock_ms(now));
    }

    /// Counts one request in. It counts until the guard is dropped, however that comes about.
    pub fn begin(self: &Arc<Self>) -> InFlight {
        self.load.in_flight.fetch_add(1, Ordering::Relaxed);
        self.load.served.fetch_add(1, Ordering::Relaxed);
        InFlight(self.clone())
    }

    /// The same, unless `limit` are in flight; whoever else begins at the same moment.
    pub fn try_begin(self: &Arc<Self>, limit: u32) -> Option<InFlight> {
        if limit == u32::MAX {
            return Some(self.begin());
        }
        let room = |n: u32| (n < limit).then_some(n + 1);
        self.load.in_flight.fetch_update(Ordering::SeqCst, Ordering::SeqCst, room).ok()?;
        self.load.served.fetch_add(1, Ordering::Relaxed);
        Some(InFlight(self.clone()))
    }
}

/// What all latencies count from, so that those of two endpoints can be compared. It is no later than the first endpoint.
static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Wraps after 49 days, which [`Latency`] bears.
fn clock_ms(now: Instant) -> u32 {
    now.saturating_duration_since(*EPOCH).as_millis() as u32
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}#{}", self.id, self.authority, self.key)
    }
}

/// One request in flight. Dropping it counts the request out.
#[derive(Debug)]
pub struct InFlight(Arc<Endpoint>);

impl InFlight {
    /// Where the request is.
    pub fn endpoint(&self) -> &Arc<Endpoint> {
        &self.0
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let before = self.0.load.in_flight.fetch_sub(1, Ordering::SeqCst);
        assert!(before > 0, "in-flight count of {:?} fell below zero", self.0);
        self.0.pending_queue.slot_freed(self.0.key);
    }
}

/// FNV-1a: the same in every process and every release, which the standard library's hashers do not promise.
pub fn hash(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |h, &b| (h ^ u64::from(b)).wrapping_mul(0x0100_0000_01b3))
}

/// The finalizer of MurmurHash3: FNV alone leaves similar keys similar.
pub fn mix(mut h: u64) -> u64 {
    h ^= h >> 33;
    h = h.wrapping_mul(0xff51_afd7_ed55_8ccd);
    h ^= h >> 33;
    h = h.wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    h ^ (h >> 33)
}
