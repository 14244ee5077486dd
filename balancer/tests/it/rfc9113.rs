//! RFC 9113 error handling. Each violation gets the error code that the RFC specifies, except for two that the h2 crate
//! reports as PROTOCOL_ERROR:
//! - An undecodable header block should be COMPRESSION_ERROR (§4.3). Distinguishing it from an invalid field name would
//!   need a second HPACK decoder.
//! - DATA on a half-closed stream that is still being served should be STREAM_CLOSED (§5.1). Detecting it would need a
//!   second copy of every stream's state.
//!
//! Some stream errors close the connection, which §5.4.1 permits.

use std::fmt::Write;

use expect_test::{Expect, expect};

use crate::balancer::system;
use crate::http2::{GET, GOAWAY, POST, Raw, frame, frames_of, head};

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const PRIORITY: u8 = 2;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PUSH_PROMISE: u8 = 5;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;

/// Frame flags. END_STREAM has the same value as ACK.
const END_HEADERS: u8 = 0x4;
const END_STREAM: u8 = 0x1;
const PADDED: u8 = 0x8;

/// Flags of a complete request without a body.
const WHOLE: u8 = END_HEADERS | END_STREAM;

/// Stream ID of a follow-up request, which is served if there was no error.
const NEXT: u32 = 101;

/// Returns the first connection or stream error in `bytes`, or "served" if the response to the follow-up request comes
/// first.
fn verdict(bytes: &[u8]) -> Option<String> {
    let error = |whose: &str, code: &[u8]| {
        let name = match code.last()? {
            0 => return None,
            1 => "PROTOCOL_ERROR",
            3 => "FLOW_CONTROL_ERROR",
            5 => "STREAM_CLOSED",
            6 => "FRAME_SIZE_ERROR",
            9 => "COMPRESSION_ERROR",
            _ => "another error",
        };
        Some(format!("{whose} {name}"))
    };
    frames_of(bytes).into_iter().find_map(|(kind, stream, payload)| match kind {
        GOAWAY => error("connection", &payload[4..8]),
        RST_STREAM => error("stream", payload),
        _ if stream == NEXT => Some("served".to_owned()),
        _ => None,
    })
}

