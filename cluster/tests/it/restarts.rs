//! Tests of restarts: durability, catching up, joining, and starting with a wiped data directory.

use std::collections::BTreeMap;

use cluster::{Cluster, Error, Kind, Options};
use futures_util::future::join_all;
use serde_json::Value;

use crate::support::{
    EXE, TIMEOUT, eventually, follower, get_json, leader, only_nodes, options, own_address, put, rest_urls,
    run, with_cluster,
};

/// One hour, so that no lease expires during a test.
const TTL_MS: u64 = 3_600_000;

/// Registers `count` instances named `prefix-…` sequentially. Concurrent registrations would share log entries, and the
/// number of entries decides when the log is purged.
async fn register(rest: &str, prefix: &str, count: usize) {
    for number in 0..count {
        put(rest, &format!("{prefix}-{number}"), "http://127.0.0.1:9", TTL_MS).await;
    }
}

/// Returns the id and create revision of each instance that the node at `rest` lists, or `None` if the request fails.
async fn listed(rest: &str, query: &str) -> Option<BTreeMap<String, String>> {
    let answer = get_json(&format!("{rest}/v1/instances{query}")).await.ok()?;
    let one = |instance: &Value| Some((instance["id"].as_str()?.to_owned(), instance["regRev"].to_string()));
    Some(
        answer["instances"].as_array().map_or_else(BTreeMap::new, |all| all.iter().filter_map(one).collect()),
    )
}

async fn status(rest: &str) -> Option<Value> {
    get_json(&format!("{rest}/v1/status")).await.ok()
}

fn number(status: &Value, key: &str) -> u64 {
    match &status[key] {
        Value::String(text) => text.parse().expect("a number"),
        other => other.as_u64().unwrap_or(0),
    }
}

async fn restart(cluster: &Cluster, name: &str) {
    cluster.start(name).await.expect("the stopped process starts");
    cluster.wait_ready_of(&[name]).await.unwrap_or_else(|error| panic!("{error}"));
}

#[test]
fn killing_all_nodes_at_once_loses_no_registration() {
    with_cluster(only_nodes("restart_all"), async |cluster| {
        let nodes = rest_urls(cluster);
        register(&nodes["node-2"], "kept", 100).await;
        let before = listed(&nodes["node-1"], "").await.expect("the node serves reads");
        assert_eq!(before.len(), 100);
        for done in join_all(nodes.keys().map(|name| cluster.kill(name))).await {
            done.expect("the process was running");
        }
        for name in nodes.keys() {
            cluster.start(name).await.expect("the stopped process starts");
        }
        let names: Vec<&str> = nodes.keys().map(String::as_str).collect();
        cluster.wait_ready_of(&names).await.unwrap_or_else(|error| panic!("{error}"));
        for (name, rest) in &nodes {
            let after =
                eventually("the node serves reads again", TIMEOUT, async || listed(rest, "").await).await;
            assert_eq!(after, before, "{name}");
        }
    });
}

#[test]
fn restarted_node_catches_up_from_the_log() {
    with_cluster(only_nodes("catch_up_by_log"), async |cluster| {
        catch_up(cluster, 30, async |away, leads| {
            assert_eq!(number(&leads, "purgedIndex"), 0, "the log was purged: {leads} {away}");
        })
        .await;
    });
}

#[test]
fn node_behind_the_purged_log_catches_up_from_a_snapshot() {
    let args = ["--snapshot-every", "40", "--log-keep", "10"].map(String::from).to_vec();
    with_cluster(Options { node_args: args, ..only_nodes("catch_up_by_snapshot") }, async |cluster| {
        catch_up(cluster, 150, async |away, leads| {
            let (had, purged) = (number(&away, "lastLogIndex"), number(&leads, "purgedIndex"));
            assert!(
                purged > had,
                "the leader still has the entries that the follower lacks: {purged} <= {had}"
            );
        })
        .await;
    });
}

