//! Tracing: context propagation to endpoints, span export and debug headers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use http::{Method, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use testkit::pki::Pki;

use crate::backend::{Backend, ClosingBackend};
use crate::balancer::{Balancer, eventually, system, system_with};
use crate::client::{self, request};
use crate::registry::Registry;

/// A protobuf message decoded without a schema: values by field number.
#[derive(Clone, Debug, Default)]
struct Message(BTreeMap<u64, Vec<Value>>);

#[derive(Clone, Debug)]
enum Value {
    Number(u64),
    Bytes(Vec<u8>),
}

impl Message {
    fn read(mut bytes: &[u8]) -> Message {
        let mut message = Message::default();
        while !bytes.is_empty() {
            let key = varint(&mut bytes);
            let value = match key & 7 {
                0 => Value::Number(varint(&mut bytes)),
                1 => Value::Number(u64::from_le_bytes(take(&mut bytes, 8).try_into().unwrap())),
                2 => {
                    let len = varint(&mut bytes) as usize;
                    Value::Bytes(take(&mut bytes, len).to_vec())
                }
                other => panic!("wire type {other}"),
            };
            message.0.entry(key >> 3).or_default().push(value);
        }
        message
    }

    fn all(&self, field: u64) -> Vec<Message> {
        self.0.get(&field).into_iter().flatten().map(|value| Message::read(bytes(value))).collect()
    }

    fn bytes(&self, field: u64) -> Vec<u8> {
        self.0.get(&field).map(|values| bytes(&values[0]).to_vec()).unwrap_or_default()
    }

    fn text(&self, field: u64) -> String {
        String::from_utf8(self.bytes(field)).expect("UTF-8")
    }

    fn number(&self, field: u64) -> u64 {
        match self.0.get(&field).map(|values| &values[0]) {
            Some(Value::Number(number)) => *number,
            other => panic!("field {field} is {other:?}"),
        }
    }

    /// Returns the attributes in `field`. A KeyValue has its key in field 1 and its value in field 2. The value has a
    /// string in field 1 or an integer in field 3.
    fn attributes(&self, field: u64) -> BTreeMap<String, String> {
        let pair = |pair: Message| {
            let value = &pair.all(2)[0];
            let text = if value.0.contains_key(&1) { value.text(1) } else { value.number(3).to_string() };
            (pair.text(1), text)
        };
        self.all(field).into_iter().map(pair).collect()
    }
}

fn bytes(value: &Value) -> &[u8] {
    match value {
        Value::Bytes(bytes) => bytes,
        Value::Number(number) => panic!("{number} where a message should be"),
    }
}

fn take<'a>(bytes: &mut &'a [u8], n: usize) -> &'a [u8] {
    let (taken, rest) = bytes.split_at(n);
    *bytes = rest;
    taken
}

fn varint(bytes: &mut &[u8]) -> u64 {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = take(bytes, 1)[0];
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return value;
        }
    }
    panic!("unterminated varint")
}

/// A span, decoded with the field numbers of `opentelemetry/proto/trace/v1/trace.proto`.
#[derive(Clone, Debug)]
pub struct Span {
    trace: String,
    id: String,
    state: String,
    parent: String,
    name: String,
    kind: u64,
    nanos: std::ops::Range<u64>,
    pub attributes: BTreeMap<String, String>,
    /// Code and message of its status, if it has one.
    pub status: Option<(u64, String)>,
}

fn spans(body: &[u8]) -> Vec<Span> {
    let mut found = Vec::new();
    for resource in Message::read(body).all(1) {
        let about = resource.all(1)[0].attributes(1);
        assert_eq!(about["service.name"], "lb-traced");
        assert!(about.contains_key("service.version"), "{about:?}");
        for scope in resource.all(2) {
            assert_eq!(scope.all(1)[0].text(1), "balancer");
            found.extend(scope.all(2).iter().map(|span| Span {
                trace: hex::encode(span.bytes(1)),
                id: hex::encode(span.bytes(2)),
                state: span.text(3),
                parent: hex::encode(span.bytes(4)),
                name: span.text(5),
                kind: span.number(6),
                nanos: span.number(7)..span.number(8),
                attributes: span.attributes(9),
                status: span.all(15).first().map(|s| (s.number(3), s.text(2))),
            }));
        }
    }
    found
}

