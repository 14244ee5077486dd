//! Tells the endpoint, in `X-Forwarded-Prefix`, which prefix a route has removed from the path.

use balancer_http1::Request;

use crate::message::{FieldSink, split_lines};
use crate::route::{Route, path};

const NAME: &str = "x-forwarded-prefix";

/// Returns the prefix that `route` replaces in `request`: empty, or a path without a trailing slash. It is normalised,
/// so it equals a configured prefix however the client spelt it.
pub fn matched(route: &Route, request: &Request) -> String {
    let Some((segments, _)) = route.rewrite.prefix else { return String::new() };
    let Ok(path) = path::read(request.path()) else { return String::new() };
    let end = path.normal.match_indices('/').nth(segments).map_or(path.normal.len(), |(at, _)| at);
    path.normal[..end].to_owned()
}

/// Sets the header in `head`, the upstream head of `request`, unless the route edits that header itself.
/// `is_verified` means that a value in the request comes from a trusted proxy, whose own prefix then stays in front.
pub fn announce(route: &Route, request: &Request, is_verified: bool, head: &mut impl FieldSink) {
    let Some((_, replacement)) = &route.rewrite.prefix else { return };
    let is_edited = route.request.drops_any_spelling(NAME.as_bytes())
        || split_lines(route.request.added_lines())
            .any(|(name, _)| name.eq_ignore_ascii_case(NAME.as_bytes()));
    let matched = matched(route, request);
    // The header can express only a removal, such as `/api/v1` to `/v1`.
    let removed = matched.strip_suffix(replacement.as_str()).unwrap_or_default();
    if is_edited || !removed.starts_with('/') {
        return;
    }
    let Some(outer) = request.fields.get_all(NAME.as_bytes()).last() else {
        return head.add(NAME.as_bytes(), removed.as_bytes());
    };
    let outer = if is_verified { outer.strip_suffix(b"/").unwrap_or(outer) } else { &[] };
    head.set(NAME, &[outer, removed.as_bytes()].concat());
}
