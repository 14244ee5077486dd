//! Where a request belongs and how it is treated on the way: routes, compiled once, immutable. Pure but for the counts of
//! rate limits.
//!
//! ```text
//! path (one form for all spellings) ─┐
//! rules (one rule by itself) ────────┴─▶ matcher (which route) ─▶ Route ─▶ rewrite, limit
//! ```
//!
//! Without configured routes everything is one route over one pool of all instances, as in the original, and nothing is
//! compared.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::picker::{Settings, Strategy, hash, mix};
use crate::pool::Protocol;

mod explain;
pub mod limit;
pub mod matcher;
pub mod path;
pub mod rewrite;
pub mod rules;

pub use limit::Limiter;
pub use matcher::MatchError;
pub use rules::MatchInput;

use matcher::Matcher;
use rewrite::{DirectResponse, HeaderEdits, Redirect, Rewrite};
use rules::{PathRule, Rules};

#[cfg(test)]
mod tests;

/// The pattern of the route that takes everything; metrics call it by this name.
pub const ALL: &str = "/";

/// The service that stands for all of them in the configuration.
pub const ALL_SERVICES: &str = "*";

/// The name of what no route takes, in metrics and logs.
pub const NONE: &str = "none";

/// The cookie of signed sessions where all instances of all services are meant. Not `SESSIONID`, which an application may
/// well have for itself.
const SESSION: &str = "LBSESSION";

/// What a client may switch to where a route does not say.
const UPGRADE: &str = "websocket";

/// All routes, and which instances they need.
#[derive(Debug)]
pub struct Routes {
    /// The last one answers what belongs to none of the others, unless all belongs to one.
    routes: Vec<Route>,
    selectors: Vec<Selector>,
    /// Nothing is compared without one.
    matcher: Option<Matcher>,
    /// What services are spoken to in; [`ALL_SERVICES`] are those that are not named.
    protocols: BTreeMap<String, Protocol>,
}

/// What becomes of the requests that it matches.
#[derive(Debug)]
pub struct Route {
    /// Unique among all routes this process ever made.
    pub key: u64,
    /// Its name in metrics and logs.
    pub name: Arc<str>,
    /// How endpoints are picked.
    pub load_balancing: Settings,
    /// What becomes of a request.
    pub action: Action,
    /// Who gets copies of requests.
    pub mirror: Option<Mirror>,
    /// How long a request may take.
    pub limits: Limits,
    /// When it is tried again.
    pub retry: Retry,
    /// How its target changes.
    pub rewrite: Rewrite,
    /// How its fields change.
    pub request: HeaderEdits,
    /// How its response's fields change.
    pub response: HeaderEdits,
    /// How many there may be.
    pub rate: Option<Arc<Limiter>>,
    /// The protocols that its clients may switch to.
    pub upgrades: Vec<String>,
    /// The name of its cookie for signed sessions, the same in every balancer: routes that lead to the same instances share
    /// their sessions, and others leave them alone.
    pub session: Arc<str>,
}

/// What becomes of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// It goes to an endpoint of one of these. Not all weights are 0.
    Forward(Vec<Target>),
    /// The client is sent elsewhere.
    Redirect(Redirect),
    /// It is answered here.
    Respond(DirectResponse),
    /// There is no route for it.
    NoRoute,
}

/// One of the places that a route's requests are divided among.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Target {
    /// Which of [`Routes::selectors`].
    pub selector: usize,
    /// Its share, relative to the others.
    pub weight: u32,
}

/// Instances that get copies of a route's requests, and whose answers nobody gets.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Mirror {
    /// Which of [`Routes::selectors`].
    pub selector: usize,
    /// How many of the requests, from 0 to 100.
    pub percent: f64,
}

impl Mirror {
    /// Whether a request is copied, as `draw`, a random number, has it.
    pub fn samples(&self, draw: u64) -> bool {
        f64::from(draw as u32) < self.percent / 100.0 * (f64::from(u32::MAX) + 1.0)
    }
}

/// How long a request may take, in its parts and as a whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// From the end of a request to the head of its response.
    pub response_timeout: Duration,
    /// Between two pieces of a body, in either direction.
    pub body_idle: Duration,
    /// Without a byte in either direction on an upgraded connection, or without an event in a stream of them.
    pub tunnel_idle: Duration,
    /// From the end of a request's head to the end of its response, all attempts included.
    pub total: Option<Duration>,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            response_timeout: Duration::from_secs(30),
            body_idle: Duration::from_secs(60),
            tunnel_idle: Duration::from_secs(3600),
            total: None,
        }
    }
}

