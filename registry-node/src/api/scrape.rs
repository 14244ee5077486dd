//! Builds the `/metrics` response from the node's counters, its current state and the legacy gauges.

use std::sync::Arc;

use prometheus::TextEncoder;
use registry_catalog::{Record, Status};
use registry_core::{
    consensus::LinkState,
    metrics::{NodeGauges, traffic},
    registry::{Error, Registry, Role, Statistics},
};
use registry_deploys::host_states::{HostReport, Liveness};

use super::Api;

/// Returns the metrics in the Prometheus text format. Those about services cover only the ones that the caller may read.
pub async fn exposition(api: &Api, registry: &Registry) -> Result<String, Error> {
    api.metrics.note(&node_gauges(registry)?);
    let own = TextEncoder::new().encode_to_string(&api.metrics.gather());
    let own = own.expect("gathered families have a name and a metric");
    let (reader, mut text) = (registry.clone(), own.clone());
    let per_instance = api.limits.instance_metrics;
    let with_instances = move || {
        // Omit the legacy gauges until the node has caught up, so that instances do not appear to vanish.
        if let Ok(records) = reader.applied() {
            if per_instance {
                write_instance_gauges(&records, &mut text);
            }
            write_count_gauges(records.len(), &mut text);
        }
        write_backup_gauges(&reader.host_backups(), &mut text);
        write_host_gauges(&reader.own_host_states(), &mut text);
        let counted = reader.own_traffic().map(|list| traffic::gather(&list));
        for families in counted.into_iter().chain(reader.availability_metrics()) {
            let encoded = TextEncoder::new().encode_utf8(&families, &mut text);
            encoded.expect("gathered families have a name and a metric");
        }
        text
    };
    // If the blocking queue stays busy for the whole call timeout, return the node's own metrics alone.
    Ok(registry.run_blocking(with_instances).await.unwrap_or(own))
}

fn node_gauges(registry: &Registry) -> Result<NodeGauges, Error> {
    let Statistics { status, history_bytes, wake_ups, tokens, keys } = registry.statistics()?;
    Ok(NodeGauges {
        tokens,
        keys,
        authentication_enabled: registry.identity().is_authenticated(),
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
        rolled_back: status.rolled_back,
        read_rounds: [("quorum", status.quorum_rounds), ("leader", status.leader_rounds)],
        watchers: status.watchers,
        watch_ring_bytes: history_bytes,
        watch_wake_ups: wake_ups,
        leader_age: registry.header().age,
        disk_free: status.disk_free,
        disk_full: status.disk_full.is_some(),
        disk_slow: status.disk_slow.is_some(),
        fsync_age: status.fsync_age,
        stalled_for: status.stalled_for,
        links: [
            ("good", LinkState::Good),
            ("small_packets", LinkState::SmallPackets),
            ("lost", LinkState::Lost),
        ]
        .map(|(name, state)| (name, status.links.iter().filter(|link| **link == state).count())),
    })
}

fn gauge(out: &mut String, name: &str, help: &str) {
    out.extend(["# HELP ", name, " ", help, "\n# TYPE ", name, " gauge\n"]);
}

/// Writes the result of [`Registry::host_backups`]. The name of a host needs no escaping.
fn write_backup_gauges(hosts: &[(String, u64, bool)], out: &mut String) {
    let name = "registry_host_backup_timestamp_seconds";
    gauge(out, name, "When the host last made a daily backup, or else joined, in Unix seconds");
    out.extend(hosts.iter().map(|(host, at_ms, _)| format!("{name}{{host=\"{host}\"}} {}\n", at_ms / 1000)));
    let name = "registry_host_backup_failed";
    gauge(out, name, "1 if the host's last daily backup failed");
    out.extend(
        hosts.iter().map(|(host, _, failed)| format!("{name}{{host=\"{host}\"}} {}\n", u8::from(*failed))),
    );
}

fn write_host_gauges(hosts: &[HostReport], out: &mut String) {
    let name = "registry_host_down";
    gauge(out, name, "1 if all programs of the host are silent; only on the leader");
    for host in hosts {
        let is_down = matches!(host.state, Liveness::Down | Liveness::Off);
        out.extend([name, "{host=\"", &host.name, if is_down { "\"} 1\n" } else { "\"} 0\n" }]);
    }
    let name = "registry_host_may_be_absent";
    gauge(
        out,
        name,
        "1 for 30 minutes after the drain of a host, or after its balancer has then stopped; only on the leader",
    );
    for host in hosts {
        for address in &host.addresses {
            out.extend([name, "{host=\"", &host.name, "\",address=\""]);
            escape(address, out);
            out.push_str(if host.may_be_absent { "\"} 1\n" } else { "\"} 0\n" });
        }
    }
}

/// Writes the legacy gauge that has one series per instance.
fn write_instance_gauges(records: &[Arc<Record>], out: &mut String) {
    let help =
        "1 for an instance that takes requests, 0 for one that is draining, unhealthy or in maintenance";
    gauge(out, "service_registry_instance_alive", help);
    for Record { spec, .. } in records.iter().map(|record| &**record) {
        out.push_str("service_registry_instance_alive{instance_id=\"");
        escape(spec.id.as_str(), out);
        out.push_str("\",service_name=\"");
        escape(spec.service.as_str(), out);
        out.push_str(if spec.effective_status() == Status::Up { "\"} 1\n" } else { "\"} 0\n" });
    }
}

/// Writes the legacy gauges of the number of instances.
fn write_count_gauges(count: usize, out: &mut String) {
    for name in ["service_registry_registered_services", "service_registry_registered_services_total"] {
        gauge(out, name, "Registered instances");
        out.extend([name, " ", &count.to_string(), "\n"]);
    }
}

/// Escapes a label value. Names contain no control characters, so newlines need no escaping.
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
    fn legacy_gauges_escape_names_and_report_draining_as_0() {
        let record = |id: &str, status: Status| {
            let (id, service) = (InstanceId::new(id), ServiceName::new("a \"b\""));
            let spec = Spec::new(id.expect("valid"), service.expect("valid"), "http://127.0.0.1:1");
            let spec = Arc::new(Spec { status, ..spec });
            Arc::new(Record { spec, reg_rev: 1, mod_rev: 1, changed: Arc::default() })
        };
        let mut out = String::new();
        write_instance_gauges(&[record(r"\\x\", Status::Up), record("y", Status::Draining)], &mut out);
        write_count_gauges(2, &mut out);
        expect![[r##"
            # HELP service_registry_instance_alive 1 for an instance that takes requests, 0 for one that is draining, unhealthy or in maintenance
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
