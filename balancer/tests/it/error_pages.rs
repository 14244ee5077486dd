//! Error pages for browsers.

use serde_json::json;

use crate::balancer::eventually;
use crate::registry_routes::System;
use crate::site;
use crate::tls_backend::replace;

const BROWSER: (&str, &str) = ("accept", "text/html,application/xhtml+xml,*/*;q=0.8");

fn pages() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("errors")).unwrap();
    replace(&dir.path().join("errors/404.html"), "\u{feff}lost {{{status}}} {{requestId}} {{other}}");
    replace(&dir.path().join("errors/5xx.html"), "broken: {{title}}");
    dir
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_replace_only_the_balancers_errors_and_only_for_browsers() {
    let settings = "
errorPages: errors
policies: { nobody: { deny: 0.0.0.0/0 } }
routes:
- { match: { path: /reply }, service: web }
- { match: { path: /gone }, service: absent }
- { match: { path: /api }, service: absent, errorPages: false }
- { match: { path: /private }, service: web, policy: nobody }
- { match: { path: /fixed }, respond: { status: 404, body: own } }";
    let dir = pages();
    let file = dir.path().join("errors/503.html");
    let (_registry, _backend, lb) = site::start_in(dir, settings).await;
    let lost = site::get(&lb, "/nowhere", &[BROWSER, ("x-request-id", "<i>")]).await;
    assert_eq!((lost.status, &*lost.text()), (404, "lost {404} &#60;i&#62; {{other}}"));
    assert_eq!(
        [lost.header("content-type"), lost.header("cache-control")],
        ["text/html; charset=utf-8", "no-store"]
    );
    let body = async |path: &str, header| site::get(&lb, path, &[header, ("x-status", "503")]).await.text();
    for (path, header, expected) in [
        ("/gone", BROWSER, "broken: Service Unavailable"),
        ("/gone", ("accept", "*/*"), "No healthy backend available"),
        ("/gone", ("accept", "text/html;q=0"), "No healthy backend available"),
        ("/api", BROWSER, "No healthy backend available"),
        ("/fixed", BROWSER, "own"),
        ("/reply", BROWSER, ""),
    ] {
        assert_eq!(body(path, header).await, expected, "{path} {header:?}");
    }
    assert!(body("/private", BROWSER).await.contains("<h1>Forbidden</h1>"));
    assert_eq!(site::logged(&lb, "path", "/nowhere").await["page"], "404.html");
    assert_eq!(lb.metric("balancer_error_pages_total").await, 3.0);
    replace(&file, "new");
    eventually("the new page is used", async || body("/gone", BROWSER).await == "new").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backend_errors_are_replaced_for_the_listed_statuses() {
    let (_registry, _backend, lb) =
        site::start_in(pages(), "errorPages: { dir: errors, backendStatuses: [503] }").await;
    let get = async |status| {
        site::get(&lb, "/reply", &[BROWSER, ("x-status", status), ("x-reply-retry-after", "9")]).await
    };
    let replaced = get("503").await;
    assert_eq!(
        (replaced.status, &*replaced.text(), &*replaced.header("retry-after")),
        (503, "broken: Service Unavailable", "9")
    );
    assert_eq!(get("500").await.text(), "");
}

#[test]
fn check_shows_and_validates_the_pages() {
    let dir = pages();
    assert!(
        site::check(dir.path(), "errorPages: errors").unwrap().contains("defaults  error pages from errors")
    );
    site::assert_refused(
        dir.path(),
        &[
            ("errorPages: absent", "cannot read the directory \"absent\""),
            ("errorPages: .", "has no page"),
            ("errorPages: { backendStatuses: [200] }", "from 400 to 599"),
        ],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn routes_from_the_registry_have_the_built_in_page() {
    let s = System::start("registryRoutes: true\nroutes: [{ match: { host: file.test }, service: absent }]")
        .await;
    s.store("web", json!({"match": {"host": "shop.test"}})).await;
    s.store("web", json!({"match": {"host": "api.test"}, "errorPages": false})).await;
    s.store("web", json!({"match": {"host": "typo.test"}, "policy": "absent"})).await;
    let key = s.store("web", json!({"match": {"host": "dir.test"}, "errorPages": "."})).await;
    assert!(s.problem(&key).is_some_and(|why| why.contains("cannot name a directory")));
    for (host, status, is_page) in [
        ("shop", 503, true),
        ("typo", 503, true),
        ("other", 404, true),
        ("api", 503, false),
        ("file", 503, false),
    ] {
        let response = site::get(&s.lb, "/", &[BROWSER, ("host", &format!("{host}.test"))]).await;
        assert_eq!((response.status, response.text().contains("<h1>")), (status, is_page), "{host}");
    }
}
