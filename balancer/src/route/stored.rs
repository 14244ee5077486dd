//! The routes that come from the registry, stored or in tags, and their place among those of the file.
//!
//! They are kept in persistent collections, so a change copies only what belongs to its route.

use std::sync::Arc;
use std::time::Duration;

use flux_routes::Spec;
use flux_routes::tags::Format;
use rpds::{HashTrieMapSync, RedBlackTreeMapSync, StackSync, VectorSync};

use super::matcher::{Index, Lookup, protected};
use super::rules::{HOST_BYTES_MAX, Host, MatchInput, Rules, host_name};
use super::{Action, Defaults, Route, Routes, Selector, Target};
use crate::picker::Strategy;

/// The first index of these routes and of their selectors. The file's are below it.
const FIRST: usize = 1 << 30;

/// The selector indexes reserved for each route, which is more than a stored route can have.
const SELECTORS_PER_ROUTE: usize = 64;

/// The keys `registryRoutes` and `tagRoutes`, and the settings that their routes inherit.
#[derive(Debug)]
pub struct Sources {
    /// Whether stored routes are served.
    pub stored: bool,
    /// The tags that are read. Empty if none are.
    pub formats: Vec<Format>,
    /// The hosts that tags may use, or `None` for all.
    pub hosts: Option<Vec<Host>>,
    /// The entry points of Traefik that this balancer stands for, or `None` for all.
    pub entry_points: Option<Vec<String>>,
    /// The top-level settings.
    pub defaults: Defaults,
}

/// Where a route is defined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The balancer's configuration.
    File,
    /// The registry's table of routes.
    Stored,
    /// The tags of instances.
    Tag(Format),
    /// The setting `internal` of a service.
    Internal,
}

impl Source {
    /// Returns the name in the admin API, which `registryctl routes` uses too.
    pub fn name(self) -> &'static str {
        match self {
            Source::File => "file",
            Source::Stored => "registry",
            Source::Tag(format) => format.name(),
            Source::Internal => "internal",
        }
    }
}

/// The origin of a route from the registry.
#[derive(Clone, Debug)]
pub struct Origin {
    /// Any but the file.
    pub source: Source,
    /// The service that owns the route.
    pub service: Arc<str>,
    /// For a tag, the key of its declaration. Only the instances that have it get requests.
    pub declaration: Option<u64>,
    /// The fixed share of each such instance among declarations with the same match, or 0.
    pub share: f64,
    /// Why the route responds with 503.
    pub problem: Option<String>,
}

/// The instances of one service that a route from the registry uses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subset {
    /// The service, and perhaps a version.
    pub selector: Selector,
    /// See [`Origin::declaration`].
    pub declaration: Option<u64>,
}

/// The declaration that no instance has. A route with a problem forwards to it.
const NO_INSTANCE: Option<u64> = Some(0);

impl Subset {
    /// Returns all instances of `service`. It sorts before the service's other subsets.
    pub fn whole(service: Arc<str>) -> Subset {
        Subset { selector: Selector::of(service), declaration: None }
    }

    /// Returns the service, if these are all of its instances.
    pub fn whole_service(&self) -> Option<&Arc<str>> {
        self.selector.service.as_ref().filter(|_| {
            self.selector.version.is_none() && self.selector.tag.is_none() && self.declaration.is_none()
        })
    }
}

#[derive(Debug)]
struct Entry {
    route: Route,
    spec: Arc<Spec>,
    origin: Origin,
    subsets: Vec<Subset>,
}

/// The number of routes that use a subset, and of those with sticky sessions.
#[derive(Clone, Copy, Debug, Default)]
struct Uses {
    all: usize,
    sticky: usize,
}

/// All routes from the registry. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct Registered {
    entries: VectorSync<Option<Arc<Entry>>>,
    /// The empty positions in `entries`.
    free: StackSync<usize>,
    pub stored: Index,
    pub tagged: Index,
    /// The routes that share the requests of a route in `tagged`, if there are several.
    choices: HashTrieMapSync<usize, Vec<usize>>,
    uses: RedBlackTreeMapSync<Subset, Uses>,
}

impl Registered {
    pub fn is_empty(&self) -> bool {
        self.entries.len() == self.free.size()
    }

    fn entry(&self, index: usize) -> Option<&Entry> {
        self.entries.get(index.checked_sub(FIRST)?)?.as_deref()
    }

    pub fn route(&self, index: usize) -> Option<&Route> {
        self.entry(index).map(|entry| &entry.route)
    }

    pub fn rules(&self, index: usize) -> Option<&Rules> {
        self.entry(index).map(|entry| &entry.spec.rules)
    }

    pub fn iter(&self) -> impl Iterator<Item = (usize, &Route)> {
        (FIRST..).zip(self.entries.iter()).filter_map(|(index, entry)| Some((index, &entry.as_ref()?.route)))
    }

