//! A scrape: what the node counts, what it is like now, and the original's gauges.

use std::sync::Arc;

use prometheus::TextEncoder;
use registry_catalog::{Record, Status};
use registry_core::{
    metrics::NodeGauges,
    registry::{Registry, Role},
};

use super::Api;

/// Everything in Prometheus' text format, as the node is now.
pub async fn exposition(api: &Api) -> prometheus::Result<String> {
    api.metrics.note(&facts(&api.registry));
    let own = TextEncoder::new().encode_to_string(&api.metrics.gather())?;
    let (registry, mut text) = (api.registry.clone(), own.clone());
    let with_instances = move || {
        // None while this node has not caught up: a scrape must not see instances vanish that did not.
        if let Ok(records) = registry.applied() {
            original(&records, &mut text);
        }
        text
    };
    // Where others' long answers take all the time that a call has, the node's own metrics come all the same.
    Ok(api.registry.run_blocking(with_instances).await.unwrap_or(own))
}

fn facts(registry: &Registry) -> NodeGauges {
    let (status, header) = (registry.status(), registry.header());
    NodeGauges {
        revision: status.revision,
        instances: status.instances,
        term: status.term,
        role: match status.role {
            Role::Leader => "leader",
            Role::Follower => "follower",
            Role::Learner => "learner",
            Role::Candidate => "candidate",
        },
        log: [
            ("last", status.last_log_index),
            ("committed", status.committed_index),
            ("applied", status.applied_index),
            ("snapshot", status.snapshot_index),
            ("purged", status.purged_index),
        ],
        ready: status.not_ready.is_none(),
        quarantined: status.quarantined,
        alarm: status.alarm.is_some(),
        read_rounds: [("quorum", status.quorum_rounds), ("leader", status.leader_rounds)],
        watchers: status.watchers,
        watch_ring_bytes: registry.history_bytes(),
        watch_wake_ups: registry.wake_ups(),
        leader_age: header.age,
        disk_free: status.disk_free,
        disk_full: status.disk_full.is_some(),
        disk_slow: status.disk_slow.is_some(),
    }
}

/// Writes the original's gauges.
fn original(records: &[Arc<Record>], out: &mut String) {
    let gauge = |out: &mut String, name: &str, help: &str| {
        out.extend(["# HELP ", name, " ", help, "\n# TYPE ", name, " gauge\n"]);
    };
    let help = "1 for an instance that takes requests, 0 for one that is draining or in maintenance";
    gauge(out, "service_registry_instance_alive", help);
    for Record { spec, .. } in records.iter().map(|record| &**record) {
        out.push_str("service_registry_instance_alive{instance_id=\"");
        escape(spec.id.as_str(), out);
        out.push_str("\",service_name=\"");
        escape(spec.service.as_str(), out);
        out.push_str(if spec.status == Status::Up { "\"} 1\n" } else { "\"} 0\n" });
    }
    for name in ["service_registry_registered_services", "service_registry_registered_services_total"] {
        gauge(out, name, "Registered instances");
        out.extend([name, " ", &records.len().to_string(), "\n"]);
    }
}

/// A label's value. Names have no control characters, so that there is no line to end.
fn escape(name: &str, out: &mut String) {
    for letter in name.chars() {
        out.extend(matches!(letter, '\\' | '"').then_some('\\'));
        out.push(letter);
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use registry_catalog::{InstanceId, ServiceName, Spec};

    use super::*;

    #[test]
    fn names_are_escaped_and_who_takes_no_requests_counts_as_none() {
        let record = |id: &str, status: Status| {
            let (id, service) = (InstanceId::new(id), ServiceName::new("a \"b\""));
            let spec = Spec::new(id.expect("valid"), service.expect("valid"), "http://127.0.0.1:1");
            let spec = Arc::new(Spec { status, ..spec });
            Arc::new(Record { spec, reg_rev: 1, mod_rev: 1, changed: Arc::default() })
        };
        let mut out = String::new();
        original(&[record(r"\\x\", Status::Up), record("y", Status::Draining)], &mut out);
        expect![[r##"
            # HELP service_registry_instance_alive 1 for an instance that takes requests, 0 for one that is draining or in maintenance
            # TYPE service_registry_instance_alive gauge
            service_registry_instance_alive{instance_id="\\\\x\\",service_name="a \"b\""} 1
            service_registry_instance_alive{instance_id="y",service_name="a \"b\""} 0
            # HELP service_registry_registered_services Registered instances
            # TYPE service_registry_registered_services gauge
            service_registry_registered_services 2
            # HELP service_registry_registered_services_total Registered instances
            # TYPE service_registry_registered_services_total gauge
            service_registry_registered_services_total 2
        "##]]
        .assert_eq(&out);
    }
}
