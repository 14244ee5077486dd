//! The forms in which the traffic of the routes reaches a service. Its health checks take the same forms.

use std::sync::Arc;

use flux_probe::Form;
use flux_routes::sample::{self, SAMPLES_MAX};

use super::rewrite::{HeaderEdits, Rewrite};
use super::rules::Rules;
use super::{Route, Routes};

/// The most routes of one service that are read for a check.
const ROUTES_MAX: usize = 2 * SAMPLES_MAX;

impl Routes {
    /// Sets the schemes that clients may use, the most likely first.
    pub fn with_schemes(self, schemes: &'static [&'static str]) -> Routes {
        Routes { schemes, ..self }
    }

    /// Iterates over the indexes of the routes that reach `service`.
    pub(super) fn reaching(&self, service: &Arc<str>) -> impl Iterator<Item = usize> {
        let of = |key: Option<Arc<str>>| self.by_service.range((key.clone(), 0)..=(key, usize::MAX));
        let for_all = of(None).filter(|_| !self.is_only_named(service));
        of(Some(service.clone())).chain(for_all).map(|(_, index)| *index)
    }

    /// Returns the distinct forms of the traffic to `service`. For each scheme, those with a host come first.
    pub fn forms(&self, service: &Arc<str>) -> Vec<Form> {
        let indexes: Vec<usize> = self.reaching(service).take(ROUTES_MAX).collect();
        let mut forms = Vec::new();
        for scheme in self.schemes {
            let start = forms.len();
            for form in indexes.iter().flat_map(|&index| self.forms_of(index, service, scheme)) {
                if forms.len() == start + SAMPLES_MAX {
                    break;
                }
                if form != Form::default() && !forms.contains(&form) {
                    forms.push(form);
                }
            }
            forms[start..].sort_by_key(|form: &Form| form.host.is_none());
        }
        forms
    }

    fn forms_of(&self, index: usize, service: &Arc<str>, scheme: &str) -> Vec<Form> {
        if let Some(target) = self.tcp_target(index) {
            let names = target.names.iter().take(SAMPLES_MAX).map(|host| Some(sample::name(host)));
            let form = |name: Option<String>| Form {
                host: name.clone(),
                headers: Vec::new(),
                sends_proxy_protocol: target.sends_proxy_protocol,
                server_name: name,
            };
            return names.chain(target.names.is_empty().then_some(None)).map(form).collect();
        }
        let (route, any) = (self.get(index), Rules::default());
        let rules = self.rules(index).unwrap_or(&any);
        let samples = match self.receivers(route).any(|name| name.is_none_or(|name| name == *service)) {
            true => sample::requests(rules, &route.rewrite, &route.request, scheme),
            // The service authenticates the route's requests, and must not see the headers that the route sets.
            false => sample::requests(rules, &Rewrite::default(), &HeaderEdits::NONE, scheme),
        };
        let form = |mut sample: sample::Sample| {
            sample
                .headers
                .extend(self.forwarding.via.as_ref().map(|name| ("via".to_owned(), format!("1.1 {name}"))));
            Form::forwarded(sample.host, sample.headers)
        };
        samples.into_iter().map(form).collect()
    }

    /// Iterates over the services that get the requests of `route` or their copies. `None` means all.
    fn receivers(&self, route: &Route) -> impl Iterator<Item = Option<Arc<str>>> {
        let targets = route.all_targets().iter().map(|target| target.selector);
        targets
            .chain(route.mirror.map(|mirror| mirror.selector))
            .map(|index| self.selector(index).service.clone())
    }

    fn service_keys(&self, index: usize) -> Vec<(Option<Arc<str>>, usize)> {
        let route = self.get(index);
        let asked = route.policies.iter().filter_map(|policy| policy.forward_auth.as_ref());
        self.receivers(route)
            .chain(asked.map(|auth| Some(auth.service.clone())))
            .map(|name| (name, index))
            .collect()
    }

    /// Lists the route at `index` under each service that it reaches.
    pub(super) fn link_services(&mut self, index: usize) {
        self.service_keys(index).into_iter().for_each(|key| self.by_service.insert_mut(key));
    }

    /// Undoes [`Routes::link_services`].
    pub(super) fn unlink_services(&mut self, index: usize) {
        for key in self.service_keys(index) {
            self.by_service.remove_mut(&key);
        }
    }
}
