//! Finds a key store that is full or nearly full, in the nodes' metrics.

use std::collections::BTreeMap;

use flux_client::VALUE_BYTES_MAX;

use super::checks::{About, Finding, Observations, Severity};

/// The same as in the alert `RegistryKeyStoreNearlyFull`.
const NEARLY_FULL: f64 = 0.9;

/// A store is full if it has no room for the largest value. A small store is full only at this part of its limit.
const FULL: f64 = 0.95;

/// The registry's limit on sessions, and on the places in the queues of locks.
const SESSIONS_MAX: f64 = 16_384.0;

/// The nodes' limits can differ, so the node with the least room counts.
pub(super) fn judge(cluster: &Observations) -> Vec<Finding> {
    let metrics = cluster.nodes.iter().filter_map(|(_, facts)| facts.as_ref().ok()?.metrics.as_ref().ok());
    let with_room =
        metrics.filter_map(|metrics| size(metrics).map(|(bytes, limit)| (limit - bytes, metrics)));
    let fullest = with_room.min_by(|one, other| one.0.total_cmp(&other.0));
    fullest.map(|(_, metrics)| findings(metrics)).unwrap_or_default()
}

/// Returns the store's size and its limit.
fn size(metrics: &BTreeMap<String, f64>) -> Option<(f64, f64)> {
    Some((*metrics.get("registry_key_store_bytes")?, *metrics.get("registry_key_store_limit_bytes")?))
}

fn findings(metrics: &BTreeMap<String, f64>) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut add = |severity, message, remedy: &str| {
        findings.push(Finding {
            check: "keys",
            about: About::Cluster,
            severity,
            message,
            remedy: remedy.to_owned(),
        });
    };
    if let Some((bytes, limit)) = size(metrics).filter(|(bytes, limit)| *bytes > NEARLY_FULL * limit) {
        let (severity, state) = if bytes > (FULL * limit).max(limit - VALUE_BYTES_MAX as f64) {
            (Severity::Problem, "is full, and refuses writes that do not fit")
        } else {
            (Severity::Warning, "is nearly full")
        };
        add(
            severity,
            format!("the key store {state}: it has {bytes} of {limit} bytes"),
            "find unused keys with `registryctl kv list` and delete them, or raise --key-store-bytes-max \
             (keyStoreBytesMax) on every node",
        );
    }
    for (metric, what) in [("registry_sessions", "sessions"), ("registry_lock_waiters", "waiters for locks")]
    {
        if metrics.get(metric).is_some_and(|count| *count >= SESSIONS_MAX) {
            add(
                Severity::Problem,
                format!("the key store has reached its limit of {SESSIONS_MAX} {what}, and refuses more"),
                "`GET /v1/sessions` shows which token has created the sessions; stop that program, or revoke its token",
            );
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn severity_follows_the_room_that_is_left() {
        for (bytes, limit, sessions, expected) in [
            (60e6, 67e6, 0.0, None),
            (65e6, 67e6, 0.0, Some(Severity::Warning)),
            (66.6e6, 67e6, 0.0, Some(Severity::Problem)),
            (930.0, 1024.0, 0.0, Some(Severity::Warning)),
            (2000.0, 1024.0, 0.0, Some(Severity::Problem)),
            (0.0, 67e6, 16_384.0, Some(Severity::Problem)),
        ] {
            let metrics =
                [("key_store_bytes", bytes), ("key_store_limit_bytes", limit), ("sessions", sessions)];
            let metrics = metrics.map(|(name, value)| (format!("registry_{name}"), value)).into();
            assert_eq!(findings(&metrics).first().map(|it| it.severity), expected, "{bytes} of {limit}");
        }
    }
}
