//! Spawning processes, signalling them and waiting for them to exit.
//!
//! The kernel reuses the pid of a process that has exited. [`Pid`] therefore includes the start time, and a signal is
//! sent only if the start time still matches.

use std::{
    fs::{File, OpenOptions},
    io,
    os::unix::fs::OpenOptionsExt,
    path::Path,
    process::{ExitStatus, Stdio},
    sync::Arc,
    time::{Duration, Instant},
};

use nix::{
    fcntl::{FcntlArg, OFlag, fcntl},
    sched::{CloneFlags, setns},
    sys::signal::{Signal, kill},
    sys::stat::Mode,
    unistd,
};
use serde::{Deserialize, Serialize};
use tokio::{
    process::{Child, Command},
    runtime::Handle,
    sync::SetOnce,
};

use crate::launcher::{
    security::CLIENT_VARIABLES,
    spec::{Kind, ProcessSpec},
};

mod wake;

#[cfg(test)]
mod tests;

/// Interval between checks of a process's state.
const POLL: Duration = Duration::from_millis(10);
/// The directory in which `ip netns` keeps named network namespaces.
pub const NAMESPACES: &str = "/run/netns";

/// Set for a child whose stdin is the lifeline, a FIFO that the owner holds open. The child exits at end of file.
pub(crate) const LIFELINE_ENV: &str = "CLUSTER_LIFELINE";
/// Set for a child that must start a new session, so that closing the terminal does not stop it.
pub(crate) const DETACHED_ENV: &str = "CLUSTER_DETACHED";

/// The file in a balancer's directory that names its current process, which changes with an upgrade.
pub(crate) const BALANCER_PID_FILE: &str = "balancer.pid";

/// A pid and a start time, which together identify a process even after its pid has been reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Pid {
    /// The process id.
    pub pid: i32,
    /// The start time, in clock ticks since boot.
    pub started: u64,
}

impl Pid {
    /// Returns the running process with this pid, if there is one.
    pub fn of(pid: i32) -> Option<Pid> {
        let stat = read_stat(pid)?;
        stat.is_alive().then_some(Pid { pid, started: stat.started })
    }

    /// Returns the calling process.
    pub fn me() -> Pid {
        let pid = i32::try_from(std::process::id()).expect("Linux pids are below 2^22");
        Pid::of(pid).unwrap_or(Pid { pid, started: 0 })
    }

    /// Returns whether the process is running or paused. A zombie counts as exited.
    pub fn is_running(&self) -> bool {
        read_stat(self.pid).is_some_and(|stat| stat.is_alive() && stat.started == self.started)
    }

    /// Sends `signal` if the process is still running. Returns whether the signal was sent.
    #[doc(hidden)]
    pub fn signal(&self, signal: Signal) -> bool {
        self.is_running() && kill(unistd::Pid::from_raw(self.pid), signal).is_ok()
    }

    /// Sends SIGTERM, then SIGCONT, because a paused process cannot handle SIGTERM.
    pub(crate) fn terminate(&self) -> bool {
        let sent = self.signal(Signal::SIGTERM);
        self.signal(Signal::SIGCONT);
        sent
    }

    /// Sends SIGSTOP and waits until all threads have stopped. A thread that is blocked in the kernel, for example on a
    /// hung disk, may take longer than `within`, but it stops before it runs any more user code.
    pub(crate) async fn pause(&self, within: Duration) {
        self.signal(Signal::SIGSTOP);
        poll_until(|| self.is_paused() || !self.is_running(), within).await;
    }

    /// Returns whether all threads have stopped.
    fn is_paused(&self) -> bool {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.pid)).into_iter().flatten().flatten();
        let mut states = threads.filter_map(|thread| read_stat(thread.file_name().to_str()?.parse().ok()?));
        states.all(|stat| stat.state == 'T')
    }

    /// Waits for the process to exit. Returns false if it is still running after `within`.
    #[doc(hidden)]
    pub async fn wait_exit(&self, within: Duration) -> bool {
        poll_until(|| !self.is_running(), within).await
    }

    /// The blocking form of [`Pid::wait_exit`], for use in `drop`.
    #[expect(
        clippy::disallowed_methods,
        reason = "this polling loop has a deadline and runs outside the async runtime"
    )]
    pub(crate) fn wait_exit_blocking(&self, within: Duration) -> bool {
        let deadline = Instant::now() + within;
        while self.is_running() && Instant::now() < deadline {
            std::thread::sleep(POLL);
        }
        !self.is_running()
    }
}

/// Polls `condition`, because `/proc` has no change notifications. Returns false if it is still false after `within`.
async fn poll_until(condition: impl Fn() -> bool, within: Duration) -> bool {
    let deadline = Instant::now() + within;
    while !condition() {
        if Instant::now() >= deadline {
            return false;
        }
        tokio::time::sleep(POLL).await;
    }
    true
}

/// Fields 3, 20 and 22 of `/proc/PID/stat`; see proc(5).
#[derive(Debug, PartialEq, Eq)]
struct Stat {
    state: char,
    threads: u32,
    started: u64,
}

impl Stat {
    /// A zombie keeps its files, including its ports, open until its last thread has exited.
    fn is_alive(&self) -> bool {
        !matches!(self.state, 'Z' | 'X' | 'x') || self.threads > 1
    }
}

