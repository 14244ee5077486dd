//! The long-running processes of a site. As under systemd, one that exits is started again.

use std::process::{Child, Command};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use cluster::Pid;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::{self, getpgid};
use tracing::info;

use crate::site_log::Role;

const RESTART_DELAY: Duration = Duration::from_secs(1);
/// The time that a process has to act on a signal. It is far longer than a balancer's `drainGrace`.
const SIGNAL_TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(100);

/// A child that leads a process group, which is killed on drop. The successors of a balancer stay in its group, and
/// the copies of a supervisor have their own.
///
/// The child is reaped only on drop, so that no other group can get the same id.
pub(super) struct Running(Child);

impl Running {
    pub fn spawn(command: &mut Command) -> std::io::Result<Self> {
        command.spawn().map(Self)
    }

    fn group(&self) -> unistd::Pid {
        unistd::Pid::from_raw(self.0.id() as i32)
    }

    /// The processes of the group that have not exited.
    fn members(&self) -> Vec<Pid> {
        let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        let is_member = |pid: &i32| getpgid(Some(unistd::Pid::from_raw(*pid))) == Ok(self.group());
        pids.filter(is_member).filter_map(Pid::of).collect()
    }

    fn has_exited(&self) -> bool {
        Pid::of(self.group().as_raw()).is_none() && self.members().is_empty()
    }

    fn signal(&self, signal: Signal) {
        // The processes may have exited.
        let _ = killpg(self.group(), signal);
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.signal(Signal::SIGKILL);
        let members = self.members();
        drop(self.0.wait());
        // A successor is not a child, but it too must have released its ports and its disk.
        let deadline = Instant::now() + SIGNAL_TIMEOUT;
        while members.iter().any(Pid::is_running) && Instant::now() < deadline {
            std::thread::yield_now();
        }
    }
}

#[derive(Default)]
pub(super) struct Processes(Mutex<Vec<Unit>>);

struct Unit {
    role: Role,
    name: String,
    command: Command,
    running: Option<Running>,
    /// The number of faults that keep the process from running.
    stops: usize,
}

impl Unit {
    fn start(&mut self) -> anyhow::Result<()> {
        self.running = None;
        let running =
            Running::spawn(&mut self.command).with_context(|| format!("cannot start {}", self.name))?;
        self.running = Some(running);
        Ok(())
    }
}

impl Processes {
    /// Starts a process, in place of an earlier one with that name.
    pub fn add(&self, role: Role, name: String, command: Command) -> anyhow::Result<()> {
        let mut units = self.units();
        units.retain(|unit| unit.name != name);
        let mut unit = Unit { role, name, command, running: None, stops: 0 };
        unit.start()?;
        units.push(unit);
        Ok(())
    }

    /// Kills the processes of `roles`. They stay down until [`Self::start`].
    pub fn kill(&self, roles: &[Role]) {
        self.signal(roles, Signal::SIGKILL);
        for unit in self.units().iter_mut().filter(|unit| roles.contains(&unit.role)) {
            unit.stops += 1;
            unit.running = None;
        }
    }

    pub fn start(&self, roles: &[Role]) -> anyhow::Result<()> {
        for unit in self.units().iter_mut().filter(|unit| roles.contains(&unit.role)) {
            unit.stops -= 1;
            if unit.stops == 0 {
                unit.start()?;
            }
        }
        Ok(())
    }

    pub fn signal(&self, roles: &[Role], signal: Signal) {
        let units = self.units();
        for running in units.iter().filter(|it| roles.contains(&it.role)).filter_map(|it| it.running.as_ref())
        {
            running.signal(signal);
        }
    }

    /// Stops the processes of `role` gracefully, and starts the role again as soon as they have exited.
    pub async fn restart(&self, role: Role) -> anyhow::Result<()> {
        self.stop(role).await;
        self.start(&[role])
    }

    /// Stops the processes of `role` gracefully. They stay down until [`Self::start`].
    pub async fn stop(&self, role: Role) {
        // This keeps `keep_running` from starting it.
        self.units().iter_mut().filter(|unit| unit.role == role).for_each(|unit| unit.stops += 1);
        self.signal(&[role], Signal::SIGTERM);
        for pid in self.members(role) {
            // `start` kills a process that stays, and the checkers see the outage.
            pid.wait_exit(SIGNAL_TIMEOUT).await;
        }
    }

    /// Kills the processes of `roles` for good.
    pub fn remove(&self, roles: &[Role]) {
        self.signal(roles, Signal::SIGKILL);
        self.units().retain(|unit| !roles.contains(&unit.role));
    }

    /// Asks the newest process of a balancer to upgrade in place, and waits until the balancer has several processes.
    pub async fn upgrade(&self, role: Role) -> anyhow::Result<()> {
        let newest = self.members(role).into_iter().max_by_key(|pid| pid.started);
        newest.context("the balancer is not running")?.signal(Signal::SIGUSR2);
        let deadline = Instant::now() + SIGNAL_TIMEOUT;
        while self.members(role).len() < 2 {
            anyhow::ensure!(Instant::now() < deadline, "the balancer has started no new process");
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    fn members(&self, role: Role) -> Vec<Pid> {
        let units = self.units();
        units
            .iter()
            .filter(|unit| unit.role == role)
            .flat_map(|unit| &unit.running)
            .flat_map(Running::members)
            .collect()
    }

    /// Restarts the processes that exit. Returns only if that fails.
    pub async fn keep_running(&self) -> anyhow::Error {
        loop {
            tokio::time::sleep(RESTART_DELAY).await;
            for unit in self.units().iter_mut() {
                if unit.stops > 0 || !unit.running.as_ref().is_some_and(Running::has_exited) {
                    continue;
                }
                info!("{} has exited", unit.name);
                if let Err(error) = unit.start() {
                    return error;
                }
            }
        }
    }

    fn units(&self) -> MutexGuard<'_, Vec<Unit>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
