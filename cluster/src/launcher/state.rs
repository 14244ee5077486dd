//! `cluster.json`, the stored state of a cluster, and the list of the user's recent clusters.
//!
//! A writer holds `cluster.lock` while it reads, acts and writes. The lock is an flock, so it is released if the holder
//! dies. The file is replaced atomically, so readers need no lock.

use std::{
    fs::File,
    io,
    net::Ipv4Addr,
    path::{Path, PathBuf},
};

use flux_input::output::Replacement;
use serde::{Deserialize, Serialize};

use crate::launcher::files::create_private_dir;
use crate::{Options, Pid, Ports, ProcessSpec};

mod successor;

const FILE: &str = "cluster.json";
const LOCK: &str = "cluster.lock";
const RECENT: &str = "clusters";
/// Length of the list of recent clusters. Older clusters can still be selected with `--dir`.
const RECENT_MAX: usize = 32;

/// The name prefix of temporary cluster directories.
pub(crate) const TEMPORARY_PREFIX: &str = "flux-cluster-";

/// The format version of `cluster.json`. Files with a newer version are rejected.
const FORMAT: u32 = 1;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct State {
    pub format: u32,
    /// Whether the directory is removed at shutdown.
    pub temporary: bool,
    /// The process that owns the cluster, or `None` if the cluster is detached.
    pub owner: Option<Pid>,
    /// The process that is launching the cluster, or `None` once the launch is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub launcher: Option<Pid>,
    pub template: Template,
    pub processes: Vec<Process>,
    /// The Prometheus that `up --prometheus` started. It is not among `processes`, because it has no [`crate::Kind`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prometheus: Option<Prometheus>,
}

/// The launch options that also apply to processes added later.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Template {
    /// Older files lack this field.
    #[serde(default = "loopback")]
    pub host: Ipv4Addr,
    pub ports: Ports,
    pub service: String,
    pub backend_args: Vec<String>,
}

fn loopback() -> Ipv4Addr {
    Ipv4Addr::LOCALHOST
}

impl From<&Options> for Template {
    fn from(options: &Options) -> Template {
        Template {
            host: options.host,
            ports: options.ports,
            service: options.service.clone(),
            backend_args: options.backend_args.clone(),
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Process {
    pub spec: ProcessSpec,
    /// The most recently started process.
    pub run: Option<Pid>,
    /// The most recent process that was stopped or killed on purpose.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dismissed: Option<Pid>,
}

impl Process {
    pub(crate) fn new(spec: ProcessSpec) -> Process {
        Process { spec, run: None, dismissed: None }
    }

    pub(crate) fn running(&self) -> Option<Pid> {
        self.run.filter(Pid::is_running)
    }

    /// Returns whether the process was started and has not been stopped on purpose since.
    pub(crate) fn is_wanted(&self) -> bool {
        self.run.is_some() && self.run != self.dismissed
    }
}

/// A Prometheus that was started for the cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Prometheus {
    pub pid: Pid,
    pub url: String,
}

impl State {
    pub(crate) fn new(
        temporary: bool,
        owner: Option<Pid>,
        template: Template,
        specs: Vec<ProcessSpec>,
    ) -> State {
        let processes = specs.into_iter().map(Process::new).collect();
        State { format: FORMAT, temporary, owner, launcher: None, template, processes, prometheus: None }
    }

    /// Reads the state of the cluster in `dir`; `NotFound` if there never was one.
    pub(crate) fn load(dir: &Path) -> io::Result<State> {
        let mut state: State = serde_json::from_slice(&std::fs::read(dir.join(FILE))?)?;
        if state.format > FORMAT {
            let newer = format!("format {} is newer than this program's {FORMAT}", state.format);
            return Err(io::Error::new(io::ErrorKind::InvalidData, newer));
        }
        state.processes.iter_mut().for_each(successor::follow);
        Ok(state)
    }

    pub(crate) fn save(&self, dir: &Path) -> io::Result<()> {
        replace(&dir.join(FILE), &serde_json::to_vec_pretty(self)?)
    }

    /// Returns whether the owner, the launcher or any process of the cluster is running.
    pub(crate) fn is_running(&self) -> bool {
        self.owner.is_some_and(|owner| owner.is_running())
            || self.launcher.is_some_and(|launcher| launcher.is_running())
            || self.processes.iter().any(|process| process.running().is_some())
            || self.running_prometheus().is_some()
    }

    pub(crate) fn running_prometheus(&self) -> Option<&Prometheus> {
        self.prometheus.as_ref().filter(|prometheus| prometheus.pid.is_running())
    }
}

/// Takes the directory's lock, which is released when the file is dropped.
pub(crate) fn lock(dir: &Path) -> io::Result<File> {
    let file = File::options().create(true).truncate(false).write(true).open(dir.join(LOCK))?;
    file.lock()?;
    Ok(file)
}

/// Replaces a file atomically, by writing a temporary file and renaming it.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    Replacement::prepare(path, 0o666)?.commit(bytes)
}

/// The clusters that the user started, most recent last. Commands consult this list if `--dir` is not given.
pub(crate) struct Recent {
    dir: PathBuf,
}

impl Recent {
    /// Opens the current user's list, under `$XDG_RUNTIME_DIR` or the temporary directory.
    pub(crate) fn of_user() -> io::Result<Recent> {
        let dir = match std::env::var_os("XDG_RUNTIME_DIR") {
            Some(dir) if Path::new(&dir).is_dir() => PathBuf::from(dir).join("flux-cluster"),
            _ => std::env::temp_dir().join(format!("flux-clusters-{}", nix::unistd::getuid())),
        };
        Recent::at(dir)
    }

