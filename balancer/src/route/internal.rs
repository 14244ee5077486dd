//! The internal services, and the routes by which internal listeners reach them. No matcher has these routes, so no
//! request on another listener can select one.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use flux_records::calls::{CallSettings, RetryOn};
use flux_records::internal::SUFFIX;
use flux_routes::values::StrategyName;
use flux_routes::{Spec, spec};
use rpds::RedBlackTreeMapSync;

use super::rewrite::Rewrite;
use super::rules::{HOST_BYTES_MAX, host_name};
use super::tcp::TcpTarget;
use super::{Defaults, Features, MatchError, Origin, Retry, RouteChanges, Routes, Selector, Source, matcher};

#[derive(Clone, Debug, Default)]
pub(super) struct InternalRoutes {
    /// What the routes inherit. `None` without an internal listener.
    pub defaults: Option<Arc<Defaults>>,
    services: RedBlackTreeMapSync<Arc<str>, Service>,
}

#[derive(Clone, Debug)]
struct Service {
    calls: CallSettings,
    /// Present if there is an internal listener.
    indexes: Option<Indexes>,
}

#[derive(Clone, Copy, Debug)]
struct Indexes {
    by_authority: usize,
    /// This route removes the first path segment.
    by_path: usize,
    /// The route of the service's TCP port.
    tcp: Option<usize>,
}

impl InternalRoutes {
    fn get(&self, service: &str) -> Option<Indexes> {
        self.services.get(service)?.indexes
    }

    /// Returns the route of the TCP port of `service`.
    pub fn tcp_route(&self, service: &str) -> Option<usize> {
        self.get(service)?.tcp
    }

    /// Prefers the exact name. Many clients send an authority in lower case.
    fn get_in_any_case(&self, name: &str) -> Option<Indexes> {
        self.get(name).or_else(|| {
            let mut alike = self.services.iter().filter(|(service, _)| service.eq_ignore_ascii_case(name));
            let (_, only) = alike.next()?;
            only.indexes.filter(|_| alike.next().is_none())
        })
    }
}

impl Routes {
    /// Gives internal services routes, with the load balancing and the timeouts of `defaults`.
    pub fn with_internal_listener(mut self, defaults: Defaults) -> Routes {
        self.internal.defaults = Some(Arc::new(Defaults { features: Features::default(), ..defaults }));
        self
    }

    /// Iterates over the internal services, each with its settings.
    pub fn internal_services(&self) -> impl Iterator<Item = (&Arc<str>, &CallSettings)> {
        self.internal.services.iter().map(|(name, service)| (name, &service.calls))
    }

    /// Returns the settings of the internal service whose route has this index.
    pub fn call_settings(&self, index: usize) -> Option<&CallSettings> {
        let origin = self.origin(index).filter(|origin| origin.source == Source::Internal)?;
        Some(&self.internal.services.get(&origin.service)?.calls)
    }

    /// Whether the route at `index` removes an internal service's name from the path, and must add it to redirects and cookies.
    pub fn adds_prefix(&self, index: usize) -> bool {
        self.get(index).rewrite.prefix.is_some()
            && self.call_settings(index).is_some_and(|calls| calls.add_prefix == Some(true))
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

    /// Makes a service internal that is not.
    pub fn add_internal(&mut self, service: Arc<str>, calls: CallSettings, changes: &mut RouteChanges) {
        let has_listener = self.internal.defaults.is_some();
        let RetryOn { connect, stale, broke, sick } = calls.retry;
        let retry = Retry { connect, stale, broke, sick, ..Retry::default() };
        let response =
            (calls.response_timeout_ms > 0).then(|| Duration::from_millis(calls.response_timeout_ms.into()));
        let [by_authority, by_path] = [None, Some((1, String::new()))].map(|prefix| Spec {
            name: format!("internal:{service}"),
            action: spec::Action::Forward(vec![(Selector::of(service.clone()), 1)]),
            timeouts: spec::Timeouts { response, ..Default::default() },
            retry,
            rewrite: Rewrite { prefix, ..Rewrite::default() },
            ..Spec::default()
        });
        let tcp = (calls.tcp_port > 0).then(|| {
            let target = TcpTarget::of_port(&service);
            let tag = Some(calls.tcp_tag.as_str()).filter(|tag| !tag.is_empty()).map(Arc::from);
            Spec {
                name: target.route,
                action: spec::Action::Forward(vec![(Selector { tag, ..Selector::of(service.clone()) }, 1)]),
                strategy: Some(StrategyName(target.strategy.name())),
                retry,
                ..Spec::default()
            }
        });
        let mut add = |spec: Spec| {
            let origin = Origin {
                source: Source::Internal,
                service: service.clone(),
                declaration: None,
                share: 0.0,
                problem: None,
            };
            self.add(Arc::new(spec), origin, None, changes)
        };
        let indexes = has_listener.then(|| Indexes {
            by_authority: add(by_authority),
            by_path: add(by_path),
            tcp: tcp.map(add),
        });
        self.internal.services.insert_mut(service.clone(), Service { calls, indexes });
        changes.services.push(service);
    }

    /// Undoes [`Routes::add_internal`].
    pub fn remove_internal(&mut self, service: Arc<str>, changes: &mut RouteChanges) {
        if let Some(Indexes { by_authority, by_path, tcp }) = self.internal.get(&service) {
            [by_authority, by_path].into_iter().chain(tcp).for_each(|index| self.remove(index, changes));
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