/// An OTLP collector. It accepts `POST /v1/traces` after rejecting a given number of requests with 503.
pub struct Collector {
    address: SocketAddr,
    spans: Arc<Mutex<Vec<Span>>>,
    _server: tokio::task::JoinSet<()>,
}

impl Collector {
    pub async fn start(refuses: usize) -> Collector {
        Collector::start_with(refuses, None).await
    }

    /// With `tls`, it also requires a token.
    async fn start_with(refuses: usize, tls: Option<Arc<flux_tls::Server>>) -> Collector {
        let token = tls.is_some().then_some("Bearer s3cret");
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let all: Arc<Mutex<Vec<Span>>> = Arc::default();
        let left = Arc::new(AtomicUsize::new(refuses));
        let mut server = tokio::task::JoinSet::new();
        let kept = all.clone();
        server.spawn(async move {
            let mut connections = tokio::task::JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let (all, left) = (kept.clone(), left.clone());
                let service = service_fn(move |request: Request<Incoming>| {
                    let (all, left) = (all.clone(), left.clone());
                    async move {
                        assert_eq!((request.method(), request.uri().path()), (&Method::POST, "/v1/traces"));
                        assert_eq!(request.headers()["content-type"], "application/x-protobuf");
                        assert_eq!(
                            request.headers().get("authorization").map(|it| it.to_str().unwrap()),
                            token
                        );
                        let body = request.into_body().collect().await.unwrap().to_bytes();
                        let mut answer = Response::new(Full::<Bytes>::default());
                        match left.try_update(Ordering::SeqCst, Ordering::SeqCst, |n| n.checked_sub(1)) {
                            Ok(_) => *answer.status_mut() = http::StatusCode::SERVICE_UNAVAILABLE,
                            Err(_) => all.lock().unwrap().extend(spans(&body)),
                        }
                        Ok::<_, !>(answer)
                    }
                });
                let http = hyper::server::conn::http1::Builder::new();
                let tls = tls.clone();
                connections.spawn(async move {
                    let Some(tls) = tls else {
                        return http.serve_connection(TokioIo::new(stream), service).await.ok();
                    };
                    let stream = tls.accept(stream).await.ok()?;
                    http.serve_connection(TokioIo::new(stream), service).await.ok()
                });
            }
        });
        Collector { address, spans: all, _server: server }
    }

    pub fn config(&self, ratio: f64) -> String {
        format!("name: lb-traced\ntracing:\n  endpoint: http://{}\n  sampleRatio: {ratio}\n", self.address)
    }

    fn spans(&self) -> Vec<Span> {
        self.spans.lock().unwrap().clone()
    }

    /// Waits for the span of a request for `path`, and returns it with its attempt spans.
    pub async fn request(&self, path: &str) -> (Span, Vec<Span>) {
        let mut found = None;
        eventually(&format!("there is a span for {path}"), async || {
            found =
                self.spans().into_iter().find(|s| s.attributes.get("url.path").is_some_and(|p| p == path));
            found.is_some()
        })
        .await;
        let span = found.unwrap();
        let attempts = self.spans().into_iter().filter(|s| s.parent == span.id).collect();
        (span, attempts)
    }
}

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const CALLER: &str = "00f067aa0ba902b7";

