//! The pools of the versions and tag declarations that routes from the registry use.

use std::sync::Arc;

use super::super::endpoint_set::EndpointSet;
use crate::pool::{Entry, HealthStatus, Pool, RotationRules, Splits};
use crate::route::Subset;
use crate::table::{SubsetPool, Table};

/// Rebuilds the subsets of `service` from its pool in `table`.
pub fn rebuild(table: &mut Table, service: &Arc<str>, endpoints: &EndpointSet, rules: &RotationRules) {
    let before = table.subsets.clone();
    let known = before.range(Subset::whole(service.clone())..).map(|(subset, _)| subset);
    for subset in known.take_while(|subset| subset.selector.service.as_ref() == Some(service)) {
        table.subsets.remove_mut(subset);
    }
    let whole = table.services.get(service).cloned().unwrap_or_default();
    let subsets = table.routes.subsets_of(service).map(|(subset, _)| subset);
    for subset in subsets.filter(|subset| subset.whole_service().is_none()) {
        let is_member = |entry: &Entry| {
            endpoints.get(&entry.endpoint.id).is_some_and(|member| member.record.is_in(subset))
        };
        let narrow = |pool: &Pool, before: Option<&Pool>| {
            let entries = pool.entries().iter().filter(|entry| is_member(entry)).cloned().collect();
            Pool::with_rules(rules, whole.revision, entries, before)
        };
        let old = before.get(subset).map(|old| &*old.pool);
        let pool = if subset.selector.version.is_some() {
            Arc::new(narrow(&whole, old))
        } else if whole.entries().iter().all(is_member) {
            whole.clone()
        } else {
            let split = whole.splits().get(service).map(|split| split.narrowed(|pool| narrow(pool, None)));
            let splits: Splits = split.map(|split| (service.clone(), Arc::new(split))).into_iter().collect();
            Arc::new(narrow(&whole, old).with_splits(splits))
        };
        let healthy: Vec<_> = whole.shares().filter(|(entry, _)| entry.health == HealthStatus::Up).collect();
        let share: f64 = healthy.iter().filter(|(entry, _)| is_member(entry)).map(|(_, share)| share).sum();
        table.subsets.insert_mut(subset.clone(), SubsetPool { pool, weight: share * healthy.len() as f64 });
    }
}
