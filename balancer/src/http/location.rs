//! Translates an endpoint's `Location` header back to the scheme, host and path that clients use.
//!
//! An endpoint sees a rewritten request: the route may replace a prefix or the host, and the path of the instance's URL
//! is prepended. A location that is already correct, because the endpoint knows its public address, is left alone.
//!
//! Many servers believe `X-Forwarded-Proto` only from loopback, and so redirect a client of HTTPS to `http://`.

use balancer_http1::{Name, Request};
use http::Method;

use super::context::{RequestContext, with_match_input};
use super::prefix;
use crate::message::FieldSink;
use crate::route::rewrite::LocationMode;
use crate::route::{MatchInput, Source};

/// Rewrites `Location` in `head`, the response to `request`, if necessary.
pub fn rewrite(context: &RequestContext, request: &Request, head: &mut impl FieldSink) {
    let route = context.route();
    if route.rewrite.location == LocationMode::Never || route.response.drops(b"location") {
        return;
    }
    if let Some(public) = location_in(head).and_then(|location| translate(context, request, location)) {
        head.set("location", public.as_bytes());
    }
    keep_https(context, request, head);
}

/// Gives `Location` in `head` the scheme `https`, if it would take a client of HTTPS to plain HTTP on the same host.
pub fn keep_https(context: &RequestContext, request: &Request, head: &mut impl FieldSink) {
    if context.scheme == "https"
        && !context.is_internal
        && let Some(secure) = location_in(head).and_then(|location| with_https(request, location))
    {
        head.set("location", secure.as_bytes());
    }
}

fn location_in(head: &impl FieldSink) -> Option<&str> {
    std::str::from_utf8(head.values("location").next()?).ok()
}

fn with_https(request: &Request, location: &str) -> Option<String> {
    let url = Url::parse(location).filter(|url| url.scheme.eq_ignore_ascii_case("http:"))?;
    let target = url.authority?;
    // A trusted proxy that replaces `Host` reports the client's.
    let host = std::str::from_utf8(request.fields.first(Name::XForwardedHost).or(request.host())?).ok()?;
    // A server may lose the port. Any other port that it names belongs to another listener, which may have no TLS.
    let is_same_host = is_same_authority(target, host)
        || host.rsplit_once(':').is_some_and(|(name, _)| is_same_authority(target, name));
    is_same_host.then(|| format!("https://{host}{}{}", url.path, url.suffix))
}

fn translate(context: &RequestContext, request: &Request, location: &str) -> Option<String> {
    let (route, endpoint) = (context.route(), context.metrics.endpoint()?);
    let (rewrite, base_path) = (&route.rewrite, &endpoint.address.base_path);
    let is_rewritten = rewrite.prefix.is_some() || rewrite.host.is_some() || !base_path.is_empty();
    // An internal call may need another scheme, even if its host and path are unchanged.
    let may_differ = is_rewritten || context.is_internal;
    if !may_differ {
        return None;
    }
    let url = Url::parse(location)?;
    let host = std::str::from_utf8(request.host().unwrap_or_default()).ok()?;
    let names = |other: &str| url.authority.is_some_and(|own| is_same_authority(own, other));
    let is_own_host = url.authority.is_none() || names(host);
    let source = context.local.table.routes.source(context.route_index);
    // nginx combines the caller's host with its own port.
    let has_own_port =
        || host.rsplit_once(':').is_some_and(|(name, _)| names(&format!("{name}:{}", endpoint.address.port)));
    // `rewrite.host` may be a public name, to which the endpoint redirects on purpose.
    let is_internal_host = names(&endpoint.authority)
        || source == Source::Internal && has_own_port()
        || rewrite.location == LocationMode::Always && rewrite.host.as_deref().is_some_and(names);
    if !is_own_host && (!is_internal_host || host.is_empty()) {
        return None;
    }
    let public = prefix::matched(route, request);
    let internal = format!("{base_path}{}", rewrite.prefix.as_ref().map_or("", |(_, to)| to));
    let rest = below(url.path, &internal)?;
    let is_meant = || rewrite.location == LocationMode::Auto && has_other_route(context, request, &url);
    // Another proxy may have added its own prefix in front.
    let has_public_prefix = !public.is_empty()
        && below(&internal, &public).is_none_or(str::is_empty)
        && url.path.match_indices('/').any(|(at, _)| below(&url.path[at..], &public).is_some());
    let is_correct = match source {
        Source::Internal if context.local.table.routes.adds_prefix(context.route_index) => false,
        // The own paths of a service often have its name, as in `/users/1`.
        Source::Internal => {
            !public.is_empty() && repeats(url.path, &public) >= repeats(request.path(), &public).max(1)
        }
        _ => has_public_prefix || is_own_host && is_meant(),
    };
    let path = match is_correct {
        true => url.path.to_owned(),
        false if public.is_empty() && rest.is_empty() => "/".to_owned(),
        false => format!("{public}{rest}"),
    };
    match url.authority {
        Some(authority) => {
            let authority = if is_own_host { authority } else { host };
            let scheme = scheme(context, request, &url, is_own_host);
            Some(format!("{scheme}//{authority}{path}{}", url.suffix))
        }
        // A browser would read such a path as another host.
        None if path.starts_with("//") || path.starts_with("/\\") => None,
        None => Some(format!("{path}{}", url.suffix)),
    }
}

