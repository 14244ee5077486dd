//! A restore leaves running services, protection and removals alone, unless its flags ask otherwise.

use std::os::unix::fs::PermissionsExt;

use flux::Client;
use flux::tables::{RowWrite, Table};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::ctl::{Output, ctl};
use crate::fixtures::{ROOT, Secured, fixture};
use crate::node::until;

/// A cluster of one node with authentication.
struct Site {
    node: Secured,
    dir: TempDir,
}

impl Site {
    async fn with(lines: &[&str]) -> Site {
        let dir = tempfile::tempdir().expect("a directory");
        let site = Site { node: Secured::start(&dir).await, dir };
        for line in lines {
            site.run(line).await;
        }
        site
    }

    fn url(&self) -> &str {
        &self.node.cluster.nodes[0].rest
    }

    async fn run(&self, line: &str) -> Output {
        let args: Vec<&str> = ["--token", ROOT].into_iter().chain(line.split_whitespace()).collect();
        ctl(self.url(), &args).await.expect(0, "")
    }

    async fn save(&self) -> String {
        let file = self.dir.path().join("backup").display().to_string();
        self.run(&format!("snapshot save --force {file}")).await;
        file
    }

    async fn restore(&self, file: &str, flags: &str) -> Output {
        self.run(&format!("snapshot restore {file} {flags}")).await
    }

    /// Returns the name and the detail of the cluster's records of one kind.
    async fn records(&self, kind: &str) -> Vec<String> {
        let file = self.dir.path().join("now").display().to_string();
        self.run(&format!("snapshot save --force {file}")).await;
        let all = self.run(&format!("snapshot inspect {file} -o json")).await.json();
        let records = all["records"].as_array().expect("a list").iter().filter(|it| it["kind"] == kind);
        let mut records: Vec<_> =
            records.map(|it| format!("{} {}", it["name"], it["detail"]).replace('"', "")).collect();
        records.sort();
        records
    }

    async fn ids(&self) -> Vec<Value> {
        let all = self.run("instances -o json").await.json();
        all["instances"].as_array().expect("a list").iter().map(|it| it["id"].clone()).collect()
    }
}

const V2: &str = "register web --id v2 --version v2 --url http://127.0.0.1:1 --ttl 1h";
const V3: &str = "register web --id v3 --version v3 --url http://127.0.0.1:1 --ttl 1h";

#[tokio::test]
async fn running_version_stays() {
    let (old, new) = (Site::with(&[V2, "deploy web v2"]).await, Site::with(&[V3]).await);
    let file = old.save().await;
    for recorded in [vec![], vec!["web v3"]] {
        for flags in ["--keep", "--replace --yes"] {
            new.restore(&file, flags).await.expect(0, "skipped the version of web (v2)");
            assert_eq!(new.records("version").await, recorded, "{flags}");
            assert_eq!(new.ids().await, ["v3"], "{flags}");
        }
        new.run("deploy web v3").await;
    }
    new.restore(&file, "--keep --revert versions").await.expect(0, "reverting the version of web (v2)");
    assert_eq!(new.records("version").await, ["web v2"]);
}

#[tokio::test]
async fn host_that_waits_for_its_token_keeps_its_version() {
    let follower = format!("{V2} --meta flux-follower=a");
    let old = Site::with(&[
        "service set web --route web.test",
        "deploy web v2",
        &follower,
        "token create web --grant register:web",
    ])
    .await;
    let (file, new) = (old.save().await, Site::with(&[]).await);
    let host = async {
        until("the token is back", async || new.run("token list").await.out.contains("web")).await;
        new.run(V3).await;
    };
    tokio::join!(new.restore(&file, ""), host).0.expect(0, "the service runs v3");
    assert!(new.records("version").await.is_empty());
    assert_eq!(new.ids().await, ["v3"]);
}

#[tokio::test]
async fn supervised_instances_stay_and_their_predecessors_do_not_return() {
    let register =
        |port: u16, flags: &str| format!("register web --host 127.0.0.1 --port {port} --ttl 1h {flags}");
    let run = |port, id: &str| register(port, &format!("--id {id} --meta flux-supervisor=run"));
    let old =
        Site::with(&[&run(1, "dead"), &run(2, "fixed"), &register(3, ""), &register(4, "--id manual")]).await;
    let file = old.save().await;
    for flags in ["--keep", "--replace --yes", "--replace --yes --revert versions"] {
        let new = Site::with(&[&run(5, "live"), &run(6, "fixed")]).await;
        new.restore(&file, flags).await.expect(0, "restoring the instance manual");
        assert_eq!(new.ids().await, ["fixed", "live", "manual"], "{flags}");
        assert!(new.run("get fixed").await.out.contains("127.0.0.1:6"), "{flags}");
    }
    let resumed = Site::with(&[&run(2, "fixed")]).await;
    resumed.restore(&file, "--keep").await;
    assert_eq!(resumed.ids().await, old.ids().await);
    old.run("deregister dead").await;
    old.restore(&file, "--keep").await.expect(0, "skipped the instance dead");
}

