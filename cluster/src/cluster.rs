//! The handle on a cluster's directory: own or open it, act on its processes, wait, end.
//!
//! The directory is the truth, not this value: every call reads `cluster.json`, so several programs may act on one
//! cluster at once. What the handle has for itself is ownership: who launches, and afterwards who launched not
//! detached and so holds the write end of the lifeline, kills everything when it is dropped.
//!
//! ```text
//! DIR/cluster.json, cluster.lock    who runs
//! DIR/lifeline                      FIFO; its end is the order to exit
//! DIR/node-1/                       working directory of a process, with all it stores
//! DIR/node-1.log                    its output, across its runs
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

use crate::{
    Error, Exit, Kind, Lifetime, Options, Pid, ProcessSpec, Role, Status,
    error::at,
    partition_proxy,
    process::{self, Leash},
    state::{self, Process, State},
    status,
};

mod ready;

#[cfg(test)]
mod tests;

/// How long a process may take to stop after SIGTERM; then it is killed. Longer than any of ours: a node may take 20 s.
const STOP_GRACE: Duration = Duration::from_secs(25);
/// How long the kernel may take to end a killed process, and whoever started it to hear of that.
const KILL_GRACE: Duration = Duration::from_secs(5);
/// A process stops as soon as it is run; one whose disk hangs may not before that answers.
const PAUSE_GRACE: Duration = Duration::from_secs(1);

/// A cluster, by its directory. Every method acts on the processes as they are now, whoever started them.
#[derive(Debug)]
pub struct Cluster {
    dir: PathBuf,
    /// The write end of the lifeline, if the processes are ours.
    lifeline: Option<File>,
    /// Not all of it is up yet: until then even detached processes are ours.
    launching: bool,
    exits: Mutex<HashMap<Pid, Exit>>,
    ready_within: Duration,
    progress: fn(&str),
}

impl Cluster {
    /// The cluster in `dir`, launched by somebody else.
    pub fn open(dir: &Path) -> Result<Cluster, Error> {
        let dir = dir.canonicalize().map_err(|_| Error::NoCluster { dir: dir.to_owned() })?;
        load(&dir)?;
        let Options { ready_within, progress, .. } = Options::default();
        Ok(Cluster { dir, lifeline: None, launching: false, exits: Mutex::default(), ready_within, progress })
    }

    /// Where everything lies.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Everything needed to start each process again.
    pub fn specs(&self) -> Result<Vec<ProcessSpec>, Error> {
        Ok(self.state()?.processes.into_iter().map(|process| process.spec).collect())
    }

    /// One of [`Cluster::specs`].
    pub fn spec(&self, name: &str) -> Result<ProcessSpec, Error> {
        Ok(find(&mut self.state()?, name)?.spec.clone())
    }

    /// From now on `spec.name` is started like this. It must not run. If nobody has that name, the cluster has one process
    /// more.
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

    /// How `name` ended, if it has and was started through this value.
    pub async fn exit_status(&self, name: &str) -> Result<Option<ExitStatus>, Error> {
        let last = find(&mut self.state()?, name)?.run.filter(|pid| !pid.is_running());
        let exit = last.and_then(|pid| self.exits().get(&pid).cloned());
        let Some(exit) = exit else { return Ok(None) };
        Ok(exit.status_within(KILL_GRACE).await)
    }

    /// Names and processes; `None` for one that does not run.
    pub fn running(&self) -> Result<Vec<(String, Option<Pid>)>, Error> {
        let named = |process: Process| (process.spec.name.clone(), process.running());
        Ok(self.state()?.processes.into_iter().map(named).collect())
    }

    /// Who owns the processes, if anybody does and still runs.
    pub fn owner(&self) -> Result<Option<Pid>, Error> {
        Ok(self.state()?.owner.filter(Pid::is_running))
    }

    /// Where the output of `name` goes.
    pub fn logs(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.log"))
    }

    /// What runs and what it says of itself. Takes up to two seconds when somebody does not answer.
    pub async fn status(&self) -> Result<Status, Error> {
        Ok(status::gather(&self.state()?).await)
    }

    /// The node that leads: of those that say so, the one with the highest term.
    pub async fn leader(&self) -> Result<Option<String>, Error> {
        let state = self.state()?;
        let asked = state.processes.iter().filter_map(|process| match &process.spec.kind {
            Kind::Node { rest, .. } if process.running().is_some() => Some((&process.spec.name, rest)),
            _ => None,
        });
        let says =
            join_all(asked.map(async |(name, rest)| Some((status::ask_node(rest).await?, name.clone()))))
                .await;
        let leads = says.into_iter().flatten().filter(|(says, _)| says.role == Role::Leader);
        Ok(leads.max_by_key(|(says, _)| says.term).map(|(_, name)| name))
    }

