//! Prometheus metrics of the SDK. The `flux_registry_*` and `flux_registrar_state` names match the original Go SDK.

use std::time::Instant;

use prometheus::{HistogramOpts, HistogramVec, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry};

use crate::{Error, Transport};

#[cfg(test)]
mod tests;

/// All metrics of one client.
#[derive(Clone, Debug)]
pub(crate) struct Metrics {
    /// Completed call attempts.
    calls: IntCounterVec,
    /// The duration of each attempt.
    duration: HistogramVec,
    /// 1 while the lease of a registration is acknowledged, else 0.
    pub(crate) registrar_state: IntGaugeVec,
    /// The current revision of each watch.
    pub(crate) watch_revision: IntGaugeVec,
    /// The number of connected watches.
    pub(crate) watch_connected: IntGaugeVec,
    /// The number of known addresses that belong to another cluster.
    pub(crate) strangers: IntGauge,
}

/// Measures one attempt.
pub(crate) struct CallTimer<'a> {
    metrics: &'a Metrics,
    operation: &'static str,
    protocol: &'static str,
    begun: Instant,
}

impl Metrics {
    pub(crate) fn new() -> Metrics {
        let labels = ["operation", "protocol", "status"];
        let calls = Opts::new("flux_registry_calls_total", "Call attempts to the registry, by outcome");
        let duration = HistogramOpts::new(
            "flux_registry_call_duration_seconds",
            "Duration of each call attempt to the registry, in seconds",
        );
        let state = Opts::new("flux_registrar_state", "1 while the registration is acknowledged, else 0");
        let revision = Opts::new("flux_watch_revision", "Latest revision received by the watch");
        let connected = Opts::new("flux_watch_connected", "Number of connected watches, by transport");
        let valid = "names and labels are valid";
        Metrics {
            calls: IntCounterVec::new(calls, &labels).expect(valid),
            duration: HistogramVec::new(duration, &labels).expect(valid),
            registrar_state: IntGaugeVec::new(state, &["instance_id", "service_name"]).expect(valid),
            watch_revision: IntGaugeVec::new(revision, &["service"]).expect(valid),
            watch_connected: IntGaugeVec::new(connected, &["transport"]).expect(valid),
            strangers: IntGauge::new(
                "flux_other_cluster_nodes",
                "Known registry addresses that belong to another cluster",
            )
            .expect(valid),
        }
    }

    /// Registers all metrics with `registry`. Fails if it already holds another client's metrics.
    pub(crate) fn expose(&self, registry: &Registry) -> Result<(), Error> {
        let all: [Box<dyn prometheus::core::Collector>; 6] = [
            Box::new(self.calls.clone()),
            Box::new(self.duration.clone()),
            Box::new(self.registrar_state.clone()),
            Box::new(self.watch_revision.clone()),
            Box::new(self.watch_connected.clone()),
            Box::new(self.strangers.clone()),
        ];
        for collector in all {
            registry.register(collector).map_err(|error| {
                Error::invalid(format!("failed to register metrics: {error}; clone one client instead of building two with the same registry"))
            })?;
        }
        Ok(())
    }

    pub(crate) fn call(&self, operation: &'static str, transport: Transport) -> CallTimer<'_> {
        let protocol = if transport == Transport::Rest { "http" } else { "grpc" };
        CallTimer { metrics: self, operation, protocol, begun: Instant::now() }
    }
}

impl CallTimer<'_> {
    pub(crate) fn done(self, success: bool) {
        let labels = [self.operation, self.protocol, if success { "success" } else { "failure" }];
        self.metrics.calls.with_label_values(&labels).inc();
        self.metrics.duration.with_label_values(&labels).observe(self.begun.elapsed().as_secs_f64());
    }
}