#[tokio::test]
async fn removed_policy_stays_and_needed_policies_are_named() {
    let site = Site::with(&["service set web --route a.test"]).await;
    let public = site.save().await;
    site.run("service set web --add --route a.test/admin --policy office").await;
    site.run("service set web --route none").await;
    site.restore(&public, "--replace --yes").await.expect(0, "it would bypass the policy office");
    assert!(site.records("route").await.is_empty());
    site.run("service set web --route a.test --policy sso").await;
    Site::with(&[]).await.restore(&site.save().await, "").await.expect(0, "needs sso under `policies`");
}

#[tokio::test]
async fn serving_service_is_not_stopped_or_shifted() {
    let route = "service set web --route a.test";
    let old = Site::with(&[V2, V3, route, "service stop web", "service set web --traffic v2=100"]).await;
    let file = old.save().await;
    old.run("service resume web").await;
    old.run("service set web --traffic none").await;
    for site in [&old, &Site::with(&[V2, V3, route]).await] {
        site.restore(&file, "--keep").await.expect(0, "--revert pauses").expect(0, "--revert shares");
        assert!(site.records("pause").await.is_empty() && site.records("shares").await.is_empty());
        site.restore(&file, "--keep --revert pauses,shares").await;
        assert_eq!(site.records("pause").await, ["web stopped: requests get 503"]);
        assert_eq!(site.records("shares").await, ["web v2=100"]);
    }
    let unpublished = Site::with(&[V2]).await;
    unpublished.restore(&file, "--keep").await.expect(0, "restoring the pause of web");
}

#[tokio::test]
async fn removed_route_stays_removed() {
    let (old, new) = (Site::with(&["service set web --route a.test"]).await, Site::with(&[]).await);
    let file = old.save().await;
    for site in [&old, &new] {
        site.restore(&file, "--keep").await;
        site.run("service set web --route none").await;
        site.restore(&file, "--keep").await.expect(0, "(a.test/): this cluster has removed it");
        assert!(site.records("route").await.is_empty());
    }
    new.restore(&file, "--keep --revert routes").await;
    assert_eq!(new.records("route").await, ["web a.test/"]);

    let rebuilt = Site::with(&[]).await;
    rebuilt.restore(&old.save().await, "").await;
    assert_eq!(rebuilt.records("removal").await.len(), 1);
}

#[tokio::test]
async fn replace_neither_publishes_nor_unroutes_a_service() {
    let site =
        Site::with(&["service set pay --route pay.test", "service set web --route old.test", V2]).await;
    let file = site.save().await;
    for line in [
        "service set pay --internal=true --route none",
        "service set web --replace --route new.test",
        "service stop web",
    ] {
        site.run(line).await;
    }
    site.restore(&file, "--replace --yes")
        .await
        .expect(0, "has become internal")
        .expect(0, "--revert pauses");
    assert_eq!(site.records("route").await, ["web new.test/"]);
    assert_eq!(site.records("pause").await.len(), 1);
    site.restore(&file, "--revert removed-routes --only routes").await;
    assert_eq!(site.records("route").await, ["web new.test/", "web old.test/"]);
    site.restore(&file, "--replace --yes --revert routes,pauses").await;
    assert_eq!(site.records("route").await, ["pay pay.test/", "web old.test/"]);
    assert!(site.records("pause").await.is_empty());
}

#[tokio::test]
async fn only_brings_back_deleted_keys_and_leaves_all_else() {
    let keys = ["kv put app/a 1", "kv put app/b 1", "kv put apple 1", "kv put db/a 1", "kv put db/b 1"];
    let site = Site::with(&[&keys[..], &[V2, "service set web --min-ready 1"]].concat()).await;
    let file = site.save().await;
    for line in ["kv delete app/a", "kv put app/b 22", "kv delete apple", "kv delete db/a", "kv put db/b 22"]
    {
        site.run(line).await;
    }
    site.run("service set web --min-ready 0").await;
    site.run("deregister v2").await;
    site.restore(&file, "--only keys:app/").await.expect(0, "skipped the key app/b");
    assert_eq!(site.records("key").await, ["app/a 1 bytes", "app/b 2 bytes", "db/b 2 bytes"]);
    site.restore(&file, "--only keys:app/b --only keys:appl --revert keys").await;
    assert_eq!(
        site.records("key").await,
        ["app/a 1 bytes", "app/b 1 bytes", "apple 1 bytes", "db/b 2 bytes"]
    );
    assert!(site.ids().await.is_empty() && site.records("settings").await.is_empty());
    for (only, code, message) in
        [("keys:typo/", 3, "has no keys"), ("keys:", 2, "is empty"), ("kv", 2, "one of")]
    {
        ctl(site.url(), &["--token", ROOT, "snapshot", "restore", &file, "--only", only])
            .await
            .expect(code, message);
    }
}

