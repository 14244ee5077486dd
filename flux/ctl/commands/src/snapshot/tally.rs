//! Counts what a restore does with each kind of record, and formats the result.

use std::collections::BTreeMap;

use flux_session::output::{line, table};
use serde::Serialize;
use serde_json::json;

use super::rules::Action;

#[derive(Clone, Copy, Default, Serialize)]
pub(super) struct Counts {
    pub restored: u32,
    pub kept: u32,
    pub removed: u32,
    pub skipped: u32,
}

/// The counts by the kind of a `Record`.
#[derive(Default)]
pub(super) struct Tally(BTreeMap<&'static str, Counts>);

impl Tally {
    pub fn of(&mut self, kind: &'static str) -> &mut Counts {
        self.0.entry(kind).or_default()
    }

    pub fn add(&mut self, kind: &'static str, action: &Action) {
        if let Some(count) = self.count(kind, action) {
            *count += 1;
        }
    }

    /// Undoes [`Tally::add`].
    pub fn subtract(&mut self, kind: &'static str, action: &Action) {
        if let Some(count) = self.count(kind, action) {
            *count -= 1;
        }
    }

    fn count(&mut self, kind: &'static str, action: &Action) -> Option<&mut u32> {
        match action {
            Action::Keep => Some(&mut self.of(kind).kept),
            Action::Add | Action::Overwrite => Some(&mut self.of(kind).restored),
            Action::Remove => Some(&mut self.of(kind).removed),
            Action::Skip(_) => Some(&mut self.of(kind).skipped),
            Action::Ignore => None,
        }
    }

    /// Corrects the counts for records that the registry has not accepted.
    pub fn refused(&mut self, kind: &'static str, number: u32) {
        let counts = self.of(kind);
        counts.restored = counts.restored.saturating_sub(number);
        counts.skipped += number;
    }

    pub fn has_restored(&self, kind: &str) -> bool {
        self.0.get(kind).is_some_and(|counts| counts.restored > 0)
    }

    pub fn skipped(&self) -> u32 {
        self.0.values().map(|counts| counts.skipped).sum()
    }

    pub fn format(mut self, revision: u64, as_json: bool) -> String {
        // The table of hosts has a row about the cluster, which users never see.
        self.0.remove("cluster");
        let Counts { restored, kept, removed, .. } = *self.of("instance");
        if as_json {
            return line(&json!({
                "revision": revision, "restored": restored, "kept": kept, "removed": removed,
                "skipped": self.skipped(), "kinds": self.0,
            }));
        }
        let instances = self.0.remove_entry("instance");
        let rows = instances.into_iter().chain(self.0).map(|(kind, counts)| {
            let numbers =
                [counts.restored, counts.kept, counts.removed, counts.skipped].map(|it| it.to_string());
            [revision.to_string()].into_iter().chain(numbers).chain([plural(kind)]).collect()
        });
        table(&["REVISION", "RESTORED", "KEPT", "REMOVED", "SKIPPED", "RECORDS"], rows.collect())
    }
}

fn plural(kind: &str) -> String {
    match kind {
        "settings" | "shares" => kind.to_owned(),
        "certificate" => "certificates, their states and ACME accounts".to_owned(),
        "removal" => "notes of removed routes".to_owned(),
        _ => format!("{kind}s"),
    }
}
