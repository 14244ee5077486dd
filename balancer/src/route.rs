//! Compiled, immutable routes: which requests each one matches, and how it handles them. Only the rate limiters hold
//! state.
//!
//! The `flux-routes` package has the schema, the validation and the matcher.
//!
//! Without configured routes, one route gets all requests that no stored route matches, as in the legacy balancer.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use flux_routes::compression::Compression;

use crate::error_pages::ErrorPages;
use crate::picker::{Settings, Strategy, hash, mix};
use crate::policy::Policy;
use crate::pool::Protocol;

mod build;
mod default_pool;
mod explain;
mod features;
mod forms;
pub mod forwarding;
mod internal;
pub mod limit;
mod protection;
mod stored;
pub mod tcp;

pub use build::Defaults;
pub use features::Features;
pub use flux_routes::spec::{ALL_SERVICES, Buffering, NONE, Retry, Selector};
pub use flux_routes::{matcher, path, pattern, rewrite, rules};
pub use limit::Limiter;
pub use matcher::MatchError;
pub use rules::MatchInput;
pub use stored::{Origin, RouteChanges, Source, Sources, Subset};

use forwarding::Forwarding;
use matcher::{Index, Lookup, Matcher};
use rewrite::{DirectResponse, HeaderEdits, Redirect, Rewrite};
use rules::Rules;
use stored::Registered;

#[cfg(test)]
mod tests;

/// The name of the default catch-all route in metrics and logs.
pub const ALL: &str = "/";

/// The name of the signed session cookie for routes to all services. It is not `SESSIONID`, which applications may use
/// themselves.
const SESSION: &str = "LBSESSION";

/// The upgrade protocol that routes allow by default.
const UPGRADE: &str = "websocket";

/// The default of `reconnectAfter`.
pub const RECONNECT_AFTER: Duration = Duration::from_secs(10);

/// What a target asks of an instance besides its service.
type VersionAndTag<'a> = (Option<&'a str>, Option<&'a str>);

/// All routes, and the selectors of the instances that they use. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Routes {
    /// The routes of the file. If there is a matcher, one for unmatched requests follows them. Those for TCP are last.
    routes: Arc<Vec<Route>>,
    selectors: Arc<Vec<Selector>>,
    /// The same selectors, ordered by service.
    sorted_selectors: Arc<BTreeSet<Selector>>,
    /// `None` if the file gives only the catch-all route.
    matcher: Option<Arc<Matcher>>,
    /// `None` if the registry is not a source of routes.
    sources: Option<Arc<Sources>>,
    registered: Registered,
    internal: internal::InternalRoutes,
    /// The services that the default pool leaves out, because they have had a stored route.
    routed: RedBlackTreeSetSync<Arc<str>>,
    /// The number of routes by the hash of their name and by their strategy.
    names: RedBlackTreeMapSync<(u64, &'static str), usize>,
    /// The upstream protocol by service. [`ALL_SERVICES`] is the default for the rest.
    protocols: Arc<BTreeMap<String, Protocol>>,
    forwarding: Forwarding,
    tcp: Arc<tcp::TcpRoutes>,
    /// The indexes of the routes that reach each service. `None` stands for all services.
    by_service: RedBlackTreeSetSync<(Option<Arc<str>>, usize)>,
    /// The schemes that clients may use.
    schemes: &'static [&'static str],
    /// The policies of the file, in name order.
    policies: Arc<[Arc<Policy>]>,
    /// `keepExpired`. It is here because a reload changes it.
    keep_expired: Duration,
    /// `reconnectAfter`.
    reconnect_after: Duration,
    entry: Entry,
}

/// How visitors find this balancer. It is part of [`Routes`] because a reload changes it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Entry {
    /// `readinessUrl`.
    pub has_readiness_url: bool,
    /// `floatingAddress`.
    pub floating_address: Option<std::net::IpAddr>,
}

