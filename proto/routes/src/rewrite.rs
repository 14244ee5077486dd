//! Path and host rewrites, header edits, redirects and direct responses.

use bytes::Bytes;
use http::StatusCode;

use super::path;

#[cfg(test)]
mod tests;

/// Changes to a request's path and host before it is forwarded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rewrite {
    /// The number of segments in the matched prefix, and its replacement: empty, or a path without a trailing slash.
    pub prefix: Option<(usize, String)>,
    /// The Host header to send upstream.
    pub host: Option<String>,
    /// When the `Location` of a response is translated back.
    pub location: LocationMode,
}

/// A value of `rewrite.location`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(remote = "Self", rename_all = "snake_case")]
pub enum LocationMode {
    /// Unless the location leads to another route or to the host in `rewrite.host`.
    #[default]
    Auto,
    /// In those cases too.
    Always,
    /// The header passes unchanged.
    Never,
}

flux_config::any_case!(LocationMode);

impl Rewrite {
    /// Rewrites a matched request target, which may have a query. Returns `None` if it is unchanged.
    pub fn target(&self, target: &str) -> Option<String> {
        let (segments, to) = self.prefix.as_ref()?;
        let (path, query) = split(target);
        if !path.starts_with('/') {
            return None;
        }
        let mut out = format!("{to}{}", path::rest(path, *segments));
        if !out.starts_with('/') {
            out.insert(0, '/');
        }
        out.push_str(query);
        Some(out)
    }
}

/// A redirect response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redirect {
    /// 301, 302, 303, 307 or 308.
    pub status: StatusCode,
    /// `http` or `https`, or `None` to keep the request's scheme.
    pub scheme: Option<String>,
    /// The host with an optional port, or `None` to keep the request's host.
    pub host: Option<String>,
    /// The path to redirect to.
    pub path: RedirectPath,
}

/// The path of a redirect. The request's query is kept unless the new path has its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RedirectPath {
    /// Keep the request's path.
    Kept,
    /// Use this path.
    Whole(String),
    /// Replace this many leading segments with the given prefix.
    Prefix(usize, String),
}

impl Redirect {
    /// Returns the Location for a request with this scheme, host and target.
    pub fn location(&self, scheme: &str, host: &str, target: &str) -> String {
        let (path, query) = split(target);
        let to = match &self.path {
            RedirectPath::Kept => target.to_owned(),
            RedirectPath::Whole(whole) if whole.contains('?') => whole.clone(),
            RedirectPath::Whole(whole) => format!("{whole}{query}"),
            RedirectPath::Prefix(segments, to) => {
                let rest = path::rest(path, *segments);
                let slash = if to.is_empty() && rest.is_empty() { "/" } else { "" };
                format!("{to}{slash}{rest}{query}")
            }
        };
        let to_scheme = self.scheme.as_deref().unwrap_or(scheme);
        let host = match &self.host {
            Some(host) => host.as_str(),
            // Drop the port, because it belongs to the old scheme.
            None if to_scheme != scheme => without_port(host),
            None => host,
        };
        format!("{to_scheme}://{host}{to}")
    }
}

/// A fixed response that the balancer sends without contacting an endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectResponse {
    /// The status code.
    pub status: StatusCode,
    /// The content type.
    pub kind: String,
    /// The body, shared by all responses.
    pub text: Bytes,
}

/// Changes to a message's headers: first the headers in `dropped` are removed, then `added_lines` are appended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeaderEdits {
    /// Header names in lower case.
    dropped: Vec<String>,
    /// Complete header lines, each ending in CRLF.
    added_lines: Vec<u8>,
}

impl HeaderEdits {
    /// No changes.
    pub const NONE: HeaderEdits = HeaderEdits { dropped: Vec::new(), added_lines: Vec::new() };

    /// Replaces all existing headers called `name` with this one.
    pub fn set(&mut self, name: &str, value: &str) {
        self.remove(name);
        self.add(name, value);
    }

    /// Appends a header.
    pub fn add(&mut self, name: &str, value: &str) {
        for part in [name, ": ", value, "\r\n"] {
            self.added_lines.extend_from_slice(part.as_bytes());
        }
    }

    /// Removes all existing headers called `name`.
    pub fn remove(&mut self, name: &str) {
        self.dropped.push(name.to_ascii_lowercase());
    }

    /// Whether there are no changes.
    pub fn is_empty(&self) -> bool {
        self.dropped.is_empty() && self.added_lines.is_empty()
    }

    /// Whether headers called `name` are removed.
    pub fn drops(&self, name: &[u8]) -> bool {
        self.dropped.iter().any(|d| name.eq_ignore_ascii_case(d.as_bytes()))
    }

    /// Like [`HeaderEdits::drops`], but treats hyphens and underscores as equal, as CGI and WSGI do.
    pub fn drops_any_spelling(&self, name: &[u8]) -> bool {
        let plain = |b: u8| if b == b'_' { b'-' } else { b.to_ascii_lowercase() };
        self.dropped.iter().any(|d| d.bytes().map(plain).eq(name.iter().copied().map(plain)))
    }

    /// Returns the header lines to append, each ending in CRLF.
    pub fn added_lines(&self) -> &[u8] {
        &self.added_lines
    }
}

/// Splits a target into its path and its query, which keeps the question mark.
fn split(target: &str) -> (&str, &str) {
    target.split_at(target.find('?').unwrap_or(target.len()))
}

fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|b| b.is_ascii_digit()) => name,
        _ => host,
    }
}
