//! The command line. Doc comments in this file become the `--help` text.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use flux_runtime::LogFormat;

use super::secret::Secret;
use crate::picker::Strategy;

/// HTTP load balancer driven by the service registry
///
/// Serves the routes that services store in the registry, and sends other requests to the services that have never had
/// one. Reads config.yaml in the working directory
/// if it exists. Flags override the file.
#[derive(clap::Parser, Clone, Debug, Default)]
#[command(name = "balancer", version = flux_runtime::version(), args_conflicts_with_subcommands = true, after_help = EXAMPLES)]
pub struct Args {
    #[command(subcommand)]
    pub(super) command: Option<Command>,

    #[command(flatten)]
    pub(super) flags: Flags,
}

const EXAMPLES: &str = "\
Examples:
  balancer --registry http://10.0.0.1:8081,http://10.0.0.2:8081
  balancer --config config.yaml --port 8070 --admin 127.0.0.1:8061
  balancer check config.yaml

Status:
  curl http://127.0.0.1:8060/readyz          readiness
  curl http://127.0.0.1:8060/v1/endpoints    the state of each endpoint, with the reason

SIGTERM or SIGQUIT finishes requests in flight, then exits with 0. A second one exits immediately.
SIGHUP reloads the configuration file. SIGUSR1 reopens the access log.
SIGUSR2 replaces the process with a new one, from the same path, without dropping requests.
Other exit codes: 78 invalid configuration, 2 invalid arguments, 1 any other error.";

#[derive(clap::Subcommand, Clone, Debug)]
pub enum Command {
    /// Validate a configuration file, with the flags and environment, and print the effective configuration
    Check {
        /// Configuration file to validate
        file: PathBuf,

        #[command(flatten)]
        flags: Flags,
    },
}

#[derive(clap::Args, Clone, Debug, Default)]
#[command(mut_args = ignore_unset_variable)]
pub struct Flags {
    /// Configuration file [default: config.yaml, if it exists]
    #[arg(long, env = "BALANCER_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,

    /// Port to listen on for requests [default: 8080]
    #[arg(long, env = "BALANCER_PORT")]
    pub port: Option<u16>,

    /// Address to listen on for requests [default: 0.0.0.0]
    #[arg(long, env = "BALANCER_HOST", value_name = "IP")]
    pub host: Option<IpAddr>,

    /// Address of a further listener, on loopback, that serves only internal services
    #[arg(long, env = "BALANCER_INTERNAL", value_name = "IP:PORT")]
    pub internal: Option<SocketAddr>,

    /// Address of the admin server; beyond loopback, also set --admin-token-file [default: 127.0.0.1:8060]
    #[arg(long, env = "BALANCER_ADMIN", value_name = "IP:PORT")]
    pub admin: Option<SocketAddr>,

    /// File with the tokens that the admin API requires, one per line; it may be replaced at any time
    #[arg(long, env = "BALANCER_ADMIN_TOKEN_FILE", value_name = "FILE")]
    pub admin_token_file: Option<PathBuf>,

    /// Registry nodes; list several for failover [default: http://127.0.0.1:8081]
    #[arg(long, env = "BALANCER_REGISTRY", value_name = "URL[,URL...]", value_delimiter = ',')]
    pub registry: Option<Vec<String>>,

    /// Token for the registry, with the grant `balance`. Prefer the file or the environment variable, because other users
    /// can see flags
    #[arg(long, alias = "token", env = "REGISTRY_TOKEN", value_name = "TOKEN", hide_env_values = true)]
    pub registry_token: Option<Secret>,

    /// File with the token for the registry; it may be replaced at any time
    #[arg(long, alias = "token-file", env = "REGISTRY_TOKEN_FILE", value_name = "FILE")]
    pub registry_token_file: Option<PathBuf>,

    /// CA certificates that verify https registry nodes [default: those of the system]
    #[arg(long, alias = "ca-file", env = "REGISTRY_CA_FILE", value_name = "FILE")]
    pub registry_ca_file: Option<PathBuf>,

    /// Client certificate for the registry
    #[arg(long, alias = "cert-file", env = "REGISTRY_CERT_FILE", value_name = "FILE")]
    pub registry_cert_file: Option<PathBuf>,

    /// Private key of the client certificate for the registry
    #[arg(long, alias = "key-file", env = "REGISTRY_KEY_FILE", value_name = "FILE")]
    pub registry_key_file: Option<PathBuf>,

    /// Load-balancing strategy [default: adaptive]
    #[arg(long, env = "BALANCER_STRATEGY", value_enum, ignore_case = true)]
    pub strategy: Option<Strategy>,

    /// How long to keep serving healthy instances if most of a service's leases expire together [default: 1h]
    #[arg(long, env = "BALANCER_KEEP_EXPIRED", value_name = "DURATION", value_parser = flux_input::duration::parse)]
    pub keep_expired: Option<std::time::Duration>,

    /// Time into a drain after which WebSockets, event streams of a GET and quiet TCP connections are closed [default: 10s]
    #[arg(long, env = "BALANCER_RECONNECT_AFTER", value_name = "DURATION", value_parser = flux_input::duration::parse)]
    pub reconnect_after: Option<std::time::Duration>,

    /// Worker threads [default: one per core, at least 2]
    #[arg(long, env = "BALANCER_WORKERS", value_name = "N")]
    pub workers: Option<usize>,

    /// Name of this balancer, for logs and the registry [default: balancer]
    #[arg(long, env = "BALANCER_NAME")]
    pub name: Option<String>,

    /// Write one JSON line per request to a stream or a file; SIGHUP or SIGUSR1 reopens the file [default: off]
    #[arg(long, env = "BALANCER_ACCESS_LOG", value_name = "off|stdout|stderr|FILE")]
    pub access_log: Option<String>,

    /// Format of the process log on standard error [default: text]
    #[arg(long, env = "BALANCER_LOG_FORMAT", value_name = "text|json")]
    pub log_format: Option<LogFormat>,

    /// Zone of this balancer; endpoints in this zone are preferred
    #[arg(long, env = "BALANCER_ZONE")]
    pub zone: Option<String>,

    /// Secret that signs sticky-session cookies; use the same one on all balancers. Prefer the environment variable,
    /// because other users can see flags
    #[arg(long, env = "BALANCER_STICKY_SECRET", value_name = "SECRET", hide_env_values = true)]
    pub sticky_secret: Option<Secret>,

    /// Directory for the state with which the balancer restarts while the registry is down [default: in ~/.local/state/flux]
    #[arg(long, env = "BALANCER_STATE_DIR", value_name = "DIR")]
    pub state_dir: Option<PathBuf>,

    /// File that holds the process id, which changes with each upgrade
    #[arg(long, env = "BALANCER_PID_FILE", value_name = "FILE")]
    pub pid_file: Option<PathBuf>,
}

/// Ignores an environment variable that is empty, or that Kubernetes has set: a Service named `balancer` puts
/// `BALANCER_PORT=tcp://10.0.0.1:80` into every pod of its namespace.
fn ignore_unset_variable(arg: clap::Arg) -> clap::Arg {
    let is_unset = |value: String| {
        value.trim().is_empty()
            || ["tcp://", "udp://", "sctp://"].iter().any(|scheme| value.starts_with(scheme))
    };
    match arg.get_env().and_then(|name| std::env::var(name).ok()).is_some_and(is_unset) {
        true => arg.env(None),
        false => arg,
    }
}
