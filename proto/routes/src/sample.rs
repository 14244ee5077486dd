//! Describes typical requests of a route as its instances receive them, for health checks.

use crate::rewrite::{HeaderEdits, Rewrite};
use crate::rules::{Host, PathRule, Rules, ValueRule};

/// The most samples that the checks of one service use for each scheme. It bounds the work of a check.
pub const SAMPLES_MAX: usize = 32;

/// The parts of a forwarded request that do not depend on the client.
#[derive(Debug)]
pub struct Sample {
    /// `Host`, unless the route takes any.
    pub host: Option<String>,
    /// The other headers, with lower-case names.
    pub headers: Vec<(String, String)>,
}

/// Returns a name that matches `host`.
pub fn name(host: &Host) -> String {
    match host {
        Host::Exact(name) => name.clone(),
        Host::Wildcard(parent) => format!("www.{parent}"),
    }
}

/// Returns a request for each host of a route, from a client that uses `scheme`.
pub fn requests(rules: &Rules, rewrite: &Rewrite, edits: &HeaderEdits, scheme: &str) -> Vec<Sample> {
    let added = String::from_utf8_lossy(edits.added_lines());
    let prefix = match (rules.paths.first(), &rewrite.prefix) {
        (Some(PathRule::Prefix(from)), Some((_, to))) => from.strip_suffix(to.as_str()),
        _ => None,
    };
    let sample = |host: Option<String>| {
        let mut headers = vec![("x-forwarded-proto", scheme)];
        headers.extend(host.as_deref().map(|host| ("x-forwarded-host", host)));
        headers.extend(
            prefix.filter(|prefix| prefix.starts_with('/')).map(|prefix| ("x-forwarded-prefix", prefix)),
        );
        for (name, rule) in rules.fields.iter().filter(|(name, _)| name.starts_with("x-")) {
            if let ValueRule::Exact(value) = rule {
                headers.retain(|(other, _)| *other != name.as_str());
                headers.push((name.as_str(), value.as_str()));
            }
        }
        headers.retain(|(name, _)| !edits.drops_any_spelling(name.as_bytes()));
        headers.extend(added.lines().filter_map(|line| line.split_once(": ")));
        let headers = headers.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        Sample { host: rewrite.host.clone().or(host), headers }
    };
    let named = rules.hosts.iter().take(SAMPLES_MAX).map(|host| Some(name(host)));
    named.chain(rules.hosts.is_empty().then_some(None)).map(sample).collect()
}
