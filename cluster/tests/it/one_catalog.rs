//! An instance registered through any protocol is seen through all the others, and gets traffic from a balancer.

use std::{
    collections::BTreeSet,
    net::{SocketAddr, TcpListener},
    process::Stdio,
};

use axum::{Router, routing::get};
use cluster::{Cluster, Options};
use hickory_proto::{
    op::{Message, Query},
    rr::{Name, RData, RecordType},
};
use hyper::Method;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::{Value, json};
use tokio::{
    net::UdpSocket,
    process::{Child, Command},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use crate::support::{
    EXE, TIMEOUT, balancers, eventually, get_json, metric_with, options, put, request, rest_urls,
    with_cluster,
};

/// The ports of instances.
type Ports = BTreeSet<u16>;

/// The addresses of one node and one balancer.
struct Apis {
    rest: String,
    consul: String,
    eureka: String,
    dns: SocketAddr,
    balancer: String,
}

/// Starts a server that responds to `/` with its port. Only some have the balancer's default health path.
async fn backend(has_health_path: bool) -> u16 {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("a bound socket").port();
    let router = Router::new().route("/", get(async move || port.to_string()));
    let router = if has_health_path { router.route("/health", get(async || "ok")) } else { router };
    tokio::spawn(async move { axum::serve(listener, router).await });
    port
}

async fn send(method: Method, url: String, body: Option<Value>) -> (u16, String) {
    let (status, body) = request(method, &url, body).await.expect("a response");
    (status, String::from_utf8_lossy(&body).into_owned())
}

async fn send_ok(method: Method, url: String, body: Option<Value>) -> String {
    let (status, body) = send(method, url.clone(), body).await;
    assert!((200..300).contains(&status), "{url}: {status} {body}");
    body
}

/// Returns the ports at `pointer` in the items of `list` that `keep` selects. Each is a number or ends an address.
fn ports(list: &Value, pointer: &str, keep: impl Fn(&Value) -> bool) -> Ports {
    let port =
        |item: &Value| item.pointer(pointer)?.to_string().trim_matches('"').rsplit(':').next()?.parse().ok();
    let items = list.as_array().into_iter().flatten().filter(|item| keep(item));
    items.filter_map(port).filter(|port| *port > 0).collect()
}

impl Apis {
    /// Returns the instances that each API offers for requests.
    async fn offered(&self) -> [(&'static str, Ports); 5] {
        let Apis { rest, consul, eureka, .. } = self;
        let read = async |url: String| get_json(&url).await.expect("a list");
        let native = read(format!("{rest}/v1/services/hello")).await;
        let legacy = read(format!("{rest}/api/v1/services/hello/healthy")).await;
        assert!(legacy.as_array().expect("a list").iter().all(|item| item["url"] != ""), "{legacy}");
        let entries = read(format!("{consul}/v1/health/service/hello?passing")).await;
        let xml = send_ok(Method::GET, format!("{eureka}/eureka/vips/hello"), None).await;
        let port = |instance: &str| {
            instance.split_once(r#"<port enabled="true">"#)?.1.split('<').next()?.parse().ok()
        };
        let up = xml.split("<instance>").filter(|instance| instance.contains("<status>UP</status>"));
        [
            ("native", ports(&native["instances"], "/url", |item| item["status"] == "UP")),
            ("legacy", ports(&legacy, "/url", |_| true)),
            ("Consul", ports(&entries, "/Service/Port", |_| true)),
            ("Eureka", up.filter_map(port).filter(|port| *port > 0).collect()),
            ("DNS", self.srv_ports().await),
        ]
    }

    async fn srv_ports(&self) -> Ports {
        let mut query = Message::query();
        query.add_query(Query::query(
            Name::from_ascii("hello.service.consul.").expect("a name"),
            RecordType::SRV,
        ));
        let (socket, mut buffer) = (UdpSocket::bind("127.0.0.1:0").await.expect("a free port"), [0; 512]);
        socket.send_to(&query.to_vec().expect("a valid query"), self.dns).await.expect("a loopback address");
        let length =
            timeout(TIMEOUT, socket.recv(&mut buffer)).await.expect("a response").expect("a datagram");
        let answers = Message::from_vec(&buffer[..length]).expect("a valid response").answers;
        let port = |data: RData| if let RData::SRV(srv) = data { Some(srv.port) } else { None };
        answers.into_iter().filter_map(|record| port(record.data)).filter(|port| *port > 0).collect()
    }

    /// Checks that every API offers exactly `expected`, and waits until the balancer uses exactly those.
    async fn expect(&self, expected: &[u16]) {
        let expected: Ports = expected.iter().copied().collect();
        for (api, offered) in self.offered().await {
            assert_eq!(offered, expected, "the instances that the {api} API offers");
        }
        eventually(&format!("the balancer uses {expected:?}"), TIMEOUT, async || {
            let mut used = Ports::new();
            for _ in 0..20 {
                used.insert(send(Method::GET, format!("{}/", self.balancer), None).await.1.parse().ok()?);
            }
            (used == expected).then_some(())
        })
        .await;
    }

    /// Runs `registryctl`, checks its exit code and returns all its output.
    async fn ctl(&self, code: u8, line: &str) -> String {
        let (mut out, mut err) = (Vec::new(), Vec::new());
        let args: Vec<&str> =
            ["registryctl", "--endpoints", &self.rest].into_iter().chain(line.split(' ')).collect();
        let exit = flux::cli::run(args, &mut out, &mut err, CancellationToken::new()).await;
        let output = String::from_utf8_lossy(&[out, err].concat()).into_owned();
        assert_eq!(exit, code, "{line}: {output}");
        output
    }
}

fn with_apis(name: &str, test: impl AsyncFnOnce(&Cluster, Apis)) {
    let options = Options { nodes: 1, balancers: 1, backends: 0, ..options(name) };
    let free = [(); 3].map(|()| TcpListener::bind((options.host, 0)).expect("a free port"));
    let [consul, eureka, dns] = free.map(|listener| listener.local_addr().expect("a bound socket"));
    let node_args = vec![format!("--consul={consul}"), format!("--eureka={eureka}"), format!("--dns={dns}")];
    with_cluster(Options { node_args, ..options }, async |cluster| {
        let apis = Apis {
            rest: rest_urls(cluster).into_values().next().expect("one node"),
            consul: format!("http://{consul}"),
            eureka: format!("http://{eureka}"),
            dns,
            balancer: balancers(cluster).remove(0),
        };
        test(cluster, apis).await;
    });
}

/// Runs the service `hello`, which responds with its process id.
fn supervise(cluster: &Cluster, apis: &Apis, flags: &str) -> Child {
    let line =
        format!("registryctl run hello --host 127.0.0.1 --port auto {flags} --endpoints {}", apis.rest);
    let server = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/deploys/server.py");
    let mut command = Command::new(EXE);
    command.args(line.split_whitespace()).args(["--", "python3", server]);
    command.env("HOST", "127.0.0.1").env("STATE_DIRECTORY", cluster.dir().join("state"));
    command.stderr(Stdio::null()).kill_on_drop(true).spawn().expect("the binary runs")
}

#[test]
fn hung_copy_is_offered_only_while_no_other_passes_and_is_replaced() {
    with_apis("hung_copy", async |cluster, apis| {
        let _supervisor = supervise(cluster, &apis, "--restart always --replace-hung 20s --grace 1s");
        let serving =
            async || send(Method::GET, format!("{}/", apis.balancer), None).await.1.parse::<i32>().ok();
        let pid = eventually("the copy serves", TIMEOUT, serving).await;
        let hung = apis.srv_ports().await.pop_first().expect("it is registered");
        let offers_only = async |port: u16| {
            for (api, offered) in &apis.offered().await[2..] {
                assert_eq!(*offered, Ports::from([port]), "{api}");
            }
        };

        kill(Pid::from_raw(pid), Signal::SIGSTOP).expect("the process exists");
        let is_failing = async || apis.ctl(0, "instances -o json").await.contains("flux.failing");
        eventually("the copy is failing", TIMEOUT, is_failing).await;
        offers_only(hung).await;
        let other = backend(true).await;
        put(&apis.rest, "other", &format!("http://127.0.0.1:{other}"), 3_600_000).await;
        offers_only(other).await;
        apis.ctl(0, "deregister other").await;

        let history = format!("history hello-127.0.0.1-{hung}");
        eventually("the copy is replaced", 2 * TIMEOUT, async || {
            apis.ctl(0, &history).await.contains("because it hung")
        })
        .await;
        assert!(serving().await.is_some_and(|substitute| substitute != pid));
        // The copy may only be busy, so it gets no signal until it responds.
        let status = || std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        tokio::time::sleep(std::time::Duration::from_secs(3)).await;
        assert!(status().contains("T (stopped)"), "{}", status());
        kill(Pid::from_raw(pid), Signal::SIGCONT).expect("the process exists");
        eventually("the copy stops once it responds", TIMEOUT, async || status().is_empty()).await;
        assert!(apis.ctl(0, "services").await.contains("1 replaced"));
        let metrics = send_ok(Method::GET, format!("{}/metrics", apis.rest), None).await;
        assert!(metrics.contains(r#"registry_placement_hung_copies{host="127.0.0.1",service="hello"} 1"#));
    });
}

#[test]
fn replaced_copy_serves_until_the_caches_of_dns_clients_have_expired() {
    with_apis("cached_copy", async |cluster, apis| {
        let supervisor = supervise(cluster, &apis, "");
        let port = eventually("it is offered", TIMEOUT, async || apis.srv_ports().await.pop_first()).await;
        let serving =
            async |url: String| request(Method::GET, &url, None).await.ok().filter(|it| it.0 == 200);
        eventually("the copy serves", TIMEOUT, async || serving(format!("{}/", apis.balancer)).await).await;

        let pid = supervisor.id().and_then(|id| id.try_into().ok()).expect("it is running");
        kill(Pid::from_raw(pid), Signal::SIGHUP).expect("the process exists");
        eventually("the copy drains", TIMEOUT, async || !apis.srv_ports().await.contains(&port)).await;
        // Java keeps an address for this long.
        tokio::time::sleep(std::time::Duration::from_secs(30)).await;
        let cached = async || serving(format!("http://127.0.0.1:{port}/")).await;
        assert!(cached().await.is_some(), "the copy has stopped");
        eventually("the copy stops", TIMEOUT, async || cached().await.is_none()).await;
    });
}

#[test]
fn consul_instances_that_miss_their_ttls_are_kept_until_they_report_a_failure() {
    with_apis("missed_ttl", async |_, apis| {
        let agent = async |call: &str, body| {
            send_ok(Method::PUT, format!("{}/v1/agent/{call}", apis.consul), body).await
        };
        for id in ["a", "b"] {
            let (port, check) = (backend(true).await, json!({ "TTL": "5s", "Status": "passing" }));
            let service =
                json!({ "Name": "hello", "ID": id, "Address": "127.0.0.1", "Port": port, "Check": check });
            agent("service/register", Some(service)).await;
        }
        let is_served = async || send(Method::GET, format!("{}/", apis.balancer), None).await.0 == 200;
        eventually("the instances serve", TIMEOUT, is_served).await;

        eventually("the TTLs are missed", TIMEOUT, async || apis.srv_ports().await.is_empty()).await;
        for _ in 0..20 {
            assert!(is_served().await);
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
        agent("check/fail/service:a", None).await;
        agent("check/fail/service:b", None).await;
        eventually("the instances leave the rotation", TIMEOUT, async || !is_served().await).await;
    });
}

#[test]
fn every_protocol_shares_one_catalog() {
    with_apis("one_catalog", async |cluster, apis| {
        let Apis { rest, consul, eureka, .. } = &apis;
        let agent =
            async |path: &str, body| send_ok(Method::PUT, format!("{consul}/v1/agent/{path}"), body).await;
        let (native, by_consul, by_eureka) =
            (backend(true).await, backend(false).await, backend(false).await);
        let register_with_eureka = async |status: &str| {
            let instance = json!({ "instance": {
                "instanceId": "e", "app": "HELLO", "hostName": "127.0.0.1", "ipAddr": "127.0.0.1", "status": status,
                "port": { "$": by_eureka, "@enabled": "true" }, "vipAddress": "hello",
                "dataCenterInfo": { "name": "MyOwn" }, "leaseInfo": { "durationInSecs": 3600 },
            }});
            send_ok(Method::POST, format!("{eureka}/eureka/apps/HELLO"), Some(instance)).await
        };

        put(rest, "n", &format!("http://127.0.0.1:{native}"), 3_600_000).await;
        let check = json!({ "TTL": "1h", "Status": "passing" });
        agent(
            "service/register",
            Some(json!({ "ID": "c", "Name": "hello", "Port": by_consul, "Check": check })),
        )
        .await;
        agent("service/register", Some(json!({ "ID": "portless", "Name": "hello" }))).await;
        register_with_eureka("UP").await;
        apis.expect(&[native, by_consul, by_eureka]).await;
        let targets = get_json(&format!("{rest}/v1/discovery/prometheus")).await.expect("a list");
        assert_eq!(ports(&targets, "/targets/0", |_| true), [native, by_consul, by_eureka].into());
        let log = std::fs::read_to_string(cluster.logs("lb-1")).expect("the balancer has a log");
        assert!(!log.contains("portless"), "{log}");

        // Failing checks take instances out everywhere, and the native side says why.
        let id = "c@127.0.0.1";
        apis.ctl(0, &format!("wait {id}")).await;
        agent("check/fail/service:c?note=disk+full", None).await;
        register_with_eureka("DOWN").await;
        apis.expect(&[native]).await;
        let url = format!("{rest}/v1/instances/{id}");
        let shown = get_json(&url).await.expect("the instance")["instance"].take();
        let metadata = json!({
            "flux.protocol": "consul", "flux.health": "critical", "flux.status": "up", "flux.persistent": "true",
            "flux.health-reason": "check service:c is critical: disk full", "health-check": "tcp",
        });
        assert_eq!((&shown["status"], &shown["metadata"]), (&json!("DRAINING"), &metadata));
        assert_eq!(metric_with(rest, "service_registry_instance_alive", id).await, Some(0.0));
        let table = apis.ctl(0, "instances hello").await;
        let has_row = |words: [&str; 2]| table.lines().any(|row| words.iter().all(|word| row.contains(word)));
        assert!(has_row(["unhealthy", "disk full"]) && has_row(["unhealthy", "eureka"]), "{table}");
        let waited = apis.ctl(4, &format!("wait {id} --deadline 200ms")).await;
        assert!(waited.contains("unhealthy"), "{waited}");

        // Writing the record back would replace it with a draining one that has no checks.
        let restore = json!({ "mode": "REPLACE", "instances": [shown] });
        let writes =
            [(Method::PUT, url, shown), (Method::POST, format!("{rest}/v1/snapshot/restore"), restore)];
        for (method, url, body) in writes {
            let (status, problem) = send(method, url, Some(body)).await;
            assert!(status == 400 && problem.contains("flux.protocol=consul"), "{status} {problem}");
        }

        // A drain outlasts the failure.
        apis.ctl(0, &format!("drain {id} --wait")).await;
        let backup = cluster.dir().join("backup").display().to_string();
        apis.ctl(0, &format!("snapshot save {backup}")).await;
        apis.ctl(0, &format!("snapshot restore {backup} --replace --yes")).await;
        agent("check/pass/service:c", None).await;
        register_with_eureka("UP").await;
        apis.expect(&[native, by_eureka]).await;
        apis.ctl(0, &format!("status {id} up")).await;
        apis.expect(&[native, by_consul, by_eureka]).await;
    });
}
