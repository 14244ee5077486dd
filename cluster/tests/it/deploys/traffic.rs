//! The traffic that real balancers count, as the API, `registryctl` and the metrics show it.

use axum::{Router, http::StatusCode, routing::get};
use flux::{Instance, TrafficQuery};
use hyper::Method;
use serde_json::Value;
use tokio::net::TcpListener;

use super::{client, expect};
use crate::support::{
    TIMEOUT, balancers, eventually, follower, get_json, leader, metric, options, request, rest_urls, steady,
    with_cluster,
};

/// Starts a server that passes its health check and gives every other request `status`.
async fn instance(version: &str, status: StatusCode) -> Instance {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("it is bound").port();
    let app = Router::new().route("/health", get(async || "ok")).fallback(async move || status);
    tokio::spawn(async move { axum::serve(listener, app).await });
    Instance::new("web", "127.0.0.1", port)
        .id(format!("web-{version}"))
        .version(version)
        .health_path("/health")
}

#[test]
fn a_release_that_passes_its_health_check_but_fails_requests_is_reported() {
    // The exact counts need a strategy that neither avoids the failing instance nor repeats its requests.
    let strategy = Some("round_robin".to_owned());
    with_cluster(cluster::Options { backends: 0, strategy, ..steady(options("traffic")) }, async |cluster| {
        let (client, mut registrations) = (client(cluster), Vec::new());
        for (version, status) in [("v1", StatusCode::OK), ("v2", StatusCode::INTERNAL_SERVER_ERROR)] {
            registrations
                .push(client.register(instance(version, status).await).await.expect("it is registered"));
            expect(cluster, 0, &["wait", &format!("web-{version}")]).await;
        }
        for url in balancers(cluster) {
            for method in [Method::GET, Method::POST] {
                for _ in 0..10 {
                    request(method.clone(), &url, None).await.expect("the balancer responds");
                }
            }
        }
        let web = eventually("both balancers have reported", TIMEOUT, async || {
            let traffic = client.traffic(TrafficQuery::default().service("web").history()).await.ok()?;
            traffic.value.services.into_iter().find(|web| web.summary.attempts >= 40)
        })
        .await;
        let summary = &web.summary;
        assert_eq!(
            (summary.attempts, summary.failures, summary.safe.attempts, summary.other.failures),
            (40, 20, 20, 10)
        );
        assert!(summary.failing && summary.rate > 0.0 && summary.p95_ms > Some(0.0), "{summary:?}");
        let failures =
            |index: usize| web.versions[index].history.iter().map(|point| point.failures).sum::<u64>();
        assert_eq!((failures(0), failures(1)), (0, 20));

        let nodes = rest_urls(cluster);
        let node = &nodes[&follower(cluster).await];
        let listed = get_json(&format!("{node}/v1/traffic")).await.expect("a follower responds");
        let failing = listed["services"][0]["instances"].as_array().expect("a list");
        assert_eq!((failing.len(), failing[0]["id"].as_str()), (1, Some("web-v2")));
        let refused =
            get_json(&format!("{node}/v1/traffic?history=true")).await.expect_err("it needs a service");
        assert!(refused.starts_with("400") && refused.contains("one service at a time"), "{refused}");

        let services = expect(cluster, 0, &["services"]).await;
        assert!(services.contains(" 50% ") && services.contains(" failing "), "{services}");
        let instances: Value =
            serde_json::from_str(&expect(cluster, 0, &["instances", "-o", "json"]).await).expect("JSON");
        let states = [0, 1].map(|index| instances["instances"][index]["traffic"]["failing"].as_bool());
        assert_eq!(states, [Some(false), Some(true)]);
        let findings = expect(cluster, 1, &["doctor"]).await;
        let finding = "web: 20 of 40 requests failed in the last minute; version v2 failed 20 of 20; 1 failing instance: web-v2";
        assert!(findings.contains(finding), "{findings}");
        let node = &nodes[&leader(cluster).await];
        assert_eq!(metric(node, "registry_service_failures_total").await, 20.0);
        assert_eq!(metric(node, "registry_service_failing").await, 1.0);

        registrations.remove(1).abandon();
        client.deregister("web-v2", None).await.expect("the instance is removed");
        expect(cluster, 0, &["doctor"]).await;
        println!("{services}{findings}");
    });
}
