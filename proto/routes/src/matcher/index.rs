//! Lookup tables by host and path, to which routes are added and from which they are removed one at a time.
//!
//! The maps are persistent: a clone shares all entries, and a change copies only those of the route's hosts and paths.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use rpds::HashTrieMapSync;

use super::spelling::{Lenient, fold};
use crate::rules::{Host, MatchInput, PathRule, Rules, parents};

/// The lookup tables. Cheap to clone. A route is identified by a number that the caller chooses.
#[derive(Clone, Debug, Default)]
pub struct Index {
    exact: HashTrieMapSync<String, Paths>,
    wildcard: HashTrieMapSync<String, Paths>,
    pub(super) any: Paths,
    has_protected: bool,
}

/// A path to look up.
#[derive(Clone, Copy)]
pub struct Lookup<'a> {
    /// The normalised path.
    pub path: &'a str,
    /// Selects the protected routes that also match other spellings of their paths. Such a match outranks all routes of
    /// its host but one with the exact path.
    pub lenient: Option<&'a dyn Fn(usize) -> bool>,
}

impl<'a> From<&'a str> for Lookup<'a> {
    fn from(path: &'a str) -> Lookup<'a> {
        Lookup { path, lenient: None }
    }
}

/// The routes of one host.
#[derive(Clone, Debug, Default)]
pub(super) struct Paths {
    exact: HashTrieMapSync<String, List>,
    regexes: List,
    prefixes: HashTrieMapSync<String, List>,
    /// At least the length of the longest prefix. It bounds the number of lookups, however long the path is.
    prefix_bytes_max: usize,
    any: List,
    /// The paths of protected routes, which are in the other lists too.
    protected: Vec<(Lenient, Candidate)>,
}

/// Routes in order of precedence.
type List = Vec<Candidate>;

#[derive(Clone, Debug)]
struct Candidate {
    route: usize,
    rules: Arc<Rules>,
    order: Arc<str>,
    /// The position in [`Rules::paths`] of the path that this entry stands for.
    path: usize,
}

impl Index {
    /// Adds a route. Among equally specific routes, the lowest `order` wins, and then the lowest number.
    pub fn insert(&mut self, route: usize, rules: &Arc<Rules>, order: &Arc<str>) {
        let candidate = Candidate { route, rules: rules.clone(), order: order.clone(), path: 0 };
        self.has_protected |= rules.is_protected;
        let lenient = Vec::from_iter(rules.paths.iter().filter(|_| rules.is_protected).map(Lenient::new));
        self.change(rules, |paths| paths.add(&candidate, &lenient));
    }

    /// Removes a route that was added with `rules`.
    pub fn remove(&mut self, route: usize, rules: &Rules) {
        self.change(rules, |paths| paths.remove(route, rules));
    }

    /// Whether a protected route has ever been added.
    pub fn has_protected(&self) -> bool {
        self.has_protected
    }

    /// Whether any route names a host.
    pub fn has_hosts(&self) -> bool {
        !(self.exact.is_empty() && self.wildcard.is_empty())
    }

    /// Whether a route names exactly the host `name`.
    pub fn has_exact_host(&self, name: &str) -> bool {
        self.exact.contains_key(name)
    }

    /// Iterates over the hosts that are named exactly.
    pub fn exact_hosts(&self) -> impl Iterator<Item = &str> {
        self.exact.keys().map(String::as_str)
    }

    /// Iterates over the wildcard hosts, without their `*.`.
    pub fn wildcard_hosts(&self) -> impl Iterator<Item = &str> {
        self.wildcard.keys().map(String::as_str)
    }

    /// Whether a route names the host `name`, exactly or by a wildcard.
    pub fn names(&self, name: &str) -> bool {
        !self.exact.is_empty() && self.has_exact_host(name) || self.wildcards(name).next().is_some()
    }

    /// Whether the routes name every host that matches `host`.
    pub fn covers(&self, host: &Host) -> bool {
        match host {
            Host::Exact(name) => self.names(name),
            Host::Wildcard(name) => self.wildcard.contains_key(name) || self.wildcards(name).next().is_some(),
        }
    }

    /// Returns the best of the routes that name the host `name`.
    pub fn by_host(&self, name: &str, path: Lookup<'_>, input: &MatchInput<'_>) -> Option<usize> {
        let exact = self.exact.get(name).and_then(|paths| paths.find(path, input));
        exact.or_else(|| self.wildcards(name).find_map(|paths| paths.find(path, input)))
    }

    /// Returns the best of the routes without a host.
    pub fn without_host(&self, path: Lookup<'_>, input: &MatchInput<'_>) -> Option<usize> {
        self.any.find(path, input)
    }

    /// Like [`Index::without_host`], but leaves out the routes for all paths.
    pub fn by_path_only(&self, path: Lookup<'_>, input: &MatchInput<'_>) -> Option<usize> {
        self.any.by_path(path, input, 1)
    }

    /// Iterates over the lists of routes that compete for the same requests, each in order of precedence.
    pub(super) fn lists(&self) -> impl Iterator<Item = Vec<usize>> {
        self.exact.values().chain(self.wildcard.values()).chain([&self.any]).flat_map(Paths::lists)
    }

    /// Iterates over the wildcards that match `name`, longest first.
    fn wildcards<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Paths> {
        let name = if self.wildcard.is_empty() { "" } else { name };
        parents(name).filter_map(|parent| self.wildcard.get(parent))
    }

    /// Applies `change` to the routes of each host of `rules`.
    fn change(&mut self, rules: &Rules, change: impl Fn(&mut Paths)) {
        for host in &rules.hosts {
            let hosts = match host {
                Host::Exact(_) => &mut self.exact,
                Host::Wildcard(_) => &mut self.wildcard,
            };
            update(hosts, host.name(), &change, Paths::is_empty);
        }
        if rules.hosts.is_empty() {
            change(&mut self.any);
        }
    }
}

