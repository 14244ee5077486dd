//! The one-word form of a route: `HOST`, `HOST/PATH`, `/PATH` or a URL.

use std::time::Duration;

use serde_json::json;

use crate::path;
use crate::rules::Host;

/// The flags that go with a route in its one-word form.
#[derive(Clone, Debug, Default)]
pub struct Shorthand {
    /// Whether to remove the path before forwarding. A route without a path ignores it.
    pub strip_prefix: bool,
    /// The name of an access policy.
    pub policy: Option<String>,
    /// Whether a request body is read before an instance is chosen.
    pub buffer_requests: bool,
    /// How long a request waits for its response.
    pub response_timeout: Option<Duration>,
}

/// Returns the route as JSON.
pub fn json(text: &str, options: &Shorthand) -> Result<String, String> {
    let text = text.trim();
    let (scheme, rest) = match text.split_once("://") {
        Some((scheme, rest)) if !scheme.contains('/') => (Some(scheme.to_ascii_lowercase()), rest),
        _ => (None, text),
    };
    let default_port = match scheme.as_deref() {
        None => "",
        Some("http") => ":80",
        Some("https") => ":443",
        Some(_) => return Err("the scheme must be http or https, or be left out".to_owned()),
    };
    if rest.contains(['?', '#']) {
        return Err("a query or fragment is not allowed; to match a query, use a routes file".to_owned());
    }
    if rest.contains(char::is_whitespace) || rest.split('/').next().is_some_and(|host| host.contains(',')) {
        return Err("write one route without spaces, and repeat the flag for several".to_owned());
    }
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let mut route = json!({});
    match host.strip_suffix(default_port).unwrap_or(host) {
        "" if scheme.is_some() || path.is_empty() => {
            return Err("write a host, a path or both, as in shop.example.com/api".to_owned());
        }
        "" => {}
        "*" => return Err("leave out the host to match every host, as in /api".to_owned()),
        host => route["match"]["host"] = Host::configured(host)?.to_string().into(),
    }
    let path = path.trim_end_matches('/');
    if !path.is_empty() {
        route["match"]["path"] = path::configured(path)?.into();
        if options.strip_prefix {
            route["rewrite"]["stripPrefix"] = true.into();
        }
    }
    if let Some(policy) = &options.policy {
        route["policy"] = policy.as_str().into();
    }
    if options.buffer_requests {
        route["bufferRequests"] = true.into();
    }
    if let Some(timeout) = options.response_timeout {
        let text = match timeout.as_millis() {
            ms if ms % 60_000 == 0 => format!("{}m", ms / 60_000),
            ms if ms % 1_000 == 0 => format!("{}s", ms / 1_000),
            ms => format!("{ms}ms"),
        };
        route["timeouts"]["response"] = text.into();
    }
    Ok(route.to_string())
}
