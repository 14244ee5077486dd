//! Resuming TLS sessions.

use std::{net::Ipv4Addr, sync::Arc};

use flux_tls::rustls::{ClientConfig, HandshakeKind, client::Resumption};
use nix::sys::signal::Signal;
use serde_json::json;

use super::rig::{HTTPS_PORT, LIMIT, Rig, get, trusting};
use crate::support::{eventually, run};

const SHOP: &str = "shop.example.com";

async fn resumes(client: &Arc<ClientConfig>, address: Ipv4Addr) -> bool {
    let stream = get(client, address, SHOP).await.expect("a response");
    stream.get_ref().1.handshake_kind() == Some(HandshakeKind::Resumed)
}

/// Upgrades the first balancer in place.
async fn upgrade(rig: &Rig) {
    let running = rig.cluster.running().expect("a cluster");
    let old = running.into_iter().find_map(|(name, pid)| pid.filter(|_| name == "lb-1")).expect("it runs");
    old.signal(Signal::SIGUSR2);
    eventually("the old process exits", LIMIT, async || !old.is_running()).await;
}

#[test]
fn sessions_resume_after_many_other_clients_and_after_an_upgrade() {
    run(Box::pin(async {
        let mut rig = Rig::start("tickets_own", 1, false, &[]).await;
        let (files, address) = (rig.proxy.pki.issue_for("shop", &[SHOP]), rig.balancers[0]);
        let tls = json!({"certificates": [{"cert": files.cert, "key": files.key}]});
        rig.settings =
            json!({"acme": null, "listeners": [{"address": format!("{address}:{HTTPS_PORT}"), "tls": tls}]});
        rig.configure(0, &[SHOP]);
        rig.start_balancer(0).await;
        let client = || Arc::new(trusting(rig.proxy.pki.ca(), Resumption::default()));
        let (early, other) = (client(), client());
        assert!(!resumes(&early, address).await);
        for _ in 0..900 {
            get(&other, address, SHOP).await.expect("a response");
        }
        assert!(resumes(&early, address).await);

        upgrade(&rig).await;
        assert!(resumes(&early, address).await);
    }));
}

#[test]
fn balancers_with_one_sealing_key_resume_each_others_sessions() {
    run(Box::pin(async {
        let rig = Rig::start("tickets_shared", 1, false, &[]).await;
        rig.resolve(SHOP, rig.balancers[0]).await;
        rig.start_balancers(&[SHOP]).await;
        rig.served(SHOP, &[0, 1, 2]).await;
        let client = Arc::new(trusting(rig.path("pebble/root.pem"), Resumption::default()));
        for (n, address) in rig.balancers.into_iter().enumerate() {
            assert_eq!(resumes(&client, address).await, n > 0);
        }
        // Without a cache, the new process takes over only once it has the registry's certificates.
        let cache = rig.path("lb-1/data/certificates-lb-1.json");
        eventually("the cache is removed", LIMIT, async || std::fs::remove_file(&cache).is_ok()).await;
        upgrade(&rig).await;
        assert!(!resumes(&rig.tls(), rig.balancers[0]).await);
        assert!(resumes(&client, rig.balancers[0]).await);
    }));
}
