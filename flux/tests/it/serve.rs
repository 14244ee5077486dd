//! Tests of the SDK's HTTP server.

use std::{net::SocketAddr, time::Duration};

use axum::{
    Router,
    extract::ConnectInfo,
    routing::{get, post},
};
use flux::{Client, Instance};
use testkit::http;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

use crate::fake::{Catalog, Node};
use crate::middlebox::{Middlebox, Mode};
use crate::{DEADLINE, eventually, within_deadline};

#[tokio::test]
async fn an_unread_body_does_not_close_the_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let stream = TcpStream::connect(listener.local_addr().expect("an address")).await.expect("a connection");
    let router = Router::new().route("/", post(async || "ok"));
    tokio::spawn(flux::serve_router(listener, router, CancellationToken::new(), DEADLINE));
    http::assert_survives_unread_body(stream, "POST /", 200).await;
}

#[tokio::test]
async fn request_has_the_whole_deadline_if_a_balancer_is_lost() {
    let node = Node::start(&Catalog::new("c1")).await;
    node.set(|settings| settings.lost_balancer = Some("edge-1".to_owned()));
    let client = Client::connect([node.url()]).expect("a client");
    let arrived = CancellationToken::new();
    let signal = arrived.clone().cancelled_owned();
    let slow = async move |ConnectInfo(peer): ConnectInfo<SocketAddr>| {
        arrived.cancel();
        tokio::time::sleep(flux::DRAIN_MIN * 4).await;
        peer.ip().to_string()
    };
    let server = client.serve(Instance::new("pay", "127.0.0.1", 0), Router::new().route("/", post(slow)));
    let server = server.shutdown_on(signal).grace(Duration::ZERO).deadline(Duration::from_mins(5));
    let server = tokio::spawn(server.into_future());
    let instance =
        eventually("it registers", DEADLINE, async || client.list(None).await.ok()?.value.pop()).await;
    assert_eq!(instance.metadata["flux-deadline"], "5m");

    let request = http::request("POST", &instance.url, &[], String::new());
    let reply = http::Client::new(false).try_send(request, DEADLINE).await.expect("a response");
    assert_eq!(reply.body, "127.0.0.1");
    within_deadline("the server to stop", server).await.expect("no panic").expect("no error");
}

#[tokio::test]
async fn only_health_checks_fail_during_a_drain_without_the_registry() {
    let node = Node::start(&Catalog::new("c1")).await;
    let front = Middlebox::before(node.address, Mode::Pass).await;
    let metrics = prometheus::Registry::new();
    let client = Client::builder([&front.url]).metrics(&metrics).build().expect("a client");
    let stop = CancellationToken::new();
    let instance = Instance::new("pay", "127.0.0.1", 0).health_path("/");
    let server = client.serve(instance, Router::new().route("/", get(async || "page")));
    tokio::spawn(server.shutdown_on(stop.clone().cancelled_owned()).into_future());
    let is_registered =
        async || metrics.gather().iter().any(|family| family.name() == "flux_registrar_state");
    eventually("the registration is acknowledged", DEADLINE, is_registered).await;
    let url = client.list(None).await.expect("a list").value.remove(0).url;
    let status = async |agent| {
        http::Client::new(false).send(http::request("GET", &url, &[("user-agent", agent)], "")).await.status
    };
    assert_eq!(status("balancer-probe/0.1.4").await, 200);

    front.set(Mode::Refuse);
    stop.cancel();
    eventually("the check fails", DEADLINE, async || status("balancer-probe/0.1.4").await == 503).await;
    assert_eq!(status("curl").await, 200);
}

