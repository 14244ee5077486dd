//! Automatic certificates, with real nodes and balancers against Pebble.

mod authorities;
mod kills;
mod moves;
mod proxy;
mod renewal;
mod rig;
mod routes;
mod tickets;

use std::{collections::BTreeMap, fs, os::unix::fs::PermissionsExt as _, path::Path};

use flux::tables::Table;
use serde_json::json;
use testkit::http::{self, Client};

use self::rig::{HTTP_PORT, HTTPS_PORT, LIMIT, Rig, SEAL_KEY, get};
use crate::support::{eventually, metric_with, own_address, run};

const ALL: [usize; 3] = [0, 1, 2];

/// Publishes TXT records in Pebble's DNS server, whose address is the first argument.
const HOOK: &str = r#"#!/bin/sh
echo "$2 $3" >>"$0.log"
if [ "$2" = present ]; then call=set-txt; else call=clear-txt; fi
exec curl -fsS --noproxy '*' -d "{\"host\": \"$3\", \"value\": \"$4\"}" "http://$1:8055/$call"
"#;

#[test]
fn each_routed_name_gets_one_certificate_that_outlasts_the_registry() {
    run(Box::pin(async {
        let mut rig = Rig::start("acme_names", 1, true, &[]).await;
        let hook = rig.path("hook");
        fs::write(&hook, HOOK).expect("the directory is writable");
        fs::set_permissions(&hook, fs::Permissions::from_mode(0o755)).expect("the file is ours");
        rig.acme = json!({"hosts": ["*.example.com"], "dnsHook": [hook, rig.pebble_host]});
        let good = ["a.example.com", "b.example.com", "c.example.com"];
        for (name, address) in good.into_iter().zip(rig.balancers) {
            rig.resolve(name, address).await;
        }
        let (listener, elsewhere) = testkit::ports::listen((own_address(), HTTP_PORT).into());
        tokio::spawn(axum::serve(listener, axum::Router::new()).into_future());
        rig.resolve("moved.example.com", elsewhere.ip().to_string().parse().expect("IPv4")).await;
        let others = ["*.apps.example.com", "dead.example.com", "moved.example.com", "example.org"];
        rig.start_balancers(&[&good[..], &others].concat()).await;

        for name in good.into_iter().chain(["x.apps.example.com"]) {
            rig.served(name, &ALL).await;
        }
        let calls = fs::read_to_string(rig.path("hook.log")).expect("the hook has run");
        assert_eq!(
            calls,
            "present _acme-challenge.apps.example.com.\ncleanup _acme-challenge.apps.example.com.\n"
        );
        for address in rig.balancers {
            get(&rig.tls(), address, "stranger.example.com").await.expect_err("it has no certificate");
        }
        check_plain_listener(&rig).await;
        check_reports(&rig).await;
        check_secrets(&rig).await;
        let once = good.into_iter().chain(["*.apps.example.com"]).map(|name| (name.to_owned(), 1));
        assert_eq!(rig.proxy.counts(), BTreeMap::from_iter(once));

        let before = rig.served(good[0], &ALL).await;
        rig.pebble = None;
        for name in ["node-1", "lb-1"] {
            rig.cluster.kill(name).await.expect("the process runs");
        }
        rig.start_balancer(0).await;
        let stream = get(&rig.tls(), rig.balancers[0], good[0]).await.expect("the first handshake succeeds");
        assert_eq!(rig::certificate(&stream), before);
        rig.served("x.apps.example.com", &[0]).await;
    }));
}

async fn check_plain_listener(rig: &Rig) {
    for is_http2 in [false, true] {
        let get = async |path: &str| {
            let url = format!("http://{}:{HTTP_PORT}{path}", rig.balancers[0]);
            Client::new(is_http2).send(http::request("GET", &url, &[], "")).await
        };
        let reply = get("/cart?id=1").await;
        let location = format!("https://{}:{HTTPS_PORT}/cart?id=1", rig.balancers[0]);
        assert_eq!((reply.status, reply.header("location")), (308, &*location));
        assert_eq!(get("/.well-known/acme-challenge/unknown").await.text(), "No route for this request");
        assert_eq!(get("/.well-known/acme-challenge/../../cart").await.status, 308);
    }
}

