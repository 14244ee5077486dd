//! A node's validated configuration. `registry-node` builds it from flags and environment variables.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, time::Duration};

use registry_catalog::{FEATURE_LEVEL, SpecLimits};

/// Members of a cluster, learners included. One entry of the log names them all; it has room for twice as many, because
/// calls that come together may each find the last place free. It binds who is new: a cluster that has more keeps them.
pub const MEMBERS_MAX: usize = 32;

/// Everything a node needs to know, checked.
#[derive(Debug, Clone)]
pub struct Config {
    /// This node's id, at least 1.
    pub id: u64,
    /// Its name for people.
    pub name: String,
    /// Its directory.
    pub dir: PathBuf,
    /// Listening addresses.
    pub rest: SocketAddr,
    /// For gRPC clients.
    pub grpc: SocketAddr,
    /// For peers.
    pub peer: SocketAddr,
    /// How others reach this node.
    pub advertise: Advertise,
    /// How this node gets into a cluster when its directory is empty.
    pub origin: Origin,
    /// Peers that are reached elsewhere than the cluster says.
    pub peer_override: BTreeMap<u64, String>,
    /// Raft's clocks.
    pub timers: Timers,
    /// Log entries between two snapshots, at most; fewer if they are large.
    pub snapshot_every: u64,
    /// Log entries kept behind a snapshot.
    pub log_keep: u64,
    /// The newest feature level that the program understands. There is no flag for it: only tests run programs of several
    /// versions.
    pub feature_level: u32,
    /// What a caller may ask for.
    pub limits: Limits,
    /// Bytes that must be free on the disk for a write to be taken: room for what is already on its way, for a
    /// snapshot of a usual catalog, and for what sled writes without being asked. 0 for any.
    pub disk_free_min: u64,
    /// Bytes of the file that is given back when a node starts on a full disk: opening sled there needs a few
    /// segments of 512 KiB. 0 for none.
    pub ballast: u64,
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
            rest,
            grpc,
            peer,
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
        }
    }
}

/// Full URLs under which this node tells others to reach it.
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
    /// With these members (id to peer address, itself included), once all of them are empty too.
    Bootstrap(BTreeMap<u64, String>),
    /// By being added to the cluster of this peer.
    Join(String),
}

/// Raft's clocks.
#[derive(Debug, Clone, Copy)]
pub struct Timers {
    /// Between two of the leader's heartbeats.
    pub heartbeat: Duration,
    /// Shortest election time-out.
    pub election_min: Duration,
    /// Longest; also how long a leader counts as confirmed after a quorum answered it.
    pub election_max: Duration,
}

/// What a caller may ask for, each with its reason.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Shorter leases turn a scheduling hiccup into an expiry.
    pub ttl_min: Duration,
    /// A dead instance that stays listed longer than this is no lease any more.
    pub ttl_max: Duration,
    /// For callers that name none: three heartbeats of the legacy SDK.
    pub ttl_default: Duration,
    /// One record; keeps a command far below a log frame (96 KiB).
    pub record_bytes_max: usize,
    /// Metadata is for routing, not a database.
    pub metadata_keys_max: usize,
    /// One request; the largest legal one is a batch of heartbeats.
    pub message_bytes_max: usize,
    /// Request heads; hyper keeps them in memory.
    pub head_bytes_max: usize,
    /// Watchers a node serves; each costs a task and a stream, 4 KiB while it is idle.
    pub watchers_max: usize,
    /// Watchers of one address: one host must not take every place.
    pub watchers_per_client_max: usize,
    /// Writes of one pipeline between the oldest and the newest that are not answered. At 30 000 writes a second
    /// over one pipeline each may take 130 ms.
    pub calls_in_flight_max: usize,
    /// Connections on one client port; a file descriptor each.
    pub connections_max: usize,
    /// Connections on the peers' port: four from each other node, and room for those that are broken and not
    /// noticed yet.
    pub peer_connections_max: usize,
    /// Watches and pipelines on one connection: what lasts.
    pub streams_per_connection_max: u32,
    /// Until the first byte and until the whole head of a request: a silent client must not hold a descriptor.
    pub head_timeout: Duration,
    /// How long a request's body may take to come: a message of 1 MiB at a megabit a second.
    pub body_timeout: Duration,
    /// How long a client may leave a watch unread: long enough for a process that is stopped and continued, short
    /// against what an operator would wait for.
    pub stall_timeout: Duration,
    /// How long a call waits for a leader; below the 5 s after which legacy clients give up.
    pub call_timeout: Duration,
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
        }
    }
}
