//! Parses and validates flags and environment variables, and converts them to a `Config`.

mod adapters;
mod security;
mod sources;
mod values;

use std::{collections::BTreeMap, ffi::OsString, net::SocketAddr, path::PathBuf, time::Duration};

use clap::{Arg, CommandFactory, Parser, Subcommand, ValueEnum, builder::TypedValueParser};
use flux_runtime::LogFormat;
use registry_catalog::{FEATURE_LEVEL, Invalid, check_address, check_label};
use registry_core::config::{Advertise, Config, Limits, Origin, Timers, TlsMode};
use registry_storage::StoreKind;

pub use self::{adapters::AdapterArgs, security::SecurityArgs};
use self::{
    sources::Sources,
    values::{NO_MEMBER, Value, bytes, mebibytes, millis, number},
};

/// Upper bound for the Raft timers. A longer failover time is of no practical use, and the bound keeps the timeouts
/// that are multiples of these timers from overflowing.
const TIMER_MS_MAX: u64 = 600_000;

/// Upper bound for the limits. It exceeds any practical value and fits in a usize on every platform.
const LIMIT_MAX: u64 = 1 << 31;

/// A registry node. Replicates service records with its peers and serves gRPC and REST on both client ports.
///
/// Without a command, the node runs until SIGTERM. SIGHUP reloads the certificates and the access settings, and
/// SIGUSR1 reopens the audit log.
#[derive(Debug, Clone, Parser)]
#[command(
    name = "registry-node",
    version = flux_runtime::version(),
    args_conflicts_with_subcommands = true,
    mut_args = values::ignore_unset_variable,
    after_help = "Exit codes of a node: 0 clean shutdown; 2 or 64 invalid arguments; 78 operator action required, see the log; \
                  74 disk I/O error; 1 other error. Restart automatically only after 1 or 74."
)]
pub struct Args {
    // First, because converting the other fields consumes the parser's result.
    #[command(flatten)]
    pub(crate) sources: Sources,
    /// Offline command to run instead of the node
    #[command(subcommand)]
    pub command: Option<Command>,
    /// YAML file whose keys are these flags in camel case. Environment variables and flags override it
    #[arg(long, env = "REGISTRY_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Node id. Ids cannot be reused: a node that lost its data directory must rejoin with a new id
    #[arg(long, env = "REGISTRY_ID", default_value_t = 1, value_parser = Value(values::node_id))]
    pub id: u64,
    /// Human-readable node name [default: node-ID]
    #[arg(long, env = "REGISTRY_NAME")]
    pub name: Option<String>,
    /// Data directory
    #[arg(long, env = "REGISTRY_DIR", default_value = "registry-data")]
    pub dir: PathBuf,
    /// Where a new data directory keeps the Raft log: sled, or journal, which writes faster. An existing directory keeps
    /// its store, and the node does not start if this flag names the other one [default: sled]
    #[arg(long, env = "REGISTRY_LOG_STORE", value_name = "sled|journal")]
    pub log_store: Option<StoreKind>,
    /// Listen address for REST clients (also accepts gRPC)
    #[arg(long, env = "REGISTRY_REST", default_value = "127.0.0.1:8081", value_parser = Value(values::listen_address))]
    pub rest: SocketAddr,
    /// Listen address for gRPC clients (also accepts REST)
    #[arg(long, env = "REGISTRY_GRPC", default_value = "127.0.0.1:9091", value_parser = Value(values::listen_address))]
    pub grpc: SocketAddr,
    /// Listen address for peers
    #[arg(long, env = "REGISTRY_PEER", default_value = "127.0.0.1:7091", value_parser = Value(values::listen_address))]
    pub peer: SocketAddr,
    /// Host name or IP address to advertise to clients and peers. Required when listening on 0.0.0.0 or `[::]`
    #[arg(long, env = "REGISTRY_ADVERTISE")]
    pub advertise: Option<String>,
    /// Initial cluster members, including this node: ID=HOST:PEER_PORT,... [default: this node only]
    #[arg(long, env = "REGISTRY_MEMBERS", value_delimiter = ',', value_parser = Value(values::member))]
    pub members: Vec<(u64, String)>,
    /// Join a running cluster as a learner, through the peer address of any member
    #[arg(long, env = "REGISTRY_JOIN", value_name = "HOST:PEER_PORT", conflicts_with = "members", value_parser = Value(values::peer_address))]
    pub join: Option<String>,
    /// Connect to peers at these addresses instead of their advertised ones: ID=HOST:PORT,...
    #[arg(long, env = "REGISTRY_PEER_OVERRIDE", value_delimiter = ',', value_parser = Value(values::member))]
    pub peer_override: Vec<(u64, String)>,
    /// Raft heartbeat interval in milliseconds
    #[arg(long, env = "REGISTRY_HEARTBEAT_MS", default_value_t = 100, value_parser = millis::<u64>(10..=TIMER_MS_MAX))]
    pub heartbeat_ms: u64,
    /// Minimum election timeout in milliseconds
    #[arg(long, env = "REGISTRY_ELECTION_MIN_MS", default_value_t = 300, value_parser = millis::<u64>(0..=TIMER_MS_MAX))]
    pub election_min_ms: u64,
    /// Maximum election timeout in milliseconds
    #[arg(long, env = "REGISTRY_ELECTION_MAX_MS", default_value_t = 600, value_parser = millis::<u64>(0..=TIMER_MS_MAX))]
    pub election_max_ms: u64,
    /// Take a snapshot after this many log entries, or after 64 MiB of entries. A large snapshot lengthens the interval
    #[arg(long, env = "REGISTRY_SNAPSHOT_EVERY", default_value_t = 10_000, value_parser = number::<u64>(1..=u64::MAX))]
    pub snapshot_every: u64,
    /// Log entries to keep after a snapshot, so that a slightly lagging node can catch up from the log
    #[arg(long, env = "REGISTRY_LOG_KEEP", default_value_t = 1_000, value_parser = number(0..=u64::MAX))]
    pub log_keep: u64,
    /// Minimum lease TTL in milliseconds. Must not exceed the default TTL of 30000
    #[arg(long, env = "REGISTRY_TTL_MIN_MS", default_value_t = 3_000, value_parser = millis::<u32>(100..=30_000))]
    pub ttl_min_ms: u32,
    /// Reject writes while the disk of --dir has less free space than this, in MiB. 0 disables the check
    #[arg(long, env = "REGISTRY_DISK_FREE_MIN_MIB", default_value_t = 64, value_parser = mebibytes::<u64>(0..=1 << 20))]
    pub disk_free_min_mib: u64,
    /// Size in MiB of a ballast file in --dir, which is released so that the node can start on a full disk. 0 disables
    /// it
    #[arg(long, env = "REGISTRY_BALLAST_MIB", default_value_t = 16, value_parser = mebibytes::<u64>(0..=1 << 10))]
    pub ballast_mib: u64,
    /// Threads that serve clients and peers. Storage uses separate threads [default: half of the CPU cores, at least 1]
    #[arg(long, env = "REGISTRY_WORKER_THREADS", value_parser = number::<u16>(1..=1_024))]
    pub worker_threads: Option<u16>,
    /// Format of the log on standard error
    #[arg(long, env = "REGISTRY_LOG_FORMAT", value_name = "text|json", default_value = "text", value_parser = Value(str::parse::<LogFormat>))]
    pub log_format: LogFormat,
    /// Security
    #[command(flatten)]
    pub security: SecurityArgs,
    /// Adapters
    #[command(flatten)]
    pub adapters: AdapterArgs,
    /// Limits
    #[command(flatten)]
    pub limits: LimitArgs,
}

