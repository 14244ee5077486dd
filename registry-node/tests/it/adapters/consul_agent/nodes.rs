//! Calls that concern more than one instance: a node's maintenance and address, and the weights of a service.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::{Adapters, Host, REGISTER};

const ENABLE: &str = "PUT agent/maintenance?enable=true&reason=patch";

/// Returns the value at `pointer` in each element of the list at `path`.
async fn column(host: &Host, path: &str, pointer: &str) -> Value {
    let list = host.get(path).await;
    list.as_array().expect("a list").iter().map(|item| item.pointer(pointer).cloned()).collect()
}

#[tokio::test]
async fn a_host_in_maintenance_has_no_passing_instance() {
    let adapters = Adapters::start_secured(1, &[]).await;
    let with = async |name: &str, grant: &str| Host {
        token: adapters.token(name, &[grant]).await,
        ..Host::new(&adapters, 0, 2)
    };
    let (host, web, pay) = (
        with("host", "register").await,
        with("web", "register:web").await,
        with("pay", "register:pay").await,
    );
    let other = Host { number: 3, ..host.clone() };
    let passing =
        async |name: &str| column(&host, &format!("health/service/{name}?passing"), "/Node/Node").await;
    other.expect(ENABLE, Value::Null, 404, "No service is registered from 127.0.0.3").await;
    for caller in [&web, &other] {
        caller.ok(REGISTER, json!({ "Name": "web" })).await;
    }
    web.expect(ENABLE, Value::Null, 403, "for all services").await;
    assert_eq!(passing("web").await, json!(["127.0.0.2", "127.0.0.3"]));

    host.ok(ENABLE, Value::Null).await;
    assert_eq!(host.get("agent/checks").await["_node_maintenance"]["Notes"], "patch");
    host.expect("GET agent/health/service/name/web?format=text", Value::Null, 503, "maintenance").await;
    web.ok(&format!("{REGISTER}?replace-existing-checks=true"), json!({ "Name": "web" })).await;
    web.put("service/maintenance/web?enable=false").await;
    web.expect("PUT agent/check/deregister/_node_maintenance", Value::Null, 403, "").await;
    pay.ok(REGISTER, json!({ "Name": "pay" })).await;
    assert_eq!([passing("web").await, passing("pay").await], [json!(["127.0.0.3"]), json!([])]);
    let native = adapters.native("GET /v1/instances/pay@127.0.0.2", "").await.json();
    assert_eq!(native["instance"]["status"], "DRAINING");

    // The maintenance of a service outlasts that of its node.
    web.put("service/maintenance/web?enable=true").await;
    host.put("maintenance?enable=false").await;
    assert_eq!([passing("web").await, passing("pay").await], [json!(["127.0.0.3"]), json!(["127.0.0.2"])]);
}

#[tokio::test]
async fn one_call_reaches_all_instances_that_it_concerns() {
    let adapters = Adapters::start(1, &[]).await;
    let host = Host::new(&adapters, 0, 2);
    an_external_node_moves(&host).await;
    weights_are_aligned(&adapters, &host).await;
    a_hash_blocks(&host).await;

    let native = json!({ "service": "api", "url": "http://127.0.0.7:1", "ttlMs": 600_000 });
    adapters.register("api-1", native).await;
    for (request, body) in [
        ("PUT agent/service/deregister/api-1", Value::Null),
        ("PUT catalog/deregister", json!({ "Node": "127.0.0.7", "ServiceID": "api-1" })),
        ("PUT catalog/deregister", json!({ "Node": "127.0.0.7" })),
    ] {
        host.expect(request, body, 409, "another API").await;
    }
}

async fn an_external_node_moves(host: &Host) {
    let register = "PUT catalog/register";
    let addresses = async || column(host, "catalog/service/db", "/Address").await;
    let node = |address: &str| json!({ "Node": "rds", "Address": address });
    host.expect(register, node("127.0.0.8"), 400, "Service is missing").await;
    for (id, address) in [("one", "127.0.0.8"), ("two", "127.0.0.9")] {
        let mut body = node(address);
        body["Service"] = json!({ "Service": "db", "ID": id, "Port": 1 });
        host.ok(register, body).await;
    }
    assert_eq!(addresses().await, json!(["127.0.0.9", "127.0.0.9"]));
    host.ok(register, node("127.0.0.10")).await;
    let service = json!({ "Service": "db", "ID": "zero", "Address": "127.0.0.11" });
    host.ok(register, json!({ "Node": "rds", "SkipNodeUpdate": true, "Service": service })).await;
    assert_eq!(addresses().await, json!(["127.0.0.10", "127.0.0.10", "127.0.0.10"]));
}

async fn weights_are_aligned(adapters: &Adapters, host: &Host) {
    let register = async |id: &str, passing: u32| {
        let weights = (passing > 0).then(|| json!({ "Passing": passing, "Warning": 1 }));
        host.ok(REGISTER, json!({ "Name": "web", "ID": id, "Port": 80, "Weights": weights })).await;
    };
    let instances = async || adapters.native("GET /v1/services/web", "").await.json()["instances"].take();
    let weights = async || -> Value {
        instances().await.as_array().expect("a list").iter().map(|one| one["weight"].clone()).collect()
    };
    register("a", 0).await;
    register("b", 1).await;
    assert_eq!(weights().await, json!([100, 100]));
    register("c", 100).await;
    assert_eq!(weights().await, json!([1, 1, 100]));
    register("c", 3).await;
    register("d", 0).await;
    assert_eq!(weights().await, json!([1, 1, 3, 1]));
    let before = instances().await;
    register("a", 0).await;
    assert_eq!(instances().await, before, "a repeated registration changes nothing");
}

async fn a_hash_blocks(host: &Host) {
    host.ok(REGISTER, json!({ "Name": "job", "Port": 1 })).await;
    let first = host.send("GET agent/service/job", Value::Null).await;
    let hash = first.header("x-consul-contenthash");
    assert_eq!(first.json()["ContentHash"], hash);
    let begun = Instant::now();
    assert_eq!(host.get(&format!("agent/service/job?hash={hash}&wait=200ms")).await, first.json());
    assert!(begun.elapsed() >= Duration::from_millis(200));
    let path = format!("agent/service/job?hash={hash}");
    let (changed, ()) = tokio::join!(host.get(&path), host.ok(REGISTER, json!({ "Name": "job", "Port": 2 })));
    assert!(changed["Port"] == 2 && changed["ContentHash"] != hash, "{changed}");
}

#[tokio::test]
async fn registration_from_another_address_continues_the_same_instance() {
    let adapters = Adapters::start(1, &[]).await;
    let (first, second) = (Host::new(&adapters, 0, 2), Host::new(&adapters, 0, 3));
    let service = |port: u16| json!({ "Name": "web", "ID": "a", "Address": "10.0.0.1", "Port": port, "Check": { "TTL": "1h" } });
    let nodes =
        async |filter: &str| column(&first, &format!("health/service/web{filter}"), "/Node/Node").await;
    first.ok(REGISTER, service(80)).await;
    first.put("check/pass/service:a").await;
    second.ok(REGISTER, service(80)).await;
    assert_eq!([nodes("").await, nodes("?passing").await], [json!(["127.0.0.3"]), json!(["127.0.0.3"])]);

    second.put("service/maintenance/a?enable=true").await;
    first.ok(REGISTER, service(80)).await;
    assert_eq!([nodes("").await, nodes("?passing").await], [json!(["127.0.0.2"]), json!([])]);
    second.ok(REGISTER, service(81)).await;
    assert_eq!(nodes("").await, json!(["127.0.0.2", "127.0.0.3"]));
}
