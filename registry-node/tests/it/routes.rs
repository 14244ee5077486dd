//! Stored routes through `registryctl` and the SDK. The tests play the balancers.

use std::ops::Range;
use std::time::Duration;

use flux::tables::{Problem, ProblemKind, Table};
use flux::{Client, Code, RoutesChange, Transport};
use futures_util::future::join_all;
use serde_json::json;

use super::ctl::{Output, ctl};
use super::node::{Cluster, TEST_TIMEOUT, until};

/// Runs a command whose words are separated by spaces.
async fn run(node: &str, line: &str) -> Output {
    ctl(node, &line.split(' ').collect::<Vec<_>>()).await
}

/// Returns `SERVICE NAME` for each route.
async fn listed(node: &str) -> Vec<String> {
    let list = Client::connect([node]).expect("a client").routes(None).await.expect("a list").value;
    list.routes.iter().map(|route| format!("{} {}", route.service, route.name)).collect()
}

fn write(dir: &tempfile::TempDir, text: &str) -> String {
    let path = dir.path().join("routes.yaml");
    std::fs::write(&path, text).expect("writable");
    path.display().to_string()
}

#[tokio::test]
async fn routes_are_replaced_checked_and_removed() {
    let (cluster, dir) = (Cluster::start(1, &[]).await, tempfile::tempdir().expect("a directory"));
    let node = &cluster.nodes[0].rest;
    let set =
        run(node, "service set web --route shop.example.com --route example.com/shop --strip-prefix").await;
    assert!(set.expect(0, "no balancer is connected").out.contains("example.com/shop, shop.example.com"));
    let spelt = "service set web --route HTTPS://Shop.Example.COM./ --route example.com/shop/ --strip-prefix --dry-run";
    assert_eq!(run(node, spelt).await.expect(0, "").out, "nothing would change\n");

    let file = write(&dir, "- match: { host: shop.example.com }\n  timeot: 5s\n");
    run(node, &format!("service set web --routes-file {file}"))
        .await
        .expect(2, "routes.yaml:2:3: unknown key");
    let file = write(&dir, "- match: { host: shop.example.com }\n  service: other\n");
    run(node, &format!("service set web --routes-file {file}")).await.expect(2, "routes.yaml:");
    run(node, "service set web --route none --route a.com").await.expect(2, "alone");
    run(node, "service set web --route a.com:81")
        .await
        .expect(2, "invalid --route \"a.com:81\": a host cannot");
    let file = write(
        &dir,
        "- { match: { host: shop.example.com }, policy: office }\n- match: { host: new.example.com }\n",
    );
    let dry = run(node, &format!("service set web --routes-file {file} --dry-run")).await.expect(0, "");
    assert_eq!(
        dry.out,
        "would add new.example.com/\nwould change shop.example.com/\nwould remove example.com/shop\n"
    );
    assert_eq!(listed(node).await, ["web example.com/shop", "web shop.example.com/"]);

    run(node, &format!("service set web --routes-file {file} --min-ready 1"))
        .await
        .expect(0, "removed example.com/shop");
    let got = run(node, "service get web -o json").await.json();
    assert_eq!((&got["min_ready"], &got["routes"][1]["definition"]["policy"]), (&1.into(), &"office".into()));
    run(node, "service set web --route none").await.expect(0, "removed");
    assert_eq!(listed(node).await, [""; 0]);
}

