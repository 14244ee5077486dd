//! Codec tests: a corpus of messages, and property tests on arbitrary input.

use proptest::prelude::*;

use super::*;

mod corpus;
mod hostile;

use crate::differential::{HEAD_BYTES_MAX, Received, summarize, summarize_reads};

#[test]
fn chunk_headers_are_hexadecimal() {
    let text = |len| String::from_utf8(chunk_header(len, &mut [0; 18]).to_vec()).expect("digits");
    assert_eq!([0, 9, 10, 255, 65_536].map(text), ["0\r\n", "9\r\n", "a\r\n", "ff\r\n", "10000\r\n"]);
    assert_eq!(text(usize::MAX), "ffffffffffffffff\r\n");
}

#[test]
fn tiny_chunks_take_several_calls() {
    let mut body = BodyDecoder::new(Framing::Chunked);
    let input = b"1\r\nx\r\n".repeat(40);
    let (mut pieces, mut rest, mut turns, mut data) = (BodyRanges::default(), &input[..], 0, 0);
    while !rest.is_empty() {
        pieces.clear();
        rest = &rest[body.decode(rest, &mut pieces).expect("the body is well-formed")..];
        turns += 1;
        data += pieces.len();
    }
    assert_eq!((turns, data), (3, 40));
}

#[test]
fn extensions_are_bounded() {
    let mut body = BodyDecoder::new(Framing::Chunked);
    let input = b"1;a=b\r\nx\r\n".repeat(2000);
    let (mut pieces, mut rest) = (BodyRanges::default(), &input[..]);
    let refused = loop {
        pieces.clear();
        match body.decode(rest, &mut pieces) {
            Ok(n) => rest = &rest[n..],
            Err(why) => break why,
        }
    };
    assert_eq!(refused, Malformed::ChunkExtension);
}

#[test]
fn non_ascii_bytes_are_accepted_only_in_the_target_of_a_request_line() {
    let cases: [(&[u8], &str); 7] = [
        (b"GET /\xfc?a=\x85\xa0 HTTP/1.1", r#"GET /%FC?a=%85%A0 @a """#),
        (b"GET http://b/\xfc HTTP/1.1", r#"GET /%FC @b """#),
        (b"G\xfcT /\xfc HTTP/1.1", "400 invalid start line"),
        (b"GET\xa0/ HTTP/1.1", "400 invalid start line"),
        (b"GET /\xa0HTTP/1.1", "400 invalid start line"),
        (b"GET /\xfc\x01 HTTP/1.1", "400 invalid start line"),
        (b"GET /\xfc HTTP/1.1\r\nContent-Length: 1\r\nContent-Length: 1", "400 invalid Content-Length"),
    ];
    for (start, expected) in cases {
        assert_eq!(
            summarize(&[start, b"\r\nHost: a\r\n\r\n"].concat()),
            expected,
            "{}",
            start.escape_ascii()
        );
    }
}

fn response(head: &[u8]) -> Response {
    let mut response = Response::default();
    response.parse(&[head, b"\r\n\r\n"].concat(), &http::Method::GET).expect("the head is valid");
    response
}

#[test]
fn reason_phrase_keeps_non_ascii_bytes() {
    assert_eq!(response(b"HTTP/1.1 404 Non trouv\xe9").reason(), b"Non trouv\xe9");
    assert_eq!(response(b"HTTP/1.1 404\r\nX: abc").reason(), b"");
}

#[test]
fn field_limit_can_be_raised_and_lowered() {
    for limit in [16, FIELDS_MAX, 500] {
        for (count, expected) in [(limit, Ok(())), (limit + 1, Err(Malformed::TooMany))] {
            let fields = format!("Host: a\r\n{}\r\n", "X: y\r\n".repeat(count - 1));
            let (mut request, mut response) = (Request::default(), Response::default());
            request.fields.set_limit(limit);
            response.fields.set_limit(limit);
            assert_eq!(request.parse(format!("GET / HTTP/1.1\r\n{fields}").as_bytes()), expected);
            let head = format!("HTTP/1.1 200 OK\r\n{fields}");
            assert_eq!(response.parse(head.as_bytes(), &http::Method::GET), expected);
        }
    }
}

#[test]
fn keep_alive_timeout_is_read_in_every_spelling() {
    let cases = [
        ("timeout=5", Some(5)),
        ("max=100, Timeout = 15", Some(15)),
        ("timeout=\"2\"; max=3", Some(2)),
        ("max=1\r\nKeep-Alive: timeout=1.5", Some(1)),
        ("timeout=0", Some(0)),
        ("timeout=99999999999999999999999", Some(u64::MAX)),
        ("timeout=-1", None),
        ("timeout", None),
        ("max=5", None),
    ];
    for (value, seconds) in cases {
        let parsed = response(format!("HTTP/1.1 200 OK\r\nKeep-Alive: {value}").as_bytes());
        assert_eq!(parsed.idle_timeout.map(|timeout| timeout.as_secs()), seconds, "{value}");
    }
}

#[test]
fn schemes_that_authenticate_a_connection_are_recognised() {
    let mut request = Request::default();
    for (value, expected) in
        [("NTLM abc", true), ("negotiate\tabc", true), ("Kerberos", true), ("Bearer NTLM", false)]
    {
        let head = format!("GET / HTTP/1.1\r\nHost: a\r\nAuthorization: x\r\nauthorization: {value}\r\n\r\n");
        request.parse(head.as_bytes()).expect("the head is valid");
        assert_eq!(request.authenticates_connection, expected, "{value}");
        let head = format!("HTTP/1.1 401 No\r\nWWW-Authenticate: Basic realm=\"a\", {value}");
        assert_eq!(response(head.as_bytes()).challenges_connection(), expected, "{value}");
    }
}
