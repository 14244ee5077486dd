//! Finds the requests that an endpoint could take for those of a route with a stricter policy.

use std::slice;

use http::Method;

use super::matcher::{Lookup, Matcher, without_decoration};
use super::{Action, MatchInput, Routes, path};

impl Routes {
    /// Whether a request that matches the route `found` could avoid a policy. An endpoint may ignore case, a trailing
    /// slash or a decoration such as a format suffix, keep dot segments, or handle HEAD as GET.
    pub(super) fn avoids_policy(
        &self,
        file: &Matcher,
        found: usize,
        path: &str,
        input: &MatchInput<'_>,
    ) -> bool {
        let Ok(read) = path::read(path) else { return true };
        let is_stricter = |other: usize| other != found && self.is_stricter(other, found);
        let as_get = (*input.method == Method::HEAD).then_some(MatchInput { method: &Method::GET, ..*input });
        let unresolved = path::unresolved(path);
        let mut paths = read.others.iter().chain(&unresolved).map(String::as_str).chain([&*read.normal]);
        let is_protected = |path: &str| {
            let path = Lookup { path, lenient: Some(&is_stricter) };
            as_get.iter().chain([input]).any(|input| self.look_up(file, path, input).is_some_and(is_stricter))
        };
        let own_paths = self.rules(found).map_or(&[][..], |rules| &rules.paths);
        let is_own = |path: &str| own_paths.is_empty() || own_paths.iter().any(|rule| rule.matches(path));
        paths.any(|path| {
            // A route that matches only with the decoration, such as one for `/admin.css`, publishes that path on purpose.
            is_protected(path)
                || without_decoration(path).iter().any(|bare| is_own(bare) && is_protected(bare))
        })
    }

    /// Whether the route `other` may refuse a request that the route `found` forwards.
    fn is_stricter(&self, other: usize, found: usize) -> bool {
        let others = self.choices(other).unwrap_or(slice::from_ref(&other));
        let own = self.choices(found).unwrap_or(slice::from_ref(&found)).iter().map(|&index| self.get(index));
        own.filter(|route| matches!(route.action, Action::Forward(_))).any(|route| {
            let mut required = others.iter().flat_map(|&index| &self.get(index).policies);
            self.has_problem(other)
                || required.any(|policy| !route.policies.iter().any(|own| own.is_same(policy)))
        })
    }

    /// Whether the route at `index` responds with 503. It may have been meant to have a policy.
    pub(super) fn has_problem(&self, index: usize) -> bool {
        self.origin(index).is_some_and(|origin| origin.problem.is_some())
    }
}
