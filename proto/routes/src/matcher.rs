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

use std::sync::Arc;

use super::path::{self, AmbiguousPath};
use super::rules::{HOST_BYTES_MAX, MatchInput, Rules, host_name};

mod index;
mod spelling;

pub use index::{Index, Lookup};
pub use spelling::{protected, without_decoration};

#[cfg(test)]
mod tests;

/// A fixed list of routes, which are identified by their index in the list passed to [`Matcher::new`].
#[derive(Debug, Default)]
pub struct Matcher {
    rules: Vec<Rules>,
    index: Index,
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
        let (mut index, order) = (Index::default(), Arc::from(""));
        for (route, of) in rules.iter().enumerate() {
            index.insert(route, &Arc::new(of.clone()), &order);
        }
        Matcher { rules, index }
    }

    /// Returns the rules of each route.
    pub fn rules(&self) -> &[Rules] {
        &self.rules
    }

    /// Returns the lookup tables.
    pub fn index(&self) -> &Index {
        &self.index
    }

    /// Returns the index of the route for a request. `path` has no query.
    pub fn find(&self, path: &str, input: &MatchInput<'_>) -> Result<usize, MatchError> {
        find_with(path, |path| self.look_up(path.into(), input))
    }

    /// Returns the unreachable routes, each with a route that shadows it.
    pub fn shadowed(&self) -> Vec<(usize, usize)> {
        let mut by: Vec<Option<usize>> = vec![None; self.rules.len()];
        let mut open = vec![false; self.rules.len()];
        for list in self.index.lists() {
            for (n, &route) in list.iter().enumerate() {
                match list[..n].iter().find(|&&earlier| self.rules[earlier].cover(&self.rules[route])) {
                    Some(&earlier) => by[route] = by[route].or(Some(earlier)),
                    None => open[route] = true,
                }
            }
        }
        by.iter().enumerate().filter(|(n, _)| !open[*n]).filter_map(|(n, by)| Some((n, (*by)?))).collect()
    }

    /// Returns the index of the route for one interpretation of a path.
    pub fn look_up(&self, path: Lookup<'_>, input: &MatchInput<'_>) -> Option<usize> {
        if self.index.has_hosts() {
            let mut buffer = [0; HOST_BYTES_MAX];
            let name = input.host.and_then(|host| host_name(host, &mut buffer));
            if let Some(found) = name.and_then(|name| self.index.by_host(name, path, input)) {
                return Some(found);
            }
        }
        self.index.without_host(path, input)
    }
}

/// Normalises `path`, and returns the route that `look_up` finds for it and for each of its other interpretations.
pub fn find_with(path: &str, look_up: impl Fn(&str) -> Option<usize>) -> Result<usize, MatchError> {
    let read = path::read(path)?;
    let found = look_up(&read.normal);
    if read.others.iter().any(|other| look_up(other) != found) {
        return Err(MatchError::Ambiguous);
    }
    found.ok_or(MatchError::None)
}
