//! Eureka's REST API: the life of an instance, the other protocols' instances, grants, and a change of leader.

mod status;

use std::{collections::BTreeMap, io::Read};

use base64::{Engine, engine::general_purpose::STANDARD};
use flate2::read::GzDecoder;
use serde_json::{Value, json};

use super::{Adapters, ROOT, call};
use crate::{leases::await_brake, node::until, wire::Reply};

/// A client of one node that asks for JSON.
struct Client {
    base: String,
    authorization: Option<String>,
}

impl Client {
    fn of(adapters: &Adapters, node: usize) -> Client {
        Client { base: format!("{}/eureka/", adapters.nodes[node].eureka), authorization: None }
    }

    fn with_token(&self, token: &str) -> Client {
        let authorization = Some(format!("Basic {}", STANDARD.encode(format!("eureka:{token}"))));
        Client { base: self.base.clone(), authorization }
    }

    async fn send(&self, request: &str, body: &str) -> Reply {
        let mut headers = vec![("accept", "application/json")];
        headers.extend(self.authorization.as_deref().map(|value| ("authorization", value)));
        call(&self.base, request, &headers, body).await
    }

    async fn status(&self, request: &str) -> u16 {
        self.send(request, "").await.status
    }

    /// Registers the instance `h1` of `app`, with `changes` in place of the usual fields.
    async fn register(&self, app: &str, changes: Value) -> u16 {
        let mut instance = json!({
            "instanceId": "h1", "app": app, "hostName": "127.0.0.1", "ipAddr": "127.0.0.1", "status": "UP",
            "port": { "$": 9001, "@enabled": "true" }, "dataCenterInfo": { "name": "MyOwn" },
            "vipAddress": "shop", "lastDirtyTimestamp": "10", "leaseInfo": { "durationInSecs": 600 },
        });
        instance.as_object_mut().expect("an object").extend(changes.as_object().cloned().unwrap_or_default());
        self.send(&format!("POST apps/{app}"), &json!({ "instance": instance }).to_string()).await.status
    }

    /// Returns the content of the root element.
    async fn get(&self, path: &str, root: &str) -> Value {
        let reply = self.send(&format!("GET {path}"), "").await;
        assert_eq!((reply.status, reply.header("content-type")), (200, "application/json"), "{reply:?}");
        reply.json()[root].take()
    }

    /// Returns the hash of a list, and `field` of each instance by `APP/ID`.
    async fn list(&self, path: &str, field: &str) -> (Value, Value) {
        let list = self.get(path, "applications").await;
        let applications = list["application"].as_array().expect("an array");
        let instances = applications.iter().flat_map(|app| app["instance"].as_array().expect("an array"));
        let name = |one: &Value| format!("{}/{}", one["app"], one["instanceId"]).replace('"', "");
        let fields: BTreeMap<_, _> = instances.map(|one| (name(one), &one[field])).collect();
        (list["apps__hashcode"].clone(), json!(fields))
    }

    /// Returns the status of `WEB/h1` in this API and in the native one.
    async fn statuses(&self, adapters: &Adapters) -> [Value; 2] {
        let native = adapters.native("GET /v1/instances/eureka:web:h1", "").await.json();
        [self.get("apps/WEB/h1", "instance").await["status"].take(), native["instance"]["status"].clone()]
    }

    async fn version(&self) -> Value {
        self.get("apps", "applications").await["versions__delta"].take()
    }
}

