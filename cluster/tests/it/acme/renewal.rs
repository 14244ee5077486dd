//! Renewal, back-off and the rotation of sealing keys.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    time::{Duration, Instant, SystemTime},
};

use flux::certificates::{ACCOUNT_PREFIX, seal_key_of};
use flux::tables::{RowWrite, Table};
use serde_json::json;

use super::proxy::NEW_ACCOUNT;
use super::rig::{LIMIT, Rig, SEAL_KEY, certificate, get, name};
use crate::support::{eventually, run};

const SHOP: &str = "shop.example.com";
const OLD: &str = "old.example.com";
const DEAD: &str = "dead.example.com";
const KEY_CHANGED: &str = "changed the key of the ACME account";
const ALL: [usize; 3] = [0, 1, 2];

/// Waits for the renewal window of `name`, and then moves its renewal into the past.
async fn make_due(rig: &Rig, name: &str) {
    let (key, mut status) = eventually("the renewal window is known", LIMIT, async || {
        let (key, status) = rig.status(name).await;
        status.certificate.as_ref()?.window_ms.map(|_| (key, status.clone()))
    })
    .await;
    let (start, end) = status.certificate.as_ref().and_then(|it| it.window_ms).expect("a window");
    assert!((start..=end).contains(&status.next_attempt_ms), "{status:?}");
    status.next_attempt_ms = 1;
    let write = vec![RowWrite::put(key, status.encode())];
    rig.client().write_rows(Table::Certificates, write).await.expect("the registry responds");
}

#[test]
fn routed_names_are_renewed_and_the_back_off_survives_restarts() {
    run(Box::pin(async {
        let binding = "c2VjcmV0LXNlY3JldC1zZWNyZXQtc2VjcmV0LXNlY3JldC0_Pg";
        let mut rig = Rig::start("acme_renewal", 1, false, &[("EXTERNAL_ACCOUNT_KEY", binding)]).await;
        fs::write(rig.path("binding.key"), format!("{}==\r\n", binding.replace('_', "/")))
            .expect("a writable file");
        rig.acme =
            json!({"precheck": false, "externalAccount": {"id": "test", "keyFile": rig.path("binding.key")}});
        rig.resolve(SHOP, rig.balancers[0]).await;
        rig.resolve(OLD, rig.balancers[1]).await;
        rig.start_balancers(&[SHOP, OLD, DEAD]).await;
        let first = rig.served(SHOP, &ALL).await;
        rig.served(OLD, &ALL).await;
        rig.listed(DEAD, "missing", "dead.example.com does not resolve to a balancer for the authority")
            .await;
        // The second failure starts a pause of five minutes, which outlasts the test.
        assert!(rig.exits(1, "certs renew dead.example.com --wait").await.contains("does not resolve"));
        let failed = rig.status(DEAD).await.1;

        for n in ALL {
            rig.cluster.stop(&name(n)).await.expect("the balancer runs");
        }
        rig.start_balancers(&[SHOP, DEAD]).await;
        rig.listed(OLD, "unused", "").await;
        make_due(&rig, OLD).await;
        make_due(&rig, SHOP).await;
        eventually("the certificate is renewed", LIMIT, async || rig.served(SHOP, &ALL).await != first).await;
        assert!(rig.proxy.state().orders[SHOP][1]["replaces"].is_string());
        assert!(rig.exits(6, "certs renew old.example.com").await.contains("no route names it"));
        rig.exits(3, "certs renew unknown.example.com").await;
        assert_eq!(rig.status(DEAD).await.1, failed);
        assert_eq!(rig.proxy.counts(), BTreeMap::from([(SHOP.into(), 2), (OLD.into(), 1), (DEAD.into(), 2)]));

        rig.resolve(DEAD, rig.balancers[2]).await;
        rig.exits(0, "certs renew Dead.Example.com. --wait").await;
        get(&rig.tls(), rig.balancers[0], DEAD)
            .await
            .expect("the certificate is served once the command ends");
    }));
}

fn write_keys(file: &Path, keys: &[&str]) {
    let fresh = file.with_extension("new");
    fs::write(&fresh, keys.join("\n")).and_then(|()| fs::rename(fresh, file)).expect("a writable file");
}

/// Replaces the key file of balancer `n`, and waits until the balancer has read it.
async fn reload_keys(rig: &Rig, n: usize, file: &Path, keys: &[&str]) {
    let reloads = || rig.log(n).matches("keys reloaded").count();
    let before = reloads();
    write_keys(file, keys);
    eventually("the keys are reloaded", LIMIT, async || reloads() > before).await;
}

