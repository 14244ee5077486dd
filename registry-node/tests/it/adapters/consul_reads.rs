//! The reads of Consul's API: the catalog and health endpoints, blocking queries, consistency, tokens and errors.

use std::{io::Read, time::Duration};

use flate2::read::GzDecoder;
use serde_json::{Value, json};
use tokio::{task::JoinHandle, time::Instant};

use super::{Adapters, ROOT, call};
use crate::{node::until, wire::Reply};

pub(super) async fn get(base: &str, path: &str) -> Reply {
    call(base, &format!("GET /v1/{path}"), &[], "").await
}

pub(super) fn index(reply: &Reply) -> u64 {
    reply.header("x-consul-index").parse().unwrap_or_else(|_| panic!("no index: {reply:?}"))
}

pub(super) fn text(reply: &Reply) -> String {
    String::from_utf8_lossy(&reply.body).into_owned()
}

/// Returns the service ids in a response of `health/service/NAME`.
fn ids(reply: &Reply) -> Vec<String> {
    let Value::Array(entries) = reply.json() else { panic!("not a list: {reply:?}") };
    entries.iter().map(|entry| entry["Service"]["ID"].as_str().expect("an id").to_owned()).collect()
}

fn instance(service: &str, port: u16) -> Value {
    json!({ "service": service, "url": format!("http://10.0.0.1:{port}"), "tags": ["v1"], "ttlMs": 3_600_000 })
}

/// Returns a metric of the node at `rest` that has no labels.
async fn metric(rest: &str, name: &str) -> f64 {
    let scrape = text(&call(rest, "GET /metrics", &[("authorization", &format!("Bearer {ROOT}"))], "").await);
    testkit::http::metric(&scrape, name).unwrap_or_else(|| panic!("no metric {name}"))
}

/// Starts a blocking query on a node, and waits until the node holds it.
pub(super) async fn block(adapters: &Adapters, node: usize, path: &str, index: u64) -> JoinHandle<Reply> {
    let node = &adapters.nodes[node];
    let before = metric(&node.rest, "registry_watchers").await;
    let (base, path) = (node.consul.clone(), format!("{path}index={index}&wait=5m"));
    let query = tokio::spawn(async move { get(&base, &path).await });
    until("the query blocks", async || metric(&node.rest, "registry_watchers").await > before).await;
    query
}

