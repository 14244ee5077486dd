//! Routes as the log carries them.

use std::sync::Arc;

use super::ServiceName;

/// A validated route and what it claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The digest of its whole match, which identifies it within its service.
    pub id: String,
    /// The name shown to operators.
    pub name: String,
    /// What the balancers read.
    pub json: Arc<[u8]>,
    /// Its canonical hosts and wildcards, without duplicates. Empty for a route that matches any host.
    pub hosts: Vec<String>,
    /// The digest of each combination of host, path and conditions that it matches, without duplicates.
    pub matches: Vec<String>,
    /// The services whose hosts it may share.
    pub shared_with: Vec<String>,
}

impl Route {
    /// Returns an upper bound of the encoded size.
    pub fn bytes(&self) -> usize {
        let lists = [&self.hosts, &self.matches, &self.shared_with].into_iter().flatten();
        48 + self.id.len()
            + self.name.len()
            + self.json.len()
            + lists.map(|text| 8 + text.len()).sum::<usize>()
    }
}

/// A change to the routes of one service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoutesChange {
    /// The service.
    pub service: ServiceName,
    /// If set, [`Catalog::routes_version`](crate::Catalog::routes_version) must equal this value.
    pub expected: Option<u64>,
    /// The routes to add or overwrite, with different ids.
    pub put: Vec<Route>,
    /// The ids of other routes to remove, without duplicates.
    pub remove: Vec<String>,
}
