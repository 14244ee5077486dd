//! What ends with a token or a host.

use std::fs;

use serde_json::json;

use super::machine::{Machine, Outcome, get, text};
use crate::support::{TIMEOUT, eventually, run};

/// Creates an administrator's token, and returns the flag that uses it.
async fn admin(machine: &Machine, name: &str, flags: &str) -> String {
    let token = machine.json(&format!("token create {name} --grant admin {flags}")).await;
    format!("--token {}", text(&token["token"]))
}

#[test]
fn revoking_a_token_ends_or_names_all_that_it_has_created() {
    run(async {
        let (first, _) = Machine::first("lineage", "").await;
        let [early, late] = ["early", "late"].map(|name| Machine::new("lineage", name));
        let other = admin(&first, "other", "").await;
        let ann = admin(&first, "ann", "").await;
        let child = admin(&first, "child", &ann).await;
        let grandchild = admin(&first, "grandchild", &child).await;
        admin(&first, "hidden", &admin(&first, "link", &ann).await).await;
        first.ctl("token revoke link").await.ok();
        let own = first.invite(&format!("--uses 2 {ann}")).await;
        let (indirect, unrelated) =
            (first.json(&format!("invite {grandchild}")).await, first.invite(&other).await);
        early.join(&own).await.ok();

        let revoked = first.json("token revoke ann").await;
        late.join(&own).await.fails(6, "has been revoked");
        let remaining = json!({
            "tokens": ["child", "grandchild"],
            "invitations": [indirect["id"]],
            "hosts": ["early"],
            "untraced": ["hidden"],
        });
        assert_eq!(revoked["remaining"], remaining);
        assert!(first.ctl(&format!("token list {child}")).await.ok().out.contains("ann (revoked)"));

        first.ctl("token revoke ann --cascade").await.ok();
        first.ctl(&format!("whoami {grandchild}")).await.fails(5, "revoked");
        let namesake = admin(&first, "grandchild", "").await;
        late.join(&text(&indirect["invitation"])).await.fails(6, "has been revoked");
        late.join(&unrelated).await.ok();
        first.ctl(&format!("token revoke grandchild --cascade {namesake}")).await.ok();
        first.ctl(&format!("whoami {namesake}")).await.fails(5, "revoked");
    });
}

#[test]
fn invitation_ends_with_an_expiry_or_a_new_root_token() {
    run(async {
        let (mut first, seeded) = Machine::first("rotation", "").await;
        let brief = admin(&first, "brief", "--expires 10m").await;
        let invited = first.json(&format!("invite {brief}")).await;
        assert_eq!(invited["expires_at_ms"], first.json(&format!("whoami {brief}")).await["expires_at_ms"]);

        let later = first.invite("").await;
        first.kill().await;
        fs::write(first.path("etc/flux/registry/root.token"), "n".repeat(40)).expect("the file is writable");
        first.start_node();
        first.await_voters(1).await;
        let new = Machine::new("rotation", "new");
        for invitation in [seeded, later] {
            new.join(&invitation).await.fails(6, "no longer valid");
        }
        new.join(&text(&invited["invitation"])).await.ok();
    });
}

#[test]
fn removed_host_loses_its_invitations_and_instances() {
    run(async {
        let ((first, used), gone) = (Machine::first("removal", "").await, Machine::new("removal", "gone"));
        gone.join(&used).await.ok();
        let (made_there, fleet) =
            (gone.invite("").await, first.json("invite --uses 5 --roles services").await);
        gone.ctl("install web -- true").await.ok();
        let token = gone.read("etc/flux/services/web.token");
        for (id, host) in [("drained", gone.address.to_string()), ("named", "gone.test".to_owned())] {
            first
                .ctl(&format!("register web --id {id} --host {host} --port 1 --ttl 1h --token {token}"))
                .await
                .ok();
        }
        first.ctl("drain drained").await.ok();
        // This replaces the service's token.
        gone.ctl("install web --route web.test -- true").await.ok();
        first.ctl(&format!("register db --id db --host {} --port 2 --ttl 1h", gone.address)).await.ok();

        let removed = first.ctl("hosts remove gone").await.ok();
        for invitation in [used, made_there] {
            gone.join(&invitation).await.fails(6, "has been revoked");
        }
        assert!(removed.err.contains(&text(&fleet["id"])), "{removed:?}");
        first.ctl("instances web").await.fails(3, "no instance");
        first.ctl("get db").await.ok();

        gone.join(&text(&fleet["invitation"])).await.ok();
        first.ctl("hosts remove gone --keep-invitations").await.ok();
        gone.join(&text(&fleet["invitation"])).await.ok();
    });
}

