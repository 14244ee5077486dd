//! Starts the access log writer and the span exporter, and flushes them at shutdown.

use std::time::Duration;

use anyhow::Context;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::signals::on_rotation;
use crate::config::Config;
use crate::tasks::Tasks;
use crate::telemetry::access::{AccessLog, LogHandle};
use crate::telemetry::metrics::Metrics;
use crate::telemetry::trace::export::Exporter;
use crate::telemetry::trace::{self, Tracer};

/// The access log and the span exporter. Each is present only if it is configured.
pub struct Exporters {
    /// The log, and the task that reopens its file on SIGHUP and SIGUSR1.
    access_log: Option<(AccessLog, JoinHandle<()>)>,
    /// The sending end of the span queue, and the task that exports from it.
    tracing: Option<(Tracer, JoinHandle<()>)>,
    stop_tracing: CancellationToken,
}

impl Exporters {
    pub fn start(config: &Config, metrics: &Metrics, tasks: &Tasks) -> anyhow::Result<Exporters> {
        let mut access_log = None;
        if let Some(sink) = &config.access_log {
            let log = AccessLog::start(sink, metrics.access_log_dropped.clone());
            let log = log.context("cannot open the access log")?;
            let reopen = tasks.spawn(on_rotation(log.reopener())?);
            access_log = Some((log, reopen));
        }
        let stop_tracing = CancellationToken::new();
        let mut tracing = None;
        if let Some(settings) = &config.tracing {
            let (tracer, spans) = trace::channel(settings, metrics.spans_dropped.clone());
            let exporter = Exporter::new(settings, &config.name, spans, metrics.spans_dropped.clone());
            let exporter = exporter.context("cannot set up TLS for tracing")?;
            tracing = Some((tracer, tasks.spawn(exporter.run(stop_tracing.clone()))));
        }
        Ok(Exporters { access_log, tracing, stop_tracing })
    }

    pub fn access_log(&self) -> Option<LogHandle> {
        self.access_log.as_ref().map(|(log, _)| log.handle())
    }

    pub fn tracer(&self) -> Option<Tracer> {
        self.tracing.as_ref().map(|(tracer, _)| tracer.clone())
    }

    /// Exports the queued spans, then writes the queued log lines. Each step may take up to `timeout`. Call it after the
    /// workers have exited.
    pub async fn flush(self, timeout: Duration) {
        self.stop_tracing.cancel();
        if let Some((_, exporter)) = self.tracing
            && tokio::time::timeout(timeout, exporter).await.is_err()
        {
            warn!("timed out exporting spans at shutdown; the last spans are lost");
        }
        if let Some((log, reopen)) = self.access_log {
            // This task holds a sender, which would keep the writer thread alive.
            reopen.abort();
            let _ = reopen.await;
            log.close(timeout).await;
        }
    }
}