/// Resource limits. The error that a client receives names the limit that it reached.
#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Limits")]
pub struct LimitArgs {
    /// Maximum connections per client port. One address may have fifteen sixteenths of them. The open file limit may reduce it
    #[arg(long, env = "REGISTRY_CONNECTIONS_MAX", default_value_t = 8_192, value_parser = at_least(1))]
    pub connections_max: u64,
    /// Maximum connections on the peer port. A node needs five connections to each peer
    #[arg(long, env = "REGISTRY_PEER_CONNECTIONS_MAX", default_value_t = 256, value_parser = at_least(16))]
    pub peer_connections_max: u64,
    /// Maximum watch and pipeline streams per connection. HTTP/2 allows 12.5% more streams for unary calls
    #[arg(long, env = "REGISTRY_STREAMS_PER_CONNECTION_MAX", default_value_t = 1_024, value_parser = number::<u32>(1..=u32::MAX))]
    pub streams_per_connection_max: u32,
    /// Timeout for a connection's first bytes, and for the headers of its first request, in milliseconds
    #[arg(long, env = "REGISTRY_HEAD_TIMEOUT_MS", default_value_t = 10_000, value_parser = millis::<u64>(100..=LIMIT_MAX))]
    pub head_timeout_ms: u64,
    /// Timeout for reading a request body, in milliseconds. Does not apply to streams
    #[arg(long, env = "REGISTRY_BODY_TIMEOUT_MS", default_value_t = 10_000, value_parser = millis::<u64>(100..=LIMIT_MAX))]
    pub body_timeout_ms: u64,
    /// Disconnect a client that stops reading a watch for this long, in milliseconds. An idle watch sends one message
    /// per second
    #[arg(long, env = "REGISTRY_STALL_TIMEOUT_MS", default_value_t = 60_000, value_parser = millis::<u64>(5_000..=LIMIT_MAX))]
    pub stall_timeout_ms: u64,
    /// Maximum watches and long polls on this node
    #[arg(long, env = "REGISTRY_WATCHERS_MAX", default_value_t = 20_000, value_parser = at_least(1))]
    pub watchers_max: u64,
    /// Maximum watches and long polls per client address
    #[arg(long, env = "REGISTRY_WATCHERS_PER_CLIENT_MAX", default_value_t = 10_000, value_parser = at_least(1))]
    pub watchers_per_client_max: u64,
    /// Maximum writes in flight per pipeline. At the limit, the node stops reading from the pipeline
    #[arg(long, env = "REGISTRY_CALLS_IN_FLIGHT_MAX", default_value_t = 4_096, value_parser = at_least(1))]
    pub calls_in_flight_max: u64,
    /// Maximum deploy barriers waiting on this node, and separately long polls of the service settings
    #[arg(long, env = "REGISTRY_DEPLOY_WAITS_MAX", default_value_t = 4_096, value_parser = at_least(1))]
    pub deploy_waits_max: u64,
    /// Stop waiting for a balancer in deploy barriers after it has been silent for this long, in milliseconds
    #[arg(long, env = "REGISTRY_PARTICIPANT_LOST_MS", default_value_t = 15_000, value_parser = millis::<u64>(3_000..=3_600_000))]
    pub participant_lost_ms: u64,
    /// Maximum request size in bytes
    #[arg(long, env = "REGISTRY_MESSAGE_BYTES_MAX", default_value_t = 1 << 20, value_parser = bytes::<u64>(32 << 10..=LIMIT_MAX))]
    pub message_bytes_max: u64,
    /// Maximum record size in bytes, counted as the length of its strings plus 8 bytes per string
    #[arg(long, env = "REGISTRY_RECORD_BYTES_MAX", default_value_t = 16 << 10, value_parser = bytes::<u64>(1_024..=24 << 10))]
    pub record_bytes_max: u64,
    /// Maximum size of the key-value store in bytes. Give all nodes the same value
    #[arg(long, env = "REGISTRY_KEY_STORE_BYTES_MAX", default_value_t = 64 << 20, value_parser = bytes::<u64>(1_024..=512 << 20))]
    pub key_store_bytes_max: u64,
    /// Omit `service_registry_instance_alive`, which has one series per instance, from /metrics
    #[arg(long, env = "REGISTRY_NO_INSTANCE_METRICS", value_parser = clap::builder::BoolishValueParser::new())]
    pub no_instance_metrics: bool,
}

