//! Routes in the tags of Traefik and Fabio.

use std::collections::BTreeSet;

use serde_json::json;

use crate::backend::Backend;
use crate::balancer::eventually;
use crate::registry_routes::{System, answer};

const TAGS: &str = "tagRoutes: { formats: [traefik, fabio], hosts: ['*.test'] }\n";

fn rule(rule: &str) -> String {
    format!("traefik.http.routers.r.rule={rule}")
}

/// Returns the distinct answers to enough requests that an even split shows both of its sides.
async fn answers(s: &System, url: &str) -> Vec<String> {
    let mut all = BTreeSet::new();
    for _ in 0..40 {
        all.insert(s.get(url).await);
    }
    all.into_iter().collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn instances_that_disagree_form_a_split_with_their_own_options() {
    let mut s = System::start(TAGS).await;
    s.add("web-1", json!({"tags": [rule("Host(`a.test`)")]})).await;
    s.add("web-2", json!({"tags": [rule("Host(`a.test`) || Host(`b.test`)")]})).await;
    assert_eq!(answers(&s, "a.test/x").await, ["web-1 /x", "web-2 /x"]);
    assert_eq!(answers(&s, "b.test/x").await, ["web-2 /x"]);

    s.add("web-3", json!({"tags": ["urlprefix-b.test/ prepend=/v3"]})).await;
    s.add("web-4", json!({"tags": ["urlprefix-b.test/ perpend=/v4"]})).await;
    assert_eq!(answers(&s, "b.test/x").await, ["web-2 /x", "web-3 /v3/x"]);
    assert!(
        s.obstacle("web-4")
            .await
            .unwrap()
            .starts_with("NOT_READY: a route in its tags is rejected: the option")
    );
    assert_eq!(s.obstacle("web-3").await, None);

    let fields =
        json!({"service": "web", "status": "DRAINING", "tags": [rule("Host(`a.test`) || Host(`b.test`)")]});
    s.registry.register_as("web-2", &s.backends[1].url(), &fields);
    s.obstacle("web-2").await;
    assert_eq!(answers(&s, "b.test/x").await, ["web-3 /v3/x"]);
    for (gone, want) in [(&["web-2", "web-3"][..], "503"), (&["web-4"], "404")] {
        gone.iter().for_each(|id| s.registry.deregister(id));
        s.obstacle("web-1").await;
        assert_eq!(s.get("b.test/x").await, want);
    }
    assert_eq!(s.listed(), ["web traefik a.test/"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn traffic_shares_and_fixed_weights_apply_to_a_split() {
    let mut s = System::start(TAGS).await;
    s.add("web-1", json!({"version": "v1", "tags": ["urlprefix-a.test/", "urlprefix-b.test/"]})).await;
    s.add("web-2", json!({"version": "v2", "tags": ["urlprefix-a.test/ prepend=/v2"]})).await;
    s.add("new-1", json!({"tags": ["urlprefix-b.test/ weight=1"]})).await;
    assert_eq!(answers(&s, "b.test/").await, ["new-1 /"]);
    let revision = s.registry.deploys().set_traffic(json!({"v1": 100, "v2": 0}));
    eventually("the shares apply", async || s.registry.deploys().roster().settings_revision == revision)
        .await;
    assert_eq!(answers(&s, "a.test/").await, ["web-1 /"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn tag_cannot_take_traffic_from_a_stored_route_or_the_file() {
    let file = "registryRoutes: true\nroutes: [{ match: { host: admin.test, path: /app }, service: web }]";
    let mut s = System::start(&format!("{TAGS}{file}")).await;
    s.add("web-1", json!({"tags": ["urlprefix-shop.test/old", "urlprefix-admin.test/"]})).await;
    let rejected = [
        (rule("Host(`SHOP.test`) && PathPrefix(`/app/login`)"), "a stored route has the host shop.test"),
        ("urlprefix-a.eu.test/app/login".into(), "a stored route has the host a.eu.test"),
        ("urlprefix-Admin.Test./app/login".into(), "the balancer's file names the host admin.test"),
        ("urlprefix-/app/login".into(), "the route has no host"),
        ("urlprefix-bank.example/".into(), "not in the balancer's tagRoutes.hosts"),
        ("traefik.http.routers.x.rule=HostRegexp(`.+`)".into(), "HostRegexp is not supported"),
        (
            "traefik.http.routers.h.rule=Host(`shop.test`) && Header(`x-a`, `1`)".into(),
            "Header is not supported",
        ),
    ];
    let tags: Vec<&str> = rejected.iter().map(|(tag, _)| tag.as_str()).chain(["urlprefix-*.test/"]).collect();
    s.add("thief-1", json!({"tags": tags})).await;
    assert_eq!(s.get("shop.test/app/login").await, "thief-1 /app/login");

    let key = s.store("web", json!({"match": {"host": ["shop.test", "*.eu.test"], "path": "/app"}})).await;
    for host in ["shop.test", "SHOP.TEST.", "a.eu.test", "admin.test"] {
        assert_eq!(answer(&s.lb, &format!("{host}/app/login"), &[("x-a", "1")]).await, "web-1 /app/login");
        assert_eq!(s.get(&format!("{host}/old")).await, "404");
    }
    assert_eq!([s.get("free.test/").await, s.get("bank.example/").await], ["thief-1 /", "404"]);
    for (tag, reason) in &rejected {
        let format = if tag.starts_with("traefik") { "traefik" } else { "fabio" };
        let listed = s.listed();
        let is_rejected =
            |row: &String| row.starts_with(&format!("thief {format} {tag} ")) && row.contains(reason);
        assert!(listed.iter().any(is_rejected), "{tag}: {listed:?}");
    }
    // A service that has moved its host to a stored route or to the file stays ready.
    assert_eq!([s.obstacle("web-1").await.is_some(), s.obstacle("thief-1").await.is_some()], [false, true]);

    s.delete(&key).await;
    assert_eq!(s.get("shop.test/old").await, "web-1 /old");
}

#[tokio::test(flavor = "multi_thread")]
async fn router_with_tls_entry_points_or_a_port_is_limited_to_them() {
    let tags = "tagRoutes: { formats: traefik, hosts: '*', entryPoints: web }\ntrustedProxies: [127.0.0.0/8]";
    let mut s = System::start(tags).await;
    let router = |key: &str| format!("traefik.http.routers.r.{key}");
    s.add(
        "safe-1",
        json!({"tags": [rule("Host(`a.test`)"), router("tls=true"), router("entrypoints=x,web")]}),
    )
    .await;
    s.add("inner-1", json!({"tags": [rule("Host(`b.test`)"), router("entrypoints=internal")]})).await;
    assert_eq!([s.get("a.test/").await, s.get("b.test/").await], ["404", "404"]);
    assert_eq!(answer(&s.lb, "a.test/", &[("x-forwarded-proto", "https")]).await, "safe-1 /");

    let mut registered = crate::backend::unique_address();
    let other = Backend::at("other", registered);
    registered.set_port(1);
    let port = format!("traefik.http.services.s.loadbalancer.server.port={}", other.address.port());
    let fields = json!({"healthPath": "", "tags": [rule("PathPrefix(`/p`)"), port]});
    s.registry.register_as("moved", &format!("http://{registered}"), &fields);
    eventually("the tag's port gets requests", async || s.get("any/p").await == "other /p").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn routers_that_differ_only_in_entry_points_and_access_rules_form_no_split() {
    let keys =
        ["r.entrypoints=public", "r.middlewares=nobody", "i.rule=Host(`a.test`)", "i.entrypoints=inner"];
    let mut tags = Vec::from(keys.map(|key| format!("traefik.http.routers.{key}")));
    tags.push(rule("Host(`a.test`)"));
    for (chosen, want) in [("", "503"), (", entryPoints: public", "403"), (", entryPoints: inner", "web-1 /")]
    {
        let policies = "policies: { nobody: { allow: [192.0.2.0/24] } }";
        let mut s =
            System::start(&format!("tagRoutes: {{ formats: traefik, hosts: '*'{chosen} }}\n{policies}"))
                .await;
        s.add("web-1", json!({"tags": tags})).await;
        assert_eq!(answers(&s, "a.test/").await, [want], "{chosen}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tags_that_restrict_nobody_are_served() {
    let mut s = System::start(TAGS).await;
    let tags = json!([
        rule("Host(`a.test`)"),
        "urlprefix-b.test:9999/",
        "traefik.consulcatalog.connect=false",
        "traefik.consulcatalog.canary=true",
        "traefik.http.routers.r.priority=10",
        "traefik.http.routers.r.middlewares=h",
        "traefik.http.middlewares.h.headers.stsSeconds=60",
        "traefik.http.middlewares.h.headers.customResponseHeaders.X-Team=shop",
        "traefik.http.services.s.loadbalancer.sticky.cookie=true",
        "traefik.http.services.s.loadbalancer.healthcheck.interval=5s",
    ]);
    s.add("web-1", json!({ "tags": tags })).await;
    assert_eq!(s.obstacle("web-1").await, None);
    assert_eq!(s.get("b.test:9999/").await, "web-1 /");
    let response = crate::site::get(&s.lb, "/", &[("host", "a.test")]).await;
    assert_eq!(
        ["strict-transport-security", "x-team"].map(|name| response.header(name)),
        ["max-age=60", "shop"]
    );
    assert!(response.header("set-cookie").contains("SESSION"));
}
