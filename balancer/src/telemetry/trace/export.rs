//! Sends spans to a collector as OTLP/HTTP protobuf, one batch at a time.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::header::{CONTENT_TYPE, RETRY_AFTER, USER_AGENT};
use http::{HeaderMap, HeaderValue, StatusCode, Uri};
use http_body_util::{BodyExt, Limited};
use prometheus::IntCounter;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::connection::Connection;
use super::otlp::{self, PartialSuccess};
use super::{Settings, Span};

#[cfg(test)]
mod tests;

/// How often the queue is drained. Polling spares the workers a wake-up per span.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Maximum spans per request, at a few hundred bytes each.
const BATCH_MAX: usize = 512;

/// The timeout of one export request, as the OTLP specification suggests.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum attempts for a batch that fails with a retryable error. The delay between them doubles, and is
/// shortened at random by up to half.
const ATTEMPTS_MAX: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The longest `Retry-After` that is honoured, so that one faulty response cannot stop tracing for good.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);

/// A longer response body is ignored. It holds at most a count and a message.
const RESPONSE_BYTES_MAX: usize = 64 * 1024;

/// A collector's message is truncated to this many characters in the log.
const MESSAGE_CHARS_MAX: usize = 256;

/// The minimum time between warnings about partial successes, which can occur with every batch.
const PARTIAL_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The task that drains the span queue and sends it to the collector.
pub struct Exporter {
    service_name: String,
    name: String,
    collector: Uri,
    connection: Connection,
    headers: HeaderMap,
    spans: mpsc::Receiver<Span>,
    dropped: IntCounter,
    is_failing: bool,
    /// No request is sent before this time, not even for another batch.
    resume_at: Instant,
    next_partial_warning: Instant,
}

impl Exporter {
    /// Creates an exporter for the `spans` of the balancer `name`. `dropped` counts the spans that are not delivered.
    pub fn new(
        settings: &Settings,
        name: &str,
        spans: mpsc::Receiver<Span>,
        dropped: IntCounter,
    ) -> Result<Exporter, flux_tls::Error> {
        let mut headers = settings.headers.clone();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
        let agent = HeaderValue::from_static(concat!("balancer/", env!("CARGO_PKG_VERSION")));
        headers.entry(USER_AGENT).or_insert(agent);
        Ok(Exporter {
            service_name: settings.service_name.as_deref().unwrap_or(name).to_owned(),
            name: name.to_owned(),
            collector: settings.endpoint.clone(),
            connection: Connection::new(settings.endpoint.clone(), settings.load_tls()?),
            headers,
            spans,
            dropped,
            is_failing: false,
            resume_at: Instant::now(),
            next_partial_warning: Instant::now(),
        })
    }

    /// Runs until `stop` is cancelled, then sends the remaining spans. Each batch can take the full export timeout.
    pub async fn run(mut self, stop: CancellationToken) {
        loop {
            let is_last = tokio::select! {
                () = stop.cancelled() => true,
                () = tokio::time::sleep(POLL_INTERVAL) => false,
            };
            loop {
                let batch = self.batch();
                if batch.is_empty() {
                    break;
                }
                self.send(batch, &stop).await;
            }
            if is_last {
                return;
            }
        }
    }

    fn batch(&mut self) -> Vec<Span> {
        std::iter::from_fn(|| self.spans.try_recv().ok()).take(BATCH_MAX).collect()
    }

    async fn send(&mut self, batch: Vec<Span>, stop: &CancellationToken) {
        let spans = batch.len() as u64;
        let body = Bytes::from(otlp::request(&self.service_name, &self.name, batch));
        let mut why = "the collector asked for a pause".to_owned();
        for attempt in 0..ATTEMPTS_MAX {
            if Instant::now() < self.resume_at
                && stop.run_until_cancelled(sleep_until(self.resume_at)).await.is_none()
            {
                break;
            }
            let error = match self.post(body.clone()).await {
                Ok(partial) => return self.delivered(spans, &partial),
                Err(error) => error,
            };
            why = error.why;
            let Some(requested) = error.retry_after else { break };
            let backoff = match attempt + 1 {
                ATTEMPTS_MAX => Duration::ZERO,
                _ => (RETRY_DELAY * (1 << attempt)).mul_f64(1.0 - fastrand::f64() / 2.0),
            };
            self.resume_at = Instant::now() + requested.max(backoff);
        }
        if !std::mem::replace(&mut self.is_failing, true) {
            warn!(collector = %self.collector, why, "cannot export spans; dropping them until the collector recovers");
        }
        self.dropped.inc_by(spans);
    }

