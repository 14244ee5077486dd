//! Keeps a call waiting at the registry, and responds to the queries of `registryctl logs` that it returns.

use std::convert::Infallible;
use std::time::Duration;

use flux_client::internal::retry_pause;
use flux_session::Session;
use proto::registry::v1::ServeLogsRequest;
use tokio::time::{Instant, sleep};

use super::store::Store;

/// How long the registry holds a call.
const HOLD_MS: u32 = 5_000;
/// The pause before each call, unless the last one was held. It limits the work that readers can cause.
const CALL_GAP: Duration = Duration::from_millis(10);
/// The pause after a refusal, such as that of an older registry.
const REFUSAL_GAP: Duration = Duration::from_secs(5);

pub(super) async fn serve(session: &Session<'_>, store: &Store, service: &str, host: &str) -> Infallible {
    let mut idle = ServeLogsRequest::default();
    (idle.service, idle.host, idle.wait_ms) = (service.to_owned(), host.to_owned(), HOLD_MS);
    idle.id = format!("{:016x}", store.source());
    let mut next: Option<ServeLogsRequest> = None;
    let mut failures = 0u32;
    loop {
        let began = Instant::now();
        let result = session.call(next.take().unwrap_or_else(|| idle.clone())).await;
        failures = if result.is_ok() { 0 } else { failures.saturating_add(1) };
        let gap = match result {
            Ok(answer) if answer.value.query_id == 0 => CALL_GAP.saturating_sub(began.elapsed()),
            Ok(answer) => {
                let (query, request) = (answer.value, next.insert(idle.clone()));
                (request.query_id, request.page) =
                    (query.query_id, Some(store.page(query.position, query.bytes_max as usize)));
                CALL_GAP
            }
            // The registration and the follower log these errors.
            Err(error) if error.is_retryable() => retry_pause(failures),
            Err(_) => REFUSAL_GAP,
        };
        if !gap.is_zero() {
            sleep(gap).await;
        }
    }
}
