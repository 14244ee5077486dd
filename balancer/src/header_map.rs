//! Conversion between HTTP/1 header lines and the `HeaderMap` that HTTP/2 uses, for both downstream and upstream.

use balancer_http1::write_field;
use bytes::Bytes;
use http::header::{HeaderMap, HeaderName, HeaderValue};

/// Maximum fields for which a map reserves space in advance. A longer head makes the map grow.
const RESERVED_FIELDS_MAX: usize = 24;

/// The typical length of a header line. Estimating the number of lines is faster than counting them.
const LINE_BYTES: usize = 20;

/// Parses `name: value` lines, each with its line ending. Returns `None` if a field is not valid in HTTP/2.
pub fn parse(lines: &[u8]) -> Option<HeaderMap> {
    // All values share this one allocation.
    let lines = Bytes::copy_from_slice(lines);
    let mut map = sized_for(&lines);
    split(&lines).try_for_each(|(name, value)| append(&mut map, name, lines.slice_ref(value)))?;
    Some(map)
}

/// Returns an empty map with space for the fields in `lines`.
pub fn sized_for(lines: &[u8]) -> HeaderMap {
    HeaderMap::with_capacity(lines.len().div_ceil(LINE_BYTES).min(RESERVED_FIELDS_MAX))
}

/// Returns the name and value of each line that is not empty. A line without a colon has an empty name.
pub fn split(lines: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let mut start = 0;
    memchr::memchr_iter(b'\n', lines).filter_map(move |end| {
        let line = lines[std::mem::replace(&mut start, end + 1)..end].trim_ascii_end();
        let colon = line.iter().position(|&b| b == b':').unwrap_or(0);
        Some((&line[..colon], line.get(colon + 1..)?.trim_ascii_start()))
    })
}

/// Adds a field to `map`. Returns `None` if it is not valid in HTTP/2.
pub fn append(map: &mut HeaderMap, name: &[u8], value: Bytes) -> Option<()> {
    let mut value = HeaderValue::from_maybe_shared(value).ok()?;
    // Constants spare the most frequent non-standard names an allocation.
    let name = match name {
        b"x-forwarded-for" => const { HeaderName::from_static("x-forwarded-for") },
        b"x-forwarded-host" => const { HeaderName::from_static("x-forwarded-host") },
        b"x-forwarded-proto" => const { HeaderName::from_static("x-forwarded-proto") },
        b"grpc-status" => const { HeaderName::from_static("grpc-status") },
        b"x-request-id" => {
            // An ID never repeats, so in the HPACK table it would only evict fields that do.
            value.set_sensitive(true);
            const { HeaderName::from_static("x-request-id") }
        }
        _ => HeaderName::from_bytes(name).ok()?,
    };
    map.try_append(name, value).ok().map(drop)
}

/// Appends `fields` to `out` as `name: value` lines.
pub fn write(fields: &HeaderMap, out: &mut Vec<u8>) {
    fields.iter().for_each(|(name, value)| write_field(out, name.as_str().as_bytes(), value.as_bytes()));
}
