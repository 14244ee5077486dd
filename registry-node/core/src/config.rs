//! A node's validated configuration. `registry-node` builds it from its file, environment variables and flags.

mod networks;
mod tls;

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use registry_catalog::{FEATURE_LEVEL, SpecLimits, keys::STORE_BYTES_DEFAULT};
use registry_storage::StoreKind;

pub use self::networks::OpenNetworks;
pub use self::tls::{Tls, TlsConfigs, TlsFiles, TlsMode};

/// The maximum number of cluster members, including learners. A membership log entry can hold twice as many, because
/// concurrent calls may each pass the check. The limit applies only to additions: a larger cluster keeps its members.
pub const MEMBERS_MAX: usize = 32;

/// A node's validated configuration.
#[derive(Debug, Clone)]
pub struct Config {
    /// This node's id, at least 1.
    pub id: u64,
    /// The node's display name.
    pub name: String,
    /// The data directory.
    pub dir: PathBuf,
    /// The log store of a new directory, which an existing one must match. `None` accepts either and creates the default.
    pub log_store: Option<StoreKind>,
    /// The listen address for REST clients.
    pub rest: SocketAddr,
    /// The listen address for gRPC clients.
    pub grpc: SocketAddr,
    /// The listen address for peers.
    pub peer: SocketAddr,
    /// The peers that may connect in plain text. `None` stands for all that reach the port.
    pub peer_open_to: Option<OpenNetworks>,
    /// The URLs at which clients and peers reach this node.
    pub advertise: Advertise,
    /// How this node enters a cluster when its data directory is empty.
    pub origin: Origin,
    /// Peer addresses, by node ID, that override those in the cluster membership.
    pub peer_override: BTreeMap<u64, String>,
    /// The Raft timers.
    pub timers: Timers,
    /// The maximum number of log entries between snapshots. Large entries trigger a snapshot sooner.
    pub snapshot_every: u64,
    /// Log entries kept behind a snapshot.
    pub log_keep: u64,
    /// The highest feature level that this binary supports. It has no flag: only tests change it, to simulate mixed
    /// versions.
    pub feature_level: u32,
    /// Limits on requests and connections.
    pub limits: Limits,
    /// The free disk space, in bytes, required to accept a write. It covers in-flight writes, a snapshot of a typical
    /// catalog and sled's background writes. 0 disables the check.
    pub disk_free_min: u64,
    /// The size in bytes of the ballast file, whose space is released when a node starts on a full disk. Opening sled
    /// needs a few segments of 512 KiB. 0 disables the file.
    pub ballast: u64,
    /// The certificates and TLS modes, if the node has a certificate.
    pub tls: Option<Arc<Tls>>,
}

/// The configuration of a node started without flags. A test in `registry-node` keeps the two equal.
impl Default for Config {
    fn default() -> Self {
        let [rest, grpc, peer] = [8081, 9091, 7091].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let url = |address| format!("http://{address}");
        Self {
            id: 1,
            name: "node-1".into(),
            dir: "registry-data".into(),
            log_store: None,
            rest,
            grpc,
            peer,
            peer_open_to: None,
            advertise: Advertise { rest: url(rest), grpc: url(grpc), peer: url(peer) },
            origin: Origin::Bootstrap([(1, peer.to_string())].into()),
            peer_override: BTreeMap::new(),
            timers: Timers {
                heartbeat: Duration::from_millis(100),
                election_min: Duration::from_millis(300),
                election_max: Duration::from_millis(600),
            },
            snapshot_every: 10_000,
            log_keep: 1_000,
            feature_level: FEATURE_LEVEL,
            limits: Limits::default(),
            disk_free_min: 64 << 20,
            ballast: 16 << 20,
            tls: None,
        }
    }
}

/// The full URLs that this node advertises.
#[derive(Debug, Clone)]
pub struct Advertise {
    /// For REST clients.
    pub rest: String,
    /// For gRPC clients.
    pub grpc: String,
    /// For peers.
    pub peer: String,
}

/// How an empty node becomes part of a cluster.
#[derive(Debug, Clone)]
pub enum Origin {
    /// Forms a new cluster with these members (ID to peer address, including this node) once all of them are empty.
    Bootstrap(BTreeMap<u64, String>),
    /// Joins the cluster of the peer at this address.
    Join(String),
}

