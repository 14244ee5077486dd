//! The routes that a service stores in the registry: their limits, their JSON form and what they claim.

use std::net::Ipv6Addr;
use std::sync::Arc;

use flux_config::yaml::{self, Location, Node, Problem, Spanned, Value};
use serde::Deserialize;

use crate::compile;
use crate::pattern::Pattern;
use crate::rules::{Host, PathRule, Rules};
use crate::schema::{self, MatchFile, PathFile, RouteFile, ValueFile};
use crate::spec::{ALL_SERVICES, Action, Selector, Spec};

mod edit;
mod file;
mod identity;
pub mod regex_memory;
mod shorthand;
mod tree;

pub use edit::GivenRoute;
pub use file::RoutesFile;
pub use shorthand::Shorthand;

#[cfg(test)]
mod tests;

/// Maximum size of a route's JSON.
pub const JSON_BYTES_MAX: usize = 8 << 10;

/// Maximum combinations of host, path and method in one route.
const MATCHES_MAX: usize = 256;

/// Maximum targets of one route.
const TARGETS_MAX: usize = 32;

/// Maximum regexes in one route, and the maximum compiled size of each. Every balancer holds them in memory.
const REGEXES_MAX: usize = 8;
const REGEX_BYTES_MAX: usize = 256 << 10;

const POLICY: yaml::Policy = yaml::Policy {
    may_be_blank: schema::may_be_blank,
    // A response body may be a script.
    may_have_variables: |path| path == "routes.respond.body",
};

/// Puts a value below the key `routes`, so that errors name keys as they do for the balancer's file.
#[derive(Deserialize)]
struct Below<T> {
    routes: T,
}

/// A validated route of one service.
#[derive(Clone, Debug)]
pub struct StoredRoute {
    json: String,
    spec: Arc<Spec>,
}

impl PartialEq for StoredRoute {
    fn eq(&self, other: &StoredRoute) -> bool {
        self.json == other.json
    }
}

impl Eq for StoredRoute {}

impl StoredRoute {
    /// Parses a JSON object with the keys of a route. Its targets are `service` unless it names them.
    pub fn from_json(service: &str, json: &str) -> Result<StoredRoute, Problem> {
        let read = tree::from_json(json).and_then(|node| StoredRoute::read(service, &node, &mut Vec::new()));
        read.map_err(|problem| Problem { at: None, ..problem })
    }

    /// Parses `HOST`, `HOST/PATH`, `/PATH` or a URL.
    pub fn from_shorthand(service: &str, text: &str, options: &Shorthand) -> Result<StoredRoute, Problem> {
        let in_route = |message| Problem { at: None, message: format!("route {text:?}: {message}") };
        let json = shorthand::json(text, options).map_err(in_route)?;
        let (node, mut warnings) = (tree::from_json(&json)?, Vec::new());
        let route = StoredRoute::read(service, &node, &mut warnings).map_err(|e| in_route(e.message))?;
        // The warnings are about wildcards and patterns, which would match only themselves.
        match warnings.iter().any(|warning| warning.message.starts_with("path ")) {
            true => Err(in_route(
                "a path has no wildcards; it matches itself and every path below it, and a routes file can have a regex"
                    .to_owned(),
            )),
            false => Ok(route),
        }
    }

    /// Returns the conditions of a route that [`StoredRoute::from_json`] refuses, such as one with the keys of a later
    /// release. If they cannot all be read, returns the hosts and paths.
    pub fn rules_of(json: &str) -> Option<Rules> {
        let route = tree::from_json(json).ok().filter(|node| matches!(*node.value, Value::Map(_)))?;
        let Some(all) = tree::get(&route, "match") else { return Some(Rules::default()) };
        let read = |node: &Node| {
            let compile = |file: MatchFile| {
                check_regexes(&file, node.at)?;
                Ok((compile::rules(&file)?, Vec::new()))
            };
            yaml::read_json(&tree::to_json(node).to_string(), node, POLICY, compile)
                .ok()
                .map(|(rules, _)| rules)
        };
        let is_limited = |rules: &Rules| !(rules.hosts.is_empty() && rules.paths.is_empty());
        read(all).or_else(|| read(&tree::only(all, &["host", "path"])).filter(is_limited))
    }

