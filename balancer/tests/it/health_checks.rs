//! Health checks reach an instance as the traffic of its routes does.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use serde_json::json;
use testkit::pki::{self, Pki};
use tokio::io::AsyncReadExt;

use crate::balancer::eventually;
use crate::registry::Registry;
use crate::registry_routes::System;
use crate::scripted::{ScriptedBackend, header};
use crate::site;
use crate::tls_backend::TlsBackend;

type Heads = Arc<Mutex<Vec<String>>>;

/// Registers an instance of the service `id` that responds with 400 unless a request contains all of `wanted`.
async fn strict(
    registry: &Registry,
    id: &str,
    wanted: &'static [&str],
    host: &str,
) -> (ScriptedBackend, Heads) {
    let heads = Heads::default();
    let seen = heads.clone();
    let backend = ScriptedBackend::start(move |mut connection| {
        let seen = seen.clone();
        async move {
            let Some(head) = connection.head().await else { return };
            let status = if wanted.iter().all(|text| head.contains(text)) { "200 OK" } else { "400 No" };
            seen.lock().unwrap().push(head);
            connection.respond(status, "").await;
        }
    })
    .await;
    let fields = json!({"service": id, "healthPath": "/up", "metadata": {"health-check-host": host}});
    registry.register_as(id, &backend.url, &fields);
    (backend, heads)
}

