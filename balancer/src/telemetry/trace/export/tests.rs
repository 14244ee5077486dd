use std::sync::{Arc, Mutex};

use super::*;
use crate::telemetry::trace::Kind;
use crate::telemetry::trace::context::{SpanId, TraceId};

/// A collector's status, `Retry-After` and body.
type Reply = (u16, &'static str, &'static [u8]);

/// Starts a collector that sends `replies` in turn. Returns an exporter for it, and the time of each request.
async fn exporter(replies: &'static [Reply]) -> (Exporter, Arc<Mutex<Vec<Instant>>>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}/v1/traces", listener.local_addr().unwrap()).parse().unwrap();
    let requests = Arc::<Mutex<Vec<Instant>>>::default();
    let times = requests.clone();
    let router = axum::Router::new().fallback(move |_: Bytes| {
        let mut times = times.lock().unwrap();
        let (status, retry_after, body) = replies[times.len()];
        times.push(Instant::now());
        std::future::ready((StatusCode::from_u16(status).unwrap(), [(RETRY_AFTER, retry_after)], body))
    });
    tokio::spawn(axum::serve(listener, router).into_future());
    let settings =
        Settings { endpoint, sample_ratio: 1.0, service_name: None, headers: HeaderMap::new(), tls: None };
    let dropped = IntCounter::new("a", "a").unwrap();
    (Exporter::new(&settings, "lb", mpsc::channel(1).1, dropped).unwrap(), requests)
}

fn batch() -> Vec<Span> {
    let span = Span {
        trace: TraceId(1),
        id: SpanId(1),
        parent: None,
        state: String::new(),
        name: "GET".to_owned(),
        kind: Kind::Server,
        began: SystemTime::UNIX_EPOCH,
        took: Duration::ZERO,
        attributes: Vec::new(),
        error: None,
    };
    vec![span; 3]
}

#[tokio::test]
async fn retry_waits_as_long_as_the_collector_asks() {
    let (mut exporter, requests) = exporter(&[(429, "2", b""), (200, "", b"")]).await;
    exporter.send(batch(), &CancellationToken::new()).await;
    let requests = requests.lock().unwrap();
    assert!(requests[1] - requests[0] >= Duration::from_secs(2), "{requests:?}");
    assert_eq!(exporter.dropped.get(), 0);
}

#[tokio::test]
async fn pause_covers_later_batches_and_does_not_delay_shutdown() {
    let (mut exporter, requests) = exporter(&[(503, "100", b"")]).await;
    let stop = CancellationToken::new();
    stop.cancel();
    exporter.send(batch(), &stop).await;
    exporter.send(batch(), &stop).await;
    assert_eq!((requests.lock().unwrap().len(), exporter.dropped.get()), (1, 6));
}

#[tokio::test]
async fn rejected_spans_are_counted_and_not_sent_again() {
    // partial_success { rejected_spans: 2, error_message: "no" }, then { rejected_spans: 100 }.
    let replies: &[Reply] = &[
        (200, "", b"\x0a\x06\x08\x02\x12\x02no"),
        (200, "", b"\x0a\x02\x08\x64"),
        (200, "", b"{}"),
        (400, "1", b"\x12\x02no"),
        (500, "1", b""),
    ];
    let (mut exporter, requests) = exporter(replies).await;
    for (sent, dropped) in (1..).zip([2, 5, 5, 8, 11]) {
        exporter.send(batch(), &CancellationToken::new()).await;
        assert_eq!((requests.lock().unwrap().len(), exporter.dropped.get()), (sent, dropped));
    }
}

#[test]
fn retry_after_is_seconds_or_a_date() {
    let now = httpdate::parse_http_date("Sun, 06 Nov 1994 08:49:37 GMT").unwrap();
    for (value, want) in [
        ("7", Some(7)),
        ("99999999999999999999999", Some(300)),
        ("Sun, 06 Nov 1994 08:49:47 GMT", Some(10)),
        ("Sun, 06 Nov 1994 08:00:00 GMT", Some(0)),
        ("-1", None),
        ("", None),
    ] {
        assert_eq!(retry_after(value, now), want.map(Duration::from_secs), "{value}");
    }
}
