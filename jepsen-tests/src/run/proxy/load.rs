//! Clients that send requests through the balancers at a fixed rate and record each result.
//!
//! A client uses one balancer until its connection closes, then switches to the other. An unsent request is always
//! retried. A request that was sent but not answered is retried only if it is a GET.

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::{Request as HttpRequest, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout};
use tokio_util::sync::CancellationToken;

use super::super::recorder::Recorder;
use super::listener_config::{self, Trusted, tls_of};
use crate::history::write_line;
use crate::plan;
use crate::traffic::{Header, Method, Outcome, REQUESTS, Request};

/// The timeout of one attempt, and the time after which a request is no longer retried.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before a retry.
const PAUSE: Duration = Duration::from_millis(10);
/// The maximum body size, which exceeds a balancer's read buffer.
const BODY_BYTES_MAX: usize = 24 << 10;
/// The header that identifies a request.
const REQUEST_ID: &str = "x-request-id";

/// The state shared by all load clients.
#[derive(Clone, Debug)]
pub(super) struct Load {
    /// Names and addresses of the balancers.
    pub balancers: Arc<[(String, SocketAddr)]>,
    /// The trusted certificates, if the client uses TLS.
    pub trusted: Option<watch::Receiver<Trusted>>,
    /// The target service.
    pub service: Arc<str>,
    pub recorder: Recorder,
    pub ledger: Ledger,
    pub stop: CancellationToken,
}

/// The writer of `requests.jsonl`.
#[derive(Clone, Debug)]
pub(super) struct Ledger(Arc<Mutex<RequestFile>>);

#[derive(Debug)]
struct RequestFile {
    file: BufWriter<File>,
    failed: Option<std::io::Error>,
}

impl Ledger {
    /// Creates the file and writes its header.
    pub(super) fn begin(dir: &Path, header: &Header) -> std::io::Result<Self> {
        let mut file = BufWriter::new(File::create(dir.join(REQUESTS))?);
        write_line(&mut file, header)?;
        Ok(Self(Arc::new(Mutex::new(RequestFile { file, failed: None }))))
    }

    fn note(&self, request: &Request) {
        let mut log = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Err(error) = write_line(&mut log.file, request) {
            log.failed.get_or_insert(error);
        }
    }

    /// Flushes the file, or returns the first write error.
    pub(super) fn flush(&self) -> std::io::Result<()> {
        let mut log = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match log.failed.take() {
            Some(error) => Err(error),
            None => log.file.flush(),
        }
    }
}

type Sender = http1::SendRequest<Full<Bytes>>;

/// How one attempt ended.
enum Attempt {
    /// No part of the request was sent.
    Unsent(String),
    Ended(Outcome, Option<String>, Option<String>),
}

/// Runs the `nth` of `count` clients, which together send `rate` requests per second until stopped.
pub(super) async fn client(load: Load, seed: u64, nth: u32, count: u32, rate: u32) {
    let mut rng = plan::rng(seed, &format!("client-{nth}"));
    let every = Duration::from_secs(1) * count / rate;
    let mut turns = interval_at(Instant::now() + every * nth / count, every);
    turns.set_missed_tick_behavior(MissedTickBehavior::Burst);
    let mut line = Line { at: nth as usize % load.balancers.len(), kept: None };
    for asked in 0_u64.. {
        tokio::select! {
            () = load.stop.cancelled() => return,
            _ = turns.tick() => {}
        }
        let method = if rng.bool() { Method::Get } else { Method::Post };
        // A POST without a body is the easiest for a balancer to retry by mistake.
        let is_empty = method == Method::Get || rng.u8(..3) == 0;
        let mut body = vec![0; if is_empty { 0 } else { rng.usize(0..=BODY_BYTES_MAX) }];
        rng.fill(&mut body);
        let request = line.ask(&load, format!("{nth}-{asked}"), method, body.into()).await;
        load.ledger.note(&request);
    }
}

/// A client's connection.
struct Line {
    at: usize,
    kept: Option<Sender>,
}