fn read_stat(pid: i32) -> Option<Stat> {
    parse_stat(&std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
}

/// The second field is the program's name in parentheses, and may itself contain spaces and parentheses.
fn parse_stat(stat: &str) -> Option<Stat> {
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    let state = fields.next()?.chars().next()?;
    let threads = fields.nth(16)?.parse().ok()?;
    Some(Stat { state, threads, started: fields.nth(1)?.parse().ok()? })
}

/// The exit status of a child process, set when the child is reaped.
#[derive(Clone, Debug, Default)]
pub struct Exit(Arc<SetOnce<ExitStatus>>);

impl Exit {
    /// Returns the exit status, or `None` if the process has not been reaped yet.
    pub fn status(&self) -> Option<ExitStatus> {
        self.0.get().copied()
    }

    /// Waits for the exit status. Returns `None` after `within`.
    pub(crate) async fn status_within(&self, within: Duration) -> Option<ExitStatus> {
        tokio::time::timeout(within, self.0.wait()).await.ok().copied()
    }
}

/// How the lifetime of a child is tied to its owner.
pub(crate) enum Supervision<'a> {
    /// The child's stdin is the FIFO at this path, which the owner holds open. When the owner dies for any reason, the
    /// child reads end of file and exits. A paused child is resumed first.
    Lifeline(&'a Path),
    /// The child runs until it is stopped.
    None,
}

/// Starts `spec` and appends its output to `log`. Must be called within a Tokio runtime, which reaps the child.
pub(crate) fn spawn(
    spec: &ProcessSpec,
    log: &Path,
    supervision: &Supervision<'_>,
) -> io::Result<(Pid, Exit)> {
    std::fs::create_dir_all(&spec.dir)?;
    let output = OpenOptions::new().create(true).append(true).open(log)?;
    let (program, args) = spec.argv.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut command = Command::new(program);
    if matches!(spec.kind, Kind::Balancer { .. }) {
        command.env("BALANCER_PID_FILE", BALANCER_PID_FILE);
    }
    for name in CLIENT_VARIABLES {
        command.env_remove(name);
    }
    command.args(args).envs(&spec.env).current_dir(&spec.dir);
    command.stdout(output.try_clone()?).stderr(output);
    let held = match supervision {
        Supervision::Lifeline(fifo) => Some(open_lifeline(fifo)?),
        Supervision::None => None,
    };
    match &held {
        // Use a new process group, so that Ctrl-C reaches only the owner, which then stops the children in order.
        Some(held) => {
            let stdin = held.try_clone()?;
            command.process_group(0).stdin(stdin).env(LIFELINE_ENV, "1").env_remove(DETACHED_ENV)
        }
        None => command.stdin(Stdio::null()).env(DETACHED_ENV, "1").env_remove(LIFELINE_ENV),
    };
    let mut child = match &spec.netns {
        Some(netns) => spawn_in(netns, &mut command)?,
        None => command.spawn()?,
    };
    let pid = child.id().and_then(|pid| i32::try_from(pid).ok()).expect("the child has not been reaped yet");
    // A child that has already exited is a zombie until the task below reaps it, so its start time is still readable.
    let started = read_stat(pid).map_or(0, |stat| stat.started);
    if let Some(held) = held {
        // If this fails, the child still exits with its owner unless it is paused at that time.
        drop(wake::resume_on_close(&held, pid));
    }
    let exit = Exit::default();
    let noted = exit.clone();
    tokio::spawn(async move {
        if let Ok(status) = child.wait().await {
            let _ = noted.0.set(status); // only this task sets the status
        }
    });
    Ok((Pid { pid, started }, exit))
}

/// Runs `task` on a new thread in the network namespace `netns`, as named by `ip netns`. The sockets, threads and
/// processes that `task` creates belong to that namespace.
pub fn in_netns<T: Send>(netns: &str, task: impl FnOnce() -> T + Send) -> io::Result<T> {
    let namespace = File::open(Path::new(NAMESPACES).join(netns))?;
    let within = || -> io::Result<T> {
        setns(&namespace, CloneFlags::CLONE_NEWNET)?;
        Ok(task())
    };
    let done = std::thread::scope(|scope| scope.spawn(within).join());
    done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Starts `command` in the network namespace `netns`.
///
/// # Why not `ip netns exec`
/// It gives the process a copy of the mount namespace, in which a disk stays mounted after it is unmounted on the host.
fn spawn_in(netns: &str, command: &mut Command) -> io::Result<Child> {
    let runtime = Handle::current();
    in_netns(netns, || {
        let _context = runtime.enter();
        command.spawn()
    })?
}

/// Creates the FIFO and opens it for reading and writing. Readers see no end of file while the returned file is open.
pub(crate) fn lifeline(fifo: &Path) -> io::Result<File> {
    match std::fs::remove_file(fifo) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => unistd::mkfifo(fifo, Mode::from_bits_truncate(0o600))?,
    }
    OpenOptions::new().read(true).write(true).open(fifo)
}

/// Opens the read end for a child. The open does not block, because the owner may just have died; reads do.
fn open_lifeline(fifo: &Path) -> io::Result<File> {
    let file = OpenOptions::new().read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(fifo)?;
    fcntl(&file, FcntlArg::F_SETFL(OFlag::empty()))?;
    Ok(file)
}

/// Makes the closing of the lifeline resume this process while the returned file is open. [`spawn`] arranges that only for
/// the process that it starts, and not for the successor of an upgraded balancer.
pub(crate) fn resume_with_lifeline() -> io::Result<File> {
    let lifeline = open_lifeline(Path::new("/proc/self/fd/0"))?;
    wake::resume_on_close(&lifeline, Pid::me().pid)?;
    Ok(lifeline)
}
