//! The exchanges that must look the same through the balancer as on a direct connection.

use h2::Reason;

use self::Pairs::{All, Http1Only, Http2Backend, Http2Only};
use super::peer::MIB;
use super::peer::Step::{self, *};

/// The pairs of client and backend that can express a case.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Pairs {
    All,
    Http1Only,
    Http2Backend,
    Http2Only,
}

/// The name, the pairs, the client's script and the backend's script. A backend starts with the request head read.
pub type Case = (&'static str, Pairs, &'static [Step], &'static [Step]);

const GET: Step = OnlyHead("GET /");
const POST: Step = Head("POST /");
const OK: Step = Head("200");
const CALL: Step = Head("POST /a.B/C\ncontent-type: application/grpc\nte: trailers\ngrpc-timeout: 9S");
const REPLY: Step = Head("200\ncontent-type: application/grpc");
const MESSAGE: Step = Data("\0\0\0\0\x01m");
const STATUS_OK: Step = Trailers("grpc-status: 0");
/// Longer than the timeouts of the route `/quiet`.
const SILENCE: Step = Idle(450);

#[rustfmt::skip]
pub const CASES: &[Case] = &[
    ("repeated fields and split cookies", All,
        &[OnlyHead("GET /a%2Fb?q=%20\ncookie: a=1\ncookie: b=2\nx-list: 1\nx-list: 2"), ReadHead, ReadToEnd],
        &[ReadToEnd, Head("200\nset-cookie: c=1\nset-cookie: d=2\ncontent-length: 2"), Data("ok"), End]),
    ("HEAD", All, &[OnlyHead("HEAD /"), ReadHead], &[OnlyHead("200\ncontent-length: 7")]),
    ("204", All, &[GET, ReadHead, ReadToEnd], &[OnlyHead("204")]),
    ("304", All, &[GET, ReadHead], &[OnlyHead("304\netag: \"a\"\ncontent-length: 7")]),
    ("empty body", All, &[POST, End, ReadHead, ReadToEnd], &[ReadToEnd, OK, End]),
    ("100 Continue", All,
        &[Head("PUT /\nexpect: 100-continue\ncontent-length: 2"), ReadHead, Data("up"), End, ReadHead],
        &[OnlyHead("100"), ReadToEnd, OnlyHead("200")]),
    ("refusal instead of 100 Continue", All,
        &[Head("PUT /\nexpect: 100-continue\ncontent-length: 2"), ReadHead, ReadToEnd],
        &[Head("413\ncontent-length: 2"), Data("no"), End]),
    ("early hints", All,
        &[GET, ReadHead, Meet, ReadHead],
        &[OnlyHead("103\nlink: </a>"), Meet, OnlyHead("200")]),
    ("trailers", All,
        &[Head("POST /\nte: trailers"), Data("up"), Trailers("x-sum: 1"), ReadHead, ReadToEnd],
        &[ReadToEnd, Head("200\ntrailer: server-timing"), Data("down"), Trailers("server-timing: db\nx-sum: 2")]),
    ("request trailers after a length", Http2Only,
        &[Head("POST /\ncontent-length: 2"), Data("up"), Trailers("x-sum: 1"), ReadHead],
        &[ReadToEnd, OnlyHead("200")]),
    ("response trailers after a length", Http2Only,
        &[GET, ReadHead, Read(4), Meet, ReadToEnd],
        &[Head("200\ncontent-length: 4"), Data("down"), Meet, Trailers("x-sum: 2")]),
    ("response trailers after a length of zero", Http2Only,
        &[GET, ReadHead, ReadToEnd],
        &[Head("200\ncontent-length: 0"), Trailers("x-sum: 2")]),
    ("full duplex", All,
        &[POST, Data("1"), ReadHead, Read(1), Data("3"), Read(1), End, ReadToEnd],
        &[Read(1), OK, Data("2"), Read(1), Data("4"), ReadToEnd, Data("5"), End]),
    ("the response ends before the request", All,
        &[POST, Data("1"), ReadHead, ReadToEnd, Zeros(MIB), End],
        &[Read(1), Head("202\ncontent-length: 2"), Data("ok"), End, ReadToEnd]),
    ("truncated response", All,
        &[GET, ReadHead, Read(4), Meet, ReadToEnd],
        &[OK, Data("half"), Meet, Disconnect]),
    ("truncated response with a length", All,
        &[GET, ReadHead, Read(4), Meet, ReadToEnd],
        &[Head("200\ncontent-length: 8"), Data("half"), Meet, Reset(Reason::INTERNAL_ERROR)]),
    ("reset of a response", All,
        &[GET, ReadHead, Read(4), Meet, ReadToEnd],
        &[OK, Data("half"), Meet, Reset(Reason::CANCEL)]),
    ("truncated request", All, &[POST, Data("half"), Meet, Reset(Reason::CANCEL)], &[Read(4), Meet, ReadToEnd]),
    ("refusal of a long request", Http2Only,
        &[POST, Zeros(20_000), ReadHead],
        &[Read(20_000), Reset(Reason::REFUSED_STREAM)]),
    ("GOAWAY during a response", Http2Backend,
        &[GET, ReadHead, Read(1), Meet, ReadToEnd],
        &[OK, GoAway, Data("1"), Meet, Data("2"), End]),
    ("WebSocket", Http1Only,
        &[Head("GET /\nconnection: upgrade\nupgrade: websocket\ncontent-length: 0"), ReadHead, Read(2), Data("up"), End, ReadToEnd],
        &[Head("101\nconnection: upgrade\nupgrade: websocket"), Data("hi"), ReadToEnd, Data("bye"), End]),
    ("long poll", All, &[GET, ReadHead], &[SILENCE, OnlyHead("204")]),
    ("server-sent events", All,
        &[OnlyHead("GET /quiet\naccept: text/event-stream"), ReadHead, Read(9), Meet, ReadToEnd],
        &[SILENCE, Head("200\ncontent-type: text/event-stream"), Data("data: 1\n\n"), Meet, SILENCE, Data("data: 2\n\n"), End]),
    ("gRPC-Web stream", All,
        &[OnlyHead("POST /quiet\ncontent-type: application/grpc-web+proto"), ReadHead, ReadToEnd],
        &[SILENCE, Head("200\ncontent-type: application/grpc-web+proto"), SILENCE, MESSAGE, End]),
    ("Connect stream", All,
        &[Head("POST /quiet\ncontent-type: application/connect+json"), SILENCE, MESSAGE, ReadHead, End, ReadToEnd],
        &[Read(6), Head("200\ncontent-type: application/connect+json"), ReadToEnd, SILENCE, MESSAGE, End]),
    ("upload from a distance", All, &[POST, Bursts, End, ReadHead], &[Skip, OnlyHead("200")]),
    ("download from a distance", All, &[GET, ReadHead, Skip], &[OK, Bursts, End]),
    ("download to a distance", All, &[GET, ReadHead, Read(3 * MIB)], &[OK, Zeros(3 * MIB)]),
    ("upload to a distance", All, &[POST, Zeros(3 * MIB), Meet], &[Read(3 * MIB), Meet]),
    ("gRPC unary", Http2Only,
        &[CALL, MESSAGE, End, ReadHead, ReadToEnd],
        &[ReadToEnd, REPLY, MESSAGE, STATUS_OK]),
    ("gRPC trailers-only", Http2Only,
        &[CALL, MESSAGE, End, ReadHead, ReadToEnd],
        &[ReadToEnd, OnlyHead("200\ncontent-type: application/grpc\ngrpc-status: 5")]),
    ("gRPC metadata in trailers", Http2Only,
        &[CALL, MESSAGE, End, ReadHead, ReadToEnd],
        &[ReadToEnd, REPLY, Trailers("grpc-status: 5\ncontent-type: application/grpc\nset-cookie: a=1\nauthorization: b")]),
    ("gRPC stream with keepalive pings, which the server ends", Http2Only,
        &[CALL, SendPing, MESSAGE, ReadHead, Read(6), SendPing, MESSAGE, ReadToEnd],
        &[Read(6), REPLY, MESSAGE, Read(6), STATUS_OK]),
    ("gRPC cancellation", Http2Only,
        &[CALL, MESSAGE, ReadHead, Reset(Reason::CANCEL)],
        &[Read(6), REPLY, ReadToEnd]),
    ("gRPC deadline before the head", Http2Only,
        &[CALL, MESSAGE, End, ReadHead],
        &[ReadToEnd, Reset(Reason::CANCEL)]),
    ("gRPC server error before the head", Http2Only,
        &[CALL, MESSAGE, End, ReadHead],
        &[ReadToEnd, Reset(Reason::INTERNAL_ERROR)]),
    ("gRPC reset in a stream", Http2Only,
        &[CALL, ReadHead, Read(6), Meet, ReadToEnd],
        &[REPLY, MESSAGE, Meet, Reset(Reason::ENHANCE_YOUR_CALM)]),
    ("gRPC server dies in a stream", Http2Only,
        &[CALL, ReadHead, Read(6), Meet, ReadToEnd],
        &[REPLY, MESSAGE, Meet, Disconnect]),
];
