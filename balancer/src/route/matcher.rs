//! Finds the route for a request, using lookup tables compiled from all rules.
//!
//! # The most specific route wins
//! As in the Kubernetes Gateway API, precedence does not depend on the order in the file, so an early route cannot hide
//! one that is added later. The criteria are, in order:
//!
//! 1. an exact host, then the longest wildcard, then any host;
//! 2. an exact path, then a regex, then the longest prefix, then any path;
//! 3. a method condition, then more header conditions, then more query conditions;
//! 4. the position in the file.
//!
//! If a route matches the host and path but fails another condition, the next best route is tried.
//!
//! # Why not matchit
//! It returns one match per path and cannot continue to the next best. Each prefix would need two patterns, and regexes
//! and conditions would still be separate. One hash lookup per path segment is just as cheap.

use std::collections::HashMap;

use super::path::{self, AmbiguousPath};
use super::pattern::Pattern;
use super::rules::{HOST_BYTES_MAX, Host, MatchInput, PathRule, Rules, host_name};

#[cfg(test)]
mod tests;

/// The lookup tables. Routes are identified by their index in the list passed to [`Matcher::new`].
#[derive(Debug, Default)]
pub struct Matcher {
    rules: Vec<Rules>,
    exact: HashMap<String, Paths>,
    wildcard: HashMap<String, Paths>,
    any: Paths,
}

/// The routes of one host.
#[derive(Debug, Default)]
struct Paths {
    exact: HashMap<String, Vec<usize>>,
    regexes: Vec<(Pattern, usize)>,
    prefixes: HashMap<String, Vec<usize>>,
    /// The length of the longest prefix. It bounds the number of lookups, however long the path is.
    prefix_bytes_max: usize,
    any: Vec<usize>,
}

/// The reason that a request matches no route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MatchError {
    /// No route's rules match.
    #[error("no route for this request")]
    None,
    /// The path cannot be normalised safely.
    #[error("{0}")]
    AmbiguousPath(#[from] AmbiguousPath),
    /// Different interpretations of the path match different routes.
    #[error("ambiguous path: its possible interpretations match different routes")]
    Ambiguous,
}

impl Matcher {
    /// Compiles `rules`, one for each route.
    pub fn new(rules: Vec<Rules>) -> Matcher {
        let mut matcher = Matcher::default();
        for (route, of) in rules.iter().enumerate() {
            for host in &of.hosts {
                match host {
                    Host::Exact(name) => matcher.exact.entry(name.clone()).or_default().add(of, route),
                    Host::Wildcard(name) => matcher.wildcard.entry(name.clone()).or_default().add(of, route),
                }
            }
            if of.hosts.is_empty() {
                matcher.any.add(of, route);
            }
        }
        matcher.hosts_mut().for_each(|paths| paths.sort(&rules));
        matcher.rules = rules;
        matcher
    }

    /// Returns the rules of each route.
    pub fn rules(&self) -> &[Rules] {
        &self.rules
    }

    /// Returns the index of the route for a request. `path` has no query.
    pub fn find(&self, path: &str, input: &MatchInput<'_>) -> Result<usize, MatchError> {
        let read = path::read(path)?;
        let found = self.look_up(&read.normal, input);
        if read.others.iter().any(|other| self.look_up(other, input) != found) {
            return Err(MatchError::Ambiguous);
        }
        found.ok_or(MatchError::None)
    }

    /// Returns the unreachable routes, each with a route that shadows it.
    pub fn shadowed(&self) -> Vec<(usize, usize)> {
        let mut by: Vec<Option<usize>> = vec![None; self.rules.len()];
        let mut open = vec![false; self.rules.len()];
        for list in self.hosts().flat_map(Paths::lists) {
            for (n, &route) in list.iter().enumerate() {
                match list[..n].iter().find(|&&earlier| self.rules[earlier].cover(&self.rules[route])) {
                    Some(&earlier) => by[route] = by[route].or(Some(earlier)),
                    None => open[route] = true,
                }
            }
        }
        by.iter().enumerate().filter(|(n, _)| !open[*n]).filter_map(|(n, by)| Some((n, (*by)?))).collect()
    }

