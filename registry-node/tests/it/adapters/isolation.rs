//! One service's token cannot affect another service through the names that the APIs share.

use serde_json::{Value, json};

use super::{Adapters, call};

#[tokio::test]
async fn token_cannot_take_the_node_or_the_ids_of_another_service() {
    let adapters = Adapters::start_secured(1, &[]).await;
    let node = &adapters.nodes[0];
    let (web, pay) =
        (adapters.token("web", &["register:web"]).await, adapters.token("pay", &["register:pay"]).await);
    let both = adapters.token("both", &["register:web", "register:pay"]).await;
    adapters.register("pay-1", json!({ "service": "pay", "url": "http://app-1:80", "ttlMs": 600_000 })).await;

    let external = |service: &str, node: &str, address: &str| {
        (
            "PUT /v1/catalog/register",
            json!({ "Node": node, "Address": address, "Service": { "Service": service } }),
        )
    };
    let agent = |service: &str, check: &str| {
        (
            "PUT /v1/agent/service/register",
            json!({ "Name": service, "Check": { "CheckID": check, "TTL": "1h" } }),
        )
    };
    let native = |request| (request, json!({ "service": "web", "url": "http://127.0.0.1:1" }));
    let steps: [(&String, (&str, Value), u16, &str); 12] = [
        (&pay, external("pay", "db-1", "10.0.0.1"), 200, ""),
        (&web, external("web", "DB-1", "10.0.0.9"), 403, "lacks the grant register for another service"),
        (&web, external("web", "app-1", "10.0.0.9"), 403, "another service is on this node"),
        (&both, external("web", "db-1", "10.0.0.1"), 200, ""),
        (&web, external("web", "db-1", "10.0.0.1"), 200, ""),
        (&web, external("web", "db-1", "10.0.0.9"), 403, "choose another Node"),
        (&web, native("PUT /v1/instances/pay@127.0.0.1"), 403, "gives to another service"),
        (&web, native("PUT /v1/instances/eureka:pay:host"), 403, "register:pay"),
        (&web, agent("web", "service:pay"), 403, "register:pay"),
        (&pay, agent("pay", "alive"), 200, ""),
        (&web, agent("web", "alive"), 400, "belongs to another service"),
        (&web, agent("web", "own"), 200, ""),
    ];
    for (token, (request, body), status, message) in steps {
        let base = if request.contains("/instances/") { &node.rest } else { &node.consul };
        let reply =
            call(base, request, &[("authorization", &format!("Bearer {token}"))], &body.to_string()).await;
        let text = String::from_utf8_lossy(&reply.body);
        assert!(reply.status == status && text.contains(message), "{request} {body}: {reply:?}");
    }
}