    /// Starts `name`, which must not run. Returns at once; see [`Cluster::wait_ready_of`].
    pub async fn start(&self, name: &str) -> Result<(), Error> {
        let mut started = None;
        let noted = self.change(|state| {
            let fifo = self.dir.join(LIFELINE);
            let leash = match state.owner {
                None => Leash::None,
                Some(owner) if owner.is_running() => Leash::Lifeline(&fifo),
                Some(_) => return Err(Error::OwnerGone { dir: self.dir.clone() }),
            };
            let process = find(state, name)?;
            if let Some(pid) = process.running() {
                return Err(Error::Running { name: name.into(), pid: pid.pid });
            }
            let (pid, exit) = process::spawn(&process.spec, &self.logs(name), &leash)
                .map_err(|source| Error::Spawn { name: name.into(), source })?;
            process.run = Some(pid);
            started = Some(pid);
            self.exits().insert(pid, exit);
            Ok(())
        });
        if let (Err(_), Some(pid)) = (&noted, started) {
            // The disk is full, say. Nobody would know of it, and so nobody could end it.
            pid.signal(Signal::SIGKILL);
            pid.gone_blocking(KILL_GRACE);
        }
        noted
    }

    /// SIGTERM, then waits until it has gone. One that does not stop within 25 s is killed, and that is an error.
    pub async fn stop(&self, name: &str) -> Result<(), Error> {
        let pid = self.pid(name)?;
        pid.terminate();
        self.dismiss(&[(name, pid)]);
        if pid.gone(STOP_GRACE).await {
            return Ok(());
        }
        self.kill(name).await?;
        Err(Error::Stubborn { name: name.into(), within: STOP_GRACE, log: self.logs(name) })
    }

    /// SIGKILL, then waits until it has gone.
    pub async fn kill(&self, name: &str) -> Result<(), Error> {
        let pid = self.pid(name)?;
        pid.signal(Signal::SIGKILL);
        self.dismiss(&[(name, pid)]);
        if pid.gone(KILL_GRACE).await {
            Ok(())
        } else {
            Err(Error::Unkillable { name: name.into(), pid: pid.pid })
        }
    }

    /// SIGSTOP: it keeps its connections and answers nothing.
    pub async fn pause(&self, name: &str) -> Result<(), Error> {
        self.pid(name)?.pause(PAUSE_GRACE).await;
        Ok(())
    }

    /// SIGCONT after [`Cluster::pause`].
    pub async fn resume(&self, name: &str) -> Result<(), Error> {
        self.pid(name)?.signal(Signal::SIGCONT);
        Ok(())
    }

    /// Cuts `nodes` off from all other nodes, and nobody else: whatever was cut before is whole again. Clients and balancers reach
    /// everybody. Only for clusters that were launched with wires ([`Options::wires`]).
    pub fn partition(&self, nodes: &[String]) -> Result<(), Error> {
        let mut state = self.state()?;
        let mut ids = BTreeSet::new();
        for name in nodes {
            match find(&mut state, name)?.spec.kind {
                Kind::Node { id, .. } => ids.insert(id),
                _ => return Err(Error::NotANode { name: name.clone() }),
            };
        }
        if !state.processes.iter().any(|process| process.spec.env.contains_key(partition_proxy::CUTS_ENV)) {
            return Err(Error::NoWires);
        }
        partition_proxy::cut(&self.dir, &ids).map_err(at(self.dir.join(partition_proxy::CUTS)))
    }

    /// Ends everything in order: balancers, backends, nodes; whoever does not stop is killed. A temporary directory goes.
    pub async fn shutdown(mut self) -> Result<(), Error> {
        self.stop_all().await?;
        self.disown()?;
        self.remove_if_temporary();
        Ok(())
    }

