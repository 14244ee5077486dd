//! A host's side of the `balancers` of `flux.yaml`. `cluster/tests/install/balancer_settings.py` has the cases that need systemd.

use std::{fs, os::unix::fs::PermissionsExt};

use serde_json::{Value, json};
use tokio::process::Command;

use super::backups::{KEY, back_up, restore};
use super::machine::{Machine, Outcome, files};
use crate::support::run;

const CONFIG: &str = "etc/flux/balancer.yaml";
const FILES: &str = "etc/flux/balancer/applied";

/// Two htpasswd files in base64, with the users `ann` and `bob`.
const ANN: &str = "YW5uOiQyeSQwNSRjNFdvTVBvM1NYc2Fma3ZhLkhIYTZ1WFFaV3I3b2JvUGlDMmJUL3I3cTFCQjhJMnMwQlJxQwo=";
const BOB: &str = "Ym9iOiQyeSQwNSRjNFdvTVBvM1NYc2Fma3ZhLkhIYTZ1WFFaV3I3b2JvUGlDMmJUL3I3cTFCQjhJMnMwQlJxQwo=";
const NONSENSE: &str = "bm9uc2Vuc2UK";

fn command(host: &Machine, request: &str, settings: &Value) -> Command {
    let input = host.home.join("request");
    fs::write(&input, format!("{}\n", json!({request: settings}))).expect("it is writable");
    let mut command = host.command("over-ssh");
    command.stdin(fs::File::open(input).expect("it exists"));
    command
}

async fn ask(host: &Machine, request: &str, settings: &Value) -> Value {
    let out = Outcome::of(&mut command(host, request, settings)).await.ok().out;
    serde_json::from_str(out.trim_start_matches("flux-reply ")).expect("the reply is JSON")
}

async fn apply(host: &Machine, settings: &Value) -> Value {
    ask(host, "applyBalancer", settings).await
}

async fn in_force(host: &Machine) -> Value {
    ask(host, "reviewBalancer", &json!({})).await["inForce"].take()
}

fn unchanged() -> Value {
    json!({"keys": {}, "files": {}})
}

fn site(users: &str) -> Value {
    json!({
        "keys": {
            "errorPages": "pages",
            "listeners": [{"address": "[::]:18080", "proxyProtocol": true, "proxyProtocolFrom": ["10.0.0.0/8"]}],
            "maxHeaders": 64,
            "policies": {"team": {"basicAuth": {"usersFile": "secrets/team.htpasswd"}}},
            "routes": [{"name": "old", "match": {"host": "old.test"}, "respond": {"status": 410, "body": "gone, for good: 007"}}],
        },
        "files": {"secrets/team.htpasswd": {"file": users}, "pages": {"pages": {"5xx.html": "b29wcw=="}}},
    })
}

#[test]
fn apply_sets_and_removes_only_its_own_keys_and_files() {
    run(async {
        let host = Machine::new("applied_keys", "first");
        host.init("").await;
        let by_hand = "via: true # Mine.\nstickySecret: 0123456789abcdef\npolicies:\n  office: { allow: [203.0.113.0/24] }\n";
        let original = host.read(CONFIG) + by_hand;
        fs::write(host.path(CONFIG), &original).unwrap();
        let before = files(&host.path("etc"));

        let added = json!({
            "keys": {"errorPages": "added", "listeners.18080": "changed", "maxHeaders": "added", "policies.team": "added", "routes": "changed"},
            "files": {"pages": "added", "secrets/team.htpasswd": "added"},
        });
        let own_keys = json!({"via": true, "policies": {"office": {"allow": ["203.0.113.0/24"]}}});
        let review = ask(&host, "reviewBalancer", &site(ANN)).await;
        assert_eq!(review, json!({"inForce": own_keys, "difference": {"Ok": added}}));
        assert_eq!(files(&host.path("etc")), before);

        assert_eq!(apply(&host, &site(ANN)).await, added);
        Outcome::of(&mut host.server("balancer", "check")).await.ok();
        let text = host.read(CONFIG);
        assert!(
            text.contains("# Mine.") && text.contains("hide-metrics") && !text.contains("[::]"),
            "{text}"
        );
        for (path, _) in files(&host.path(FILES)) {
            assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        }
        let mut expected = site(ANN)["keys"].take();
        expected["via"] = true.into();
        expected["policies"]["office"] = own_keys["policies"]["office"].clone();
        assert_eq!(in_force(&host).await, expected);

        let modified = || host.path(CONFIG).metadata().unwrap().modified().unwrap();
        let first = modified();
        assert_eq!((apply(&host, &site(ANN)).await, modified()), (unchanged(), first));

        let passwords = json!({"keys": {}, "files": {"secrets/team.htpasswd": "changed"}});
        assert_eq!(apply(&host, &site(BOB)).await, passwords);
        let stored = files(&host.path(FILES));
        let [_, (users, bytes)] = &stored[..] else { panic!("{stored:?}") };
        assert!(bytes.starts_with(b"bob:"));
        fs::remove_file(users).unwrap();
        assert_eq!((apply(&host, &site(BOB)).await, files(&host.path(FILES))), (passwords, stored.clone()));

        // The other commands can still edit the file.
        host.ctl("hosts ports --http-port 18081").await.ok();
        host.ctl("hosts ports --http-port 18080").await.ok();

        assert_eq!(apply(&host, &json!({})).await["keys"]["policies.team"], "removed");
        let tree = |text: &str| serde_saphyr::from_str::<Value>(text).unwrap();
        assert_eq!(tree(&host.read(CONFIG)), tree(&original));
        assert_eq!(files(&host.path("etc")).len(), before.len());

        assert_eq!(apply(&host, &json!({"keys": own_keys})).await, unchanged());
    });
}

