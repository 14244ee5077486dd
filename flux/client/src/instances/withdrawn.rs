//! Finds out why a reset lacks an instance.

use crate::nodes::backoff::retry_pause;
use crate::{Change, Client, EventKind, Status};

/// Takes ids with their incarnations, and returns those that the registry's history shows to have been drained or
/// deregistered. A reset does not tell them from instances that have expired. It waits while the registry is unavailable.
pub async fn withdrawn(client: Client, ids: Vec<(String, u64)>) -> Vec<String> {
    let is_withdrawal = |change: &Change| {
        change.kind == EventKind::Delete
            || change.instance.status != Status::Up && !change.instance.has_missed_ttl()
    };
    let mut found = Vec::new();
    for (id, incarnation) in ids {
        let mut failures = 0;
        let last = loop {
            match client.history(&id, 1).await {
                Ok(mut history) => break history.value.changes.pop(),
                Err(error) if error.is_retryable() => failures += 1,
                Err(_) => break None,
            }
            tokio::time::sleep(retry_pause(failures)).await;
        };
        // After a rollback, the history may end with an earlier registration of the id.
        let last = last.filter(|change| change.instance.reg_rev >= incarnation);
        found.extend(last.as_ref().is_some_and(is_withdrawal).then_some(id));
    }
    found
}
