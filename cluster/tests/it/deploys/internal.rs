//! The setting `internal`, with balancers that send all other requests to all instances.

use cluster::{Cluster, Options};
use hyper::Method;
use testkit::{
    http::{self, Client},
    ports::free_address,
};

use super::{client, expect};
use crate::support::{TIMEOUT, balancers, eventually, options, request, rest_urls, with_cluster};

const SET: [&str; 5] = ["service", "set", "hello", "--internal", "--wait"];

async fn status(url: &str) -> u16 {
    eventually("the balancer responds", TIMEOUT, async || request(Method::GET, url, None).await).await.0
}

/// Returns the first response to a watch of all services.
async fn watch(cluster: &Cluster) -> String {
    let url = format!("{}/v1/watch", rest_urls(cluster)["node-1"]);
    Client::new(false)
        .send(http::request("GET", &url, &[("content-type", "application/json")], ""))
        .await
        .text()
}

#[test]
fn service_stays_private_through_restores_and_restarts() {
    let address = free_address();
    let balancer_args = vec!["--internal".to_owned(), address.to_string()];
    with_cluster(
        Options { nodes: 1, balancers: 1, backends: 1, balancer_args, ..options("internal") },
        async |cluster| {
            let public = balancers(cluster).remove(0);
            let statuses = async || [status(&public).await, status(&format!("http://{address}/hello")).await];
            let [before, after] =
                ["before", "after"].map(|name| cluster.dir().join(name).display().to_string());
            expect(cluster, 0, &["snapshot", "save", &before]).await;
            expect(cluster, 0, &SET).await;
            assert_eq!(statuses().await, [503, 200]);
            expect(cluster, 0, &["snapshot", "save", &after]).await;
            expect(cluster, 0, &["service", "set", "hello", "--internal=false", "--wait"]).await;
            assert_eq!(statuses().await, [200, 404]);
            for file in [&after, &before] {
                expect(cluster, 0, &["snapshot", "restore", file, "--replace", "--yes"]).await;
                expect(cluster, 0, &["service", "set", "hello", "--max-requests", "9", "--wait"]).await;
                assert_eq!(statuses().await, [503, 200]);
            }

            let cache = cluster.dir().join("lb-1/data/endpoints-lb-1.json");
            let is_saved = async || {
                std::fs::read_to_string(&cache).is_ok_and(|text| text.contains(r#""records":[],"internal":"#))
            };
            eventually("the cache has no record that an older balancer would read", TIMEOUT, is_saved).await;
            for name in ["lb-1", "node-1"] {
                cluster.kill(name).await.expect("the process runs");
            }
            cluster.start("lb-1").await.expect("the balancer starts");
            assert_eq!(statuses().await, [503, 200]);
        },
    );
}

#[test]
fn participant_without_the_feature_prevents_the_setting_and_only_balancers_get_marks() {
    with_cluster(
        Options { nodes: 1, balancers: 0, backends: 1, ..options("internal_older") },
        async |cluster| {
            let mut survivor = flux::Instance::new("survivor", "127.0.0.1", 1);
            survivor.metadata.insert("flux.internal".to_owned(), "lost-cluster:1".to_owned());
            let _registration = client(cluster).register(survivor).await.expect("the node is ready");
            expect(cluster, 0, &SET).await;
            let plain = watch(cluster).await;
            assert!(plain.contains("hello") && plain.matches("flux.internal").count() == 1, "{plain}");
            let first = client(cluster).participate("new", None).feed(false).next().await;
            assert_eq!(format!("{first:?}").matches("flux.internal").count(), 2, "{first:?}");
        },
    );
}
