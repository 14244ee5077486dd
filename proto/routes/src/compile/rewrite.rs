//! Compiles a route's `rewrite`, `redirect`, `requestHeaders` and `responseHeaders`.

use flux_config::yaml::{Location, Problem, Spanned};
use http::{HeaderName, HeaderValue, StatusCode};

use super::{at, fail, status};
use crate::path;
use crate::rewrite::{HeaderEdits, Redirect, RedirectPath, Rewrite};
use crate::rules::{PathRule, Rules};
use crate::schema::{EditsFile, RedirectFile, RewriteFile};

/// Headers that control framing, addressing or the client's identity. A route cannot change them.
pub const MANAGED_HEADERS: [&str; 15] = [
    "connection",
    "content-length",
    "expect",
    "host",
    "http2-settings",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "x-forwarded-for",
    "x-request-id",
];

/// Returns the number of segments in the route's path prefixes. Fails unless all paths are prefixes of equal depth.
fn prefix_segments(of: Location, key: &str, rules: &Rules) -> Result<usize, Problem> {
    let mut counts = rules.paths.iter().map(|path| match path {
        PathRule::Prefix(prefix) => Some(prefix.matches('/').count()),
        PathRule::Exact(_) | PathRule::Regex(_) => None,
    });
    let first = counts.next().flatten();
    match first.filter(|_| counts.all(|count| count == first)) {
        Some(count) => Ok(count),
        None => {
            let message = format!(
                "{key} requires match.path to contain only prefixes, all with the same number of segments"
            );
            fail(of, message)
        }
    }
}

/// Validates the path that replaces a prefix.
fn replacement(text: &Spanned<String>) -> Result<String, Problem> {
    let path = at(text, path::configured(&text.value).map_err(|e| format!("{:?}: {e}", text.value)))?;
    Ok(path.trim_end_matches('/').to_owned())
}

pub fn rewrite(file: &Spanned<RewriteFile>, rules: &Rules) -> Result<Rewrite, Problem> {
    let of = &file.value;
    let prefix = match (of.strip_prefix.unwrap_or_default(), &of.replace_prefix) {
        (true, Some(_)) => {
            return fail(file.referenced, "stripPrefix and replacePrefix cannot be combined; remove one");
        }
        (true, None) => Some((prefix_segments(file.referenced, "stripPrefix", rules)?, String::new())),
        (false, Some(to)) => {
            Some((prefix_segments(to.referenced, "replacePrefix", rules)?, replacement(to)?))
        }
        (false, None) => None,
    };
    let host = of.host.as_ref().map(authority).transpose()?;
    Ok(Rewrite { prefix, host, location: of.location.unwrap_or_default() })
}

/// Validates a host with an optional port.
fn authority(text: &Spanned<String>) -> Result<String, Problem> {
    let good = text.value.parse::<http::uri::Authority>();
    match good.ok().filter(|a| !a.as_str().contains('@')) {
        Some(authority) => Ok(authority.to_string()),
        None => fail(text.referenced, format!("host {:?} is not host or host:port", text.value)),
    }
}

