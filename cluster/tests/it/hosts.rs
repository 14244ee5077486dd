//! `init`, `join` and the other commands for hosts, with `--root` and real nodes and balancers.
//!
//! `cluster/tests/install` runs the same commands with systemd.

mod absences;
mod backups;
mod balancer_settings;
mod calls;
mod certificates;
mod drains;
mod examples;
mod invitations;
mod login;
mod machine;
mod monitoring;
mod recovery;
mod released;
mod remote;
mod repeats;
mod replacements;
mod restores;
mod revocation;
mod services;
mod serving;
mod site_file;
mod upkeep;
mod variables;
mod visitors;
mod warnings;

use std::{net::Ipv4Addr, time::Duration};

use serde_json::json;
use tokio::{task::JoinHandle, time::sleep};
use tokio_util::sync::CancellationToken;

use self::machine::{Machine, Outcome, SITE, files, get, text};
use crate::support::{TIMEOUT, eventually, run};

/// Requests to one balancer, which end with the first failure.
struct Load(CancellationToken, JoinHandle<Result<usize, String>>);

impl Load {
    async fn start(address: Ipv4Addr) -> Load {
        eventually("the balancer serves the route", TIMEOUT, async || get(address).await).await;
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let requests = async move {
            let mut count = 0;
            while count < 5 || (count < 10_000 && !stopped.is_cancelled()) {
                get(address).await?;
                count += 1;
                sleep(Duration::from_millis(40)).await;
            }
            Ok(count)
        };
        Load(stop, tokio::spawn(requests))
    }

    async fn end(self) {
        self.0.cancel();
        self.1.await.expect("the task does not panic").expect("no request fails");
    }
}

async fn add(machine: &mut Machine, invitation: &str) {
    machine.join(invitation).await.ok();
    machine.start_node();
    machine.start_balancer();
    machine.install().await;
    machine.start_service();
}

async fn await_instances(machine: &Machine, count: usize) {
    eventually("the instances are registered", TIMEOUT, async || {
        let list = machine.ctl("-o json instances").await;
        list.code == 0 && list.json()["instances"].as_array().map_or(0, Vec::len) == count
    })
    .await;
}

#[test]
fn one_host_grows_to_three_and_a_dead_host_is_replaced() {
    run(async {
        let [mut a, mut b, mut c, mut d] = ["a", "b", "c", "d"].map(|name| Machine::new("grow", name));
        let invitation = a.init("").await;
        // Its token goes into the seed.
        a.install().await;
        assert!(a.read("etc/flux/services/web.env").contains("--port auto --follow"));
        a.start_node();
        a.start_balancer();
        a.await_voters(1).await;
        a.start_service();

        let load = Load::start(a.address).await;
        add(&mut b, &invitation).await;
        a.await_nodes(&["voter", "learner"]).await;
        await_instances(&a, 2).await;
        assert_eq!(a.nodes().await.expect("a list"), ["voter", "learner"]);
        add(&mut c, &invitation).await;
        a.await_voters(3).await;
        await_instances(&a, 3).await;
        load.end().await;

        a.ctl("hosts refresh").await.ok();
        for file in ["client.env", "balancer.yaml"] {
            assert!(
                a.read(&format!("etc/flux/{file}")).contains(&format!("https://{}:8081", c.address)),
                "{file}"
            );
        }
        let mut secrets = vec![invitation, a.read("etc/flux/balancer/seal.key")];
        let loads = [Load::start(b.address).await, Load::start(c.address).await];
        a.kill().await;
        let removed = eventually("the host is removed", TIMEOUT, async || {
            Some(b.ctl("hosts remove a").await).filter(|outcome| outcome.code == 0)
        })
        .await;
        assert!(
            ["root token", "CA's key", "sealing key"].iter().all(|secret| removed.err.contains(secret)),
            "{removed:?}"
        );
        let invitation = b.invite("").await;
        add(&mut d, &invitation).await;
        d.await_voters(3).await;
        await_instances(&d, 3).await;
        Load::start(d.address).await.end().await;
        for load in loads {
            load.end().await;
        }

        assert_eq!(d.read("etc/flux/balancer/seal.key"), secrets[1]);
        let balancers = d.json("balancers").await["balancers"].take();
        let mut names: Vec<_> =
            balancers.as_array().expect("a list").iter().map(|one| text(&one["name"])).collect();
        names.sort();
        assert_eq!(names, ["b", "c", "d"]);
        let tokens = ["host.token", "balancer/registry.token", "services/web.token"];
        for token in tokens.map(|file| a.path(&format!("etc/flux/{file}"))) {
            Outcome::of(d.command("whoami --token-file").arg(token)).await.fails(5, "revoked");
        }
        assert_eq!(d.json("hosts").await["hosts"][2]["installed"], json!(["web"]));

        // The removed host returns as a fourth, and so without a node.
        a.ctl(&format!("install web --route {SITE} -- true")).await.fails(6, "if this host was removed");
        secrets.push(invitation);
        secrets.extend(tokens.map(|file| a.read(&format!("etc/flux/{file}"))));
        a.join(&d.invite("").await).await.ok();
        assert_eq!(d.json("hosts").await["hosts"][0]["roles"], json!(["balancer", "services"]));
        assert!(
            !a.path("etc/flux/registry/root.token").exists()
                && !a.path("var/lib/flux-registry/data").exists()
        );

        secrets.extend(tokens.map(|file| d.read(&format!("etc/flux/{file}"))));
        secrets.push(d.read("etc/flux/registry/root.token"));
        secrets.extend(d.read("etc/flux/registry/ca-key.pem").lines().nth(2).map(str::to_owned));
        let backup = d.home.join("backup.log");
        Outcome::of(d.command("snapshot save").arg(&backup)).await.ok();
        let everything = [&a, &b, &c, &d].into_iter().flat_map(|machine| files(&machine.home));
        let is_checked = |path: &std::path::Path| {
            path.extension().is_some_and(|end| end == "log") || path.ends_with("sled/db")
        };
        let logs: Vec<_> = everything.filter(|(path, _)| is_checked(path)).collect();
        assert!(logs.len() > 16 && a.log("audit").contains("join_host"), "{}", logs.len());
        for (path, bytes) in logs {
            let contents = String::from_utf8_lossy(&bytes);
            assert!(
                !secrets.iter().any(|secret| contents.contains(secret.trim())),
                "{} has a secret",
                path.display()
            );
        }
    });
}