/// Applies `change` to the value of `key`. An empty value is not stored.
fn update<V: Clone + Default>(
    map: &mut HashTrieMapSync<String, V>,
    key: &str,
    change: impl FnOnce(&mut V),
    is_empty: fn(&V) -> bool,
) {
    if !map.contains_key(key) {
        map.insert_mut(key.to_owned(), V::default());
    }
    let value = map.get_mut(key).expect("the key is present");
    change(value);
    if is_empty(value) {
        map.remove_mut(key);
    }
}

impl Candidate {
    fn add_to(self, list: &mut List) {
        let own = (Reverse(self.rules.rank()), &self.order, self.route);
        let at =
            list.partition_point(|other| (Reverse(other.rules.rank()), &other.order, other.route) <= own);
        list.insert(at, self);
    }

    fn path(&self) -> &PathRule {
        &self.rules.paths[self.path]
    }
}

impl Paths {
    fn is_empty(&self) -> bool {
        self.exact.is_empty() && self.regexes.is_empty() && self.prefixes.is_empty() && self.any.is_empty()
    }

    fn add(&mut self, candidate: &Candidate, lenient: &[Lenient]) {
        for (path, rule) in lenient.iter().enumerate() {
            self.protected.push((rule.clone(), Candidate { path, ..candidate.clone() }));
        }
        for (path, rule) in candidate.rules.paths.iter().enumerate() {
            if let PathRule::Prefix(prefix) = rule {
                self.prefix_bytes_max = self.prefix_bytes_max.max(prefix.len());
            }
            self.change(rule, |list| Candidate { path, ..candidate.clone() }.add_to(list));
        }
        if candidate.rules.paths.is_empty() {
            candidate.clone().add_to(&mut self.any);
        }
    }

    fn remove(&mut self, route: usize, rules: &Rules) {
        let remove = |list: &mut List| list.retain(|candidate| candidate.route != route);
        rules.paths.iter().for_each(|rule| self.change(rule, remove));
        remove(&mut self.any);
        self.protected.retain(|(_, candidate)| candidate.route != route);
    }

    fn change(&mut self, rule: &PathRule, change: impl FnOnce(&mut List)) {
        match rule {
            PathRule::Exact(path) => update(&mut self.exact, path, change, Vec::is_empty),
            PathRule::Prefix(path) => update(&mut self.prefixes, path, change, Vec::is_empty),
            PathRule::Regex(_) => change(&mut self.regexes),
        }
    }

    fn find(&self, path: Lookup<'_>, input: &MatchInput<'_>) -> Option<usize> {
        self.by_path(path, input, 0).or_else(|| first(&self.any, input))
    }

    /// Returns the best of the routes with a path. Prefixes shorter than `bytes_min` are left out.
    fn by_path(
        &self,
        Lookup { path, lenient }: Lookup<'_>,
        input: &MatchInput<'_>,
        bytes_min: usize,
    ) -> Option<usize> {
        let exact = if self.exact.is_empty() { None } else { self.exact.get(path) };
        exact
            .and_then(|list| first(list, input))
            .or_else(|| self.by_other_spelling(path, input, lenient?))
            .or_else(|| first(self.regexes.iter().filter(|candidate| candidate.path().matches(path)), input))
            .or_else(|| {
                let mut ends = self.prefix_ends(path).filter(|&end| end >= bytes_min);
                ends.find_map(|end| first(self.prefixes.get(&path[..end])?, input))
            })
    }

    /// Returns a protected route that matches `path` only in another spelling.
    fn by_other_spelling(
        &self,
        path: &str,
        input: &MatchInput<'_>,
        selects: &dyn Fn(usize) -> bool,
    ) -> Option<usize> {
        if self.protected.is_empty() {
            return None;
        }
        let folded = fold(path);
        let similar = self.protected.iter().filter(|(rule, _)| rule.matches(path, &folded)).map(|(_, of)| of);
        first(similar.filter(|of| !of.path().matches(path) && selects(of.route)), input)
    }

    /// Iterates over the offsets at which a prefix of `path` can end, longest first.
    pub(super) fn prefix_ends<'a>(&'a self, path: &'a str) -> impl Iterator<Item = usize> + 'a {
        let (is_path, most) = (path.starts_with('/') && !self.prefixes.is_empty(), self.prefix_bytes_max);
        let whole = (is_path && path.len() <= most).then_some(path.len());
        let reach = if is_path { path.len().min(most + 1) } else { 0 };
        // In UTF-8, the byte of a slash never occurs inside another character.
        let inner = (0..reach).rev().filter(|&at| path.as_bytes()[at] == b'/');
        whole.into_iter().chain(inner)
    }

    fn lists(&self) -> Vec<Vec<usize>> {
        let mut by_pattern: HashMap<String, Vec<usize>> = HashMap::new();
        for candidate in &self.regexes {
            by_pattern.entry(candidate.path().pattern()).or_default().push(candidate.route);
        }
        let lists = self.exact.values().chain(self.prefixes.values()).chain([&self.any]);
        let lists = lists.map(|list| list.iter().map(|candidate| candidate.route).collect());
        lists.chain(by_pattern.into_values()).collect()
    }
}

/// Returns the first route whose method, header and query conditions hold.
fn first<'a>(list: impl IntoIterator<Item = &'a Candidate>, input: &MatchInput<'_>) -> Option<usize> {
    list.into_iter().find(|candidate| candidate.rules.allow(input)).map(|candidate| candidate.route)
}