/// When a request is tried again. What must not happen twice is not sent twice, whatever this says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retry {
    /// Attempts at most, the first included.
    pub attempts: u8,
    /// After no connection could be made.
    pub connect: bool,
    /// After a connection kept from an earlier request turned out closed.
    pub stale: bool,
    /// After a connection broke off before a response.
    pub broke: bool,
}

impl Default for Retry {
    /// Refused connections cost little and a stale connection is nobody's fault, but a request must end.
    fn default() -> Retry {
        Retry { attempts: 4, connect: true, stale: true, broke: true }
    }
}

/// Which instances.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selector {
    /// Those of this service; of all, if there is none.
    pub service: Option<Arc<str>>,
    /// Those of this version; of all, if there is none.
    pub version: Option<Arc<str>>,
}

impl Selector {
    /// Whether an instance of `service` in `version` is meant.
    pub fn matches(&self, service: &str, version: &str) -> bool {
        self.service.as_deref().is_none_or(|s| s == service)
            && self.version.as_deref().is_none_or(|v| v == version)
    }

    /// Whether an instance can be meant by both.
    pub fn overlaps(&self, other: &Selector) -> bool {
        let agree = |a: &Option<Arc<str>>, b: &Option<Arc<str>>| a.is_none() || b.is_none() || a == b;
        agree(&self.service, &other.service) && agree(&self.version, &other.version)
    }

    /// Names it, in every process and every release.
    pub fn key(&self) -> u64 {
        let text = |part: &Option<Arc<str>>| part.as_deref().unwrap_or_default().to_owned();
        mix(hash(format!("{}\0{}", text(&self.service), text(&self.version)).as_bytes()))
    }
}

impl Route {
    /// Treats requests as the defaults have it.
    pub fn new(name: &str, load_balancing: impl Into<Settings>, action: Action, limits: Limits) -> Route {
        static KEYS: AtomicU64 = AtomicU64::new(0);
        Route {
            key: KEYS.fetch_add(1, Ordering::Relaxed),
            name: name.into(),
            load_balancing: load_balancing.into(),
            action,
            mirror: None,
            limits,
            retry: Retry::default(),
            rewrite: Rewrite::default(),
            request: HeaderEdits::default(),
            response: HeaderEdits::default(),
            rate: None,
            upgrades: vec![UPGRADE.to_owned()],
            session: SESSION.into(),
        }
    }

    /// Where a request goes, in the order in which it is asked: one by its share, as `draw` has it, and should nobody be
    /// there the others that have a share.
    pub fn targets(&self, draw: u64) -> impl Iterator<Item = Target> {
        let targets = self.all_targets();
        let first = if targets.len() > 1 { shared_out(targets, draw) } else { 0 };
        let (others, rest) = targets.split_at(first);
        rest.iter().chain(others).copied().filter(|t| t.weight > 0)
    }

    fn all_targets(&self) -> &[Target] {
        match &self.action {
            Action::Forward(targets) => targets,
            Action::Redirect(_) | Action::Respond(_) | Action::NoRoute => &[],
        }
    }

    /// The cookie for sessions at the services that `selectors` mean, whatever the shares, and whatever the versions: a
    /// session outlasts that a new one gets its share.
    fn session(&self, selectors: &[Selector]) -> Arc<str> {
        let service = |t: &Target| Selector { version: None, ..selectors[t.selector].clone() }.key();
        let mut keys: Vec<u64> = self.all_targets().iter().map(service).collect();
        keys.sort_unstable();
        keys.dedup();
        if keys == [Selector::default().key()] {
            return SESSION.into();
        }
        let all = keys.into_iter().fold(0, |all, key| mix(all ^ key));
        format!("{SESSION}_{:08x}", all as u32).into()
    }

    /// Whether its clients may switch to `protocol`.
    pub fn allows_upgrade(&self, protocol: &[u8]) -> bool {
        self.upgrades.iter().any(|allowed| allowed.as_bytes().eq_ignore_ascii_case(protocol))
    }

    /// Whether requests are divided.
    pub fn is_split(&self) -> bool {
        matches!(&self.action, Action::Forward(targets) if targets.len() > 1)
    }

    /// The draw of what belongs to `key`: every balancer divides sessions alike, and each split by itself.
    pub fn draw(&self, key: u64) -> u64 {
        mix(hash(&(hash(self.name.as_bytes()) ^ key).to_be_bytes()))
    }
}

/// The number of the target whose part of the weights `draw` falls into.
fn shared_out(targets: &[Target], draw: u64) -> usize {
    let total: u64 = targets.iter().map(|t| u64::from(t.weight)).sum();
    let mut left = ((u128::from(draw) * u128::from(total)) >> 64) as u64;
    let mut takes = |t: &Target| {
        let is_within = left < u64::from(t.weight);
        left = left.saturating_sub(u64::from(t.weight));
        is_within
    };
    targets.iter().position(&mut takes).unwrap_or_default()
}

