//! Which requests may share an upstream connection, and for how long it may be idle.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::Method;
use http_body_util::BodyExt;
use serde_json::json;
use tokio::time::sleep;

use crate::balancer::{Balancer, eventually};
use crate::client::{self, Client, TestResponse};
use crate::scripted::{self, Connection, ScriptedBackend, header};
use crate::{http2, routes};

/// Authenticates its connection in two steps, as NTLM does.
async fn login_server(mut connection: Connection) {
    let (mut is_challenged, mut user) = (false, None);
    while let Some(head) = connection.request().await {
        let credentials = header(&head, "authorization").or(header(&head, "proxy-authorization"));
        match credentials.and_then(|value| value.split_once(' ')) {
            Some((_, "hello")) => is_challenged = true,
            Some((_, name)) if is_challenged => user = Some(name.to_owned()),
            _ => {}
        }
        match &user {
            Some(user) => connection.respond("200 OK", user).await,
            None => connection.respond("401 Unauthorized", "").await,
        }
    }
}

async fn send(client: &mut Client, method: Method, headers: &[(&str, &str)]) -> TestResponse {
    let body = if method == Method::POST { "body" } else { "" };
    client.send(client::request(method, "/", headers, body)).await.unwrap()
}

async fn assert_strangers_are_refused(lb: &Balancer) {
    for _ in 0..6 {
        let response = client::get(lb.http, "/").await.unwrap();
        assert_eq!((response.status, response.text()), (401, String::new()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn authenticated_connection_stays_with_its_client_and_endpoint() {
    let (registry, _first, lb) = scripted::system("", login_server).await;
    let second = ScriptedBackend::start(login_server).await;
    registry.register("t", &second.url);
    lb.wait_for_rotation(&["s", "t"]).await;
    let mut users = Vec::new();
    for (scheme, name) in [("NTLM", "one"), ("negotiate", "two")] {
        let mut user = Client::connect(lb.http).await.unwrap();
        for token in ["hello", name] {
            send(&mut user, Method::POST, &[("authorization", &format!("{scheme} {token}"))]).await;
        }
        assert_strangers_are_refused(&lb).await;
        users.push((user, name));
    }
    for (user, name) in &mut users {
        for method in [Method::GET, Method::POST, Method::GET] {
            assert_eq!(send(user, method, &[]).await.text(), *name);
        }
    }
    drop(users);
    let mut user = Client::connect(lb.http).await.unwrap();
    for credentials in ["NTLM hello", "NTLM three"].repeat(4) {
        assert_eq!(send(&mut user, Method::GET, &[("proxy-authorization", credentials)]).await.status, 401);
    }
    assert_strangers_are_refused(&lb).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn http2_client_keeps_its_authenticated_connection() {
    let (_registry, _backend, lb) = scripted::system("", login_server).await;
    let mut user = http2::connect(lb.http).await;
    for credentials in ["NTLM hello", "NTLM one"] {
        let request =
            client::request(Method::GET, "http://shop.example/", &[("authorization", credentials)], "");
        user.send_request(request).await.unwrap().into_body().collect().await.unwrap();
    }
    assert_strangers_are_refused(&lb).await;
    assert_eq!(http2::get(&mut user, "/").await.text(), "one");
}

#[tokio::test(flavor = "multi_thread")]
async fn bound_client_leaves_a_draining_endpoint() {
    let (registry, backend, lb) = scripted::system("", login_server).await;
    let mut user = Client::connect(lb.http).await.unwrap();
    send(&mut user, Method::GET, &[("authorization", "NTLM hello")]).await;
    registry.put("s", &backend.url, "DRAINING");
    lb.wait_for_rotation(&[]).await;
    assert_eq!(send(&mut user, Method::GET, &[("authorization", "NTLM one")]).await.status, 503);
}

#[tokio::test(flavor = "multi_thread")]
async fn mirror_does_not_reuse_an_authenticated_connection() {
    let config = "workers: 1\nroutes: [{ service: web, mirror: { service: shadow } }]";
    let (registry, _backends, lb) = routes::system(&["w web"], config).await;
    let numbers = Arc::new(Mutex::new(Vec::new()));
    let seen = numbers.clone();
    let shadow = ScriptedBackend::start(move |mut connection| {
        let seen = seen.clone();
        async move {
            while connection.request().await.is_some() {
                seen.lock().unwrap().push(connection.number);
                connection.respond("200 OK", "").await;
            }
        }
    })
    .await;
    registry.register_as("shadow", &shadow.url, &json!({"service": "shadow"}));
    lb.wait_for_rotation(&["shadow", "w"]).await;
    for (n, credentials) in [(1.0, "Negotiate ticket"), (2.0, "Basic a"), (3.0, "Basic b")] {
        send(&mut Client::connect(lb.http).await.unwrap(), Method::GET, &[("authorization", credentials)])
            .await;
        let series = r#"balancer_mirrored_total{result="answered"}"#;
        eventually("the copy is answered", async || lb.metric(series).await == n).await;
    }
    let numbers = numbers.lock().unwrap();
    assert!(numbers[0] != numbers[1] && numbers[1] == numbers[2], "{numbers:?}");
}

/// Responds with the status and the header line that the request names, and with the number of its connection.
async fn numbering_server(mut connection: Connection) {
    while let Some(head) = connection.request().await {
        let (status, line) =
            (header(&head, "x-status").unwrap_or("200"), header(&head, "x-line").unwrap_or("a: b"));
        let (number, has_body) =
            (connection.number, !head.starts_with("HEAD") && !["204", "304"].contains(&status));
        let body = if has_body { "ok" } else { "" };
        connection
            .send(format!(
                "HTTP/1.1 {status} X\r\n{line}\r\nx-number: {number}\r\ncontent-length: 2\r\n\r\n{body}"
            ))
            .await;
    }
}

async fn number(lb: &Balancer, method: Method, headers: &[(&str, &str)], body: &str) -> String {
    let mut client = Client::connect(lb.http).await.unwrap();
    client.send(client::request(method, "/", headers, body)).await.unwrap().header("x-number")
}

/// After these exchanges, a faulty backend would send a body late, or take the request body for the next request.
#[tokio::test(flavor = "multi_thread")]
async fn connection_in_doubt_is_not_given_to_the_next_client() {
    let (_registry, _backend, lb) = scripted::system("", numbering_server).await;
    let cases = [
        (Method::GET, "200", "a: b", "", true),
        (Method::GET, "401", "www-authenticate: Basic", "", true),
        (Method::POST, "200", "a: b", "body", true),
        (Method::POST, "503", "a: b", "body", true),
        (Method::HEAD, "200", "a: b", "", false),
        (Method::GET, "204", "a: b", "", false),
        (Method::GET, "304", "a: b", "", false),
        (Method::GET, "200", "a: b", "body", false),
        // uvicorn closes the connection just after this status.
        (Method::GET, "500", "a: b", "", false),
        (Method::POST, "413", "a: b", "body", false),
        (Method::GET, "401", "WWW-Authenticate: Basic, ntlm", "", false),
        (Method::GET, "407", "proxy-authenticate: Negotiate", "", false),
        (Method::GET, "200", "keep-alive: timeout=0", "", false),
    ];
    for (method, status, line, body, is_reused) in cases {
        let first = number(&lb, method.clone(), &[("x-status", status), ("x-line", line)], body).await;
        let next = number(&lb, Method::GET, &[], "").await;
        assert_eq!(first == next, is_reused, "{method} {status} {line:?} {body:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connection_is_reused_only_within_its_limit() {
    let large = "x".repeat(20_000);
    let cases = [
        ("", "a: b", Method::GET, "", true),
        ("", "keep-alive: timeout=20", Method::PUT, "body", true),
        ("", "keep-alive: timeout=2, max=100", Method::GET, "", false),
        ("upstreamIdleTimeout: 1s\n", "keep-alive: timeout=20", Method::GET, "", false),
        ("", "a: b", Method::POST, "body", false),
        ("", "a: b", Method::PUT, &large, false),
    ];
    let check = async |(settings, line, method, body, is_reused): (&str, &str, Method, &str, bool)| {
        let (_registry, _backend, lb) = scripted::system(settings, numbering_server).await;
        let first = number(&lb, Method::GET, &[("x-line", line)], "").await;
        sleep(Duration::from_millis(1300)).await;
        assert_eq!(
            number(&lb, method.clone(), &[], body).await == first,
            is_reused,
            "{settings} {line} {method}"
        );
    };
    futures_util::future::join_all(cases.map(|case| Box::pin(check(case)))).await;
}
