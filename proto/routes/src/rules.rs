//! The match conditions of a route: host, path, method, headers and query.

use std::fmt;

use http::Method;
use percent_encoding::percent_decode;

use super::path;
use super::pattern::Pattern;

/// Tests whether any value of the header with the given lower-case name satisfies a predicate.
pub type AnyField<'a> = &'a dyn Fn(&str, &dyn Fn(&[u8]) -> bool) -> bool;

/// The parts of a request head, other than the path, that routes match on.
pub struct MatchInput<'a> {
    /// The host with its optional port, or `None` if the request has none.
    pub host: Option<&'a [u8]>,
    /// The method.
    pub method: &'a Method,
    /// The query, without its question mark.
    pub query: Option<&'a str>,
    /// Gives access to the headers.
    pub any_field: AnyField<'a>,
}

/// The conditions of one route. A request must match one entry of each non-empty host, path and method list, and every
/// header and query condition.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    /// One of these hosts.
    pub hosts: Vec<Host>,
    /// One of these paths.
    pub paths: Vec<PathRule>,
    /// One of these methods.
    pub methods: Vec<Method>,
    /// All of these headers, with lower-case names.
    pub fields: Vec<(String, ValueRule)>,
    /// All of these query parameters.
    pub query: Vec<(String, ValueRule)>,
    /// Whether the route restricts access. See [`crate::matcher::protected`].
    pub is_protected: bool,
}

/// A host condition, in lower case and without a port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Host {
    /// Matches exactly this host.
    Exact(String),
    /// Matches every subdomain of this name, as in `*.example.com`.
    Wildcard(String),
}

/// A condition on the normalised path.
#[derive(Clone, Debug)]
pub enum PathRule {
    /// Matches exactly this path.
    Exact(String),
    /// Matches whole segments: `/a` matches `/a` and `/a/b`, but not `/ab`. Stored without a trailing slash, so the
    /// root is empty.
    Prefix(String),
    /// Matches if the regex matches the whole path.
    Regex(Pattern),
}

/// A condition on the value of a header or query parameter.
#[derive(Clone, Debug)]
pub enum ValueRule {
    /// Matches any value.
    Present,
    /// Matches exactly this value.
    Exact(String),
    /// Matches if the regex matches the whole value.
    Regex(Pattern),
}

impl Host {
    /// Parses `shop.example.com`, `*.example.com` or an IP address from the configuration.
    pub fn configured(text: &str) -> Result<Host, &'static str> {
        if text.chars().count() > HOST_BYTES_MAX + "*..".len() {
            return Err("a host can have at most 255 bytes");
        }
        let lower =
            crate::idn::to_ascii(text).ok_or("write this name in Punycode, which starts with xn--")?;
        let name = lower.strip_suffix('.').unwrap_or(&lower);
        let (name, wild) = name.strip_prefix("*.").map_or((name, false), |rest| (rest, true));
        let is_v6 = name.starts_with('[') && name.ends_with(']');
        let is_plain = |b: u8| b.is_ascii_alphanumeric() || b"-_.".contains(&b);
        match name {
            "*" if !wild => Err("omit the host key to match every host"),
            _ if name.contains('/') => {
                Err("a host has no scheme or path; write only the name, as in shop.example.com")
            }
            _ if name.contains('*') => Err("a wildcard must be the whole first label, as in *.example.com"),
            _ if is_v6 && !wild => Ok(Host::Exact(name.to_owned())),
            _ if name.contains(':') => {
                Err("a host cannot have a port, because ports are ignored in matching")
            }
            _ if name.is_empty() || name.len() > HOST_BYTES_MAX || !name.bytes().all(is_plain) => {
                Err("a host must be a name such as shop.example.com or *.example.com, or an IP address")
            }
            _ if wild => Ok(Host::Wildcard(name.to_owned())),
            _ => Ok(Host::Exact(name.to_owned())),
        }
    }

    /// Returns the name, without the `*.` of a wildcard.
    pub fn name(&self) -> &str {
        match self {
            Host::Exact(name) | Host::Wildcard(name) => name,
        }
    }

    /// Whether a request for `name`, which is in lower case, matches.
    pub fn matches(&self, name: &str) -> bool {
        match self {
            Host::Exact(exact) => exact == name,
            Host::Wildcard(parent) => parents(name).any(|other| other == parent),
        }
    }

    /// Whether every name that matches `other` matches this host too.
    pub fn covers(&self, other: &Host) -> bool {
        self == other || matches!(self, Host::Wildcard(_)) && self.matches(other.name())
    }

    /// Whether some name matches both hosts.
    pub fn overlaps(&self, other: &Host) -> bool {
        self.covers(other) || other.covers(self)
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Host::Exact(name) => f.pad(name),
            Host::Wildcard(name) => f.pad(&format!("*.{name}")),
        }
    }
}

