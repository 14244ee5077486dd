use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::routing::get;
use http::{StatusCode, Uri};
use tokio::io::AsyncWriteExt;
use tokio::sync::Semaphore;

use super::response::text;
use super::{api, openapi, origin, query, server};

/// Otherwise the client would hold its connection slot forever.
#[tokio::test]
async fn client_that_never_reads_is_disconnected() {
    let (mut client, stream) = tokio::io::duplex(256);
    let router = Router::new().route("/", get(async || text(StatusCode::OK, "x".repeat(4096))));
    let sending = async { client.write_all(&b"GET / HTTP/1.1\r\nhost: a\r\n\r\n".repeat(8)).await };
    let brief = Duration::from_millis(50);
    let serving =
        tokio::time::timeout(Duration::from_secs(10), server::serve_connection(stream, router, brief, brief));
    let (_, served) = tokio::join!(sending, serving);
    assert!(served.expect("the connection is closed in time").is_ok());
}

#[tokio::test]
async fn unread_body_does_not_close_the_connection() {
    let (client, stream) = tokio::io::duplex(4096);
    let long = Duration::from_secs(60);
    tokio::spawn(server::serve_connection(stream, Router::new(), long, long));
    testkit::http::assert_survives_unread_body(client, "POST /", 404).await;
}

/// With ten thousand endpoints, a scrape takes longer than a failed endpoint may stay in rotation.
#[tokio::test]
async fn slow_response_does_not_block_the_runtime() {
    let (release, released) = std::sync::mpsc::channel();
    let response = api::run_blocking(Arc::new(Semaphore::new(1)), move || {
        released.recv_timeout(Duration::from_secs(10)).expect("the runtime thread keeps running");
        text(StatusCode::OK, "done")
    });
    let (response, sent) = tokio::join!(response, async { release.send(()) });
    assert_eq!((response.status(), sent), (StatusCode::OK, Ok(())));
}

#[test]
fn explain_query_is_percent_decoded_but_not_form_decoded() {
    let parse = |uri| query::question(&Uri::from_static(uri));
    let question = parse("/?path=/a+b%3Fc%3D1&&header=accept:a+json&tried=x&tried=y").unwrap();
    assert_eq!(question.path, "/a+b?c=1");
    assert_eq!(question.fields, [("accept".to_owned(), "a+json".to_owned())]);
    assert_eq!(question.tried, ["x", "y"]);
    assert!(parse("/?path=/%ff").is_err_and(|error| error.contains("UTF-8")));
}

#[test]
fn openapi_lists_exactly_the_served_operations() {
    let document = openapi::document(api::specs(), false);
    let paths = document["paths"].as_object().expect("paths");
    let mut documented: Vec<(String, String)> = paths
        .iter()
        .flat_map(|(path, methods)| {
            methods.as_object().expect("methods").keys().map(|m| (path.clone(), m.to_uppercase()))
        })
        .collect();
    let mut served: Vec<(String, String)> =
        api::specs().iter().map(|o| (o.path.to_owned(), o.method.to_string())).collect();
    documented.sort();
    served.sort();
    assert_eq!(documented, served);
}

#[test]
fn cross_origin_requests_are_rejected() {
    let check = |headers: &[(&'static str, &'static str)]| {
        let mut map = http::HeaderMap::new();
        headers.iter().for_each(|(name, value)| {
            map.insert(*name, http::HeaderValue::from_static(value));
        });
        origin::check(&map).is_ok()
    };
    let cases: &[(bool, &[(&str, &str)])] = &[
        // Clients other than browsers.
        (true, &[("host", "10.0.0.1:8060")]),
        (true, &[("host", "lb-1.internal:8060")]),
        (true, &[]),
        // The status page.
        (true, &[("host", "127.0.0.1:8060"), ("origin", "http://127.0.0.1:8060")]),
        (true, &[("host", "[::1]:8060"), ("origin", "http://[::1]:8060"), ("sec-fetch-site", "same-origin")]),
        (
            true,
            &[("host", "localhost:8060"), ("origin", "http://localhost:8060"), ("sec-fetch-site", "none")],
        ),
        // Other sites.
        (false, &[("host", "127.0.0.1:8060"), ("origin", "http://evil.example")]),
        (false, &[("host", "127.0.0.1:8060"), ("origin", "http://127.0.0.1:9999")]),
        (false, &[("host", "127.0.0.1:8060"), ("origin", "https://127.0.0.1:8060")]),
        (false, &[("host", "127.0.0.1:8060"), ("origin", "null")]),
        (false, &[("host", "127.0.0.1:8060"), ("sec-fetch-site", "cross-site")]),
        (false, &[("host", "127.0.0.1:8060"), ("sec-fetch-site", "same-site")]),
        // DNS rebinding.
        (false, &[("host", "evil.example:8060"), ("origin", "http://evil.example:8060")]),
        (
            false,
            &[
                ("host", "localhost.evil.example"),
                ("origin", "http://localhost.evil.example"),
                ("sec-fetch-site", "same-origin"),
            ],
        ),
        (false, &[("origin", "http://")]),
    ];
    for (allowed, headers) in cases {
        assert_eq!(check(headers), *allowed, "{headers:?}");
    }
}

#[test]
fn explain_query_is_never_misread() {
    let parse = |uri| query::question(&Uri::from_static(uri));
    let question = parse("/?Host=a&PATH=/b&client=::ffff:10.0.0.1&host=a").unwrap();
    assert_eq!([question.host, question.path, question.client], ["a", "/b", "10.0.0.1"]);
    for (uri, cause) in [
        ("/?headers=a:b", "did you mean header?"),
        ("/?path=/a&path=/b", "twice"),
        ("/?client=10.0.0.1:80", "not an IP address"),
    ] {
        assert!(parse(uri).is_err_and(|error| error.contains(cause)), "{uri}");
    }
}
