//! Processes as the kernel sees them: spawning one from its data, signalling it, waiting for its end.
//!
//! A pid alone says nothing after its process has gone: the kernel gives it to the next one. [`Pid`] carries the
//! moment the process began, and nothing is signalled whose beginning differs.

use std::{
    fs::{File, OpenOptions},
    io,
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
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

use crate::spec::ProcessSpec;

mod wake;

#[cfg(test)]
mod tests;

/// How often the end of a process is looked for.
const POLL: Duration = Duration::from_millis(10);
/// Where `ip netns` keeps network namespaces by their names.
pub const NAMESPACES: &str = "/run/netns";

/// Tells a role that its standard input is the owner's lifeline: when it ends, so does the role.
pub(crate) const LIFELINE_ENV: &str = "CLUSTER_LIFELINE";
/// Tells a role to leave its session, so that closing the terminal does not end it.
pub(crate) const DETACHED_ENV: &str = "CLUSTER_DETACHED";

/// A process that cannot be mistaken for a later one with the same number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Pid {
    /// Its number.
    pub pid: i32,
    /// When it began, in clock ticks since the machine booted.
    pub started: u64,
}

impl Pid {
    /// The process that has this number now, if any.
    pub fn of(pid: i32) -> Option<Pid> {
        let stat = read_stat(pid)?;
        stat.is_alive().then_some(Pid { pid, started: stat.started })
    }

    /// The calling process.
    pub fn me() -> Pid {
        let pid = i32::try_from(std::process::id()).expect("Linux pids are below 2^22");
        Pid::of(pid).unwrap_or(Pid { pid, started: 0 })
    }

    /// Whether it still runs, or is paused. A zombie does not run: it only waits to be noticed.
    pub fn is_running(&self) -> bool {
        read_stat(self.pid).is_some_and(|stat| stat.is_alive() && stat.started == self.started)
    }

    /// Sends `signal` if it still runs; says whether it did.
    #[doc(hidden)]
    pub fn signal(&self, signal: Signal) -> bool {
        self.is_running() && kill(unistd::Pid::from_raw(self.pid), signal).is_ok()
    }

    /// SIGTERM, and SIGCONT for one that is paused: it could not hear the first without.
    pub(crate) fn terminate(&self) -> bool {
        let told = self.signal(Signal::SIGTERM);
        self.signal(Signal::SIGCONT);
        told
    }

    /// SIGSTOP, then waits until all its threads stand still. One that the kernel holds, for a disk that hangs say, may go on
    /// for longer than `within`, but stops before it does anything else.
    pub(crate) async fn pause(&self, within: Duration) {
        self.signal(Signal::SIGSTOP);
        becomes(|| self.is_paused() || !self.is_running(), within).await;
    }

    /// Whether each of its threads has stopped.
    fn is_paused(&self) -> bool {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.pid)).into_iter().flatten().flatten();
        let mut states = threads.filter_map(|thread| read_stat(thread.file_name().to_str()?.parse().ok()?));
        states.all(|stat| stat.state == 'T')
    }

    /// Waits until it has gone; false if it still runs after `within`.
    #[doc(hidden)]
    pub async fn gone(&self, within: Duration) -> bool {
        becomes(|| !self.is_running(), within).await
    }

    /// [`Pid::gone`] where there is no runtime: in `drop`.
    #[expect(clippy::disallowed_methods, reason = "a poll with a deadline, outside any runtime")]
    pub(crate) fn gone_blocking(&self, within: Duration) -> bool {
        let deadline = Instant::now() + within;
        while self.is_running() && Instant::now() < deadline {
            std::thread::sleep(POLL);
        }
        !self.is_running()
    }
}

/// Waits until that is so; false if it is not after `within`. `/proc` tells nobody when it changes.
async fn becomes(is_so: impl Fn() -> bool, within: Duration) -> bool {
    let deadline = Instant::now() + within;
    while !is_so() {
        if Instant::now() >= deadline {
            return false;
        }
        tokio::time::sleep(POLL).await;
    }
    true
}

/// What `/proc/PID/stat` says: fields 3, 20 and 22 of proc(5).
#[derive(Debug, PartialEq, Eq)]
struct Stat {
    state: char,
    threads: u32,
    started: u64,
}

impl Stat {
    /// A zombie has still its files, and so its ports, while another of its threads is about to end.
    fn is_alive(&self) -> bool {
        !matches!(self.state, 'Z' | 'X' | 'x') || self.threads > 1
    }
}

