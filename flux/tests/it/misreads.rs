//! Input that must be accepted however it is spelt, or rejected instead of being misread.

use axum::Router;
use flux::{Client, Instance, WriteOptions};
use tokio::net::TcpListener;

use crate::cli::{registryctl, run};
use crate::fake::{Catalog, Node};

/// Starts a server that responds to every request with `body`.
async fn other_server(body: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("the listener is bound"));
    let app = Router::new().fallback(async move || ([("content-type", "application/json")], body));
    tokio::spawn(async move { axum::serve(listener, app).await });
    url
}

#[tokio::test]
async fn other_servers_are_not_taken_for_a_registry() {
    let check = async |body| {
        let url = other_server(body).await;
        let mut watch = Client::connect([&url]).expect("the URL is valid").watch(None);
        let status = watch.status();
        let (code, out, err) = tokio::select! {
            update = watch.next() => panic!("{body} delivered {update:?}"),
            result = run(registryctl(&["--endpoints", &url, "--timeout-s", "2", "services"])) => result,
        };
        assert!(code == 4 && out.is_empty() && err.contains("not a registry"), "{body}: {code} {out} {err}");
        assert_eq!(status.borrow().transport, flux::Transport::Auto, "{body}");
    };
    futures_util::future::join_all(
        [r#"{"ok":true}"#, r#"{"header":{},"updates":[]}"#, "[]", "<html>"].map(check),
    )
    .await;
}

#[tokio::test]
async fn addresses_that_cannot_work_are_usage_errors() {
    for (flags, flaw) in [
        (&["--host", "http://h", "--port", "9000"][..], "no scheme"),
        (&["--host", "h:80", "--port", "9000"], "no port"),
        (&["--host", "h/api", "--port", "9000"], "no path"),
        (&["--url", "http://h:99999"], "invalid port"),
        (&["--url", "http://h:0"], "invalid port"),
    ] {
        let (code, _, err) =
            run(registryctl(&[&["--endpoints", "127.0.0.1:1", "register", "a"], flags].concat())).await;
        assert!(code == 2 && err.contains(flaw), "{flags:?}: {code} {err}");
    }
}

#[tokio::test]
async fn enum_values_take_any_case_and_empty_variables_are_unset() {
    let catalog = Catalog::new("c1");
    let url = Node::start(&catalog).await.url();
    catalog.put("pay-1");
    let (code, out, err) =
        run(registryctl(&["--endpoints", &url, "status", "pay-1", "DRAINING", "-o", "JSON"])).await;
    assert!(code == 0 && out.contains(r#""status":"draining""#), "{out} {err}");

    // This command builds a client, but contacts no node.
    let mut inspect = registryctl(&["snapshot", "inspect", "no-such-file"]);
    inspect.env("REGISTRY_ENDPOINTS", "");
    assert_eq!(run(inspect).await.0, 3);
}

#[tokio::test]
async fn control_and_bidirectional_characters_are_escaped() {
    let url = Node::start(&Catalog::new("c1")).await.url();
    let instance = Instance::new("pay", "h", 1).zone("a\nb\x1b[2J\u{9b}\u{202e}é");
    Client::connect([&url]).expect("valid").put(&instance, WriteOptions::default()).await.expect("stored");
    let (_, table, _) = run(registryctl(&["--endpoints", &url, "instances"])).await;
    assert!(table.contains(r"a\nb\u{1b}[2J\u{9b}\u{202e}é") && table.lines().count() == 2, "{table}");
    let (_, json, _) = run(registryctl(&["--endpoints", &url, "instances", "-o", "json"])).await;
    assert!(!json.contains(['\u{9b}', '\u{202e}']), "{json}");
    let json: serde_json::Value = serde_json::from_str(&json).expect("the output is JSON");
    assert_eq!(json["instances"][0]["zone"], instance.zone);
}
