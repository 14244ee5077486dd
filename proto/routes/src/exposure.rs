//! Finds what a change of one service's routes makes public.
//!
//! It compares each combination of host and path that has a policy with each that has none. Where it cannot tell whether
//! two conditions overlap, it assumes that they do.

use std::cell::Cell;
use std::collections::HashSet;
use std::fmt;

use crate::StoredRoute;
use crate::hashing::hash;
use crate::matcher::protected;
use crate::path::is_below;
use crate::rules::{Host, PathRule};
use crate::spec::{Action, Spec};

#[cfg(test)]
mod tests;

/// Maximum comparisons for one change, which take about a second. Beyond it, the change counts as a loss.
const COMPARISONS_MAX: usize = 50_000_000;

/// The result of [`compare`].
#[derive(Debug, Default)]
pub struct Exposure {
    /// The routes that take requests from a policy, each with its position in the new routes and a description.
    pub losses: Vec<(usize, String)>,
    /// Describes the other changes of protection, such as a new policy beside a public host.
    pub warnings: Vec<String>,
}

/// Compares all routes of a service `before` and `after` a change.
pub fn compare(before: &[StoredRoute], after: &[StoredRoute]) -> Exposure {
    let change = Change::new(before, after);
    let mut found = Exposure::default();
    let was_protected = Vec::from_iter(change.before.iter().filter(|part| part.policy().is_some()));
    let is_protected = Vec::from_iter(change.after.iter().filter(|part| part.policy().is_some()));
    let dropped = Vec::from_iter(was_protected.iter().copied().filter(|part| !part.is_kept));
    for open in change.after.iter().filter(|part| part.is_public()) {
        let suspects = if open.is_kept { &dropped } else { &was_protected };
        let lost = change.find(suspects, |old| {
            change.takes(open, old) || !open.is_kept && change.bypasses(open, old) && !change.was_public(open)
        });
        if let Some(old) = lost {
            let policy = old.policy().unwrap_or_default();
            found.losses.push((
                open.position,
                format!("{open} would serve the requests for {old} without the policy {policy}"),
            ));
        } else if !suspects.is_empty() && change.comparisons.get() > COMPARISONS_MAX {
            found.losses.push((
                open.position,
                format!("{open} has no policy, and there are too many routes to compare"),
            ));
        } else if let Some(other) = change
            .find(&is_protected, |other| !(open.is_kept && other.is_kept) && change.bypasses(open, other))
        {
            let policy = other.policy().unwrap_or_default();
            found
                .warnings
                .push(format!("{open} is public, and reaches what the policy {policy} protects at {other}"));
        }
    }
    for old in was_protected {
        let covers = |new: &&Part<'_>| new.policy() == old.policy() && new.covers(old, old);
        if !old.is_unchanged && change.find(&is_protected, covers).is_none() {
            found
                .warnings
                .push(format!("the policy {} no longer applies to {old}", old.policy().unwrap_or_default()));
        }
    }
    found
}

/// Returns the [losses](Exposure::losses) of a change against the protected routes that earlier changes have `removed`.
pub fn reopened(
    removed: &[StoredRoute],
    before: &[StoredRoute],
    after: &[StoredRoute],
) -> Vec<(usize, String)> {
    let (change, removed) = (Change::new(before, after), parts(removed.iter().map(|route| &**route.spec())));
    let loss = |open: &Part<'_>| {
        let text = match change.find(&removed, |old| change.takes(open, old) || change.bypasses(open, old)) {
            Some(old) if !change.was_public(open) => format!(
                "{open} would publish {old}, which had the policy {} until its route was removed",
                old.policy().unwrap_or_default()
            ),
            None if change.comparisons.get() > COMPARISONS_MAX => {
                format!("{open} has no policy, and there are too many routes to compare")
            }
            _ => return None,
        };
        Some((open.position, text))
    };
    change.after.iter().filter(|part| part.is_public() && !part.is_kept).filter_map(loss).collect()
}

/// Returns the positions of the `removed` routes with a path that `routes` do not wholly publish.
pub fn still_private(removed: &[StoredRoute], routes: &[StoredRoute]) -> HashSet<usize> {
    let (change, removed) = (Change::new(&[], routes), parts(removed.iter().map(|route| &**route.spec())));
    let publishes = |open: &Part<'_>, old: &Part<'_>| {
        open.is_public()
            && path_covers(open.upstream(), old.upstream())
            && open.spec.rules.cover(&old.spec.rules)
            && (change.takes(open, old) || change.bypasses(open, old))
    };
    let private =
        removed.iter().filter(|old| change.find(&change.after, |open| publishes(open, old)).is_none());
    private.map(|old| old.position).collect()
}

