//! The internal services, and the routes by which internal listeners reach them. No matcher has these routes, so no
//! request on another listener can select one.

use std::net::IpAddr;
use std::sync::Arc;

use flux_records::internal::SUFFIX;
use flux_routes::{Spec, spec};
use rpds::RedBlackTreeMapSync;

use super::rewrite::Rewrite;
use super::rules::{HOST_BYTES_MAX, host_name};
use super::{Defaults, Features, MatchError, Origin, RouteChanges, Routes, Selector, Source, matcher};

#[derive(Clone, Debug, Default)]
pub(super) struct InternalRoutes {
    /// What the routes inherit. `None` without an internal listener.
    pub defaults: Option<Arc<Defaults>>,
    /// The services, with their routes if there is such a listener.
    services: RedBlackTreeMapSync<Arc<str>, Option<Indexes>>,
}

#[derive(Clone, Copy, Debug)]
struct Indexes {
    by_authority: usize,
    /// This route removes the first path segment.
    by_path: usize,
}

impl InternalRoutes {
    fn get(&self, service: &str) -> Option<Indexes> {
        *self.services.get(service)?
    }

    /// Prefers the exact name. Many clients send an authority in lower case.
    fn get_in_any_case(&self, name: &str) -> Option<Indexes> {
        self.get(name).or_else(|| {
            let mut alike = self.services.iter().filter(|(service, _)| service.eq_ignore_ascii_case(name));
            let (_, only) = alike.next()?;
            only.filter(|_| alike.next().is_none())
        })
    }
}

impl Routes {
    /// Gives internal services routes, with the load balancing and the timeouts of `defaults`.
    pub fn with_internal_listener(mut self, defaults: Defaults) -> Routes {
        self.internal.defaults = Some(Arc::new(Defaults { features: Features::default(), ..defaults }));
        self
    }

    /// Iterates over the internal services.
    pub fn internal_services(&self) -> impl Iterator<Item = &Arc<str>> {
        self.internal.services.keys()
    }

    /// Whether any service is internal.
    #[inline]
    pub fn has_internal(&self) -> bool {
        !self.internal.services.is_empty()
    }

    /// Whether `service` is internal.
    pub fn is_internal(&self, service: &str) -> bool {
        self.internal.services.contains_key(service)
    }

    /// Whether the routes to all services omit `service`. A request for any service must not reach a database either.
    pub fn is_only_named(&self, service: &str) -> bool {
        self.is_internal(service) || self.is_tcp_service(service)
    }

    /// Makes a service internal that is not.
    pub fn add_internal(&mut self, service: Arc<str>, changes: &mut RouteChanges) {
        let has_listener = self.internal.defaults.is_some();
        let mut add = |prefix| {
            let spec = Spec {
                name: format!("internal:{service}"),
                action: spec::Action::Forward(vec![(Selector::of(service.clone()), 1)]),
                rewrite: Rewrite { prefix, ..Rewrite::default() },
                ..Spec::default()
            };
            let origin = Origin {
                source: Source::Internal,
                service: service.clone(),
                declaration: None,
                share: 0.0,
                problem: None,
            };
            self.add(Arc::new(spec), origin, None, changes)
        };
        let indexes =
            has_listener.then(|| Indexes { by_authority: add(None), by_path: add(Some((1, String::new()))) });
        self.internal.services.insert_mut(service.clone(), indexes);
        changes.services.push(service);
    }

    /// Undoes [`Routes::add_internal`].
    pub fn remove_internal(&mut self, service: Arc<str>, changes: &mut RouteChanges) {
        if let Some(Indexes { by_authority, by_path }) = self.internal.get(&service) {
            self.remove(by_authority, changes);
            self.remove(by_path, changes);
        }
        self.internal.services.remove_mut(&service);
        changes.services.push(service);
    }

    /// Like [`Routes::find`], for a request on an internal listener.
    pub fn find_internal(&self, authority: &[u8], path: &str) -> Result<usize, MatchError> {
        let mut buffer = [0; HOST_BYTES_MAX];
        let host = host_name(authority, &mut buffer).ok_or(MatchError::None)?;
        if host == "localhost" || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() {
            return matcher::find_with(path, |path| {
                Some(self.internal.get(path.split('/').nth(1)?)?.by_path)
            });
        }
        let mut names = host.strip_suffix(SUFFIX).into_iter().chain([host]);
        let found = names.find_map(|name| {
            self.internal.get_in_any_case(std::str::from_utf8(&authority[..name.len()]).ok()?)
        });
        matcher::find_with(path, |_| Some(found?.by_authority))
    }
}
