//! Configuration reloads while requests are being served.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use http::Method;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tokio::net::TcpStream;

use crate::backend::Backend;
use crate::balancer::{Balancer, eventually};
use crate::client::{self, Client, TestResponse};
use crate::failures::Load;
use crate::registry::Registry;

/// Returns a config file that routes all requests to `service`.
fn config(registry: &Registry, service: &str, more: &str) -> String {
    let url = registry.url();
    format!(
        "port: 0\nhost: 127.0.0.1\nserviceRegistryURL: {url}\nroutes:\n  - {{ name: all, service: {service} }}\n{more}"
    )
}

struct System {
    registry: Registry,
    backends: Vec<Backend>,
    file: std::path::PathBuf,
    lb: Balancer,
    _dir: tempfile::TempDir,
}

/// Starts the services `a` and `b`, and a balancer whose config file routes all requests to `a`.
async fn system() -> System {
    let registry = Registry::start().await;
    let backends: Vec<Backend> = ["a", "b"].map(Backend::start).into();
    for backend in &backends {
        registry.register_as(&backend.id, &backend.url(), &json!({"service": backend.id}));
    }
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("lb.yaml");
    std::fs::write(&file, config(&registry, "a", "")).unwrap();
    let lb = Balancer::spawn(&["--config", file.to_str().unwrap()], "").await;
    for id in ["a", "b"] {
        lb.wait_for_check(id).await;
    }
    System { registry, backends, file, lb, _dir: dir }
}

impl System {
    /// Replaces the config file by renaming another file over it, as editors do.
    fn replace(&self, text: &str) {
        let fresh = self.file.with_extension("new");
        std::fs::write(&fresh, text).unwrap();
        std::fs::rename(fresh, &self.file).unwrap();
    }

    async fn served_by(&self) -> String {
        client::get(self.lb.http, "/").await.expect("a response").header("x-instance")
    }

