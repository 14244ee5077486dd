//! What a route changes about a request and its response, and where it sends clients instead.

use http::{HeaderName, HeaderValue, StatusCode};
use serde_saphyr::{Location, Spanned};

use super::super::schema::{EditsFile, RedirectFile, RewriteFile};
use super::{ConfigError, at, flaw, status};
use crate::route::path;
use crate::route::rewrite::{HeaderEdits, Redirect, RedirectPath, Rewrite};
use crate::route::rules::{PathRule, Rules};

/// Fields that say how a message is framed, where it goes and whom it comes from. They are not a route's to change.
const OURS: [&str; 15] = [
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

/// How many segments the prefix has that all paths of a route begin with.
fn prefix_segments(of: Location, key: &str, rules: &Rules) -> Result<usize, ConfigError> {
    let mut counts = rules.paths.iter().map(|path| match path {
        PathRule::Prefix(prefix) => Some(prefix.matches('/').count()),
        PathRule::Exact(_) | PathRule::Regex(_) => None,
    });
    let first = counts.next().flatten();
    match first.filter(|_| counts.all(|count| count == first)) {
        Some(count) => Ok(count),
        None => {
            let message = format!(
                "{key} replaces the prefix that match.path names, and only prefixes of as many segments"
            );
            flaw(of, message)
        }
    }
}

/// A path to put in place of a prefix.
fn replacement(text: &Spanned<String>) -> Result<String, ConfigError> {
    let path = at(text, path::configured(&text.value).map_err(|e| format!("{:?}: {e}", text.value)))?;
    Ok(path.trim_end_matches('/').to_owned())
}

pub fn rewrite(file: &Spanned<RewriteFile>, rules: &Rules) -> Result<Rewrite, ConfigError> {
    let of = &file.value;
    let prefix = match (of.strip_prefix.unwrap_or_default(), &of.replace_prefix) {
        (true, Some(_)) => {
            return flaw(file.referenced, "stripPrefix and replacePrefix exclude each other; leave one out");
        }
        (true, None) => Some((prefix_segments(file.referenced, "stripPrefix", rules)?, String::new())),
        (false, Some(to)) => {
            Some((prefix_segments(to.referenced, "replacePrefix", rules)?, replacement(to)?))
        }
        (false, None) => None,
    };
    let host = of.host.as_ref().map(authority).transpose()?;
    Ok(Rewrite { prefix, host })
}

/// A host that may have a port.
fn authority(text: &Spanned<String>) -> Result<String, ConfigError> {
    let good = text.value.parse::<http::uri::Authority>();
    match good.ok().filter(|a| !a.as_str().contains('@')) {
        Some(authority) => Ok(authority.to_string()),
        None => flaw(text.referenced, format!("host {:?} is not host or host:port", text.value)),
    }
}

pub fn redirect(file: &Spanned<RedirectFile>, rules: &Rules) -> Result<Redirect, ConfigError> {
    let of = &file.value;
    let code = of.status.as_ref().map_or(Ok(StatusCode::FOUND), |code| match code.value {
        301 | 302 | 303 | 307 | 308 => status(code, 301, 308),
        other => {
            flaw(code.referenced, format!("a redirect has status 301, 302, 303, 307 or 308, not {other}"))
        }
    })?;
    let parts = of.scheme.is_some() || of.host.is_some() || of.path.is_some() || of.prefix.is_some();
    match &of.to {
        Some(to) if parts => {
            flaw(to.referenced, "to is a whole URL; scheme, host, path and prefix change parts of one")
        }
        Some(to) => redirect_to(to, code),
        None if !parts => {
            flaw(file.referenced, "a redirect says where: to, or some of scheme, host, path and prefix")
        }
        None => {
            let scheme = of.scheme.as_ref().map(|scheme| match scheme.value.as_str() {
                "http" | "https" => Ok(scheme.value.clone()),
                other => flaw(scheme.referenced, format!("scheme is http or https, not {other:?}")),
            });
            let path = match (&of.path, &of.prefix) {
                (Some(_), Some(prefix)) => {
                    return flaw(prefix.referenced, "path and prefix exclude each other; leave one out");
                }
                (Some(path), None) if !path.value.starts_with('/') => {
                    return flaw(path.referenced, "a path begins with a slash");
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

fn redirect_to(to: &Spanned<String>, status: StatusCode) -> Result<Redirect, ConfigError> {
    let uri: Option<http::Uri> = to.value.parse().ok();
    let uri =
        uri.filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")) && uri.authority().is_some());
    let Some(uri) = uri else {
        return flaw(to.referenced, format!("{:?} is not a URL; write https://host/path", to.value));
    };
    let authority = uri.authority().map(http::uri::Authority::as_str).unwrap_or_default();
    let rest = to.value.splitn(4, '/').nth(3).map(|rest| format!("/{rest}"));
    let path = rest.map_or(Ok(RedirectPath::Kept), |rest| at(to, visible(&rest)).map(RedirectPath::Whole))?;
    let scheme = uri.scheme_str().map(str::to_owned);
    Ok(Redirect { status, scheme, host: Some(authority.to_owned()), path })
}

/// What can stand in a Location field as it is.
fn visible(text: &str) -> Result<String, &'static str> {
    match text.bytes().all(|b| b.is_ascii_graphic()) {
        true => Ok(text.to_owned()),
        false => Err("write spaces and letters beyond ASCII percent-encoded here"),
    }
}

pub fn edits(file: &EditsFile) -> Result<HeaderEdits, ConfigError> {
    let mut edits = HeaderEdits::default();
    for (fields, sets) in [(&file.set, true), (&file.add, false)] {
        let Some(fields) = fields else { continue };
        for (name, value) in &fields.value {
            let known = changeable(fields, name)?;
            let good =
                HeaderValue::from_str(&value.0).ok().filter(|v| v.as_bytes().trim_ascii() == v.as_bytes());
            if good.is_none() {
                return flaw(
                    fields.referenced,
                    format!("{name}: a header's value is one line of plain text, without space around it"),
                );
            }
            match sets {
                true => edits.set(known.as_str(), &value.0),
                false => edits.add(known.as_str(), &value.0),
            }
        }
    }
    if let Some(names) = &file.remove {
        for name in &names.value.0 {
            edits.remove(changeable(names, name)?.as_str());
        }
    }
    Ok(edits)
}

fn changeable<T>(of: &Spanned<T>, name: &str) -> Result<HeaderName, ConfigError> {
    let known = at(of, HeaderName::try_from(name).map_err(|_| format!("{name:?} is no header's name")))?;
    match OURS.contains(&known.as_str()) {
        false => Ok(known),
        true if known == "host" => flaw(of.referenced, "the host is changed by rewrite.host"),
        true => flaw(
            of.referenced,
            format!(
                "{known} belongs to the connection or says where a request comes from; a route cannot change it"
            ),
        ),
    }
}
