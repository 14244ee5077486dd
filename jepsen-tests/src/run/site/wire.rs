//! The messages between the clients of a site and the copies.
//!
//! Each part of a response names its request and its position, so a client knows every byte that it must receive.

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Frame;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until};

use crate::site_log::{Kind, PART_INTERVAL, Role};

/// The request header with the [`Order`], as JSON. Health checks lack it.
pub(super) const ORDER: &str = "x-test-order";
/// The response headers with [`crate::site_log::Request::copy`] and [`crate::site_log::Request::in_flight`].
pub(super) const COPY: &str = "x-test-copy";
pub(super) const IN_FLIGHT: &str = "x-test-in-flight";
/// The response header of the program that has taken the port of a dead copy.
pub(super) const FOREIGN: &str = "x-test-foreign";
pub(super) const GRPC_STATUS: &str = "grpc-status";

pub(super) type Body = UnsyncBoxBody<Bytes, !>;

/// What a client asks of a copy.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Order {
    pub id: u64,
    /// The number of earlier queries on a connection to the TCP port. They all have the same id.
    pub query: usize,
    pub via: Role,
    pub kind: Kind,
    /// The time that the copy works before it responds.
    pub work_ms: u64,
    pub body_bytes: usize,
    /// The copy that has the client's session.
    pub session: Option<usize>,
}

impl Order {
    /// The number of parts of the response that the client reads.
    pub fn parts(self) -> usize {
        use Kind::{Answer, Download, Events, LongAnswer, StreamingCall, WebSocket};
        match self.kind {
            Download | Answer | LongAnswer | Events | WebSocket | StreamingCall => self.kind.intervals() + 1,
            _ => 1,
        }
    }

    /// The body of the request. It names the request, so that a copy notices bytes that belong to another.
    pub fn body(self) -> Bytes {
        if self.kind.is_grpc() {
            return grpc_message(&[]);
        }
        let line = format!("request {}\n", self.id);
        Bytes::from(line.repeat(self.body_bytes.div_ceil(line.len()))).slice(..self.body_bytes)
    }

    pub fn is_endless(self) -> bool {
        matches!(self.kind, Kind::Events | Kind::WebSocket)
    }

    pub fn part(self, number: usize) -> Bytes {
        let text = format!("data: part {number} of request {}.{}\n\n", self.id, self.query);
        if self.kind.is_grpc() { grpc_message(text.as_bytes()) } else { text.into() }
    }
}

/// Adds gRPC's prefix, which has a flag for compression and the length.
pub(super) fn grpc_message(content: &[u8]) -> Bytes {
    [&[0][..], &(content.len() as u32).to_be_bytes(), content].concat().into()
}

/// Yields the first part at once, and another after each [`PART_INTERVAL`].
pub(super) fn paced(parts: impl Iterator<Item = Bytes>) -> impl Stream<Item = Bytes> {
    let began = Instant::now();
    stream::iter(parts.zip(0..)).then(move |(part, number)| async move {
        sleep_until(began + PART_INTERVAL * number).await;
        part
    })
}

pub(super) fn full(content: impl Into<Bytes>) -> Body {
    Full::new(content.into()).boxed_unsync()
}

pub(super) fn streamed(frames: impl Stream<Item = Frame<Bytes>> + Send + 'static) -> Body {
    StreamBody::new(frames.map(Ok)).boxed_unsync()
}
