#![allow(clippy::unwrap_used)] // A panic is how a test fails.

use std::sync::Arc;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;
use crate::control::record::{Change, Event, InstanceStatus, ProbeOptions, Record};
use crate::control::state::{Policy, State};

/// Only a hanging probe takes this long.
const TEST_TIMEOUT: Duration = Duration::from_secs(15);

fn order(port: u16, path: &str, method: Option<Probe>) -> ProbeOrder {
    let record = Record {
        is_being_checked: false,
        succession: None,
        slot: None,
        has_automatic_port: false,
        deadline: None,
        id: "a".into(),
        service: "web".into(),
        url: format!("http://127.0.0.1:{port}"),
        health_path: path.into(),
        weight: 1,
        zone: String::new(),
        version: String::new(),
        probe: method,
        probe_options: ProbeOptions { service: "shop.Cart".into(), ..ProbeOptions::default() }.shared(),
        protocol: None,
        intent: InstanceStatus::Serve,
        incarnation: 1,
        is_consul_check: false,
        fallback_address: None,
        ttl_ms: None,
        tags: Default::default(),
    };
    let mut state = State::new(Policy::default());
    let now = std::time::Instant::now();
    state.apply(Change::Events { revision: 1, events: vec![Event::Put(record)] }, now);
    state.due(now, 1).remove(0)
}

fn prober(method: Probe) -> Prober {
    Prober {
        timeout: TEST_TIMEOUT,
        method,
        statuses: vec![200, 204],
        idle: Arc::new(IdleConnections::new(8)),
    }
}

/// Starts a server that replies to every connection with `bytes`.
async fn answering(bytes: &'static [u8]) -> (u16, tokio::task::JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let task = tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = [0; 1024];
            let _ = stream.read(&mut request).await;
            let _ = stream.write_all(bytes).await;
        }
    });
    (port, task)
}

/// Returns a port without a listener.
async fn closed() -> u16 {
    TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().port()
}

#[tokio::test]
async fn configured_statuses_pass_and_redirects_are_not_followed() {
    let elsewhere = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let location = elsewhere.local_addr().unwrap();
    let redirect =
        format!("HTTP/1.1 302 Found\r\nlocation: http://{location}/health\r\ncontent-length: 0\r\n\r\n");
    for (answer, healthy) in [
        ("HTTP/1.1 204 No Content\r\n\r\n", true),
        ("HTTP/1.1 201 Created\r\ncontent-length: 0\r\n\r\n", false),
        (redirect.leak(), false),
    ] {
        let (port, _server) = answering(answer.as_bytes()).await;
        let result = prober(Probe::Http).probe(&order(port, "/h", None)).await;
        assert_eq!(result == ProbeResult::Healthy, healthy, "{answer}: {result:?}");
    }
    let followed = std::future::poll_fn(|cx| elsewhere.poll_accept(cx));
    let followed = tokio::time::timeout(Duration::ZERO, followed).await;
    assert!(followed.is_err(), "the redirect was followed");
}

#[tokio::test]
async fn configured_redirect_status_passes() {
    let (port, _server) =
        answering(b"HTTP/1.1 301 Moved\r\nlocation: /h/\r\ncontent-length: 0\r\n\r\n").await;
    let prober = Prober { statuses: vec![301], ..prober(Probe::Http) };
    assert_eq!(prober.probe(&order(port, "/h", None)).await, ProbeResult::Healthy);
}