impl Routes {
    /// One route, over all instances.
    pub fn catch_all(load_balancing: impl Into<Settings>, limits: Limits) -> Routes {
        let all = Action::Forward(vec![Target { selector: 0, weight: 1 }]);
        Routes {
            routes: vec![Route::new(ALL, load_balancing, all, limits)],
            selectors: vec![Selector::default()],
            matcher: None,
            protocols: BTreeMap::new(),
        }
    }

    /// Each of `routes` for the requests that its rules are for; their targets are places in `selectors`. What belongs to none
    /// of them has `limits`.
    pub fn new(routes: Vec<(Rules, Route)>, selectors: Vec<Selector>, limits: Limits) -> Routes {
        let (rules, mut routes): (Vec<Rules>, Vec<Route>) = routes.into_iter().unzip();
        routes.push(Route::new(NONE, Strategy::RoundRobin, Action::NoRoute, limits));
        routes.iter_mut().for_each(|route| route.session = route.session(&selectors));
        Routes { routes, selectors, matcher: Some(Matcher::new(rules)), protocols: BTreeMap::new() }
    }

    /// One route, over the first of `selectors`.
    #[cfg(test)]
    pub fn over(selectors: Vec<Selector>) -> Routes {
        Routes { selectors, ..Routes::catch_all(Strategy::RoundRobin, Limits::default()) }
    }

    /// The same, with services spoken to in `protocols`, by their names; [`ALL_SERVICES`] are those that have none there.
    pub fn with_protocols(self, protocols: BTreeMap<String, Protocol>) -> Routes {
        Routes { protocols, ..self }
    }

    /// What is configured of that.
    pub fn protocols(&self) -> &BTreeMap<String, Protocol> {
        &self.protocols
    }

    /// What instances of `service` are spoken to in, unless they say otherwise.
    pub fn protocol(&self, service: &str) -> Protocol {
        let configured = self.protocols.get(service).or_else(|| self.protocols.get(ALL_SERVICES));
        configured.copied().unwrap_or_default()
    }

    /// The instances that routes need.
    pub fn selectors(&self) -> &[Selector] {
        &self.selectors
    }

    /// All routes, in the order of their numbers.
    pub fn all(&self) -> &[Route] {
        &self.routes
    }

    /// The route numbered `index`. Panics if neither [`Routes::find`] nor [`Routes::no_route_index`] named it.
    pub fn get(&self, index: usize) -> &Route {
        &self.routes[index]
    }

    /// Whether there is more than one route to choose from. If not, all belongs to the first.
    pub fn has_matcher(&self) -> bool {
        self.matcher.is_some()
    }

    /// The number of the route that takes a request for `path`, which comes without its query.
    pub fn find(&self, path: &str, input: &MatchInput<'_>) -> Result<usize, MatchError> {
        match &self.matcher {
            Some(matcher) => matcher.find(path, input),
            // What leads above the root would lead out of an instance's own path.
            None => Ok(path::read(path).map(|_| 0)?),
        }
    }

    /// Whether any route names this very `path`, as its own or as its prefix.
    pub fn has_path(&self, path: &str) -> bool {
        let mut paths = self.matcher.iter().flat_map(Matcher::rules).flat_map(|rules| &rules.paths);
        paths.any(|rule| matches!(rule, PathRule::Exact(own) | PathRule::Prefix(own) if own == path))
    }

    /// The number of the route for requests that have none.
    pub fn no_route_index(&self) -> usize {
        self.routes.len() - 1
    }

    /// How long things may take where no route says anything else.
    pub fn limits(&self) -> &Limits {
        &self.get(self.no_route_index()).limits
    }

    /// Routes that no request can belong to, each with the one that takes them all.
    pub fn shadowed(&self) -> Vec<(&Route, &Route)> {
        let dead = self.matcher.iter().flat_map(Matcher::shadowed);
        dead.map(|(dead, by)| (self.get(dead), self.get(by))).collect()
    }

    /// Goes on with the counts of `before`, where a route of the same name allows the same.
    pub fn inherit(&mut self, before: &Routes) {
        for route in &mut self.routes {
            let old =
                before.routes.iter().find(|old| old.name == route.name).and_then(|old| old.rate.as_ref());
            if let (Some(old), Some(new)) = (old, &mut route.rate)
                && old.limit == new.limit
            {
                *new = old.clone();
            }
        }
    }
}
