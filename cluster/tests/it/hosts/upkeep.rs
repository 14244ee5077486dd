//! `recover`, `hosts address` and `reset`.

use std::{fs, os::unix::fs::symlink};

use serde_json::json;

use super::machine::{Machine, Outcome, files};
use crate::support::{EXE, TIMEOUT, eventually, own_address, run};

async fn three_nodes(test: &str) -> [Machine; 3] {
    let (first, invitation) = Machine::first(test, "").await;
    let [mut b, mut c] = ["b", "c"].map(|name| Machine::new(test, name));
    for machine in [&mut b, &mut c] {
        machine.join(&invitation).await.ok();
        machine.start_node();
    }
    first.await_voters(3).await;
    [first, b, c]
}

/// Runs `recover` on a host whose node is stopped, and whose home has `registry-node`.
async fn recover(machine: &Machine, flags: &str) -> Outcome {
    Outcome::of(machine.command(&format!("recover {flags}")).env("PATH", &machine.home)).await
}

/// Runs a command until it kills itself. A release build has no failpoints.
async fn kill_at(failpoint: &str, machine: &Machine, line: &str) {
    if cfg!(debug_assertions) {
        let outcome =
            Outcome::of(machine.command(line).env("PATH", &machine.home).env("FLUX_FAILPOINT", failpoint))
                .await;
        assert_eq!(outcome.code, -1, "{failpoint}: {outcome:#?}");
    }
}

#[test]
fn survivor_becomes_the_cluster_and_a_lost_host_returns() {
    run(async {
        let [mut first, mut b, mut c] = three_nodes("recover").await;
        b.ctl("recover --yes").await.fails(6, "working majority");
        symlink(EXE, b.home.join("registry-node")).expect("the directory is writable");
        b.kill().await;
        first.kill().await;
        recover(&b, "--timeout-s 5 --yes").await.fails(6, "other nodes still run");
        c.kill().await;

        let before = files(&b.path("etc"));
        recover(&b, "--timeout-s 1").await.fails(6, "Lost: any writes");
        assert!(files(&b.path("etc")) == before);
        assert!(!b.path("var/lib/flux-registry/data.before-recover-1").exists());
        for failpoint in ["recover-confirmed", "recover-rewritten"] {
            kill_at(failpoint, &b, "recover --timeout-s 1 --yes").await;
        }
        recover(&b, "--timeout-s 1 --yes").await.ok();
        assert!(!b.read("etc/flux/registry-node.yaml").contains("\njoin:"));
        b.start_node();
        b.await_nodes(&["voter", "not a member", "not a member"]).await;
        kill_at("recover-elected", &b, "recover").await;
        assert_eq!(b.json("recover").await, json!({"state": "recovered", "removed": ["c", "first"]}));
        assert_eq!(b.json("recover").await["state"], "unchanged");

        first.ctl("reset --timeout-s 1 --yes --force").await.ok();
        first.join(&b.invite("").await).await.ok();
        first.start_node();
        b.await_nodes(&["voter", "learner"]).await;
    });
}

#[test]
fn moved_node_keeps_its_vote_without_a_restart_of_the_others() {
    run(async {
        let [mut first, mut b, c] = three_nodes("address").await;
        let command = format!("hosts address {}", own_address());
        for failpoint in ["address-published", "address-written"] {
            kill_at(failpoint, &b, &command).await;
        }
        assert_eq!(b.json(&command).await["complete"], false);
        b.ctl(&format!("hosts address {}", c.address)).await.fails(6, "the host c has the address");
        b.kill().await;
        b.start_node();
        kill_at("address-recorded", &b, &command).await;
        let moved = b.json(&command).await;
        assert_eq!(moved["complete"], true);
        assert_eq!(c.json("hosts").await["hosts"][0]["address"], moved["address"]);
        assert!(!b.read("etc/flux/client.env").contains(&format!("{}:8081", b.address)));
        first.kill().await;
        eventually("the moved node completes a majority", TIMEOUT, async || b.ctl("invite").await.code == 0)
            .await;
    });
}

#[test]
fn reset_leaves_the_cluster_and_keeps_the_users_files() {
    run(async {
        let (mut first, _) = Machine::first("reset", "").await;
        let other = Machine::new("reset", "other");
        other.join(&first.invite("--roles balancer,services").await).await.ok();
        other.ctl("install web --env KEY=kept -- true").await.ok();
        other.ctl(&format!("hosts address {}", own_address())).await.fails(2, "--admin-token-file");
        fs::write(other.path("etc/flux/balancer/site.pem"), "own").expect("the directory is writable");
        first.ctl("reset --yes").await.fails(6, "other hosts depend on it");
        let before = files(&other.root);
        other.ctl("reset").await.fails(6, "not confirmed");
        assert!(files(&other.root) == before);

        for failpoint in ["reset-stopped", "reset-left", "reset-deleted"] {
            kill_at(failpoint, &other, "reset --yes").await;
        }
        assert_eq!(other.json("reset --yes").await["state"], "reset");
        assert_eq!(other.json("reset").await["state"], "unchanged");
        assert!(other.read("etc/flux/variables/web.env").contains("kept"));
        assert_eq!(other.read("etc/flux/balancer/site.pem"), "own");
        assert!(files(&other.root).iter().all(|(path, _)| path.extension().is_none_or(|end| end != "token")));
        other.init("").await;

        first.ctl("reset").await.fails(6, "this is the only host, so the cluster's routes, key-value data");
        first.kill().await;
        first.ctl("reset --timeout-s 1 --yes").await.fails(4, "--force");
        first.ctl("reset --timeout-s 1 --yes --force").await.ok();
        first.init("").await;
        first.start_node();
        first.await_voters(1).await;
    });
}
