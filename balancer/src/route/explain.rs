//! Describes the conditions of routes, and why a request matches one and not the others. Only the admin API uses it.

use flux_routes::tags::SCHEME;

use super::matcher::MatchError;
use super::path;
use super::rules::{HOST_BYTES_MAX, Host, MatchInput, PathRule, Rules, ValueRule, host_name};
use super::{Routes, Source};

/// Parts of the names of headers and query parameters whose values are probably credentials.
const CREDENTIAL_NAMES: [&str; 7] = ["auth", "cookie", "key", "pass", "secret", "sig", "token"];

impl Routes {
    /// Describes each condition of the route at `index`, without the values that may be credentials.
    pub fn conditions(&self, index: usize) -> Vec<String> {
        if let Some(target) = self.tcp_target(index) {
            let names: Vec<String> = target.names.iter().map(ToString::to_string).collect();
            return vec![match names.is_empty() {
                true => "every connection to the listener".to_owned(),
                false => format!("server name {}", names.join(" or ")),
            }];
        }
        let Some(rules) = self.rules(index) else { return Vec::new() };
        let path = |rule: &PathRule| match rule {
            PathRule::Exact(path) => format!("= {path}"),
            PathRule::Prefix(path) if path.is_empty() => "/".to_owned(),
            PathRule::Prefix(path) => path.clone(),
            PathRule::Regex(regex) => format!("~ {}", regex.source()),
        };
        let value = |kind: &str, (name, rule): &(String, ValueRule)| match rule {
            ValueRule::Exact(scheme) if name == SCHEME => format!("scheme {scheme}"),
            ValueRule::Present => format!("{kind} {name}"),
            _ if CREDENTIAL_NAMES.iter().any(|part| name.to_ascii_lowercase().contains(part)) => {
                format!("{kind} {name} (value hidden)")
            }
            ValueRule::Exact(text) => format!("{kind} {name} = {text}"),
            ValueRule::Regex(regex) => format!("{kind} {name} ~ {}", regex.source()),
        };
        let choices: [(&str, Vec<String>); 3] = [
            ("method", rules.methods.iter().map(ToString::to_string).collect()),
            ("host", rules.hosts.iter().map(ToString::to_string).collect()),
            ("path", rules.paths.iter().map(path).collect()),
        ];
        let choices = choices.iter().filter(|(_, list)| !list.is_empty());
        let choices = choices.map(|(kind, list)| format!("{kind} {}", list.join(" or ")));
        let headers = rules.fields.iter().map(|field| value("header", field));
        choices.chain(headers).chain(rules.query.iter().map(|pair| value("query", pair))).collect()
    }

    /// Returns the routes other than `chosen`, with the reason that each does not get the request. Of the routes from the
    /// registry, those for other hosts are left out.
    pub fn explain_unmatched(
        &self,
        chosen: usize,
        path: &str,
        input: &MatchInput<'_>,
    ) -> Vec<(usize, String)> {
        let normal = path::read(path).map(|read| read.normal.into_owned()).unwrap_or_default();
        let mut buffer = [0; HOST_BYTES_MAX];
        let name = input.host.and_then(|host| host_name(host, &mut buffer)).unwrap_or_default();
        let others = self.iter().filter_map(|(n, _)| Some((n, self.rules(n).filter(|_| n != chosen)?)));
        let is_listed = |(n, rules): &(usize, &Rules)| {
            self.source(*n) == Source::File
                || rules.hosts.is_empty()
                || rules.hosts.iter().any(|h| h.matches(name))
        };
        let why = |(n, rules)| {
            (n, mismatch(rules, &normal, input).unwrap_or_else(|| self.outranked(n, chosen, name)))
        };
        others.filter(is_listed).map(why).collect()
    }

    /// Explains why the route at `index` does not get a request for `host` that it matches.
    fn outranked(&self, index: usize, chosen: usize, host: &str) -> String {
        let (source, is_named) = (self.source(index), |by| self.covers(by, &Host::Exact(host.to_owned())));
        let winner = &self.get(chosen).name;
        match source {
            Source::Internal => "only internal listeners serve it".to_owned(),
            Source::Stored | Source::Tag(_) if is_named(Source::File) => {
                "the balancer's file names this host".to_owned()
            }
            Source::Tag(_) if is_named(Source::Stored) => "a stored route has this host".to_owned(),
            _ if chosen == self.no_route_index() => "it would match, but the path is ambiguous".to_owned(),
            Source::Tag(_) if self.get(index).name == *winner => {
                "another declaration has the same match".to_owned()
            }
            _ => format!("it matches, but {winner} is more specific or comes first"),
        }
    }

    /// Explains a result of [`Routes::find`].
    pub fn explain_match(&self, found: Result<usize, MatchError>) -> String {
        match found {
            Ok(index) if self.source(index) == Source::Internal => {
                "the call names this internal service".to_owned()
            }
            Ok(0) if self.has_default_pool() => {
                "no stored route matches, so the default pool gets it".to_owned()
            }
            Ok(0) if !self.has_matcher() => "the only route matches every request".to_owned(),
            Ok(_) => "it is the most specific route that matches the request".to_owned(),
            Err(why) => why.to_string(),
        }
    }
}

/// Describes the first condition that a request fails, or returns `None` if it matches. `path` is normalised.
fn mismatch(rules: &Rules, path: &str, input: &MatchInput<'_>) -> Option<String> {
    let mut buffer = [0; HOST_BYTES_MAX];
    let name = input.host.and_then(|host| host_name(host, &mut buffer)).unwrap_or_default();
    if !rules.hosts.is_empty() && !rules.hosts.iter().any(|host| host.matches(name)) {
        let hosts: Vec<String> = rules.hosts.iter().map(ToString::to_string).collect();
        return Some(format!("it requires the host {}", hosts.join(" or ")));
    }
    if !rules.paths.is_empty() && !rules.paths.iter().any(|rule| rule.matches(path)) {
        let paths: Vec<String> = rules.paths.iter().map(describe).collect();
        return Some(format!("it requires {}", paths.join(" or ")));
    }
    if !rules.methods.is_empty() && !rules.methods.contains(input.method) {
        let methods: Vec<&str> = rules.methods.iter().map(|method| method.as_str()).collect();
        return Some(format!("it requires the method {}", methods.join(" or ")));
    }
    let fails = |(name, rule): &&(String, ValueRule)| !(input.any_field)(name, &|value| rule.allows(value));
    match rules.fields.iter().find(fails) {
        Some((name, ValueRule::Exact(scheme))) if name == SCHEME => {
            return Some(format!("it requires {scheme}"));
        }
        Some((name, _)) => return Some(format!("it requires a matching {name} header")),
        None => {}
    }
    (!rules.allow(input)).then(|| "it requires different query parameters".to_owned())
}

fn describe(rule: &PathRule) -> String {
    match rule {
        PathRule::Exact(path) => format!("the path {path}"),
        PathRule::Prefix(path) => format!("a path under {path}/"),
        PathRule::Regex(regex) => format!("a path matching {}", regex.as_str()),
    }
}
