//! Saves and restores routes, so that each host keeps its owner.
//!
//! A backup marks the routes that are on another service's host, and lists them last, in the order of their claims.

use std::sync::Arc;

use futures_util::future::join_all;
use proto::backup::SHARED_ROUTE;
use registry_catalog::{
    Grants, ServiceName,
    routes::{Route, route_key},
    tables::Table,
};

use super::plan::{Objection, claim, divide};
use crate::{
    access::Need,
    consensus,
    registry::{Answer, Backup, Caller, Core, Error, Registry, RestoredRows},
};

/// A row of a backup's routes.
#[derive(Clone, Debug)]
pub enum SavedRoute {
    /// A route of a service, and whether it may share a host.
    Present(ServiceName, Route, bool),
    /// The id of a route to remove.
    Absent(ServiceName, String),
}

impl SavedRoute {
    /// Splits a saved value into the route's JSON and whether it may share a host.
    pub fn split(value: &[u8]) -> (&[u8], bool) {
        value.strip_prefix(SHARED_ROUTE).map_or((value, false), |json| (json, true))
    }
}

impl Backup {
    /// Returns the routes to save, in the order in which to restore them.
    pub fn routes(&self) -> impl Iterator<Item = (Arc<str>, Arc<[u8]>)> + Send + use<> {
        let mut routes = Vec::from_iter(
            self.rows(Table::Routes).map(|(key, json)| (self.catalog.shared_since(&key), key, json)),
        );
        routes.sort_by_key(|(shared_since, ..)| *shared_since);
        let marked = |(since, key, json): (Option<u64>, _, Arc<[u8]>)| match since {
            Some(_) => (key, [SHARED_ROUTE, &json].concat().into()),
            None => (key, json),
        };
        routes.into_iter().map(marked)
    }
}

impl Registry {
    /// Fails unless the caller may restore rows. Call it before the work of validating routes.
    pub fn may_restore(&self) -> Result<(), Error> {
        self.authorize("restore_rows", Need::Admin).map(drop)
    }

    /// Like [`Registry::restore_rows`]. It also skips the routes whose host or match another service has.
    pub async fn restore_routes(
        &self,
        routes: Vec<SavedRoute>,
        replace: bool,
        caller: Caller,
    ) -> Result<Answer<RestoredRows>, Error> {
        let core = self.authorize("restore_rows", Need::Admin)?;
        core.read_fresh(|_| ()).await?;
        let (shared, others): (Vec<_>, Vec<_>) =
            routes.iter().partition(|it| matches!(it, SavedRoute::Present(.., true)));
        let restore = |saved| self.restore_route(core, saved, replace, caller.clone());
        let mut results = join_all(others.into_iter().map(restore)).await;
        for saved in shared {
            core.read_fresh(|_| ()).await.map_err(in_part)?;
            results.push(restore(saved).await);
        }
        let skipped: Vec<Option<String>> = results.into_iter().collect::<Result<_, _>>()?;
        let skipped: Vec<String> = skipped.into_iter().flatten().collect();
        Ok(core.answer(RestoredRows { restored: (routes.len() - skipped.len()) as u32, skipped }))
    }

    /// Returns why the route was skipped, if it was.
    async fn restore_route(
        &self,
        core: &Core,
        saved: &SavedRoute,
        replace: bool,
        caller: Caller,
    ) -> Result<Option<String>, Error> {
        let changes = match saved {
            SavedRoute::Absent(service, id) => divide(service, Vec::new(), vec![id.clone()])?,
            SavedRoute::Present(service, route, shares) => {
                let put = core.watchable.read(|catalog| {
                    match catalog.table(Table::Routes).get(&route_key(service, &route.id)) {
                        Some(stored) if stored.value == route.json => Ok(Vec::new()),
                        Some(_) if replace => Ok(vec![route.clone()]),
                        Some(_) => Err(format!("{service} has another route {}", route.name)),
                        None => match claim(catalog, service, route, shares.then(Grants::admin).as_ref()) {
                            Ok(route) => Ok(vec![route]),
                            Err(Objection::Other(error)) => {
                                Err(format!("{} of {service}: {error}", route.name))
                            }
                            Err(_) => unreachable!("an administrator has every grant"),
                        },
                    }
                });
                match put {
                    Ok(put) => divide(service, put, Vec::new())?,
                    Err(why) => return Ok(Some(why)),
                }
            }
        };
        for change in changes {
            let service = change.service.clone();
            if self
                .propose_routes(core, "restore_routes", change, caller.clone())
                .await
                .map_err(in_part)?
                .is_none()
            {
                return Ok(Some(format!("another service has just taken a host of {service}")));
            }
        }
        Ok(None)
    }
}

/// Converts an error that would claim to have had no effect, although other routes may have been restored.
fn in_part(error: Error) -> Error {
    consensus::Error::Unknown { why: format!("some of the routes may have been restored: {error}") }.into()
}
