//! Prometheus's HTTP service discovery.

use serde_json::json;

use super::{Adapters, call};

#[tokio::test]
async fn targets_follow_the_catalog_the_filters_and_the_grants() {
    let mut adapters = Adapters::start_secured(2, &[]).await;
    let rest = adapters.nodes[0].rest.clone();
    let [all, web] = [adapters.token("all", &["read"]).await, adapters.token("web", &["read:web"]).await];
    let get = async |token: &str, query: &str| {
        let bearer = format!("Bearer {token}");
        call(&rest, &format!("GET /v1/discovery/prometheus{query}"), &[("authorization", &bearer)], "").await
    };
    let targets = async |token: &str, query: &str| {
        let reply = get(token, query).await;
        assert_eq!((reply.status, reply.header("content-type")), (200, "application/json"), "{reply:?}");
        let groups = reply.json().as_array().expect("a list").clone();
        groups
            .iter()
            .map(|group| group["targets"][0].as_str().expect("a target"))
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!(targets(&all, "").await, "");
    for (id, service, tag) in [("c", "db", "x"), ("b", "web", "y"), ("a", "web", "x")] {
        let url = format!("http://{id}:1");
        adapters
            .register(id, json!({ "service": service, "url": url, "tags": [tag], "ttlMs": 600_000 }))
            .await;
    }
    assert_eq!(adapters.native("PUT /v1/instances/a/status", r#"{"status":"DRAINING"}"#).await.status, 200);
    assert_eq!(get(&all, "").await.json()[0]["labels"]["__meta_flux_status"], "draining");
    assert_eq!(targets(&all, "").await, "a:1 b:1 c:1");
    assert_eq!(targets(&all, "?tag=x").await, "a:1 c:1");
    assert_eq!(targets(&all, "?service=web&tag=x").await, "a:1");
    assert_eq!(targets(&web, "").await, "a:1 b:1");
    assert_eq!(get(&web, "?service=db").await.status, 403);
    for query in ["?tag=x&tag=y", "?zone=a", "?servce=web", "?tags=x"] {
        assert_eq!(get(&all, query).await.status, 400, "{query}");
    }

    // Without a quorum, Prometheus gets an error and keeps its targets.
    adapters.cluster.nodes[1].kill();
    assert_eq!(get(&all, "").await.status, 503);
    assert_eq!(targets(&all, "?consistency=stale").await, "a:1 b:1 c:1");
}