#[tokio::test(flavor = "multi_thread")]
async fn check_has_the_host_and_headers_of_a_route() {
    let system = System::start(
        "trustedProxies: [192.0.2.1]
routes:
- { match: { host: [a.test, b.test, c.test] }, service: last }
- { match: { host: '*.wild.test' }, service: wild }
- { match: { host: own.test }, service: own }
- match: { host: api.test, path: /v1 }
  service: api
  rewrite: { host: inner, stripPrefix: true }
  requestHeaders: { set: { x-key: k } }",
    )
    .await;
    let cases: [(&str, &[&str], &str); 4] = [
        ("last", &["\nhost: c.test", "x-forwarded-for: 127.0.0.1"], ""),
        ("wild", &["\nhost: www.wild.test", "x-forwarded-proto: https"], ""),
        ("own", &["\nhost: set.test", "x-forwarded-proto: http\r"], "set.test"),
        ("api", &["\nhost: inner", "x-forwarded-host: api.test", "x-forwarded-prefix: /v1", "x-key: k"], ""),
    ];
    for (id, wanted, host) in cases {
        let (_backend, heads) = strict(&system.registry, id, wanted, host).await;
        site::wait_until_up(&system.lb, id).await;
        assert_eq!(heads.lock().unwrap().concat().contains("x-key"), id == "api");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn direct_form_is_remembered_until_the_routes_change() {
    let system =
        System::start("registryRoutes: true\nhealthCheckInterval: 100ms\nhealthCheckTimeout: 20s").await;
    let first = system.store("web", json!({"match": {"host": "a.test"}})).await;
    let (_backend, heads) = strict(&system.registry, "web", &["\nhost: 127.0.0.1:"], "").await;
    let count =
        |host: &str| heads.lock().unwrap().iter().filter(|head| header(head, "host") == Some(host)).count();
    eventually("five checks have arrived", async || heads.lock().unwrap().len() >= 5).await;
    site::wait_until_up(&system.lb, "web").await;
    assert_eq!(count("a.test"), 1);
    system.store("web", json!({"match": {"host": "b.test"}})).await;
    system.delete(&first).await;
    eventually("the new host is tried", async || count("b.test") > 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_that_ignores_the_routed_form_passes_the_direct_one() {
    let system = System::start("healthCheckTimeout: 300ms").await;
    let backend = ScriptedBackend::start(async |mut connection| {
        while let Some(head) = connection.head().await {
            if !head.contains("x-forwarded-for") {
                connection.respond("200 OK", "").await;
            }
        }
    })
    .await;
    system.registry.register_as("a", &backend.url, &json!({"healthPath": "/up"}));
    site::wait_until_up(&system.lb, "a").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn http_check_of_a_tcp_service_has_its_proxy_header_or_its_tls() {
    let (registry, pki) = (Registry::start().await, Pki::new());
    let proxied = ScriptedBackend::start(async |mut connection| {
        let mut start = [0; 28];
        if connection.stream.read_exact(&mut start).await.is_ok()
            && ppp::v2::Header::try_from(&start[..]).is_ok()
        {
            connection.head().await;
        }
    })
    .await;
    let vault =
        TlsBackend::start(pki::server(pki.issue_for("vault", &["vault.test"]), None, &[flux_tls::HTTP1]))
            .await;
    let settings = "listeners:
- { address: '127.0.0.1:0', tcp: { service: proxied, sendProxyProtocol: true } }
- { address: '127.0.0.1:0', passthrough: [{ sni: vault.test, service: vault }] }";
    let lb = site::balancer_in(tempfile::tempdir().unwrap(), &registry, settings).await;
    for (id, url) in [("proxied", proxied.url.clone()), ("vault", vault.url())] {
        registry.register_as(id, &url, &json!({"service": id, "metadata": {"health-check": "http"}}));
        site::wait_until_up(&lb, id).await;
    }
}

/// MySQL and MariaDB block a host after 100 connections without a login.
#[tokio::test(flavor = "multi_thread")]
async fn server_does_not_see_tcp_checks() {
    static ACCEPTED: AtomicUsize = AtomicUsize::new(0);
    let system = System::start("healthCheckType: tcp\nhealthCheckInterval: 1h").await;
    let mut servers = Vec::new();
    for id in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        let server = ScriptedBackend::start(async |_| _ = ACCEPTED.fetch_add(1, Ordering::SeqCst)).await;
        system.registry.register(id, &server.url);
        site::wait_until_up(&system.lb, id).await;
        servers.push(server);
    }
    // The kernel completes a handshake if the balancer does not run for 200 ms.
    assert!(ACCEPTED.load(Ordering::SeqCst) <= servers.len() / 2, "{ACCEPTED:?}");
}

/// What an instance does with a health check, and what it has seen.
#[derive(Default)]
struct Checked {
    /// The status line of its responses. It does not respond if this is empty.
    status: Mutex<&'static str>,
    /// The number of the connection of each check.
    connections: Mutex<Vec<usize>>,
    /// The number of connections that the balancer has closed.
    closed: AtomicUsize,
}

impl Checked {
    async fn await_more_checks(&self, count: usize) {
        let before = self.connections.lock().unwrap().len();
        eventually("more checks have arrived", async || {
            self.connections.lock().unwrap().len() >= before + count
        })
        .await;
    }
}

/// Starts an instance that closes a connection after `per_connection` checks, and a balancer that keeps connections open:
/// it checks an instance at most every 100 ms, but the interval amounts to 2,000 checks a second.
async fn kept_alive(
    per_connection: usize,
    farewell: &'static str,
) -> (System, ScriptedBackend, Arc<Checked>) {
    let system = System::start(
        "healthCheckInterval: 500us\nhealthCheckTimeout: 2s\nhealthCheckFall: 1\nhealthCheckRise: 1",
    )
    .await;
    let checked = Arc::new(Checked { status: Mutex::new("200 OK"), ..Checked::default() });
    let shared = checked.clone();
    let backend = ScriptedBackend::start(move |mut connection| {
        let checked = shared.clone();
        async move {
            for _ in 0..per_connection {
                if connection.head().await.is_none() {
                    checked.closed.fetch_add(1, Ordering::Relaxed);
                    return;
                }
                checked.connections.lock().unwrap().push(connection.number);
                let status = *checked.status.lock().unwrap();
                if !status.is_empty() {
                    connection.respond(status, "a body").await;
                }
            }
            // The idle timeout strikes just as the next check arrives.
            connection.head().await;
            connection.send(farewell).await;
        }
    })
    .await;
    system.registry.register_as("web", &backend.url, &json!({"healthPath": "/up"}));
    site::wait_until_up(&system.lb, "web").await;
    (system, backend, checked)
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn frequent_checks_share_connections_and_notice_failures() {
    let (system, backend, checked) = kept_alive(usize::MAX, "").await;
    checked.await_more_checks(14).await;
    let connections = checked.connections.lock().unwrap().clone();
    let runs: Vec<usize> = connections.chunk_by(|a, b| a == b).map(<[usize]>::len).collect();
    assert!(runs.iter().any(|&run| run > 2) && runs.iter().all(|&run| run <= 12), "{connections:?}");

    let is = async |state: &str| {
        eventually(&format!("web is {state}"), async || system.lb.endpoint("web", "state").await == state)
            .await
    };
    for status in ["500 No", ""] {
        *checked.status.lock().unwrap() = status;
        is("failing").await;
        let failed = checked.connections.lock().unwrap().len();
        *checked.status.lock().unwrap() = "200 OK";
        is("up").await;
        let connections = checked.connections.lock().unwrap();
        assert_ne!(connections.last(), connections.get(failed - 2), "it recovers on a new connection");
    }
    drop(backend);
    is("down").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn closing_an_idle_connection_fails_no_check() {
    for farewell in ["", "HTTP/1.1 408 Request Timeout\r\ncontent-length: 0\r\n\r\n"] {
        let (system, _backend, checked) = kept_alive(1, farewell).await;
        checked.await_more_checks(5).await;
        assert!(!system.lb.log().contains("out of rotation"), "{}", system.lb.log());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn drained_instance_keeps_no_idle_connection() {
    let (system, backend, checked) = kept_alive(usize::MAX, "").await;
    system.registry.register_as("web", &backend.url, &json!({"healthPath": "/up", "status": "DRAINING"}));
    eventually("every connection is closed", async || {
        let opened = checked.connections.lock().unwrap().last().unwrap() + 1;
        checked.closed.load(Ordering::Relaxed) == opened
    })
    .await;
}
