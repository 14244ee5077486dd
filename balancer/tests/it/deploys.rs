//! The balancer's part in a deploy: the trial, repetition on the old version, pinning, and the counts that it reports.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use http::Method;
use serde_json::{Value, json};

use crate::backend::Backend;
use crate::balancer::{Balancer, eventually};
use crate::client::{self, TestResponse};
use crate::registry::Registry;
use crate::scripted::{Connection, ScriptedBackend};
use crate::{http2, pauses};

mod assets;
mod http2_endpoints;
mod observations;

/// Responds with `version`. The path names a way to fail, which `v1` follows only for those that start with `/both`.
async fn serve(version: &'static str, mut connection: Connection) {
    while let Some(head) = connection.request().await {
        let path = head.split(' ').nth(1).unwrap();
        match if version == "v2" || path.starts_with("/both") { path } else { "/" } {
            "/slow" | "/both-slow" => {
                tokio::time::sleep(Duration::from_secs(6)).await;
                connection.respond("200 OK", version).await;
            }
            "/500" | "/both" => connection.respond("500 Internal Server Error", version).await,
            "/404" => connection.respond("404 Not Found", version).await,
            "/close" => return,
            "/hang" => std::future::pending().await,
            "/hints" => {
                connection.send("HTTP/1.1 103 Early Hints\r\nlink: </v2.js>\r\n\r\n").await;
                connection.respond("503 Service Unavailable", version).await;
            }
            "/cut" => return connection.send("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nv2").await,
            "/stall" => connection.send("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nv2").await,
            "/grpc-head" => {
                connection.respond("200 OK\r\ncontent-type: application/grpc\r\ngrpc-status: 13", "").await
            }
            "/grpc-client" => {
                connection.respond("200 OK\r\ncontent-type: application/grpc\r\ngrpc-status: 5", "").await
            }
            "/grpc-trailer" => {
                connection
                    .send("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n0\r\ngrpc-status: 2\r\n\r\n")
                    .await;
            }
            _ if head.starts_with("HEAD") => connection.respond("200 OK", "").await,
            _ => connection.respond("200 OK\r\ncache-control: public, max-age=60", version).await,
        }
    }
}

fn config(registry: &Registry, settings: &str) -> String {
    let listen = if settings.contains("listeners:") { "" } else { "port: 0\nhost: 127.0.0.1\n" };
    format!("{listen}serviceRegistryURL: {}\n{settings}", registry.url())
}

/// A balancer with one instance each of `v1` and `v2`.
struct System {
    registry: Registry,
    lb: Balancer,
    backends: Vec<ScriptedBackend>,
}

impl System {
    async fn start(settings: &str) -> System {
        System::start_with(settings, &json!({}), serve).await
    }

    /// Starts instances that have `metadata` and run `serve`.
    async fn start_with<F>(
        settings: &str,
        metadata: &Value,
        serve: fn(&'static str, Connection) -> F,
    ) -> System
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let registry = Registry::start().await;
        let lb = Balancer::spawn(&[], &config(&registry, settings)).await;
        let mut backends = Vec::new();
        for version in ["v1", "v2"] {
            let backend = ScriptedBackend::start(move |connection| serve(version, connection)).await;
            let fields = json!({"version": version, "metadata": metadata, "tags": ["main"]});
            registry.register_as(version, &backend.url, &fields);
            backends.push(backend);
        }
        lb.wait_for_rotation(&["v1", "v2"]).await;
        System { registry, lb, backends }
    }

    /// Enters a phase with the settings that the registry gives it, and waits for the balancer.
    async fn enter(&self, phase: &str, share: u32, pin: bool) {
        let (trial, share) = if phase == "TRIAL" { (share, 0) } else { (0, share) };
        let revision = self.registry.deploys().set_deploy(json!({
            "service": "web", "traffic": {"v1": 100 - share, "v2": share},
            "deploy": {"id": 7, "oldVersion": "v1", "newVersion": "v2", "phase": phase, "trialShare": trial, "pin": pin},
        }));
        eventually(phase, async || self.registry.deploys().roster().settings_revision == revision).await;
    }