/// Starts one balancer with its own key file.
async fn start_with_own_keys(rig: &mut Rig) {
    write_keys(&rig.path("own.key"), &[SEAL_KEY]);
    rig.acme = json!({"sealKeyFile": rig.path("own.key")});
    rig.resolve(SHOP, rig.balancers[0]).await;
    rig.configure(0, &[SHOP]);
    rig.start_balancer(0).await;
}

async fn stalled(rig: &Rig) {
    eventually("the request is stalled", LIMIT, async || rig.proxy.state().traps.is_empty()).await;
}

/// Gives the only balancer a different number of keys, waits until it reports them, and returns the id of the first.
async fn use_keys(rig: &Rig, keys: &[&str]) -> String {
    write_keys(&rig.path("own.key"), keys);
    let client = rig.client();
    eventually("the balancer reports the keys", LIMIT, async || {
        let reports = client.certificate_reports().await.ok()?;
        reports.first()?.seal_keys().filter(|ids| ids.len() == keys.len()).map(|ids| ids[0].to_owned())
    })
    .await
}

#[test]
fn order_that_outlasts_a_rotation_is_sealed_with_the_new_key() {
    run(Box::pin(async {
        let (mut rig, new) = (Rig::start("acme_long_order", 1, false, &[]).await, "f".repeat(32));
        rig.proxy.state().traps.insert(SHOP.into(), ("/certZ/", true));
        start_with_own_keys(&mut rig).await;
        stalled(&rig).await;
        use_keys(&rig, &[&new, SEAL_KEY]).await;
        eventually("the account has a new key", LIMIT, async || rig.log(0).contains(KEY_CHANGED)).await;
        use_keys(&rig, &[&new]).await;
        rig.proxy.release();
        rig.served(SHOP, &[0]).await;
        assert_eq!(rig.proxy.counts()[SHOP], 1);
    }));
}

#[test]
fn account_whose_creation_outlasts_a_rotation_is_sealed_with_the_new_key() {
    run(Box::pin(async {
        let (mut rig, new) = (Rig::start("acme_long_account", 1, false, &[]).await, "f".repeat(32));
        rig.proxy.state().traps.insert(String::new(), (NEW_ACCOUNT, true));
        start_with_own_keys(&mut rig).await;
        stalled(&rig).await;
        use_keys(&rig, &[&new, SEAL_KEY]).await;
        let id = use_keys(&rig, &[&new]).await;
        rig.proxy.release();
        rig.served(SHOP, &[0]).await;
        let mut accounts = rig.client().read_table(Table::Certificates, ACCOUNT_PREFIX).await.unwrap().rows;
        let account = accounts.pop_first().unwrap().1.unwrap();
        assert_eq!(seal_key_of(&String::from_utf8_lossy(&account.value)), id);
    }));
}

#[test]
fn rotation_that_is_undone_replaces_the_account_only_once() {
    run(Box::pin(async {
        let mut rig = Rig::start("acme_undone_rotation", 1, false, &[]).await;
        // Only an authority that cannot change keys gets a new account.
        rig.proxy.state().replies.insert("/rollover-account-key", (501, ""));
        start_with_own_keys(&mut rig).await;
        rig.served(SHOP, &[0]).await;
        rig.proxy.state().traps.insert(String::new(), (NEW_ACCOUNT, true));
        use_keys(&rig, &[&"f".repeat(32), SEAL_KEY]).await;
        stalled(&rig).await;
        use_keys(&rig, &[SEAL_KEY]).await;
        rig.proxy.release();
        let accounts = || rig.log(0).matches("created an ACME account").count();
        eventually("the account is replaced", LIMIT, async || accounts() > 1).await;
        rig.exits(0, "certs renew --all --wait").await;
        assert_eq!((accounts(), rig.proxy.state().deactivated.len()), (2, 1));
    }));
}

#[test]
fn account_from_a_backup_before_the_rotation_is_refused_and_replaced() {
    run(Box::pin(async {
        let (mut rig, new) = (Rig::start("acme_old_account", 1, false, &[]).await, "f".repeat(32));
        start_with_own_keys(&mut rig).await;
        rig.served(SHOP, &[0]).await;
        let mut accounts = rig.client().read_table(Table::Certificates, ACCOUNT_PREFIX).await.unwrap().rows;
        let (key, old) = accounts.pop_first().unwrap();
        use_keys(&rig, &[&new, SEAL_KEY]).await;
        eventually("the account has a new key", LIMIT, async || rig.log(0).contains(KEY_CHANGED)).await;
        let restore = vec![RowWrite::put(key, old.unwrap().value)];
        rig.client().write_rows(Table::Certificates, restore).await.unwrap();
        eventually("it is replaced", LIMIT, async || {
            rig.log(0).matches("created an ACME account").count() == 2
        })
        .await;
        rig.exits(0, "certs renew --all --wait").await;
    }));
}

