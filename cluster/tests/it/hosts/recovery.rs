//! Joining a cluster whose nodes or keys have changed.

use std::fs;

use flux::tables::{RowWrite, Table};

use super::machine::{Machine, Outcome, files};
use crate::support::{EXE, TIMEOUT, eventually, run};

#[test]
fn lost_hosts_keep_neither_their_role_nor_their_names() {
    run(async {
        let (mut first, invitation) = Machine::first("lost", "").await;
        let lost = ["b", "c"].map(|name| Machine::new("lost", name));
        for machine in &lost {
            machine.join(&invitation).await.ok();
        }
        first.kill().await;
        let mut recover = tokio::process::Command::new(EXE);
        Outcome::of(recover.args(["node", "recover", "--yes"]).arg(first.path("var/lib/flux-registry/data")))
            .await
            .ok();
        first.start_node();
        first.await_nodes(&["not a member", "not a member", "voter"]).await;

        let [d, b, e] = ["d", "b", "e"].map(|name| Machine::new("lost_successors", name));
        b.join(&first.invite("--roles services").await).await.fails(6, "already has the host b");
        let invitation = first.invite("--uses 3").await;
        for (machine, is_node) in [(&d, true), (&b, true), (&e, false)] {
            let joined = machine.join(&invitation).await.ok();
            assert_eq!(joined.out.contains("roles node"), is_node, "{joined:?}");
            assert_eq!(joined.err.contains("removed the lost host"), machine.name == "b", "{joined:?}");
        }
        let whoami = |machine: &Machine| format!("whoami --token {}", machine.read("etc/flux/host.token"));
        first.ctl(&whoami(&lost[0])).await.fails(5, "revoked");
        first.ctl(&whoami(&lost[1])).await.ok();
    });
}

#[test]
fn outdated_sealing_key_fails_join_and_doctor() {
    run(async {
        let flags = "--acme-email ops@example.com --acme-directory https://127.0.0.1:1/dir";
        let (mut first, outdated) = Machine::first("seal", flags).await;
        let (key, path) = ("5a".repeat(32), first.path("etc/flux/balancer/seal.key"));
        let certificate = serde_json::json!({
            "expires_ms": u64::MAX >> 22,
            "seal_key": flux_tls::seal_keys::ids(&key).expect("a key")[0],
        });
        let status = serde_json::json!({"name": "a.test", "certificate": certificate}).to_string();
        let client = flux::Client::builder([format!("https://{}:8081", first.address)])
            .ca_file(first.path("etc/flux/ca.pem"))
            .token_file(first.path("etc/flux/registry/root.token"));
        let write = RowWrite::put("name/a.test/0", status.into_bytes());
        client.build().expect("a client").write_rows(Table::Certificates, vec![write]).await.expect("a row");

        let mut new = Machine::new("seal", "new");
        new.join(&outdated).await.fails(6, "lacks the sealing key");
        assert!(files(&new.root).is_empty());
        let old = first.read("etc/flux/balancer/seal.key");
        fs::write(&path, key).expect("the file is writable");
        new.join(&first.invite("--roles balancer").await).await.ok();

        fs::write(&path, old).expect("the file is writable");
        for machine in [&mut first, &mut new] {
            let config = machine.read("etc/flux/balancer.yaml").replace(":443", ":18443");
            fs::write(machine.path("etc/flux/balancer.yaml"), config).expect("the file is writable");
            machine.start_balancer();
        }
        eventually("doctor reports the key", TIMEOUT, async || {
            let report = first.ctl("doctor").await.out;
            report.lines().any(|line| line.starts_with("PROBLEM") && line.contains("sealing key"))
        })
        .await;
    });
}

#[test]
fn restore_after_a_recovery_brings_back_no_deleted_key() {
    run(async {
        let (mut first, _) = Machine::first("recovered_keys", "").await;
        let snapshot = first.home.join("snapshot");
        first.ctl("kv put debug on").await.ok();
        first.ctl(&format!("snapshot save {}", snapshot.display())).await.ok();
        first.ctl("kv delete debug").await.ok();
        first.kill().await;
        let mut recover = first.program(EXE);
        Outcome::of(recover.args(["node", "recover", "--yes"]).arg(first.path("var/lib/flux-registry/data")))
            .await
            .ok();
        first.start_node();
        first.await_voters(1).await;

        let restore = format!("snapshot restore {} --keep", snapshot.display());
        first.ctl(&restore).await.ok();
        assert_eq!(first.ctl("kv get debug").await.code, 3);
        first.ctl(&format!("{restore} --only keys:debug")).await.ok();
        first.ctl("kv get debug").await.ok();
    });
}
