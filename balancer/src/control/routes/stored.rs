//! Keeps the merged routes in step with the rows of the registry's table of routes.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use flux_client::tables::{Problem, ProblemKind};
use flux_routes::rules::parents;
use flux_routes::{Host, Spec, StoredRoute, compile};
use tracing::warn;

use super::super::obstacles::Rejection;
use super::super::store::RouteRows;
use super::merged::{Merged, Notes};
use crate::route::{Origin, Route, Routes, Source};

#[derive(Default)]
pub struct Stored {
    json: RouteRows,
    rows: HashMap<Arc<str>, Row>,
    /// The rows that keep the new instances of their service from being ready.
    rejections: BTreeMap<Arc<str>, Rejection>,
    /// The number of served routes by host and service.
    claims: HashMap<(Host, Arc<str>), usize>,
    /// The hosts that a service has claimed or given up since they were last taken.
    changed_hosts: Vec<Host>,
}

struct Row {
    service: Arc<str>,
    /// The route. If it is invalid, only its conditions, as far as they can be read.
    spec: Option<Arc<Spec>>,
    invalid: Option<String>,
    /// Its index in the merged routes, unless it is ignored.
    index: Option<usize>,
}

impl Row {
    fn parse(key: &str, json: &str) -> Row {
        let service: Arc<str> = service_of(key).into();
        let (spec, invalid) = match StoredRoute::from_json(&service, json) {
            Ok(route) => (Some(route.spec().clone()), None),
            Err(error) => {
                let only =
                    |rules| Arc::new(Spec { name: compile::default_name(&rules), rules, ..Spec::default() });
                (StoredRoute::rules_of(json).map(only), Some(error.message))
            }
        };
        Row { service, spec, invalid, index: None }
    }
}

pub fn service_of(key: &str) -> &str {
    key.split('\t').next().unwrap_or_default()
}

impl Stored {
    pub fn rows(&self) -> &RouteRows {
        &self.json
    }

    /// Whether the route `key` has a policy or address lists, or may have one that cannot be read.
    pub fn is_protected(&self, key: &str) -> bool {
        let has_policy =
            |spec: &Arc<Spec>| !(spec.policies.is_empty() && spec.allow.is_empty() && spec.deny.is_empty());
        self.rows
            .get(key)
            .is_some_and(|row| row.invalid.is_some() || row.spec.as_ref().is_some_and(has_policy))
    }

    pub fn put(&mut self, key: &str, json: &str, merged: &mut Merged) {
        if self.json.get(key).is_some_and(|known| **known == *json) {
            return;
        }
        let (key, mut row): (Arc<str>, _) = (key.into(), Row::parse(key, json));
        self.json.insert_mut(key.clone(), json.into());
        let old = self.rows.remove(&key);
        // While a clone exists, a change copies parts of the collections, which would slow down the first load.
        let before = old.as_ref().and_then(|old| Some((merged.routes.clone(), old.index?)));
        // The new route comes first, so that what both use is never without a route.
        let replaced = before.as_ref().map(|(routes, index)| routes.get(*index));
        self.install(&key, &mut row, replaced, merged);
        old.iter().for_each(|old| self.uninstall(old, merged));
        self.rows.insert(key, row);
    }

    pub fn delete(&mut self, key: &str, merged: &mut Merged) {
        let Some((key, row)) = self.rows.remove_entry(key) else { return };
        self.json.remove_mut(&key);
        self.uninstall(&row, merged);
        self.end_problem(&key, &row, merged);
    }

    fn end_problem(&mut self, key: &str, row: &Row, merged: &mut Merged) {
        merged.notes.set_problem(key, None);
        if self.rejections.remove(key).is_some() {
            merged.notes.rejecting.insert(row.service.clone());
        }
    }

    pub fn clear(&mut self, merged: &mut Merged) {
        self.json.clone().keys().for_each(|key| self.delete(key, merged));
    }

    /// Adds all routes again after the file has changed. Their indexes refer to `before`.
    pub fn reinstall(&mut self, before: &Routes, merged: &mut Merged) {
        self.claims.clear();
        let mut rows = std::mem::take(&mut self.rows);
        for (key, row) in &mut rows {
            let replaced = row.index.take().map(|index| before.get(index));
            self.install(key, row, replaced, merged);
        }
        self.rows = rows;
    }