fn read_stat(pid: i32) -> Option<Stat> {
    parse_stat(&std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
}

/// The second field is the program's name in parentheses and may itself hold blanks and parentheses.
fn parse_stat(stat: &str) -> Option<Stat> {
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    let state = fields.next()?.chars().next()?;
    let threads = fields.nth(16)?.parse().ok()?;
    Some(Stat { state, threads, started: fields.nth(1)?.parse().ok()? })
}

/// How a process ended, as far as its parent knows.
#[derive(Clone, Debug, Default)]
pub struct Exit(Arc<SetOnce<ExitStatus>>);

impl Exit {
    /// Its exit status, once it has ended.
    pub fn status(&self) -> Option<ExitStatus> {
        self.0.get().copied()
    }

    /// Its exit status; `None` if it does not come in time.
    pub(crate) async fn status_within(&self, within: Duration) -> Option<ExitStatus> {
        tokio::time::timeout(within, self.0.wait()).await.ok().copied()
    }
}

/// What keeps a process alive.
pub(crate) enum Leash<'a> {
    /// The FIFO at this path, held open by the owner: when the owner dies, however it dies, the process reads the end
    /// of its standard input and exits. One that is paused is woken for that.
    Lifeline(&'a Path),
    /// Nothing: it runs until it is stopped.
    None,
}

/// Starts `spec`; its output is appended to `log`. Must be called within a runtime, which reaps the child.
pub(crate) fn spawn(spec: &ProcessSpec, log: &Path, leash: &Leash<'_>) -> io::Result<(Pid, Exit)> {
    std::fs::create_dir_all(&spec.dir)?;
    let output = OpenOptions::new().create(true).append(true).open(log)?;
    let (program, args) = spec.argv.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut command = Command::new(program);
    command.args(args).envs(&spec.env).current_dir(&spec.dir);
    command.stdout(output.try_clone()?).stderr(output);
    let held = match leash {
        Leash::Lifeline(fifo) => Some(hold(fifo)?),
        Leash::None => None,
    };
    match &held {
        // Its own group: Ctrl-C on the terminal reaches the owner alone, who stops the others in order.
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
    let pid = child.id().and_then(|pid| i32::try_from(pid).ok()).expect("not yet reaped");
    // A child that ended at once is a zombie until the task below reaps it, so its start time can still be read.
    let started = read_stat(pid).map_or(0, |stat| stat.started);
    if let Some(held) = held {
        // Without, it ends with its owner all the same, unless it is paused then.
        drop(wake::when_it_ends(&held, pid));
    }
    let exit = Exit::default();
    let noted = exit.clone();
    tokio::spawn(async move {
        if let Ok(status) = child.wait().await {
            let _ = noted.0.set(status); // nobody else sets it
        }
    });
    Ok((Pid { pid, started }, exit))
}

/// Runs `task` on a new thread in the network namespace `netns`, one of `ip netns`: its sockets are that one's, and so are
/// those of all threads and processes that it starts.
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
/// It gives the process a copy of all mounts. A disk would stay mounted in there when everybody else has unmounted it.
fn spawn_in(netns: &str, command: &mut Command) -> io::Result<Child> {
    let runtime = Handle::current();
    in_netns(netns, || {
        let _reaps_it = runtime.enter();
        command.spawn()
    })?
}

/// Makes the FIFO and opens both its ends: as long as the returned file is open, readers see no end.
pub(crate) fn lifeline(fifo: &Path) -> io::Result<File> {
    match std::fs::remove_file(fifo) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => unistd::mkfifo(fifo, Mode::from_bits_truncate(0o600))?,
    }
    OpenOptions::new().read(true).write(true).open(fifo)
}

/// The reading end for a child. Opened without blocking (the owner may just have died), read with.
fn hold(fifo: &Path) -> io::Result<File> {
    let file = OpenOptions::new().read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(fifo)?;
    fcntl(&file, FcntlArg::F_SETFL(OFlag::empty()))?;
    Ok(file)
}

/// Creates a directory that only this user may enter.
pub(crate) fn create_private_dir(dir: &Path) -> io::Result<()> {
    std::fs::create_dir_all(dir)?;
    std::fs::set_permissions(dir, std::fs::Permissions::from_mode(0o700))
}