    /// Returns the route for a normalised path, from these routes or those of the `file`.
    pub fn look_up(&self, file: &Index, path: Lookup<'_>, input: &MatchInput<'_>) -> Option<usize> {
        let mut buffer = [0; HOST_BYTES_MAX];
        let name = input.host.and_then(|host| host_name(host, &mut buffer)).unwrap_or_default();
        if file.names(name) {
            return file.by_host(name, path, input).or_else(|| file.without_host(path, input));
        }
        let unclaimed =
            |find: &dyn Fn() -> Option<usize>| if self.stored.names(name) { None } else { find() };
        file.by_path_only(path, input)
            .or_else(|| self.stored.by_host(name, path, input))
            .or_else(|| unclaimed(&|| self.tagged.by_host(name, path, input)))
            .or_else(|| self.stored.without_host(path, input))
            .or_else(|| unclaimed(&|| self.tagged.without_host(path, input)))
            .or_else(|| file.without_host(path, input))
    }

    /// Counts `entry` in or out. Notes each service in which that changes the instances that are used, or used with
    /// sticky sessions.
    fn count(&mut self, entry: &Entry, change: fn(usize) -> usize, changes: &mut RouteChanges) {
        let is_sticky = entry.route.load_balancing.strategy == Strategy::StickySessions;
        for subset in entry.subsets.iter().filter(|subset| subset.declaration != NO_INSTANCE) {
            let old = self.uses.get(subset).copied().unwrap_or_default();
            let new = Uses {
                all: change(old.all),
                sticky: if is_sticky { change(old.sticky) } else { old.sticky },
            };
            if (old.all > 0, old.sticky > 0) != (new.all > 0, new.sticky > 0) {
                changes.services.extend(subset.selector.service.clone());
            }
            if new.all > 0 {
                self.uses.insert_mut(subset.clone(), new);
            } else {
                self.uses.remove_mut(subset);
            }
        }
    }
}

/// What the routes that were added and removed mean for pools and metrics.
#[derive(Debug, Default)]
pub struct RouteChanges {
    /// The services whose instances are now used differently.
    pub services: Vec<Arc<str>>,
    /// The names of the removed routes. Other routes may have the same names.
    pub removed: Vec<Arc<str>>,
}

impl Routes {
    /// Takes routes from the registry as `sources` says.
    pub fn with_sources(self, sources: Sources) -> Routes {
        Routes { sources: Some(Arc::new(sources)), ..self }
    }

    /// Returns the settings for routes from the registry, if any are taken.
    pub fn sources(&self) -> Option<&Arc<Sources>> {
        self.sources.as_ref()
    }

    /// Whether the routes of `source` name every host that matches `host`.
    pub fn covers(&self, source: Source, host: &Host) -> bool {
        match source {
            Source::File => self.matcher.as_ref().is_some_and(|matcher| matcher.index().covers(host)),
            Source::Stored => self.registered.stored.covers(host),
            Source::Tag(_) => self.registered.tagged.covers(host),
            Source::Internal => false,
        }
    }

    /// Adds a route that matches no request yet, and returns its index. If it cannot be served, it gets a
    /// [problem](Origin::problem). It keeps the rate limiter of `before` if their limits are equal.
    pub fn add(
        &mut self,
        spec: Arc<Spec>,
        mut origin: Origin,
        before: Option<&Route>,
        changes: &mut RouteChanges,
    ) -> usize {
        let defaults = match origin.source {
            Source::Internal => self.internal.defaults.as_deref(),
            _ => self.sources.as_ref().map(|sources| &sources.defaults),
        };
        let defaults = defaults.expect("routes come from a source");
        let position = self.registered.free.peek().copied().unwrap_or(self.registered.entries.len());
        let first = FIRST + position * SELECTORS_PER_ROUTE;
        let mut subsets = Vec::new();
        let mut index_of = |selector: &Selector| {
            // The service that a policy asks has none of the route's tags.
            let declaration =
                origin.declaration.filter(|_| selector.service.as_ref() == Some(&origin.service));
            subsets.push(Subset { selector: selector.clone(), declaration });
            first + subsets.len() - 1
        };
        let built = match origin.problem.clone() {
            Some(problem) => Err(problem),
            None => defaults.route(&spec, &mut index_of).map_err(|error| error.message),
        };
        let own = |declaration| Subset { selector: Selector::of(origin.service.clone()), declaration };
        let mut route = match built {
            Ok(route) => route,
            Err(problem) => {
                subsets = vec![own(NO_INSTANCE)];
                origin.problem = Some(problem);
                let nowhere = Action::Forward(vec![Target { selector: first, weight: 1 }]);
                let route = Route::new(&spec.name, Strategy::RoundRobin, nowhere, defaults.limits.clone());
                Route { error_pages: defaults.features.error_pages.clone(), ..route }
            }
        };
        if origin.declaration.is_some() && subsets.iter().all(|subset| subset.declaration.is_none()) {
            // The instances of a redirect decide its share of a split.
            subsets.push(own(origin.declaration));
        }
        route.session = route.session(|selector| &subsets[selector - first].selector);
        before.into_iter().for_each(|before| route.inherit(before));
        self.count_name(&route, |count| count + 1);
        let entry = Arc::new(Entry { route, spec, origin, subsets });
        self.registered.count(&entry, |count| count + 1, changes);
        if self.registered.free.pop_mut() {
            self.registered.entries.set_mut(position, Some(entry));
        } else {
            self.registered.entries.push_back_mut(Some(entry));
        }
        self.link_services(FIRST + position);
        FIRST + position
    }

