//! Decides where a redirect leads. Does no I/O.

#[cfg(test)]
mod tests;

use http::header;
use http::response::Parts;
use http::uri::Authority;

/// Returns the `Location` of a response that is a redirect.
pub fn location(head: &Parts) -> Option<&str> {
    let is_redirect = matches!(head.status.as_u16(), 301..=303 | 307 | 308);
    head.headers.get(header::LOCATION).filter(|_| is_redirect)?.to_str().ok()
}

/// Returns the path and query that `location` means after a request for `from`; see RFC 3986, section 5.2. Returns `None`
/// if it changes the scheme, or names a host and port that are not among `names`.
pub fn resolve(location: &str, from: &str, is_tls: bool, names: &[&str]) -> Option<String> {
    let (own_scheme, default_port) = if is_tls { ("https", 443) } else { ("http", 80) };
    let mut rest = location.split('#').next().unwrap_or_default();
    if let Some((scheme, after)) = rest.split_once(':').filter(|(scheme, _)| !scheme.contains(['/', '?'])) {
        rest = scheme.eq_ignore_ascii_case(own_scheme).then_some(after)?;
    }
    let mut from = from;
    if let Some(after) = rest.strip_prefix("//") {
        let origin = |name: &str| {
            let name: Authority = name.parse().ok()?;
            Some((name.host().to_ascii_lowercase(), name.port_u16().unwrap_or(default_port)))
        };
        let (name, path) = after.split_at(after.find(['/', '?']).unwrap_or(after.len()));
        let named = origin(name)?;
        names.iter().find(|known| origin(known).as_ref() == Some(&named))?;
        (rest, from) = (path, "/");
    }
    let (path, query) = rest.split_at(rest.find('?').unwrap_or(rest.len()));
    let base = from.split('?').next().unwrap_or_default();
    let path = match path {
        "" if query.is_empty() => return Some(from.to_owned()),
        "" => base.to_owned(),
        _ if path.starts_with('/') => path.to_owned(),
        _ => format!("{}/{path}", base.rsplit_once('/').unwrap_or_default().0),
    };
    Some(format!("{}{query}", without_dot_segments(&path)))
}

fn without_dot_segments(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    if path.ends_with("/.") || path.ends_with("/..") {
        segments.push("");
    }
    format!("/{}", segments.join("/"))
}
