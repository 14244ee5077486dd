//! Finds the hosts whose daily backup is old or has failed, in a node's metrics.

use std::collections::BTreeMap;

use flux_session::output::time;

use super::checks::{About, Finding, Observations, Severity};

/// The same as in the alert `BackupOld`.
const AGE_MS_MAX: u64 = 36 * 3_600_000;

pub(super) fn judge(cluster: &Observations) -> Vec<Finding> {
    let nodes = cluster.nodes.iter().filter_map(|(_, facts)| facts.as_ref().ok());
    let newest =
        nodes.filter_map(|facts| Some((facts.age, facts.metrics.as_ref().ok()?))).min_by_key(|it| it.0);
    newest.map(|(_, metrics)| findings(metrics, cluster.now_ms)).unwrap_or_default()
}

fn findings(metrics: &BTreeMap<String, f64>, now_ms: u64) -> Vec<Finding> {
    let finding = |(series, seconds): (&String, &f64)| {
        let labels = series.strip_prefix("registry_host_backup_timestamp_seconds")?;
        let (host, at_ms) = (labels.split('"').nth(1)?, (seconds * 1000.0) as u64);
        let (message, remedy) = if metrics.get(&format!("registry_host_backup_failed{labels}")) == Some(&1.0)
        {
            (
                format!("the last backup of {host} failed"),
                "run `registryctl backup`; `journalctl -u flux-backup` has the errors of the timer's backups",
            )
        } else if now_ms.saturating_sub(at_ms) > AGE_MS_MAX {
            (
                format!("{host} has made no backup since {}", time(at_ms)),
                "run `registryctl backup` and `systemctl enable --now flux-backup.timer`",
            )
        } else {
            return None;
        };
        Some(Finding {
            check: "backups",
            about: About::Host(host.to_owned()),
            severity: Severity::Warning,
            message,
            remedy: format!("on that host, {remedy}"),
        })
    };
    metrics.iter().filter_map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_becomes_old() {
        let metrics =
            BTreeMap::from([(r#"registry_host_backup_timestamp_seconds{host="a"}"#.to_owned(), 1.0)]);
        assert!(findings(&metrics, AGE_MS_MAX + 1000).is_empty());
        assert!(findings(&metrics, AGE_MS_MAX + 1001)[0].message.starts_with("a has made no backup"));
    }
}
