//! The metrics of services' traffic. They are built for each scrape, so a series ends with its version's history.

use prometheus::{GaugeVec, IntCounterVec, Opts, Registry as Exposition, proto::MetricFamily};
use registry_deploys::traffic::TrafficList;

/// Returns the metrics of the services in `list`.
pub fn gather(list: &TrafficList) -> Vec<MetricFamily> {
    const LABELS: &[&str] = &["service", "version"];
    let counters = |name, help| IntCounterVec::new(Opts::new(name, help), LABELS).expect("valid names");
    let attempts =
        counters("registry_service_attempts_total", "Attempts that all balancers made; only on the leader");
    let failures = counters("registry_service_failures_total", "Attempts that failed; only on the leader");
    let latency = Opts::new(
        "registry_service_latency_p95_seconds",
        "95th percentile of the time to the response head in the last minute; only on the leader",
    );
    let latency = GaugeVec::new(latency, LABELS).expect("valid names");
    for service in &list.services {
        for version in &service.versions {
            let labels = [service.service.as_str(), &version.version];
            attempts.with_label_values(&labels).inc_by(version.total.attempts);
            failures.with_label_values(&labels).inc_by(version.total.failures);
            if let [_, Some(p95), _] = version.summary.percentiles {
                latency.with_label_values(&labels).set(p95.as_secs_f64());
            }
        }
    }
    let exposition = Exposition::new();
    let collectors: [Box<dyn prometheus::core::Collector>; 3] =
        [Box::new(attempts), Box::new(failures), Box::new(latency)];
    for collector in collectors {
        exposition.register(collector).expect("every name is registered once");
    }
    exposition.gather()
}
