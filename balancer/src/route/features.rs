//! The optional features of a route, which depend on the balancer's own file.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use flux_config::suggest;
use flux_routes::compression::Compression;
use flux_routes::error_pages::ErrorPagesFile;
use flux_routes::{Error, Spec};

use super::{Action, Route, Selector};
use crate::cidr::AddressRange;
use crate::error_pages::{Directory, ErrorPages};
use crate::policy::Policy;

/// The name in logs of the address lists that a route has itself.
const OWN_LISTS: &str = "(route)";

/// The policies that routes can name, and the top-level values of the keys that routes can override.
#[derive(Clone, Debug, Default)]
pub struct Features {
    /// `policies`.
    pub policies: BTreeMap<String, Arc<Policy>>,
    /// `maxBodyBytes`.
    pub body_bytes_max: Option<u64>,
    /// `compress`, unless it is off.
    pub compression: Option<Arc<Compression>>,
    /// `errorPages`, unless it is off.
    pub error_pages: Option<Arc<ErrorPages>>,
    /// The directories of error pages that the file names.
    pub page_directories: BTreeMap<PathBuf, Arc<Directory>>,
}

impl Features {
    /// Gives `route` the top-level values.
    pub(super) fn inherit(&self, route: &mut Route) {
        route.error_pages.clone_from(&self.error_pages);
        if matches!(route.action, Action::Forward(_)) {
            route.body_bytes_max = self.body_bytes_max.unwrap_or(u64::MAX);
            route.compression.clone_from(&self.compression);
        }
    }

    /// Gives `route` the features of `spec`, or else the top-level values.
    pub(super) fn apply(
        &self,
        spec: &Spec,
        route: &mut Route,
        index_of: &mut dyn FnMut(&Selector) -> usize,
    ) -> Result<(), Error> {
        self.inherit(route);
        route.body_bytes_max = spec.body_bytes_max.unwrap_or(route.body_bytes_max);
        route.buffering = spec.buffering;
        if let Some(compression) = &spec.compression {
            route.compression = compression.clone().enabled();
        }
        if let Some(pages) = &spec.error_pages {
            route.error_pages =
                self.pages(&pages.value).map_err(|message| Error::new(pages.referenced, message))?;
        }
        if !(spec.allow.is_empty() && spec.deny.is_empty()) {
            let ranges = |list: &[_]| list.iter().copied().map(AddressRange::from).collect::<Vec<_>>();
            let (allow, deny) = ((!spec.allow.is_empty()).then(|| ranges(&spec.allow)), ranges(&spec.deny));
            route.policies.push(Arc::new(Policy {
                name: OWN_LISTS.into(),
                allow,
                deny,
                ..Policy::default()
            }));
        }
        for name in &spec.policies {
            let policy = self.policy(&name.value).map_err(|message| Error::new(name.referenced, message))?;
            if let Some(auth) = &policy.forward_auth {
                // A deploy of that service waits for the balancers that select it.
                index_of(&Selector { service: Some(auth.service.clone()), ..Selector::default() });
            }
            route.policies.push(policy.clone());
        }
        Ok(())
    }

    /// Returns the pages for a value of `errorPages`.
    pub fn pages(&self, file: &ErrorPagesFile) -> Result<Option<Arc<ErrorPages>>, String> {
        let ErrorPagesFile::On(keys) = file else { return Ok(None) };
        let unknown = "only the balancer's configuration can name a directory of error pages";
        let directory = keys
            .dir
            .as_ref()
            .map(|dir| self.page_directories.get(dir).cloned().ok_or(unknown))
            .transpose()?;
        Ok(Some(Arc::new(ErrorPages { directory, backend_statuses: keys.backend_statuses.to_vec() })))
    }

    /// Returns the policy called `name`.
    pub fn policy(&self, name: &str) -> Result<&Arc<Policy>, String> {
        self.policies.get(name).ok_or_else(|| {
            let names: Vec<&str> = self.policies.keys().map(String::as_str).collect();
            match suggest::closest(name, &names) {
                Some(closest) => format!("unknown policy {name:?}; did you mean {closest:?}?"),
                None => {
                    format!("unknown policy {name:?}; add it to policies in the balancer's configuration")
                }
            }
        })
    }

    /// Describes the top-level values.
    pub fn describe(&self) -> Vec<String> {
        let mut route = Route::new(
            "",
            crate::picker::Strategy::RoundRobin,
            Action::Forward(Vec::new()),
            Default::default(),
        );
        self.inherit(&mut route);
        let built_in = self.error_pages.iter().filter(|pages| pages.is_plain()).map(ToString::to_string);
        route.options().into_iter().chain(built_in).collect()
    }
}

impl Route {
    /// Describes the features that the route uses, except for its policies.
    pub fn options(&self) -> Vec<String> {
        let options = [
            (self.body_bytes_max < u64::MAX).then(|| format!("body up to {} bytes", self.body_bytes_max)),
            self.buffering.describe().map(str::to_owned),
            self.compression.as_ref().map(|compression| format!("compress with {compression}")),
            self.error_pages.as_ref().filter(|pages| !pages.is_plain()).map(ToString::to_string),
        ];
        options.into_iter().flatten().collect()
    }

    /// Describes the route's policies and then its other features.
    pub fn policies_and_options(&self) -> Vec<String> {
        let policies =
            self.policies.iter().map(|policy| format!("policy {}: {}", policy.name, policy.describe()));
        policies.chain(self.options()).collect()
    }
}