/// Runs each case on a new connection.
async fn check(cases: &[(&str, Vec<u8>)], want: Expect) {
    let (_registry, _backends, lb) = system(1, &[]).await;
    let mut report = String::new();
    for (what, bytes) in cases {
        let mut raw = Raw::connect(lb.http).await;
        raw.send(&[&bytes[..], &frame(HEADERS, WHOLE, NEXT, &head(GET, "/metrics"))].concat()).await;
        let mut answer = Vec::new();
        while verdict(&answer).is_none() && raw.read(&mut answer).await {}
        writeln!(report, "{what}: {}", verdict(&answer).unwrap_or("closed without an error code".into()))
            .unwrap();
    }
    want.assert_eq(&report);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_frames_close_the_connection() {
    let get = || head(GET, "/metrics");
    let setting = |id: u8, value: u32| [&[0, id][..], &value.to_be_bytes()].concat();
    let cases = [
        ("valid request", frame(HEADERS, WHOLE, 1, &get())),
        ("6.1 DATA on stream 0", frame(DATA, 0, 0, b"x")),
        ("5.1 DATA on an idle stream", frame(DATA, 0, 1, b"x")),
        ("6.1 padding longer than its frame", {
            [frame(HEADERS, END_HEADERS, 1, &head(POST, "/")), frame(DATA, PADDED, 1, &[9, 0])].concat()
        }),
        ("6.2 HEADERS on stream 0", frame(HEADERS, WHOLE, 0, &get())),
        ("5.1.1 a stream with an even number", frame(HEADERS, WHOLE, 2, &get())),
        ("5.1.1 a stream with a smaller number than before", {
            [frame(HEADERS, WHOLE, 5, &get()), frame(HEADERS, WHOLE, 3, &get())].concat()
        }),
        ("6.3 PRIORITY on stream 0", frame(PRIORITY, 0, 0, &[0, 0, 0, 0, 9])),
        ("6.3 PRIORITY of 4 bytes", frame(PRIORITY, 0, 1, &[0; 4])),
        ("6.4 RST_STREAM on stream 0", frame(RST_STREAM, 0, 0, &[0, 0, 0, 8])),
        ("6.4 RST_STREAM on an idle stream", frame(RST_STREAM, 0, 1, &[0, 0, 0, 8])),
        ("6.4 RST_STREAM of 3 bytes", {
            [frame(HEADERS, END_HEADERS, 1, &head(POST, "/")), frame(RST_STREAM, 0, 1, &[0, 0, 8])].concat()
        }),
        ("6.5 SETTINGS on a stream", frame(SETTINGS, 0, 1, &[])),
        ("6.5 SETTINGS of 5 bytes", frame(SETTINGS, 0, 0, &[0; 5])),
        ("6.5 an acknowledgement with a setting", frame(SETTINGS, 1, 0, &setting(3, 1))),
        ("6.5.2 ENABLE_PUSH of 2", frame(SETTINGS, 0, 0, &setting(2, 2))),
        ("6.5.2 INITIAL_WINDOW_SIZE of 2^31", frame(SETTINGS, 0, 0, &setting(4, 1 << 31))),
        ("6.5.2 MAX_FRAME_SIZE of 16383", frame(SETTINGS, 0, 0, &setting(5, 16_383))),
        ("8.4 PUSH_PROMISE from a client", frame(PUSH_PROMISE, END_HEADERS, 1, &[0, 0, 0, 2])),
        ("6.7 PING on a stream", frame(PING, 0, 1, &[0; 8])),
        ("6.7 PING of 7 bytes", frame(PING, 0, 0, &[0; 7])),
        ("6.8 GOAWAY on a stream", frame(GOAWAY, 0, 1, &[0; 8])),
        ("6.8 GOAWAY of 7 bytes", frame(GOAWAY, 0, 0, &[0; 7])),
        ("6.9 WINDOW_UPDATE of 0", frame(WINDOW_UPDATE, 0, 0, &[0; 4])),
        ("6.9 WINDOW_UPDATE of 3 bytes", frame(WINDOW_UPDATE, 0, 0, &[0, 0, 1])),
        ("6.9.1 a window beyond 2^31-1", frame(WINDOW_UPDATE, 0, 0, &[0x7f, 0xff, 0xff, 0xff])),
        ("6.10 CONTINUATION without HEADERS", frame(CONTINUATION, END_HEADERS, 1, &get())),
        ("6.10 another frame within a header block", {
            [frame(HEADERS, END_STREAM, 1, &get()), frame(PING, 0, 0, &[0; 8])].concat()
        }),
        ("4.2 a frame over the size limit", frame(DATA, 0, 1, &[0; 16_385])),
        ("4.3 an undecodable header block", frame(HEADERS, WHOLE, 1, &[0xff; 20])),
    ];
    check(
        &cases,
        expect![[r#"
        valid request: served
        6.1 DATA on stream 0: connection PROTOCOL_ERROR
        5.1 DATA on an idle stream: connection PROTOCOL_ERROR
        6.1 padding longer than its frame: connection PROTOCOL_ERROR
        6.2 HEADERS on stream 0: connection PROTOCOL_ERROR
        5.1.1 a stream with an even number: connection PROTOCOL_ERROR
        5.1.1 a stream with a smaller number than before: connection PROTOCOL_ERROR
        6.3 PRIORITY on stream 0: connection PROTOCOL_ERROR
        6.3 PRIORITY of 4 bytes: connection FRAME_SIZE_ERROR
        6.4 RST_STREAM on stream 0: connection PROTOCOL_ERROR
        6.4 RST_STREAM on an idle stream: connection PROTOCOL_ERROR
        6.4 RST_STREAM of 3 bytes: connection FRAME_SIZE_ERROR
        6.5 SETTINGS on a stream: connection PROTOCOL_ERROR
        6.5 SETTINGS of 5 bytes: connection FRAME_SIZE_ERROR
        6.5 an acknowledgement with a setting: connection FRAME_SIZE_ERROR
        6.5.2 ENABLE_PUSH of 2: connection PROTOCOL_ERROR
        6.5.2 INITIAL_WINDOW_SIZE of 2^31: connection FLOW_CONTROL_ERROR
        6.5.2 MAX_FRAME_SIZE of 16383: connection PROTOCOL_ERROR
        8.4 PUSH_PROMISE from a client: connection PROTOCOL_ERROR
        6.7 PING on a stream: connection PROTOCOL_ERROR
        6.7 PING of 7 bytes: connection FRAME_SIZE_ERROR
        6.8 GOAWAY on a stream: connection PROTOCOL_ERROR
        6.8 GOAWAY of 7 bytes: connection FRAME_SIZE_ERROR
        6.9 WINDOW_UPDATE of 0: connection PROTOCOL_ERROR
        6.9 WINDOW_UPDATE of 3 bytes: connection FRAME_SIZE_ERROR
        6.9.1 a window beyond 2^31-1: connection FLOW_CONTROL_ERROR
        6.10 CONTINUATION without HEADERS: connection PROTOCOL_ERROR
        6.10 another frame within a header block: connection PROTOCOL_ERROR
        4.2 a frame over the size limit: connection FRAME_SIZE_ERROR
        4.3 an undecodable header block: connection PROTOCOL_ERROR
    "#]],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_get_protocol_errors() {
    let literal = |name: &str, value: &str| {
        let text = |text: &str| [&[text.len() as u8][..], text.as_bytes()].concat();
        [vec![0], text(name), text(value)].concat()
    };
    let and = |more: &[u8]| frame(HEADERS, WHOLE, 1, &[&head(GET, "/metrics")[..], more].concat());
    let cases = [
        ("8.2.1 a name in upper case", and(&literal("X-Upper", "1"))),
        ("8.2.2 a connection-specific field", and(&literal("connection", "close"))),
        ("8.2.2 a TE other than trailers", and(&literal("te", "gzip"))),
        (
            "8.3 a pseudo-header after a regular field",
            and(&[literal("x", "1"), literal(":scheme", "http")].concat()),
        ),
        ("8.3 an unknown pseudo-header", and(&literal(":magic", "1"))),
        ("8.3 a pseudo-header of a response", and(&literal(":status", "200"))),
        ("8.3.1 a method twice", and(&[GET])),
        ("8.3.1 no path", frame(HEADERS, WHOLE, 1, &[GET, 0x86, 0x01, 1, b'a'])),
        ("8.3.1 an empty path", frame(HEADERS, WHOLE, 1, &head(GET, ""))),
        ("8.3.1 no method", frame(HEADERS, WHOLE, 1, &head(GET, "/")[1..])),
        ("5.1 DATA on a stream that has ended", {
            [frame(HEADERS, WHOLE, 1, &head(GET, "/never")), frame(DATA, 0, 1, b"x")].concat()
        }),
        ("6.9 WINDOW_UPDATE of 0 for a stream", {
            let post = frame(HEADERS, END_HEADERS, 1, &head(POST, "/"));
            [post, frame(WINDOW_UPDATE, 0, 1, &[0; 4])].concat()
        }),
        ("8.1.1 a body that contradicts its length", {
            let head = [&head(POST, "/")[..], &[0x0f, 0x0d, 1, b'3']].concat();
            [frame(HEADERS, END_HEADERS, 1, &head), frame(DATA, END_STREAM, 1, b"1")].concat()
        }),
    ];
    check(
        &cases,
        expect![[r#"
        8.2.1 a name in upper case: connection PROTOCOL_ERROR
        8.2.2 a connection-specific field: stream PROTOCOL_ERROR
        8.2.2 a TE other than trailers: stream PROTOCOL_ERROR
        8.3 a pseudo-header after a regular field: stream PROTOCOL_ERROR
        8.3 an unknown pseudo-header: connection PROTOCOL_ERROR
        8.3 a pseudo-header of a response: stream PROTOCOL_ERROR
        8.3.1 a method twice: stream PROTOCOL_ERROR
        8.3.1 no path: stream PROTOCOL_ERROR
        8.3.1 an empty path: stream PROTOCOL_ERROR
        8.3.1 no method: stream PROTOCOL_ERROR
        5.1 DATA on a stream that has ended: connection PROTOCOL_ERROR
        6.9 WINDOW_UPDATE of 0 for a stream: connection PROTOCOL_ERROR
        8.1.1 a body that contradicts its length: stream PROTOCOL_ERROR
    "#]],
    )
    .await;
}
