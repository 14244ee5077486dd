//! The barrier commands of `registryctl`, and `cluster deploy`.

use std::collections::BTreeSet;

use cluster::{Kind, Options};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    process::Command,
};

use super::expect;
use crate::support::{EXE, balancers, get_json, instance_of, options, with_cluster};

fn one_node(name: &str) -> Options {
    Options { nodes: 1, ..options(name) }
}

#[test]
fn timeouts_name_each_balancer_and_its_reason() {
    with_cluster(Options { backends: 1, ..one_node("barrier_reasons") }, async |cluster| {
        let id = instance_of(cluster, "backend-1");
        assert!(expect(cluster, 0, &["wait", &id]).await.contains("is ready: confirmed by 2 balancers"));
        let Kind::Backend { url, .. } = cluster.spec("backend-1").expect("it exists").kind else {
            unreachable!()
        };
        expect(
            cluster,
            0,
            &["register", "other", "--id", "sick", "--url", &url, "--health-path", "/missing"],
        )
        .await;
        let output = expect(cluster, 4, &["wait", "sick", "--deadline", "2s"]).await;
        assert!(output.contains("lb-1 (health check got 404") && output.contains("lb-2 ("), "{output}");
        expect(cluster, 3, &["wait", "unknown"]).await;

        let mut stream = TcpStream::connect(balancers(cluster)[0].trim_start_matches("http://"))
            .await
            .expect("it listens");
        stream
            .write_all(b"GET /sse?n=10000&ms=100 HTTP/1.1\r\nHost: hello\r\n\r\n")
            .await
            .expect("it is open");
        stream.read_u8().await.expect("the response starts");
        let output = expect(cluster, 4, &["drain", &id, "--wait", "--deadline", "2s"]).await;
        assert!(
            output.contains("is not drained after 2s: waiting for lb-1 (1 request in flight)\n"),
            "{output}"
        );
        drop(stream);
        assert!(expect(cluster, 0, &["drain", &id, "--wait"]).await.contains("is drained: confirmed by 2"));
    });
}

#[test]
fn killed_balancer_blocks_barriers_until_it_is_removed() {
    with_cluster(Options { backends: 1, ..one_node("barrier_roster") }, async |cluster| {
        let id = instance_of(cluster, "backend-1");
        cluster.kill("lb-2").await.expect("it is running");
        let output = expect(cluster, 4, &["drain", &id, "--wait", "--deadline", "4s"]).await;
        assert!(output.contains("lb-2 (unreachable for"), "{output}");
        let roster = expect(cluster, 0, &["balancers"]).await;
        assert!(
            roster.lines().any(|line| line.starts_with("lb-2") && line.contains("unreachable")),
            "{roster}"
        );
        expect(cluster, 0, &["balancers", "remove", "lb-2"]).await;
        expect(cluster, 3, &["balancers", "remove", "lb-2"]).await;
        expect(cluster, 0, &["drain", &id, "--wait"]).await;

        cluster.stop("lb-1").await.expect("it is running");
        let roster: Value =
            serde_json::from_str(&expect(cluster, 0, &["balancers", "-o", "json"]).await).expect("JSON");
        assert_eq!(roster["balancers"], json!([]));
        assert!(expect(cluster, 0, &["drain", &id, "--wait"]).await.contains("warning"));
    });
}

#[test]
fn settings_guard_drains_and_split_traffic() {
    with_cluster(one_node("barrier_settings"), async |cluster| {
        let (first, second) = (instance_of(cluster, "backend-1"), instance_of(cluster, "backend-2"));
        let Kind::Backend { url, .. } = cluster.spec("backend-2").expect("it exists").kind else {
            unreachable!()
        };
        expect(cluster, 0, &["service", "set", "hello", "--min-ready", "3"]).await;
        let output = expect(cluster, 4, &["drain", &first, "--wait", "--deadline", "1s"]).await;
        assert!(output.contains("minReady: 2 of 3") && output.contains("still up"), "{output}");

        // The canary takes over the address of the second backend.
        expect(cluster, 0, &["service", "set", "hello", "--min-ready", "2"]).await;
        expect(cluster, 0, &["register", "hello", "--id", "canary", "--url", &url, "--version", "v2"]).await;
        expect(cluster, 0, &["wait", "canary"]).await;
        assert!(
            expect(cluster, 2, &["service", "set", "hello", "--traffic", "v2=90"])
                .await
                .contains("add up to 90")
        );
        expect(cluster, 0, &["service", "set", "hello", "--traffic", "v1=0%, v2=100%", "--wait"]).await;
        let mut served = BTreeSet::new();
        for url in balancers(cluster).iter().cycle().take(12) {
            served.insert(get_json(url).await.expect("a backend responds")["instance"].to_string());
        }
        assert_eq!(served, BTreeSet::from([json!(second).to_string()]));
        assert!(
            expect(cluster, 0, &["service", "get", "hello"])
                .await
                .ends_with("hello    2          v1=0,v2=100\n")
        );
        expect(cluster, 0, &["drain", &first, "--wait"]).await;
    });
}

#[test]
fn deploy_of_a_single_backend_uses_a_spare() {
    with_cluster(Options { backends: 1, ..one_node("deploy_spare") }, async |cluster| {
        let before = cluster.running().expect("the state is readable");
        let output =
            Command::new(EXE).arg("--dir").arg(cluster.dir()).arg("deploy").output().await.expect("it runs");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success() && text.contains("backend-2 stands in"), "{text}");
        let after = cluster.running().expect("the state is readable");
        let changed: Vec<_> = after.iter().filter(|process| !before.contains(process)).collect();
        assert!(matches!(changed[..], [(name, Some(_))] if name == "backend-1"), "{changed:?}");
    });
}
