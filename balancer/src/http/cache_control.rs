//! Keeps shared caches from storing a response that carries one client's session cookie (RFC 9111 §5.2.2.7).
//!
//! The browser's own cache keeps the lifetime that the endpoint chose.

use std::time::SystemTime;

use crate::message::FieldSink;

#[cfg(test)]
mod tests;

/// The headers that override `Cache-Control` in some shared caches, besides the `*-Cache-Control` family (RFC 9213).
const OVERRIDES: [&str; 3] = ["edge-control", "expires", "x-accel-expires"];

/// Marks the response with `head` as private.
pub fn make_private(head: &mut impl FieldSink) {
    let is_shared = |directive: &&[u8]| ["public", "private", "s-maxage"].iter().any(|n| is(directive, n));
    let kept: Vec<&[u8]> = directives(head, "cache-control").filter(|d| !is_shared(d)).collect();
    // `Expires` is removed, because HTTP/1.0 caches obey it and ignore `private`.
    let has_max_age = kept.iter().any(|directive| is(directive, "max-age"));
    let max_age = lifetime(head).filter(|_| !has_max_age).map(|seconds| format!("max-age={seconds}"));
    let private = list("private", max_age.iter().map(String::as_bytes).chain(kept));
    // The `content` directive requests processing, such as edge side includes, which must still happen.
    let surrogate = head
        .values("surrogate-control")
        .next()
        .map(|_| list("no-store", directives(head, "surrogate-control").filter(|d| is(d, "content"))));
    head.remove_if(|name| {
        let name = name.to_ascii_lowercase();
        name.ends_with(b"-cache-control") || OVERRIDES.iter().any(|other| name == other.as_bytes())
    });
    head.set("cache-control", &private);
    if let Some(surrogate) = surrogate {
        head.set("surrogate-control", &surrogate);
    }
}

fn list<'a>(first: &'a str, rest: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    std::iter::once(first.as_bytes()).chain(rest).collect::<Vec<_>>().join(&b", "[..])
}

/// Returns the directives of all headers called `name`. A quoted argument may contain commas.
fn directives<'a>(head: &'a impl FieldSink, name: &str) -> impl Iterator<Item = &'a [u8]> {
    let split = |value: &'a [u8]| {
        // An unclosed quote must not hide the directives that follow it.
        let has_quotes = value.iter().filter(|&&b| b == b'"').count() % 2 == 0;
        let mut is_quoted = false;
        value.split(move |&b| {
            is_quoted ^= has_quotes && b == b'"';
            b == b',' && !is_quoted
        })
    };
    head.values(name).flat_map(split).map(<[u8]>::trim_ascii).filter(|d| !d.is_empty())
}

fn is(directive: &[u8], name: &str) -> bool {
    let own = directive.split(|&b| b == b'=').next().unwrap_or_default();
    own.trim_ascii().eq_ignore_ascii_case(name.as_bytes())
}

/// Returns the seconds from `Date` to `Expires`, if the latter is present. An invalid date is in the past (RFC 9111
/// §5.3).
fn lifetime(head: &impl FieldSink) -> Option<u64> {
    let parse = |value: &[u8]| httpdate::parse_http_date(std::str::from_utf8(value).ok()?).ok();
    let expires = parse(head.values("expires").next()?);
    let date = head.values("date").next().and_then(parse).unwrap_or_else(SystemTime::now);
    Some(expires.and_then(|expires| expires.duration_since(date).ok()).unwrap_or_default().as_secs())
}
