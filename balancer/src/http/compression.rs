//! Decides whether a response is compressed, and changes its head accordingly (RFC 9110 §8.4 and §12.5.3).

use balancer_http1::{Name, Request, Response, list_items};
use flux_routes::compression::{Compression, Encoding};
use http::{Method, StatusCode};

use super::headers;
use crate::grpc;
use crate::message::{FieldSink, split_lines};
use crate::route::rewrite::HeaderEdits;

pub mod encoder;

#[cfg(test)]
mod tests;

/// The headers that describe the bytes of the original body.
const OUTDATED: [&str; 6] =
    ["accept-ranges", "content-digest", "content-length", "content-md5", "digest", "repr-digest"];

/// What compression does to a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Coding {
    /// Nothing, whatever the client accepts.
    #[default]
    Unaffected,
    /// The body stays as it is, but another request could get it compressed.
    Identity,
    /// The response is a 304 for a copy that was compressed.
    Revalidated,
    /// The body is compressed.
    Encoded(Encoding),
}

/// Decides on `response`, to which the route applies `edits`. `length` is an upper bound on that of the body, if one is known.
pub fn choose(
    settings: &Compression,
    request: &Request,
    (response, edits): (&Response, &HeaderEdits),
    length: Option<u64>,
) -> Coding {
    let values = |name: &'static str| {
        let own = response.fields.get_all(name.as_bytes()).filter(move |_| !edits.drops(name.as_bytes()));
        let added = split_lines(edits.added_lines());
        own.chain(
            added.filter(move |(text, _)| text.eq_ignore_ascii_case(name.as_bytes())).map(|(_, value)| value),
        )
    };
    if response.status == StatusCode::NOT_MODIFIED {
        // A 304 has no media type. Its headers replace those of the cached copy.
        let mut tags = request.fields.get_all(b"if-none-match").flat_map(list_items);
        let is_weakened =
            values("etag").next().is_some_and(|own| tags.any(|tag| tag.strip_prefix(b"W/") == Some(own)));
        return if is_weakened { Coding::Revalidated } else { Coding::Identity };
    }
    let is_eligible = values("content-type").last().is_some_and(|kind| settings.has_type(kind))
        && !matches!(response.status, StatusCode::NO_CONTENT | StatusCode::RESET_CONTENT)
        && !headers::is_event_stream(&response.fields)
        && !grpc::is_call(&response.fields)
        && !grpc::is_web_call(&response.fields)
        && values("content-encoding").next().is_none()
        && !values("cache-control")
            .flat_map(list_items)
            .any(|item| item.eq_ignore_ascii_case(b"no-transform"))
        && length.is_none_or(|length| length >= settings.min_bytes.max(1));
    if !is_eligible {
        return Coding::Unaffected;
    }
    // HTTP/1.0 has no chunks, so its client could not tell a complete body from a truncated one.
    let can_encode = request.method != Method::HEAD
        && request.is_http11
        && response.status != StatusCode::PARTIAL_CONTENT
        && request.fields.first(Name::ContentType).is_none_or(|kind| !grpc::is_grpc_content_type(kind));
    preferred(settings, request).filter(|_| can_encode).map_or(Coding::Identity, Coding::Encoded)
}

/// Returns the coding that the client likes best, unless it prefers none.
fn preferred(settings: &Compression, request: &Request) -> Option<Encoding> {
    let weight_of = |name: &str| headers::weight(request.fields.get_all(b"accept-encoding"), name);
    // The reversal makes the first of several equal codings win.
    let weights = settings
        .encodings
        .iter()
        .rev()
        .map(|&encoding| (encoding, weight_of(encoding.name()).or_else(|| weight_of("*")).unwrap_or(0)));
    let (encoding, weight) = weights.max_by_key(|(_, weight)| *weight)?;
    (weight > 0 && weight >= weight_of("identity").unwrap_or(0)).then_some(encoding)
}

/// Applies `coding` to the `head` of a response.
pub fn edit(coding: Coding, head: &mut impl FieldSink) {
    let covers = |name: &[u8]| name == b"*" || name.eq_ignore_ascii_case(b"accept-encoding");
    if !head.values("vary").flat_map(list_items).any(covers) {
        // Some caches read only one line.
        let names: Vec<&[u8]> = head.values("vary").chain([&b"Accept-Encoding"[..]]).collect();
        let vary = names.join(&b", "[..]);
        head.set("vary", &vary);
    }
    if let Coding::Encoded(encoding) = coding {
        head.remove_if(|text| OUTDATED.iter().any(|name| text.eq_ignore_ascii_case(name.as_bytes())));
        head.add(b"content-encoding", encoding.name().as_bytes());
    }
    if matches!(coding, Coding::Encoded(_) | Coding::Revalidated) {
        // `If-None-Match` ignores the mark, so the endpoint still recognises its tag, but `If-Range` does not match.
        let strong = head.values("etag").next().filter(|tag| !tag.starts_with(b"W/"));
        if let Some(weak) = strong.map(|tag| [b"W/", tag].concat()) {
            head.set("etag", &weak);
        }
    }
}