/// Describes each protected path that loses to a public route to the same service, only because that names the host.
pub fn outranked(specs: &[Spec]) -> Vec<String> {
    let change = Change { before: Vec::new(), after: parts(specs.iter()), comparisons: Cell::new(0) };
    let describe = |part: &Part<'_>| {
        let policy = part.policy()?;
        let open = change.find(&change.after, |open| {
            open.is_public()
                && open.rank().0 > part.rank().0
                && open.overlaps(part)
                && !path_covers(&part.path, &open.path)
                && open.spec.selectors().any(|own| part.spec.selectors().any(|other| own.overlaps(other)))
                && change.bypasses(open, part)
        })?;
        Some(format!(
            "{open} outranks {part} and lacks its policy {policy}; add a protected route for that host"
        ))
    };
    change.after.iter().filter_map(describe).collect()
}

struct Change<'a> {
    before: Vec<Part<'a>>,
    after: Vec<Part<'a>>,
    comparisons: Cell<usize>,
}

impl<'a> Change<'a> {
    fn new(before: &'a [StoredRoute], after: &'a [StoredRoute]) -> Change<'a> {
        let mut sides = [before, after].map(|routes| parts(routes.iter().map(|route| &**route.spec())));
        for (own, other) in [(0, 1), (1, 0)] {
            let policies: HashSet<_> = sides[other].iter().map(|part| (part.key(), part.policy())).collect();
            let keys: HashSet<_> = policies.iter().map(|(key, _)| key).collect();
            for part in &mut sides[own] {
                let key = part.key();
                part.is_kept = keys.contains(&key);
                part.is_unchanged = policies.contains(&(key, part.policy()));
            }
        }
        let [before, after] = sides;
        Change { before, after, comparisons: Cell::new(0) }
    }

    fn find<'p, T>(&self, parts: &'p [T], test: impl Fn(&T) -> bool) -> Option<&'p T> {
        let may_go_on = || self.comparisons.replace(self.comparisons.get() + 1) < COMPARISONS_MAX;
        parts.iter().take_while(|_| may_go_on()).find(|part| test(part))
    }

    /// Whether a public route already matched all requests of `open`, and passed on the same paths.
    fn was_public(&self, open: &Part<'_>) -> bool {
        let covers =
            |part: &Part<'_>| part.is_public() && part.rewritten.is_none() && part.covers(open, open);
        open.rewritten.is_none() && self.find(&self.before, covers).is_some()
    }

    /// Whether `open` gets a request that went to `old`.
    fn takes(&self, open: &Part<'_>, old: &Part<'_>) -> bool {
        let wins = |part: &Part<'_>, over: &Part<'_>| part.covers(open, old) && part.rank() > over.rank();
        open.overlaps(old)
            && self.find(&self.after, |part| wins(part, open)).is_none()
            && self.find(&self.before, |part| wins(part, old)).is_none()
    }

    /// Whether `open` leads to the endpoint's paths of `other`, from another host or through a rewrite.
    fn bypasses(&self, open: &Part<'_>, other: &Part<'_>) -> bool {
        let is_rewritten = open.rewritten.is_some() || other.rewritten.is_some();
        let shields = |part: &Part<'_>| {
            !part.is_public()
                && host_covers(part.host, open.host)
                && path_covers(part.upstream(), other.upstream())
                && paths_overlap(&part.path, &open.path)
                && part.rank() > open.rank()
        };
        (is_rewritten || other.host != open.host)
            && paths_overlap(open.upstream(), other.upstream())
            && self.find(&self.after, shields).is_none()
    }
}

/// One host and one path of a route.
struct Part<'a> {
    spec: &'a Spec,
    position: usize,
    host: Option<&'a Host>,
    path: PathRule,
    /// The paths that the endpoint gets, if they are others.
    rewritten: Option<PathRule>,
    /// A hash of the route's other conditions.
    conditions: u64,
    /// Whether the other side of the change has the same part, perhaps with a different policy.
    is_kept: bool,
    /// Whether its policy is the same too.
    is_unchanged: bool,
}

fn parts<'a>(specs: impl Iterator<Item = &'a Spec>) -> Vec<Part<'a>> {
    let mut parts = Vec::new();
    for (position, spec) in specs.enumerate() {
        let rules = &spec.rules;
        let mut paths = if spec.policies.is_empty() { rules.paths.clone() } else { protected(rules).paths };
        if paths.is_empty() {
            paths.push(PathRule::Prefix(String::new()));
        }
        let conditions = hash(format!("{:?}{:?}{:?}", rules.methods, rules.fields, rules.query).as_bytes());
        for host in rules.hosts.iter().map(Some).chain(rules.hosts.is_empty().then_some(None)) {
            parts.extend(paths.iter().map(|path| Part {
                spec,
                position,
                host,
                path: path.clone(),
                rewritten: spec.rewrite.prefix.as_ref().map(|(_, to)| PathRule::Prefix(to.clone())),
                conditions,
                is_kept: false,
                is_unchanged: false,
            }));
        }
    }
    parts
}