    fn read(service: &str, node: &Node, warnings: &mut Vec<Problem>) -> Result<StoredRoute, Problem> {
        let node = tree::with_service(node, service);
        let mut json = tree::to_json(&node);
        let text = json.to_string();
        check_size(&text, node.at)?;
        let compile = |Below { routes: file }: Below<Spanned<RouteFile>>| {
            check(service, &file)?;
            let mut spec = compile::route(&file)?;
            check_rules(&spec.rules, file.referenced)?;
            identity::sort(&mut spec.rules);
            spec.name = match &file.value.name {
                // Two services may choose the same name.
                Some(name) => format!("{service}/{}", name.value),
                None => compile::default_name(&spec.rules),
            };
            Ok((spec, compile::warnings(&file.value)))
        };
        let (spec, found) = yaml::read_json(
            &format!(r#"{{"routes":{text}}}"#),
            &tree::below("routes", &node),
            POLICY,
            compile,
        )?;
        identity::write_clean(&spec.rules, &mut json);
        let json = json.to_string();
        check_size(&json, node.at)?;
        warnings.extend(found);
        Ok(StoredRoute { json, spec: spec.into() })
    }

    /// Returns the form to store, with sorted keys and clean hosts and paths.
    pub fn json(&self) -> &str {
        &self.json
    }

    /// Returns the validated keys.
    pub fn spec(&self) -> &Arc<Spec> {
        &self.spec
    }

    /// Returns the hosts that the route claims, sorted. A route without any applies to all hosts.
    pub fn hosts(&self) -> &[Host] {
        &self.spec.rules.hosts
    }

    /// Returns a text that is equal for two routes with the same conditions, such as `example.com/shop [GET]`.
    pub fn id(&self) -> String {
        identity::whole(&self.spec.rules)
    }

    /// Returns such a text for each combination of host, path and method. Routes that share one compete for the same
    /// requests.
    pub fn matches(&self) -> Vec<String> {
        identity::each(&self.spec.rules)
    }

    /// Returns the name in metrics and logs.
    pub fn name(&self) -> &str {
        &self.spec.name
    }

    /// Describes what the route does with a request.
    pub fn action(&self) -> String {
        let mut parts = vec![match &self.spec.action {
            Action::Forward(targets) => {
                let target = |(selector, weight): &(Selector, u32)| {
                    let names = [&selector.service, &selector.version].into_iter().flatten();
                    let name = names.map(|name| &**name).collect::<Vec<_>>().join(" ");
                    if targets.len() > 1 { format!("{name} ({weight})") } else { name }
                };
                targets.iter().map(target).collect::<Vec<_>>().join(" + ")
            }
            Action::Redirect(redirect) => format!("redirect {}", redirect.status.as_u16()),
            Action::Respond(response) => format!("respond {}", response.status.as_u16()),
        }];
        parts.extend(self.spec.rewrite.prefix.iter().map(|(_, to)| match to.as_str() {
            "" => "strip prefix".to_owned(),
            to => format!("replace prefix with {to}"),
        }));
        parts.extend(self.spec.policies.iter().map(|policy| format!("policy {}", policy.value)));
        parts.extend(self.spec.buffering.describe().map(str::to_owned));
        parts.join(", ")
    }

    /// Returns each exact host with each path that is not a regex, such as `example.com/shop`.
    pub fn addresses(&self) -> Vec<String> {
        let rules = &self.spec.rules;
        let plain = rules.paths.iter().filter_map(|rule| match rule {
            PathRule::Exact(path) | PathRule::Prefix(path) => Some(path.as_str()),
            PathRule::Regex(_) => None,
        });
        let paths: Vec<&str> = if rules.paths.is_empty() { vec![""] } else { plain.collect() };
        let hosts = rules.hosts.iter().filter(|host| matches!(host, Host::Exact(_)));
        hosts.flat_map(|host| paths.iter().map(move |path| format!("{host}{path}"))).collect()
    }

    /// Returns the versions that the route names.
    pub fn versions(&self) -> Vec<&str> {
        self.spec.selectors().filter_map(|selector| selector.version.as_deref()).collect()
    }
}

/// Checks what a stored route may not have, before anything is compiled.
fn check(service: &str, file: &Spanned<RouteFile>) -> Result<(), Problem> {
    let of = &file.value;
    if let Some(split) = of.split.as_ref().filter(|split| split.value.len() > TARGETS_MAX) {
        let message = format!("a stored route can have at most {TARGETS_MAX} targets");
        return Err(Problem::new(split.referenced, message));
    }
    let shares = of.split.iter().flat_map(|split| &split.value).map(|share| &share.service);
    let mut targets = of.service.iter().chain(shares).chain(of.mirror.iter().map(|m| &m.value.service));
    if let Some(other) = targets.find(|name| name.value != service || name.value == ALL_SERVICES) {
        let message = format!(
            "a route of {service:?} cannot send requests to {:?}; remove the key, or set the route on that service",
            other.value
        );
        return Err(Problem::new(other.referenced, message));
    }
    if let Some(pages) = of.error_pages.as_ref().filter(|pages| pages.value.dir().is_some()) {
        let message =
            "a stored route cannot name a directory; set errorPages in the balancer's configuration";
        return Err(Problem::new(pages.referenced, message.to_owned()));
    }
    of.rules.iter().try_for_each(|rules| check_regexes(rules, file.referenced))
}

fn check_size(json: &str, at: Location) -> Result<(), Problem> {
    if json.len() > JSON_BYTES_MAX {
        let message = format!(
            "the route has {} bytes as JSON, and the limit is {JSON_BYTES_MAX}; shorten it or divide it",
            json.len()
        );
        return Err(Problem::new(at, message));
    }
    Ok(())
}

fn check_regexes(file: &MatchFile, at: Location) -> Result<(), Problem> {
    let paths = file.path.iter().flat_map(|paths| &paths.value).filter_map(|path| match path {
        PathFile::Regex(pattern) => Some(pattern),
        PathFile::Exact(_) | PathFile::Prefix(_) => None,
    });
    let values = file.headers.iter().chain(&file.query).flat_map(|values| values.value.values());
    let values = values.filter_map(|value| match value {
        ValueFile::Regex(pattern) => Some(pattern),
        ValueFile::Exact(_) | ValueFile::Present => None,
    });
    let patterns: Vec<&String> = paths.chain(values).collect();
    if patterns.len() > REGEXES_MAX {
        return Err(Problem::new(
            at,
            format!("a stored route can have at most {REGEXES_MAX} regexes; divide it"),
        ));
    }
    match patterns.iter().find(|pattern| Pattern::exceeds(pattern, REGEX_BYTES_MAX)) {
        Some(pattern) => Err(Problem::new(
            at,
            format!(
                "regex {pattern:?} is too large for a stored route; lower its repetition counts, or use + instead"
            ),
        )),
        None => Ok(()),
    }
}

fn check_rules(rules: &Rules, at: Location) -> Result<(), Problem> {
    rules.hosts.iter().try_for_each(check_host).map_err(|message| Problem::new(at, message))?;
    let count = rules.hosts.len().max(1) * rules.paths.len().max(1) * rules.methods.len().max(1);
    if count > MATCHES_MAX {
        let message = format!(
            "the route has {count} combinations of host, path and method, and the limit is {MATCHES_MAX}; divide it"
        );
        return Err(Problem::new(at, message));
    }
    Ok(())
}

/// Refuses the hosts that the balancer's file accepts although they match nothing.
pub(crate) fn check_host(host: &Host) -> Result<(), String> {
    let name = host.name();
    match name.strip_prefix('[') {
        Some(rest) if rest.trim_end_matches(']').parse::<Ipv6Addr>().is_ok() => Ok(()),
        Some(_) => Err(format!("host {name:?} is not an IPv6 address")),
        None if name.split('.').any(str::is_empty) => Err(format!(
            "host {name:?} has an empty label; write a name such as shop.example.com or *.example.com"
        )),
        None => Ok(()),
    }
}