#[tokio::test]
async fn another_services_traffic_cannot_be_taken() {
    let (cluster, dir) = (Cluster::start(1, &[]).await, tempfile::tempdir().expect("a directory"));
    let node = &cluster.nodes[0].rest;
    run(node, "service set web --route shop.example.com --route *.web.org").await.expect(0, "");
    for attempt in [
        "{ host: shop.example.com, path: /checkout }",
        "{ host: '*.example.com' }",
        "{ host: a.web.org }",
        "{ host: '*.a.web.org' }",
        "{ host: shop.example.com, path: { regex: '^/.*' } }",
        "{ host: shop.example.com, headers: { x-any: '1' } }",
        "{ host: SHOP.Example.com., path: /a }",
        "{ host: [own.example.com, shop.example.com], path: /a }",
    ] {
        let file = write(&dir, &format!("- match: {{ host: free.org }}\n- match: {attempt}\n"));
        let line = format!("service set thief --min-ready 2 --routes-file {file}");
        run(node, &line).await.expect(6, "belongs to the service web");
    }
    run(node, "service set thief --route shop.example.com --share-host")
        .await
        .expect(6, "web has a route with the same match");
    assert_eq!(listed(node).await, ["web *.web.org/", "web shop.example.com/"]);
    assert_eq!(run(node, "service get thief -o json").await.json()["min_ready"], 0);
    run(node, "run thief --port auto --route shop.example.com/a -- true")
        .await
        .expect(6, "belongs to the service web");
}

#[tokio::test]
async fn concurrent_calls_give_a_host_one_owner_and_a_service_one_set() {
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0].rest;
    let client = Client::builder([node]).transport(Transport::Rest).build().expect("a client");
    let claim = async |number| {
        client.set_routes(&format!("s{number}"), RoutesChange::replace([format!("a.com/{number}")])).await
    };
    let refused: Vec<_> = join_all((0..8).map(claim)).await.into_iter().filter_map(Result::err).collect();
    assert!(
        refused.len() == 7 && refused.iter().all(|error| error.code() == Code::Precondition),
        "{refused:?}"
    );
    let replace =
        async |number| client.set_routes("web", RoutesChange::replace([format!("{number}.org")])).await;
    assert!(join_all((0..4).map(replace)).await.iter().all(Result::is_ok));
    assert_eq!(listed(node).await.len(), 2);
}

#[tokio::test]
async fn large_change_is_checked_whole_and_listed_in_pages() {
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0].rest;
    let client = Client::connect([node]).expect("a client");
    let many = |domain: &str| RoutesChange::replace((0..600).map(|number| format!("{number}.{domain}")));
    client.set_routes("other", RoutesChange::replace(["599.b.com"])).await.expect("a change");
    assert_eq!(client.set_routes("web", many("a.com")).await.expect("a change").value.added.len(), 600);
    let before = listed(node).await;
    assert_eq!(before.len(), 601);
    assert!(client.set_routes("web", many("b.com")).await.expect_err("a host is taken").had_no_effect());
    assert_eq!(listed(node).await, before);
}

/// Each route is estimated at 1.5 MiB.
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
#[tokio::test]
async fn regexes_are_limited_for_a_service_and_for_the_cluster() {
    let cluster = Cluster::start(1, &[]).await;
    // An unoptimised node takes seconds to compile them.
    let client =
        Client::builder([&cluster.nodes[0].rest]).call_timeout(TEST_TIMEOUT).build().expect("a client");
    let routes = |service: &str, numbers: Range<u32>| {
        let route = |number| {
            let paths =
                Vec::from_iter((0..8).map(|at| json!({ "regex": format!("/{number}/{at}/[^/]{{1000}}") })));
            json!({ "match": { "host": format!("{service}.test"), "path": paths } }).to_string()
        };
        Vec::from_iter(numbers.map(route))
    };
    let set = async |service: &str, numbers| {
        client.set_routes(service, RoutesChange::replace(routes(service, numbers))).await
    };
    let assert_refused = |error: flux::Error, limit: &str| {
        assert!(error.had_no_effect() && error.to_string().contains(limit), "{error}");
    };
    assert_refused(set("a", 0..1000).await.expect_err("too many"), "one service is 32 MiB");
    for service in ["a", "b", "c", "d"] {
        set(service, 0..20).await.expect("within both limits");
    }
    let added = client.set_routes("a", RoutesChange::add_missing(routes("a", 20..22))).await;
    assert_refused(added.expect_err("too many together"), "one service is 32 MiB");
    assert_refused(set("e", 0..5).await.expect_err("too many"), "all stored routes is 128 MiB");
    client.set_routes("e", RoutesChange::replace(["e.test"])).await.expect("a route without a regex");
    set("a", 15..25).await.expect("fewer than before");
    set("e", 0..5).await.expect("there is room again");
}