#[test]
fn learner_takes_over_from_a_removed_first_host() {
    run(async {
        let (first, invitation) = Machine::first("takeover", "").await;
        first.ctl("hosts remove first").await.fails(6, "only node");
        first.ctl("hosts remove other").await.fails(3, "there is no host");
        let mut second = Machine::new("takeover", "second");
        second.join(&invitation).await.ok();
        second.start_node();
        first.await_nodes(&["voter", "learner"]).await;
        first.ctl("hosts remove first").await.ok();
        second.await_voters(1).await;
        second.invite("").await;
    });
}

#[test]
fn host_finds_a_moved_registry_through_the_members_that_its_balancer_has_saved() {
    run(async {
        let (mut old, invitation) = Machine::first("learned", "").await;
        let [mut new, mut edge] = ["new", "edge"].map(|name| Machine::new("learned", name));
        edge.join(&old.invite("--roles balancer").await).await.ok();
        edge.start_balancer();
        let is_listed = async |host: &Machine| host.ctl("balancers").await.out.contains("edge");
        eventually("the balancer connects", TIMEOUT, async || is_listed(&old).await).await;
        new.join(&invitation).await.ok();
        new.start_node();
        old.await_nodes(&["voter", "learner"]).await;
        let url = format!("https://{}:8081", new.address);
        let cache = edge.path("var/lib/flux-balancer/endpoints-edge.json");
        let is_saved = |text: &str| std::fs::read_to_string(&cache).is_ok_and(|saved| saved.contains(text));
        // A client asks for the members about every 30 s, and a removed node no longer names them.
        eventually("the new node is saved", 2 * TIMEOUT, async || is_saved(&url)).await;
        new.ctl("hosts refresh").await.ok();
        new.ctl("hosts remove first").await.ok();
        old.kill().await;

        edge.kill().await;
        edge.start_balancer();
        new.ctl("register later --id later-1 --url http://127.0.0.1:1").await.ok();
        eventually("the balancer follows the new node", TIMEOUT, async || is_saved("later-1")).await;
        edge.ctl("hosts refresh").await.ok();
        assert!(edge.read("etc/flux/client.env").contains(&format!("={url}\n")));
    });
}
