//! `apply` and `describe`. No unit starts below `--root`, so `install/site_file.py` has the changes of a running site.

use std::fs;

use super::machine::{Outcome, SITE, files, get};
use super::remote::{SERVER, Site};
use crate::support::{TIMEOUT, eventually, run};

async fn apply(site: &Site, text: &str, flags: &str) -> Outcome {
    fs::write(site.file("flux.yaml"), text).expect("it is writable");
    site.ctl(&format!("apply {flags}"), &[]).await
}

fn state(site: &Site) -> impl PartialEq + std::fmt::Debug + use<> {
    site.hosts.each_ref().map(|host| files(&host.path("etc/flux")))
}

#[test]
fn file_is_applied_once_and_its_description_changes_nothing() {
    run(async {
        let mut site = Site::new("apply").await;
        fs::write(site.file("web.env"), "SECRET=hunter2\nOLD=1\n").unwrap();
        let file = format!(
            "balancers:\n  policies: {{ office: {{ allow: [127.0.0.0/8] }} }}\nservices:\n  web:\n    version: v1\n    route: {SITE}\n    \
             routes: [{{ match: {{ host: {SITE}, path: /admin }}, policy: office }}]\n    min-ready: 1\n    env-file: web.env\n    \
             env: {{ URL: 'db://${{SECRET}}@x' }}\n    command: [python3, {SERVER}, \"it's \\\"$HOME\\\" #\"]\n  \
             api: {{ on: second, route: {SITE}/api, command: python3 {SERVER} }}\n"
        );
        let before = state(&site);
        let plan = apply(&site, &file, "--dry-run").await.ok().out;
        for change in [
            "add policies.office (first)",
            "install (first, second)",
            "install (second)",
            "change min-ready from 0 to 1",
        ] {
            assert!(plan.contains(change), "{plan}");
        }
        for (from, to, message) in [
            ("on: second", "on: third", "flux.yaml:12: api: there is no host"),
            (
                "on: second",
                "uses: webb",
                "flux.yaml:12: api: it uses \"webb\", which is not an internal service",
            ),
            ("on: second", "port: 80, copies: 2", "flux.yaml:12: cannot use the service api"),
            ("on: second", "internal: true, uses: api", "flux.yaml:12: api: second has no internal listener"),
            ("policy: office", "policy: home", "the policy \"home\" is not defined"),
            ("allow:", "alow:", "flux.yaml:2: "),
            ("web.env", "missing.env", "flux.yaml:9: web: cannot use missing.env"),
        ] {
            apply(&site, &file.replace(from, to), "").await.fails(2, message);
        }
        assert_eq!(state(&site), before);

        // Below `--root`, `apply` cannot wait for the balancer to take its settings.
        let (balancers, _) = file.split_once("services:").unwrap();
        apply(&site, &format!("{balancers}services: {{}}"), "").await.ok();
        site.hosts[0].stop_last().await;
        site.hosts[0].start_balancer();
        let is_connected = async || site.ctl("doctor", &[]).await.out.contains("1 balancer connected");
        eventually("the balancer is back", TIMEOUT, is_connected).await;
        let outcome = apply(&site, &file, "").await.ok();
        assert!(!outcome.err.contains("hunter2"), "{outcome:?}");
        site.hosts.iter_mut().for_each(|host| host.start_service());
        eventually("both copies are ready", TIMEOUT, async || {
            site.ctl("services", &[]).await.out.contains("2/2")
        })
        .await;
        eventually("the site is served", TIMEOUT, async || get(site.hosts[0].address).await).await;
        assert_eq!(site.hosts[1].ctl("exec web -- printenv URL").await.ok().out, "db://hunter2@x\n");

        let (applied, described) = (state(&site), site.ctl("describe", &[]).await.ok().out);
        assert!(described.contains("OLD, SECRET, URL") && !described.contains("hunter2"), "{described}");
        for text in [&file, &described] {
            assert_eq!(apply(&site, text, "--prune").await.ok().out, "nothing to change\n", "{text}");
        }
        assert_eq!(state(&site), applied);

        fs::write(site.file("web.env"), "").unwrap();
        apply(&site, &file.replace("${SECRET}", ""), "")
            .await
            .fails(2, "has no variables, which would delete OLD, SECRET");
        fs::write(site.file("web.env"), "SECRET=swordfish\n").unwrap();
        apply(&site, &file.replace(", policy: office", ""), "").await.fails(6, "policy");
        let plan = apply(&site, &file.replace("    min-ready: 1\n", ""), "").await.ok().out;
        for change in [
            "change the variable SECRET (first, second)",
            "delete the variable OLD",
            "change min-ready from 1 to 0",
        ] {
            assert!(plan.contains(change) && !plan.contains("swordfish"), "{plan}");
        }

        apply(&site, &file.replace("  web:", "  shop:"), "--prune").await.fails(2, "belongs to web");
        let without_policy = file[file.find("services:").unwrap()..].replace(", policy: office", "");
        let log = apply(&site, &without_policy, "--allow-public").await.ok().err;
        assert!(log.find("changing its routes").unwrap() < log.find("balancers: changing").unwrap(), "{log}");
    });
}

#[test]
fn prune_removes_only_what_apply_has_created_and_nothing_uses() {
    run(async {
        let site = Site::new("prune").await;
        site.ctl("install own --on all -- true", &[]).await.ok();
        let (db, web) = (
            "  db: { internal: true, command: 'true' }\n",
            "  web: { on: first, uses: db, route: a.example.com, command: 'true' }\n",
        );
        let is_installed = |host: usize, name: &str| {
            site.hosts[host].path(&format!("etc/flux/services/{name}.token")).exists()
        };
        apply(&site, &format!("services:\n{web}{db}"), "").await.ok();

        let moved = format!("services:\n{web}{}", db.replace("internal", "on: first, internal"));
        apply(&site, &moved, "").await.fails(2, "it runs on second, which `on` lacks");
        apply(&site, &moved, "--prune").await.ok();
        assert!(is_installed(0, "db") && !is_installed(1, "db"));
        let without_db = format!("services:\n{web}");
        apply(&site, &without_db, "--prune").await.fails(6, "--prune would remove db, which web uses");

        assert!(apply(&site, "services: {}", "").await.ok().err.contains("no longer has db, web"));
        assert!(is_installed(0, "web"));
        apply(&site, "services: {}", "--prune").await.ok();
        assert!(!is_installed(0, "web") && !is_installed(0, "db") && is_installed(1, "own"));
        assert!(!site.ctl("routes", &[]).await.ok().out.contains("a.example.com"));
        assert_eq!(apply(&site, "services: {}", "--prune").await.ok().out, "nothing to change\n");
    });
}