/// A balancer may still have the record of an earlier process at this address.
#[tokio::test]
async fn server_that_is_checked_drains_although_it_has_never_registered() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}/health", listener.local_addr().expect("an address"));
    let client = Client::connect(["http://127.0.0.1:1"]).expect("a client");
    let stop = CancellationToken::new();
    let server = client.serve(Instance::new("pay", "127.0.0.1", 0), Router::new()).listener(listener);
    tokio::spawn(server.shutdown_on(stop.clone().cancelled_owned()).into_future());
    let check = || http::request("GET", &url, &[("user-agent", "balancer-probe/0.1.4")], "");
    let status = async || http::Client::new(false).send(check()).await.status;
    assert_eq!(status().await, 200);
    stop.cancel();
    eventually("the check fails", DEADLINE, async || status().await == 503).await;
}

/// The registry rejects the drain at once, as it does after a change of tokens or certificates.
#[tokio::test]
async fn server_that_is_checked_fails_its_checks_before_it_stops_after_a_failed_drain() {
    let node = Node::start(&Catalog::new("c1")).await;
    let client = Client::connect([node.url()]).expect("a client");
    let stop = CancellationToken::new();
    let server = client.serve(Instance::new("pay", "127.0.0.1", 0), Router::new());
    tokio::spawn(server.shutdown_on(stop.clone().cancelled_owned()).into_future());
    let instance =
        eventually("it registers", DEADLINE, async || client.list(None).await.ok()?.value.pop()).await;
    let url = format!("{}/health", instance.url);
    let check = || http::request("GET", &url, &[("user-agent", "flux-health-check")], "");
    // `send` panics if the port is closed.
    let status = async || http::Client::new(false).send(check()).await.status;
    assert_eq!(status().await, 200);
    node.set(|settings| settings.token = Some("another".to_owned()));
    stop.cancel();
    eventually("the check fails", DEADLINE, async || status().await == 503).await;
}

/// Callers may still have the record of an earlier process at this address.
#[tokio::test]
async fn server_finishes_its_requests_before_it_reports_a_refused_registration() {
    let node = Node::start(&Catalog::new("c1")).await;
    node.set(|settings| settings.token = Some("another".to_owned()));
    let front = Middlebox::before(node.address, Mode::Refuse).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let (arrived, released) = (CancellationToken::new(), CancellationToken::new());
    let (arrival, release) = (arrived.clone(), released.clone());
    let held = async move || {
        arrival.cancel();
        release.cancelled().await;
        "done"
    };
    let client = Client::connect([&front.url]).expect("a client");
    let server = client.serve(Instance::new("pay", "127.0.0.1", 0), Router::new().route("/", post(held)));
    let server = tokio::spawn(server.listener(listener).into_future());
    let request = http::request("POST", &format!("http://{address}"), &[], String::new());
    let reply = tokio::spawn(async move { http::Client::new(false).try_send(request, DEADLINE).await });
    within_deadline("the request to arrive", arrived.cancelled()).await;

    front.set(Mode::Pass);
    eventually("the port closes", DEADLINE, async || TcpStream::connect(address).await.is_err()).await;
    assert!(!server.is_finished(), "a program would exit with the request open");
    released.cancel();
    assert_eq!(reply.await.expect("no panic").expect("a response").body, "done");
    let result = within_deadline("the server to stop", server).await.expect("no panic");
    assert!(result.is_err_and(|error| error.is_access_error()));
}

#[tokio::test]
async fn listen_queue_holds_the_connections_that_follow_a_pause() {
    let node = Node::start(&Catalog::new("c1")).await;
    let client = Client::connect([node.url()]).expect("a client");
    tokio::spawn(client.serve(Instance::new("pay", "127.0.0.1", 0), Router::new()).into_future());
    let instance =
        eventually("it registers", DEADLINE, async || client.list(None).await.ok()?.value.pop()).await;
    // These calls block the only thread, so the server accepts none of the connections.
    let address = SocketAddr::from(([127, 0, 0, 1], instance.port));
    for _ in 0..300 {
        std::net::TcpStream::connect_timeout(&address, DEADLINE).expect("room in the listen queue");
    }
}