#[tokio::test(flavor = "multi_thread")]
async fn incoming_trace_is_propagated_and_exported() {
    // The collector rejects the first batch, so the balancer must resend it.
    let collector = Collector::start(1).await;
    let (_registry, _backends, lb) = system_with(1, &collector.config(0.0)).await;
    let parent = format!("00-{TRACE}-{CALLER}-01");
    let headers = [("traceparent", parent.as_str()), ("tracestate", "a=1 , b=2")];
    let answer = client::send(lb.http, request(Method::GET, "/traced", &headers, "")).await.unwrap();
    let received = answer.echoed("traceparent");
    let (span, attempts) = collector.request("/traced").await;
    assert_eq!((span.trace.as_str(), span.parent.as_str(), span.state.as_str()), (TRACE, CALLER, "a=1,b=2"));
    assert_eq!((span.name.as_str(), span.kind), ("GET /", 2));
    assert_eq!(span.status, None);
    let attribute = |name: &str| span.attributes.get(name).map(String::as_str).unwrap_or_default();
    assert_eq!((attribute("http.response.status_code"), attribute("http.route")), ("200", "/"));
    assert_eq!((attribute("http.request.method"), attribute("client.address")), ("GET", "127.0.0.1"));
    let [attempt] = &attempts[..] else { panic!("one attempt: {attempts:?}") };
    assert_eq!((attempt.trace.as_str(), attempt.kind), (TRACE, 3));
    assert_eq!(attempt.attributes["balancer.endpoint"], "b0");
    assert_eq!(attempt.attributes["http.response.status_code"], "200");
    assert!(
        span.nanos.start <= attempt.nanos.start && attempt.nanos.start < attempt.nanos.end,
        "{span:?} {attempt:?}"
    );
    assert_eq!(
        received,
        format!("00-{TRACE}-{}-01", attempt.id),
        "the endpoint's parent should be the attempt span"
    );
    assert_eq!(answer.echoed("tracestate"), "a=1,b=2");
    // A trace that the caller did not sample is not sampled here.
    let parent = format!("00-{TRACE}-{CALLER}-00");
    let sent = request(Method::GET, "/unsampled", &[("traceparent", &parent)], "");
    let received = client::send(lb.http, sent).await.unwrap().echoed("traceparent");
    assert!(
        received.starts_with(&format!("00-{TRACE}-"))
            && received.ends_with("-00")
            && !received.contains(CALLER),
        "{received}"
    );
    // An invalid traceparent starts a new trace, and its tracestate is dropped.
    for bad in
        [format!("00-{TRACE}-{CALLER}"), parent.to_uppercase().replace("00F", "00G"), "00-0-0-00".to_owned()]
    {
        let headers = [("traceparent", bad.as_str()), ("tracestate", "a=1")];
        let answer = client::send(lb.http, request(Method::GET, "/bad", &headers, "")).await.unwrap();
        let received = answer.echoed("traceparent");
        assert!(received.len() == 55 && !received.contains(TRACE) && received.ends_with("-02"), "{received}");
        assert_eq!(answer.echoed("tracestate"), "");
    }
    assert_eq!(collector.spans().len(), 2, "{:?}", collector.spans());
    assert!(lb.metrics().await.contains("balancer_spans_dropped_total 0\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_attempt_has_its_own_span() {
    let collector = Collector::start(0).await;
    let (registry, breaker, good) =
        (Registry::start().await, ClosingBackend::start().await, Backend::start("good"));
    registry.register("broken", &breaker.url());
    registry.register("good", &good.url());
    let base = format!("port: 0\nhost: 127.0.0.1\nserviceRegistryURL: {}\n", registry.url());
    let mut lb = Balancer::spawn(&[], &(base + &collector.config(1.0))).await;
    lb.wait_for_rotation(&["broken", "good"]).await;
    let mut n = 0;
    while breaker.requests() == 0 {
        assert_eq!(client::get(lb.http, &format!("/{n}")).await.unwrap().status, 200);
        n += 1;
    }
    let (span, mut attempts) = collector.request(&format!("/{}", n - 1)).await;
    attempts.sort_by_key(|a| a.nanos.start);
    let [failed, made] = &attempts[..] else { panic!("two attempts: {attempts:?}") };
    assert_eq!(span.parent, "", "the request span should be a root span");
    assert_eq!(
        (failed.attributes["balancer.endpoint"].as_str(), failed.status.as_ref().unwrap().0),
        ("broken", 2)
    );
    assert_eq!((made.attributes["balancer.endpoint"].as_str(), &made.status), ("good", &None));
    assert_eq!(made.attributes["http.request.resend_count"], "1");
    assert!(failed.nanos.end <= made.nanos.start);
    // Pending spans are flushed on shutdown.
    let last = request(Method::GET, "/last", &[("connection", "close")], "");
    assert_eq!(client::send(lb.http, last).await.unwrap().status, 200);
    lb.signal(nix::sys::signal::Signal::SIGTERM);
    assert!(lb.exited().await.success());
    collector.request("/last").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn trace_headers_are_unchanged_when_tracing_is_off() {
    let (_registry, _backends, lb) = system(1, &[]).await;
    let headers = [("traceparent", "whatever"), ("tracestate", "A=b,,")];
    let answer = client::send(lb.http, request(Method::GET, "/", &headers, "")).await.unwrap();
    assert_eq!(
        (answer.echoed("traceparent").as_str(), answer.echoed("tracestate").as_str()),
        ("whatever", "A=b,,")
    );
    let none = client::get(lb.http, "/").await.unwrap();
    assert_eq!(none.echoed("traceparent"), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn spans_and_headers_go_over_tls_only_to_a_trusted_collector() {
    let (pki, other) = (Pki::new(), Pki::new());
    let collector = Collector::start_with(0, Some(Arc::new(pki.server("collector", Some(&pki))))).await;
    let (registry, identity) = (Registry::start().await, pki.issue_for("lb", &[]));
    let send = async |trusted: &Pki, path: &str| {
        let tracing = serde_json::json!({
            "endpoint": format!("https://{}", collector.address), "sampleRatio": 1, "serviceName": "lb-traced",
            "headers": {"Authorization": "Bearer ${OTLP_TOKEN}"},
            "caFile": trusted.ca(), "certFile": identity.cert, "keyFile": identity.key,
        });
        let config =
            format!("port: 0\nhost: 127.0.0.1\nserviceRegistryURL: {}\ntracing: {tracing}\n", registry.url());
        let dir = tempfile::tempdir().unwrap();
        let mut command = crate::balancer::command(dir.path());
        command.env("OTLP_TOKEN", "s3cret");
        let lb = Balancer::spawn_as(command, dir, &[], &config).await;
        client::get(lb.http, path).await.unwrap();
        lb
    };
    let (_trusting, wary) = (send(&pki, "/trusted").await, send(&other, "/untrusted").await);
    collector.request("/trusted").await;
    eventually("the export fails", async || wary.log().contains("cannot export spans")).await;
    assert!(wary.log().contains("certificate") && !wary.log().contains("s3cret"), "{}", wary.log());
    assert_eq!(collector.spans().len(), 1);
}

/// Requests are served normally, and the dropped spans are counted.
#[tokio::test(flavor = "multi_thread")]
async fn unavailable_collector_only_loses_spans() {
    let collector = Collector::start(usize::MAX).await;
    let (_registry, _backends, lb) = system_with(1, &collector.config(1.0)).await;
    for _ in 0..10 {
        assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);
    }
    eventually("the dropped spans are counted", async || {
        lb.metrics().await.contains("balancer_spans_dropped_total 20\n")
    })
    .await;
    assert!(
        lb.log().contains("cannot export spans; dropping them until the collector recovers"),
        "{}",
        lb.log()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn debug_headers_are_sent_only_when_requested_and_enabled() {
    let (registry, _backends, lb) = system_with(1, "debugHeaders: true\n").await;
    let asked = |path: &str| request(Method::GET, path, &[("x-balancer-debug", "1")], "");
    let received = client::send(lb.http, asked("/")).await.unwrap();
    assert_eq!(received.header("x-balancer-route"), "/");
    assert_eq!(received.header("x-balancer-endpoint"), "b0");
    assert_eq!(received.header("x-balancer-attempts"), "1");
    assert!(received.header("x-balancer-pool-age").parse::<f64>().is_ok(), "{:?}", received.headers);
    let timing = received.header("server-timing");
    let durations: Vec<f64> =
        timing.split("dur=").skip(1).map(|d| d.split(',').next().unwrap().parse().unwrap()).collect();
    assert!(durations.len() == 2 && durations[0] >= durations[1], "{timing}");
    let plain = client::get(lb.http, "/").await.unwrap();
    assert!(!plain.headers.keys().any(|k| k.as_str().starts_with("x-balancer") || k == "server-timing"));
    registry.deregister("b0");
    eventually("the endpoint is removed", async || lb.endpoint("b0", "id").await.is_null()).await;
    let refused = client::send(lb.http, asked("/")).await.unwrap();
    assert_eq!((refused.status, refused.header("x-balancer-attempts").as_str()), (503, "0"));

    let (_registry, _backends, closed) = system_with(1, "serverTiming: true\n").await;
    let answer = client::send(closed.http, asked("/")).await.unwrap();
    assert!(answer.header("server-timing").starts_with("total;dur="), "{:?}", answer.headers);
    assert_eq!(answer.header("x-balancer-endpoint"), "", "debug headers are disabled");
}
