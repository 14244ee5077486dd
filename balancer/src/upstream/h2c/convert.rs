//! Converts requests from HTTP/1 to HTTP/2, and responses back.

use std::io;

use balancer_http1::{Framing, chunk_header, write_status_line};
use h2::RecvStream;
use http::header::{self, HeaderValue};
use http::uri::{PathAndQuery, Scheme};
use http::{HeaderMap, Request, Response, StatusCode, Uri, Version};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use tokio::io::{AsyncWriteExt, DuplexStream, WriteHalf};

use crate::{grpc, header_map};

/// Characters that must be percent-encoded in a path or query (RFC 3986 §3.3 and §3.4), but that clients send
/// unencoded.
const UNWISE: &AsciiSet =
    &CONTROLS.add(b'"').add(b'<').add(b'>').add(b'\\').add(b'^').add(b'`').add(b'{').add(b'|').add(b'}');

/// Converts an HTTP/1 request head written by the balancer to HTTP/2.
pub fn to_http2(head: &[u8], scheme: Scheme) -> Option<(Request<()>, Framing)> {
    let (start, lines) = head.split_at(memchr::memchr(b'\n', head)? + 1);
    let mut words = start.split(|&b| b == b' ');
    let (method, path) = (words.next()?, std::str::from_utf8(words.next()?).ok()?);
    let mut fields = header_map::parse(lines)?;
    let host = fields.remove(header::HOST)?;
    let framing = match (fields.remove(header::TRANSFER_ENCODING), fields.get(header::CONTENT_LENGTH)) {
        (Some(_), _) => Framing::Chunked,
        (None, Some(length)) => Framing::Length(length.to_str().ok()?.parse().ok()?),
        (None, None) => Framing::Empty,
    };
    // HTTP/2 forbids connection-specific fields (RFC 9113 §8.2.2). The balancer writes only these two.
    fields.remove(header::CONNECTION);
    fields.remove(header::UPGRADE);
    // The balancer accepts trailers, and gRPC servers reject requests without this header.
    fields.insert(header::TE, HeaderValue::from_static("trailers"));
    let uri = Uri::builder().scheme(scheme).authority(host.as_bytes()).path_and_query(target(path)?);
    let request = Request::builder().version(Version::HTTP_2).method(method).uri(uri.build().ok()?);
    let mut request = request.body(()).ok()?;
    *request.headers_mut() = fields;
    Some((request, framing))
}

/// Converts a path and query for HTTP/2. They are percent-encoded only if they are invalid as received.
fn target(text: &str) -> Option<PathAndQuery> {
    let encoded = || PathAndQuery::try_from(utf8_percent_encode(text, UNWISE).to_string());
    PathAndQuery::try_from(text).or_else(|_| encoded()).ok()
}

/// Writes a response as HTTP/1. If the stream fails, the response is left incomplete.
pub async fn write_response(
    response: Response<RecvStream>,
    head_only: bool,
    mut out: WriteHalf<DuplexStream>,
) -> io::Result<()> {
    let (mut parts, mut body) = response.into_parts();
    let is_bodiless = head_only || matches!(parts.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    if !is_bodiless && announces_trailers(&parts.headers) {
        parts.headers.remove(header::CONTENT_LENGTH);
    }
    let is_delimited = is_bodiless || parts.headers.contains_key(header::CONTENT_LENGTH);
    let is_chunked = !is_delimited && !body.is_end_stream();
    let mut text = head(&parts);
    text.extend_from_slice(match (is_delimited, is_chunked) {
        (true, _) => b"",
        (false, true) => b"transfer-encoding: chunked\r\n",
        // A response that ends with its head, such as a gRPC error, must also do so for the client.
        (false, false) => b"content-length: 0\r\n",
    });
    text.extend_from_slice(b"\r\n");
    out.write_all(&text).await?;
    while let Some(data) = body.data().await {
        let data = data.map_err(io::Error::other)?;
        if !data.is_empty() {
            let mut room = [0; 18];
            let chunk = is_chunked.then(|| chunk_header(data.len(), &mut room));
            out.write_all(chunk.unwrap_or_default()).await?;
            out.write_all(&data).await?;
            out.write_all(if is_chunked { b"\r\n" } else { b"" }).await?;
            body.flow_control().release_capacity(data.len()).map_err(io::Error::other)?;
        }
    }
    let trailers = body.trailers().await.map_err(io::Error::other)?;
    if is_chunked {
        let mut end = b"0\r\n".to_vec();
        trailers.iter().for_each(|trailers| header_map::write(trailers, &mut end));
        end.extend_from_slice(b"\r\n");
        out.write_all(&end).await?;
    }
    Ok(())
}

/// Whether a response announces trailers. HTTP/1 allows trailers only in chunked bodies, so the Content-Length is
/// dropped, as for a request that announces trailers. h2 still enforces the declared length.
fn announces_trailers(response: &HeaderMap) -> bool {
    response.contains_key(header::TRAILER)
        || response.get(header::CONTENT_TYPE).is_some_and(|kind| grpc::is_grpc_content_type(kind.as_bytes()))
}

/// Formats a response head as HTTP/1, without the framing header and final empty line. h2 has already rejected
/// connection-specific fields.
pub fn head(parts: &http::response::Parts) -> Vec<u8> {
    let mut text = Vec::with_capacity(256);
    write_status_line(&mut text, true, parts.status, b"");
    header_map::write(&parts.headers, &mut text);
    text
}