#[test]
fn renewal_waits_for_a_balancer_that_lacks_the_sealing_key() {
    run(Box::pin(async {
        let mut rig = Rig::start("acme_lacking_key", 1, false, &[]).await;
        let file = rig.path("own.key");
        write_keys(&file, &[SEAL_KEY]);
        rig.resolve(SHOP, rig.balancers[0]).await;
        rig.configure(0, &[SHOP]);
        rig.start_balancer(0).await;
        rig.acme = json!({"sealKeyFile": file});
        rig.configure(1, &[SHOP]);
        rig.start_balancer(1).await;
        let first = rig.served(SHOP, &[0, 1]).await;

        write_keys(&file, &[&"f".repeat(32)]);
        rig.listed(SHOP, "failing", "which acme.sealKeyFile lacks").await;
        let output = rig.exits(4, "certs renew --all --wait --deadline 15s").await;
        assert!(output.contains("lb-2 lacks the sealing key"), "{output}");
        assert_eq!(rig.served(SHOP, &[1]).await, first);
        write_keys(&file, &[SEAL_KEY]);
        assert_ne!(rig.served(SHOP, &[0, 1]).await, first);
    }));
}

#[test]
fn sealing_key_is_rotated_without_an_order_and_a_lost_one_is_replaced() {
    run(Box::pin(async {
        let mut rig = Rig::start("acme_rotation", 1, false, &[]).await;
        let files = ALL.map(|n| rig.path(&format!("{n}.key")));
        let write = |n: usize, keys: &[&str]| write_keys(&files[n], keys);
        rig.resolve(SHOP, rig.balancers[0]).await;
        for n in ALL {
            write(n, &[SEAL_KEY]);
            rig.acme = json!({"sealKeyFile": files[n]});
            rig.configure(n, &[SHOP]);
            rig.start_balancer(n).await;
        }
        rig.served(SHOP, &ALL).await;
        let old =
            rig.listing("a key is in use", |listing| listing["seal_keys"][0].is_string()).await["seal_keys"]
                .take();

        // While one balancer lacks the new key, the others keep to the old one.
        let new = "f".repeat(32);
        for n in [0, 1] {
            reload_keys(&rig, n, &files[n], &[&new, SEAL_KEY]).await;
        }
        rig.exits(0, "certs renew --all --wait").await;
        let second = rig.served(SHOP, &ALL).await;
        assert_eq!(rig.listing("it responds", |listing| listing.is_object()).await["seal_keys"], old);

        write(2, &[&new, SEAL_KEY]);
        rig.listing("only the new key is in use", |it| {
            it["seal_keys"] != old && it["seal_keys"][1].is_null()
        })
        .await;
        let logged = |text: &str| ALL.map(|n| rig.log(n)).concat().matches(text).count();
        eventually("the account has one new key", LIMIT, async || logged(KEY_CHANGED) == 1).await;
        for n in ALL {
            write(n, &[&new]);
        }
        rig.cluster.stop("lb-1").await.expect("the balancer runs");
        fs::remove_dir_all(rig.path("lb-1/data")).expect("the balancer has a cache");
        rig.start_balancer(0).await;
        assert_eq!((rig.served(SHOP, &ALL).await, rig.proxy.counts()[SHOP]), (second, 2));
        rig.exits(0, "certs renew --all --wait").await;
        assert_eq!(logged("created an ACME account"), 1, "a CAA record may name the account");
        let third = rig.served(SHOP, &ALL).await;

        for n in ALL {
            reload_keys(&rig, n, &files[n], &[&"e".repeat(32)]).await;
        }
        rig.listed(SHOP, "failing", "which acme.sealKeyFile lacks").await;
        assert_eq!(rig.served(SHOP, &ALL).await, third);
        rig.exits(0, "certs renew --all --wait").await;
        assert_ne!(rig.served(SHOP, &ALL).await, third);
        rig.listed(SHOP, "valid", "").await;
    }));
}