/// Stops a follower, registers `count` instances, restarts the follower and waits until it has them all. Before the
/// restart, `expected` checks the follower's and the leader's status for the kind of catch-up.
async fn catch_up(cluster: &Cluster, count: usize, expected: impl AsyncFnOnce(Value, Value)) {
    let nodes = rest_urls(cluster);
    let away = follower(cluster).await;
    let before = status(&nodes[&away]).await.expect("the process is running");
    cluster.stop(&away).await.expect("the process stops gracefully");
    let leads = nodes[&leader(cluster).await].clone();
    register(&leads, "late", count).await;
    let purged = |status: &Value| number(status, "purgedIndex") > number(&before, "lastLogIndex");
    // The snapshot and the purge happen shortly after the entry that triggers them.
    if count > 100 {
        eventually("the log is purged", TIMEOUT, async || status(&leads).await.filter(purged)).await;
    }
    expected(before, status(&leads).await.expect("the process is running")).await;
    restart(cluster, &away).await;
    let all = listed(&leads, "").await.expect("the node serves reads");
    assert_eq!(all.len(), count);
    eventually("the follower has all instances", TIMEOUT, async || {
        let own = listed(&nodes[&away], "?consistency=stale").await?;
        (own == all).then_some(())
    })
    .await;
}

#[test]
fn wiped_node_exits_with_replacement_instructions() {
    with_cluster(only_nodes("wiped"), async |cluster| {
        let nodes = rest_urls(cluster);
        register(&nodes["node-1"], "kept", 5).await;
        let wiped = follower(cluster).await;
        cluster.stop(&wiped).await.expect("the process stops gracefully");
        std::fs::remove_dir_all(cluster.spec(&wiped).expect("the process is in the cluster").dir)
            .expect("the test directory is accessible");
        cluster.start(&wiped).await.expect("the stopped process starts");
        match cluster.wait_ready_of(&[&wiped]).await {
            Err(Error::Died { tail, .. }) => {
                let says = tail.to_lowercase();
                assert!(
                    says.contains("replace") && says.contains("new id"),
                    "the log does not explain how to replace the node:\n{tail}"
                );
            }
            other => panic!("the wiped node should have exited: {other:?}"),
        }
        let rest = &nodes[&leader(cluster).await];
        register(rest, "more", 5).await;
        assert_eq!(listed(rest, "").await.expect("the node serves reads").len(), 10);
    });
}

#[test]
fn additional_node_joins() {
    with_cluster(only_nodes("further_node"), async |cluster| {
        let (host, exe) = (own_address(), Some(EXE.into()));
        let four = Options { nodes: 4, balancers: 0, backends: 0, host, exe, ..Options::default() };
        let mut specs = Cluster::plan(&four, cluster.dir()).expect("four nodes can be planned");
        let mut fourth = specs.pop().expect("four were planned");
        let Kind::Node { peer, .. } = cluster.spec("node-1").expect("the process is in the cluster").kind
        else {
            panic!("node-1 is not a node")
        };
        let members = fourth.argv.iter().position(|arg| arg == "--members").expect("the node has --members");
        fourth.argv[members] = "--join".into();
        fourth.argv[members + 1] = peer.replace("http://", "");
        cluster.respecify(fourth).expect("the name is new");
        cluster.start("node-4").await.expect("node-4 starts");
        let log = cluster.logs("node-4");
        eventually("node-4 has joined", TIMEOUT, async || {
            std::fs::read_to_string(&log).ok()?.contains("joined cluster").then_some(())
        })
        .await;
    });
}

/// Otherwise an invalid strategy that was stored once would make every later launch fail.
#[test]
fn new_strategy_replaces_the_stored_one() {
    let small = Options { nodes: 1, balancers: 1, backends: 2, ..options("another_strategy") };
    let by = |strategy: &str| Options { strategy: Some(strategy.into()), ..small.clone() };
    run(async {
        let wrong = Cluster::launch(by("upside_down")).await.expect_err("there is no such strategy");
        assert!(wrong.to_string().contains("upside_down"), "{wrong}");
        Cluster::launch(by("consistent_hash")).await.unwrap_or_else(|error| panic!("{error}"));
    });
}

/// With this strategy, all requests of one client reach one backend, and only the balancer's config file selects it.
#[test]
fn launch_waits_for_all_backends_with_consistent_hashing() {
    let options = options("strategy_of_a_file");
    let file = options.dir.as_ref().expect("the options have a directory").join("balancer.yaml");
    std::fs::write(&file, "strategy: consistent_hash\n").expect("the test directory is accessible");
    let env = BTreeMap::from([("BALANCER_CONFIG".into(), file.display().to_string())]);
    with_cluster(Options { nodes: 1, balancers: 1, backends: 2, env, ..options }, async |cluster| {
        let status = cluster.status().await.expect("the cluster state is readable");
        assert_eq!(status.balancers[0].ready_endpoints, 2);
    });
}
