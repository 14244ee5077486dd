//! The metrics of placements, routes and the states of services. They are built for each scrape, so a series ends with its subject.

use flux_records::Placement;
use prometheus::{IntGaugeVec, Opts, Registry as Exposition, proto::MetricFamily};
use registry_deploys::{
    barriers::UnservedRoutes,
    service_states::{ServiceState, State},
};

/// The result of [`gather`].
pub type Gauges = Vec<MetricFamily>;

/// Returns the metrics of `placements`, of the services that are `routed`, and of `states`.
pub fn gather(placements: &[Placement], routed: &[UnservedRoutes], states: &[ServiceState]) -> Gauges {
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
    let current = gauges(
        "registry_service_state",
        "1 for the state of the service and its first cause; only on the leader",
        &["service", "state", "cause"],
    );
    let is_failing = gauges(
        "registry_service_failing",
        "1 if the state of the service is failing; only on the leader",
        &["service"],
    );
    let alerts_off = gauges(
        "registry_service_alerts_off",
        "1 if the alerts of the service are off; only on the leader",
        &["service"],
    );
    for ServiceState { service, state, problems, alerts_off: is_off, .. } in states {
        let cause = problems.first().map_or("", |first| first.cause.name());
        current.with_label_values(&[service.as_str(), state.name(), cause]).set(1);
        if *state != State::Unknown {
            is_failing.with_label_values(&[service.as_str()]).set((*state == State::Failing).into());
        }
        alerts_off.with_label_values(&[service.as_str()]).set((*is_off).into());
    }
    exposition.gather()
}