    async fn reload(&self) -> (u16, Value) {
        let answer = client::send(self.lb.admin, client::request(Method::POST, "/v1/reload", &[], "")).await;
        let answer = answer.expect("a response");
        (answer.status, answer.json())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_file_is_reloaded_and_in_flight_requests_finish() {
    let system = system().await;
    assert_eq!(system.served_by().await, "a");
    let held = tokio::spawn(client::get(system.lb.http, "/held"));
    eventually("the request is in flight", async || system.lb.endpoint("a", "in_flight").await == 1).await;
    system.replace(&config(&system.registry, "b", ""));
    eventually("the new route is used", async || system.served_by().await == "b").await;
    system.backends[0].release();
    assert_eq!(held.await.unwrap().expect("the request should complete").text(), "a");
    // Swap a symlink, as Kubernetes does.
    let (other, link) = (system.file.with_extension("2"), system.file.with_extension("link"));
    std::fs::write(&other, config(&system.registry, "a", "# again\n")).unwrap();
    std::os::unix::fs::symlink(&other, &link).unwrap();
    std::fs::rename(&link, &system.file).unwrap();
    eventually("the old route is back", async || system.served_by().await == "a").await;
    let metrics = system.lb.metrics().await;
    assert!(metrics.contains("balancer_config_generation 3"), "{metrics}");
    assert!(metrics.contains("balancer_config_reloads_total{result=\"done\"} 2"), "{metrics}");
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_config_is_reported_and_not_applied() {
    let system = system().await;
    let text = config(&system.registry, "b", "ruotes: []\n");
    system.replace(&text);
    let failed = r#"balancer_config_reloads_total{result="failed"}"#;
    let count = async || {
        let metrics = system.lb.metrics().await;
        metrics.lines().find_map(|l| l.strip_prefix(failed)?.trim().parse::<u32>().ok()).unwrap_or_default()
    };
    eventually("the failed reload is counted", async || count().await == 1).await;
    let (status, problem) = system.reload().await;
    assert_eq!((status, &problem["type"]), (422, &json!("urn:balancer:problem:bad-configuration")));
    let detail = problem["detail"].as_str().unwrap();
    assert!(detail.contains(r#"lb.yaml:6:1: unknown key "ruotes", did you mean "routes"?"#), "{detail}");
    assert_eq!((count().await, system.served_by().await.as_str()), (2, "a"));
    system.lb.signal(Signal::SIGHUP);
    eventually("SIGHUP triggers a reload", async || count().await == 3).await;
    assert!(system.lb.log().contains("cannot reload the configuration; keeping the previous one"));
    // A missing file is an error, not an empty configuration.
    std::fs::remove_file(&system.file).unwrap();
    assert_eq!((system.reload().await.0, system.served_by().await.as_str()), (422, "a"));
}

#[tokio::test(flavor = "multi_thread")]
async fn reload_reports_changes_and_settings_that_need_a_restart() {
    let system = system().await;
    let (status, outcome) = system.reload().await;
    let nothing = json!({"changed": false, "generation": 1, "needs_restart": [], "warnings": []});
    assert_eq!((status, outcome), (200, nothing));
    client::get(system.lb.http, "/").await.unwrap();
    eventually("the request is counted", async || system.lb.metrics().await.contains("path=\"all\"")).await;
    // Either the file watcher or the API call applies the change. It is applied once, and its result is kept.
    let more = "  - { name: dead, service: a }\nworkers: 7\nstrategy: random\n";
    system.replace(&config(&system.registry, "b", more).replace("name: all", "name: every"));
    eventually("the new config is applied", async || system.reload().await.1["generation"] == 2).await;
    let (_, outcome) = system.reload().await;
    assert_eq!(outcome["needs_restart"], json!(["workers"]));
    assert_eq!(system.lb.endpoints().await["strategy"], "random");
    assert_eq!(outcome["warnings"].as_array().map(Vec::len), Some(1), "{outcome}");
    eventually("the new route is used", async || system.served_by().await == "b").await;
    eventually("the new route has metrics", async || system.lb.metrics().await.contains("path=\"every\""))
        .await;
    assert!(!system.lb.metrics().await.contains("path=\"all\""), "the old route's series should be removed");
}

#[tokio::test(flavor = "multi_thread")]
async fn timeouts_are_reloaded_and_outlier_settings_need_a_restart() {
    let system = system().await;
    let more = "responseTimeout: 300ms\noutlierDetection: {gatewayErrors: true}\n";
    system.replace(&config(&system.registry, "b", more));
    eventually("the new config is applied", async || system.reload().await.1["generation"] == 2).await;
    let outliers = "health checks, outlierDetection, zones or slowStart";
    assert_eq!(system.reload().await.1["needs_restart"], json!([outliers]));
    eventually("the new route is used", async || system.served_by().await == "b").await;
    let late = client::get(system.lb.http, "/never").await.unwrap();
    let text = "Gateway timeout: backend b did not respond within 300ms";
    assert_eq!((late.status, late.text().as_str()), (504, text));
}

/// A queued request keeps its route across a reload, and still sees new endpoints of that route.
#[tokio::test(flavor = "multi_thread")]
async fn request_queued_across_a_reload_can_use_a_new_endpoint() {
    let system = system().await;
    let limits = "maxRequestsPerEndpoint: 1\nqueue: {size: 9, timeout: 1m}\n";
    let file = system.file.with_extension("limited");
    std::fs::write(&file, config(&system.registry, "a", limits)).unwrap();
    let lb = Balancer::spawn(&["--config", file.to_str().unwrap()], "").await;
    eventually("the endpoint is up", async || lb.endpoint("a", "state").await == "up").await;
    let first = tokio::spawn(client::get(lb.http, "/never"));
    eventually("the first request is in flight", async || lb.endpoint("a", "in_flight").await == 1).await;
    let second = tokio::spawn(client::get(lb.http, "/x"));
    eventually("the second request is queued", async || {
        lb.metrics().await.contains("balancer_requests_waiting 1\n")
    })
    .await;
    std::fs::write(&file, config(&system.registry, "b", limits)).unwrap();
    let reload = client::request(Method::POST, "/v1/reload", &[], "");
    assert_eq!(client::send(lb.admin, reload).await.unwrap().status, 200);
    // A request that arrives before its worker has the new route is queued too, so abandon it after a timeout.
    eventually("the new route is used", async || {
        let asked = tokio::time::timeout(Duration::from_secs(1), client::get(lb.http, "/")).await;
        asked.is_ok_and(|answer| answer.is_ok_and(|answer| answer.header("x-instance") == "b"))
    })
    .await;
    let another = Backend::start("a2");
    system.registry.register_as("a2", &another.url(), &json!({"service": "a"}));
    assert_eq!(second.await.unwrap().expect("a response").header("x-instance"), "a2");
    first.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn no_request_fails_while_routes_and_instances_change() {
    let system = system().await;
    let (done, served) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let clients: Vec<_> = (0..4)
        .map(|_| {
            let (address, done, served) = (system.lb.http, done.clone(), served.clone());
            tokio::spawn(async move {
                let mut kept =
                    Client::connect(address).await.expect("the balancer should accept the connection");
                while !done.load(Ordering::Relaxed) {
                    let answer = kept.get("/x").await.expect("a response");
                    assert_eq!(answer.status, 200, "{}", answer.text());
                    served.fetch_add(1, Ordering::Relaxed);
                }
            })
        })
        .collect();
    // Make 300 catalog changes in three seconds, and reload after every 30th.
    let extra = Backend::start("extra");
    let mut ticks = tokio::time::interval(Duration::from_millis(10));
    for change in 0..300 {
        ticks.tick().await;
        let id = format!("extra-{}", change / 2 % 5);
        match change % 2 {
            0 => system.registry.register_as(
                &id,
                &extra.url(),
                &json!({"service": (["a", "b"][change / 2 % 2])}),
            ),
            _ => system.registry.deregister(&id),
        }
        if change % 30 == 0 {
            system.replace(&config(&system.registry, ["b", "a"][change / 30 % 2], &format!("# {change}\n")));
            assert_eq!(system.reload().await.0, 200);
        }
    }
    done.store(true, Ordering::Relaxed);
    for client in clients {
        client.await.expect("no request failed");
    }
    assert!(served.load(Ordering::Relaxed) > 0);
    assert!(system.lb.metrics().await.contains("balancer_config_generation 11"));
}

/// Returns the addresses of the listeners that reloads have opened, according to the log.
fn opened(lb: &Balancer) -> Vec<SocketAddr> {
    let log = lb.log();
    let lines = log.lines().filter(|line| line.contains("listener opened"));
    lines.map(|line| line.split("http://").nth(1).expect("a URL").trim().parse().unwrap()).collect()
}

/// Sends each request on a new connection. Every connection that is established must get a response.
async fn ask_until_refused(address: SocketAddr, served: Arc<AtomicUsize>) {
    loop {
        let stream = match TcpStream::connect(address).await {
            Err(error) if error.kind() == std::io::ErrorKind::ConnectionRefused => return,
            connected => connected.expect("a connection"),
        };
        let answer = Client::over(stream).await.unwrap().get("/").await.expect("a response");
        assert_eq!(answer.status, 200);
        served.fetch_add(1, Ordering::Relaxed);
    }
}

/// A balancer whose listeners are set by a reloadable config file.
struct Listening {
    registry: Registry,
    backend: Backend,
    file: std::path::PathBuf,
    lb: Balancer,
}

const BASE_LISTENER: &str = "- {address: '127.0.0.1:0'}\n";

impl Listening {
    async fn start() -> Listening {
        let (registry, backend) = (Registry::start().await, Backend::start("b0"));
        registry.register("b0", &backend.url());
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("config.yaml");
        let lb = Balancer::spawn_in(dir, &[], &Listening::config(&registry, BASE_LISTENER)).await;
        lb.wait_for_rotation(&["b0"]).await;
        Listening { registry, backend, file, lb }
    }

    fn config(registry: &Registry, listeners: &str) -> String {
        format!("serviceRegistryURL: {}\nlisteners:\n{listeners}", registry.url())
    }

    /// Writes `listeners` to the config file and reloads it.
    async fn reload(&self, listeners: &str) -> TestResponse {
        std::fs::write(&self.file, Listening::config(&self.registry, listeners)).unwrap();
        let reload = client::request(Method::POST, "/v1/reload", &[], "");
        client::send(self.lb.admin, reload).await.expect("a response")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn adding_and_removing_a_listener_fails_no_request() {
    let system = Listening::start().await;
    let load = Load::start(&system.lb, 2);
    for round in 1..=5 {
        let both = ["- {address: '127.0.0.2:0'}\n", BASE_LISTENER].concat();
        assert_eq!(system.reload(&both).await.json()["needs_restart"], json!([]));
        eventually("the new listener is open", async || opened(&system.lb).len() == round).await;
        let (address, served) = (opened(&system.lb)[round - 1], Arc::new(AtomicUsize::new(0)));
        let mut kept = Client::connect(address).await.unwrap();
        let clients: Vec<_> =
            (0..4).map(|_| tokio::spawn(ask_until_refused(address, served.clone()))).collect();
        eventually("the new listener serves requests", async || served.load(Ordering::Relaxed) > 50).await;
        assert_eq!(system.reload(BASE_LISTENER).await.status, 200);
        for client in clients {
            client.await.expect("no request fails");
        }
        assert_eq!(kept.get("/").await.unwrap().status, 200, "a connection should outlive its listener");
    }
    assert_eq!(load.stop().await, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn reload_with_an_address_in_use_changes_nothing() {
    let system = Listening::start().await;
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    // The new config also adds an available address and removes the current one.
    let wanted = format!("- {{address: '127.0.0.2:0'}}\n- {{address: '{address}'}}\n");
    let answer = system.reload(&wanted).await;
    let detail = answer.json()["detail"].as_str().unwrap_or_default().to_owned();
    assert_eq!(answer.status, 422);
    assert!(detail.starts_with(&format!("cannot listen on {address} for requests: Address")), "{detail}");
    assert_eq!(client::get(system.lb.http, "/").await.unwrap().status, 200);
    assert_eq!(opened(&system.lb), []);
    drop(taken);
    assert_eq!(system.reload(&format!("{wanted}# now\n")).await.status, 200);
    assert_eq!(client::get(address, "/").await.unwrap().status, 200);
    eventually("the old listener is closed", async || client::get(system.lb.http, "/").await.is_err()).await;
}

/// A new listener would not be served, and it would keep the replacement process from binding the address.
#[tokio::test(flavor = "multi_thread")]
async fn draining_balancer_opens_no_new_listener() {
    let system = Listening::start().await;
    let held = tokio::spawn(client::get(system.lb.http, "/held"));
    eventually("the request is in flight", async || system.lb.endpoint("b0", "in_flight").await == 1).await;
    assert_eq!(client::post(system.lb.admin, "/v1/drain", "").await.unwrap().status, 202);
    eventually("the balancer is draining", async || !system.lb.ready().await).await;
    let answer = system.reload(&["- {address: '127.0.0.2:0'}\n", BASE_LISTENER].concat()).await;
    assert_eq!((answer.status, opened(&system.lb)), (422, Vec::new()), "{}", answer.text());
    system.backend.release();
    assert_eq!(held.await.unwrap().expect("the request should complete").status, 200);
}

/// The admin API runs on the control thread, with the health checks and the barriers.
#[tokio::test(flavor = "multi_thread")]
async fn reload_that_waits_for_a_file_does_not_stall_the_control_thread() {
    assert_responsive_during_reload(None).await;
    assert_responsive_during_reload(Some(Signal::SIGHUP)).await;
}

/// Without a `signal`, the file watcher starts the reload.
async fn assert_responsive_during_reload(signal: Option<Signal>) {
    let system = system().await;
    let pipe = system.file.with_extension("token");
    nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
    system.replace(&config(&system.registry, "b", &format!("adminTokenFile: {}\n", pipe.display())));
    if let Some(signal) = signal {
        system.lb.signal(signal);
    }
    // This succeeds once the reload has opened the pipe. The reload then waits until the pipe is closed.
    let mut writer = None;
    eventually("the reload reads the pipe", async || {
        writer = tokio::net::unix::pipe::OpenOptions::new().open_sender(&pipe).ok();
        writer.is_some()
    })
    .await;
    let status = tokio::time::timeout(Duration::from_secs(20), system.lb.endpoints()).await;
    assert!(status.expect("the admin API responds")["strategy"].is_string());
    eventually("the new route is used", async || system.served_by().await == "b").await;
}
