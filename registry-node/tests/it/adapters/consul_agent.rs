//! Consul's write endpoints and agent endpoints, called from several loopback addresses that stand for several hosts.

mod nodes;

use futures_util::future::join_all;
use serde_json::{Value, json};
use testkit::http::{self, Client};

use super::Adapters;
use crate::{
    node::{self, Cluster, free_ports, until},
    wire::Reply,
};

const REGISTER: &str = "PUT agent/service/register";

/// A client at the address 127.0.0.`number`.
#[derive(Clone)]
struct Host {
    number: u8,
    base: String,
    token: String,
}

impl Host {
    fn new(adapters: &Adapters, node: usize, number: u8) -> Host {
        Host { number, base: adapters.nodes[node].consul.clone(), token: String::new() }
    }

    /// Sends `request`, such as `GET agent/services`. A `null` body is omitted.
    async fn send(&self, request: &str, body: Value) -> Reply {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let token =
            Vec::from_iter((!self.token.is_empty()).then_some(("x-consul-token", self.token.as_str())));
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let request = http::request(method, &format!("{}/v1/{path}", self.base), &token, body);
        Client::from_address([127, 0, 0, self.number].into()).send(request).await
    }

    async fn status(&self, request: &str) -> u16 {
        self.send(request, Value::Null).await.status
    }

    /// Asserts the status of the response, and that its body contains `text`.
    async fn expect(&self, request: &str, body: Value, status: u16, text: &str) {
        let reply = self.send(request, body).await;
        let has_text = String::from_utf8_lossy(&reply.body).contains(text);
        assert!(reply.status == status && has_text, "{request}: expected {status} {text}, got {reply:?}");
    }

    async fn ok(&self, request: &str, body: Value) {
        self.expect(request, body, 200, "").await;
    }

    async fn put(&self, path: &str) {
        self.ok(&format!("PUT agent/{path}"), Value::Null).await;
    }

    async fn get(&self, path: &str) -> Value {
        let reply = self.send(&format!("GET {path}"), Value::Null).await;
        assert_eq!(reply.status, 200, "{path}: {reply:?}");
        reply.json()
    }

    async fn keys(&self, path: &str) -> Vec<String> {
        self.get(path).await.as_object().expect("an object").keys().cloned().collect()
    }

    /// Returns the status code that tells the health of the service `id`.
    async fn health(&self, id: &str) -> u16 {
        self.status(&format!("GET agent/health/service/id/{id}")).await
    }

    /// Returns `NODE CHECK STATUS` for each check of `service` in the catalog.
    async fn checks(&self, service: &str) -> Vec<String> {
        let checks = self.get(&format!("health/checks/{service}")).await;
        let line = |check: &Value| {
            ["Node", "CheckID", "Status"].map(|key| check[key].as_str().expect(key)).join(" ")
        };
        let mut lines: Vec<String> = checks.as_array().expect("a list").iter().map(line).collect();
        lines.sort();
        lines
    }
}

#[tokio::test]
async fn services_and_checks_are_managed_as_through_an_agent() {
    let adapters = Adapters::start(1, &[]).await;
    let (a, b) = (Host::new(&adapters, 0, 2), Host::new(&adapters, 0, 3));
    life_cycle(&adapters, &a).await;
    each_address_is_an_agent(&a, &b).await;
    separate_checks(&a).await;
    external_services(&a).await;

    adapters
        .register(
            "taken@127.0.0.2",
            json!({ "service": "native", "url": "http://127.0.0.2:1", "ttlMs": 600_000 }),
        )
        .await;
    a.expect(REGISTER, json!({ "Name": "taken" }), 409, "another API").await;
    a.expect(REGISTER, json!([]), 400, "must be a JSON object").await;
    a.expect(REGISTER, json!({ "Name": "x", "Check": { "UDP": ":1" } }), 400, "not supported").await;
    let elsewhere = json!({ "Name": "x", "Check": { "TCP": "127.0.0.3:1", "Interval": "1h" } });
    a.expect(REGISTER, elsewhere, 400, "127.0.0.3").await;
    assert_eq!(a.status("GET agent/service/x").await, 404);
}

