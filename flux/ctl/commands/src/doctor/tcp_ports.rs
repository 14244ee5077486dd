//! Finds the TCP ports and other settings of internal calls that a balancer does not apply.

use flux_client::Client;

use super::checks::{About, Finding, Severity};
use crate::tcp_ports::{Unapplied, unapplied};

/// Returns no finding if the settings or the reports cannot be read.
pub(super) async fn examine(client: &Client) -> Vec<Finding> {
    let Ok(settings) = Box::pin(client.settings()).await else { return Vec::new() };
    let finding = |Unapplied { message, remedy }| Finding {
        check: "calls",
        about: About::Cluster,
        severity: Severity::Problem,
        message,
        remedy,
    };
    unapplied(client, &settings.value).await.into_iter().flatten().map(finding).collect()
}