impl Line {
    /// Sends one request, with retries, and returns its record.
    async fn ask(&mut self, load: &Load, id: String, method: Method, body: Bytes) -> Request {
        let (begun, deadline) = (load.recorder.now(), Instant::now() + TIMEOUT);
        let mut tries = 0;
        let (balancer, outcome, instance, why) = loop {
            tries += 1;
            let asked = load.balancers[self.at].0.clone();
            let attempt = timeout(TIMEOUT, self.attempt(load, &id, method, &body)).await;
            let attempt = attempt
                .unwrap_or_else(|_| ended(Outcome::Refused, format!("no response within {TIMEOUT:?}")));
            let again = Instant::now() < deadline;
            match attempt {
                Attempt::Unsent(_) if again => tries -= 1,
                Attempt::Ended(Outcome::Lost, ..) if again && method == Method::Get => {}
                Attempt::Unsent(why) => break (asked, Outcome::Refused, None, Some(why)),
                Attempt::Ended(outcome, instance, why) => {
                    if outcome == Outcome::Lost {
                        self.at = (self.at + 1) % load.balancers.len();
                    }
                    break (asked, outcome, instance, why);
                }
            }
            self.at = (self.at + 1) % load.balancers.len();
            tokio::time::sleep(PAUSE).await;
        };
        Request { id, method, balancer, begun, ended: load.recorder.now(), outcome, tries, instance, why }
    }

    async fn attempt(&mut self, load: &Load, id: &str, method: Method, body: &Bytes) -> Attempt {
        let (name, address) = &load.balancers[self.at];
        let mut sender = match self.kept.take() {
            Some(sender) => sender,
            None => match connect(*address, load.trusted.as_ref()).await {
                Ok(sender) => sender,
                Err(error) => return Attempt::Unsent(format!("{name}: {error:#}")),
            },
        };
        let verb = if method == Method::Post { http::Method::POST } else { http::Method::GET };
        let request = HttpRequest::builder().method(verb).uri("/echo").header("host", &*load.service);
        let request = request.header(REQUEST_ID, id).body(Full::new(body.clone())).expect("a valid request");
        let response = match sender.try_send_request(request).await {
            Ok(response) => response,
            Err(mut error) => {
                let why = format!("{name}: {}", error.error());
                return match error.take_message() {
                    Some(_) => Attempt::Unsent(why),
                    None => ended(Outcome::Lost, why),
                };
            }
        };
        let (head, answer) = response.into_parts();
        let Ok(answer) = answer.collect().await else {
            return ended(
                Outcome::BrokeOff,
                format!("{name}: truncated response with status {}", head.status),
            );
        };
        let answer = answer.to_bytes();
        if head.status != StatusCode::OK {
            let what = String::from_utf8_lossy(&answer);
            return ended(Outcome::Refused, format!("{name}: {} {}", head.status, what.trim()));
        }
        if sender.ready().await.is_ok() {
            self.kept = Some(sender);
        }
        compare(id, body, head.headers.get(REQUEST_ID).and_then(|value| value.to_str().ok()), &answer)
    }
}

fn ended(outcome: Outcome, why: String) -> Attempt {
    Attempt::Ended(outcome, None, Some(why))
}

/// Connects to the balancer at `address`, with TLS if `trusted` is given.
async fn connect(address: SocketAddr, trusted: Option<&watch::Receiver<Trusted>>) -> anyhow::Result<Sender> {
    let Some(trusted) = trusted else {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        return begin(stream).await;
    };
    let trusted = trusted.borrow().clone();
    begin(listener_config::connect(tls_of(address), &trusted).await?).await
}

async fn begin(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> anyhow::Result<Sender> {
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection); // The task ends with the connection, and its errors surface in the request.
    Ok(sender)
}

/// A backend's description of the request that it received.
#[derive(Deserialize)]
struct Echo {
    instance: String,
    body_bytes: usize,
    body_crc32c: u32,
}

/// Checks that a response matches the request's id and body.
fn compare(id: &str, body: &[u8], source: Option<&str>, answer: &[u8]) -> Attempt {
    let echo: Echo = match serde_json::from_slice(answer) {
        Ok(echo) => echo,
        Err(error) => return ended(Outcome::Mixed, format!("invalid response body: {error}")),
    };
    if source != Some(id) {
        return ended(Outcome::Mixed, format!("received the response to request {source:?}"));
    }
    if (echo.body_bytes, echo.body_crc32c) != (body.len(), crc32c::crc32c(body)) {
        return ended(
            Outcome::Mixed,
            format!(
                "the body differs: the backend received {} bytes, the client sent {}",
                echo.body_bytes,
                body.len()
            ),
        );
    }
    Attempt::Ended(Outcome::Ok, Some(echo.instance), None)
}