/// The Raft timers.
#[derive(Debug, Clone, Copy)]
pub struct Timers {
    /// The interval between the leader's heartbeats.
    pub heartbeat: Duration,
    /// The minimum election timeout. Also the length of the leader lease.
    pub election_min: Duration,
    /// The maximum election timeout. Also how long leadership stays confirmed after a quorum responds.
    pub election_max: Duration,
}

/// Limits on requests and connections.
#[derive(Debug, Clone)]
pub struct Limits {
    /// The minimum TTL. With a shorter one, a scheduling delay could expire a lease.
    pub ttl_min: Duration,
    /// The maximum TTL. Bounds how long a dead instance stays listed.
    pub ttl_max: Duration,
    /// The TTL for clients that set none: three heartbeat intervals of the legacy SDK.
    pub ttl_default: Duration,
    /// The maximum size of a record. Keeps a command well below the log frame size (96 KiB).
    pub record_bytes_max: usize,
    /// The maximum number of metadata keys. Metadata is meant for routing, not for storage.
    pub metadata_keys_max: usize,
    /// The maximum size of a request. The largest valid request is a batch of heartbeats.
    pub message_bytes_max: usize,
    /// The maximum size of a request head, which hyper buffers in memory.
    pub head_bytes_max: usize,
    /// The maximum number of watchers on a node. Each uses a task and a stream, 4 KiB while idle.
    pub watchers_max: usize,
    /// The maximum number of watchers per IP address, so that one host cannot exhaust the node's limit.
    pub watchers_per_client_max: usize,
    /// The maximum number of writes in one pipeline from the oldest pending write to the newest. At 30,000 writes per
    /// second, this allows a latency of 130 ms.
    pub calls_in_flight_max: usize,
    /// The maximum number of connections on each client port. Each uses a file descriptor.
    pub connections_max: usize,
    /// The maximum number of connections on the peer port: five from each other node, plus spare capacity for broken
    /// connections that have not been detected yet.
    pub peer_connections_max: usize,
    /// The maximum number of long-lived streams (watches and pipelines) on one connection.
    pub streams_per_connection_max: u32,
    /// The timeout for the first byte and for the whole request head, so that a silent client cannot hold a descriptor.
    pub head_timeout: Duration,
    /// The timeout for a request body. Allows a 1 MiB message at 1 Mbit/s.
    pub body_timeout: Duration,
    /// How long a client may leave a watch unread. Long enough for a briefly suspended process, and shorter than an
    /// operator would wait.
    pub stall_timeout: Duration,
    /// How long a call waits for a leader. Below the 5 s timeout of legacy clients.
    pub call_timeout: Duration,
    /// Whether `/metrics` has a series for each instance. 100,000 instances make a scrape of 8 MB.
    pub instance_metrics: bool,
    /// The maximum number of barriers waiting on a node, and separately of long polls of the settings.
    pub deploy_waits_max: usize,
    /// How long barriers wait for a silent participant. Well below the default deadline of a barrier.
    pub participant_lost_after: Duration,
    /// The size up to which the writes that this node receives may grow the key-value store, which is kept in memory.
    pub key_store_bytes_max: u64,
}

impl Limits {
    /// The limits that apply to a single registration.
    pub fn spec(&self) -> SpecLimits {
        let Self { ttl_min, ttl_max, record_bytes_max, metadata_keys_max, .. } = *self;
        SpecLimits { ttl_min, ttl_max, record_bytes_max, metadata_keys_max }
    }
}

impl Default for Limits {
    fn default() -> Self {
        let SpecLimits { ttl_min, ttl_max, record_bytes_max, metadata_keys_max } = SpecLimits::default();
        Self {
            ttl_min,
            ttl_max,
            ttl_default: Duration::from_secs(30),
            record_bytes_max,
            metadata_keys_max,
            message_bytes_max: 1 << 20,
            head_bytes_max: 64 << 10,
            watchers_max: 20_000,
            watchers_per_client_max: 10_000,
            calls_in_flight_max: 4_096,
            connections_max: 8_192,
            peer_connections_max: 256,
            streams_per_connection_max: 1_024,
            head_timeout: Duration::from_secs(10),
            body_timeout: Duration::from_secs(10),
            stall_timeout: Duration::from_secs(60),
            call_timeout: Duration::from_secs(4),
            instance_metrics: true,
            deploy_waits_max: 4_096,
            participant_lost_after: Duration::from_secs(15),
            key_store_bytes_max: STORE_BYTES_DEFAULT,
        }
    }
}