#[test]
fn change_of_authority_orders_once_and_keeps_the_old_certificate_meanwhile() {
    run(Box::pin(async {
        let mut rig = Rig::start("acme_authority", 1, false, &[]).await;
        rig.resolve(SHOP, rig.balancers[0]).await;
        rig.start_balancers(&[SHOP]).await;
        let staging = rig.served(SHOP, &ALL).await;
        rig.acme = json!({"directory": format!("{}?production", rig.proxy.directory)});
        rig.proxy.state().traps.insert(SHOP.into(), ("/certZ/", true));
        for n in ALL {
            rig.cluster.stop(&name(n)).await.expect("the balancer runs");
            rig.configure(n, &[SHOP]);
            rig.start_balancer(n).await;
            if n == 0 {
                assert_eq!(rig.served(SHOP, &ALL).await, staging);
                rig.proxy.release();
                eventually("it has the new one", LIMIT, async || rig.served(SHOP, &[0]).await != staging)
                    .await;
                assert_eq!(rig.served(SHOP, &[1, 2]).await, staging);
            }
        }
        assert_ne!(rig.served(SHOP, &ALL).await, staging);
        rig.listing("the old row is hidden", |it| {
            it["certificates"].as_array().is_some_and(|all| all.len() == 1)
        })
        .await;
        assert_eq!(rig.proxy.counts()[SHOP], 2);
    }));
}

#[test]
fn balancers_share_the_order_limit_of_lets_encrypt() {
    const INTERVAL_MS: u64 = 54_000;
    run(Box::pin(async {
        // Like Let's Encrypt, Pebble then reuses authorizations and rejects some nonces.
        let env = [("PEBBLE_AUTHZREUSE", "100"), ("PEBBLE_WFE_NONCEREJECT", "5")];
        let mut rig = Rig::start("acme_budget", 1, false, &env).await;
        rig.acme = json!({"directory": format!("{}?like.api.letsencrypt.org/", rig.proxy.directory)});
        let names = Vec::from_iter((0..9).map(|n| format!("site{n}.example.com")));
        let names = Vec::from_iter(names.iter().map(String::as_str));
        for name in &names {
            rig.resolve(name, rig.balancers[0]).await;
        }
        rig.start_balancers(&names[..1]).await;
        rig.served(names[0], &ALL).await;

        // Two of the 100 tokens are left.
        let key = rig.status(names[0]).await.0.replace(&format!("name/{}", names[0]), "budget");
        let now_ms = SystemTime::UNIX_EPOCH.elapsed().expect("a clock").as_millis() as u64;
        let (client, before) = (rig.client(), now_ms + 98 * INTERVAL_MS);
        let write = vec![RowWrite::put(key.clone(), before.to_string().into_bytes())];
        client.write_rows(Table::Certificates, write).await.expect("the registry responds");
        (0..3).for_each(|n| rig.configure(n, &names));
        rig.listing("each name has a certificate or waits for the limit", |listing| {
            let entries = listing["certificates"].as_array().cloned().unwrap_or_default();
            let valid = entries.iter().filter(|it| it["state"] == "valid").count();
            let waiting =
                entries.iter().filter(|it| it["last_error"].to_string().contains("300 orders")).count();
            valid >= 3 && waiting > 0 && valid + waiting == names.len()
        })
        .await;
        eventually("each order has taken one token", LIMIT, async || {
            let row = client.read_table(Table::Certificates, &key).await.ok()?.rows.remove(&key)??;
            let after: u64 = String::from_utf8(row.value).ok()?.parse().ok()?;
            let orders = rig.proxy.counts().values().sum::<usize>() as u64 - 1;
            (after == before + orders * INTERVAL_MS).then_some(())
        })
        .await;
    }));
}

#[test]
#[ignore = "takes minutes; .ci/full.sh runs it"]
fn two_minute_certificates_renew_under_load_without_a_failed_handshake() {
    run(Box::pin(async {
        let mut rig = Rig::start("acme_short", 3, false, &[("SHORT_PROFILE_S", "120")]).await;
        rig.acme = json!({"profile": "short"});
        let names = ["a.example.com", "b.example.com", "c.example.com"];
        for (name, address) in names.into_iter().zip(rig.balancers) {
            rig.resolve(name, address).await;
        }
        rig.start_balancers(&names).await;
        for name in names {
            rig.served(name, &ALL).await;
        }
        let (tls, began) = (rig.tls(), Instant::now());
        let load = names.into_iter().flat_map(|name| rig.balancers.map(|address| (name, address)));
        let load = load.map(async |(name, address)| {
            let (mut seen, mut ticks) = (BTreeSet::new(), tokio::time::interval(Duration::from_millis(100)));
            // The first certificate expires after two minutes, and the third is due within 200 s.
            while began.elapsed() < Duration::from_secs(130) || seen.len() < 3 {
                assert!(began.elapsed() < Duration::from_secs(260), "{name} had {} certificates", seen.len());
                ticks.tick().await;
                let stream = get(&tls, address, name).await.unwrap_or_else(|error| panic!("{name}: {error}"));
                seen.insert(certificate(&stream));
            }
        });
        futures_util::future::join_all(load).await;
        assert!(rig.proxy.counts().values().all(|count| (3..=4).contains(count)), "{:?}", rig.proxy.counts());
    }));
}