/// The handling of the requests that match one set of rules.
#[derive(Debug)]
pub struct Route {
    /// A number that is unique within this process.
    pub key: u64,
    /// The name in metrics and logs.
    pub name: Arc<str>,
    /// The load-balancing settings.
    pub load_balancing: Settings,
    /// Whether requests are forwarded, redirected or answered directly.
    pub action: Action,
    /// The instances that receive copies of requests.
    pub mirror: Option<Mirror>,
    /// The timeouts.
    pub limits: Limits,
    /// The retry policy.
    pub retry: Retry,
    /// Changes to the path and host.
    pub rewrite: Rewrite,
    /// Changes to the request headers.
    pub request: HeaderEdits,
    /// Changes to the response headers.
    pub response: HeaderEdits,
    /// The rate limiter.
    pub rate: Option<Arc<Limiter>>,
    /// The protocols that clients may upgrade to.
    pub upgrades: Vec<String>,
    /// The name of the signed session cookie, which is the same on every balancer. Routes to the same services share a
    /// cookie, and other routes do not overwrite it.
    pub session: Arc<str>,
    /// The policies that must all admit a request.
    pub policies: Vec<Arc<Policy>>,
    /// The largest request body, or `u64::MAX`.
    pub body_bytes_max: u64,
    /// Which request bodies are read before an instance is chosen.
    pub buffering: Buffering,
    /// Present if responses are compressed.
    pub compression: Option<Arc<Compression>>,
    /// Present if browsers get pages in place of errors.
    pub error_pages: Option<Arc<ErrorPages>>,
}

/// The action that a route takes for a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Forward it to one of these targets. At least one weight is positive.
    Forward(Vec<Target>),
    /// Redirect the client.
    Redirect(Redirect),
    /// Send a fixed response.
    Respond(DirectResponse),
    /// Reject it, because no route matches.
    NoRoute,
}

/// One of the weighted destinations of a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Target {
    /// The index for [`Routes::selector`].
    pub selector: usize,
    /// The share of requests, relative to the other targets.
    pub weight: u32,
}

/// Instances that receive copies of a route's requests. Their responses are discarded.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Mirror {
    /// The index for [`Routes::selector`].
    pub selector: usize,
    /// The percentage of requests to copy, from 0 to 100.
    pub percent: f64,
}

impl Mirror {
    /// Decides from the random number `draw` whether a request is copied.
    pub fn samples(&self, draw: u64) -> bool {
        f64::from(draw as u32) < self.percent / 100.0 * (f64::from(u32::MAX) + 1.0)
    }
}

/// The timeouts of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum time from the end of the request to the response head.
    pub response_timeout: Duration,
    /// Maximum time between two pieces of a body, in either direction.
    pub body_idle: Duration,
    /// Maximum time for which a client may pause its download, while that harms no other client.
    pub download_pause: Duration,
    /// Maximum idle time of an upgraded connection or an event stream.
    pub tunnel_idle: Duration,
    /// Maximum time from the end of the request head to the end of the response, over all attempts.
    pub total: Option<Duration>,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            response_timeout: Duration::from_secs(30),
            body_idle: Duration::from_secs(60),
            download_pause: Duration::from_mins(15),
            tunnel_idle: Duration::from_secs(3600),
            total: None,
        }
    }
}

impl Route {
    /// Creates a route with default retry, rewrite and upgrade settings.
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
            policies: Vec::new(),
            body_bytes_max: u64::MAX,
            buffering: Buffering::default(),
            compression: None,
            error_pages: None,
        }
    }

    /// Iterates over the targets in the order to try them. `draw` selects the first by weight. The others with a
    /// positive weight follow as fallbacks.
    pub fn targets(&self, draw: u64) -> impl Iterator<Item = Target> {
        let targets = self.all_targets();
        let first = if targets.len() > 1 { weighted_index(targets, draw) } else { 0 };
        let (others, rest) = targets.split_at(first);
        rest.iter().chain(others).copied().filter(|t| t.weight > 0)
    }

    fn all_targets(&self) -> &[Target] {
        match &self.action {
            Action::Forward(targets) => targets,
            Action::Redirect(_) | Action::Respond(_) | Action::NoRoute => &[],
        }
    }

    /// Derives the session cookie's name from the target services. It ignores weights and versions, so that sessions
    /// survive a deploy.
    fn session<'s>(&self, selector: impl Fn(usize) -> &'s Selector) -> Arc<str> {
        let service = |t: &Target| Selector { version: None, ..selector(t.selector).clone() }.key();
        let mut keys: Vec<u64> = self.all_targets().iter().map(service).collect();
        keys.sort_unstable();
        keys.dedup();
        if keys == [Selector::default().key()] {
            return SESSION.into();
        }
        let all = keys.into_iter().fold(0, |all, key| mix(all ^ key));
        format!("{SESSION}_{:08x}", all as u32).into()
    }

    /// Takes over the rate limiter state of `before`, if it has the same limit.
    fn inherit(&mut self, before: &Route) {
        if let (Some(old), Some(new)) = (&before.rate, &mut self.rate)
            && old.limit == new.limit
        {
            *new = old.clone();
        }
    }

    /// Whether clients may upgrade to `protocol`.
    pub fn allows_upgrade(&self, protocol: &[u8]) -> bool {
        self.upgrades.iter().any(|allowed| allowed.as_bytes().eq_ignore_ascii_case(protocol))
    }

    /// Whether the route has more than one target.
    pub fn is_split(&self) -> bool {
        matches!(&self.action, Action::Forward(targets) if targets.len() > 1)
    }

    /// Returns the target-selecting number for an affinity key. It is the same on every balancer and differs by route.
    pub fn draw(&self, key: u64) -> u64 {
        mix(hash(&(hash(self.name.as_bytes()) ^ key).to_be_bytes()))
    }
}