fn at_least(min: u64) -> impl TypedValueParser<Value = u64> {
    number(min..=LIMIT_MAX)
}

/// Returns the names of the `REGISTRY_*` variables that belong to a flag but hold a service link, and are ignored.
pub fn ignored_variables() -> Vec<String> {
    let command = Args::command();
    let flags = command.get_arguments().filter_map(Arg::get_long);
    let names = flags.map(|flag| format!("REGISTRY_{}", flag.to_uppercase().replace('-', "_")));
    names.filter(|name| std::env::var(name).is_ok_and(|value| values::is_service_link(&value))).collect()
}

impl Args {
    /// Returns the number of threads that serve clients and peers. A write is a chain of steps that are each shorter
    /// than a thread wake-up, so fewer threads give lower latency.
    pub fn worker_threads(&self) -> usize {
        let half = || std::thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(2));
        self.worker_threads.map_or_else(half, usize::from)
    }
}

/// Commands that run instead of a node.
#[derive(Debug, Clone, Subcommand)]
pub enum Command {
    /// Validate a configuration file, its certificates and its root token, and print the effective configuration
    Check(CheckArgs),
    /// Show and verify the contents of a stopped node's data directory, without modifying it
    Inspect(InspectArgs),
    /// Create a new cluster from one node's data after a permanent loss of quorum
    Recover(RecoverArgs),
}

