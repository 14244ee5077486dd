//! A host that replaces a lost one gets no more rights, and admits no more clients, than the cluster allows today.

use std::fs;
use std::time::Duration;

use serde_json::json;
use testkit::http::{self, Client};

use super::backups::{KEY, PUBLIC_KEY, back_up, restore};
use super::machine::{HTTP_PORT, Machine, Outcome, text};
use crate::support::{TIMEOUT, eventually, run};

const BALANCER: &str = "etc/flux/balancer.yaml";
const NODE: &str = "etc/flux/registry-node.yaml";

fn edit(machine: &Machine, file: &str, from: &str, to: &str) {
    let old = machine.read(file);
    assert!(old.contains(from), "{old}");
    fs::write(machine.path(file), old.replacen(from, to, 1)).expect("writable");
}

#[test]
fn limited_host_stays_limited_and_needs_no_key_of_the_cluster() {
    run(async {
        let (first, wide) = Machine::first("limited", "").await;
        let [old, new] = ["old", "new"].map(|name| Machine::new("limited", name));
        old.join(&first.invite("--service blog --route blog.test").await).await.ok();
        old.ctl("install blog --route blog.test -- true").await.ok();
        let (file, copy) = (back_up(&old).await, new.home.join("copy"));
        first.ctl("hosts remove old").await.fails(0, "the variables of its services (blog)");

        let mut reencrypt = first.user_command("-o json backup reencrypt");
        let done = Outcome::of(reencrypt.args([&file, &copy]).arg("--backup-key").arg(first.path(KEY))).await;
        let key = std::path::PathBuf::from(text(&done.json()["key_file"]));
        Outcome::of(&mut restore(&new, "init", &back_up(&first).await, &key))
            .await
            .fails(6, "not encrypted for");

        let other = format!("join {}", first.invite("--service shop").await);
        Outcome::of(&mut restore(&new, &other, &copy, &key)).await.fails(6, "was limited to blog");
        let joined = Outcome::of(&mut restore(&new, &format!("join {wide}"), &copy, &key)).await.ok();
        assert!(
            joined.err.contains("only what both allow") && !joined.err.contains("nodes' backups"),
            "{joined:#?}"
        );
        let host = first.json("hosts").await["hosts"][1].take();
        let rights = json!([host["roles"], host["services"], host["routes"], host["installed"]]);
        assert_eq!(rights, json!([["services"], ["blog"], ["blog.test"], ["blog"]]));
        assert!(!new.path("etc/flux/registry").exists());
    });
}

#[test]
fn restored_host_takes_the_present_policies_and_doctor_compares_them() {
    run(async {
        let (mut first, _) = Machine::first("policies", "").await;
        let [old, mut new] = ["old", "new"].map(|name| Machine::new("policies", name));
        let policies =
            "policies:\n  office: { allow: [127.0.0.0/8] }\n  staff: { basicAuth: { usersFile: users } }\n";
        edit(&first, BALANCER, "registryRoutes:", &format!("{policies}registryRoutes:"));
        fs::write(first.path("etc/flux/users"), "# before\n").expect("writable");
        old.join(&first.invite("").await).await.ok();
        fs::write(old.path("etc/flux/users"), "# before\n").expect("writable");
        edit(&old, BALANCER, &old.path("etc/flux/balancer/staff.htpasswd").display().to_string(), "users");
        edit(&old, NODE, "\ntlsCa:", "\nanonymous: 127.0.0.0/8=admin\ntlsCa:");
        let route = |more: &str| {
            format!("\nroutes:\n  - {{ match: {{ host: admin.test }}, service: admin{more} }}\n")
        };
        edit(&old, BALANCER, "\nroutes:\n", &route(""));
        let file = back_up(&old).await;
        first.ctl("hosts remove old").await.ok();

        edit(&first, BALANCER, "\nroutes:\n", &route(", policy: office"));
        edit(&first, BALANCER, "127.0.0.0/8", "192.0.2.0/24");
        fs::write(first.path("etc/flux/users"), "# after\n").expect("writable");
        let join = format!("join {}", first.invite("").await);
        let err = Outcome::of(&mut restore(&new, &join, &file, &first.path(KEY))).await.ok().err;
        for named in
            ["the policy office differs", "passwords of the policy staff", "anonymous is only a comment"]
        {
            assert!(err.contains(named), "{err}");
        }
        assert!(new.read(BALANCER).contains("staff.htpasswd") && !new.read(NODE).contains("\nanonymous"));
        assert_eq!(new.read("etc/flux/balancer/staff.htpasswd"), "# after\n");
        new.start_balancer();
        let url = format!("http://{}:{HTTP_PORT}/", new.address);
        eventually("an outsider is refused", TIMEOUT, async || {
            let request = http::request("GET", &url, &[("host", "admin.test")], "");
            Client::new(false)
                .try_send(request, Duration::from_secs(20))
                .await
                .is_ok_and(|reply| reply.status == 403)
        })
        .await;

        edit(&first, BALANCER, "192.0.2.0/24", "192.0.2.0/25");
        first.start_balancer();
        let doctor = async || first.ctl("doctor").await.out;
        eventually("doctor names the policy", TIMEOUT, async || {
            doctor().await.contains("the policy office admits")
        })
        .await;
        assert!(!doctor().await.contains("the policy staff"));
    });
}

