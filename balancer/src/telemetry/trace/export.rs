//! Sends spans to a collector as OTLP/HTTP protobuf, one batch at a time.

use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, Request, StatusCode, Uri};
use http_body_util::Full;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use prometheus::IntCounter;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::{Settings, Span, otlp};

/// How often the queue is drained. Polling spares the workers a wake-up per span.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Maximum spans per request, at a few hundred bytes each.
const BATCH_MAX: usize = 512;

/// The timeout of one export request, as the OTLP specification suggests.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum attempts for a batch that fails with a retryable error. The delay between them grows linearly.
const ATTEMPTS_MAX: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The task that drains the span queue and sends it to the collector.
pub struct Exporter {
    name: String,
    collector: Uri,
    client: Client<HttpConnector, Full<Bytes>>,
    spans: mpsc::Receiver<Span>,
    dropped: IntCounter,
    is_failing: bool,
}

impl Exporter {
    /// Creates an exporter for `spans` with the service name `name`. `dropped` counts the spans that are not delivered.
    pub fn new(
        settings: &Settings,
        name: &str,
        spans: mpsc::Receiver<Span>,
        dropped: IntCounter,
    ) -> Exporter {
        Exporter {
            name: name.to_owned(),
            collector: settings.endpoint.clone(),
            client: Client::builder(TokioExecutor::new()).build(HttpConnector::new()),
            spans,
            dropped,
            is_failing: false,
        }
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
        let body = Bytes::from(otlp::request(&self.name, batch));
        let mut attempts = 0;
        let why = loop {
            attempts += 1;
            match self.post(body.clone()).await {
                Ok(()) => {
                    if std::mem::take(&mut self.is_failing) {
                        info!(collector = %self.collector, "span export recovered");
                    }
                    return;
                }
                Err(ExportError { why, may_retry }) if !may_retry || attempts == ATTEMPTS_MAX => break why,
                Err(ExportError { why, .. }) => {
                    tokio::select! {
                        () = tokio::time::sleep(RETRY_DELAY * attempts) => {}
                        () = stop.cancelled() => break why,
                    }
                }
            }
        };
        self.dropped.inc_by(spans);
        if !std::mem::replace(&mut self.is_failing, true) {
            warn!(collector = %self.collector, why, "cannot export spans; dropping them until the collector recovers");
        }
    }

    async fn post(&self, body: Bytes) -> Result<(), ExportError> {
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = self.collector.clone();
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
        let response = match tokio::time::timeout(EXPORT_TIMEOUT, self.client.request(request)).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => return Err(ExportError { why: reason(&error), may_retry: true }),
            Err(_) => {
                return Err(ExportError {
                    why: format!("no response within {EXPORT_TIMEOUT:?}"),
                    may_retry: true,
                });
            }
        };
        let status = response.status();
        // https://opentelemetry.io/docs/specs/otlp/#failures-1
        let may_retry = matches!(
            status,
            StatusCode::TOO_MANY_REQUESTS
                | StatusCode::BAD_GATEWAY
                | StatusCode::SERVICE_UNAVAILABLE
                | StatusCode::GATEWAY_TIMEOUT
        );
        match status.is_success() {
            true => Ok(()),
            false => Err(ExportError { why: format!("the collector responded with {status}"), may_retry }),
        }
    }
}

struct ExportError {
    why: String,
    may_retry: bool,
}

/// Returns the root cause of `error`, because the outer errors only state that the request failed.
fn reason(error: &dyn std::error::Error) -> String {
    let mut inner = error;
    while let Some(source) = inner.source() {
        inner = source;
    }
    inner.to_string()
}