/// Returns a host with a node and a balancer, and the only host of its service, whose token has just been revoked.
async fn site_with_a_revoked_host(test: &str) -> (Machine, Machine) {
    let (mut first, invitation) = Machine::first(test, "").await;
    first.start_balancer();
    let mut gone = Machine::new(test, "gone");
    gone.join(&invitation).await.ok();
    gone.install().await;
    gone.start_service();
    eventually("the balancer serves the route", TIMEOUT, async || get(first.address).await).await;
    let whoami = gone.json(&format!("whoami --token {}", gone.read("etc/flux/services/web.token"))).await;
    first.ctl(&format!("token revoke {}", text(&whoami["name"]))).await.ok();
    (first, gone)
}

/// Removes the host `gone`, and waits until the balancer has no instance left.
async fn remove_and_await_no_instance(first: &Machine) {
    first.ctl("hosts remove gone").await.ok();
    eventually("the removed host gets no requests", TIMEOUT, async || {
        get(first.address).await.is_err_and(|error| error.contains("503"))
    })
    .await;
}

#[test]
fn removed_host_loses_the_expired_instances_that_balancers_serve() {
    run(async {
        let (first, _gone) = site_with_a_revoked_host("removal_expired").await;
        eventually("the balancer keeps the expired instance", 2 * TIMEOUT, async || {
            first.ctl("instances").await.out.contains("expired, serving")
        })
        .await;
        get(first.address).await.expect("the expired instance serves");
        remove_and_await_no_instance(&first).await;
    });
}

/// Neither the record nor a token names the host any more, so the instance would expire and then be kept.
#[test]
fn removed_host_loses_an_instance_that_an_operator_changed_after_the_revocation() {
    run(async {
        let (first, _gone) = site_with_a_revoked_host("removal_revoked").await;
        let id = text(&first.json("instances web").await["instances"][0]["id"]);
        for command in ["maintenance", "up"] {
            first.ctl(&format!("{command} {id}")).await.ok();
        }
        eventually("the instance serves again", TIMEOUT, async || get(first.address).await).await;
        remove_and_await_no_instance(&first).await;
    });
}

#[test]
fn pasted_invitation_with_limits_admits_no_node() {
    run(async {
        let ((first, other), new) = (Machine::first("pasted", "").await, Machine::new("pasted", "new"));
        first.ctl("invite --service web --roles node,services").await.fails(2, "--roles");
        let invited = first.ctl("invite --service web").await.ok();
        let word = invited.out.split_whitespace().last().expect("an invitation");
        let join =
            async |text: String| Outcome::of(new.command(&format!("join {}", new.flags())).arg(text)).await;
        for pasted in [
            format!("```sh\n{}{}```", invited.out, invited.err),
            format!("Use \u{201c}{word}\u{201d}. Thanks"),
            format!("> {}\u{200b}\n> {}", &word[..60], &word[60..]),
            format!("_{}_", word.replace('_', "\\_")),
        ] {
            join(pasted).await.ok();
        }
        join(format!("{word} or {other}")).await.fails(2, "several invitations");
        assert_eq!(first.json("hosts").await["hosts"][1]["roles"], json!(["services"]));
        assert!(!new.path("etc/flux/registry/root.token").exists());
    });
}
