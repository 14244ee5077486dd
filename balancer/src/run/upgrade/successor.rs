//! The old process's handle to the new one.

use std::io::{self, Write};
use std::mem::ManuallyDrop;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::{Pid, dup};
use socket2::SockRef;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use super::protocol::{GO, OFFER_VARIABLE, Offer, Ready};
use crate::net::listeners::ListenerSockets;
use crate::run::activation;

/// The time between SIGTERM and SIGKILL for a new process that is no longer wanted. It has no requests to finish.
const STOP_GRACE: Duration = Duration::from_secs(3);

/// Maximum length of the ready message, which holds one number per listener.
const MESSAGE_BYTES_MAX: u64 = 64 * 1024;

/// How often the old process checks that the new one still runs. It polls, because Tokio's `wait` would reap the process.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A new process. Dropping the handle leaves it running.
pub struct Successor {
    pub pid: u32,
    child: Child,
    channel: UnixStream,
}

impl Successor {
    /// Starts `program` with the arguments, environment and standard streams of this process, and offers it the sockets.
    pub fn start(
        program: &Path,
        listeners: &[ListenerSockets<Arc<OwnedFd>>],
        admin: &ListenerSockets<OwnedFd>,
        needs_registry: bool,
        ticket_secrets: &[u8],
    ) -> io::Result<Successor> {
        let (channel, other_end) = UnixStream::pair()?;
        let (tickets, mut writer) = io::pipe()?;
        writer.write_all(ticket_secrets)?;
        drop(writer);
        // A duplicate stays open across `exec`. Only this thread starts processes, so no other child inherits one.
        let mut duplicates = Vec::new();
        let mut pass = |fd: BorrowedFd<'_>| {
            let duplicate = dup(fd)?;
            let number = duplicate.as_raw_fd();
            duplicates.push(duplicate);
            io::Result::Ok(number)
        };
        let offer = Offer {
            channel: pass(other_end.as_fd())?,
            admin: admin.try_map(|fd| pass(fd.as_fd()))?,
            listeners: listeners
                .iter()
                .map(|l| l.try_map(|fd| pass(fd.as_fd())))
                .collect::<io::Result<_>>()?,
            needs_registry,
            tickets: Some(pass(tickets.as_fd())?),
        };
        let (mut command, mut args) = (Command::new(program), std::env::args_os());
        command.arg0(args.next().unwrap_or_default()).args(args);
        for name in activation::VARIABLES {
            command.env_remove(name);
        }
        if flux_runtime::systemd::watchdog_interval().is_some() {
            // It names this process. Without it, the new process takes over the watchdog.
            command.env_remove("WATCHDOG_PID");
        }
        let child = command.env(OFFER_VARIABLE, serde_json::to_string(&offer)?).spawn()?;
        Ok(Successor { pid: child.id().expect("the child has not been reaped yet"), child, channel })
    }

    /// Waits up to `limit` until the process is ready. The error says why it is not.
    pub async fn ready(&mut self, limit: Duration) -> anyhow::Result<Ready> {
        let message = async {
            let mut line = String::new();
            let mut reader = BufReader::new((&mut self.channel).take(MESSAGE_BYTES_MAX));
            if let Ok(1..) = reader.read_line(&mut line).await {
                return serde_json::from_str(&line)
                    .map_err(|_| anyhow!("the new process is not a compatible balancer"));
            }
            let status = self.child.wait().await.context("cannot wait for the new process")?;
            Err(match status.code() == Some(i32::from(crate::run::EXIT_CONFIG)) {
                true => anyhow!("the new process rejected the configuration; see its message above"),
                false => anyhow!("the new process ended with {status}; see its messages above"),
            })
        };
        timeout(limit, message).await.unwrap_or_else(|_| {
            Err(anyhow!("the new process was not ready within upgradeTimeout ({limit:?}); check that it can reach the registry"))
        })
    }

    /// Tells the process to start accepting. Fails if it has exited.
    pub fn go(&self) -> io::Result<()> {
        SockRef::from(&self.channel).send(&[GO]).map(drop)
    }

    /// Returns if the process crashes. It is not reaped, so that its next parent gets the exit status.
    pub async fn crashed(self) {
        let pid = Pid::from_raw(self.pid.cast_signed());
        drop(self.channel);
        // Tokio would reap a dropped child.
        let mut child = ManuallyDrop::new(self.child);
        loop {
            match waitid(Id::Pid(pid), WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT) {
                Ok(WaitStatus::StillAlive) => sleep(EXIT_POLL_INTERVAL).await,
                // It was stopped, or has handed over to a third process.
                Ok(WaitStatus::Exited(_, 0)) | Err(_) => break,
                Ok(_) => return,
            }
        }
        let _ = child.wait().await;
        std::future::pending().await
    }

    /// Stops the process, which must not have been told to start accepting.
    pub async fn stop(&mut self) {
        for signal in [Signal::SIGTERM, Signal::SIGKILL] {
            // There is no id once the process has been reaped.
            let Some(pid) = self.child.id() else { return };
            let _ = kill(Pid::from_raw(pid.cast_signed()), signal);
            let _ = timeout(STOP_GRACE, self.child.wait()).await;
        }
    }
}