    /// Records that the collector received a batch of `spans`. Spans that it rejected must not be sent again.
    fn delivered(&mut self, spans: u64, partial: &PartialSuccess) {
        if std::mem::take(&mut self.is_failing) {
            info!(collector = %self.collector, "span export recovered");
        }
        let rejected = u64::try_from(partial.rejected_spans).unwrap_or_default().min(spans);
        if *partial != PartialSuccess::default() && self.next_partial_warning <= Instant::now() {
            self.next_partial_warning = Instant::now() + PARTIAL_WARNING_INTERVAL;
            let why = shortened(&partial.error_message);
            warn!(collector = %self.collector, rejected, why, "the collector reported a partial success");
        }
        self.dropped.inc_by(rejected);
    }

    async fn post(&mut self, body: Bytes) -> Result<PartialSuccess, ExportError> {
        let deadline = Instant::now() + EXPORT_TIMEOUT;
        let no_response = |why| ExportError { why, retry_after: Some(Duration::ZERO) };
        let response = self.connection.post(self.headers.clone(), body);
        let (head, body) = match timeout_at(deadline, response).await {
            Ok(Ok(response)) => response.into_parts(),
            Ok(Err(error)) => return Err(no_response(reason(&*error))),
            Err(_) => return Err(no_response(format!("no response within {EXPORT_TIMEOUT:?}"))),
        };
        let body = match timeout_at(deadline, Limited::new(body, RESPONSE_BYTES_MAX).collect()).await {
            Ok(Ok(body)) => body.to_bytes(),
            _ => Bytes::new(),
        };
        if head.status.is_success() {
            return Ok(otlp::partial_success(&body));
        }
        // OTLP forbids retrying any other status.
        let may_retry = matches!(
            head.status,
            StatusCode::TOO_MANY_REQUESTS
                | StatusCode::BAD_GATEWAY
                | StatusCode::SERVICE_UNAVAILABLE
                | StatusCode::GATEWAY_TIMEOUT
        );
        let requested = head
            .headers
            .get(RETRY_AFTER)
            .and_then(|value| retry_after(value.to_str().ok()?, SystemTime::now()));
        let message = otlp::error_message(&body).map(|text| format!(": {}", shortened(&text)));
        Err(ExportError {
            why: format!("the collector responded with {}{}", head.status, message.unwrap_or_default()),
            retry_after: may_retry.then(|| requested.unwrap_or_default()),
        })
    }
}

struct ExportError {
    why: String,
    /// The minimum wait before the next request, or `None` if the batch must not be sent again.
    retry_after: Option<Duration>,
}

/// Parses `Retry-After`, which is a number of seconds or a date (RFC 9110 §10.2.3).
fn retry_after(value: &str, now: SystemTime) -> Option<Duration> {
    let wait = match !value.is_empty() && value.bytes().all(|b| b.is_ascii_digit()) {
        true => Duration::from_secs(value.parse().unwrap_or(u64::MAX)),
        false => httpdate::parse_http_date(value).ok()?.duration_since(now).unwrap_or_default(),
    };
    Some(wait.min(RETRY_AFTER_MAX))
}

fn shortened(message: &str) -> String {
    message.chars().take(MESSAGE_CHARS_MAX).collect()
}

/// Returns the root cause of `error`, because the outer errors only state that the request failed.
fn reason(error: &dyn std::error::Error) -> String {
    let mut inner = error;
    while let Some(source) = inner.source() {
        inner = source;
    }
    inner.to_string()
}