async fn life_cycle(adapters: &Adapters, host: &Host) {
    let native = async || adapters.native("GET /v1/instances/pay%2F1:a@127.0.0.2", "").await.json();
    let pay = json!({
        "Name": "pay", "ID": "pay/1:a", "Port": 8443, "Meta": { "secure": "true", "zone": "z1" }, "Check": { "TTL": "1h" },
    });
    host.ok(REGISTER, pay.clone()).await;
    assert_eq!(host.health("pay/1:a").await, 503);
    assert_eq!(native().await["instance"]["status"], "DRAINING");
    host.put("check/warn/service%3Apay%2F1%3Aa?note=slow+disk").await;
    assert_eq!(host.health("pay/1:a").await, 429);
    assert_eq!(host.get("agent/checks").await["service:pay/1:a"]["Output"], "slow disk");
    host.ok("PUT agent/check/update/service:pay/1:a", json!({ "status": "passing" })).await;
    let before = native().await;
    let instance = &before["instance"];
    assert_eq!(
        [&instance["status"], &instance["url"], &instance["zone"]],
        ["UP", "https://127.0.0.2:8443", "z1"]
    );

    host.ok(REGISTER, pay.clone()).await;
    host.put("check/pass/service:pay/1:a").await;
    assert_eq!(native().await["instance"], *instance, "repeated calls change nothing");

    host.expect("PUT agent/service/maintenance/pay/1:a", Value::Null, 400, "enable").await;
    host.put("service/maintenance/pay/1:a?enable=true&reason=disk").await;
    host.put("check/warn/service:pay/1:a").await;
    host.ok(REGISTER, json!({ "Name": "pay", "ID": "pay/1:a", "Port": 8444 })).await;
    assert_eq!(host.get("agent/checks").await["_service_maintenance:pay/1:a"]["Notes"], "disk");
    host.expect("GET agent/health/service/name/pay?format=text", Value::Null, 503, "maintenance").await;
    host.put("service/maintenance/pay/1:a?enable=false").await;
    assert_eq!(host.health("pay/1:a").await, 429);
    host.put("service/maintenance/pay/1:a?enable=true").await;
    host.put("check/deregister/_service_maintenance:pay/1:a").await;
    assert_eq!(host.health("pay/1:a").await, 429);

    host.put("service/deregister/pay/1:a").await;
    host.put("service/deregister/pay/1:a").await;
    assert_eq!(host.health("pay/1:a").await, 404);
    assert_eq!(host.status("PUT agent/check/pass/service:pay/1:a").await, 404);
    assert_eq!(host.status("PUT agent/service/maintenance/pay/1:a?enable=true").await, 404);
}