/// Returns the scheme, with its colon, by which the client reaches the translated `url`.
fn scheme<'a>(context: &RequestContext, request: &Request, url: &Url<'a>, is_own_host: bool) -> &'a str {
    if url.scheme.is_empty() {
        return "";
    }
    // An internal listener has no TLS, whatever `X-Forwarded-Proto` has told the endpoint.
    if context.is_internal {
        return "http:";
    }
    // The endpoint chooses the scheme of a public host. The scheme of its own address means nothing to the client.
    if is_own_host {
        return url.scheme;
    }
    let is_reported = request.fields.first(Name::XForwardedProto).is_some_and(|it| it == b"https");
    if is_reported || context.scheme == "https" { "https:" } else { "http:" }
}

/// Whether a client that follows `url` reaches a different route, which the endpoint may have intended.
fn has_other_route(context: &RequestContext, request: &Request, url: &Url<'_>) -> bool {
    let query = url.suffix.strip_prefix('?').and_then(|query| query.split('#').next());
    let path = if url.path.is_empty() { "/" } else { url.path };
    let routes = &context.local.table.routes;
    let found = with_match_input(request, context.scheme, |input| {
        routes.find(path, &MatchInput { method: &Method::GET, query, ..*input })
    });
    let is_own = |index| routes.choices(index).unwrap_or(&[index]).contains(&context.route_index);
    found.is_ok_and(|index| !is_own(index))
}

/// Returns the rest of `path` if it starts with the whole segments of `prefix`.
fn below<'a>(path: &'a str, prefix: &str) -> Option<&'a str> {
    path.strip_prefix(prefix).filter(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Counts how often `prefix`, which is not empty, starts `path`.
fn repeats(path: &str, prefix: &str) -> usize {
    std::iter::successors(below(path, prefix), |rest| below(rest, prefix)).count()
}

fn is_same_authority(one: &str, other: &str) -> bool {
    fn without_default_port(authority: &str) -> &str {
        authority.strip_suffix(":80").or(authority.strip_suffix(":443")).unwrap_or(authority)
    }
    without_default_port(one).eq_ignore_ascii_case(without_default_port(other))
}

/// The parts of an HTTP URL or of a reference that starts with a slash.
struct Url<'a> {
    /// The scheme with its colon, or empty.
    scheme: &'a str,
    authority: Option<&'a str>,
    path: &'a str,
    /// The query and the fragment.
    suffix: &'a str,
}

impl<'a> Url<'a> {
    /// Returns `None` for other schemes, and for relative paths, which the client resolves against the public path.
    fn parse(text: &'a str) -> Option<Url<'a>> {
        let (text, suffix) = text.split_at(text.find(['?', '#']).unwrap_or(text.len()));
        let (scheme, rest) = text.split_at(text.find('/')?);
        match rest.strip_prefix("//") {
            Some(rest) if ["", "http:", "https:"].iter().any(|known| scheme.eq_ignore_ascii_case(known)) => {
                let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
                Some(Url { scheme, authority: Some(authority), path, suffix })
            }
            None if scheme.is_empty() => Some(Url { scheme, authority: None, path: rest, suffix }),
            _ => None,
        }
    }
}
