//! The addresses of instances: host names, separate health check addresses, and records that share an address.

use std::sync::atomic::Ordering;

use serde_json::json;

use crate::backend::{Backend, unique_address};
use crate::balancer::{Balancer, eventually, system};
use crate::client::{self, Client};
use crate::name_server::NameServer;
use crate::registry::Registry;

async fn start(registry: &Registry, dns: &NameServer, settings: &str) -> Balancer {
    let (registry, dns) = (registry.url(), dns.address);
    let config = format!(
        "port: 0\nhost: 127.0.0.1\nserviceRegistryURL: {registry}\nnameServers: ['{dns}']\n{settings}"
    );
    Balancer::spawn(&[], &config).await
}

/// Returns the instance that answers a request.
async fn served_by(lb: &Balancer) -> String {
    client::post(lb.http, "/", "order").await.unwrap().header("x-instance")
}

#[tokio::test(flavor = "multi_thread")]
async fn last_addresses_serve_while_dns_is_down_even_after_a_restart() {
    let (registry, dns, mut backend) =
        (Registry::start().await, NameServer::start().await, Backend::start("a"));
    // Nothing listens on the first address.
    dns.set("app.test", &[[127, 0, 0, 77].into(), backend.address.ip()], 1);
    registry.register("a", &format!("http://app.test:{}", backend.address.port()));
    let state = tempfile::tempdir().unwrap();
    let settings = format!("stateDir: {}\n", state.path().display());
    let mut lb = start(&registry, &dns, &settings).await;
    lb.wait_for_rotation(&["a"]).await;
    dns.set("app.test", &[], 1);
    eventually("a lookup fails", async || lb.log().contains("cannot resolve a host name")).await;
    // New connections are needed, for probes and for requests.
    backend.kill();
    backend.revive();
    assert_eq!(served_by(&lb).await, "a");

    dns.silence();
    lb.signal(nix::sys::signal::Signal::SIGTERM);
    lb.exited().await;
    let lb = start(&registry, &dns, &settings).await;
    lb.wait_for_rotation(&["a"]).await;
    assert_eq!(served_by(&lb).await, "a");
}