/// Iterates over the names above `name`, longest first: `b.c` and `c` for `a.b.c`.
pub fn parents(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices('.').filter(|(at, _)| *at > 0).map(|(at, _)| &name[at + 1..])
}

impl PathRule {
    /// Returns the path, or `~` and the regex.
    pub fn pattern(&self) -> String {
        match self {
            PathRule::Prefix(path) if path.is_empty() => "/".to_owned(),
            PathRule::Exact(path) | PathRule::Prefix(path) => path.clone(),
            PathRule::Regex(regex) => format!("~{}", regex.source()),
        }
    }

    /// Whether the normalised `path` matches.
    pub fn matches(&self, path: &str) -> bool {
        match self {
            PathRule::Exact(exact) => exact == path,
            PathRule::Prefix(prefix) => path::is_below(path, prefix),
            PathRule::Regex(regex) => regex.is_match(path.as_bytes()),
        }
    }
}

/// Maximum length of a DNS name (RFC 1035 §2.3.4).
pub const HOST_BYTES_MAX: usize = 255;

/// Writes `host` to `buffer` in lower case, without its port and trailing dot. Returns `None` if it is too long.
pub fn host_name<'a>(host: &[u8], buffer: &'a mut [u8; HOST_BYTES_MAX]) -> Option<&'a str> {
    let colon = host.iter().rposition(|&b| b == b':');
    let name = match colon {
        Some(at) if host[at + 1..].iter().all(u8::is_ascii_digit) => &host[..at],
        _ => host,
    };
    let name = name.strip_suffix(b".").unwrap_or(name);
    let buffer = buffer.get_mut(..name.len())?;
    buffer.copy_from_slice(name);
    buffer.make_ascii_lowercase();
    std::str::from_utf8(buffer).ok()
}

impl ValueRule {
    /// Whether `value` matches.
    pub fn allows(&self, value: &[u8]) -> bool {
        match self {
            ValueRule::Present => true,
            ValueRule::Exact(text) => text.as_bytes() == value,
            // In Unicode mode, `.` does not match a byte that is not UTF-8. Such a byte must not hide the rest of the value.
            ValueRule::Regex(regex) => {
                regex.is_match(value)
                    || !value.is_ascii() && regex.is_match(String::from_utf8_lossy(value).as_bytes())
            }
        }
    }

    fn same(&self, other: &ValueRule) -> bool {
        match (self, other) {
            (ValueRule::Present, _) => true,
            (ValueRule::Exact(a), ValueRule::Exact(b)) => a == b,
            (ValueRule::Regex(a), ValueRule::Regex(b)) => a.as_str() == b.as_str(),
            _ => false,
        }
    }
}

impl Rules {
    /// Whether the method, headers and query match.
    pub fn allow(&self, input: &MatchInput<'_>) -> bool {
        (self.methods.is_empty() || self.methods.contains(input.method))
            && self.fields.iter().all(|(name, rule)| (input.any_field)(name, &|value| rule.allows(value)))
            && (self.query.is_empty() || self.allow_query(input.query.unwrap_or_default()))
    }

    fn allow_query(&self, query: &str) -> bool {
        self.query.iter().all(|(name, rule)| {
            let of_name =
                |pair: &&str| parameter(pair.split('=').next().unwrap_or_default()) == name.as_bytes();
            let pair = query.split('&').find(of_name);
            pair.is_some_and(|pair| {
                rule.allows(&parameter(pair.split_once('=').map_or("", |(_, value)| value)))
            })
        })
    }

    /// Whether `path` is one of the exact paths or prefixes.
    pub fn has_path(&self, path: &str) -> bool {
        self.paths
            .iter()
            .any(|rule| matches!(rule, PathRule::Exact(own) | PathRule::Prefix(own) if own == path))
    }

    /// Whether every request that matches `other` also matches these rules, ignoring host and path.
    pub fn cover(&self, other: &Rules) -> bool {
        let within = |mine: &[(String, ValueRule)], theirs: &[(String, ValueRule)]| {
            mine.iter().all(|(name, rule)| theirs.iter().any(|(n, r)| n == name && rule.same(r)))
        };
        let methods = self.methods.is_empty()
            || !other.methods.is_empty() && other.methods.iter().all(|m| self.methods.contains(m));
        methods && within(&self.fields, &other.fields) && within(&self.query, &other.query)
    }

    /// Returns the specificity of the method, header and query conditions. Higher ranks are tried first.
    pub fn rank(&self) -> (bool, usize, usize) {
        (!self.methods.is_empty(), self.fields.len(), self.query.len())
    }
}

/// Decodes a name or value as `application/x-www-form-urlencoded` (WHATWG URL).
fn parameter(text: &str) -> Vec<u8> {
    let spaced: Vec<u8> = text.bytes().map(|b| if b == b'+' { b' ' } else { b }).collect();
    percent_decode(&spaced).collect()
}