    fn look_up(&self, path: &str, input: &MatchInput<'_>) -> Option<usize> {
        let fits = |route: usize| self.rules[route].allow(input);
        if !(self.exact.is_empty() && self.wildcard.is_empty()) {
            let mut buffer = [0; HOST_BYTES_MAX];
            let name = input.host.and_then(|host| host_name(host, &mut buffer));
            if let Some(found) = name.and_then(|name| self.by_host(name, path, &fits)) {
                return Some(found);
            }
        }
        self.any.find(path, &fits)
    }

    fn by_host(&self, name: &str, path: &str, fits: &dyn Fn(usize) -> bool) -> Option<usize> {
        let exact = self.exact.get(name).and_then(|paths| paths.find(path, fits));
        if exact.is_some() || self.wildcard.is_empty() {
            return exact;
        }
        let parents = name.match_indices('.').filter(|(at, _)| *at > 0).map(|(at, _)| &name[at + 1..]);
        parents.filter_map(|parent| self.wildcard.get(parent)).find_map(|paths| paths.find(path, fits))
    }

    fn hosts(&self) -> impl Iterator<Item = &Paths> {
        self.exact.values().chain(self.wildcard.values()).chain([&self.any])
    }

    fn hosts_mut(&mut self) -> impl Iterator<Item = &mut Paths> {
        self.exact.values_mut().chain(self.wildcard.values_mut()).chain([&mut self.any])
    }
}

impl Paths {
    fn add(&mut self, rules: &Rules, route: usize) {
        for rule in &rules.paths {
            match rule {
                PathRule::Exact(path) => self.exact.entry(path.clone()).or_default().push(route),
                PathRule::Prefix(path) => {
                    self.prefix_bytes_max = self.prefix_bytes_max.max(path.len());
                    self.prefixes.entry(path.clone()).or_default().push(route);
                }
                PathRule::Regex(regex) => self.regexes.push((regex.clone(), route)),
            }
        }
        if rules.paths.is_empty() {
            self.any.push(route);
        }
    }

    fn sort(&mut self, rules: &[Rules]) {
        let rank = |route: &usize| (std::cmp::Reverse(rules[*route].rank()), *route);
        self.exact.values_mut().chain(self.prefixes.values_mut()).for_each(|list| list.sort_by_key(rank));
        self.any.sort_by_key(rank);
        self.regexes.sort_by_key(|(_, route)| rank(route));
    }

    fn find(&self, path: &str, fits: &dyn Fn(usize) -> bool) -> Option<usize> {
        let first = |list: Option<&Vec<usize>>| list?.iter().copied().find(|&route| fits(route));
        let exact = if self.exact.is_empty() { None } else { first(self.exact.get(path)) };
        exact
            .or_else(|| {
                let mut matching = self.regexes.iter().filter(|(regex, _)| regex.is_match(path.as_bytes()));
                matching.find(|(_, route)| fits(*route)).map(|(_, route)| *route)
            })
            .or_else(|| self.prefix_ends(path).find_map(|end| first(self.prefixes.get(&path[..end]))))
            .or_else(|| first(Some(&self.any)))
    }

    /// Iterates over the offsets at which a prefix of `path` can end, longest first.
    fn prefix_ends<'a>(&'a self, path: &'a str) -> impl Iterator<Item = usize> + 'a {
        let (is_path, most) = (path.starts_with('/') && !self.prefixes.is_empty(), self.prefix_bytes_max);
        let whole = (is_path && path.len() <= most).then_some(path.len());
        let reach = if is_path { path.len().min(most + 1) } else { 0 };
        // In UTF-8, the byte of a slash never occurs inside another character.
        let inner = (0..reach).rev().filter(|&at| path.as_bytes()[at] == b'/');
        whole.into_iter().chain(inner)
    }

    /// Returns the lists of routes that compete for the same requests, each in order of precedence.
    fn lists(&self) -> Vec<Vec<usize>> {
        let mut by_pattern: HashMap<&str, Vec<usize>> = HashMap::new();
        for (regex, route) in &self.regexes {
            by_pattern.entry(regex.as_str()).or_default().push(*route);
        }
        let lists = self.exact.values().chain(self.prefixes.values()).chain([&self.any]).cloned();
        lists.chain(by_pattern.into_values()).collect()
    }
}