#[tokio::test(flavor = "multi_thread")]
async fn pooled_connections_and_probes_follow_a_name_that_moves() {
    for protocol in ["http1", "h2c"] {
        let (registry, dns, old) =
            (Registry::start().await, NameServer::start().await, Backend::start("old"));
        let new = Backend::at("new", (unique_address().ip(), old.address.port()).into());
        dns.set("app.test", &[old.address.ip()], 1);
        let url = format!("http://app.test:{}", old.address.port());
        registry.register_as("a", &url, &json!({"metadata": {"protocol": protocol}}));
        let lb = start(&registry, &dns, "healthCheckInterval: 100ms\n").await;
        lb.wait_for_rotation(&["a"]).await;
        let mut client = Client::connect(lb.http).await.unwrap();
        assert_eq!(client.get("/").await.unwrap().header("x-instance"), "old");
        dns.set("app.test", &[new.address.ip()], 1);
        eventually("requests move", async || client.get("/").await.unwrap().header("x-instance") == "new")
            .await;
        new.seen.sick.store(true, Ordering::SeqCst);
        eventually("probes move", async || lb.endpoint("a", "state").await == "failing").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_name_is_reported_and_used_once_it_exists() {
    let (registry, dns, backend) = (Registry::start().await, NameServer::start().await, Backend::start("a"));
    registry.register("a", &format!("http://app.test:{}", backend.address.port()));
    let lb = start(&registry, &dns, "healthCheckInterval: 100ms\n").await;
    let why = "cannot resolve app.test: no such name";
    eventually("the probe fails", async || lb.endpoint("a", "state").await == "failing").await;
    let response = client::get(lb.http, "/").await.unwrap();
    assert!(response.status == 502 && response.text().contains(why), "{response:?}");

    dns.set("app.test", &[backend.address.ip()], 600);
    lb.wait_for_rotation(&["a"]).await;
    let lookups = dns.queries().len();
    for _ in 0..20 {
        assert_eq!(served_by(&lb).await, "a");
    }
    assert!(dns.queries().len() <= lookups + 1, "requests and probes should cause no lookups");
}

/// The registry sets `fallback-address` to the `ipAddr` of a Eureka instance.
#[tokio::test(flavor = "multi_thread")]
async fn fallback_address_serves_an_instance_with_an_unknown_name() {
    let (registry, dns, backend) = (Registry::start().await, NameServer::start().await, Backend::start("a"));
    let url = format!("http://app.test:{}", backend.address.port());
    registry.register_as("a", &url, &json!({"metadata": {"fallback-address": backend.address.ip()}}));
    let lb = start(&registry, &dns, "healthCheckInterval: 100ms\n").await;
    lb.wait_for_rotation(&["a"]).await;
    assert_eq!(served_by(&lb).await, "a");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_check_of_a_consul_instance_follows_a_redirect() {
    let (registry, backends, lb) = system(1, &[]).await;
    let listener = tokio::net::TcpListener::bind((backends[0].address.ip(), 0)).await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let moved = axum::routing::get(async || axum::response::Redirect::permanent("/up/"));
    let app = axum::Router::new().route("/up", moved).fallback(async || ());
    tokio::spawn(axum::serve(listener, app).into_future());
    for (protocol, want) in [("consul", "probe passed"), ("eureka", "probe: /up returned 308")] {
        let fields = json!({"healthPath": "/up", "metadata": {"flux.protocol": protocol}});
        registry.register_as(protocol, &url, &fields);
        eventually(want, async || {
            lb.endpoint(protocol, "why").await.as_str().is_some_and(|why| why.starts_with(want))
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_sets_the_host_and_port_of_health_checks() {
    let (registry, backends, lb) = system(1, &[]).await;
    let main = &backends[0];
    main.seen.sick.store(true, Ordering::SeqCst);
    let listener = tokio::net::TcpListener::bind((main.address.ip(), 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port().to_string();
    let health = async |headers: http::HeaderMap| match headers["host"] == "shop.test" {
        true => http::StatusCode::OK,
        false => http::StatusCode::BAD_REQUEST,
    };
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(health)).into_future());
    for (host, port, want) in [
        ("", &*port, "probe: /health returned 400"),
        ("shop.test", &*port, "probe passed"),
        ("shop.test", "", "probe: /health returned 503"),
        (
            "",
            "80x",
            r#"probe: metadata health-check-port has the invalid value "80x"; write a number from 1 to 65535"#,
        ),
        ("http://shop.test", &*port, "probe: metadata health-check-host has the invalid value"),
    ] {
        registry.deregister("b0");
        let metadata = json!({"health-check-host": host, "health-check-port": port});
        registry.register_as("b0", &main.url(), &json!({"metadata": metadata}));
        eventually(want, async || {
            lb.endpoint("b0", "why").await.as_str().is_some_and(|why| why.starts_with(want))
        })
        .await;
    }
    // A healthy second port does not hide a main port that refuses connections.
    let metadata = json!({"health-check-host": "shop.test", "health-check-port": port});
    registry.register_as("b0", &format!("http://{}:1", main.address.ip()), &json!({"metadata": metadata}));
    eventually("the endpoint is down", async || lb.endpoint("b0", "state").await == "down").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn process_with_a_new_id_has_one_share_and_none_after_it_drains() {
    let (registry, backends, lb) = system(2, &["--strategy", "round_robin"]).await;
    registry.register("again", &backends[0].url());
    lb.wait_for_rotation(&["again", "b1"]).await;
    assert_eq!(lb.endpoint("b0", "state").await, "superseded");
    let send = async |count| {
        for _ in 0..count {
            served_by(&lb).await;
        }
        [backends[0].requests(), backends[1].requests()]
    };
    assert_eq!(send(10).await, [5, 5]);
    registry.put("again", &backends[0].url(), "DRAINING");
    lb.wait_for_rotation(&["b1"]).await;
    assert_eq!(send(5).await, [5, 10]);
    registry.deregister("again");
    eventually("the record is gone", async || lb.endpoint("again", "state").await.is_null()).await;
    assert_eq!(send(5).await, [5, 15]);
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_record_sends_nothing_to_another_service_on_its_address() {
    let (registry, mut backends, lb) = crate::balancer::system_with(1, "routes: [{ service: web }]").await;
    backends[0].kill();
    assert_eq!(client::get(lb.http, "/").await.unwrap().status, 502);
    eventually("the endpoint is down", async || lb.endpoint("b0", "state").await == "down").await;
    let stranger = Backend::at("stranger", backends[0].address);
    registry.register_as("stranger", &stranger.url(), &json!({"service": "billing"}));
    lb.wait_for_check("stranger").await;
    assert_eq!((client::get(lb.http, "/").await.unwrap().status, stranger.requests()), (503, 0));
}