#[tokio::test]
async fn wait_and_listing_follow_the_balancers_reports() {
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0].rest;
    let client = Client::connect([node]).expect("a client");
    let [on, _off] = ["on", "off"].map(|name| client.participate(name, None));
    on.report(|report| {
        report.follow_table(Table::Routes);
        report.set_listeners([("http", 80), ("https", 8443)]);
        report.add_notice(flux_records::Notice::Route {
            service: "web".to_owned(),
            source: "fabio".to_owned(),
            name: "urlprefix-/ x=1".to_owned(),
            rejection: Some("unknown option".to_owned()),
        });
    });
    let until_listed =
        async |text: &str| until(text, async || run(node, "routes web").await.out.contains(text)).await;
    until_listed("failed at on: unknown option").await;
    run(node, "service set web --route a.com/shop --wait --deadline 100ms")
        .await
        .expect(4, "serves revision 0");
    until_listed("pending at on; off at off: registryRoutes is off").await;

    let update = client.read_table(Table::Routes, "").await.expect("a read");
    on.report(|report| report.set_table_position(&update.position));
    run(node, "service set web --route a.com/shop --wait").await.expect(0, "confirmed by 1 balancer");
    assert_eq!(run(node, "routes -o json").await.json()["routes"][0]["urls"][0], "https://a.com:8443/shop");

    let problem = Problem { kind: ProblemKind::Failed, reason: "unknown policy".to_owned() };
    on.report(|report| {
        report.set_problem(Table::Routes, update.rows.keys().next().expect("a route"), Some(problem))
    });
    until_listed("failed at on: unknown policy").await;
    let doctor = run(node, "doctor").await.expect(1, "");
    assert!(doctor.out.contains("web: the route a.com/shop has failed at on: unknown policy"), "{doctor:?}");
    run(node, "service set web --route a.com/shop --wait").await.expect(6, "failed at on (unknown policy)");
    let waited = client.wait_for_routes("web", update.position.revision, Duration::ZERO).await;
    assert_eq!(waited.expect_err("the route has failed").code(), Code::Precondition);
}

#[tokio::test]
async fn run_adds_only_missing_routes() {
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0].rest;
    run(node, "service set web --route a.com/x --route b.com/x --policy office").await.expect(0, "");
    let added = run(node, "run web --port auto --route a.com/x --route c.com/y -- true").await;
    assert!(added.err.contains("added the route c.com/y\n"), "{added:?}");
    assert_eq!(listed(node).await, ["web a.com/x", "web b.com/x", "web c.com/y"]);
    assert_eq!(run(node, "routes -o json").await.json()["routes"][0]["definition"]["policy"], "office");
    run(node, "run web --port auto --route c.com/y --policy office -- true")
        .await
        .expect(6, "without a policy");
    let other = run(node, "run web --port auto --route a.com/x --policy sso -- true").await;
    assert!(other.err.contains("a.com/x keeps its stored options (web, policy office)"), "{other:?}");
    let buffered = run(node, "run web --port auto --route c.com/y --buffer-requests -- true").await;
    assert!(buffered.err.contains("c.com/y keeps its stored options (web)"), "{buffered:?}");
}