impl<'a> Part<'a> {
    fn policy(&self) -> Option<&'a str> {
        self.spec.policies.first().map(|name| name.value.as_str())
    }

    /// A redirect reveals nothing of the service, nor does a fixed error.
    fn is_public(&self) -> bool {
        self.policy().is_none()
            && match &self.spec.action {
                Action::Forward(_) => true,
                Action::Redirect(_) => false,
                Action::Respond(response) => response.status.is_success(),
            }
    }

    fn upstream(&self) -> &PathRule {
        self.rewritten.as_ref().unwrap_or(&self.path)
    }

    fn key(&self) -> String {
        let access = (self.policy().is_some(), self.is_public());
        format!("{self} {} {} {:?} {access:?}", self.upstream().pattern(), self.conditions, self.rank())
    }

    /// Orders the parts that match one request as the [matcher](crate::matcher) does.
    fn rank(&self) -> (usize, usize, (bool, usize, usize)) {
        let rules = &self.spec.rules;
        let host = match self.host {
            Some(Host::Exact(_)) => usize::MAX,
            Some(Host::Wildcard(name)) => name.len(),
            None => 0,
        };
        let path = match &self.path {
            PathRule::Exact(_) => usize::MAX,
            PathRule::Regex(_) => usize::MAX - 1,
            PathRule::Prefix(prefix) => prefix.len() + usize::from(!rules.paths.is_empty()),
        };
        (host, path, rules.rank())
    }

    fn overlaps(&self, other: &Part<'_>) -> bool {
        let (own, others) = (&self.spec.rules.methods, &other.spec.rules.methods);
        (host_covers(self.host, other.host) || host_covers(other.host, self.host))
            && paths_overlap(&self.path, &other.path)
            && (own.is_empty() || others.is_empty() || own.iter().any(|method| others.contains(method)))
    }

    /// Whether it matches every request that both `one` and `other` match.
    fn covers(&self, one: &Part<'_>, other: &Part<'_>) -> bool {
        let rules = &self.spec.rules;
        (host_covers(self.host, one.host) || host_covers(self.host, other.host))
            && (path_covers(&self.path, &one.path) || path_covers(&self.path, &other.path))
            && (rules.cover(&one.spec.rules) || rules.cover(&other.spec.rules))
    }
}

impl fmt::Display for Part<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.host.iter().try_for_each(|host| write!(f, "{host}"))?;
        f.write_str(&self.path.pattern())
    }
}

fn host_covers(wide: Option<&Host>, narrow: Option<&Host>) -> bool {
    wide.is_none_or(|wide| narrow.is_some_and(|narrow| wide.covers(narrow)))
}

fn path_covers(wide: &PathRule, narrow: &PathRule) -> bool {
    match (wide, narrow) {
        (_, PathRule::Exact(path)) => wide.matches(path),
        (PathRule::Prefix(wide), PathRule::Prefix(narrow)) => is_below(narrow, wide),
        (PathRule::Prefix(wide), PathRule::Regex(_)) => {
            wide.is_empty()
                || start(narrow).strip_prefix(wide.as_str()).is_some_and(|rest| rest.starts_with('/'))
        }
        (PathRule::Regex(wide), PathRule::Regex(narrow)) => wide.source() == narrow.source(),
        _ => false,
    }
}

fn paths_overlap(one: &PathRule, other: &PathRule) -> bool {
    match (one, other) {
        (PathRule::Exact(path), rule) | (rule, PathRule::Exact(path)) => rule.matches(path),
        (PathRule::Prefix(one), PathRule::Prefix(other)) => is_below(one, other) || is_below(other, one),
        _ => start(one).starts_with(start(other)) || start(other).starts_with(start(one)),
    }
}

/// Returns a text with which every matching path starts.
fn start(rule: &PathRule) -> &str {
    match rule {
        PathRule::Exact(path) | PathRule::Prefix(path) => path,
        PathRule::Regex(regex) if regex.source().contains('|') => "",
        PathRule::Regex(regex) => {
            let text = regex.source().trim_start_matches('^');
            let end =
                text.find(|c: char| !c.is_ascii_alphanumeric() && !"/-_".contains(c)).unwrap_or(text.len());
            let is_optional = text[end..].starts_with(['?', '*', '{']);
            &text[..end.saturating_sub(usize::from(is_optional))]
        }
    }
}
