use expect_test::{Expect, expect};
use proptest::prelude::*;

use super::*;

/// Parses a request from a start line and header lines.
fn request(start: &str, lines: &str) -> Request {
    let lines: Vec<&str> = lines.trim().lines().map(str::trim).collect();
    let head = format!("{start}\r\n{}\r\n\r\n", lines.join("\r\n"));
    let mut request = Request::default();
    request.parse(head.as_bytes()).expect("the head is valid");
    request
}

fn response(lines: &str) -> Response {
    let lines: Vec<&str> = lines.trim().lines().map(str::trim).collect();
    let mut response = Response::default();
    let head = format!("{}\r\n\r\n", lines.join("\r\n"));
    response.parse(head.as_bytes(), &Method::GET).expect("the head is valid");
    response
}

fn text(bytes: Vec<u8>) -> String {
    let text = String::from_utf8(bytes).expect("text").replace("\r\n", "\n");
    text.trim_end().to_owned()
}

fn upstream_of(start: &str, lines: &str) -> String {
    edited(start, lines, &HeaderEdits::NONE)
}

fn edited(start: &str, lines: &str, edits: &HeaderEdits) -> String {
    let request = request(start, lines);
    let id = request_id(&request.fields).unwrap_or("fresh").to_owned();
    let parts = UpstreamRequestParts {
        client: "10.0.0.9",
        scheme: "http",
        target: request.target(),
        host_override: None,
        edits,
        base_path: "/api",
        host: "b:80",
        id: &id,
        span: None,
    };
    text(request_head(&request, &parts))
}

fn request_head(request: &Request, parts: &UpstreamRequestParts<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    start_request(&request.method, parts.full_target(), parts.sent_host(request), &mut out);
    to_upstream(request, parts, &mut out);
    out.extend_from_slice(b"\r\n");
    out
}

fn response_head(response: &Response, to: &DownstreamResponseParts<'_>) -> String {
    let mut out = Vec::new();
    write_status_line(&mut out, to.is_http11, response.status, response.reason());
    to_downstream(response, to, &mut out);
    text(out)
}

fn upstream(lines: &str, want: Expect) {
    want.assert_eq(&upstream_of("GET /x?q HTTP/1.1", lines));
}

fn downstream(lines: &str, want: Expect) {
    let response = response(lines);
    let framing = response.framing.expect("the response was parsed");
    let to = DownstreamResponseParts {
        is_http11: true,
        framing,
        keep_alive: true,
        upgrade: None,
        edits: &HeaderEdits::NONE,
        date: "now",
    };
    want.assert_eq(&response_head(&response, &to));
}

#[test]
fn request_gets_forwarding_headers() {
    upstream(
        "Host: shop.example
         Accept: */*",
        expect![[r#"
            GET /api/x?q HTTP/1.1
            host: shop.example
            Accept: */*
            x-forwarded-for: 10.0.0.9
            x-forwarded-host: shop.example
            x-forwarded-proto: http
            x-forwarded-port: 80
            x-request-id: fresh"#]],
    );
}