#[tokio::test]
async fn restore_keeps_the_routes_and_the_owners_of_their_hosts() {
    let dir = tempfile::tempdir().expect("a directory");
    let (source, target) = (Cluster::start(1, &[]).await, Cluster::start(1, &[]).await);
    let (from, to, file) = (&source.nodes[0].rest, &target.nodes[0].rest, dir.path().join("backup"));
    run(from, "service set web --route a.com --route b.com").await.expect(0, "");
    run(from, "service set api --route a.com/api --share-host").await.expect(0, "");
    run(from, &format!("snapshot save {}", file.display())).await.expect(0, "");

    run(to, "service set live --route b.com/live").await.expect(0, "");
    let restore = async |flags: &str| run(to, &format!("snapshot restore {flags} {}", file.display())).await;
    let kept = restore("--keep -o json").await.expect(0, "the host b.com belongs to the service live");
    assert_eq!(kept.json()["kinds"]["route"], json!({"restored": 2, "kept": 0, "removed": 0, "skipped": 1}));
    assert_eq!(listed(to).await, ["api a.com/api", "live b.com/live", "web a.com/"]);
    let replaced = restore("--replace --yes -o json").await.expect(0, "");
    assert_eq!(
        replaced.json()["kinds"]["route"],
        json!({"restored": 1, "kept": 2, "removed": 1, "skipped": 0})
    );
    assert_eq!(listed(to).await, listed(from).await);
    run(to, "service set api --replace --route a.com/checkout").await.expect(6, "belongs to the service web");
    run(to, "service set web --replace --route a.com/new").await.expect(0, "added");
}

#[tokio::test]
async fn policy_is_lifted_only_on_request() {
    let (cluster, dir) = (Cluster::start(1, &[]).await, tempfile::tempdir().expect("a directory"));
    let node = &cluster.nodes[0].rest;
    let set = async |flags: &str| run(node, &format!("service set web {flags}")).await;
    let file = write(&dir, "- { match: { path: /admin/* }, policy: office }");
    set(&format!("--routes-file {file}")).await.expect(2, "write path: /admin,");
    set(&format!("--routes-file {file} --policy office")).await.expect(2, "cannot be used with '--policy");
    set("--route none --policy office").await.expect(2, "without --policy");
    set("--route a.com --policy office --strip-prefix").await.expect(0, "--strip-prefix has no effect");
    for flags in ["--route a.com --route b.com", "--route b.com --dry-run", "--route *.com --min-ready 1"] {
        set(&format!("--replace {flags}")).await.expect(6, "without the policy office");
    }
    let added = run(node, "run web --port auto --route a.com/x --route b.com -- true").await;
    assert!(
        added.err.contains("a.com/x is not added") && added.err.contains("b.com/ is not added"),
        "{added:?}"
    );
    assert_eq!(listed(node).await, ["web a.com/"]);
    set("--add --route b.com --allow-public").await.expect(0, "added b.com/");
    let file = write(&dir, &run(node, "routes web -o json").await.out);
    assert_eq!(set(&format!("--routes-file {file} --dry-run")).await.out, "nothing would change\n");
    set("--replace --route a.com --allow-public")
        .await
        .expect(0, "the policy office no longer applies to a.com/");
}

