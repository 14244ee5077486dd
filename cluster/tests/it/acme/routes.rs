//! Certificates for the hosts of stored routes and of tags, and the wait for them.

use std::{collections::BTreeMap, fs, time::Duration};

use flux::Instance;
use serde_json::json;

use super::rig::{LIMIT, Rig, get};
use crate::support::{eventually, own_address, rest_urls, run};

const SHOP: &str = "shop.example.com";
const TAGGED: &str = "tagged.example.com";

async fn create_token(rig: &Rig, name: &str, grants: &[&str]) {
    let nodes = Vec::from_iter(rest_urls(&rig.cluster).into_values());
    rig.cluster.security().create_token(&nodes, name, grants).await.expect("a token");
}

/// Registers an instance of `service` that responds to every request with 200.
async fn serve(rig: &Rig, service: &str, tag: &str) -> flux::Registration {
    let (listener, address) = testkit::ports::listen((own_address(), 0).into());
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(async || "hello")).into_future());
    let instance = Instance::new(service, address.ip().to_string(), address.port());
    rig.client().register(instance.tag(tag).ttl(LIMIT)).await.expect("the registry responds")
}

#[test]
fn stored_and_tag_routes_get_certificates_and_the_wait_covers_them() {
    run(Box::pin(async {
        let mut rig = Rig::start("acme_routes", 1, true, &[]).await;
        rig.acme = json!({"hosts": ["*.example.com"]});
        rig.settings = json!({
            "routes": null,
            "registryRoutes": true,
            "tagRoutes": {"formats": ["traefik"], "hosts": ["*.example.com"]},
        });
        rig.resolve(SHOP, rig.balancers[1]).await;
        rig.resolve(TAGGED, rig.balancers[2]).await;
        rig.start_balancers(&[]).await;
        let _tagged = serve(&rig, "old", &format!("traefik.http.routers.a.rule=Host(`{TAGGED}`)")).await;
        rig.served(TAGGED, &[0, 1, 2]).await;

        // The team that owns a host needs no access to the certificates.
        create_token(&rig, "team", &["operate:web", &format!("route:{SHOP}")]).await;
        rig.token = "team";
        let routes = json!([{"match": {"host": SHOP}, "respond": {"status": 200}}]);
        fs::write(rig.path("routes.json"), routes.to_string()).expect("the directory is writable");
        rig.proxy.state().traps.insert(SHOP.into(), ("/certZ/", true));
        let set = "service set web --routes-file routes.json --wait --deadline 90s";
        let mut waiting = Box::pin(rig.exits(0, set));
        let stalled =
            eventually("the order stalls", LIMIT, async || rig.proxy.state().stalled.contains(SHOP));
        tokio::select! {
            output = &mut waiting => panic!("the wait has ended without a certificate: {output}"),
            () = async { stalled.await; tokio::time::sleep(Duration::from_millis(500)).await } => {}
        }
        rig.proxy.release();
        assert!(waiting.await.contains("the certificates are served"));
        for address in rig.balancers {
            get(&rig.tls(), address, SHOP).await.expect("the first handshake succeeds");
        }

        rig.token = "root";
        let output =
            rig.exits(0, "service set other --route example.org --route *.apps.example.com --wait").await;
        assert!(output.contains("example.org gets no certificate: acme.hosts"));
        assert!(output.contains("acme.dnsHook") && !output.contains("the certificates are served"));
        let set = "service set other --replace --route dead.example.com --wait --deadline 2s";
        eventually("the wait says what to fix", LIMIT, async || {
            rig.exits(4, set).await.contains("dead.example.com does not resolve to a balancer")
        })
        .await;
        assert_eq!(rig.proxy.counts(), BTreeMap::from([(SHOP.into(), 1), (TAGGED.into(), 1)]));
        rig.exits(0, "service set other --route none --wait").await;
        rig.listed("dead.example.com", "unused", "").await;

        create_token(&rig, "keeper", &["certificates"]).await;
        rig.token = "keeper";
        assert!(rig.exits(0, "certs").await.contains("unused"));
        rig.exits(0, &format!("certs renew {SHOP} --wait")).await;
        assert!(!rig.ctl("balancers").await.status.success());
        rig.token = "root";

        create_token(&rig, "plain", &["balance"]).await;
        rig.cluster.stop("lb-3").await.expect("the balancer runs");
        fs::remove_dir_all(rig.path("lb-3/data")).expect("the balancer has a cache");
        let security = rig.cluster.security();
        let file = rig.path("lb-3.json");
        let mut config: serde_json::Value =
            serde_json::from_slice(&fs::read(&file).expect("a file")).expect("JSON");
        config["registryTokenFile"] = json!(security.token_file("plain"));
        fs::write(&file, config.to_string()).expect("the directory is writable");
        rig.start_balancer(2).await;
        rig.listed(SHOP, "failing", "lb-3: it may not read the certificates").await;
        assert!(rig.exits(6, "service set web --routes-file routes.json --wait").await.contains("lb-3"));
    }));
}