#[test]
fn rotated_backup_key_opens_no_later_backup_and_does_not_return() {
    run(async {
        let (first, invitation) = Machine::first("rekey", "").await;
        let [second, gone, new, probe] =
            ["second", "gone", "new", "probe"].map(|name| Machine::new("rekey", name));
        second.join(&invitation).await.ok();
        gone.join(&invitation).await.ok();
        let earlier = back_up(&gone).await;
        first.ctl("hosts remove gone").await.fails(0, "backups.md#rotate-the-backup-key");
        let (old_key, old_public) = (first.home.join("old.key"), first.read(PUBLIC_KEY));
        fs::copy(first.path(KEY), &old_key).expect("writable");

        let public = text(&first.json("backup rotate-key").await["public_key"]);
        second.ctl("backup").await.fails(1, "backup use-key");
        assert!(first.ctl("doctor").await.out.contains("the last backup of second failed"));
        second.ctl(&format!("backup use-key {old_public}")).await.fails(6, "not the cluster's present");
        second.ctl(&format!("backup use-key {public}")).await.ok();
        for host in [&first, &second] {
            let later = back_up(host).await;
            Outcome::of(&mut restore(&probe, "init", &later, &old_key)).await.fails(6, "not encrypted for");
        }

        let join = format!("join {}", first.invite("").await);
        Outcome::of(&mut restore(&new, &join, &earlier, &old_key)).await.ok();
        Outcome::of(&mut restore(&probe, "init", &earlier, &first.path(KEY))).await.ok();
        for host in [&new, &probe] {
            assert_eq!(host.read(PUBLIC_KEY).trim(), public);
        }
    });
}

#[test]
fn older_snapshot_revives_nothing_in_a_rebuilt_cluster() {
    run(async {
        let (mut old, _) = Machine::first("revived", "").await;
        let (mut new, snapshot) = (Machine::new("revived", "new"), old.home.join("snapshot"));
        for line in ["token create leaked --grant admin", "kv put secret 1", "service set web --route a.test"]
        {
            old.ctl(line).await.ok();
        }
        Outcome::of(old.command("snapshot save").arg(&snapshot)).await.ok();
        for line in ["token revoke leaked", "kv delete secret", "service set web --route none"] {
            old.ctl(line).await.ok();
        }
        let (file, key) = (back_up(&old).await, old.path(KEY));
        old.kill().await;
        Outcome::of(&mut restore(&new, "init", &file, &key)).await.ok();
        new.start_node();
        new.await_voters(1).await;
        Outcome::of(&mut restore(&new, "init", &file, &key)).await.ok();
        let done = Outcome::of(new.command("-o json snapshot restore --keep").arg(&snapshot)).await.json();
        for kind in ["token", "key", "route"] {
            assert_eq!(done["kinds"][kind]["restored"], 0, "{done}");
        }
    });
}