#[tokio::test]
async fn restart_does_not_undo_a_removal() {
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0].rest;
    let client = Client::connect([node]).expect("a client");
    let change = async |change| client.set_routes("web", change).await.expect("a change").value;
    change(RoutesChange::replace([r#"{"match": {"host": ["a.com", "b.com"]}}"#])).await;
    let as_install = RoutesChange::add_missing(["a.com"]).add_removed();
    for (flags, added) in
        [("--route none", 1), ("--replace --route staff.com --policy office", 0), ("--route none", 0)]
    {
        run(node, &format!("service set web {flags}")).await.expect(0, "removed");
        let restart = run(node, "run web --port auto --route A.com. -- true").await;
        assert!(restart.err.contains("a.com/ is not added, because it was removed"), "{restart:?}");
        assert_eq!(change(as_install.clone()).await.added.len(), added);
    }
    change(as_install.allow_public()).await;
    // A removed route does return if its requests would be public without it.
    for _ in 0..2 {
        run(node, "run web --port auto --route a.com/admin --policy office -- true").await;
        assert_eq!(change(RoutesChange::replace(["a.com"]).allow_public()).await.removed, ["a.com/admin"]);
    }
}

#[tokio::test]
async fn add_keeps_the_options_that_it_does_not_name() {
    let cluster = Cluster::start(1, &[]).await;
    let (node, dir) = (&cluster.nodes[0].rest, tempfile::tempdir().unwrap());
    let set = async |flags: &str| run(node, &format!("service set web {flags}")).await;
    let file = |keys: &str| {
        format!("--routes-file {}", write(&dir, &format!("- {{match: {{host: a.com, path: /api}}, {keys}}}")))
    };
    let strip = "rewrite: {stripPrefix: true}";
    let split = "split: [{version: v1, weight: 1}, {version: v2, weight: 3}]";
    for (before, flags, after) in [
        (strip, "--buffer-requests", format!("{strip}, bufferRequests: true").as_str()),
        (split, "--strip-prefix", &format!("{split}, {strip}")),
        ("timeouts: {total: 9m}", "--route-timeout 2m", "timeouts: {total: 9m, response: 2m}"),
        ("rewrite: {replacePrefix: /v2}", "--strip-prefix", strip),
        ("respond: {status: 404}", "", "respond: {status: 404}"),
        ("policy: office, maxBodyBytes: 1KiB", "--allow-public", "maxBodyBytes: 1KiB"),
    ] {
        set(&file(before)).await.expect(0, "");
        set(format!("--add --route a.com/api {flags}").trim_end()).await.expect(0, "");
        assert_eq!(
            set(&format!("{} --dry-run", file(after))).await.out,
            "nothing would change\n",
            "{before}"
        );
    }
    for (before, given, after) in [
        (
            "bufferRequests: true, maxBodyBytes: 1KiB",
            "bufferRequests: false",
            "bufferRequests: false, maxBodyBytes: 1KiB",
        ),
        (split, "version: v2", "version: v2"),
        ("version: v2", split, split),
        (strip, "respond: {status: 410}", "respond: {status: 410}"),
    ] {
        set(&file(before)).await.expect(0, "");
        set(&format!("--add {}", file(given))).await.expect(0, "");
        assert_eq!(
            set(&format!("{} --dry-run", file(after))).await.out,
            "nothing would change\n",
            "{before}"
        );
    }

    set(&file("maxBodyBytes: 1KiB, requestHeaders: {set: {x-key: secret}}")).await.expect(0, "");
    let options = "maxBodyBytes: 1KiB, requestHeaders.set.x-key\n";
    set("--add --route a.com/api").await.expect(0, &format!("a.com/api keeps {options}"));
    set("--route a.com/api --dry-run").await.expect(0, &format!("a.com/api would lose {options}"));
    set("--route a.com/api").await.expect(0, &format!("a.com/api has lost {options}"));
    set(&file("name: api, maxBodyBytes: 1KiB")).await.expect(0, "");
    set("--replace --route b.com").await.expect(0, "api has lost maxBodyBytes: 1KiB\n");
}

#[tokio::test]
async fn internal_service_becomes_public_only_on_purpose() {
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0].rest;
    for (line, code) in [
        ("service set pay --internal --route pay.internal", 6),
        ("run pay --host 127.0.0.1 --port auto --internal --route pay -- false", 6),
        ("service set pay --internal", 0),
        ("service set pay --route pay.example.com", 6),
        ("service set pay --route pay.example.com --dry-run", 6),
        ("service set pay --route pay.internal --policy office", 0),
        ("service set pay --add --route hooks.example.com --allow-public", 0),
        ("service set pay --add --route hooks.example.com --route-timeout 1m", 0),
        ("service set pay --internal", 0),
        ("service set shop --route shop.example.com", 0),
        ("service set shop --internal", 6),
        ("service set shop --internal --allow-public", 0),
        ("service set old --route old.example.com", 0),
        ("service set old --internal --route none", 0),
        ("service set web --internal --route web.example.com", 0),
    ] {
        run(node, line).await.expect(code, if code == 6 { "the public would reach it" } else { "" });
    }
    let routes =
        ["pay hooks.example.com/", "pay pay.internal/", "shop shop.example.com/", "web web.example.com/"];
    let mut stored = listed(node).await;
    stored.sort();
    assert_eq!(stored, routes);
}

#[tokio::test]
async fn service_with_only_a_tcp_port_can_be_stopped() {
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0].rest;
    run(node, "service set db --internal --tcp-port 5432").await.expect(0, "");
    run(node, "service stop db --allow 10.0.0.0/8").await.expect(0, "");
    run(node, "service stop db --message soon").await.expect(0, r#"which had --allow ["10.0.0.0/8"]"#);
    run(node, "service pause db").await.expect(0, "the pause replaces the stop of db");
    run(node, "service stop other").await.expect(3, "has no instances");
}

#[tokio::test]
async fn add_keeps_the_other_routes_and_their_policies() {
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0].rest;
    let set = async |flags: &str| run(node, &format!("service set web {flags}")).await;
    set("--route a.com").await.expect(0, "");
    set("--route a.com/admin --policy office").await.expect(6, "give --add to keep them");
    set("--replace --route a.com/admin --policy office").await.expect(0, "removed a.com/");
    set("--add --route a.com").await.expect(0, "added a.com/");
    set("--replace --route a.com --route b.com").await.expect(6, "--add");
    for flags in ["--route a.com/x --route b.com", "--route a.com/x --strip-prefix"] {
        set(&format!("--add {flags}")).await.expect(6, "--allow-public");
    }
    set("--add --route a.com/admin").await.expect(0, "a.com/admin keeps policy: office");
    set("--add --route none").await.expect(2, "without --add");
    set("--add --route a.com/admin --policy sso").await.expect(0, "changed a.com/admin");
    assert_eq!(listed(node).await, ["web a.com/", "web a.com/admin"]);
    set("--add --route b.com/admin --policy sso").await.expect(0, "");
    let add = async |path| set(&format!("--add --route b.com/{path}")).await.expect(0, "added");
    join_all(["", "x", "y", "z"].map(add)).await;
    assert_eq!(listed(node).await.len(), 7);
}

