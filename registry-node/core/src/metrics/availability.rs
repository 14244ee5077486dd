//! The metrics of placements and routes. They are built for each scrape, so a series ends with its subject.

use flux_records::Placement;
use prometheus::{IntGaugeVec, Opts, Registry as Exposition, proto::MetricFamily};
use registry_deploys::barriers::UnservedRoutes;

/// The result of [`gather`].
pub type Gauges = Vec<MetricFamily>;

/// Returns the metrics of `placements`, and of the services that are `routed`.
pub fn gather(placements: &[Placement], routed: &[UnservedRoutes]) -> Gauges {
    let exposition = Exposition::new();
    let gauges = |name: &str, help: &str, labels: &[&str]| {
        let gauges = IntGaugeVec::new(Opts::new(name, help), labels).expect("valid names");
        exposition.register(Box::new(gauges.clone())).expect("every name is registered once");
        gauges
    };
    let failing = gauges(
        "registry_placement_failing",
        "1 if the host lacks ready copies of the right version; only on the leader",
        &["service", "host"],
    );
    let ready = gauges(
        "registry_placement_ready_copies",
        "Ready copies on the host; only on the leader",
        &["service", "host"],
    );
    let unserved = gauges(
        "registry_service_unserved_routes",
        "Routes whose requests no instance can take; only on the leader",
        &["service"],
    );
    let hung = gauges(
        "registry_placement_hung_copies",
        "Hung copies that the host has replaced in the last 24 hours; only on the leader",
        &["service", "host"],
    );
    for placement in placements.iter().filter(|placement| !placement.unreported) {
        let labels = [placement.service.as_str(), placement.host.as_str()];
        failing.with_label_values(&labels).set((!placement.problem.is_empty()).into());
        ready.with_label_values(&labels).set(placement.ready.into());
        hung.with_label_values(&labels).set(placement.hung_copies.into());
    }
    for routes in routed {
        unserved.with_label_values(&[routes.service.as_str()]).set(routes.count.into());
    }
    exposition.gather()
}