#[test]
fn invalid_settings_name_their_key_and_change_nothing() {
    run(async {
        let host = Machine::new("applied_invalid", "first");
        host.init("").await;
        apply(&host, &site(ANN)).await;
        let before = files(&host.path("etc"));
        for (settings, key, words) in [
            (json!({"keys": {"acessLog": "stdout"}}), json!(["acessLog"]), "accessLog"),
            (
                json!({"keys": {"policies": {"a": {"allow": ["x"]}}}}),
                json!(["policies", "a", "allow"]),
                "\"x\"",
            ),
            (json!({"keys": {"name": "other"}}), json!(["name"]), "cannot be set"),
            (
                json!({"keys": {"upstreamTls": {"caFile": "tls/ca.pem"}}, "files": {"tls/ca.pem": {"file": NONSENSE}}}),
                json!(["upstreamTls"]),
                "tls/ca.pem",
            ),
        ] {
            let invalid = ask(&host, "reviewBalancer", &settings).await["difference"]["Err"].take();
            assert!(
                invalid["key"] == key && invalid["message"].as_str().unwrap().contains(words),
                "{invalid}"
            );
            Outcome::of(&mut command(&host, "applyBalancer", &settings)).await.fails(6, words);
            assert_eq!(files(&host.path("etc")), before);
        }
        let warned = Outcome::of(&mut command(&host, "reviewBalancer", &site(NONSENSE))).await.ok().err;
        assert!(
            warned.contains("warning: policies.team") && warned.contains("secrets/team.htpasswd"),
            "{warned}"
        );
    });
}

#[test]
fn killed_apply_is_completed_or_undone_by_the_next() {
    run(async {
        let host = Machine::new("applied_kills", "first");
        host.init("").await;
        let mut first = site(ANN);
        first["keys"].as_object_mut().unwrap().remove("maxHeaders");
        apply(&host, &site(BOB)).await;
        let (keys, stored) = (in_force(&host).await, files(&host.path(FILES)));
        for point in ["balancer-begin", "balancer-files", "balancer-config", "balancer-record"] {
            for is_repeated in [true, false] {
                apply(&host, &first).await;
                let first_files = files(&host.path(FILES));
                let mut killed = command(&host, "applyBalancer", &site(BOB));
                assert_eq!(Outcome::of(killed.env("FLUX_FAILPOINT", point)).await.code, -1, "{point}");
                Outcome::of(&mut host.server("balancer", "check")).await.ok();
                apply(&host, &if is_repeated { site(BOB) } else { first.clone() }).await;
                let expected = if is_repeated { (&keys, &stored) } else { (&first["keys"], &first_files) };
                assert_eq!((&in_force(&host).await, &files(&host.path(FILES))), expected, "{point}");
                assert_eq!(host.read(CONFIG).contains("maxHeaders"), is_repeated, "{point}");
            }
        }
    });
}

#[test]
fn new_and_restored_hosts_know_what_apply_may_remove() {
    run(async {
        let (first, _) = Machine::first("applied_moves", "").await;
        apply(&first, &site(ANN)).await;
        let invited = first.ctl("invite --roles balancer").await.ok();
        assert!(!invited.err.contains("copy these parts"), "{invited:?}");
        let second = Machine::new("applied_moves", "second");
        second.join(&first.invite("--roles balancer").await).await.ok();
        assert_eq!(apply(&second, &json!({})).await["keys"], json!({"policies.team": "removed"}));

        let (backup, rebuilt) = (back_up(&first).await, Machine::new("applied_moves", "rebuilt"));
        Outcome::of(&mut restore(&rebuilt, "init", &backup, &first.path(KEY))).await.ok();
        Outcome::of(&mut rebuilt.server("balancer", "check")).await.ok();
        assert_eq!(in_force(&rebuilt).await, site(ANN)["keys"]);
        assert_eq!(apply(&rebuilt, &json!({})).await["keys"]["maxHeaders"], "removed");

        first.ctl("reset --yes --force").await.ok();
        assert!(files(&first.path("etc/flux/balancer")).is_empty());
    });
}