#[tokio::test]
async fn blocking_queries_follow_their_service_on_every_node() {
    let mut adapters = Adapters::start(3, &[]).await;
    let follower = adapters.cluster.follower().await;
    let (base, rest) = (adapters.nodes[follower].consul.clone(), adapters.nodes[follower].rest.clone());

    // An unknown service has an index, which the very first registration moves.
    let empty = get(&base, "health/service/web").await;
    assert_eq!((empty.status, text(&empty).as_str()), (200, "[]"));
    assert!(index(&empty) >= 1);
    let query = block(&adapters, follower, "health/service/WEB?", index(&empty)).await;
    adapters.register("web-1", instance("web", 81)).await;
    let first = query.await.expect("no panic");
    assert_eq!(ids(&first), ["web-1"]);
    assert!(index(&first) > index(&empty));
    assert_eq!(first.header("x-consul-knownleader"), "true");
    assert!(first.header("x-consul-lastcontact").parse::<u32>().is_ok());
    for node in &adapters.nodes {
        let reply = get(&node.consul, "health/service/web").await;
        assert_eq!((index(&reply), &reply.body), (index(&first), &first.body));
    }

    // Another service wakes the query for the whole catalog, and not the query for `web`.
    until("the query ends", async || metric(&rest, "registry_watchers").await == 0.0).await;
    let web = block(&adapters, follower, "health/service/web?passing&stale&", index(&first)).await;
    let all =
        block(&adapters, follower, "catalog/services?", index(&get(&base, "catalog/services").await)).await;
    let wake_ups = metric(&rest, "registry_watch_wakeups_total").await;
    adapters.register("db-1", instance("db", 82)).await;
    assert_eq!(all.await.expect("no panic").json(), json!({ "consul": [], "db": ["v1"], "web": ["v1"] }));
    assert!(metric(&rest, "registry_watch_wakeups_total").await <= wake_ups + 1.0);
    assert!(!web.is_finished());

    // Draining and removal each move the index.
    let drained = adapters.native("PUT /v1/instances/web-1/status", r#"{"status":"DRAINING"}"#).await;
    assert_eq!(drained.status, 200, "{drained:?}");
    let draining = web.await.expect("no panic");
    assert!(ids(&draining).is_empty() && index(&draining) > index(&first));
    let checks = get(&base, "health/state/critical").await.json();
    assert_eq!([&checks[0]["CheckID"], &checks[0]["Notes"]], ["_service_maintenance:web-1", "draining"]);
    adapters.native("DELETE /v1/instances/web-1", "").await;
    let gone = get(&base, &format!("health/service/web?index={}", index(&draining))).await;
    assert!(ids(&gone).is_empty() && index(&gone) > index(&draining));

    // Without a change the query waits. An index from another cluster gets ours long before the wait ends.
    let db = get(&base, "health/service/db").await;
    let begun = Instant::now();
    let unchanged = get(&base, &format!("health/service/db?index={}&wait=300ms", index(&db))).await;
    assert!(begun.elapsed() >= Duration::from_millis(300));
    assert_eq!((index(&unchanged), &unchanged.body), (index(&db), &db.body));
    assert_eq!(index(&get(&base, "health/service/db?index=999999&wait=5m").await), index(&db));

    let peers = get(&base, "status/peers").await.json();
    let leader = get(&base, "status/leader").await.json();
    assert!(
        peers.as_array().is_some_and(|peers| peers.len() == 3 && peers.contains(&leader)),
        "{peers} {leader}"
    );

    // Without a quorum only stale reads succeed, although the response is cached.
    (0..3).filter(|&node| node != follower).for_each(|node| adapters.cluster.nodes[node].kill());
    let (default, stale) =
        tokio::join!(get(&base, "health/service/db"), get(&base, "health/service/db?stale"));
    assert_eq!((default.status, stale.status, &stale.body), (500, 200, &db.body), "{default:?}");

    // A shutdown ends a blocking query with an error.
    let query = block(&adapters, follower, "health/service/db?stale&", index(&db)).await;
    adapters.cluster.nodes[follower].terminate();
    assert_eq!(query.await.expect("no panic").status, 500);
}

#[tokio::test]
async fn reads_have_consuls_shapes_and_errors() {
    let adapters = Adapters::start(1, &["--datacenter", "east"]).await;
    let base = &adapters.nodes[0].consul;
    for port in 0..8 {
        adapters.register(&format!("web-{port}"), instance("web", 8000 + port)).await;
    }
    let service = json!({ "Name": "web", "ID": "own", "Port": 9, "Tags": ["v2"], "Check": { "TTL": "1h" } });
    assert_eq!(call(base, "PUT /v1/agent/service/register", &[], &service.to_string()).await.status, 200);
    let eureka = json!({ "instance": {
        "instanceId": "h1:pay", "app": "PAY", "hostName": "h1", "ipAddr": "10.0.0.5", "status": "UP",
        "port": { "$": 9001, "@enabled": "true" }, "dataCenterInfo": { "name": "MyOwn" },
    }});
    let headers = [("content-type", "application/json")];
    let registered =
        call(&adapters.nodes[0].eureka, "POST /eureka/apps/PAY", &headers, &eureka.to_string()).await;
    assert_eq!(registered.status, 204, "{registered:?}");

    for (path, pointer, expected) in [
        ("catalog/services?dc=east&ns=default", "", json!({ "consul": [], "pay": [], "web": ["v1", "v2"] })),
        ("catalog/datacenters", "", json!(["east"])),
        ("catalog/service/web?tag=v2", "/0/ServiceID", json!("own")),
        ("catalog/nodes?filter=Node==h1", "/0/Datacenter", json!("east")),
        ("catalog/node/10.0.0.1", "/Services/web-3/Port", json!(8003)),
        ("catalog/node-services/h1", "/Services/0/Service", json!("pay")),
        ("health/service/pay?passing", "/0/Service/Port", json!(9001)),
        ("health/service/web?tag=v2", "/0/Checks/1/Status", json!("critical")),
        ("health/service/web?tag=v2&passing=1", "", json!([])),
        ("health/service/web?filter=Service.Port%20%3D%3D%208005", "/0/Service/ID", json!("web-5")),
        ("health/checks/pay", "/0/Status", json!("passing")),
        ("health/node/127.0.0.1", "/1/CheckID", json!("service:own")),
        ("health/state/any?cached", "/0/CheckID", json!("serfHealth")),
        ("agent/self", "/Config/Datacenter", json!("east")),
        ("agent/self", "/Config/NodeName", json!("127.0.0.1")),
        ("agent/self", "/Stats/consul/leader_addr", get(base, "status/leader").await.json()),
        ("agent/members", "/0", get(base, "agent/self").await.json()["Member"].take()),
        ("agent/members?wan=1", "/0/Tags/role", json!("consul")),
        ("health/service/consul?passing", "/0/Service/ID", json!("consul")),
        ("health/connect/web?passing", "", json!([])),
        ("catalog/connect/web", "", json!([])),
        ("event/list?index=1&wait=1ms", "", json!([])),
    ] {
        let reply = get(base, path).await;
        assert_eq!(reply.json().pointer(pointer), Some(&expected), "{path}: {reply:?}");
        assert_eq!(reply.header("content-type"), "application/json", "{path}");
    }

    // The second response comes from the cache.
    let plain = get(base, "health/service/web").await;
    for _ in 0..2 {
        let gzip = call(base, "GET /v1/health/service/web", &[("accept-encoding", "gzip")], "").await;
        let mut body = Vec::new();
        GzDecoder::new(&gzip.body[..]).read_to_end(&mut body).expect("gzip");
        assert_eq!((gzip.header("content-encoding"), &body[..]), ("gzip", &plain.body[..]));
    }

    let begun = Instant::now();
    let first = get(base, "kv/fabio/config?recurse").await;
    let again = get(base, &format!("kv/fabio/config?index={}&wait=300ms", index(&first))).await;
    assert!(begun.elapsed() >= Duration::from_millis(300));
    assert_eq!((first.status, again.status, index(&again), again.body.len()), (404, 404, index(&first), 0));

    for (request, status, message) in [
        ("GET /v1/catalog/services?dc=dc1", 500, "No path to datacenter"),
        ("GET /v1/catalog/services?ns=team", 400, "namespaces are not supported"),
        ("GET /v1/catalog/services?stale&consistent", 400, "exclude each other"),
        ("GET /v1/catalog/services?index=x", 400, "invalid index"),
        ("GET /v1/health/service/web?passing=yes", 400, "invalid passing"),
        ("GET /v1/health/service/none?filter=Service.Proxy==x", 400, "\"Service.Proxy\" is not supported"),
        ("GET /v1/health/service/", 400, "the name is missing"),
        ("GET /v1/health/service/a%0Ab", 400, "control character"),
        ("GET /v1/health/state/fine", 400, "invalid state"),
        ("GET /v1/status/peers?filter=x", 400, "does not support filter"),
        ("GET /v1/health/ingress/web", 501, "service mesh"),
        ("GET /v1/instances", 404, "no route"),
        ("POST /v1/catalog/services", 405, "not allowed"),
    ] {
        let reply = call(base, request, &[], "").await;
        assert!(reply.status == status && text(&reply).contains(message), "{request}: {reply:?}");
    }
}

#[tokio::test]
async fn a_token_sees_only_its_services() {
    let adapters = Adapters::start_secured(1, &[]).await;
    let base = &adapters.nodes[0].consul;
    adapters.register("web-1", instance("web", 81)).await;
    adapters.register("db-1", instance("db", 82)).await;
    let token = adapters.token("web", &["read:web"]).await;

    // The root token fills the cache first.
    let all = call(base, "GET /v1/catalog/services", &[("x-consul-token", ROOT)], "").await;
    assert_eq!(all.json(), json!({ "consul": [], "db": ["v1"], "web": ["v1"] }));
    let bearer = format!("Bearer {token}");
    for (query, headers) in [
        (String::new(), [("x-consul-token", token.as_str())]),
        ("?token=".into(), [("authorization", bearer.as_str())]),
        (format!("?token={token}"), [("x-consul-token", "")]),
    ] {
        let reply = call(base, &format!("GET /v1/catalog/services{query}"), &headers, "").await;
        assert_eq!(reply.json(), json!({ "web": ["v1"] }), "{reply:?}");
    }
    for path in ["health/state/any", "catalog/node/10.0.0.1"] {
        assert!(text(&get(base, &format!("{path}?token={ROOT}")).await).contains("db-1"));
        let visible = text(&get(base, &format!("{path}?token={token}")).await);
        assert!(visible.contains("web-1") && !visible.contains("db-1"), "{visible}");
    }
    for (path, message) in [
        (format!("health/service/db?token={token}"), "Permission denied"),
        ("health/service/web?token=wrong".into(), "ACL not found"),
        ("health/service/web".into(), "X-Consul-Token"),
        ("status/peers".into(), "X-Consul-Token"),
        ("status/leader?token=wrong".into(), "ACL not found"),
        ("catalog/services?token=wrong".into(), "ACL not found"),
    ] {
        let reply = get(base, &path).await;
        assert!(reply.status == 403 && text(&reply).contains(message), "{path}: {reply:?}");
    }

    // Spring's health indicator sends these without a token.
    assert_eq!(
        get(base, "status/leader").await.body,
        get(base, &format!("status/leader?token={ROOT}")).await.body
    );
    let hidden = get(base, "catalog/services").await;
    assert_eq!((hidden.json(), index(&hidden)), (json!({}), 1));

    // A grant that differs from the service in case alone is a denial, also after an empty list was cached.
    let path = format!("health/service/orders?token={}", adapters.token("orders", &["read:orders"]).await);
    assert_eq!(get(base, &path).await.json(), json!([]));
    adapters.register("orders-1", instance("Orders", 83)).await;
    for _ in 0..2 {
        let reply = get(base, &path).await;
        assert!(reply.status == 403 && text(&reply).contains("read:Orders"), "{reply:?}");
    }

    // Revoking the token ends its blocking query.
    let path = format!("health/service/web?token={token}&");
    let query = block(&adapters, 0, &path, index(&get(base, &path).await)).await;
    adapters.native("DELETE /v1/tokens/web", "").await;
    assert_eq!(query.await.expect("no panic").status, 403);
    assert!(!adapters.cluster.nodes[0].log().contains(&token));
}

/// `spring-cloud-starter-consul-all` reads the list at startup, and then watches it.
#[tokio::test]
async fn event_list_is_empty_and_blocks_on_its_index() {
    let adapters = Adapters::start(1, &[]).await;
    let base = &adapters.nodes[0].consul;
    let first = get(base, "event/list").await;
    assert_eq!((first.status, first.json()), (200, json!([])));
    let begun = Instant::now();
    let again = get(base, &format!("event/list?index={}&wait=300ms", index(&first))).await;
    assert!(begun.elapsed() >= Duration::from_millis(300));
    assert_eq!((again.status, again.json(), index(&again)), (200, json!([]), index(&first)));
}

/// The Java clients of Orbitz and Kiwi refuse a response that lacks one of these fields.
#[tokio::test]
async fn the_agent_has_a_revision_and_protocol_versions() {
    let adapters = Adapters::start(1, &[]).await;
    let agent = get(&adapters.nodes[0].consul, "agent/self").await.json();
    assert!(agent["Config"]["Revision"].is_string(), "{agent}");
    for field in ["ProtocolMin", "ProtocolMax", "ProtocolCur", "DelegateMin", "DelegateMax", "DelegateCur"] {
        assert!(agent["Member"][field].is_u64(), "{field}: {agent}");
    }
}

#[tokio::test]
async fn an_empty_catalog_lists_the_callers_node() {
    let adapters = Adapters::start(1, &[]).await;
    let base = &adapters.nodes[0].consul;
    let nodes = get(base, "catalog/nodes").await.json();
    assert_eq!(nodes[0]["Node"], "127.0.0.1");
    let checks = get(base, "health/node/127.0.0.1").await.json();
    assert_eq!([&checks[0]["CheckID"], &checks[0]["Status"]], ["serfHealth", "passing"]);
}