    /// Stops everybody, in the order of [`Cluster::shutdown`]. Gives the names of those who did not stop and were killed.
    pub async fn stop_all(&self) -> Result<Vec<String>, Error> {
        let mut killed = Vec::new();
        let processes = self.state()?.processes;
        let ranks: BTreeSet<u8> = processes.iter().map(|process| process.spec.kind.stop_rank()).collect();
        for rank in ranks {
            let of_rank = processes.iter().filter(|process| process.spec.kind.stop_rank() == rank);
            let pids: Vec<(&str, Pid)> = of_rank
                .filter_map(|process| Some((process.spec.name.as_str(), process.running()?)))
                .collect();
            for (_, pid) in &pids {
                pid.terminate();
            }
            self.dismiss(&pids);
            let ends = pids.iter().map(|(name, pid)| self.gone_or_killed(name, *pid));
            killed.extend(join_all(ends).await.into_iter().flatten());
        }
        Ok(killed)
    }

    /// Ends a cluster that somebody else may own: its owner is told and does it; without an owner, or if that one does
    /// not manage, the caller does.
    pub async fn down(self) -> Result<(), Error> {
        if let Some(owner) = self.owner()?.filter(|owner| *owner != Pid::me()) {
            owner.terminate();
            if owner.gone(4 * STOP_GRACE).await && !self.dir.join("cluster.json").exists() {
                return Ok(());
            }
            owner.signal(Signal::SIGKILL);
        }
        self.shutdown().await
    }

    /// Makes the directory the caller's, unless its cluster runs, with the processes that `plan` has for it and for what it
    /// held before. It looks and writes under one lock: of two that launch in one directory, one is refused.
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

    /// Ends the launch: from now on detached processes are nobody's.
    pub(crate) fn launched(mut self) -> Result<Cluster, Error> {
        self.change(|state| {
            state.launcher = None;
            Ok(())
        })?;
        self.launching = false;
        Ok(self)
    }

    /// Kills everybody. The directory stays, with all logs.
    pub(crate) fn abandon(&mut self) {
        let processes = self.state().map(|state| state.processes).unwrap_or_default();
        let pids: Vec<Pid> = processes.iter().filter_map(Process::running).collect();
        for pid in &pids {
            pid.signal(Signal::SIGKILL);
        }
        for pid in &pids {
            pid.gone_blocking(KILL_GRACE);
        }
        drop(self.disown()); // they are dead already, so nobody is misled if this cannot be noted
    }

    /// Nobody has it any more: it can be launched anew, also by this process.
    fn disown(&mut self) -> Result<(), Error> {
        (self.lifeline, self.launching) = (None, false);
        self.change(|state| {
            (state.owner, state.launcher) = (None, None);
            Ok(())
        })
    }

    /// Notes that these runs, each with its name, were told to end: so [`Cluster::wait_ready`] does not wait for them.
    fn dismiss(&self, runs: &[(&str, Pid)]) {
        let noted = self.change(|state| {
            for (name, pid) in runs {
                find(state, name)?.dismissed = Some(*pid);
            }
            Ok(())
        });
        drop(noted); // they end all the same
    }

    fn exits(&self) -> MutexGuard<'_, HashMap<Pid, Exit>> {
        self.exits.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Its name, if it had to be killed.
    async fn gone_or_killed(&self, name: &str, pid: Pid) -> Option<String> {
        if pid.gone(STOP_GRACE).await {
            return None;
        }
        (self.progress)(&format!("{name} did not stop within {STOP_GRACE:?} and is killed"));
        pid.signal(Signal::SIGKILL);
        pid.gone(KILL_GRACE).await;
        Some(name.into())
    }

    fn remove_if_temporary(&self) {
        if self.state().is_ok_and(|state| state.temporary) {
            // Nothing is lost if it stays: the next `up` sweeps.
            drop(std::fs::remove_dir_all(&self.dir));
        }
    }

    fn pid(&self, name: &str) -> Result<Pid, Error> {
        find(&mut self.state()?, name)?.running().ok_or_else(|| Error::NotRunning { name: name.into() })
    }

    fn state(&self) -> Result<State, Error> {
        load(&self.dir)
    }

    /// One change of what the directory remembers, under its lock.
    pub(crate) fn change<T>(&self, edit: impl FnOnce(&mut State) -> Result<T, Error>) -> Result<T, Error> {
        let _lock = state::lock(&self.dir).map_err(at(&self.dir))?;
        let mut state = self.state()?;
        let done = edit(&mut state)?;
        state.save(&self.dir).map_err(at(&self.dir))?;
        Ok(done)
    }
}

impl Drop for Cluster {
    /// Kills what it owns. [`Cluster::shutdown`] is the orderly way.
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

/// A directory for a cluster. A temporary one vanishes unless it is kept: a refused launch leaves nothing.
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