#[tokio::test]
async fn an_instance_lives_in_the_shared_catalog() {
    let adapters = Adapters::start(1, &[]).await;
    let client = Client::of(&adapters, 0);
    assert_eq!(client.list("apps", "status").await, (json!(""), json!({})));
    let unknown = client.send("PUT apps/WEB/h1", "").await;
    assert_eq!((unknown.status, unknown.body.len()), (404, 0));

    assert_eq!(client.register("WEB", json!({ "status": "STARTING" })).await, 204);
    assert_eq!(client.list("apps/", "status").await, (json!("STARTING_1_"), json!({ "WEB/h1": "STARTING" })));
    assert_eq!(client.statuses(&adapters).await, ["STARTING", "DRAINING"]);
    assert_eq!(client.register("WEB", json!({ "lastDirtyTimestamp": 11 })).await, 204);
    assert_eq!(client.statuses(&adapters).await, ["UP", "UP"]);

    let version = client.version().await;
    assert_eq!(client.register("WEB", json!({ "lastDirtyTimestamp": 11 })).await, 204);
    assert_eq!(client.register("WEB", json!({ "status": "DOWN" })).await, 204);
    assert_eq!(client.status("PUT v2/apps/web/h1/?status=UP&lastDirtyTimestamp=11").await, 200);
    assert_eq!(client.status("PUT apps/WEB/h1?lastDirtyTimestamp=12").await, 404);
    assert_eq!(
        client.version().await,
        version,
        "repeated and older registrations and heartbeats change nothing"
    );

    assert_eq!(client.status("PUT apps/WEB/h1/status?value=OUT_OF_SERVICE").await, 200);
    assert_eq!(client.register("WEB", json!({ "lastDirtyTimestamp": 12 })).await, 204);
    assert_eq!(client.status("PUT apps/WEB/h1/metadata?zone=a&k=1").await, 200);
    assert_eq!(client.status("PUT apps/WEB/h1/metadata?k=2").await, 200);
    assert_eq!(client.statuses(&adapters).await, ["OUT_OF_SERVICE", "MAINTENANCE"]);
    assert_eq!(client.get("instances/h1", "instance").await["metadata"], json!({ "k": "2", "zone": "a" }));
    assert_eq!(client.status("DELETE apps/WEB/h1/status").await, 200);
    assert_eq!(client.statuses(&adapters).await, ["UP", "UP"]);
    let native = adapters.native("GET /v1/instances/eureka:web:h1", "").await.json();
    assert_eq!([&native["instance"]["url"], &native["instance"]["zone"]], ["http://127.0.0.1:9001", "a"]);

    // The same id in another application, a native instance, and a Consul instance whose check is critical.
    let xml = "<instance><instanceId>h1</instanceId><app>API</app><hostName>h</hostName><ipAddr>127.0.0.1</ipAddr>\
               <port enabled='true'>80</port><dataCenterInfo><name>MyOwn</name></dataCenterInfo></instance>";
    assert_eq!(client.send("POST apps/API", xml).await.status, 204);
    let metadata = json!({ "note": "x".repeat(5_000) });
    let pay =
        json!({ "service": "pay", "url": "http://127.0.0.1:9002", "ttlMs": 600_000, "metadata": metadata });
    adapters.register("pay-1", pay).await;
    let consul = &adapters.nodes[0].consul;
    let db = json!({ "Name": "db", "Port": 5432, "Check": { "TTL": "600s" } }).to_string();
    assert_eq!(call(consul, "PUT /v1/agent/service/register", &[], &db).await.status, 200);
    assert_eq!(client.list("apps", "status").await.0, "DOWN_1_UP_3_");
    let db = client.get("apps/db", "application").await["instance"][0].take();
    assert_eq!([&db["status"], &db["hostName"], &db["vipAddress"]], ["DOWN", "127.0.0.1", "db"]);
    assert_eq!(client.get("instances/pay-1", "instance").await["port"]["$"], 9002);
    assert_eq!(client.list("vips/Shop", "status").await, (json!("UP_1_"), json!({ "WEB/h1": "UP" })));
    assert_eq!(client.list("svips/pay", "status").await.1, json!({ "PAY/pay-1": "UP" }));
    assert_eq!(client.status("DELETE apps/PAY/pay-1").await, 404);
    let entries = call(consul, "GET /v1/health/service/web?passing", &[], "").await.json();
    assert_eq!(entries[0]["Service"]["Port"], 9001);

    // Each pass after the first is served from the cache.
    for _ in 0..2 {
        let plain = call(&client.base, "GET apps", &[], "").await;
        assert!(plain.body.starts_with(b"<applications><versions__delta>"), "{plain:?}");
        let zipped = call(&client.base, "GET apps", &[("accept-encoding", "gzip")], "").await;
        let mut unzipped = Vec::new();
        GzDecoder::new(&zipped.body[..]).read_to_end(&mut unzipped).unwrap();
        assert_eq!((zipped.header("content-encoding"), &unzipped[..]), ("gzip", &plain.body[..]));
    }

    assert_eq!(client.list("apps/delta", "actionType").await.1["WEB/h1"], "MODIFIED");
    assert_eq!(client.status("DELETE apps/WEB/h1").await, 200);
    let (hash, actions) = client.list("apps/delta", "actionType").await;
    assert_eq!([&hash, &actions["WEB/h1"], &actions["API/h1"]], ["DOWN_1_UP_2_", "DELETED", "ADDED"]);
    for request in
        ["DELETE apps/WEB/h1", "GET apps/WEB", "GET apps/WEB/h1", "PUT apps/WEB/h1/status?value=UP"]
    {
        assert_eq!(client.status(request).await, 404, "{request}");
    }

    assert_eq!(client.register("WEB", json!({ "ipAddr": null })).await, 400);
    assert_eq!(client.register("WEB", json!({ "ignored": "x".repeat(70_000) })).await, 413);
    assert_eq!(client.send("POST peerreplication/batch", "{}").await.status, 501);
    assert_eq!(client.send("DELETE apps/API", "").await.header("allow"), "GET, POST");
    let foreign_page = [("origin", "http://other.example")];
    assert_eq!(call(&client.base, "POST apps/API", &foreign_page, xml).await.status, 403);

    // An override can be ended after the lease has expired.
    let endings = [("WEB", "DELETE apps/WEB/h1/status"), ("JOB", "DELETE apps/JOB/h1")];
    for (app, _) in endings {
        assert_eq!(client.register(app, json!({})).await, 204);
        assert_eq!(client.status(&format!("PUT apps/{app}/h1/status?value=OUT_OF_SERVICE")).await, 200);
        assert_eq!(client.register(app, json!({ "leaseInfo": { "durationInSecs": 1 } })).await, 204);
    }
    for (app, ending) in endings {
        until("the lease expires", async || client.status(&format!("GET apps/{app}")).await == 404).await;
        assert_eq!(client.list("apps/delta", "actionType").await.1[format!("{app}/h1")], "DELETED");
        assert_eq!(client.status(ending).await, 200, "{ending}");
        assert_eq!(client.register(app, json!({})).await, 204);
        assert_eq!(client.get(&format!("apps/{app}/h1"), "instance").await["status"], "UP");
    }
}