async fn each_address_is_an_agent(a: &Host, b: &Host) {
    for (id, address) in [("web", "web.test"), ("web-80", "web.test"), ("fixed", "")] {
        for host in [a, b] {
            let web =
                json!({ "Name": "web", "ID": id, "Address": address, "Port": 80, "Check": { "TTL": "1h" } });
            host.ok(REGISTER, web).await;
        }
        b.put(&format!("check/pass/service:{id}")).await;
        let expected =
            [format!("127.0.0.2 service:{id} critical"), format!("127.0.0.3 service:{id} passing")];
        assert_eq!(a.checks("web").await, expected);
        let (deregister, third) =
            (format!("PUT agent/service/deregister/{id}"), Host { number: 4, ..a.clone() });
        third.expect(&deregister, Value::Null, 404, r#"on "127.0.0.2", "127.0.0.3""#).await;
        // These ids never mean another host's instance, even if that is the only one left.
        b.ok(&deregister, Value::Null).await;
        b.expect(&deregister, Value::Null, 404, "catalog/deregister").await;
        assert_eq!(b.status(&format!("PUT agent/check/deregister/service:{id}")).await, 404);
        assert_eq!(b.status(&format!("PUT agent/check/pass/service:{id}")).await, 404);
        assert_eq!(a.checks("web").await, expected[..1]);
        a.put(&format!("service/deregister/{id}")).await;
    }
    a.ok(REGISTER, json!({ "Name": "web", "ID": "unique", "Address": "web.test", "Check": { "TTL": "1h" } }))
        .await;
    assert_eq!(a.keys("agent/services").await, ["unique"]);
    assert!(a.keys("agent/services?filter=Service==db").await.is_empty());
    assert!(b.keys("agent/services").await.is_empty() && b.keys("agent/checks").await.is_empty());
    b.put("check/pass/service:unique").await;
    assert_eq!(a.health("unique").await, 200);
    b.put("service/deregister/unique").await;
    assert!(a.keys("agent/services").await.is_empty());
}

async fn separate_checks(host: &Host) {
    let add = "PUT agent/check/register";
    let check = |name: &str, service: &str| json!({ "Name": name, "ServiceID": service, "TTL": "1h" });
    host.expect(add, check("c0", "job"), 404, "Unknown service").await;
    host.expect(add, check("c0", ""), 400, "node checks are not supported").await;
    host.ok(REGISTER, json!({ "Name": "job" })).await;
    let names: Vec<String> = (0..8).map(|number| format!("c{number}")).collect();
    join_all(names.iter().map(|name| host.ok(add, check(name, "job")))).await;
    host.ok(REGISTER, json!({ "Name": "job", "Port": 1 })).await;
    assert_eq!(host.keys("agent/checks").await, names, "no concurrent or later registration loses a check");
    host.expect(add, check("c8", "job"), 400, "at most 8").await;
    let other = json!({ "Name": "other", "Check": { "CheckID": "c0", "TTL": "1h" } });
    host.expect(REGISTER, other, 400, "belongs to the service \"job\"").await;
    let reported =
        json!({ "Node": "127.0.0.2", "Check": { "CheckID": "c0", "ServiceID": "job", "Status": "passing" } });
    host.expect("PUT catalog/register", reported, 400, "is a TTL, HTTP or TCP check").await;
    host.put("check/deregister/c0").await;
    assert_eq!(host.keys("agent/checks").await, names[1..]);
    host.ok(&format!("{REGISTER}?replace-existing-checks=true"), json!({ "Name": "job" })).await;
    assert!(host.keys("agent/checks").await.is_empty());
    host.ok(add, check("service:y", "job")).await;
    let default_id = json!({ "Name": "y", "Check": { "TTL": "1h" } });
    host.expect(REGISTER, default_id, 400, "belongs to the service \"job\"").await;
}

async fn external_services(host: &Host) {
    let (register, deregister) = ("PUT catalog/register", "PUT catalog/deregister");
    let service =
        |id: &str| json!({ "Node": "rds", "Address": "127.0.0.9", "Service": { "Service": "db", "ID": id } });
    let check = |id: &str, service: &str, status: &str| json!({ "Node": "rds", "SkipNodeUpdate": true, "Check": { "CheckID": id, "ServiceID": service, "Status": status } });
    host.expect(register, check("node", "", "passing"), 400, "register it first").await;
    for body in
        [service("one"), service("two"), check("node", "", "passing"), check("own", "two", "critical")]
    {
        host.expect(register, body, 200, "true").await;
    }
    host.ok(register, check("own", "two", "warning")).await;
    host.ok(register, service("two")).await;
    assert_eq!(host.checks("db").await, ["rds node passing", "rds node passing", "rds own warning"]);
    host.expect("PUT agent/service/deregister/two", Value::Null, 404, "rds").await;
    host.ok(deregister, json!({ "Node": "rds", "CheckID": "node" })).await;
    assert_eq!(host.checks("db").await, ["rds own warning"]);
    host.expect(deregister, json!({ "Node": "rds", "Datacenter": "far" }), 500, "No path to datacenter")
        .await;
    host.ok(deregister, json!({ "Node": "RDS", "ServiceID": "two" })).await;
    assert_eq!(host.get("catalog/service/db").await.as_array().map(Vec::len), Some(1));
    host.ok(deregister, json!({ "Node": "Rds" })).await;
    assert_eq!(host.get("catalog/service/db").await, json!([]));
}

#[tokio::test]
async fn writes_need_a_grant_for_the_service() {
    let adapters = Adapters::start_secured(1, &[]).await;
    let anonymous = Host::new(&adapters, 0, 2);
    let with = async |name: &str, grant: &str| Host {
        token: adapters.token(name, &[grant]).await,
        ..anonymous.clone()
    };
    let (web, db, reader) =
        (with("web", "register:web").await, with("db", "register:db").await, with("ro", "read").await);
    let definition = json!({ "Name": "web", "ID": "w1", "Check": { "TTL": "1h", "Status": "passing" } });
    web.ok(REGISTER, definition.clone()).await;
    let before = reader.get("health/service/web").await;

    // A caller that may not read the service is not told that it exists, unless the write itself is refused.
    let external =
        json!({ "Node": "127.0.0.2", "Address": "127.0.0.2", "Service": { "Service": "web", "ID": "w1" } });
    for (request, body, other_service) in [
        (REGISTER, definition, 403),
        (REGISTER, json!({ "Name": "db", "ID": "w1" }), 403),
        ("PUT agent/service/deregister/w1", Value::Null, 403),
        ("PUT agent/service/maintenance/w1?enable=true", Value::Null, 404),
        ("PUT agent/check/fail/service:w1", Value::Null, 404),
        ("PUT agent/check/register", json!({ "Name": "c", "ServiceID": "w1", "TTL": "1h" }), 404),
        ("PUT agent/check/deregister/service:w1", Value::Null, 200),
        ("PUT catalog/register", external, 403),
        ("PUT catalog/deregister", json!({ "Node": "127.0.0.2", "ServiceID": "w1" }), 403),
        ("PUT catalog/deregister", json!({ "Node": "127.0.0.2" }), 200),
    ] {
        anonymous.expect(request, body.clone(), 403, "").await;
        reader.expect(request, body.clone(), 403, "").await;
        db.expect(request, body, other_service, "").await;
    }
    assert_eq!(reader.get("health/service/web").await, before);
    assert!(db.keys("agent/services").await.is_empty() && db.keys("agent/checks").await.is_empty());
    assert_eq!(
        (anonymous.health("w1").await, db.health("w1").await, reader.health("w1").await),
        (403, 404, 200)
    );
    for path in ["check/fail/service:w1", "service/maintenance/w1?enable=true", "service/deregister/w1"] {
        web.put(path).await;
    }
    assert_eq!(reader.get("health/service/web").await, json!([]));
}

#[tokio::test]
async fn registrations_and_ttl_checks_outlast_the_leader() {
    let mut adapters = Adapters::start(3, &[]).await;
    let (leader, follower) = (adapters.cluster.leader().await, adapters.cluster.follower().await);
    let host = Host::new(&adapters, follower, 2);
    let service = |id: &str, ttl: &str| json!({ "Name": "web", "ID": id, "Check": { "TTL": ttl, "Status": "passing" } });
    for (id, ttl) in [("held", "1h"), ("long", "1h"), ("short", "3s")] {
        host.ok(REGISTER, service(id, ttl)).await;
    }
    host.put("service/maintenance/held?enable=true").await;
    adapters.cluster.nodes[leader].kill();

    let expected = [
        "127.0.0.2 _service_maintenance:held critical",
        "127.0.0.2 service:held passing",
        "127.0.0.2 service:long passing",
        "127.0.0.2 service:short critical",
    ];
    until("the new leader marks the silent check", async || host.health("short").await == 503).await;
    assert_eq!(host.checks("web").await, expected);
    until("a report heals the check", async || {
        host.status("PUT agent/check/pass/service:short").await == 200 && host.health("short").await == 200
    })
    .await;
    host.put("check/fail/service:long").await;
    assert_eq!(host.health("long").await, 503);
}

#[tokio::test]
async fn probes_are_refused_without_run_checks() {
    let address = format!("{}:{}", node::host(), free_ports(1)[0]);
    let _cluster = Cluster::start(1, &["--consul", &address]).await;
    let host = Host { number: 2, base: format!("http://{address}"), token: String::new() };
    let http =
        json!({ "Name": "web", "Port": 1, "Check": { "HTTP": "http://localhost:1/", "Interval": "1h" } });
    host.expect(REGISTER, http, 400, "--run-checks").await;
    host.ok(REGISTER, json!({ "Name": "web", "Check": { "TTL": "1h" } })).await;
    let tcp = json!({ "Name": "tcp", "ServiceID": "web", "TCP": "localhost:1", "Interval": "1h" });
    host.expect("PUT agent/check/register", tcp, 400, "--run-checks").await;
    assert_eq!(host.keys("agent/checks").await, ["service:web"]);
}
