//! Compresses large REST and gRPC responses with gzip for clients that accept it.
//!
//! # Why not tonic's compression
//! Most gRPC libraries always accept gzip, so tonic would compress every heartbeat response. It also compresses a
//! message in one step, and a large list would stall the worker thread for long enough to cause an election.

use std::io::Write;

use axum::{
    body::{Body, HttpBody},
    extract::Request,
    http::{HeaderMap, HeaderValue, Method, header},
    response::Response,
};
use bytes::{BufMut, Bytes};
use flate2::{Compression, write::GzEncoder};
use futures_util::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;

use super::slow_consumer;

/// Smallest response to compress. A smaller one saves at most two packets.
const BYTES_MIN: usize = 4 << 10;

/// Bytes to compress before other tasks get a turn. This many take about a millisecond.
const STEP_BYTES: usize = 64 << 10;

/// Length of the compression flag and the size that precede a gRPC message.
const GRPC_PREFIX_BYTES: usize = 5;

/// A response extension for a finite stream that is large enough to compress. Other streams are not compressed.
#[derive(Clone, Copy)]
pub struct LargeStream;

/// How the response to a request may be compressed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// The response does not depend on the request's headers.
    Never,
    /// A REST client that does not accept gzip.
    Identity,
    /// A REST client that accepts gzip.
    Gzip,
    /// A gRPC client that accepts gzip.
    GrpcGzip,
}

impl Encoding {
    /// Chooses the encoding. `grpc_list` is whether the request is a unary gRPC call that returns a list.
    pub fn of(request: &Request, grpc_list: bool) -> Encoding {
        let headers = request.headers();
        match *request.method() {
            _ if grpc_list && accepts_gzip(headers, "grpc-accept-encoding") => Encoding::GrpcGzip,
            Method::GET if accepts_gzip(headers, "accept-encoding") => Encoding::Gzip,
            Method::GET => Encoding::Identity,
            _ => Encoding::Never,
        }
    }

    /// Compresses `response` if it is large.
    pub async fn apply(self, mut response: Response) -> Response {
        let size = response.body().size_hint().exact();
        let large = size.is_some_and(|size| size >= BYTES_MIN as u64)
            || response.extensions().get::<LargeStream>().is_some();
        if large && matches!(self, Encoding::Identity | Encoding::Gzip) {
            response.headers_mut().append(header::VARY, HeaderValue::from_static("accept-encoding"));
        }
        match self {
            Encoding::Gzip if large => Box::pin(compress_body(response)).await,
            Encoding::GrpcGzip if !response.body().is_end_stream() => {
                Box::pin(compress_message(response)).await
            }
            _ => response,
        }
    }
}

/// Returns whether a header allows gzip, by name or with `*` (RFC 9110, section 12.5.3).
fn accepts_gzip(headers: &HeaderMap, name: &str) -> bool {
    let allows = |wanted: &str| {
        let lines = headers.get_all(name).into_iter().filter_map(|line| line.to_str().ok());
        lines.flat_map(|line| line.split(',')).find_map(|item| {
            let (coding, weight) = item.split_once(';').unwrap_or((item, "q=1"));
            let weight = weight.split_once('=').and_then(|(_, weight)| weight.trim().parse::<f32>().ok());
            coding.trim().eq_ignore_ascii_case(wanted).then(|| weight.is_some_and(|weight| weight > 0.0))
        })
    };
    allows("gzip").or_else(|| allows("*")).unwrap_or(false)
}

async fn compress_body(response: Response) -> Response {
    let (mut parts, mut body) = response.into_parts();
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    while let Some(frame) = body.frame().await {
        let frame = frame.expect("large REST responses are built from memory");
        write(&mut encoder, &frame.into_data().unwrap_or_default()).await;
    }
    drop(body); // ends its read tracking before that of the new body begins
    parts.headers.remove(header::CONTENT_LENGTH);
    parts.headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    let compressed = encoder.finish().expect("writing to memory cannot fail");
    Response::from_parts(parts, slow_consumer::in_chunks(Body::from(compressed)))
}

/// Compresses the single message of a unary gRPC response, and keeps its trailers.
async fn compress_message(response: Response) -> Response {
    let (mut parts, body) = response.into_parts();
    let body = body.collect().await.expect("tonic reports errors in the trailers");
    let trailers = body.trailers().cloned();
    let mut message = body.to_bytes();
    if message.len() >= BYTES_MIN {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        write(&mut encoder, &message[GRPC_PREFIX_BYTES..]).await;
        let compressed = encoder.finish().expect("writing to memory cannot fail");
        let mut framed = vec![1];
        framed.put_u32(u32::try_from(compressed.len()).expect("a list is far below 4 GiB"));
        framed.extend(compressed);
        message = Bytes::from(framed);
        parts.headers.insert("grpc-encoding", HeaderValue::from_static("gzip"));
    }
    let frames = [Some(Frame::data(message)), trailers.map(Frame::trailers)];
    let frames = stream::iter(frames.into_iter().flatten().map(Ok::<_, !>));
    Response::from_parts(parts, Body::new(StreamBody::new(frames)))
}

async fn write(encoder: &mut GzEncoder<Vec<u8>>, bytes: &[u8]) {
    for step in bytes.chunks(STEP_BYTES) {
        encoder.write_all(step).expect("writing to memory cannot fail");
        tokio::task::yield_now().await;
    }
}
