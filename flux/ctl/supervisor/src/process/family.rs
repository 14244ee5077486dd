//! The children of `registryctl`: which copy each process belongs to, and the orphans that it adopts.

use std::cell::RefCell;
use std::io;
use std::process::{Output, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::sys::prctl;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::{Pid, getpid};
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::capture::Capture;
use crate::state::inheritance::Inheritance;
use crate::system::processes::{self, Process};
use crate::system::sys;

/// The variable that marks the processes of a copy, also after they have left its process group.
pub(crate) const MARK: &str = "REGISTRYCTL_COPY";

/// The pause while the exit of a copy has not been collected, which hides the exits of orphans.
const REAP_PAUSE: Duration = Duration::from_millis(50);

/// How often `/proc` is read before a copy counts as gone. A process that forks and exits during a scan hides both itself
/// and its child from it, and a daemon does that twice.
const SCANS_MAX: usize = 3;

/// Unset if `run` is embedded in another program, whose children and signals it must leave alone.
static OWNS_PROCESS: AtomicBool = AtomicBool::new(false);

/// Lets `run` act for the whole process, as an init process does: it adopts and reaps orphans, and handles all signals.
pub fn take_over_process() {
    OWNS_PROCESS.store(true, Ordering::Relaxed);
    // Without this, only the processes that stay in a copy's process group or below it are found.
    let _ = prctl::set_child_subreaper(true);
}

/// The running copies, oldest first.
#[derive(Default)]
pub(crate) struct Family {
    copies: RefCell<Vec<Member>>,
    /// The children that belong to no copy, such as `docker pull`.
    helpers: RefCell<Vec<Pid>>,
    pub capture: Capture,
    /// Cancelled when the user no longer wants to wait for the copies' work.
    pub hurry: CancellationToken,
    /// Whether the process has got SIGINT, with which the installed unit announces a restart.
    pub is_interrupted: std::cell::Cell<bool>,
}

/// Lists a helper until it is dropped.
struct Helper<'a>(&'a Family, Option<Pid>);

impl Drop for Helper<'_> {
    fn drop(&mut self) {
        self.0.helpers.borrow_mut().retain(|pid| Some(*pid) != self.1);
    }
}

/// A copy of the program.
pub(crate) struct Member {
    /// The first process, which leads the process group.
    pub main: Pid,
    /// The helper that kills the copy if `registryctl` is killed.
    pub guard: Option<Pid>,
    /// The value of [`MARK`].
    pub mark: String,
    /// See [`Process::started`].
    pub started: u64,
}

impl Family {
    pub fn new(inheritance: Option<&Inheritance>) -> io::Result<Family> {
        // If SIGCHLD stayed ignored, as the parent may have left it, the kernel would discard exit statuses.
        drop(signal(SignalKind::child())?);
        let capture = inheritance.map_or_else(Capture::default, Capture::restore);
        Ok(Family { capture, ..Family::default() })
    }

    pub fn owns_process(&self) -> bool {
        OWNS_PROCESS.load(Ordering::Relaxed)
    }

    pub fn add(&self, copy: Member) {
        let mut copies = self.copies.borrow_mut();
        copies.push(copy);
        // A handover adds them by release.
        copies.sort_by_key(|copy| copy.started);
    }

    pub fn remove(&self, main: Pid) {
        self.copies.borrow_mut().retain(|copy| copy.main != main);
    }

    /// Runs `command` to its end, as a part of no copy. Dropping the future kills it.
    pub async fn run_helper(&self, mut command: Command, input: Stdio) -> io::Result<Output> {
        sys::isolate(&mut command, false, 0..0);
        command.stdin(input).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let child = command.spawn()?;
        let helper = Helper(self, child.id().map(|id| Pid::from_raw(id.cast_signed())));
        self.helpers.borrow_mut().extend(helper.1);
        child.wait_with_output().await
    }

    fn is_helper(&self, pid: Pid) -> bool {
        self.helpers.borrow().contains(&pid)
    }

    /// Returns the first process of each copy.
    pub fn mains(&self) -> Vec<Pid> {
        self.copies.borrow().iter().map(|copy| copy.main).collect()
    }

    /// Returns the processes of the copy that `main` leads.
    pub fn processes(&self, main: Pid) -> Vec<Process> {
        let adopts_orphans = prctl::get_child_subreaper().unwrap_or(false);
        // Every copy is scanned several times a second, so a scan must not descend into the other copies.
        let is_own_child = |pid: Pid| match self.is_spawned(pid) {
            true => pid == main,
            false => Process::read(pid).is_some_and(|orphan| self.owner(&orphan) == Some(main)),
        };
        let scan = |_| -> Vec<Process> {
            let below = adopts_orphans.then(|| processes::descendants(is_own_child)).flatten();
            let all = below.unwrap_or_else(processes::all);
            let own = all.iter().filter(|process| self.owner(process) == Some(main));
            processes::descend(&all, own, |_| false).into_iter().cloned().collect()
        };
        (0..SCANS_MAX).map(scan).find(|found| !found.is_empty()).unwrap_or_default()
    }

    /// Returns the copy that `process` belongs to, if that is evident without a look at its ancestors.
    fn owner(&self, process: &Process) -> Option<Pid> {
        let copies = self.copies.borrow();
        let ids = [process.pid, process.group, process.session];
        if let Some(copy) = copies.iter().find(|copy| ids.contains(&copy.main)) {
            return Some(copy.main);
        }
        if !self.owns_process() || process.parent != getpid() || self.is_spawned(process.pid) {
            return None;
        }
        let copy = match process.variable(MARK) {
            Some(mark) => copies.iter().find(|copy| copy.mark == mark),
            // A program that sets its process title overwrites its environment.
            None => copies.iter().rfind(|copy| (copy.started, copy.main) <= (process.started, process.pid)),
        };
        copy.map(|copy| copy.main)
    }

    /// Returns whether `pid` is a child that was started here, not adopted.
    fn is_spawned(&self, pid: Pid) -> bool {
        self.is_helper(pid)
            || self.copies.borrow().iter().any(|copy| copy.main == pid || copy.guard == Some(pid))
    }

    /// Sends `signal` to the topmost processes of each copy that handle it, and returns whether there was one. A launcher
    /// without a handler is passed over, because the signal would end it.
    pub fn forward(&self, signal: Signal) -> bool {
        let handles = |process: &Process| process.handles(signal) && !process.has_exit_trap();
        let mut is_sent = false;
        for main in self.mains() {
            let own = self.processes(main);
            let first = own.iter().filter(|process| process.pid == main);
            let reached = processes::descend(&own, first, handles);
            for process in reached.into_iter().filter(|process| handles(process)) {
                is_sent |= kill(process.pid, signal).is_ok();
            }
        }
        is_sent
    }

    /// Collects the exit statuses of adopted processes, which would otherwise stay as zombies.
    pub async fn reap_orphans(&self) {
        let Some(Ok(mut exits)) = self.owns_process().then(|| signal(SignalKind::child())) else { return };
        loop {
            match sys::exited_child() {
                Some(pid) if self.mains().contains(&pid) || self.is_helper(pid) => sleep(REAP_PAUSE).await,
                Some(pid) => _ = waitpid(pid, Some(WaitPidFlag::WNOHANG)),
                None => _ = exits.recv().await,
            }
        }
    }
}