    fn install(&mut self, key: &Arc<str>, row: &mut Row, replaced: Option<&Route>, merged: &mut Merged) {
        if !merged.routes.sources().is_some_and(|sources| sources.stored) {
            return self.end_problem(key, row, merged);
        }
        let hosts = row.spec.iter().flat_map(|spec| &spec.rules.hosts);
        let (taken, free): (Vec<&Host>, Vec<&Host>) =
            hosts.partition(|host| merged.routes.covers(Source::File, host));
        let ignored = row.spec.as_ref().zip(taken.first()).map(|(spec, host)| {
            let extent = if free.is_empty() { "" } else { " in part" };
            format!(
                "route {} is ignored{extent}, because the balancer's file names the host {host}; remove it from one of them",
                spec.name
            )
        });
        let broken = match &row.spec {
            None => row.invalid.as_ref().map(|why| format!("a route is ignored: {why}")),
            Some(_) if ignored.is_some() && free.is_empty() => None,
            // On its other hosts, a broader route would otherwise get its requests without its policy.
            Some(spec) => {
                let (service, problem) = (row.service.clone(), row.invalid.clone());
                let origin =
                    Origin { source: Source::Stored, service, declaration: None, share: 0.0, problem };
                let (routes, changes) = merged.change();
                let index = routes.add(spec.clone(), origin, replaced, changes);
                routes.activate(&[index], key);
                row.index = Some(index);
                self.count_claims(spec, &row.service, |count| count + 1);
                let problem = routes.origin(index).and_then(|origin| origin.problem.as_ref());
                problem.map(|why| format!("route {} responds with 503: {why}", spec.name))
            }
        };
        let is_harmless = broken.is_none() && merged.file_serves(&row.service);
        let reason = broken.or(ignored);
        let old = self.rejections.remove(key);
        if let Some(reason) = &reason {
            warn!(service = &*row.service, reason, "cannot serve a stored route");
        }
        if let Some(reason) = reason.clone().filter(|_| !is_harmless) {
            let since = old.as_ref().map(|old| old.since).or(merged.catalog_revision).unwrap_or(u64::MAX);
            self.rejections.insert(key.clone(), Rejection { since, reason });
        }
        if old.as_ref() != self.rejections.get(key) {
            merged.notes.rejecting.insert(row.service.clone());
        }
        let problem = reason.map(|reason| Problem { kind: ProblemKind::Failed, reason });
        merged.notes.set_problem(key, problem);
    }

    fn uninstall(&mut self, row: &Row, merged: &mut Merged) {
        let (Some(index), Some(spec)) = (row.index, &row.spec) else { return };
        let (routes, changes) = merged.change();
        routes.deactivate(index);
        routes.remove(index, changes);
        self.count_claims(spec, &row.service, |count| count - 1);
    }

    fn count_claims(&mut self, spec: &Spec, service: &Arc<str>, change: fn(usize) -> usize) {
        for host in &spec.rules.hosts {
            let claim = (host.clone(), service.clone());
            let old = self.claims.remove(&claim).unwrap_or_default();
            self.claims.extend((change(old) > 0).then(|| (claim, change(old))));
            if old == 0 || change(old) == 0 {
                self.changed_hosts.push(host.clone());
            }
        }
    }

    /// Whether a route of `service` names every host that matches `host`.
    pub fn is_owner(&self, service: &Arc<str>, host: &Host) -> bool {
        let wildcards = parents(host.name()).map(|parent| Host::Wildcard(parent.to_owned()));
        wildcards.chain([host.clone()]).any(|host| self.claims.contains_key(&(host, service.clone())))
    }

    pub fn take_changed_hosts(&mut self) -> Vec<Host> {
        std::mem::take(&mut self.changed_hosts)
    }

    /// Returns the oldest rejection of a route of `service`.
    pub fn rejection(&self, service: &str) -> Option<Rejection> {
        let from = self.rejections.range(Arc::<str>::from(service)..);
        let own = from.take_while(|(key, _)| service_of(key) == service).map(|(_, rejection)| rejection);
        own.min_by_key(|rejection| rejection.since).cloned()
    }

    /// Makes the instances that register after the catalog at `revision` count as new for every rejection.
    pub fn catalog_replaced(&mut self, revision: u64, notes: &mut Notes) {
        for (key, rejection) in self.rejections.iter_mut().filter(|(_, rejection)| rejection.since > revision)
        {
            rejection.since = revision;
            notes.rejecting.insert(service_of(key).into());
        }
    }
}