/// Returns the index of the target whose weight range contains `draw`.
fn weighted_index(targets: &[Target], draw: u64) -> usize {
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
    /// Returns a single route to all instances.
    pub fn catch_all(load_balancing: impl Into<Settings>, limits: Limits) -> Routes {
        let all = Action::Forward(vec![Target { selector: 0, weight: 1 }]);
        Routes::of(vec![Route::new(ALL, load_balancing, all, limits)], vec![Selector::default()], None)
    }

    /// Compiles `routes`, whose targets are indexes into `selectors`. Unmatched requests use `limits`.
    pub fn new(routes: Vec<(Rules, Route)>, selectors: Vec<Selector>, limits: Limits) -> Routes {
        let (rules, mut routes): (Vec<Rules>, Vec<Route>) = routes.into_iter().unzip();
        routes.push(Route::new(NONE, Strategy::RoundRobin, Action::NoRoute, limits));
        routes.iter_mut().for_each(|route| route.session = route.session(|index| &selectors[index]));
        Routes::of(routes, selectors, Some(Matcher::new(rules)))
    }

    fn of(routes: Vec<Route>, selectors: Vec<Selector>, matcher: Option<Matcher>) -> Routes {
        let mut all = Routes {
            routes: Arc::new(routes),
            sorted_selectors: Arc::new(selectors.iter().cloned().collect()),
            selectors: Arc::new(selectors),
            matcher: matcher.map(Arc::new),
            sources: None,
            registered: Registered::default(),
            internal: Default::default(),
            routed: RedBlackTreeSetSync::new_sync(),
            names: RedBlackTreeMapSync::new_sync(),
            protocols: Arc::default(),
            forwarding: Forwarding::default(),
            tcp: Arc::default(),
            by_service: RedBlackTreeSetSync::new_sync(),
            schemes: &["http"],
            policies: Arc::default(),
            keep_expired: Duration::ZERO,
            reconnect_after: RECONNECT_AFTER,
            entry: Entry::default(),
        };
        (0..all.routes.len()).for_each(|index| all.link_services(index));
        all.routes.clone().iter().for_each(|route| all.count_name(route, |count| count + 1));
        all
    }

    fn count_name(&mut self, route: &Route, change: fn(usize) -> usize) {
        let key = (hash(route.name.as_bytes()), route.load_balancing.strategy.name());
        match change(self.names.get(&key).copied().unwrap_or_default()) {
            0 => _ = self.names.remove_mut(&key),
            count => self.names.insert_mut(key, count),
        }
    }

    /// Whether a route has a name with this [`hash`].
    pub fn has_name(&self, name_hash: u64) -> bool {
        self.names.range((name_hash, "")..).next().is_some_and(|((found, _), _)| *found == name_hash)
    }

    /// Whether a route has this name and strategy.
    pub fn has_route(&self, name: &str, strategy: &'static str) -> bool {
        self.names.contains_key(&(hash(name.as_bytes()), strategy))
    }

    /// Whether `other` differs only in its routes from the registry.
    pub fn has_same_file(&self, other: &Routes) -> bool {
        Arc::ptr_eq(&self.routes, &other.routes)
    }

    /// Returns a single route to the first of `selectors`.
    #[cfg(test)]
    pub fn over(selectors: Vec<Selector>) -> Routes {
        Routes {
            sorted_selectors: Arc::new(selectors.iter().cloned().collect()),
            selectors: Arc::new(selectors),
            ..Routes::catch_all(Strategy::RoundRobin, Limits::default())
        }
    }

    /// Sets the upstream protocol by service name. [`ALL_SERVICES`] sets the default.
    pub fn with_protocols(self, protocols: BTreeMap<String, Protocol>) -> Routes {
        Routes { protocols: Arc::new(protocols), ..self }
    }

    /// Gives the top-level `features` to the route that is not configured: the catch-all, or the one for unmatched requests.
    pub fn with_features(mut self, features: &Features) -> Routes {
        let index = self.no_route_index();
        let routes = Arc::get_mut(&mut self.routes).expect("the routes are not shared while they are built");
        // The catch-all route keeps the plain error bodies of the legacy balancer.
        let sources = self.sources.as_ref().filter(|_| self.matcher.is_some());
        let features = sources.map_or(features, |sources| &sources.defaults.features);
        features.inherit(&mut routes[index]);
        self.policies = features.policies.values().cloned().collect();
        self
    }

    /// Returns the policies of the file, in name order.
    pub fn policies(&self) -> &[Arc<Policy>] {
        &self.policies
    }

    /// Sets how long expired instances are kept.
    pub fn with_keep_expired(self, keep_expired: Duration) -> Routes {
        Routes { keep_expired, ..self }
    }

    /// Returns how long expired instances are kept.
    pub fn keep_expired(&self) -> Duration {
        self.keep_expired
    }

    /// Sets how far into a drain the clients that reconnect are closed.
    pub fn with_reconnect_after(self, reconnect_after: Duration) -> Routes {
        Routes { reconnect_after, ..self }
    }

    /// Returns how far into a drain the clients that reconnect are closed.
    pub fn reconnect_after(&self) -> Duration {
        self.reconnect_after
    }

    /// Sets how visitors find this balancer.
    pub fn with_entry(self, entry: Entry) -> Routes {
        Routes { entry, ..self }
    }

    /// Returns how visitors find this balancer.
    pub fn entry(&self) -> Entry {
        self.entry
    }

    /// Sets the handling of forwarding headers.
    pub fn with_forwarding(self, forwarding: Forwarding) -> Routes {
        Routes { forwarding, ..self }
    }

    /// Returns the handling of forwarding headers.
    pub fn forwarding(&self) -> &Forwarding {
        &self.forwarding
    }

    /// Returns the configured upstream protocols.
    pub fn protocols(&self) -> &BTreeMap<String, Protocol> {
        &self.protocols
    }

    /// Returns the upstream protocol of `service`, for instances that specify none.
    pub fn protocol(&self, service: &str) -> Protocol {
        let configured = self.protocols.get(service).or_else(|| self.protocols.get(ALL_SERVICES));
        configured.copied().unwrap_or_default()
    }

    /// Returns the selectors that the targets and mirrors of the file's routes refer to.
    pub fn selectors(&self) -> &[Selector] {
        &self.selectors
    }

    /// Iterates over those of [`Routes::selectors`] that name `service` or no service.
    pub fn selectors_of(&self, service: &Arc<str>) -> impl Iterator<Item = &Selector> {
        let unnamed = self.sorted_selectors.iter().take_while(|selector| selector.service.is_none());
        let from = self.sorted_selectors.range(Selector::of(service.clone())..);
        unnamed.chain(from.take_while(move |selector| selector.service.as_ref() == Some(service)))
    }

    /// Returns the selector with the index that a target or mirror has.
    pub fn selector(&self, index: usize) -> &Selector {
        self.subset(index).map_or_else(|| &self.selectors[index], |subset| &subset.selector)
    }

    /// Iterates over the routes of the file that forward to only some instances of one service. Each has its name, that
    /// service, and the version and the tag of each target.
    pub fn selective(&self) -> impl Iterator<Item = (&str, &str, Vec<VersionAndTag<'_>>)> {
        self.routes.iter().filter_map(|route| {
            let selectors = Vec::from_iter(route.targets(0).map(|target| self.selector(target.selector)));
            let service = selectors.first()?.service.as_deref()?;
            let is_selective = |it: &&Selector| {
                it.service.as_deref() == Some(service) && (it.version.is_some() || it.tag.is_some())
            };
            let targets = selectors.iter().map(|it| (it.version.as_deref(), it.tag.as_deref()));
            selectors.iter().all(is_selective).then(|| (&*route.name, service, targets.collect()))
        })
    }

    /// Returns the longest time for which a request to `service` may await its response.
    pub fn response_timeout(&self, service: &Arc<str>) -> Duration {
        self.reaching(service).map(|index| self.get(index).limits.response_timeout).max().unwrap_or_default()
    }

    /// Iterates over all routes with their indexes.
    pub fn iter(&self) -> impl Iterator<Item = (usize, &Route)> {
        self.routes.iter().enumerate().chain(self.registered.iter())
    }

    /// Iterates over the hosts that routes name exactly, in lower case. A host may appear more than once.
    pub fn exact_hosts(&self) -> impl Iterator<Item = &str> {
        self.indexes().flat_map(Index::exact_hosts)
    }

    /// Like [`Routes::exact_hosts`], for wildcards, without their `*.`.
    pub fn wildcard_hosts(&self) -> impl Iterator<Item = &str> {
        self.indexes().flat_map(Index::wildcard_hosts)
    }

    /// Whether `name` is one of [`Routes::exact_hosts`].
    pub fn has_exact_host(&self, name: &str) -> bool {
        self.indexes().any(|index| index.has_exact_host(name))
    }

    fn indexes(&self) -> impl Iterator<Item = &Index> {
        self.matcher
            .iter()
            .map(|matcher| matcher.index())
            .chain([&self.registered.stored, &self.registered.tagged])
    }

    /// Returns the routes of the file, in index order.
    pub fn all(&self) -> &[Route] {
        &self.routes
    }

    /// Returns the route at `index`, which must come from [`Routes::find`] or [`Routes::no_route_index`].
    pub fn get(&self, index: usize) -> &Route {
        self.routes.get(index).or_else(|| self.registered.route(index)).expect("the index is of these routes")
    }

    /// Whether routes are configured. If not, the first route gets every request that no stored route matches.
    pub fn has_matcher(&self) -> bool {
        self.matcher.is_some()
    }

    /// Returns the index of the route for a request. `path` has no query.
    pub fn find(&self, path: &str, input: &MatchInput<'_>) -> Result<usize, MatchError> {
        static NO_ROUTES: LazyLock<Matcher> = LazyLock::new(Matcher::default);
        if self.matcher.is_none() && self.registered.is_empty() {
            // A path that climbs above the root would still escape the instance's base path.
            return Ok(path::read(path).map(|_| 0)?);
        }
        let file = self.matcher.as_deref().unwrap_or(&NO_ROUTES);
        let found = matcher::find_with(path, |path| self.look_up(file, path.into(), input))?;
        match self.indexes().any(Index::has_protected) && self.avoids_policy(file, found, path, input) {
            true => Err(MatchError::Ambiguous),
            false => Ok(found),
        }
    }

    fn look_up(&self, file: &Matcher, path: Lookup<'_>, input: &MatchInput<'_>) -> Option<usize> {
        let found = match self.sources {
            None => file.look_up(path, input),
            Some(_) => self.registered.look_up(file.index(), path, input),
        };
        found.or(self.matcher.is_none().then_some(0))
    }

    /// Whether any route of the file has exactly `path` as its exact path or prefix.
    pub fn has_path(&self, path: &str) -> bool {
        self.matcher.iter().flat_map(|matcher| matcher.rules()).any(|rules| rules.has_path(path))
    }

    /// Returns the conditions of the route at `index`, if it has any.
    pub fn rules(&self, index: usize) -> Option<&Rules> {
        self.registered.rules(index).or_else(|| self.matcher.as_ref()?.rules().get(index))
    }

    /// Returns the index of the route for unmatched requests.
    pub fn no_route_index(&self) -> usize {
        self.routes.len() - self.tcp.targets.len() - 1
    }

    /// Returns the default timeouts.
    pub fn limits(&self) -> &Limits {
        &self.get(self.no_route_index()).limits
    }

    /// Returns the unreachable routes, each with a route that shadows it.
    pub fn shadowed(&self) -> Vec<(&Route, &Route)> {
        let dead = self.matcher.iter().flat_map(|matcher| matcher.shadowed());
        dead.map(|(dead, by)| (self.get(dead), self.get(by))).collect()
    }

    /// Takes over the rate limiter state of `before` for routes with the same name and limit.
    pub fn inherit(&mut self, before: &Routes) {
        let by_name: HashMap<&str, &Route> =
            before.routes.iter().map(|route| (&*route.name, route)).collect();
        for route in Arc::get_mut(&mut self.routes).into_iter().flatten() {
            if let Some(old) = by_name.get(&*route.name) {
                route.inherit(old);
            }
        }
    }
}