pub fn redirect(file: &Spanned<RedirectFile>, rules: &Rules) -> Result<Redirect, Problem> {
    let of = &file.value;
    let code = of.status.as_ref().map_or(Ok(StatusCode::FOUND), |code| match code.value {
        301 | 302 | 303 | 307 | 308 => status(code, 301, 308),
        other => {
            fail(code.referenced, format!("redirect status must be 301, 302, 303, 307 or 308, not {other}"))
        }
    })?;
    let parts = of.scheme.is_some() || of.host.is_some() || of.path.is_some() || of.prefix.is_some();
    match &of.to {
        Some(to) if parts => fail(
            to.referenced,
            "to is a complete URL and cannot be combined with scheme, host, path or prefix",
        ),
        Some(to) => redirect_to(to, code),
        None if !parts => fail(
            file.referenced,
            "a redirect needs either to, or at least one of scheme, host, path and prefix",
        ),
        None => {
            let scheme = of.scheme.as_ref().map(|scheme| match scheme.value.as_str() {
                "http" | "https" => Ok(scheme.value.clone()),
                other => fail(scheme.referenced, format!("scheme must be http or https, not {other:?}")),
            });
            let path = match (&of.path, &of.prefix) {
                (Some(_), Some(prefix)) => {
                    return fail(prefix.referenced, "path and prefix cannot be combined; remove one");
                }
                (Some(path), None) if !path.value.starts_with('/') => {
                    return fail(path.referenced, "a path must begin with a slash");
                }
                (Some(path), None) => RedirectPath::Whole(at(path, visible(&path.value))?),
                (None, Some(to)) => {
                    RedirectPath::Prefix(prefix_segments(to.referenced, "prefix", rules)?, replacement(to)?)
                }
                (None, None) => RedirectPath::Kept,
            };
            let host = of.host.as_ref().map(authority).transpose()?;
            Ok(Redirect { status: code, scheme: scheme.transpose()?, host, path })
        }
    }
}

fn redirect_to(to: &Spanned<String>, status: StatusCode) -> Result<Redirect, Problem> {
    let uri: Option<http::Uri> = to.value.parse().ok();
    let uri =
        uri.filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")) && uri.authority().is_some());
    let Some(uri) = uri else {
        return fail(to.referenced, format!("{:?} is not a URL; write https://host/path", to.value));
    };
    let authority = uri.authority().map(http::uri::Authority::as_str).unwrap_or_default();
    let rest = to.value.splitn(4, '/').nth(3).map(|rest| format!("/{rest}"));
    let path = rest.map_or(Ok(RedirectPath::Kept), |rest| at(to, visible(&rest)).map(RedirectPath::Whole))?;
    let scheme = uri.scheme_str().map(str::to_owned);
    Ok(Redirect { status, scheme, host: Some(authority.to_owned()), path })
}

/// Checks that `text` can be used in a Location header without escaping.
fn visible(text: &str) -> Result<String, &'static str> {
    match text.bytes().all(|b| b.is_ascii_graphic()) {
        true => Ok(text.to_owned()),
        false => Err("spaces and non-ASCII characters must be percent-encoded here"),
    }
}

pub fn edits(file: &EditsFile) -> Result<HeaderEdits, Problem> {
    let mut edits = HeaderEdits::default();
    for (fields, sets) in [(&file.set, true), (&file.add, false)] {
        let Some(fields) = fields else { continue };
        for (name, value) in &fields.value {
            let known = changeable(fields, name)?;
            // A YAML block, which starts with `>` or `|`, ends with a line feed.
            let value = value.trim_end_matches('\n');
            let good =
                HeaderValue::from_str(value).ok().filter(|v| v.as_bytes().trim_ascii() == v.as_bytes());
            if good.is_none() {
                return fail(
                    fields.referenced,
                    format!(
                        "{name}: a header value must be one line of ASCII text, without accents and without leading or trailing whitespace"
                    ),
                );
            }
            match sets {
                true => edits.set(known.as_str(), value),
                false => edits.add(known.as_str(), value),
            }
        }
    }
    if let Some(names) = &file.remove {
        for name in &names.value {
            edits.remove(changeable(names, name)?.as_str());
        }
    }
    Ok(edits)
}

fn changeable<T>(of: &Spanned<T>, name: &str) -> Result<HeaderName, Problem> {
    let known =
        at(of, HeaderName::try_from(name).map_err(|_| format!("{name:?} is not a valid header name")))?;
    match MANAGED_HEADERS.contains(&known.as_str()) {
        false => Ok(known),
        true if known == "host" => fail(of.referenced, "use rewrite.host to change the Host header"),
        true => fail(
            of.referenced,
            format!("a route cannot change {known}, because the balancer manages that header"),
        ),
    }
}
