//! Graceful shutdown, in this order: report not ready for long enough that those who check see it, stop accepting, finish requests
//! in flight until the grace period ends, leave the roster, save the endpoints, flush spans and the access log, exit.
//!
//! After an upgrade, the process stays ready and first lets its connections end by themselves, for up to a day.

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use super::telemetry::Exporters;
use super::upgrade::Upgrader;
use super::workers::Workers;
use crate::admin::Admin;
use crate::server::Stop;
use crate::tasks::Tasks;

/// The time allowed for each final step: saving the endpoints, exporting spans and writing the access log.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the balancer keeps accepting while a load balancer checks its readiness URL.
const CHECKERS_WAIT: Duration = Duration::from_secs(10);
/// The longest that it keeps accepting until its host's guard has handed the floating address to another host.
const GUARD_WAIT: Duration = Duration::from_secs(4);
const CHECKERS_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The time that systemd is asked to allow besides the grace period, for the other steps.
const EXIT_ALLOWANCE: Duration = Duration::from_secs(25);

/// The minimum time from an upgrade to the exit, in which admin clients can finish and a supervisor can learn the new pid.
const UPGRADE_LINGER: Duration = Duration::from_secs(1);

/// How long the old process of an upgrade keeps its connections.
const UPGRADE_KEEP_MAX: Duration = Duration::from_hours(24);

/// The handles needed to stop a running balancer.
pub struct Running {
    pub signals: flux_runtime::ShutdownSignals,
    pub upgrader: Upgrader,
    /// The time after which an idle client connection is closed.
    pub keep_alive: Duration,
    pub admin: Arc<Admin>,
    pub workers: Workers,
    pub control: JoinHandle<()>,
    pub participant: flux_client::Participant,
    pub exporters: Exporters,
    pub tasks: Tasks,
    /// Stops the workers.
    pub stop: Stop,
    /// Leaves the files in `stateDir` to the new process of an upgrade.
    pub stop_saving: CancellationToken,
    /// Makes the control task save the endpoints and return.
    pub stop_control: CancellationToken,
}

/// The source of the request to drain.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Trigger {
    Signal,
    AdminApi,
    /// A new process has taken over.
    Upgrade,
    /// This process was started for an upgrade and cannot take over.
    FailedTakeover,
}

impl Running {
    /// Waits for a request to drain, then shuts down. Fails if a worker or the control task exits first.
    pub async fn wait(mut self) -> anyhow::Result<ExitCode> {
        let trigger = self.drain_requested().await;
        // The end of either process of an upgrade is not the end of the service.
        if !matches!(trigger, Ok(Trigger::Upgrade)) && !self.upgrader.awaits_takeover() {
            flux_runtime::systemd::stopping(self.admin.drain_grace.saturating_add(EXIT_ALLOWANCE));
        }
        self.upgrader.cancel().await;
        let mut trigger = trigger?;
        // An orchestrator may kill this process before it has left the roster.
        self.participant.report(flux_client::Report::close);
        match trigger {
            Trigger::Upgrade => trigger = self.retire().await,
            _ => self.admin.draining.store(true, Ordering::Relaxed),
        }
        if let Err(signal) = self.drain(trigger).await {
            warn!(signal, "received another signal; exiting without finishing requests");
            return Ok(ExitCode::FAILURE);
        }
        self.stop_control.cancel();
        // The workers have exited, so deploy barriers no longer need to wait for this balancer.
        let ((), saved) =
            tokio::join!(self.participant.leave(), tokio::time::timeout(FLUSH_TIMEOUT, self.control));
        if saved.is_err() {
            warn!("timed out saving the endpoints; a restart without a registry may use outdated ones");
        }
        self.exporters.flush(FLUSH_TIMEOUT).await;
        self.tasks.shutdown().await;
        info!("stopped");
        Ok(if trigger == Trigger::FailedTakeover { ExitCode::FAILURE } else { ExitCode::SUCCESS })
    }