#[tokio::test]
async fn grants_apply_to_every_call_and_to_cached_lists() {
    let adapters = Adapters::start_secured(1, &[]).await;
    let anonymous = Client::of(&adapters, 0);
    let root = anonymous.with_token(ROOT);
    let web = anonymous.with_token(&adapters.token("web", &["register:web", "register:shop"]).await);
    let operator = anonymous.with_token(&adapters.token("operator", &["operate:web"]).await);
    let bearer = Some(format!("Bearer {}", adapters.token("reader", &["read"]).await));
    let reader = Client { authorization: bearer, ..Client::of(&adapters, 0) };

    let challenge = anonymous.send("GET apps", "").await;
    assert_eq!((challenge.status, challenge.header("www-authenticate")), (401, r#"Basic realm="registry""#));
    assert_eq!(anonymous.with_token("wrong").status("GET apps").await, 401);
    assert_eq!(web.register("WEB", json!({})).await, 204);
    for field in ["vipAddress", "secureVipAddress"] {
        assert_eq!(web.register("WEB", json!({ field: "web, Pay" })).await, 403, "{field}");
        assert_eq!(web.register("WEB", json!({ field: "Web, SHOP" })).await, 204, "{field}");
    }
    assert_eq!(web.register("PAY", json!({})).await, 403);
    assert_eq!(root.register("PAY", json!({})).await, 204);

    for path in ["apps", "apps/delta", "vips/shop"] {
        assert_eq!(reader.list(path, "status").await.0, "UP_2_");
        assert_eq!(web.list(path, "status").await, (json!("UP_1_"), json!({ "WEB/h1": "UP" })));
    }
    assert_eq!(web.status("GET apps/PAY").await, 403);
    assert_eq!(web.get("instances/h1", "instance").await["app"], "WEB");
    for request in ["PUT apps/PAY/h1", "PUT apps/PAY/h1/status?value=DOWN", "PUT apps/PAY/h1/metadata?a=b"] {
        assert_eq!([web.status(request).await, reader.status(request).await], [403; 2], "{request}");
    }
    assert_eq!(reader.status("DELETE apps/PAY/h1").await, 403);
    assert_eq!(reader.register("PAY", json!({ "lastDirtyTimestamp": 1 })).await, 403);
    assert_eq!(operator.status("PUT apps/WEB/h1/status?value=OUT_OF_SERVICE").await, 200);
    assert_eq!(operator.status("DELETE apps/WEB/h1").await, 403);
    assert_eq!(web.status("PUT apps/WEB/h1").await, 200);

    assert_eq!(web.status("GET apps").await, 200);
    assert_eq!(adapters.native("DELETE /v1/tokens/web", "").await.status, 200);
    assert_eq!(web.status("GET apps").await, 401);
}

#[tokio::test]
async fn instances_outlive_the_leader_and_a_lone_node_refuses_to_answer() {
    let mut adapters = Adapters::start(3, &[]).await;
    let leader = adapters.cluster.leader().await;
    let (first, second) = ((leader + 1) % 3, (leader + 2) % 3);
    let (client, other) = (Client::of(&adapters, first), Client::of(&adapters, second));
    for app in ["WEB", "PAY"] {
        until("the instance is registered", async || client.register(app, json!({})).await == 204).await;
    }
    until("the override is set", async || other.status("PUT apps/PAY/h1/status?value=DOWN").await == 200)
        .await;

    adapters.cluster.nodes[leader].kill();
    for client in [&client, &other] {
        until("a heartbeat succeeds", async || {
            let status = client.status("PUT apps/WEB/h1?lastDirtyTimestamp=10").await;
            assert!(matches!(status, 200 | 503), "{status}");
            status == 200
        })
        .await;
    }
    let expected = json!({ "PAY/h1": "DOWN", "WEB/h1": "UP" });
    assert_eq!(client.list("apps", "status").await, (json!("DOWN_1_UP_1_"), expected));
    assert_eq!(other.status("DELETE apps/PAY/h1").await, 200);
    let (hash, actions) = client.list("apps/delta", "actionType").await;
    assert_eq!([&hash, &actions["PAY/h1"]], ["UP_1_", "DELETED"]);
    assert_eq!(client.version().await, other.version().await);

    adapters.cluster.nodes[second].kill();
    let statuses =
        ["GET apps", "GET apps/delta", "GET apps/NONE", "PUT apps/NONE/h1"].map(|line| client.status(line));
    assert_eq!(futures_util::future::join_all(statuses).await, [503; 4]);
}

#[tokio::test]
async fn a_small_catalog_is_preserved_when_all_heartbeats_stop() {
    let mut adapters = Adapters::start(1, &[]).await;
    let client = Client::of(&adapters, 0);
    let instance = |id: &str| json!({ "instanceId": id, "leaseInfo": { "durationInSecs": 3 } });
    let statuses = ["h1", "h2", "h3", "h4"].map(|id| client.register("WEB", instance(id)));
    assert_eq!(futures_util::future::join_all(statuses).await, [204; 4]);

    // This lease ends after the others, and self-preservation does not apply to it.
    adapters
        .register("pay-1", json!({ "service": "pay", "url": "http://127.0.0.1:9002", "ttlMs": 3_000 }))
        .await;
    until("the native lease expires", async || client.status("GET apps/PAY").await == 404).await;
    assert_eq!(client.list("apps", "status").await.0, "UP_4_");

    // A new leader also preserves the leases that it finds in the catalog.
    adapters.cluster.nodes[0].kill();
    let adapters = adapters.launch().await;
    await_brake(&adapters.cluster.nodes).await;
    assert_eq!(client.list("apps", "status").await.0, "UP_4_");
}

#[tokio::test]
async fn instances_with_random_ports_do_not_share_an_identity() {
    let adapters = Adapters::start(1, &[]).await;
    let client = Client::of(&adapters, 0);
    let register = async |port: u16, status: &str, timestamp: u64| {
        let port = json!({ "$": port, "@enabled": "true" });
        let changes = json!({ "instanceId": "h:web:0", "port": port, "status": status, "lastDirtyTimestamp": timestamp });
        assert_eq!(client.register("WEB", changes).await, 204);
    };
    let beat = async |timestamp: u64| {
        client.status(&format!("PUT apps/WEB/h:web:0?lastDirtyTimestamp={timestamp}")).await
    };
    register(9001, "UP", 10).await;
    register(9002, "UP", 20).await;
    assert_eq!([beat(10).await, beat(20).await, beat(30).await], [200, 200, 404]);
    assert_eq!(client.status("DELETE apps/WEB/h:web:0").await, 200);
    assert_eq!(
        client.list("apps", "status").await.1,
        json!({ "WEB/h:web:9001": "UP", "WEB/h:web:9002": "UP" })
    );

    register(9001, "DOWN", 30).await;
    assert_eq!(client.status("DELETE apps/WEB/h:web:0").await, 200);
    assert_eq!(client.list("apps", "status").await.1, json!({ "WEB/h:web:9002": "UP" }));
    assert_eq!(client.status("DELETE apps/WEB/h:web:0").await, 200);
    assert_eq!(client.list("apps", "status").await.1, json!({}));
}
