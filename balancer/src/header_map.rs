//! Conversion between HTTP/1 header lines and the `HeaderMap` that HTTP/2 uses, for both downstream and upstream.

use balancer_http1::write_field;
use bytes::Bytes;
use http::header::{HeaderMap, HeaderName, HeaderValue};

/// Parses `name: value` lines, each with its line ending. Returns `None` if a field is not valid in HTTP/2.
pub fn parse(lines: &[u8]) -> Option<HeaderMap> {
    // All values share this one allocation.
    let lines = Bytes::copy_from_slice(lines);
    let mut map = HeaderMap::new();
    let mut left = &lines[..];
    while let Some(end) = memchr::memchr(b'\n', left) {
        let line = left[..end].trim_ascii_end();
        left = &left[end + 1..];
        if line.is_empty() {
            continue;
        }
        let colon = memchr::memchr(b':', line)?;
        let name = HeaderName::from_bytes(&line[..colon]).ok()?;
        let value = HeaderValue::from_maybe_shared(lines.slice_ref(line[colon + 1..].trim_ascii()));
        map.append(name, value.ok()?);
    }
    Some(map)
}

/// Appends `fields` to `out` as `name: value` lines.
pub fn write(fields: &HeaderMap, out: &mut Vec<u8>) {
    fields.iter().for_each(|(name, value)| write_field(out, name.as_str().as_bytes(), value.as_bytes()));
}