    async fn send(&self, method: Method, path: &str, headers: &[(&str, &str)], body: &str) -> TestResponse {
        client::send(self.lb.http, client::request(method, path, headers, body)).await.unwrap()
    }

    async fn get(&self, path: &str) -> (u16, String) {
        let response = self.send(Method::GET, path, &[], "").await;
        (response.status, response.text())
    }

    /// Sends 20 requests and returns how many the new version answered.
    async fn at_new(&self, method: Method, path: &str, headers: &[(&str, &str)], body: &str) -> usize {
        let mut count = 0;
        for _ in 0..20 {
            let response = self.send(method.clone(), path, headers, body).await;
            assert_eq!(response.status, 200);
            count += usize::from(response.text() == "v2");
        }
        count
    }

    /// Waits until the registry has exactly these observations.
    async fn expect_observations(&self, expected: &[(&str, u32)]) {
        let expected: BTreeMap<_, _> =
            expected.iter().map(|(key, count)| ((*key).to_owned(), *count)).collect();
        let is_reported = async || {
            let counts = self.registry.tables().report().observations;
            if counts == expected { Ok(()) } else { Err(format!("{counts:?}")) }
        };
        eventually(&format!("the observations are {expected:?}"), is_reported).await;
    }

    /// Waits until the registry has exactly these attempts and failures, by `VERSION KIND`.
    async fn expect_counts(&self, expected: &[(&str, (u64, u64))]) {
        let expected: BTreeMap<_, _> =
            expected.iter().map(|(key, tally)| ((*key).to_owned(), *tally)).collect();
        let is_reported = async || {
            let counts = self.registry.tables().report().attempts;
            if counts == expected { Ok(()) } else { Err(format!("{counts:?}")) }
        };
        eventually(&format!("the counts are {expected:?}"), is_reported).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_trial_gets_its_share_of_safe_requests_and_nothing_else() {
    let routes = "routes:
      - { match: { path: /sticky }, service: web, strategy: sticky_sessions }
      - { match: { path: /hashed }, service: web, strategy: consistent_hash }
      - { service: web }";
    let mut system = System::start(routes).await;
    system.enter("STARTING", 0, true).await;
    assert_eq!(system.at_new(Method::GET, "/", &[], "").await, 0);
    system.enter("TRIAL", 25, true).await;
    assert!((4..=6).contains(&system.at_new(Method::GET, "/", &[], "").await));

    system.enter("TRIAL", 100, true).await;
    assert_eq!(system.at_new(Method::GET, "/", &[], "").await, 20);
    let upgrade = [("connection", "upgrade"), ("upgrade", "websocket")];
    let others: [(_, _, &[_], _); 6] = [
        (Method::POST, "/", &[], ""),
        (Method::DELETE, "/", &[], ""),
        (Method::GET, "/", &[], "body"),
        (Method::GET, "/", &upgrade, ""),
        (Method::GET, "/sticky", &[], ""),
        (Method::GET, "/hashed", &[], ""),
    ];
    for (method, path, headers, body) in others {
        assert_eq!(
            system.at_new(method.clone(), path, headers, body).await,
            0,
            "{method} {path} {headers:?} {body}"
        );
    }

    // Once the old version has no healthy instance, the new one is better than an error.
    drop(system.backends.remove(0));
    let is_served = async || system.send(Method::POST, "/", &[], "").await.text() == "v2";
    eventually("the new version takes over", is_served).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_the_new_version_cannot_get_are_counted_apart() {
    let routes =
        "routes: [{ match: { path: /sticky }, service: web, strategy: sticky_sessions }, { service: web }]";
    let system = System::start(routes).await;
    let script = [("sec-fetch-dest", "script")];
    system.enter("TRIAL", 0, true).await;
    system.get("/").await;
    system.get("/sticky").await;
    system.send(Method::GET, "/", &script, "").await;
    system.send(Method::POST, "/sticky", &[], "").await;
    system.enter("STEPS", 50, true).await;
    system.send(Method::GET, "/", &script, "").await;
    system.expect_counts(&[("v1 safe", (1, 0)), ("v1 exempt", (3, 0)), ("v1 other", (1, 0))]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn safe_requests_that_the_new_version_fails_are_repeated_without_retries() {
    let routes = "routes:
      - { match: { path: /hang }, service: web, retry: { attempts: 1 }, timeouts: { total: 2s } }
      - { service: web, retry: { attempts: 1 } }";
    let mut system = System::start(routes).await;
    let repaired = (200, "v1".to_owned());
    for (phase, path) in [("TRIAL", "/500"), ("STEPS", "/500"), ("STEPS", "/close"), ("STEPS", "/hang")] {
        system.enter(phase, 100, true).await;
        assert_eq!(system.get(path).await, repaired, "{phase} {path}");
    }
    let response = http2::get(&mut http2::connect(system.lb.http).await, "/500").await;
    assert_eq!((response.status, response.text()), repaired);
    assert_eq!(system.send(Method::HEAD, "/500", &[], "").await.status, 200);
    let raw =
        client::raw(system.lb.http, b"GET /hints HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").await;
    assert!(raw.starts_with("HTTP/1.1 200") && !raw.contains("v2"), "{raw}");

    assert_eq!(system.get("/404").await, (404, "v2".to_owned()));
    assert_eq!(system.get("/both").await, (500, "v1".to_owned()));
    assert_eq!(system.send(Method::POST, "/500", &[], "").await.text(), "v2");
    system.expect_counts(&[("v2 safe", (9, 8)), ("v2 other", (1, 1)), ("v1 repeats", (8, 1))]).await;
    assert_eq!(system.lb.metric("balancer_deploy_repeats_total").await, 8.0);

    // More failures than the retry budget could pay for.
    for _ in 0..150 {
        assert_eq!(system.get("/500").await, repaired);
    }
    system.enter("FINISHING", 100, true).await;
    assert_eq!(system.get("/500").await, (500, "v2".to_owned()));

    system.enter("STEPS", 100, true).await;
    drop(system.backends.pop());
    assert_eq!(system.get("/").await, repaired);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_was_held_before_the_deploy_is_repeated() {
    let system = System::start("routes: [{ service: web }]").await;
    pauses::set(&system.registry, "web", pauses::paused(60_000)).await;
    let held = tokio::spawn(client::get(system.lb.http, "/500"));
    pauses::wait_for_held(&system.lb, 1).await;
    system.enter("STEPS", 100, true).await;
    pauses::set(&system.registry, "web", None).await;
    assert_eq!(held.await.unwrap().unwrap().text(), "v1");
    system.expect_counts(&[("v2 safe", (1, 1)), ("v1 repeats", (1, 0))]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tcp_connection_counts_as_an_unsafe_request() {
    let listeners = "listeners: [{ address: '127.0.0.1:0', tcp: { service: web } }]";
    let system = System::start(listeners).await;
    system.enter("TRIAL", 100, true).await;
    assert_eq!(system.get("/").await, (200, "v1".to_owned()));
    system.expect_counts(&[("v1 other", (1, 0))]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_an_old_instance_the_client_gets_the_new_versions_error() {
    let system = System::start("").await;
    system.enter("STEPS", 100, true).await;
    system.registry.deregister("v1");
    eventually("v1 is removed", async || system.lb.endpoint("v1", "id").await.is_null()).await;
    assert_eq!(system.get("/500").await, (500, "v2".to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_after_the_head_and_in_grpc_statuses_are_counted() {
    let routes =
        "routes: [{ match: { path: /stall }, service: web, timeouts: { total: 1s } }, { service: web }]";
    let system = System::start(routes).await;
    system.enter("FINISHING", 100, true).await;
    for path in ["/grpc-head", "/grpc-client", "/grpc-trailer", "/cut", "/stall", "/"] {
        let request = format!("POST {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n");
        client::raw(system.lb.http, request.as_bytes()).await;
    }
    // This closes a reused connection, which only a retry could excuse.
    assert_eq!(system.send(Method::POST, "/close", &[], "").await.status, 502);
    let failures =
        async || system.registry.tables().report().attempts.get("v2 other").map(|tally| tally.1) == Some(5);
    eventually("five failures are reported", failures).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broken_release_of_an_authentication_service_locks_no_one_out() {
    let settings = "
policies:
  broken: { forwardAuth: { service: web, path: /500 } }
  hanging: { forwardAuth: { service: web, path: /hang, timeout: 2s } }
routes:
- { match: { path: /broken }, respond: { status: 204 }, policy: broken }
- { match: { path: /hanging }, respond: { status: 204 }, policy: hanging }
- { service: web }";
    let system = System::start(settings).await;
    for (phase, path) in [("TRIAL", "/broken"), ("STEPS", "/broken"), ("STEPS", "/hanging")] {
        system.enter(phase, 100, true).await;
        assert_eq!(system.send(Method::POST, path, &[], "").await.status, 204, "{phase} {path}");
    }
    system.expect_counts(&[("v2 safe", (3, 3)), ("v1 repeats", (3, 0))]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cookie_keeps_a_browser_on_the_version_of_its_page() {
    let system = System::start("").await;
    let page = ("accept", "text/html,application/xhtml+xml;q=0.9");
    system.enter("TRIAL", 50, true).await;
    assert_eq!(system.send(Method::GET, "/", &[], "").await.header("set-cookie"), "");
    let refuses_html = ("accept", "text/html;q=0");
    assert_eq!(system.send(Method::GET, "/", &[refuses_html], "").await.header("set-cookie"), "");
    let mut cookies = BTreeMap::new();
    for _ in 0..4 {
        let response = system.send(Method::GET, "/", &[page], "").await;
        assert_eq!(response.header("cache-control"), "private, max-age=60");
        let cookie = response.header("set-cookie");
        let (pair, attributes) = cookie.split_once(';').unwrap();
        assert_eq!(attributes, " Path=/; Max-Age=600; HttpOnly; SameSite=Lax");
        cookies.insert(response.text(), format!("theme=dark; {pair}"));
    }
    let (old, new) = ([("cookie", cookies["v1"].as_str())], [("cookie", cookies["v2"].as_str())]);
    assert_eq!(system.at_new(Method::GET, "/", &old, "").await, 0);
    assert_eq!(system.at_new(Method::GET, "/", &new, "").await, 20);
    assert_eq!(system.at_new(Method::POST, "/", &new, "").await, 0);
    assert_eq!(system.at_new(Method::GET, "/", &[("sec-fetch-dest", "script")], "").await, 0);
    let repeated = system.send(Method::GET, "/500", &[page, new[0]], "").await.header("set-cookie");
    assert!(cookies["v1"].ends_with(repeated.split(';').next().unwrap()) && !repeated.is_empty());

    system.enter("STEPS", 10, true).await;
    assert_eq!(system.at_new(Method::POST, "/", &new, "").await, 20);
    system.enter("STEPS", 100, true).await;
    assert_eq!(system.at_new(Method::GET, "/", &old, "").await, 0);
    assert_eq!(system.at_new(Method::GET, "/", &[page, old[0]], "").await, 20);
    system.enter("ROLLING_BACK", 0, true).await;
    assert_eq!(system.at_new(Method::GET, "/", &new, "").await, 0);

    system.enter("STEPS", 50, false).await;
    assert!((9..=11).contains(&system.at_new(Method::GET, "/", &new, "").await));
    let unpinned = system.send(Method::GET, "/", &[page], "").await;
    assert_eq!([unpinned.header("set-cookie"), unpinned.header("cache-control")], ["", "public, max-age=60"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_without_the_registry_keeps_the_previous_shares() {
    let dir = tempfile::tempdir().unwrap();
    let settings = format!("name: edge\nstateDir: {}\n", dir.path().display());
    let mut system = System::start(&settings).await;
    // No instance has v9, so the previous shares decide.
    let revision = system.registry.deploys().set_deploy(json!({
        "service": "web", "traffic": {"v9": 100}, "previousTraffic": [{"shares": {"v2": 100}}],
    }));
    let is_acknowledged = async || system.registry.deploys().roster().settings_revision == revision;
    eventually("the settings are acknowledged", is_acknowledged).await;
    system.lb.signal(nix::sys::signal::Signal::SIGTERM);
    system.lb.exited().await;
    let config = config(&system.registry, &settings);
    let _stopped = system.registry.stop().await;
    let lb = Balancer::spawn(&[], &config).await;
    lb.wait_for_check("v1").await;
    lb.wait_for_check("v2").await;
    for _ in 0..20 {
        assert_eq!(client::get(lb.http, "/").await.unwrap().text(), "v2");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_without_the_registry_keeps_repeating() {
    let dir = tempfile::tempdir().unwrap();
    let settings = format!("name: edge\nstateDir: {}\n", dir.path().display());
    let mut system = System::start(&settings).await;
    system.enter("STEPS", 100, true).await;
    system.lb.signal(nix::sys::signal::Signal::SIGTERM);
    system.lb.exited().await;
    let config = config(&system.registry, &settings);
    let _stopped = system.registry.stop().await;
    let lb = Balancer::spawn(&[], &config).await;
    eventually("the new version gets requests", async || {
        client::get(lb.http, "/").await.unwrap().text() == "v2"
    })
    .await;
    assert_eq!(client::get(lb.http, "/500").await.unwrap().text(), "v1");
}

/// The leader excuses only timeouts while a new copy warms up.
#[cfg(feature = "system-tests")]
#[tokio::test(flavor = "multi_thread")]
async fn request_that_leaves_a_busy_copy_counts_as_a_timeout() {
    let (system, busy) = (System::start("healthCheckInterval: 100ms\n").await, Backend::start("busy"));
    system.registry.register_as("busy", &busy.url(), &json!({"version": "v2"}));
    system.registry.deregister("v2");
    system.lb.wait_for_rotation(&["busy", "v1"]).await;
    system.enter("STEPS", 100, true).await;
    let holds = async |count| busy.seen.open.load(Ordering::SeqCst) == count;
    let _post = tokio::spawn(client::post(system.lb.http, "/held", ""));
    eventually("the oldest request is held", async || holds(1).await).await;
    let get = tokio::spawn(client::get(system.lb.http, "/held"));
    eventually("another waits behind it", async || holds(2).await).await;
    busy.seen.sick.store(true, Ordering::SeqCst);
    assert_eq!(get.await.unwrap().unwrap().text(), "v1");
    system.expect_observations(&[("v2 safe timed_out", 1), ("v2 other timed_out", 1)]).await;
}

#[cfg(feature = "system-tests")]
#[tokio::test(flavor = "multi_thread")]
async fn a_release_that_hangs_fails_long_before_the_response_timeout() {
    let system = System::start("").await;
    system.enter("STARTING", 0, true).await;
    system.get("/").await;
    system.enter("STEPS", 100, true).await;
    let _post = tokio::spawn(client::post(system.lb.http, "/hang", ""));
    eventually("it is the oldest", async || system.lb.endpoint("v2", "in_flight").await == 1).await;
    assert_eq!(system.get("/hang").await, (200, "v1".to_owned()));
    let counts = [("v1 safe", (1, 0)), ("v1 repeats", (1, 0)), ("v2 safe", (1, 1)), ("v2 other", (1, 1))];
    system.expect_counts(&counts).await;
    system
        .expect_observations(&[("v1 safe succeeded", 1), ("v2 safe timed_out", 1), ("v2 other timed_out", 1)])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn slow_request_stays_at_the_new_version_and_is_no_failure_if_the_old_one_is_as_slow() {
    let check = async |old_path, new_path, failures| {
        let system = System::start("").await;
        system.enter("FINISHING", 0, true).await;
        system.get(old_path).await;
        for _ in 0..99 {
            system.get("/").await;
        }
        system.enter("STEPS", 100, true).await;
        assert_eq!(system.get(new_path).await, (200, "v2".to_owned()));
        system.expect_counts(&[("v1 safe", (100, 0)), ("v2 safe", (1, failures))]).await;
    };
    tokio::join!(check("/", "/slow", 1), check("/both-slow", "/both-slow", 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn repetition_after_a_closed_connection_goes_to_the_old_version() {
    async fn serve(version: &'static str, mut connection: Connection) {
        if connection.request().await.is_some() {
            connection.respond("200 OK", version).await;
            connection.request().await;
        }
    }
    let system = System::start_with("workers: 1\ndebugHeaders: true", &json!({}), serve).await;
    system.enter("STEPS", 50, true).await;
    for _ in 0..10 {
        let repeated = eventually("a request is repeated", async || {
            let response = system.send(Method::GET, "/", &[("x-balancer-debug", "1")], "").await;
            (response.header("x-balancer-attempts") != "1").then_some(response)
        });
        assert_eq!(repeated.await.text(), "v1");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tcp_listener_with_a_tag_follows_the_shares() {
    let system =
        System::start("listeners: [{ address: '127.0.0.1:0', tcp: { service: web, tag: main } }]").await;
    let untagged = ScriptedBackend::start(|connection| serve("v2", connection)).await;
    system.registry.register_as("untagged", &untagged.url, &json!({"version": "v1"}));
    eventually("it is probed", async || system.lb.endpoint("untagged", "state").await == "up").await;
    for (phase, share, expected) in [("STARTING", 0, 0), ("TRIAL", 50, 0), ("STEPS", 100, 20)] {
        system.enter(phase, share, false).await;
        assert_eq!(system.at_new(Method::GET, "/", &[], "").await, expected, "{phase}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn request_does_not_leave_a_failing_instance_for_one_on_standby() {
    let registry = Registry::start().await;
    let settings = json!({"service": "web", "traffic": {"v1": 0, "v2": 100}, "standbyVersion": "v1"});
    let revision = registry.deploys().set_deploy(settings);
    let (old, new) = (Backend::start("v1"), Backend::start("v2"));
    for (version, backend) in [("v1", &old), ("v2", &new)] {
        registry.register_as(version, &backend.url(), &json!({"version": version}));
    }
    let lb = Balancer::spawn(&[], &config(&registry, "healthCheckInterval: 100ms\n")).await;
    eventually("standby", async || registry.deploys().roster().settings_revision == revision).await;
    lb.wait_for_rotation(&["v2"]).await;
    lb.wait_for_check("v1").await;
    let running = tokio::spawn(client::get(lb.http, "/held"));
    eventually("the request arrives", async || new.requests() == 1).await;
    new.seen.sick.store(true, Ordering::SeqCst);
    eventually("the check fails", async || lb.endpoint("v2", "state").await != "up").await;
    // The request would move after a second.
    tokio::time::sleep(Duration::from_secs(2)).await;
    new.release();
    let response = running.await.unwrap().unwrap();
    assert_eq!((response.status, response.text()), (200, "v2".to_owned()));
}

#[tokio::test]
async fn post_reaches_the_old_version_however_many_new_copies_have_died() {
    let system = System::start("").await;
    let mut copies = ["a", "b", "c", "d", "v2"].map(Backend::start);
    for copy in &copies {
        system.registry.register_as(&copy.id, &copy.url(), &json!({"version": "v2"}));
    }
    system.lb.wait_for_rotation(&["a", "b", "c", "d", "v1", "v2"]).await;
    system.enter("STEPS", 100, false).await;
    copies.iter_mut().for_each(Backend::kill);
    assert_eq!(system.at_new(Method::POST, "/", &[], "order").await, 0);
}