#[tokio::test]
async fn only_reverts_the_version_of_one_service() {
    let routes = ["service set web --route web.test", "service set api --route api.test"];
    let old = Site::with(&[routes, ["deploy web v1", "deploy api v1"]].concat()).await;
    let site = Site::with(&[routes, ["deploy web v2", "deploy api v2"]].concat()).await;
    let file = old.save().await;
    site.restore(&file, "--only versions:web --revert versions").await;
    assert_eq!(site.records("version").await, ["api v2", "web v1"]);
}

#[cfg(feature = "system-tests")]
#[tokio::test]
async fn tokens_that_do_not_fit_stop_the_restore_before_its_first_write() {
    let (old, new) = (Site::with(&["kv put colour blue"]).await, Site::with(&[]).await);
    let grants: Vec<String> = (0..32).map(|number| format!("--grant kv-read:{number:0240}/")).collect();
    for number in 0..135 {
        old.run(&format!("token create old-{number} {}", grants.join(" "))).await;
        new.run(&format!("token create new-{number} {}", grants.join(" "))).await;
    }
    ctl(new.url(), &["--token", ROOT, "snapshot", "restore", &old.save().await])
        .await
        .expect(6, "bytes of tokens");
    assert!(new.records("key").await.is_empty());
}

#[tokio::test]
async fn policies_stay() {
    let old = Site::with(&["service set web --route a.test --route a.test/admin/x --route b.test"]).await;
    let new = Site::with(&["service set web --route a.test --route a.test/admin --policy office"]).await;
    let (file, protected) = (old.save().await, new.records("route").await);
    for flags in ["--keep", "--keep --revert routes", "--replace --yes"] {
        new.restore(&file, flags).await.expect(0, "it would bypass the policy office");
        assert_eq!(new.records("route").await, protected, "{flags}");
    }
    new.restore(&file, "--replace --yes --revert policies").await;
    assert_eq!(new.records("route").await, old.records("route").await);
}

#[tokio::test]
async fn open_route_is_skipped_with_its_protected_part() {
    let (old, new) = (Site::with(&[]).await, Site::with(&["service set other --route b.test"]).await);
    let admin = json!({ "match": { "host": ["a.test", "b.test"], "path": "/admin" }, "policy": "office" });
    let routes = old.dir.path().join("routes.json");
    std::fs::write(&routes, json!([{ "match": { "host": "a.test" } }, admin]).to_string()).expect("writable");
    old.run(&format!("service set web --routes-file {}", routes.display())).await;
    new.restore(&old.save().await, "").await.expect(0, "it would bypass the policy office");
    assert_eq!(new.records("route").await, ["other b.test/"]);
}

#[tokio::test]
async fn renewed_certificate_stays() {
    let (site, key) = (Site::with(&[]).await, "certificate/a.test/1");
    let client = Client::builder([site.url()]).token(ROOT).build().expect("a client");
    client.write_rows(Table::Certificates, vec![RowWrite::put(key, "old")]).await.expect("a write");
    let file = site.save().await;
    client.write_rows(Table::Certificates, vec![RowWrite::put(key, "new")]).await.expect("a write");
    for (flags, value) in [("--replace --yes", b"new"), ("--keep --revert certificates", b"old")] {
        site.restore(&file, flags).await;
        let mut rows = client.read_table(Table::Certificates, key).await.expect("a read").rows;
        assert_eq!(rows.remove(key).flatten().expect("the row").value, value);
    }
}

#[tokio::test]
async fn dry_run_lists_every_kind_and_changes_nothing() {
    let site =
        Site::with(&["register other --id o --url http://127.0.0.1:1 --ttl 1h", "service stop other"]).await;
    let file = fixture("released_063d211/backup-4").display().to_string();
    let state = async || {
        let all = site.run(&format!("snapshot inspect {} -o json", site.save().await)).await.json();
        json!([all["instances"], all["records"]])
    };
    let before = state().await;
    let plan = site.restore(&file, "--replace --dry-run -o json").await.json();
    let has = |action: &str, kind: &str| {
        plan["records"]
            .as_array()
            .expect("a list")
            .iter()
            .any(|it| it["action"] == action && it["kind"] == kind)
    };
    let shown = site.run(&format!("snapshot inspect {file}")).await.out;
    for kind in ["settings", "token", "route", "version", "deploy", "pause", "certificate", "host"] {
        assert!(has("add", kind) && shown.contains(&format!("\n{kind} ")), "{kind}: {plan} {shown}");
    }
    assert!(has("add", "instance") && has("remove", "instance") && has("remove", "pause"), "{plan}");
    assert_eq!(state().await, before);
    let done = site.restore(&file, "--replace --yes -o json").await.json();
    assert_eq!((&done["restored"], &done["removed"]), (&plan["restored"], &plan["removed"]));
}

#[tokio::test]
async fn backup_is_private_and_unused_flags_are_named() {
    let site = Site::with(&[]).await;
    let file = site.save().await;
    assert_eq!(std::fs::metadata(&file).expect("the backup").permissions().mode() & 0o777, 0o600);
    site.restore(&file, "--keep --yes").await.expect(0, "--yes has no effect with --keep");
    site.run("snapshot save --force /dev/null").await.expect(0, "--force has no effect");
}