/// Arguments of `check`.
#[derive(Debug, Clone, clap::Args)]
#[command(after_help = "Exit codes: 0 valid; 78 invalid; 2 invalid arguments.")]
pub struct CheckArgs {
    /// The configuration file
    pub file: PathBuf,
    /// The other flags that the node is started with
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub flags: Vec<OsString>,
}

/// Flags of `inspect`.
#[derive(Debug, Clone, clap::Args)]
#[command(
    after_help = "Exit codes: 0 no corruption found; 78 corruption found, see the output; 64 no data found, or a node is \
                  using the directory; 74 read error; 2 invalid arguments."
)]
pub struct InspectArgs {
    /// The node's data directory (--dir)
    pub dir: PathBuf,
    /// Print the log instead of the summary, as one line of JSON per command
    #[arg(long, conflicts_with = "catalog")]
    pub log: bool,
    /// Print the catalog after the last log entry instead of the summary, as one JSON object
    #[arg(long)]
    pub catalog: bool,
    /// Output format of the summary
    #[arg(long, short, value_enum, default_value_t = Output::Text)]
    pub output: Output,
}

/// Output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Human-readable text.
    Text,
    /// One JSON object.
    Json,
}

/// Flags of `recover`.
#[derive(Debug, Clone, clap::Args)]
#[command(
    long_about = "Creates a new single-node cluster from the data directory of one node of the old cluster. This is the only way \
                  to recover after a majority of the nodes is permanently lost. The command prints which data is \
                  kept and which may be lost, and makes changes only with --yes. The old directory is kept beside the new one.",
    after_help = "Exit codes: 0 success; 64 --yes is missing (nothing was changed) or a node is using the directory; 78 no data to \
                  recover from (nothing was changed); 74 interrupted, run the command again; 2 invalid arguments."
)]
pub struct RecoverArgs {
    /// The data directory (--dir) of the surviving node
    pub dir: PathBuf,
    /// The node's id in the new cluster [default: its previous id]
    #[arg(long, value_parser = number::<u64>(1..=u64::MAX))]
    pub id: Option<u64>,
    /// Perform the recovery instead of only describing it
    #[arg(long)]
    pub yes: bool,
}

/// An invalid flag value or combination of flags.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// `--id 0`.
    #[error("invalid node id 0: ids start at 1")]
    Id,
    /// The node is not among `--members`.
    #[error(
        "node {id} is not among --members {members:?}: add {id}=HOST:PEER_PORT, or use --join to join a running cluster"
    )]
    NotAMember {
        /// This node's id.
        id: u64,
        /// The ids in `--members`.
        members: Vec<u64>,
    },
    /// `--members` is given but empty.
    #[error("--members lists no node: expected ID=HOST:PEER_PORT,..., or omit the flag for a cluster of one")]
    NoMembers,
    /// `--members` contains a duplicate id.
    #[error("--members lists node {0} twice: list each member once")]
    Duplicate(u64),
    /// The election timeouts are inconsistent with each other or with the heartbeat interval.
    #[error(
        "--election-min-ms {min} must be at least twice --heartbeat-ms {heartbeat} and below --election-max-ms {max}"
    )]
    Timers {
        /// Heartbeat interval.
        heartbeat: u64,
        /// Minimum election timeout.
        min: u64,
        /// Maximum election timeout.
        max: u64,
    },
    /// The node name or advertised address is invalid.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// A listen address is a wildcard and `--advertise` is not set.
    #[error("cannot advertise the wildcard address {0}: set --advertise HOST")]
    Advertise(SocketAddr),
    /// A flag has no effect without another.
    #[error("{flag} needs {other}: set both, or neither")]
    Needs {
        /// The flag that is set.
        flag: &'static str,
        /// The flag that is missing.
        other: &'static str,
    },
}

