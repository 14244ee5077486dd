//! The sample backend's Prometheus metrics.

use prometheus::{Encoder as _, IntCounterVec, IntGauge, Opts, Registry, TextEncoder};

/// The backend's metrics. `flux` adds its own metrics to `registry`.
#[derive(Debug)]
pub(super) struct Metrics {
    pub registry: Registry,
    /// Requests by route (the template, not the raw path) and status.
    pub requests: IntCounterVec,
    /// Requests whose response headers have not been written yet.
    pub in_flight: IntGauge,
}

impl Metrics {
    pub(super) fn new() -> prometheus::Result<Metrics> {
        let registry = Registry::new();
        let requests = IntCounterVec::new(
            Opts::new("backend_requests_total", "Requests served, by route and status"),
            &["route", "status"],
        )?;
        let in_flight = IntGauge::new("backend_in_flight", "Requests in flight")?;
        registry.register(Box::new(requests.clone()))?;
        registry.register(Box::new(in_flight.clone()))?;
        Ok(Metrics { registry, requests, in_flight })
    }

    /// Returns the metrics in the text exposition format, version 0.0.4.
    pub(super) fn render(&self) -> prometheus::Result<Vec<u8>> {
        let mut text = Vec::new();
        TextEncoder::new().encode(&self.registry.gather(), &mut text)?;
        Ok(text)
    }
}
