//! The handle to a cluster's directory, and the operations on its processes.
//!
//! The handle caches nothing: every call reads `cluster.json`, so several programs can control one cluster at once. It
//! holds only ownership. Dropping it kills all processes if it is still launching them, or if it launched them without
//! detaching and therefore holds the write end of the lifeline.
//!
//! ```text
//! DIR/cluster.json, cluster.lock    the processes and their pids
//! DIR/lifeline                      FIFO; the processes exit at end of file
//! DIR/node-1/                       working directory and data of a process
//! DIR/node-1.log                    its output, appended across restarts
//! DIR/security/, prometheus/        only with `up --secure` and `up --prometheus`
//! ```

use std::{
    collections::{BTreeSet, HashMap},
    fs::File,
    io,
    path::{Path, PathBuf},
    process::ExitStatus,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::future::join_all;
use nix::sys::signal::Signal;
use tempfile::TempDir;

use crate::launcher::{
    error::at,
    partition_proxy,
    process::{self, Supervision},
    prometheus_targets,
    security::{BALANCER_ADMIN, Security},
    spec::node_urls,
    state::{self, Process, State},
    status,
};
use crate::{Error, Exit, Kind, Lifetime, Options, Pid, ProcessSpec, Role, Status};

mod ready;

#[cfg(test)]
mod tests;

/// Time between SIGTERM and SIGKILL. It exceeds every server's own limit; a node may take 20 s.
const STOP_GRACE: Duration = Duration::from_secs(25);
/// Time for a killed process to exit and be reaped.
const KILL_GRACE: Duration = Duration::from_secs(5);
/// Time to wait for a process to pause. It stops as soon as it is scheduled, unless it is blocked on a hung disk.
const PAUSE_GRACE: Duration = Duration::from_secs(1);

/// A handle to the cluster in a directory. Its methods act on the current processes, including those started by other
/// programs.
#[derive(Debug)]
pub struct Cluster {
    dir: PathBuf,
    /// The write end of the lifeline, if this handle owns the processes.
    lifeline: Option<File>,
    /// Whether the launch is in progress. Until it completes, this handle also owns detached processes.
    launching: bool,
    exits: Mutex<HashMap<Pid, Exit>>,
    ready_within: Duration,
    progress: fn(&str),
}

impl Cluster {
    /// Opens the existing cluster in `dir` without taking ownership of it.
    pub fn open(dir: &Path) -> Result<Cluster, Error> {
        let dir = dir.canonicalize().map_err(|_| Error::NoCluster { dir: dir.to_owned() })?;
        load(&dir)?;
        let Options { ready_within, progress, .. } = Options::default();
        Ok(Cluster { dir, lifeline: None, launching: false, exits: Mutex::default(), ready_within, progress })
    }

    /// Returns the cluster's directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the specs of all processes.
    pub fn specs(&self) -> Result<Vec<ProcessSpec>, Error> {
        Ok(self.state()?.processes.into_iter().map(|process| process.spec).collect())
    }

    /// Returns the spec of the process `name`.
    pub fn spec(&self, name: &str) -> Result<ProcessSpec, Error> {
        Ok(find(&mut self.state()?, name)?.spec.clone())
    }

    /// Replaces the spec of the process `spec.name`, which must not be running. Adds the process if the name is new.
    pub fn respecify(&self, spec: ProcessSpec) -> Result<(), Error> {
        self.change(|state| {
            match state.processes.iter_mut().find(|process| process.spec.name == spec.name) {
                None => state.processes.push(Process::new(spec)),
                Some(process) => match process.running() {
                    Some(pid) => return Err(Error::Running { name: spec.name, pid: pid.pid }),
                    None => process.spec = spec,
                },
            }
            Ok(())
        })
    }

    /// Returns the exit status of `name` if it has exited and was started through this handle.
    pub async fn exit_status(&self, name: &str) -> Result<Option<ExitStatus>, Error> {
        let last = find(&mut self.state()?, name)?.run.filter(|pid| !pid.is_running());
        let exit = last.and_then(|pid| self.exits().get(&pid).cloned());
        let Some(exit) = exit else { return Ok(None) };
        Ok(exit.status_within(KILL_GRACE).await)
    }

    /// Returns the name and pid of each process. The pid is `None` if the process is not running.
    pub fn running(&self) -> Result<Vec<(String, Option<Pid>)>, Error> {
        let named = |process: Process| (process.spec.name.clone(), process.running());
        Ok(self.state()?.processes.into_iter().map(named).collect())
    }

    /// Returns the process that owns the cluster, if there is one and it is still running.
    pub fn owner(&self) -> Result<Option<Pid>, Error> {
        Ok(self.state()?.owner.filter(Pid::is_running))
    }

    /// Returns the path of the log of `name`.
    pub fn logs(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.log"))
    }

    /// Returns a builder for a client of all nodes. In a secure cluster, it has the CA and the root token.
    pub fn client_builder(&self) -> Result<flux::Builder, Error> {
        Ok(self.security().root()?.client(node_urls(&self.specs()?)))
    }

    /// Returns the cluster's certificates and tokens.
    #[doc(hidden)]
    pub fn security(&self) -> Security {
        Security::of(&self.dir)
    }

    /// Returns the URL of the cluster's Prometheus, if one is running.
    pub(crate) fn prometheus_url(&self) -> Result<Option<String>, Error> {
        Ok(self.state()?.running_prometheus().map(|prometheus| prometheus.url.clone()))
    }

    /// Queries the status of all processes. Takes up to two seconds if a process does not respond.
    pub async fn status(&self) -> Result<Status, Error> {
        let (nodes, balancers) = (self.security().root()?, self.security().access(BALANCER_ADMIN)?);
        Ok(status::gather(&self.state()?, &nodes, &balancers).await)
    }

    /// Returns the name of the leader. If several nodes claim leadership, returns the one with the highest term.
    pub async fn leader(&self) -> Result<Option<String>, Error> {
        let (state, access) = (self.state()?, self.security().root()?);
        let nodes = state.processes.iter().filter_map(|process| match &process.spec.kind {
            Kind::Node { rest, .. } if process.running().is_some() => Some((&process.spec.name, rest)),
            _ => None,
        });
        let reports = join_all(
            nodes.map(async |(name, rest)| Some((status::query_node(&access, rest).await?, name.clone()))),
        )
        .await;
        let leaders = reports.into_iter().flatten().filter(|(reports, _)| reports.role == Role::Leader);
        Ok(leaders.max_by_key(|(reports, _)| reports.term).map(|(_, name)| name))
    }

    /// Starts `name`, which must not be running. Does not wait for readiness; see [`Cluster::wait_ready_of`].
    pub async fn start(&self, name: &str) -> Result<(), Error> {
        let mut started = None;
        let saved = self.change(|state| {
            let fifo = self.dir.join(LIFELINE);
            let supervision = match state.owner {
                None => Supervision::None,
                Some(owner) if owner.is_running() => Supervision::Lifeline(&fifo),
                Some(_) => return Err(Error::OwnerGone { dir: self.dir.clone() }),
            };
            let process = find(state, name)?;
            if let Some(pid) = process.running() {
                return Err(Error::Running { name: name.into(), pid: pid.pid });
            }
            let (pid, exit) = process::spawn(&process.spec, &self.logs(name), &supervision)
                .map_err(|source| Error::Spawn { name: name.into(), source })?;
            process.run = Some(pid);
            started = Some(pid);
            self.exits().insert(pid, exit);
            Ok(())
        });
        if let (Err(_), Some(pid)) = (&saved, started) {
            // The pid could not be saved, for example because the disk is full, so no later command could stop the
            // process.
            pid.signal(Signal::SIGKILL);
            pid.wait_exit_blocking(KILL_GRACE);
        }
        saved
    }

    /// Sends SIGTERM and waits for the process to exit. After 25 s, kills it and returns [`Error::Stubborn`].
    pub async fn stop(&self, name: &str) -> Result<(), Error> {
        let pid = self.pid(name)?;
        pid.terminate();
        self.mark_stopped(&[(name, pid)]);
        if pid.wait_exit(STOP_GRACE).await {
            return Ok(());
        }
        self.kill(name).await?;
        Err(Error::Stubborn { name: name.into(), within: STOP_GRACE, log: self.logs(name) })
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub async fn kill(&self, name: &str) -> Result<(), Error> {
        let pid = self.pid(name)?;
        pid.signal(Signal::SIGKILL);
        self.mark_stopped(&[(name, pid)]);
        if pid.wait_exit(KILL_GRACE).await {
            Ok(())
        } else {
            Err(Error::Unkillable { name: name.into(), pid: pid.pid })
        }
    }

    /// Sends SIGSTOP. The process keeps its connections open but does not respond.
    pub async fn pause(&self, name: &str) -> Result<(), Error> {
        self.pid(name)?.pause(PAUSE_GRACE).await;
        Ok(())
    }

    /// Sends SIGCONT to undo [`Cluster::pause`].
    pub async fn resume(&self, name: &str) -> Result<(), Error> {
        self.pid(name)?.signal(Signal::SIGCONT);
        Ok(())
    }

    /// Partitions `nodes` from the other nodes, replacing any earlier partition. An empty list removes the partition.
    /// Clients and balancers can still reach every node. Requires [`Options::wires`].
    pub fn partition(&self, nodes: &[String]) -> Result<(), Error> {
        let mut state = self.state()?;
        let mut ids = BTreeSet::new();
        for name in nodes {
            match find(&mut state, name)?.spec.kind {
                Kind::Node { id, .. } => ids.insert(id),
                _ => return Err(Error::NotANode { name: name.clone() }),
            };
        }
        if !state
            .processes
            .iter()
            .any(|process| process.spec.env.contains_key(partition_proxy::PARTITION_ENV))
        {
            return Err(Error::NoWires);
        }
        partition_proxy::set_partition(&self.dir, &ids)
            .map_err(at(self.dir.join(partition_proxy::PARTITION_FILE)))
    }

    /// Stops the balancers, then the backends, then the nodes, and removes the directory if it is temporary. A process
    /// that does not stop in time is killed.
    pub async fn shutdown(mut self) -> Result<(), Error> {
        self.stop_all().await?;
        self.disown()?;
        self.remove_if_temporary();
        Ok(())
    }

    /// Stops all processes in the order of [`Cluster::shutdown`]. Returns the names of those that had to be killed.
    pub async fn stop_all(&self) -> Result<Vec<String>, Error> {
        let mut killed = Vec::new();
        let state = self.state()?;
        if let Some(pid) = state.running_prometheus().map(|prometheus| prometheus.pid) {
            pid.terminate();
            killed.extend(self.wait_or_kill(prometheus_targets::NAME, pid).await);
        }
        let processes = state.processes;
        let ranks: BTreeSet<u8> = processes.iter().map(|process| process.spec.kind.stop_rank()).collect();
        for rank in ranks {
            let of_rank = processes.iter().filter(|process| process.spec.kind.stop_rank() == rank);
            let pids: Vec<(&str, Pid)> = of_rank
                .filter_map(|process| Some((process.spec.name.as_str(), process.running()?)))
                .collect();
            for (_, pid) in &pids {
                pid.terminate();
            }
            self.mark_stopped(&pids);
            let ends = pids.iter().map(|(name, pid)| self.wait_or_kill(name, *pid));
            killed.extend(join_all(ends).await.into_iter().flatten());
        }
        Ok(killed)
    }

    /// Shuts down a cluster that another process may own. Sends SIGTERM to the owner, which stops the cluster. If there
    /// is no owner or the owner fails to do so, the caller stops the cluster itself.
    pub async fn down(self) -> Result<(), Error> {
        if let Some(owner) = self.owner()?.filter(|owner| *owner != Pid::me()) {
            owner.terminate();
            if owner.wait_exit(4 * STOP_GRACE).await && !self.dir.join("cluster.json").exists() {
                return Ok(());
            }
            owner.signal(Signal::SIGKILL);
        }
        self.shutdown().await
    }

    /// Takes ownership of the directory, unless its cluster is running. `plan` receives the directory and its previous
    /// state, and returns the processes. The check and the write share one lock, so only one of two concurrent launches
    /// succeeds.
    pub(crate) fn own(
        options: &Options,
        plan: impl FnOnce(&Path, Option<State>) -> Result<Vec<ProcessSpec>, Error>,
    ) -> Result<Cluster, Error> {
        let (dir, temporary) = directory(options.dir.as_deref())?;
        let _lock = state::lock(&dir).map_err(at(&dir))?;
        let before = match load(&dir) {
            Ok(state) if state.is_running() => return Err(Error::AlreadyUp { dir }),
            Ok(state) => Some(state),
            Err(Error::NoCluster { .. }) => None,
            Err(error) => return Err(error),
        };
        let specs = plan(&dir, before)?;
        let temporary = temporary.map(TempDir::keep).is_some();
        let owner = (options.lifetime == Lifetime::Owned).then(Pid::me);
        let mut state = State::new(temporary, owner, options.into(), specs);
        state.launcher = Some(Pid::me());
        state.save(&dir).map_err(at(&dir))?;
        let fifo = dir.join(LIFELINE);
        let lifeline = owner.map(|_| process::lifeline(&fifo)).transpose().map_err(at(&fifo))?;
        let (ready_within, progress) = (options.ready_within, options.progress);
        Ok(Cluster { dir, lifeline, launching: true, exits: Mutex::default(), ready_within, progress })
    }

    /// Completes the launch and gives up ownership of detached processes.
    pub(crate) fn launched(mut self) -> Result<Cluster, Error> {
        self.change(|state| {
            state.launcher = None;
            Ok(())
        })?;
        self.launching = false;
        Ok(self)
    }

    /// Kills all processes, but keeps the directory and the logs.
    pub(crate) fn abandon(&mut self) {
        let mut pids = Vec::new();
        if let Ok(state) = self.state() {
            pids.extend(state.processes.iter().filter_map(Process::running));
            pids.extend(state.running_prometheus().map(|prometheus| prometheus.pid));
        }
        for pid in &pids {
            pid.signal(Signal::SIGKILL);
        }
        for pid in &pids {
            pid.wait_exit_blocking(KILL_GRACE);
        }
        drop(self.disown()); // the processes are dead, so a stale state file does no harm
    }

    /// Gives up ownership, so that the cluster can be launched again, even by this process.
    fn disown(&mut self) -> Result<(), Error> {
        (self.lifeline, self.launching) = (None, false);
        self.change(|state| {
            (state.owner, state.launcher) = (None, None);
            Ok(())
        })
    }

    /// Records that these processes were stopped on purpose, so that [`Cluster::wait_ready`] does not wait for them.
    fn mark_stopped(&self, runs: &[(&str, Pid)]) {
        let saved = self.change(|state| {
            for (name, pid) in runs {
                find(state, name)?.dismissed = Some(*pid);
            }
            Ok(())
        });
        drop(saved); // the processes exit even if this cannot be saved
    }

    fn exits(&self) -> MutexGuard<'_, HashMap<Pid, Exit>> {
        self.exits.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for the process to exit. Returns its name if it had to be killed.
    async fn wait_or_kill(&self, name: &str, pid: Pid) -> Option<String> {
        if pid.wait_exit(STOP_GRACE).await {
            return None;
        }
        (self.progress)(&format!("{name} did not stop within {STOP_GRACE:?}; killing it"));
        pid.signal(Signal::SIGKILL);
        pid.wait_exit(KILL_GRACE).await;
        Some(name.into())
    }

    fn remove_if_temporary(&self) {
        if self.state().is_ok_and(|state| state.temporary) {
            // If this fails, the next `up` removes the directory.
            drop(std::fs::remove_dir_all(&self.dir));
        }
    }

    fn pid(&self, name: &str) -> Result<Pid, Error> {
        find(&mut self.state()?, name)?.running().ok_or_else(|| Error::NotRunning { name: name.into() })
    }

    fn state(&self) -> Result<State, Error> {
        load(&self.dir)
    }

    /// Loads, edits and saves `cluster.json` while holding the lock.
    pub(crate) fn change<T>(&self, edit: impl FnOnce(&mut State) -> Result<T, Error>) -> Result<T, Error> {
        let _lock = state::lock(&self.dir).map_err(at(&self.dir))?;
        let mut state = self.state()?;
        let done = edit(&mut state)?;
        state.save(&self.dir).map_err(at(&self.dir))?;
        drop(prometheus_targets::write_targets(&self.dir, &state)); // the next change tries again
        Ok(done)
    }
}

impl Drop for Cluster {
    /// Kills the processes that this handle owns. Use [`Cluster::shutdown`] to stop them gracefully.
    fn drop(&mut self) {
        if self.lifeline.is_some() || self.launching {
            self.abandon();
            self.remove_if_temporary();
        }
    }
}

/// The FIFO's name within the directory.
const LIFELINE: &str = "lifeline";

fn load(dir: &Path) -> Result<State, Error> {
    State::load(dir).map_err(|source| match source.kind() {
        io::ErrorKind::NotFound => Error::NoCluster { dir: dir.to_owned() },
        _ => at(dir.join("cluster.json"))(source),
    })
}

/// Creates the cluster's directory. A temporary one is removed on drop unless it is kept, so a rejected launch leaves
/// nothing behind.
fn directory(wanted: Option<&Path>) -> Result<(PathBuf, Option<TempDir>), Error> {
    if let Some(dir) = wanted {
        std::fs::create_dir_all(dir).map_err(at(dir))?;
        return Ok((dir.canonicalize().map_err(at(dir))?, None));
    }
    let made = tempfile::Builder::new().prefix(state::TEMPORARY_PREFIX).tempdir();
    let made = made.map_err(at(std::env::temp_dir()))?;
    Ok((made.path().to_owned(), Some(made)))
}

fn find<'a>(state: &'a mut State, name: &str) -> Result<&'a mut Process, Error> {
    let known: Vec<String> = state.processes.iter().map(|process| process.spec.name.clone()).collect();
    let found = state.processes.iter_mut().find(|process| process.spec.name == name);
    found.ok_or_else(|| Error::Unknown { name: name.into(), known: known.join(", ") })
}