impl Args {
    /// Validates the flags and builds the configuration. It reads no file, so `tls` is unset.
    pub fn check(self) -> Result<Config, Error> {
        if self.id == 0 {
            return Err(Error::Id);
        }
        let name = self.name.clone().unwrap_or_else(|| format!("node-{}", self.id));
        check_label("--name", &name)?;
        self.security.check()?;
        let (clients, peers) = (self.security.client_mode(), self.security.peer_mode());
        let advertise = Advertise {
            rest: self.url(self.rest, clients)?,
            grpc: self.url(self.grpc, clients)?,
            peer: self.url(self.peer, peers)?,
        };
        Ok(Config {
            id: self.id,
            name,
            origin: self.origin()?,
            timers: self.timers()?,
            limits: self.limits(),
            peer_override: self.peer_override.into_iter().filter(|member| *member != NO_MEMBER).collect(),
            snapshot_every: self.snapshot_every,
            log_keep: self.log_keep,
            feature_level: FEATURE_LEVEL,
            disk_free_min: self.disk_free_min_mib << 20,
            ballast: self.ballast_mib << 20,
            dir: self.dir,
            log_store: self.log_store,
            rest: self.rest,
            grpc: self.grpc,
            peer: self.peer,
            peer_open_to: self.security.open_networks(),
            advertise,
            tls: None,
        })
    }

    fn limits(&self) -> Limits {
        let args = &self.limits;
        Limits {
            ttl_min: Duration::from_millis(self.ttl_min_ms.into()),
            record_bytes_max: args.record_bytes_max as usize,
            message_bytes_max: args.message_bytes_max as usize,
            watchers_max: args.watchers_max as usize,
            watchers_per_client_max: args.watchers_per_client_max as usize,
            calls_in_flight_max: args.calls_in_flight_max as usize,
            connections_max: args.connections_max as usize,
            peer_connections_max: args.peer_connections_max as usize,
            streams_per_connection_max: args.streams_per_connection_max,
            head_timeout: Duration::from_millis(args.head_timeout_ms),
            body_timeout: Duration::from_millis(args.body_timeout_ms),
            stall_timeout: Duration::from_millis(args.stall_timeout_ms),
            instance_metrics: !args.no_instance_metrics,
            deploy_waits_max: args.deploy_waits_max as usize,
            participant_lost_after: Duration::from_millis(args.participant_lost_ms),
            key_store_bytes_max: args.key_store_bytes_max,
            ..Limits::default()
        }
    }

    fn url(&self, listen: SocketAddr, mode: Option<TlsMode>) -> Result<String, Error> {
        let (port, scheme) = (listen.port(), if mode >= Some(TlsMode::Prefer) { "https" } else { "http" });
        let url = match self.advertise.as_deref().map(|host| host.trim().trim_end_matches('/')) {
            Some(host) => match host.trim_matches(['[', ']']).parse() {
                Ok(ip) => format!("{scheme}://{}", SocketAddr::new(ip, port)),
                Err(_) if host.contains([':', '/']) => {
                    let why = "must be a host without a scheme or port";
                    return Err(Invalid::new("--advertise", why).into());
                }
                Err(_) => format!("{scheme}://{host}:{port}"),
            },
            None if listen.ip().is_unspecified() => return Err(Error::Advertise(listen)),
            None => format!("{scheme}://{listen}"),
        };
        check_address("--advertise", &url)?;
        Ok(url)
    }

    fn origin(&self) -> Result<Origin, Error> {
        if let Some(peer) = &self.join {
            return Ok(Origin::Join(peer.clone()));
        }
        let mut members = BTreeMap::new();
        for (id, address) in self.members.iter().filter(|member| **member != NO_MEMBER) {
            if members.insert(*id, address.clone()).is_some() {
                return Err(Error::Duplicate(*id));
            }
        }
        if members.is_empty() && !self.members.is_empty() {
            return Err(Error::NoMembers);
        }
        if members.is_empty() {
            members.insert(self.id, self.peer.to_string());
        }
        if !members.contains_key(&self.id) {
            return Err(Error::NotAMember { id: self.id, members: members.into_keys().collect() });
        }
        Ok(Origin::Bootstrap(members))
    }

    fn timers(&self) -> Result<Timers, Error> {
        let (heartbeat, min, max) = (self.heartbeat_ms, self.election_min_ms, self.election_max_ms);
        if min < 2 * heartbeat || max <= min {
            return Err(Error::Timers { heartbeat, min, max });
        }
        let ms = Duration::from_millis;
        Ok(Timers { heartbeat: ms(heartbeat), election_min: ms(min), election_max: ms(max) })
    }
}

#[cfg(test)]
mod tests;