    async fn drain_requested(&mut self) -> anyhow::Result<Trigger> {
        tokio::select! {
            // A request to stop takes precedence over an upgrade.
            biased;
            signal = self.signals.next() => {
                info!(signal, grace = ?self.admin.drain_grace, "draining");
                Ok(Trigger::Signal)
            }
            () = self.admin.drain.cancelled() => Ok(Trigger::AdminApi),
            () = self.stop.accepting.cancelled() => anyhow::bail!("a worker exited unexpectedly"),
            // Without the control task, the table would never be updated again.
            _ = &mut self.control => anyhow::bail!("the control task exited unexpectedly"),
            replaced = self.upgrader.run() => Ok(replaced.map_or_else(
                |cause| {
                    error!("cannot take over: {cause:#}");
                    Trigger::FailedTakeover
                },
                |()| Trigger::Upgrade,
            )),
        }
    }

    /// Waits until each connection has ended or had its normal idle timeout. Closing an idle connection earlier
    /// could fail a request that the client is just sending. A signal ends the wait.
    async fn retire(&mut self) -> Trigger {
        self.admin.replaced.cancel();
        self.stop.accepting.cancel();
        let finished = async {
            tokio::time::sleep(UPGRADE_LINGER).await;
            self.workers.exited().await;
        };
        // Both sleeps are upper limits. `finished` ends them as soon as the last connection has closed.
        let expired = async {
            tokio::time::sleep(self.keep_alive.min(UPGRADE_KEEP_MAX)).await;
            // No connection can bring a new request now. This process no longer reloads its configuration, so its
            // opinion of instances and routes would become wrong.
            info!("keeping the remaining connections until they end, for up to a day");
            self.participant.report(flux_client::Report::retire);
            self.stop_saving.cancel();
            tokio::time::sleep(UPGRADE_KEEP_MAX.saturating_sub(self.keep_alive)).await;
        };
        tokio::select! {
            () = finished => Trigger::Upgrade,
            () = expired => Trigger::Upgrade,
            () = self.upgrader.successor_crashed() => {
                error!("the new process has failed; closing the remaining connections, so that systemd restarts the balancer");
                // Nothing accepts connections until then, so there is no grace period.
                self.stop.requests.cancel();
                Trigger::Upgrade
            }
            signal = self.signals.next() => {
                info!(signal, grace = ?self.admin.drain_grace, "closing the remaining connections");
                Trigger::Signal
            }
        }
    }

    /// Returns once the workers have exited. Fails with the signal's name if a further signal interrupts the drain.
    async fn drain(&mut self, trigger: Trigger) -> Result<(), &'static str> {
        let (readiness, stop, workers) = (&self.admin.readiness, &self.stop, &mut self.workers);
        let drained = async {
            // The successor of an upgrade answers the checks.
            if !stop.accepting.is_cancelled() && trigger != Trigger::FailedTakeover {
                readiness.stop();
                let began = Instant::now();
                while began.elapsed() < CHECKERS_WAIT && readiness.is_checked(Instant::now())
                    || began.elapsed() < GUARD_WAIT && readiness.may_yield_address()
                {
                    tokio::time::sleep(CHECKERS_POLL_INTERVAL).await;
                }
            }
            stop.idle_connections.cancel();
            stop.accepting.cancel();
            if tokio::time::timeout(self.admin.drain_grace, workers.exited()).await.is_err() {
                stop.requests.cancel();
                workers.exited().await;
            }
        };
        let interrupted = async {
            // An orchestrator's pre-stop hook calls the API, and its usual SIGTERM follows. That signal is not a second
            // request to stop.
            if trigger != Trigger::Signal {
                info!(signal = self.signals.next().await, "draining already");
            }
            self.signals.next().await
        };
        tokio::select! {
            () = drained => {}
            signal = interrupted => return Err(signal),
        }
        Ok(())
    }
}
