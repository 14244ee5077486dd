//! Services that are paused or stopped.

use std::time::Duration;

use http::Method;
use hyper::server::conn::http1;
use hyper_util::{rt::TokioIo, service::TowerToHyperService};
use serde_json::{Value, json};
use socket2::{SockFilter, SockRef, Socket};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use crate::backend::Backend;
use crate::balancer::{Balancer, eventually};
use crate::client::{self, Client, request};
use crate::registry::Registry;
use crate::{http2, site};

pub fn paused(max_hold_ms: u64) -> Option<Value> {
    Some(json!({"state": "paused", "maxHoldMs": max_hold_ms}))
}

/// Sets the state of `service`, and returns the problem that the balancer reports once it has applied that.
pub async fn set(registry: &Registry, service: &str, row: Option<Value>) -> Option<String> {
    let revision = match row {
        Some(row) => registry.tables().put("pauses", service, row.to_string()),
        None => registry.tables().delete("pauses", service),
    };
    let is_applied = async || registry.tables().report().revisions.get("pauses") == Some(&revision);
    eventually("the change is acknowledged", is_applied).await;
    problem(registry, service)
}

pub fn problem(registry: &Registry, service: &str) -> Option<String> {
    registry.tables().report().problems.get(&("pauses".to_owned(), service.to_owned())).cloned()
}

pub async fn wait_for_held(lb: &Balancer, count: u32) {
    let holds = async || lb.metric("balancer_requests_held").await == f64::from(count);
    eventually(&format!("{count} requests are held"), holds).await;
}

async fn system(settings: &str) -> (Registry, Backend, Balancer) {
    let (registry, backend) = (Registry::start().await, Backend::start("b0"));
    registry.register("b0", &backend.url());
    let lb = site::balancer_in(tempfile::tempdir().unwrap(), &registry, settings).await;
    lb.wait_for_rotation(&["b0"]).await;
    (registry, backend, lb)
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_waits_for_requests_and_holds_new_ones_across_a_replacement() {
    let (registry, old, lb) = system("routes: [{ service: web }]").await;
    let running = tokio::spawn(client::get(lb.http, "/held"));
    eventually("the request arrives", async || old.requests() == 1).await;
    assert_eq!(set(&registry, "web", paused(60_000)).await.as_deref(), Some("PENDING: 1 request in flight"));
    let address = lb.http;
    let post = tokio::spawn(async move { client::post(address, "/post", &"x".repeat(200_000)).await });
    let stream = tokio::spawn(http2::post_streamed(address, &["hello"]));
    wait_for_held(&lb, 2).await;

    // The request still counts after its instance has left the catalog, and held ones hold up no drain.
    registry.deregister("b0");
    lb.wait_for_rotation(&[]).await;
    assert!(problem(&registry, "web").is_some());
    old.release();
    assert_eq!(running.await.unwrap().unwrap().status, 200);
    let is_quiet =
        async || problem(&registry, "web").is_none() && registry.deploys().roster().obstacles.is_empty();
    eventually("nothing is in flight", is_quiet).await;
    let without_instances = tokio::spawn(client::get(lb.http, "/"));
    wait_for_held(&lb, 3).await;
    assert_eq!(site::get(&lb, "/health", &[]).await.status, 200);
    let why = site::admin(&lb, "/v1/explain?path=/").await["why"].to_string();
    assert!(why.contains("web is paused: requests wait for up to 1m"), "{why}");
    assert_eq!(
        site::admin(&lb, "/v1/routes").await["routes"][0]["paused"][0],
        "web is paused: requests wait for up to 1m"
    );

    let new = Backend::start("new");
    registry.register("new", &new.url());
    lb.wait_for_rotation(&["new"]).await;
    assert_eq!((old.requests(), new.requests()), (1, 0));
    set(&registry, "web", None).await;
    assert_eq!(post.await.unwrap().unwrap().json()["body_bytes"], 200_000);
    assert_eq!(stream.await.unwrap().json()["body_bytes"], 5);
    assert_eq!(without_instances.await.unwrap().unwrap().status, 200);
    assert!(site::logged(&lb, "path", "/post").await["held_ms"].as_f64() > Some(0.0));
}

/// Starts a server with a backlog of one, which is busy for `delay` after each accept. Returns its listening socket too.
async fn system_with_short_backlog(delay: Duration) -> (Registry, Socket, Balancer) {
    let listener = TcpSocket::new_v4().unwrap();
    listener.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let listener = listener.listen(1).unwrap();
    let (address, socket) = (listener.local_addr().unwrap(), SockRef::from(&listener).try_clone().unwrap());
    let echo = axum::Router::new().fallback(async |body: String| ([("connection", "close")], body));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let service = TowerToHyperService::new(echo.clone());
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            tokio::time::sleep(delay).await;
        }
    });
    let registry = Registry::start().await;
    registry.register("b0", &format!("http://{address}"));
    let lb = site::balancer_in(tempfile::tempdir().unwrap(), &registry, "routes: [{ service: web }]").await;
    lb.wait_for_rotation(&["b0"]).await;
    (registry, socket, lb)
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn held_requests_wait_for_an_endpoint_that_accepts_them_slowly() {
    let (registry, _, lb) = system_with_short_backlog(Duration::from_millis(25)).await;
    set(&registry, "web", paused(60_000)).await;
    let address = lb.http;
    let posts = Vec::from_iter((0..60).map(|_| tokio::spawn(client::post(address, "/", "order"))));
    wait_for_held(&lb, 60).await;
    set(&registry, "web", None).await;
    for post in posts {
        assert_eq!(post.await.unwrap().unwrap().status, 200);
    }
}

