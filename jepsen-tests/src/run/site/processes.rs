//! The long-running processes of a site. As under systemd, one that exits is started again.

use std::process::{Child, Command};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Context as _;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tracing::info;

use crate::site_log::Role;

const RESTART_DELAY: Duration = Duration::from_secs(1);

/// A child process that is killed on drop.
pub(super) struct Running(Child);

impl Running {
    pub fn spawn(command: &mut Command) -> std::io::Result<Self> {
        command.spawn().map(Self)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // The process may have exited.
        drop(self.0.kill());
        drop(self.0.wait());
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
        for Running(child) in
            units.iter().filter(|it| roles.contains(&it.role)).filter_map(|it| it.running.as_ref())
        {
            // The id is still the child's, because a child that was reaped is replaced at once.
            let _ = kill(Pid::from_raw(child.id() as i32), signal);
        }
    }

    /// Restarts the processes that exit. Returns only if that fails.
    pub async fn keep_running(&self) -> anyhow::Error {
        loop {
            tokio::time::sleep(RESTART_DELAY).await;
            for unit in self.units().iter_mut() {
                let Some(Ok(Some(status))) = unit.running.as_mut().map(|it| it.0.try_wait()) else {
                    continue;
                };
                info!(%status, "{} has exited", unit.name);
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