    pub(crate) fn at(dir: PathBuf) -> io::Result<Recent> {
        create_private_dir(&dir)?;
        Ok(Recent { dir })
    }

    pub(crate) fn list(&self) -> Vec<PathBuf> {
        let text = std::fs::read_to_string(self.dir.join(RECENT)).unwrap_or_default();
        text.lines().map(PathBuf::from).collect()
    }

    /// Returns the directory of the most recent cluster that is running.
    pub(crate) fn running(&self) -> Option<PathBuf> {
        let runs = |dir: &PathBuf| State::load(dir).is_ok_and(|state| state.is_running());
        self.list().into_iter().rev().find(runs)
    }

    /// Makes `cluster` the most recent.
    pub(crate) fn push(&self, cluster: &Path) -> io::Result<()> {
        self.change(|list| list.push(cluster.to_owned()), cluster)
    }

    pub(crate) fn remove(&self, cluster: &Path) -> io::Result<()> {
        self.change(|_| (), cluster)
    }

    fn change(&self, edit: impl FnOnce(&mut Vec<PathBuf>), without: &Path) -> io::Result<()> {
        let _lock = lock(&self.dir)?;
        let mut list = self.list();
        list.retain(|dir| dir != without);
        edit(&mut list);
        let from = list.len().saturating_sub(RECENT_MAX);
        let lines: Vec<String> = list[from..].iter().map(|dir| dir.display().to_string()).collect();
        replace(&self.dir.join(RECENT), lines.join("\n").as_bytes())
    }

    /// Removes the temporary directories left by failed launches and killed owners, and drops missing clusters from the
    /// list.
    pub(crate) fn sweep(&self) {
        for dir in temporary_dirs(&std::env::temp_dir()).chain(self.list()) {
            match State::load(&dir) {
                Ok(state) if state.temporary && !state.is_running() => drop(std::fs::remove_dir_all(&dir)),
                Err(error) if error.kind() == io::ErrorKind::NotFound => (),
                _ => continue,
            }
            drop(self.remove(&dir));
        }
    }
}

fn temporary_dirs(within: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = std::fs::read_dir(within).into_iter().flatten().flatten();
    let ours = |name: &std::ffi::OsStr| name.as_encoded_bytes().starts_with(TEMPORARY_PREFIX.as_bytes());
    entries.filter(move |entry| ours(&entry.file_name())).map(|entry| entry.path())
}

#[cfg(test)]
mod tests;