/// A listener whose queues are full responds with SYN cookies, and drops all other segments. Here a filter drops them.
#[tokio::test(flavor = "multi_thread")]
async fn held_uploads_survive_an_endpoint_whose_accept_queue_overflows() {
    let (registry, filtered, lb) = system_with_short_backlog(Duration::ZERO).await;
    set(&registry, "web", paused(60_000)).await;
    let mut visitors = Vec::new();
    for _ in 0..6 {
        let mut visitor = TcpStream::connect(lb.http).await.unwrap();
        let head = b"POST / HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: 5\r\n\r\n";
        visitor.write_all(head).await.unwrap();
        visitors.push(visitor);
    }
    wait_for_held(&lb, 6).await;
    // Loads the TCP flags, and accepts the packet only if SYN is among them.
    let only_syn = [(0x30, 0, 13), (0x45, 1, 0x02), (0x06, 0, u32::MAX), (0x06, 0, 0)];
    filtered
        .attach_filter(&only_syn.map(|(code, skip, value)| SockFilter::new(code, 0, skip, value)))
        .unwrap();
    set(&registry, "web", None).await;
    wait_for_held(&lb, 0).await;
    filtered.detach_filter().unwrap();

    for visitor in &mut visitors {
        visitor.write_all(b"order").await.unwrap();
    }
    for mut visitor in visitors {
        let mut response = String::new();
        tokio::time::timeout(client::TIMEOUT, visitor.read_to_string(&mut response)).await.unwrap().unwrap();
        assert!(response.starts_with("HTTP/1.1 200") && response.ends_with("order"), "{response}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn held_requests_and_those_behind_them_wait_for_a_slot_beyond_the_limits_of_the_queue() {
    let (registry, backend, lb) =
        system("routes: [{ service: web }]\nmaxRequestsPerEndpoint: 1\nqueue: {size: 2, timeout: 50ms}")
            .await;
    set(&registry, "web", paused(60_000)).await;
    let mut requests = vec![tokio::spawn(client::get(lb.http, "/held"))];
    wait_for_held(&lb, 1).await;
    set(&registry, "web", None).await;
    eventually("the slot is taken", async || backend.requests() == 1).await;
    assert_eq!(site::get(&lb, "/", &[]).await.status, 503);
    let refused = flux_records::Notice::Refused { service: "web".to_owned(), count: 1 };
    let is_counted = async || registry.tables().report().notices.values().any(|notice| *notice == refused);
    eventually("the refusal is reported", is_counted).await;

    set(&registry, "web", paused(60_000)).await;
    requests.extend((0..5).map(|_| tokio::spawn(client::get(lb.http, "/"))));
    wait_for_held(&lb, 5).await;
    set(&registry, "web", None).await;
    let waiting = async || lb.metric("balancer_requests_waiting").await;
    eventually("the held requests are queued", async || waiting().await == 5.0).await;
    requests.push(tokio::spawn(client::get(lb.http, "/")));
    eventually("a new request is queued behind them", async || waiting().await == 6.0).await;
    tokio::time::sleep(Duration::from_millis(200)).await;
    backend.release();
    for request in requests {
        assert_eq!(request.await.unwrap().unwrap().status, 200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn held_requests_are_limited_in_time_and_number_and_leave_with_their_client() {
    let (registry, backend, lb) = system("maxConnections: 4").await;
    set(&registry, "web", paused(100)).await;
    let late = site::get(&lb, "/", &[]).await;
    assert_eq!((late.status, &*late.header("retry-after")), (503, "1"));
    assert_eq!(site::logged(&lb, "reason", "paused").await["status"], 503);

    set(&registry, "web", paused(60_000)).await;
    let mut clients = Vec::new();
    for rest in ["\r\n", "content-length: 5\r\n\r\nhello"] {
        let mut stream = TcpStream::connect(lb.http).await.unwrap();
        stream.write_all(format!("POST / HTTP/1.1\r\nhost: a\r\n{rest}").as_bytes()).await.unwrap();
        clients.push(stream);
    }
    wait_for_held(&lb, 2).await;
    assert_eq!(site::get(&lb, "/", &[]).await.status, 503);
    drop(clients);
    wait_for_held(&lb, 0).await;
    set(&registry, "web", None).await;
    assert_eq!((site::get(&lb, "/", &[]).await.status, backend.requests()), (200, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn held_requests_are_released_one_after_another() {
    let (registry, _backend, lb) = system("").await;
    set(&registry, "web", paused(60_000)).await;
    let sender = http2::connect(lb.http).await;
    let get = |_| {
        let mut sender = sender.clone();
        tokio::spawn(async move { http2::get(&mut sender, "/").await.status })
    };
    let requests: Vec<_> = (0..100).map(get).collect();
    wait_for_held(&lb, 100).await;
    registry.tables().delete("pauses", "web");
    assert!(futures_util::future::try_join_all(requests).await.unwrap().iter().all(|status| *status == 200));
    let released = eventually("all requests are logged", async || {
        let ended_at = |line: &String| {
            let line: Value = serde_json::from_str(line).unwrap();
            let arrived = humantime::parse_rfc3339(line["time"].as_str().unwrap()).unwrap();
            arrived + Duration::from_secs_f64(line["held_ms"].as_f64().unwrap() / 1e3)
        };
        Some(lb.output().iter().map(ended_at).collect::<Vec<_>>()).filter(|times| times.len() == 100)
    })
    .await;
    let (first, last) = (released.iter().min().unwrap(), released.iter().max().unwrap());
    // The releases are a millisecond apart. Half of that allows for a worker that is late for the first ones.
    assert!(last.duration_since(*first).unwrap() >= Duration::from_millis(50), "{released:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn stop_shows_its_message_to_all_but_the_allowed_clients() {
    let (registry, backend, lb) = system("").await;
    let row =
        json!({"state": "stopped", "message": "Back at 14:00 <b>{{status}}", "allow": ["127.0.0.2/32"]});
    assert_eq!(set(&registry, "web", Some(row)).await, None);
    let plain = site::get(&lb, "/", &[]).await;
    assert_eq!(
        (plain.status, &*plain.text(), &*plain.header("retry-after")),
        (503, "Back at 14:00 <b>{{status}}", "60")
    );
    let page = site::get(&lb, "/", &[("accept", "text/html")]).await;
    assert!(
        page.status == 503 && page.text().contains("<p>Back at 14:00 &#60;b&#62;{{status}}</p>"),
        "{page:?}"
    );
    assert_eq!((site::get(&lb, "/health", &[]).await.status, backend.requests()), (200, 0));
    let mut allowed = Client::connect_from([127, 0, 0, 2], lb.http).await.unwrap();
    assert_eq!(allowed.send(request(Method::POST, "/", &[], "x")).await.unwrap().status, 200);
    assert_eq!(lb.metric("balancer_refused_total{reason=\"stopped\"}").await, 2.0);
    assert_eq!(lb.metric("balancer_paused_services").await, 1.0);

    set(&registry, "web", Some(json!({"state": "of a later release"}))).await;
    assert_eq!(allowed.get("/").await.unwrap().status, 503);
}

#[tokio::test(flavor = "multi_thread")]
async fn balancer_is_stopped_from_its_first_request_and_without_the_registry() {
    let (registry, backend, state) =
        (Registry::start().await, Backend::start("b0"), tempfile::tempdir().unwrap());
    registry.register("b0", &backend.url());
    registry.tables().put("pauses", "web", r#"{"state":"stopped"}"#);
    let config = format!(
        "port: 0\nhost: 127.0.0.1\nserviceRegistryURL: {}\nstateDir: {}",
        registry.url(),
        state.path().display()
    );
    let lb = Balancer::spawn(&[], &config).await;
    assert_eq!(site::get(&lb, "/", &[]).await.text(), "This service is down for maintenance.");
    let saved = || std::fs::read_to_string(state.path().join("endpoints-balancer.json")).unwrap_or_default();
    eventually("the state is saved", async || saved().contains("stopped")).await;
    let _stopped = registry.stop().await;
    assert_eq!(site::get(&lb, "/", &[]).await.status, 503);
    drop(lb);
    let lb = Balancer::spawn(&[], &config).await;
    assert_eq!(site::get(&lb, "/", &[]).await.text(), "This service is down for maintenance.");
    assert_eq!(backend.requests(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn stop_is_on_disk_when_it_is_acknowledged() {
    let (registry, backend, state) =
        (Registry::start().await, Backend::start("b0"), tempfile::tempdir().unwrap());
    registry.register("b0", &backend.url());
    let config = format!(
        "port: 0\nhost: 127.0.0.1\nserviceRegistryURL: {}\nstateDir: {}",
        registry.url(),
        state.path().display()
    );
    let _lb = Balancer::spawn(&[], &config).await;
    let saved = || std::fs::read_to_string(state.path().join("endpoints-balancer.json")).unwrap_or_default();
    eventually("the catalog is saved", async || saved().contains("b0")).await;
    // Each save starts a pause, during which the next change arrives.
    for round in 0..5 {
        let message = format!("round {round}");
        set(&registry, "web", Some(json!({"state": "stopped", "message": message}))).await;
        assert!(saved().contains(&message), "{}", saved());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reconnect_after_ends_the_streams_that_a_pause_waits_for() {
    let (registry, _backend, lb) = system("reconnectAfter: 100ms").await;
    let events = tokio::spawn(client::get(lb.http, "/sse"));
    eventually("the stream is open", async || lb.endpoint("b0", "in_flight").await == 1).await;
    set(&registry, "web", paused(1_000)).await;
    assert_eq!(events.await.unwrap().unwrap().status, 200);
    eventually("nothing is in flight", async || problem(&registry, "web").is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn request_that_was_queued_before_a_pause_is_held_when_its_turn_comes() {
    let (registry, backend, lb) = system("maxRequestsPerEndpoint: 1\nqueue: { size: 4, timeout: 1m }").await;
    let running = tokio::spawn(client::get(lb.http, "/held"));
    eventually("the request arrives", async || backend.requests() == 1).await;
    let queued = tokio::spawn(client::get(lb.http, "/"));
    eventually("the other is queued", async || lb.metric("balancer_requests_waiting").await == 1.0).await;
    set(&registry, "web", paused(60_000)).await;
    backend.release();
    assert_eq!(running.await.unwrap().unwrap().status, 200);
    wait_for_held(&lb, 1).await;
    eventually("nothing is in flight", async || problem(&registry, "web").is_none()).await;
    assert_eq!(backend.requests(), 1);
    set(&registry, "web", None).await;
    assert_eq!(queued.await.unwrap().unwrap().status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn implicit_and_tag_routes_hold_requests_without_any_instance() {
    for settings in ["", "tagRoutes: { formats: [fabio], hosts: ['*'] }"] {
        let (registry, backend) = (Registry::start().await, Backend::start("b0"));
        let fields = json!({"service": "web", "tags": ["urlprefix-/"]});
        registry.register_as("b0", &backend.url(), &fields);
        let lb = site::balancer_in(tempfile::tempdir().unwrap(), &registry, settings).await;
        site::wait_until_up(&lb, "b0").await;
        set(&registry, "web", paused(60_000)).await;
        registry.deregister("b0");
        eventually("b0 is gone", async || lb.endpoint("b0", "state").await.is_null()).await;
        let held = tokio::spawn(client::get(lb.http, "/"));
        wait_for_held(&lb, 1).await;
        assert_eq!(site::get(&lb, "/health", &[]).await.status, 200);
        registry.register_as("b0", &backend.url(), &fields);
        site::wait_until_up(&lb, "b0").await;
        set(&registry, "web", None).await;
        assert_eq!(held.await.unwrap().unwrap().status, 200, "{settings}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_of_an_authentication_service_holds_the_requests_that_need_it() {
    let settings = "policies: { sso: { forwardAuth: { service: auth, path: /, timeout: 10s } } }
routes: [{ service: web, policy: sso }]";
    let ((registry, _backend, lb), auth) = (system(settings).await, Backend::start("auth"));
    registry.register_as("auth", &auth.url(), &json!({"service": "auth"}));
    site::wait_until_up(&lb, "auth").await;
    set(&registry, "auth", paused(600_000)).await;
    let mut leaving = TcpStream::connect(lb.http).await.unwrap();
    leaving.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    wait_for_held(&lb, 1).await;
    drop(leaving);
    wait_for_held(&lb, 0).await;
    let held = tokio::spawn(client::get(lb.http, "/"));
    wait_for_held(&lb, 1).await;
    assert_eq!(auth.requests(), 0);
    set(&registry, "auth", None).await;
    assert_eq!((held.await.unwrap().unwrap().status, auth.requests()), (200, 1));
}
