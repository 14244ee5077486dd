//! A direct child of this process, which this program or the one before a handover has started.

use std::io;
use std::process::ExitStatus;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process;
use tokio::signal::unix::{SignalKind, signal};

use crate::system::sys;

pub(super) enum Handle {
    Spawned(process::Child),
    /// With its status, once that has been collected.
    Adopted(Pid, Option<ExitStatus>),
}

impl Handle {
    /// It is cancel-safe, and can be called again.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        match self {
            Handle::Spawned(child) => child.wait().await,
            Handle::Adopted(_, Some(status)) => Ok(*status),
            Handle::Adopted(pid, collected) => {
                let mut exits = signal(SignalKind::child())?;
                loop {
                    if let Some(status) = sys::try_wait(*pid)? {
                        return Ok(*collected.insert(status));
                    }
                    exits.recv().await;
                }
            }
        }
    }

    /// Sends SIGKILL, unless the id may belong to another process by now.
    pub fn kill(self) {
        match self {
            Handle::Spawned(mut child) => {
                if let Ok(None) = child.try_wait() {
                    let _ = child.start_kill();
                }
            }
            Handle::Adopted(pid, None) if matches!(sys::try_wait(pid), Ok(None)) => {
                _ = kill(pid, Signal::SIGKILL)
            }
            Handle::Adopted(..) => {}
        }
    }
}
