//! Keeps a call waiting at the registry, and responds to the queries of `registryctl logs` that it returns.

use std::time::{Duration, SystemTime};

use flux_client::internal::retry_pause;
use flux_session::Session;
use flux_session::output::unix_ms;
use proto::registry::v1::{LogEntry, LogPage, ServeLogsRequest, ServeLogsResponse};
use tokio::time::{Instant, sleep};

use super::{Capture, WITHHELD};

/// How long the registry holds a call.
const HOLD_MS: u32 = 5_000;
/// The pause before each call, unless the last one was held. It limits the work that readers can cause.
const CALL_GAP: Duration = Duration::from_millis(10);
/// The pause after a refusal.
const REFUSAL_GAP: Duration = Duration::from_secs(5);

pub(super) async fn serve(session: &Session<'_>, capture: &Capture, service: &str, host: &str) -> ! {
    let mut idle = ServeLogsRequest::default();
    (idle.service, idle.host, idle.wait_ms) = (service.to_owned(), host.to_owned(), HOLD_MS);
    idle.id = format!("{:016x}", capture.store.source());
    let mut query: Option<ServeLogsResponse> = None;
    let mut failures = 0u32;
    loop {
        // The registry may have restarted with other settings since the last call.
        let is_known = capture.is_public.get()
            || failures == 0 && capture.has_tokens.get()
            || learn_authentication(session, capture).await;
        let mut request = idle.clone();
        if let Some(query) = query.take().filter(|_| is_known) {
            request.query_id = query.query_id;
            request.page = Some(match capture.may_send() {
                true => capture.store.page(query.position, query.bytes_max as usize),
                false => withheld(query.position),
            });
        }
        let began = Instant::now();
        let result = session.call(request).await;
        failures = if result.is_ok() { 0 } else { failures.saturating_add(1) };
        if let Ok(answer) = &result {
            capture.has_tokens.set(answer.value.authentication_enabled);
        }
        let gap = match result {
            Ok(answer) if answer.value.query_id == 0 => CALL_GAP.saturating_sub(began.elapsed()),
            Ok(answer) => {
                query = Some(answer.value);
                CALL_GAP
            }
            // The registration and the event loop log these errors.
            Err(error) if error.is_retryable() => retry_pause(failures),
            Err(_) => REFUSAL_GAP,
        };
        if !gap.is_zero() {
            sleep(gap).await;
        }
    }
}

/// Asks whether the registry has tokens, and returns whether it has responded.
async fn learn_authentication(session: &Session<'_>, capture: &Capture) -> bool {
    let answer = Box::pin(session.client.whoami()).await;
    answer.map(|answer| capture.has_tokens.set(answer.value.authentication_enabled)).is_ok()
}

/// Returns a page that tells a reader once why there is no output.
fn withheld(position: u64) -> LogPage {
    let mut page = LogPage::default();
    page.next = position.max(1);
    page.end = page.next;
    if position == 0 {
        let entry = LogEntry {
            at_ms: unix_ms(SystemTime::now()),
            copy: "registryctl".to_owned(),
            text: WITHHELD.to_owned(),
            ..Default::default()
        };
        page.entries.push(entry);
    }
    page
}
