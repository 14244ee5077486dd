//! Replaces the running balancer with a new process on SIGUSR2, without closing its listening sockets.
//!
//! ```text
//! old: start the new process ──────────── wait ─────────────▶ update the pid file ─▶ stop accepting, drain
//!        │ sockets                                   ▲ ready     │ go
//! new:   └▶ load the configuration, get a catalog ───┘           └▶ accept
//! ```
//!
//! The new process accepts nothing before "go", so it can fail or be stopped until then without losing a request.

use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::{error, info, warn};

use self::successor::Successor;
use super::inherited;
use super::listeners::ReloadGate;
use super::pid_file::PidFile;
use crate::admin::Admin;
use crate::control::SaveRequests;
use crate::net::listeners::{ListenerSockets, Listeners};

mod predecessor;
mod protocol;
mod successor;

pub use predecessor::{Predecessor, Sockets, inherit};

/// Installs the SIGUSR2 handler. Until then, that signal ends the process.
pub fn requests() -> io::Result<Signal> {
    signal(SignalKind::user_defined2())
}

/// The inputs of an [`Upgrader`].
pub struct Parts {
    /// See [`requests`].
    pub requests: Signal,
    pub listeners: Arc<Listeners>,
    /// A duplicate of the admin socket.
    pub admin_socket: ListenerSockets<OwnedFd>,
    pub admin: Arc<Admin>,
    pub reloads: Arc<ReloadGate>,
    pub saves: SaveRequests,
    pub pid_file: Option<PidFile>,
    /// How long the new process may take to become ready.
    pub timeout: Duration,
    /// The process that this one replaces, if any.
    pub predecessor: Option<Predecessor>,
}

/// Performs this process's part in upgrades: first as the new process, if it is one, and then as the old one.
pub struct Upgrader {
    parts: Parts,
    program: PathBuf,
    /// The new process of an upgrade in progress.
    successor: Option<Successor>,
    /// The new process, once it has taken over.
    serving: Option<Successor>,
}

impl Upgrader {
    pub fn new(parts: Parts) -> Upgrader {
        Upgrader { parts, program: inherited::program(), successor: None, serving: None }
    }

    /// Returns once a new process has taken over. Fails if this process was started to take over and cannot. If the
    /// future is dropped, call [`Upgrader::cancel`].
    pub async fn run(&mut self) -> anyhow::Result<()> {
        let Parts { requests, listeners, admin, reloads, predecessor, .. } = &mut self.parts;
        if let Some(old) = predecessor {
            ignoring(requests, old.wait_until_ready(admin)).await?;
            // The old process now publishes this pid, so a request that arrives from here on is for the next upgrade.
            old.take_over(listeners).await?;
            *predecessor = None;
            admin.open.cancel();
            info!("took over from the previous process");
            reloads.resume(&admin.reloader);
        }
        loop {
            self.parts.requests.recv().await;
            self.parts.reloads.pause();
            match self.hand_over().await {
                Ok(()) => return Ok(()),
                Err(cause) => {
                    self.stop_successor().await;
                    self.parts.reloads.resume(&self.parts.admin.reloader);
                    error!("the upgrade failed, and this process keeps serving: {cause:#}");
                }
            }
        }
    }

    /// Whether this process was started for an upgrade, and has not taken over.
    pub fn awaits_takeover(&self) -> bool {
        self.parts.predecessor.is_some()
    }

    /// Returns if the process that has taken over crashes under systemd. Only the exit of its parent, which is this process,
    /// lets systemd see that and restart the service.
    pub async fn successor_crashed(&mut self) {
        match self.serving.take().filter(|_| std::env::var_os("NOTIFY_SOCKET").is_some()) {
            Some(successor) => successor.crashed().await,
            None => std::future::pending().await,
        }
    }

    /// Stops the new process of an upgrade in progress, if there is one.
    pub async fn cancel(&mut self) {
        if self.successor.is_some() {
            warn!("cancelling the upgrade, because this process is stopping");
            self.stop_successor().await;
        }
    }

    async fn stop_successor(&mut self) {
        if let Some(successor) = &mut self.successor {
            ignoring(&mut self.parts.requests, successor.stop()).await;
        }
        self.successor = None;
    }

    async fn hand_over(&mut self) -> anyhow::Result<()> {
        let Parts { requests, listeners, admin_socket, admin, saves, pid_file, timeout, .. } =
            &mut self.parts;
        anyhow::ensure!(
            std::process::id() != 1,
            "the balancer is process 1, so its exit would stop the container; replace the container instead"
        );
        let is_connected = admin.discovery.status().connected;
        let needs_registry = is_connected || !ignoring(requests, saves.save()).await;
        if needs_registry && !is_connected {
            warn!("cannot save the catalog for the new process, which must therefore reach the registry");
        }
        let tickets = listeners.automatic().tickets.export();
        let started =
            Successor::start(&self.program, &listeners.export(), admin_socket, needs_registry, &tickets);
        let successor = self
            .successor
            .insert(started.with_context(|| format!("cannot start {}", self.program.display()))?);
        let pid = successor.pid;
        info!(pid, program = %self.program.display(), "started a new process for an upgrade");
        let ready = ignoring(requests, successor.ready(*timeout)).await?;

        // There is no await from here on, so a shutdown cannot interrupt the handover.
        let set_main_pid = |pid: u32| {
            pid_file.as_ref().map_or(Ok(()), |file| file.write(pid))?;
            flux_runtime::systemd::notify(&format!("MAINPID={pid}"));
            anyhow::Ok(())
        };
        set_main_pid(pid)?;
        if let Err(cause) = successor.go() {
            set_main_pid(std::process::id())?;
            return Err(cause).context("the new process exited after it became ready");
        }
        listeners.release(&ready.adopted);
        admin_socket.fds.clear();
        self.serving = self.successor.take();
        info!(pid, "the new process has taken over; draining");
        Ok(())
    }
}

/// Runs `work`, and discards the upgrade requests that arrive meanwhile.
async fn ignoring<T>(requests: &mut Signal, work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    loop {
        tokio::select! {
            biased;
            Some(()) = requests.recv() => warn!("ignoring SIGUSR2, because an upgrade is in progress"),
            result = &mut work => return result,
        }
    }
}
