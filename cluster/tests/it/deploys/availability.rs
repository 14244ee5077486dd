//! Missing copies and routes without an instance, as `doctor`, `services` and the metrics show them.

use std::fs;

use axum::Router;
use cluster::Options;
use flux::Instance;
use tokio::net::TcpListener;

use super::{client, expect, shows, worker};
use crate::support::{metric_with, options, rest_urls, with_cluster};

#[test]
fn host_without_a_ready_copy_is_named_until_it_has_one() {
    with_cluster(Options { nodes: 1, balancers: 0, backends: 0, ..options("lacking") }, async |cluster| {
        let node = &rest_urls(cluster)["node-1"];
        let failing = async |host: &str| metric_with(node, "registry_placement_failing", host).await;
        let mut first = worker(cluster, "127.0.0.2", "exec sleep 600");
        let _second = worker(cluster, "127.0.0.3", "[ -e release ] || exit 3; exec sleep 600");
        shows(cluster, 0, "services", &["1/2 workers", "127.0.0.3: exited with 3"]).await;
        shows(cluster, 1, "doctor", &["jobs: no ready copy on 127.0.0.3: exited with 3"]).await;
        assert_eq!((failing("127.0.0.2").await, failing("127.0.0.3").await), (Some(0.0), Some(1.0)));

        fs::write(cluster.dir().join("release"), "").expect("the directory is writable");
        let listed =
            shows(cluster, 0, "services", &["2/2 workers", "warning", "127.0.0.3 has crashed"]).await;
        assert!(!listed.contains("no ready copy"), "{listed}");
        first.kill().await.expect("it is our child");
        shows(cluster, 4, "logs jobs", &["the output of 127.0.0.2 is missing", "127.0.0.3 registryctl |"])
            .await;
        shows(cluster, 1, "doctor", &["no ready copy on 127.0.0.2: its supervisor is stopped"]).await;
        shows(cluster, 0, "services -o json", &[r#""problem":"its supervisor is stopped"#]).await;
        assert_eq!((failing("127.0.0.2").await, failing("127.0.0.3").await), (Some(1.0), Some(0.0)));

        client(cluster).remove_placement("jobs", "127.0.0.2").await.expect("the registry responds");
        shows(cluster, 0, "doctor", &["127.0.0.3 has crashed"]).await;
        assert_eq!(failing("127.0.0.2").await, None);
    });
}

#[test]
fn commands_wait_for_the_reports_to_a_new_leader() {
    with_cluster(Options { nodes: 1, balancers: 0, backends: 0, ..options("unreported") }, async |cluster| {
        let [mut lost, _alive] =
            ["127.0.0.2", "127.0.0.3"].map(|host| worker(cluster, host, "exec sleep 600"));
        shows(cluster, 0, "services", &["2/2 workers"]).await;
        lost.kill().await.expect("it is our child");
        cluster.kill("node-1").await.expect("it runs");
        cluster.start("node-1").await.expect("it starts");
        client(cluster).services().await.expect("the node leads");
        let failing =
            metric_with(&rest_urls(cluster)["node-1"], "registry_placement_failing", "127.0.0.2").await;
        assert_ne!(failing, Some(0.0));

        let (doctor, services) =
            tokio::join!(expect(cluster, 1, &["doctor"]), expect(cluster, 0, &["services"]));
        assert!(doctor.contains("no ready copy on 127.0.0.2: its supervisor is stopped"), "{doctor}");
        assert!(
            services.contains("1/2 workers") && services.contains("127.0.0.2: its supervisor"),
            "{services}"
        );
    });
}

#[test]
fn route_is_a_problem_while_no_instance_can_take_its_requests() {
    with_cluster(Options { nodes: 1, balancers: 1, backends: 0, ..options("unserved") }, async |cluster| {
        let ctl = async |line: &str| shows(cluster, 0, line, &[]).await;
        let route = async |action: &str| {
            let path = cluster.dir().join("routes.yaml");
            fs::write(&path, format!("- match: {{host: shop.test}}\n  {action}\n"))
                .expect("the directory is writable");
            expect(cluster, 0, &["service", "set", "shop", "--routes-file", &path.to_string_lossy()]).await
        };
        route("redirect: {host: other.test}").await;
        ctl("doctor").await;
        route("service: shop").await;
        shows(cluster, 1, "doctor", &["shop: the route shop.test/ has no instance\n"]).await;
        shows(cluster, 0, "services", &["the route shop.test/ has no instance"]).await;
        let node = &rest_urls(cluster)["node-1"];
        assert_eq!(metric_with(node, "registry_service_unserved_routes", "shop").await, Some(1.0));
        for line in ["service stop shop", "doctor", "service resume shop"] {
            ctl(line).await;
        }

        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let instance = Instance::new("shop", "127.0.0.1", listener.local_addr().expect("it is bound").port());
        let registry = client(cluster);
        let _kept = registry
            .register(instance.id("one").version("1").health_path("/"))
            .await
            .expect("it is registered");
        shows(cluster, 1, "doctor", &["has no healthy instance: "]).await;
        tokio::spawn(async move { axum::serve(listener, Router::new().fallback(async || "ok")).await });
        route("split: [{version: 1}, {version: 2}]").await;
        ctl("doctor").await;
        route("split: [{version: 1, weight: 0}, {version: 2}]").await;
        shows(cluster, 1, "doctor", &["has no instance of version 2"]).await;
        route("version: 1").await;
        ctl("maintenance one").await;
        shows(cluster, 1, "doctor", &["has no instance of version 1 that is up"]).await;
    });
}

#[test]
fn route_that_only_a_balancer_knows_counts_too() {
    with_cluster(
        Options { nodes: 1, balancers: 0, backends: 0, ..options("unserved_file") },
        async |cluster| {
            let balancer = client(cluster).participate("edge", None);
            balancer.report(|report| {
                report.set_selectors([(None, None), (Some("shop"), None)]);
            });
            shows(cluster, 1, "doctor", &["shop: its route at edge has no instance"]).await;
        },
    );
}