#[tokio::test]
async fn removed_policy_is_remembered_until_it_is_lifted() {
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0].rest;
    let set = async |flags: &str| run(node, &format!("service set web {flags}")).await;
    for (protected, public) in [("a.com/admin", "a.com"), ("a.com/admin --strip-prefix", "b.com/x")] {
        set(&format!("--replace --route {protected} --policy office")).await.expect(0, "");
        set("--route none").await.expect(0, "");
        for flag in ["--route", "--add --route"] {
            set(&format!("{flag} {public}")).await.expect(6, "a.com/admin, which had the policy office");
        }
        let started = run(node, "run web --port auto --route c.com -- true").await;
        assert!(started.err.contains("c.com/ is not added"), "{started:?}");
        for flags in ["a.com --allow-public", "none", "a.com --route b.com"] {
            set(&format!("--route {flags}")).await.expect(0, "");
        }
    }
}

#[tokio::test]
async fn usual_values_are_accepted_or_get_their_remedy() {
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0].rest;
    run(node, "service set web --route Bücher.test").await.expect(0, "added xn--bcher-kva.test/");
    run(node, "service stop web --message back\r\nsoon").await.expect(0, "");
    assert_eq!(run(node, "service get web -o json").await.json()["pause"]["message"], "back\nsoon");
    run(node, "deploy web 1.2.3+build.5").await.expect(2, "write 1.2.3_build.5");
}