/// Includes underscore spellings, which CGI applications treat as the same header.
#[test]
fn header_set_by_route_has_no_duplicate() {
    let mut edits = HeaderEdits::default();
    edits.set("x-user", "ours");
    edits.set("x_group", "ours");
    edits.remove("x_old");
    let lines = "Host: a\nX-User: theirs\nX_User: theirs\nx-user_: other\nX-Group: theirs\nX_Old: theirs";
    expect![[r#"
        GET /api/ HTTP/1.1
        host: a
        x-user_: other
        x-forwarded-for: 10.0.0.9
        x-forwarded-host: a
        x-forwarded-proto: http
        x-forwarded-port: 80
        x-request-id: fresh
        x-user: ours
        x_group: ours"#]]
    .assert_eq(&edited("GET / HTTP/1.1", lines, &edits));
}

#[test]
fn client_is_appended_once_to_x_forwarded_for() {
    upstream(
        "Host: a
         X-Forwarded-For: 1.1.1.1, 2.2.2.2
         X-Forwarded-For: 3.3.3.3
         X-Forwarded-Proto: https
         X-Request-Id: from-the-edge",
        expect![[r#"
            GET /api/x?q HTTP/1.1
            host: a
            X-Forwarded-Proto: https
            x-forwarded-for: 1.1.1.1, 2.2.2.2, 3.3.3.3, 10.0.0.9
            x-forwarded-host: a
            x-forwarded-port: 80
            x-request-id: from-the-edge"#]],
    );
}

#[test]
fn hop_by_hop_headers_are_dropped() {
    upstream(
        "Host: a
         Connection: keep-alive, X-Mine, x-forwarded-for, host, content-length, cookie, close
         Connection: authorization, content-type, x-request-id, x-forwarded-proto
         X-Mine: 1
         Cookie: a=b
         Authorization: secret
         Content-Type: text/plain
         X-Forwarded-Proto: https
         Keep-Alive: timeout=5
         TE: trailers
         Trailer: x
         Proxy-Authorization: secret
         Proxy-Connection: keep-alive
         Expect: 100-continue
         Content-Length: 005
         X-Request-Id: a",
        expect![[r#"
            GET /api/x?q HTTP/1.1
            host: a
            X-Forwarded-Proto: https
            Trailer: x
            te: trailers
            expect: 100-continue
            content-length: 5
            x-forwarded-for: 10.0.0.9
            x-forwarded-host: a
            x-forwarded-port: 80
            x-request-id: a"#]],
    );
}

#[test]
fn chunked_framing_is_forwarded() {
    let text = upstream_of("GET / HTTP/1.1", "Host: a\nTransfer-Encoding: Chunked");
    assert!(text.contains("\ntransfer-encoding: chunked\n"), "{text}");
}

#[test]
fn websocket_upgrade_is_forwarded_but_h2c_is_not() {
    upstream(
        "Host: a
         Connection: Upgrade
         Upgrade: websocket
         Sec-WebSocket-Version: 13
         X-Request-Id: a",
        expect![[r#"
            GET /api/x?q HTTP/1.1
            host: a
            Sec-WebSocket-Version: 13
            x-forwarded-for: 10.0.0.9
            x-forwarded-host: a
            x-forwarded-proto: http
            x-forwarded-port: 80
            x-request-id: a
            connection: upgrade
            upgrade: websocket"#]],
    );
    upstream(
        "Host: a
         Connection: Upgrade, HTTP2-Settings
         Upgrade: h2c
         HTTP2-Settings: AAMAAABk
         X-Request-Id: a",
        expect![[r#"
            GET /api/x?q HTTP/1.1
            host: a
            x-forwarded-for: 10.0.0.9
            x-forwarded-host: a
            x-forwarded-proto: http
            x-forwarded-port: 80
            x-request-id: a"#]],
    );
}

#[test]
fn targets_get_the_base_path_and_keep_the_query() {
    let target = |start: &str| {
        let text = upstream_of(start, "Host: a");
        text.lines().take(2).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(target("GET / HTTP/1.1"), "GET /api/ HTTP/1.1 host: a");
    assert_eq!(target("GET http://right:81/a?b=c HTTP/1.1"), "GET /api/a?b=c HTTP/1.1 host: right:81");
    assert_eq!(target("GET http://right?b=c HTTP/1.1"), "GET /api/?b=c HTTP/1.1 host: right");
    assert_eq!(target("OPTIONS * HTTP/1.1"), "OPTIONS * HTTP/1.1 host: a");
    assert_eq!(target("GET //double//slash/../x HTTP/1.1"), "GET /api//double//slash/../x HTTP/1.1 host: a");
}

#[test]
fn missing_host_defaults_to_endpoint_address() {
    let text = upstream_of("GET / HTTP/1.0", "Accept: */*");
    assert!(text.contains("HTTP/1.1\nhost: b:80\n") && !text.contains("x-forwarded-host"), "{text}");
}

#[test]
fn unsafe_request_ids_are_replaced() {
    let id = |lines: &str| request_id(&request("GET / HTTP/1.1", lines).fields).map(str::to_owned);
    assert_eq!(id("Host: a\nX-Request-Id: a-1"), Some("a-1".into()));
    assert_eq!(id("Host: a\nX-Request-Id: a b"), None);
    assert_eq!(id("Host: a\nX-Request-Id:"), None);
    assert_eq!(id("Host: a\nX-Request-Id: a\nX-Request-Id: b"), None);
    assert_eq!(id(&format!("Host: a\nX-Request-Id: {}", "x".repeat(129))), None);
}

#[test]
fn response_keeps_end_to_end_headers() {
    downstream(
        "HTTP/1.1 201 Made It
         Content-Length: 2
         Connection: keep-alive, X-Secret, etag, content-length, date
         X-Secret: 1
         ETag: x
         Date: then
         Keep-Alive: timeout=5
         Set-Cookie: a=b
         Server: x",
        expect![[r#"
            HTTP/1.1 201 Made It
            Content-Length: 2
            Set-Cookie: a=b
            Server: x
            date: now"#]],
    );
    downstream(
        "HTTP/1.1 200 OK
         Content-Length: 2
         Connection: Set-Cookie
         Set-Cookie: a=b",
        expect![[r#"
            HTTP/1.1 200 OK
            Content-Length: 2
            date: now"#]],
    );
    downstream(
        "HTTP/1.1 204 No Content
         Content-Length: 2
         Date: then",
        expect![[r#"
            HTTP/1.1 204 No Content
            Date: then"#]],
    );
    downstream(
        "HTTP/1.1 200 OK
         Transfer-Encoding: chunked
         Trailer: x-sum",
        expect![[r#"
            HTTP/1.1 200 OK
            Trailer: x-sum
            date: now
            transfer-encoding: chunked"#]],
    );
}

#[test]
fn connection_header_matches_version_and_keep_alive() {
    let written = |is_http11, keep_alive| {
        let response = response("HTTP/1.1 200 OK\nContent-Length: 0\nDate: then");
        let framing = Framing::Length(0);
        let to = DownstreamResponseParts {
            is_http11,
            framing,
            keep_alive,
            upgrade: None,
            edits: &HeaderEdits::NONE,
            date: "now",
        };
        let text = response_head(&response, &to);
        (text[..8].to_owned(), text.lines().find_map(|l| l.strip_prefix("connection: ")).map(str::to_owned))
    };
    assert_eq!(written(true, true), ("HTTP/1.1".into(), None));
    assert_eq!(written(true, false), ("HTTP/1.1".into(), Some("close".into())));
    assert_eq!(written(false, true), ("HTTP/1.0".into(), Some("keep-alive".into())));
    assert_eq!(written(false, false), ("HTTP/1.0".into(), Some("close".into())));
}

#[test]
fn event_stream_is_detected_by_content_type() {
    let events = |line: &str| is_event_stream(&response(&format!("HTTP/1.1 200 OK\n{line}")).fields);
    assert!(events("Content-Type: text/event-stream"));
    assert!(events("Content-Type: Text/Event-Stream ; charset=utf-8"));
    assert!(!events("Content-Type: text/event-streams") && !events("Accept: text/event-stream"));
}

#[test]
fn sessions_are_found_among_cookies() {
    let session = |lines: &str| {
        cookie(&request("GET / HTTP/1.1", &format!("Host: a\n{lines}")).fields, "SESSIONID")
            .map(|value| String::from_utf8_lossy(value).into_owned())
    };
    assert_eq!(session("Cookie: SESSIONID=abc"), Some("abc".into()));
    assert_eq!(session("Cookie: a=b; SESSIONID=x=y; c=d"), Some("x=y".into()));
    assert_eq!(session("Cookie: a=b\nCookie: SESSIONID=q"), Some("q".into()));
    assert_eq!(session("Cookie: MYSESSIONID=abc; sessionid=abc"), None);
    assert_eq!(session("Cookie: SESSIONID=; x"), None);
    assert_eq!(session("Accept: */*"), None);
    let mut latin1 = Fields::default();
    latin1.push(b"cookie", b"name=Ren\xe9; SESSIONID=\xff");
    assert_eq!(cookie(&latin1, "SESSIONID"), Some(&b"\xff"[..]));
}

#[test]
fn local_reply_has_expected_headers() {
    let (status, more) = (http::StatusCode::SERVICE_UNAVAILABLE, b"x-more: 1\r\n");
    let mut out = Vec::new();
    let answer =
        LocalReplyParts { status, content_type: PLAIN, body: "text".into(), id: Some("a"), headers: more };
    local_reply(&answer, true, true, "now", &mut out);
    expect![[r#"
        HTTP/1.1 503 Service Unavailable
        content-type: text/plain; charset=utf-8
        content-length: 4
        date: now
        retry-after: 1
        x-request-id: a
        x-more: 1"#]]
    .assert_eq(&text(out));
    let mut out = Vec::new();
    let status = http::StatusCode::NO_CONTENT;
    let answer = LocalReplyParts { status, content_type: PLAIN, body: "".into(), id: None, headers: b"" };
    local_reply(&answer, true, true, "now", &mut out);
    assert!(!text(out).contains("content-length"), "a 204 must not have a Content-Length");
}

proptest! {
    #[test]
    fn connection_header_cannot_remove_protected_headers(
        nominated in prop::collection::vec("[a-zA-Z-]{1,12}|x-forwarded-for|host|X-Request-Id|transfer-encoding|,", 0..6),
        mine in "[a-z]{1,8}",
    ) {
        let lines = format!(
            "Host: a\nConnection: {}\nX-Forwarded-For: {mine}\nTransfer-Encoding: chunked",
            nominated.join(", ")
        );
        let text = upstream_of("POST / HTTP/1.1", &lines);
        let list = format!("\nx-forwarded-for: {mine}, 10.0.0.9\n");
        for kept in [&list, "\nhost: a\n", "\nx-request-id: fresh", "\ntransfer-encoding: chunked\n"] {
            prop_assert!(text.contains(kept), "{}", text);
        }
        prop_assert!(!text.contains("onnection:"), "{}", text);
    }

    /// The strict codec parses the upstream head as the same single request.
    #[test]
    fn upstream_head_parses_as_the_same_request(
        lines in prop::collection::vec("[A-Za-z-]{1,10}: [ -~]{0,12}", 0..6),
        length in prop::option::of(0u64..1000),
    ) {
        let framed = length.map_or(String::new(), |n| format!("\nContent-Length: {n}"));
        let head = format!("POST /p HTTP/1.1\nHost: a{framed}\n{}", lines.join("\n"));
        let head = format!("{}\r\n\r\n", head.trim_end().replace('\n', "\r\n"));
        let mut request = Request::default();
        if request.parse(head.as_bytes()).is_ok() {
            let parts = UpstreamRequestParts {
                client: "1.1.1.1",
                scheme: "http",
        target: request.target(),
                host_override: None,
                edits: &HeaderEdits::NONE,
                base_path: "",
                host: "b",
                id: "id",
                span: None,
            };
            let out = request_head(&request, &parts);
            let mut again = Request::default();
            prop_assert_eq!(again.parse(&out), Ok(()));
            let framing = if request.has_body() { request.framing } else { Framing::Length(0) };
            prop_assert_eq!(
                (again.target(), again.host(), again.framing, &again.method),
                (request.target(), request.host(), framing, &request.method)
            );
        }
    }
}
