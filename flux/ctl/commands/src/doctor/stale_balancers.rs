//! Finds the balancers that report to the registry, but do not follow its catalog.

use std::time::Duration;

use flux_client::{Client, ParticipantInfo, ParticipantState};
use tokio::time::{Instant, sleep};

use super::checks::{About, Finding, Severity};

/// How long a balancer may take to apply a revision.
const CATCH_UP_TIME: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Waits until the connected balancers have the current catalog, if any of `observed` has lacked it. If the roster cannot be
/// read, another check says so.
pub(super) async fn examine(client: &Client, observed: &[ParticipantInfo]) -> Vec<Finding> {
    if observed.iter().all(|participant| participant.lag == 0) {
        return Vec::new();
    }
    let end = Instant::now() + CATCH_UP_TIME;
    let mut first_revision = None;
    while let Ok(roster) = Box::pin(client.participants()).await {
        let revision = *first_revision.get_or_insert(roster.revision);
        let is_stale = |balancer: &&ParticipantInfo| {
            balancer.service.is_empty()
                && balancer.state == ParticipantState::Connected
                && balancer.revision < revision
        };
        let findings = Vec::from_iter(roster.value.iter().filter(is_stale).map(|balancer| Finding {
            check: "balancers",
            about: About::Cluster,
            severity: Severity::Problem,
            message: format!(
                "{} serves a stale catalog: it has revision {}, and not yet {revision}",
                balancer.name, balancer.revision
            ),
            remedy:
                "check its link to the nodes and its CPU load; its log says why its watch fails".to_owned(),
        }));
        if findings.is_empty() || Instant::now() >= end {
            return findings;
        }
        sleep(POLL_INTERVAL).await;
    }
    Vec::new()
}
