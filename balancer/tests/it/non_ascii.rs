//! Bytes above 127 in request targets and header values.

use http::{HeaderValue, Method};
use http_body_util::BodyExt;

use crate::balancer::system_with;
use crate::{client, http2, scripted};

#[tokio::test(flavor = "multi_thread")]
async fn targets_are_percent_encoded_and_routed_like_their_encoded_form() {
    let routes = "routes:\n  - service: '*'\n  - { match: { path: /café }, respond: { status: 403 } }\n";
    let (_registry, _backends, lb) = system_with(1, routes).await;
    let get = async |target: &[u8]| {
        client::raw(
            lb.http,
            &[b"GET ", target, b" HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n"].concat(),
        )
        .await
    };
    assert!(get("/é?town=Zürich".as_bytes()).await.contains(r#""/%C3%A9?town=Z%C3%BCrich""#));
    assert!(get(b"/?town=Z\xfcrich").await.contains(r#""/?town=Z%FCrich""#));
    assert!(get("/café/menu".as_bytes()).await.starts_with("HTTP/1.1 403 "));
    assert!(get(b"/a/\xc0\xae\xc0\xae/b").await.starts_with("HTTP/1.1 400 "), "an overlong dot segment");
    let mut sender = http2::connect(lb.http).await;
    assert_eq!(http2::get(&mut sender, "/?town=Zürich").await.json()["target"], "/?town=Z%C3%BCrich");
    assert_eq!(http2::get(&mut sender, "/café").await.status, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn header_values_pass_unchanged_and_hide_nothing() {
    let settings = "strategy: sticky_sessions
trustedProxies: [127.0.0.1]
routes: [{ service: '*', match: { headers: { user-agent: { regex: '.*Mobile.*' } } } }]";
    let (_registry, _backend, lb) = scripted::system(settings, async |mut connection| {
        while let Some(head) = connection.request().await {
            connection.send(b"HTTP/1.1 200 OK\r\nx-name: Ren\xe9\r\n").await;
            connection.send(format!("content-length: {}\r\n\r\n{head}", head.len())).await;
        }
    })
    .await;
    let request = |url: &str| {
        let mut request = client::request(Method::GET, url, &[], "");
        let values: [(&str, &[u8]); 4] = [
            ("user-agent", b"T\xe9l\xe9 Mobile"),
            ("cookie", b"name=Ren\xe9; SESSIONID=abc"),
            ("x-forwarded-for", b"\xe9, 192.0.2.1"),
            ("x-request-id", "é-1".as_bytes()),
        ];
        for (name, value) in values {
            request.headers_mut().insert(name, HeaderValue::from_bytes(value).unwrap());
        }
        request
    };
    let http1 = client::send(lb.http, request("/")).await.unwrap();
    let sent = http2::connect(lb.http).await.send_request(request("http://shop.example/"));
    let (head, body) = sent.await.unwrap().into_parts();
    for (headers, body) in
        [(http1.headers, http1.body), (head.headers, body.collect().await.unwrap().to_bytes())]
    {
        // The backend decodes the head as Latin-1.
        let seen = String::from_utf8_lossy(&body);
        for part in [
            "Télé Mobile",
            "name=René; SESSIONID=abc",
            "x-forwarded-for: 192.0.2.1, 127.0.0.1",
            "x-request-id: Ã©-1",
        ] {
            assert!(seen.contains(part), "{part} is missing from {seen}");
        }
        assert_eq!(headers["x-name"].as_bytes(), b"Ren\xe9");
        assert!(!headers.contains_key("set-cookie"), "the session was not found: {headers:?}");
    }
}
