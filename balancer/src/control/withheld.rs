//! Keeps a rollback of the registry from publishing what a policy has protected. Does no I/O.
//!
//! If the registry returns to routes of a service that would serve protected requests without a policy, the balancer
//! keeps its own routes of that service until the registry's next change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use flux_client::tables::{Row, Table, TableUpdate};
use flux_routes::{StoredRoute, exposure};
use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};

/// The JSON of each stored route, by its key in the registry. Cheap to clone.
pub type RouteRows = RedBlackTreeMapSync<Arc<str>, Arc<str>>;

/// The JSON of one service's routes, by key.
type ServiceRows = BTreeMap<String, String>;

/// The registry's routes that are not served, by service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Withheld(BTreeMap<String, ServiceRows>);

impl Withheld {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn services(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Adapts an `update` that has all rows, so that it leaves the withheld services with their `served` routes. With
    /// `history_lost`, the registry lacks the history of `served`. `seen` is the revision of `served`, if that is known.
    pub fn filter_reset(
        &mut self,
        update: &mut TableUpdate,
        served: &RouteRows,
        seen: Option<u64>,
        history_lost: bool,
    ) {
        if self.is_empty() && !history_lost {
            return;
        }
        let rows = update
            .rows
            .iter()
            .filter_map(|(key, row)| Some((&**key, String::from_utf8_lossy(&row.as_ref()?.value))));
        let (theirs, mut ours) =
            (by_service(rows), by_service(served.iter().map(|(key, json)| (&**key, &**json))));
        // A rollback brings back only earlier rows, so a later one is already the registry's next change.
        let is_later = |row: &Row| seen.is_some_and(|seen| row.mod_rev > seen);
        let changed = update.rows.iter().filter(|(_, row)| row.as_ref().is_some_and(is_later));
        let changed = BTreeSet::from_iter(changed.map(|(key, _)| service_of(key).to_owned()));
        let before = std::mem::take(&mut self.0);
        for (service, theirs) in theirs {
            let Some(ours) = ours.remove(&service) else { continue };
            let publishes =
                || !exposure::compare(&parse(&service, &ours), &parse(&service, &theirs)).losses.is_empty();
            if before.get(&service) == Some(&theirs)
                || (history_lost && !changed.contains(&service) && publishes())
            {
                theirs.keys().for_each(|key| _ = update.rows.remove(key));
                update.rows.extend(ours.into_iter().map(|(key, json)| (key, Some(row(json)))));
                self.0.insert(service, theirs);
            }
        }
    }

    /// Adapts an `update` with changes, so that each withheld service that it changes gets the registry's routes.
    pub fn filter_changes(&mut self, update: &mut TableUpdate, served: &RouteRows) {
        let changed =
            Vec::from_iter(update.rows.keys().filter_map(|key| self.0.remove_entry(service_of(key))));
        for (service, theirs) in changed {
            for (key, json) in theirs {
                update.rows.entry(key).or_insert_with(|| Some(row(json)));
            }
            for key in served.keys().filter(|key| service_of(key) == service) {
                update.rows.entry(key.to_string()).or_default();
            }
        }
    }
}

fn service_of(key: &str) -> &str {
    Table::Routes.service_of(key).unwrap_or_default()
}

fn by_service<'a>(rows: impl Iterator<Item = (&'a str, impl Into<String>)>) -> BTreeMap<String, ServiceRows> {
    let mut services = BTreeMap::<_, ServiceRows>::new();
    for (key, json) in rows {
        services.entry(service_of(key).to_owned()).or_default().insert(key.to_owned(), json.into());
    }
    services
}

fn parse(service: &str, rows: &ServiceRows) -> Vec<StoredRoute> {
    rows.values().filter_map(|json| StoredRoute::from_json(service, json).ok()).collect()
}

fn row(json: String) -> Row {
    Row { value: json.into_bytes(), mod_rev: 0 }
}

#[cfg(test)]
mod tests {
    use flux_client::tables::Position;

    use Kind::*;

    use super::*;

    const OPEN: &str = r#"{"match":{"host":"shop.test"}}"#;
    const PROTECTED: &str = r#"{"match":{"host":"shop.test","path":{"prefix":"/admin"}},"policy":"staff"}"#;
    const OTHER: &str = r#"{"match":{"host":"other.test"}}"#;

    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Kind {
        Change,
        Reset,
        Rollback,
        RollbackAndChange,
    }

    /// Applies the rows of the service `shop` to `served`, and returns the ids that are served then.
    fn apply(withheld: &mut Withheld, served: &mut RouteRows, rows: &[(&str, &str)], kind: Kind) -> String {
        let mod_rev = if kind == RollbackAndChange { 2 } else { 1 };
        let rows = rows
            .iter()
            .map(|(id, json)| (format!("shop\t{id}"), Some(Row { mod_rev, ..row((*json).to_owned()) })));
        let position = Position { table: Table::Routes, cluster_id: String::new(), revision: 1 };
        let mut update = TableUpdate { position, reset: kind != Change, rows: rows.collect() };
        if update.reset {
            withheld.filter_reset(&mut update, served, Some(1), kind != Reset);
            *served = RouteRows::default();
        } else {
            withheld.filter_changes(&mut update, served);
        }
        for (key, row) in update.rows {
            match row {
                Some(row) => served.insert_mut(key.into(), String::from_utf8(row.value).unwrap().into()),
                None => _ = served.remove_mut(&*key),
            }
        }
        served.keys().map(|key| key.trim_start_matches("shop\t")).collect()
    }

    #[test]
    fn protection_outlasts_a_rollback_until_the_routes_change() {
        let (open, protected, other) = (("o", OPEN), ("p", PROTECTED), ("x", OTHER));
        for steps in [
            &[(Rollback, &[open][..], "op"), (Reset, &[open], "op"), (Change, &[other], "ox")][..],
            &[(Rollback, &[open], "op"), (Reset, &[open, other], "ox")],
            &[(Reset, &[open], "o")],
            &[(RollbackAndChange, &[open], "o")],
            &[(Rollback, &[protected], "p")],
            // The new host would reach the protected path.
            &[(Rollback, &[protected, other], "op"), (Change, &[open], "opx")],
        ] {
            let (mut withheld, mut served) = Default::default();
            apply(&mut withheld, &mut served, &[open, protected], Reset);
            for (kind, rows, expected) in steps {
                assert_eq!(apply(&mut withheld, &mut served, rows, *kind), *expected, "{steps:?}");
            }
            assert!(withheld.is_empty());
        }
    }
}
