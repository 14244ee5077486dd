//! Graceful shutdown, in this order: report not ready, stop accepting, finish requests in flight until the grace period
//! ends, leave the roster, save the endpoints, flush spans and the access log, exit.

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::telemetry::Exporters;
use super::workers::Workers;
use crate::admin::Admin;
use crate::tasks::Tasks;

/// The time allowed for each final step: saving the endpoints, exporting spans and writing the access log.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The handles needed to stop a running balancer.
pub struct Running {
    pub signals: flux_runtime::ShutdownSignals,
    pub admin: Arc<Admin>,
    pub workers: Workers,
    pub control: JoinHandle<()>,
    pub participant: flux::Participant,
    pub exporters: Exporters,
    pub tasks: Tasks,
    /// Makes the workers stop accepting and drain. A worker that exits also cancels it.
    pub stop_accepting: CancellationToken,
    /// Makes the workers close the connections that remain after the grace period.
    pub abort_requests: CancellationToken,
    /// Makes the control task save the endpoints and return.
    pub stop_control: CancellationToken,
}

/// The source of the request to drain.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Trigger {
    Signal,
    AdminApi,
}

impl Running {
    /// Waits for a request to drain, then shuts down. Fails if a worker or the control task exits first.
    pub async fn wait(mut self) -> anyhow::Result<ExitCode> {
        let trigger = self.drain_requested().await?;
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
        Ok(ExitCode::SUCCESS)
    }

    async fn drain_requested(&mut self) -> anyhow::Result<Trigger> {
        tokio::select! {
            signal = self.signals.next() => {
                info!(signal, grace = ?self.admin.drain_grace, "draining");
                Ok(Trigger::Signal)
            }
            () = self.admin.drain.cancelled() => Ok(Trigger::AdminApi),
            () = self.stop_accepting.cancelled() => anyhow::bail!("a worker exited unexpectedly"),
            // Without the control task, the table would never be updated again.
            _ = &mut self.control => anyhow::bail!("the control task exited unexpectedly"),
        }
    }

    /// Returns once the workers have exited. Fails with the signal's name if a further signal interrupts the drain.
    async fn drain(&mut self, trigger: Trigger) -> Result<(), &'static str> {
        self.admin.draining.store(true, Ordering::Relaxed);
        self.stop_accepting.cancel();
        let interrupted = async {
            // An orchestrator's pre-stop hook calls the API, and its usual SIGTERM follows. That signal is not a second
            // request to stop.
            if trigger == Trigger::AdminApi {
                info!(signal = self.signals.next().await, "draining already");
            }
            self.signals.next().await
        };
        tokio::select! {
            () = self.workers.exited() => {}
            () = tokio::time::sleep(self.admin.drain_grace) => {
                self.abort_requests.cancel();
                self.workers.exited().await;
            }
            signal = interrupted => return Err(signal),
        }
        Ok(())
    }
}