#[tokio::test]
async fn probe_path_cannot_change_the_host() {
    let (port, _server) = answering(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await;
    for path in ["//elsewhere.example/", "http://elsewhere.example/", "@elsewhere.example"] {
        let result = prober(Probe::Http).probe(&order(port, path, None)).await;
        assert_eq!(result, ProbeResult::Healthy, "{path}");
    }
}

#[tokio::test]
async fn tcp_probe_only_connects_and_detects_refusal() {
    let (port, _server) = answering(b"not http").await;
    assert_eq!(prober(Probe::Tcp).probe(&order(port, "", None)).await, ProbeResult::Healthy);
    // The instance's probe type overrides the default.
    assert_eq!(prober(Probe::Http).probe(&order(port, "", Some(Probe::Tcp))).await, ProbeResult::Healthy);
    let result = prober(Probe::Tcp).probe(&order(port, "", Some(Probe::Http))).await;
    assert!(matches!(result, ProbeResult::Unhealthy(_)), "{result:?}");
    for method in [Probe::Http, Probe::Tcp, Probe::Grpc] {
        let result = prober(method).probe(&order(closed().await, "", None)).await;
        assert_eq!(result, ProbeResult::Refused, "{method:?}");
    }
}

#[tokio::test]
async fn grpc_probe_checks_the_named_service() {
    let (reporter, service) = tonic_health::server::health_reporter();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let server = tonic::transport::Server::builder().add_service(service);
    let incoming = tonic::transport::server::TcpIncoming::from(listener);
    let _server = tokio::spawn(server.serve_with_incoming(incoming));
    let probe = async || prober(Probe::Grpc).probe(&order(port, "", None)).await;
    let unhealthy = |why: &str| ProbeResult::Unhealthy(why.to_owned());
    assert_eq!(probe().await, unhealthy("health service reports unknown service \"shop.Cart\""));
    reporter.set_service_status("shop.Cart", tonic_health::ServingStatus::Serving).await;
    assert_eq!(probe().await, ProbeResult::Healthy);
    reporter.set_service_status("shop.Cart", tonic_health::ServingStatus::NotServing).await;
    assert_eq!(probe().await, unhealthy("not serving (status 2)"));
}

#[tokio::test]
async fn grpc_probe_fails_for_other_protocols() {
    let (port, _server) = answering(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await;
    let result = prober(Probe::Grpc).probe(&order(port, "", None)).await;
    assert!(matches!(result, ProbeResult::Unhealthy(_)), "{result:?}");
}

#[tokio::test]
async fn probe_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let prober = Prober { timeout: Duration::from_millis(50), ..prober(Probe::Http) };
    for method in [Probe::Http, Probe::Grpc] {
        let result = Arc::new(prober.clone()).probe(&order(port, "", Some(method))).await;
        assert_eq!(result, ProbeResult::Unhealthy("no response within 50ms".into()));
    }
}

#[tokio::test]
async fn statuses_and_timeout_of_the_record_replace_the_configured_ones() {
    let (port, _server) =
        answering(b"HTTP/1.1 301 Moved\r\nlocation: /h/\r\ncontent-length: 0\r\n\r\n").await;
    for (statuses, is_consul_check, healthy) in
        [("", false, false), ("300-399", false, true), ("", true, true), ("200", true, false)]
    {
        let mut order = ProbeOrder { is_consul_check, ..order(port, "/h", None) };
        order.definition.statuses = statuses.into();
        let result = prober(Probe::Http).probe(&order).await;
        assert_eq!(result == ProbeResult::Healthy, healthy, "{statuses:?}, {is_consul_check}: {result:?}");
    }
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut order = order(silent.local_addr().unwrap().port(), "/h", None);
    order.definition.timeout = "40ms".into();
    let result = prober(Probe::Http).probe(&order).await;
    assert_eq!(result, ProbeResult::Unhealthy("no response within 40ms".into()));
}

#[tokio::test]
async fn renewal_replaces_one_shared_connection_and_a_doubt_replaces_all() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (port, prober) = (listener.local_addr().unwrap().port(), prober(Probe::Http));
    let (accepted, mut connections) = tokio::sync::mpsc::unbounded_channel();
    let _server = tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            accepted.send(()).unwrap();
            tokio::spawn(async move {
                while stream.read(&mut [0; 1024]).await.is_ok_and(|bytes| bytes > 0) {
                    stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await.unwrap();
                }
            });
        }
    });
    use ProbeConnection::{Fresh, Renewed, Reused, Single};
    // Each step is the kind and number of concurrent probes, and the connections that they open.
    for (connection, count, new) in [
        (Reused, 3, 3),
        (Renewed, 1, 1),
        (Reused, 3, 0),
        (Fresh, 1, 1),
        (Reused, 3, 2),
        (Single, 1, 1),
        (Reused, 1, 1),
    ] {
        let order = ProbeOrder { connection, ..order(port, "/h", None) };
        let results = futures_util::future::join_all((0..count).map(|_| prober.probe(&order))).await;
        assert_eq!(results, vec![ProbeResult::Healthy; count]);
        assert_eq!(std::iter::from_fn(|| connections.try_recv().ok()).count(), new, "{connection:?}");
    }
}