async fn check_reports(rig: &Rig) {
    rig.listed("a.example.com", "valid", "").await;
    rig.listed(
        "dead.example.com",
        "missing",
        "dead.example.com does not resolve to a balancer: no such name",
    )
    .await;
    rig.listed("moved.example.com", "missing", "does not resolve to a balancer: another server at").await;
    rig.listed("example.org", "excluded", "acme.hosts").await;
    assert!(rig.exits(0, "certs").await.contains("NEXT ATTEMPT"));
    assert!(rig.exits(1, "doctor").await.contains("dead.example.com has no valid certificate"));
    for (state, count) in [("valid", 4.0), ("missing", 2.0)] {
        eventually(&format!("{count} names are {state}"), LIMIT, async || {
            metric_with(&rig.admin(0), "balancer_acme_certificates", state).await == Some(count)
        })
        .await;
    }
}

/// Whether `bytes` have the start of a P-256 key in PKCS#8, as DER, base64 or a list of numbers, or the sealing key.
fn has_key(bytes: &[u8]) -> bool {
    let der = b"\x02\x01\x00\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01";
    [&der[..], b"AgEAMBMGByqGSM49", b"2,1,0,48,19,6,7,42", SEAL_KEY.as_bytes()]
        .iter()
        .any(|mark| bytes.windows(mark.len()).any(|window| window == *mark))
}

fn assert_no_key_in(path: &Path) {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().for_each(|entry| assert_no_key_in(&entry.path())),
        // A node removes files as it runs.
        Err(_) => assert!(!has_key(&fs::read(path).unwrap_or_default()), "{} has a key", path.display()),
    }
}

async fn check_secrets(rig: &Rig) {
    assert!(has_key(&fs::read(rig.proxy.pki.issue_for("sample", &[]).key).expect("a key")));
    rig.exits(0, "snapshot save backup").await;
    for name in ["node-1", "node-1.log", "backup", "lb-1/data", "lb-1.log", "lb-2.log", "lb-3.log"] {
        assert!(rig.path(name).exists(), "{name}");
        assert_no_key_in(&rig.path(name));
    }
    let rows = rig.client().read_table(Table::Certificates, "").await.expect("the registry responds").rows;
    assert!(rows.len() > 8 && rows.values().flatten().all(|row| !has_key(&row.value)));
    let token = rig.cluster.security().token_file("monitoring");
    let client =
        rig.cluster.client_builder().expect("a cluster").token_file(token).build().expect("a client");
    let denied = client.read_table(Table::Certificates, "").await.expect_err("it lacks the grant");
    assert_eq!(denied.code(), flux::Code::PermissionDenied);
}

#[test]
fn certificate_from_a_file_wins_and_causes_no_order() {
    run(Box::pin(async {
        let mut rig = Rig::start("acme_file", 1, false, &[]).await;
        let (address, files) = (rig.balancers[0], rig.proxy.pki.issue_for("own", &["own.example.com"]));
        let tls = json!({"auto": true, "certificates": [{"cert": files.cert, "key": files.key}]});
        rig.settings = json!({"listeners": [
            {"address": format!("{address}:{HTTP_PORT}")},
            {"address": format!("{address}:{HTTPS_PORT}"), "tls": tls},
        ]});
        let names = ["own.example.com", "shop.example.com"];
        for name in names {
            rig.resolve(name, address).await;
        }
        rig.configure(0, &names);
        rig.start_balancer(0).await;
        rig.served(names[1], &[0]).await;
        let own = rig::trusting(rig.proxy.pki.ca(), Default::default());
        get(&own.into(), address, names[0]).await.expect("the file's certificate");
        rig.listing("one name is listed", |it| {
            it["certificates"].as_array().is_some_and(|all| all.len() == 1)
        })
        .await;
    }));
}