    /// Makes the routes at `indexes`, which have the same rules, share the requests that match. Among equally specific
    /// rules, the lowest `order` wins.
    pub fn activate(&mut self, indexes: &[usize], order: &Arc<str>) {
        let Some((index, entry)) =
            indexes.first().and_then(|&first| Some((first, self.registered.entry(first)?)))
        else {
            return;
        };
        let restricts = |&index: &usize| self.has_problem(index) || !self.get(index).policies.is_empty();
        let rules = if indexes.iter().any(restricts) {
            protected(&entry.spec.rules)
        } else {
            entry.spec.rules.clone()
        };
        let (rules, source) = (Arc::new(rules), entry.origin.source);
        self.index_mut(source).insert(index, &rules, order);
        if indexes.len() > 1 {
            self.registered.choices.insert_mut(index, indexes.to_vec());
        }
    }

    /// Undoes [`Routes::activate`] for the routes of which `index` is the first.
    pub fn deactivate(&mut self, index: usize) {
        let Some(entry) = self.registered.entry(index) else { return };
        let (spec, source) = (entry.spec.clone(), entry.origin.source);
        // These rules have the paths of either form of the route.
        self.index_mut(source).remove(index, &protected(&spec.rules));
        self.registered.choices.remove_mut(&index);
    }

    /// Removes a route that is not active.
    pub fn remove(&mut self, index: usize, changes: &mut RouteChanges) {
        let position = index - FIRST;
        let Some(entry) = self.registered.entries.get(position).cloned().flatten() else { return };
        self.unlink_services(index);
        self.registered.entries.set_mut(position, None);
        self.registered.free.push_mut(position);
        self.count_name(&entry.route, |count| count - 1);
        changes.removed.push(entry.route.name.clone());
        self.registered.count(&entry, |count| count - 1, changes);
    }

    fn index_mut(&mut self, source: Source) -> &mut Index {
        if source == Source::Stored { &mut self.registered.stored } else { &mut self.registered.tagged }
    }

    /// Returns the origin of the route at `index`, unless it is the file's.
    pub fn origin(&self, index: usize) -> Option<&Origin> {
        self.registered.entry(index).map(|entry| &entry.origin)
    }

    /// Returns where the route at `index` is defined.
    pub fn source(&self, index: usize) -> Source {
        self.origin(index).map_or(Source::File, |origin| origin.source)
    }

    /// Returns the routes that share the requests for which [`Routes::find`] returns `index`, if there are several.
    pub fn choices(&self, index: usize) -> Option<&[usize]> {
        let choices = &self.registered.choices;
        if choices.is_empty() { None } else { choices.get(&index).map(Vec::as_slice) }
    }

    /// Returns the instances that declare the route at `index` in their tags.
    pub fn declared_by(&self, index: usize) -> Option<&Subset> {
        self.registered.entry(index)?.subsets.iter().find(|subset| subset.declaration.is_some())
    }

    /// Returns the instances of the selector with this index, unless it is the file's.
    pub fn subset(&self, selector: usize) -> Option<&Subset> {
        let offset = selector.checked_sub(FIRST)?;
        self.registered.entry(FIRST + offset / SELECTORS_PER_ROUTE)?.subsets.get(offset % SELECTORS_PER_ROUTE)
    }

    /// Iterates over the instances that routes from the registry use.
    pub fn subsets(&self) -> impl ExactSizeIterator<Item = &Subset> {
        self.registered.uses.keys()
    }

    /// Iterates over those of `service`, each with the time for which its draining instances keep their sessions.
    pub fn subsets_of(&self, service: &Arc<str>) -> impl Iterator<Item = (&Subset, Option<Duration>)> {
        let timeout = self.sources.as_ref().and_then(|sources| sources.defaults.load_balancing.sticky_drain);
        let service = service.clone();
        let from = self.registered.uses.range(Subset::whole(service.clone())..);
        from.take_while(move |(subset, _)| subset.selector.service.as_ref() == Some(&service))
            .map(move |(subset, uses)| (subset, timeout.filter(|_| uses.sticky > 0)))
    }
}
