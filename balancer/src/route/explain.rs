//! Explains why a request matches one route and not the others. Used by `/v1/explain`, not on the data path.

use super::matcher::MatchError;
use super::path;
use super::rules::{HOST_BYTES_MAX, Host, MatchInput, PathRule, Rules, host_name};
use super::{Route, Routes};

impl Routes {
    /// Returns every route except `chosen`, with the reason that it does not get the request.
    pub fn explain_unmatched(
        &self,
        chosen: usize,
        path: &str,
        input: &MatchInput<'_>,
    ) -> Vec<(&Route, String)> {
        let Some(matcher) = &self.matcher else { return Vec::new() };
        let normal = path::read(path).map(|read| read.normal.into_owned()).unwrap_or_default();
        let rules = matcher.rules().iter().enumerate().filter(|(n, _)| *n != chosen);
        rules
            .map(|(n, rules)| {
                let fits = || match chosen == self.no_route_index() {
                    true => "it would match, but the path is ambiguous".to_owned(),
                    false => {
                        format!("it matches, but {} is more specific or comes first", self.get(chosen).name)
                    }
                };
                (self.get(n), rules.mismatch(&normal, input).unwrap_or_else(fits))
            })
            .collect()
    }

    /// Explains a result of [`Routes::find`].
    pub fn explain_match(&self, found: Result<usize, MatchError>) -> String {
        match found {
            Ok(_) if !self.has_matcher() => "the only route matches every request".to_owned(),
            Ok(_) => "it is the most specific route that matches the request".to_owned(),
            Err(why) => why.to_string(),
        }
    }
}

impl Rules {
    /// Describes the first condition that a request fails, or returns `None` if it matches. `path` is normalised.
    fn mismatch(&self, path: &str, input: &MatchInput<'_>) -> Option<String> {
        let mut buffer = [0; HOST_BYTES_MAX];
        let name = input.host.and_then(|host| host_name(host, &mut buffer)).unwrap_or_default();
        if !self.hosts.is_empty() && !self.hosts.iter().any(|host| host.matches(name)) {
            let hosts: Vec<String> = self.hosts.iter().map(Host::describe).collect();
            return Some(format!("it requires the host {}", hosts.join(" or ")));
        }
        if !self.paths.is_empty() && !self.paths.iter().any(|rule| rule.matches(path)) {
            let paths: Vec<String> = self.paths.iter().map(PathRule::describe).collect();
            return Some(format!("it requires {}", paths.join(" or ")));
        }
        if !self.methods.is_empty() && !self.methods.contains(input.method) {
            let methods: Vec<&str> = self.methods.iter().map(|method| method.as_str()).collect();
            return Some(format!("it requires the method {}", methods.join(" or ")));
        }
        let fails = |(name, rule): &&(String, super::rules::ValueRule)| {
            !(input.any_field)(name, &|value| rule.allows(value))
        };
        if let Some((name, _)) = self.fields.iter().find(fails) {
            return Some(format!("it requires a matching {name} header"));
        }
        (!self.allow(input)).then(|| "it requires different query parameters".to_owned())
    }
}

impl Host {
    fn matches(&self, name: &str) -> bool {
        match self {
            Host::Exact(exact) => exact == name,
            Host::Wildcard(parent) => {
                name.strip_suffix(parent.as_str()).is_some_and(|rest| rest.len() > 1 && rest.ends_with('.'))
            }
        }
    }

    fn describe(&self) -> String {
        match self {
            Host::Exact(name) => name.clone(),
            Host::Wildcard(name) => format!("*.{name}"),
        }
    }
}

impl PathRule {
    fn matches(&self, path: &str) -> bool {
        match self {
            PathRule::Exact(exact) => exact == path,
            PathRule::Prefix(prefix) => path
                .strip_prefix(prefix.as_str())
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/')),
            PathRule::Regex(regex) => regex.is_match(path.as_bytes()),
        }
    }

    fn describe(&self) -> String {
        match self {
            PathRule::Exact(path) => format!("the path {path}"),
            PathRule::Prefix(path) => format!("a path under {path}/"),
            PathRule::Regex(regex) => format!("a path matching {}", regex.as_str()),
        }
    }
}
