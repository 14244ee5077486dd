//! Finds the pauses that no one may end, because an operator has left them behind.

use flux_client::Client;
use flux_client::tables::{Table, notices};
use flux_input::command;
use flux_records::{Notice, Pause, Topic};

use super::checks::{About, Finding, Severity};

/// A pause is a problem once requests fail. A stop is meant to refuse requests.
pub(super) async fn examine(client: &Client) -> Vec<Finding> {
    let Ok(table) = Box::pin(client.read_table(Table::Pauses, "")).await else { return Vec::new() };
    let is_left = |row: &[u8]| matches!(serde_json::from_slice::<Pause>(row), Ok(Pause::Paused { .. }));
    let paused = table.rows.into_iter().filter_map(|(service, row)| is_left(&row?.value).then_some(service));
    let reports = Box::pin(client.reports_on(Topic::Traffic, None)).await.unwrap_or_default();
    let finding = |name: String| {
        let mut all = reports.iter().flat_map(notices);
        let (severity, result) =
            match all.any(|notice| matches!(notice, Notice::Refused { service, .. } if service == name)) {
                true => (Severity::Problem, "fail"),
                false => (Severity::Warning, "wait"),
            };
        Finding {
            check: "traffic",
            about: About::Cluster,
            severity,
            message: format!("{name} is paused, and its requests {result}"),
            remedy: format!(
                "when the work on it has ended, run `{resume}`",
                resume = command!("registryctl service resume {}", name),
            ),
        }
    };
    paused.map(finding).collect()
}
