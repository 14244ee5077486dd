//! The error type of cluster operations.

use std::{io, net::Ipv4Addr, path::PathBuf, time::Duration};

use flux_input::shell;

use crate::launcher::plan;

/// The failure of a cluster operation. Most messages include a remedy.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The directory has no cluster.
    #[error("there is no cluster in {}; start one with `up`", dir.display())]
    NoCluster {
        /// The directory that was searched.
        dir: PathBuf,
    },
    /// The cluster is already running.
    #[error("the cluster in {} is already running; see `status`, or stop it with `down`", dir.display())]
    AlreadyUp {
        /// The cluster's directory.
        dir: PathBuf,
    },
    /// The directory holds a cluster with different process counts or a different address.
    #[error(
        "{} holds a cluster of {has}, but {wanted} were requested; omit the flags that differ, or choose another directory",
        dir.display()
    )]
    Layout {
        /// The cluster's directory.
        dir: PathBuf,
        /// A description of the stored cluster.
        has: String,
        /// A description of the requested cluster.
        wanted: String,
    },
    /// The address is not a usable address of this machine.
    #[error(
        "{host} is not an address of this machine; choose one from `ip address`, and use another directory if this cluster was created with that address"
    )]
    Host {
        /// The value of [`crate::Options::host`].
        host: Ipv4Addr,
    },
    /// The options cannot be turned into a plan.
    #[error(transparent)]
    Plan(#[from] plan::Error),
    /// A port of a stored cluster is in use. It cannot be changed, because the members know each other by their
    /// addresses.
    #[error(
        "port {port} for {owner} is in use, and the cluster in {} was created with it; free the port or choose another directory",
        dir.display()
    )]
    PortTaken {
        /// The cluster's directory.
        dir: PathBuf,
        /// The process and listener that need the port, such as `node-1 rest`.
        owner: String,
        /// The port that is in use.
        port: u16,
    },
    /// The cluster has no process with this name.
    #[error("unknown process {name}; this cluster has {known}")]
    Unknown {
        /// The requested name.
        name: String,
        /// The cluster's process names, separated by commas.
        known: String,
    },
    /// The process is not running.
    #[error("{name} is not running; start it with `start {name}`")]
    NotRunning {
        /// The process name.
        name: String,
    },
    /// The process is already running.
    #[error("{name} is already running with pid {pid}; to restart it, run `stop {name}` first")]
    Running {
        /// The process name.
        name: String,
        /// The process id.
        pid: i32,
    },
    /// A process other than a registry node was named in a partition.
    #[error("{name} is not a registry node; only registry nodes can be partitioned")]
    NotANode {
        /// The process name.
        name: String,
    },
    /// The cluster was launched without the partition proxy ([`crate::Options::wires`]).
    #[error("this cluster was started without partition support; start a cluster with `up`")]
    NoWires,
    /// The cluster currently has no leader.
    #[error("the cluster has no leader; use `status` to check that a majority of the nodes is running")]
    NoLeader,
    /// The cluster's owner has died, so a new process would exit immediately.
    #[error(
        "the program that started the cluster in {} has exited, and so have its processes; restart the cluster with `up --dir {}`",
        dir.display(), shell::word(&dir.to_string_lossy())
    )]
    OwnerGone {
        /// The cluster's directory.
        dir: PathBuf,
    },
    /// A process exited before it became ready.
    #[error("{name} exited ({how}); last lines of {}:\n{tail}", log.display())]
    Died {
        /// The process name.
        name: String,
        /// The exit status as text, if it is known.
        how: String,
        /// The path of the process's log.
        log: PathBuf,
        /// The last lines of the log.
        tail: String,
    },
    /// A process did not become ready in time.
    #[error("{name} is not ready after {within:?} ({said}); last lines of {}:\n{tail}", log.display())]
    NotReady {
        /// The process name.
        name: String,
        /// The timeout that expired.
        within: Duration,
        /// The result of the last readiness check.
        said: String,
        /// The path of the process's log.
        log: PathBuf,
        /// The last lines of the log.
        tail: String,
    },
    /// All processes are ready, but a balancer does not have every backend in rotation.
    #[error("{name} does not have every backend in rotation after {within:?}: {said}")]
    NotFlowing {
        /// The balancer's name.
        name: String,
        /// The timeout that expired.
        within: Duration,
        /// The backends that are not in rotation, with the reasons.
        said: String,
    },
    /// A process did not exit in time after SIGTERM and was killed.
    #[error("{name} did not stop within {within:?} of SIGTERM and was killed; see its log {}", log.display())]
    Stubborn {
        /// The process name.
        name: String,
        /// The timeout that expired.
        within: Duration,
        /// The path of the process's log.
        log: PathBuf,
    },
    /// A process did not exit after SIGKILL, because it is blocked in the kernel.
    #[error(
        "{name} (pid {pid}) did not exit after SIGKILL; it is blocked in the kernel, usually on a hung disk; check `dmesg`"
    )]
    Unkillable {
        /// The process name.
        name: String,
        /// The process id.
        pid: i32,
    },
    /// A process could not be spawned.
    #[error("cannot start {name}")]
    Spawn {
        /// The process name.
        name: String,
        /// The underlying error.
        source: io::Error,
    },
    /// A file or directory of the cluster could not be accessed.
    #[error("cannot access {}", path.display())]
    Dir {
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

/// Returns a function that wraps an I/O error for `path` in [`Error::Dir`].
pub(crate) fn at(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::Dir { path: path.into(), source }
}
