//! Checks D1 for power-loss tests by tracking the requested and acknowledged state of each key.
//!
//! Each key has one writer with one call at a time, and is not written again while an outcome is unknown. A key
//! therefore has at most two valid states: the last acknowledged and the last requested. This module does no I/O; the
//! caller reports events in order.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::Entry;

/// The state of a key as seen by a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Held {
    /// Not registered.
    Nothing,
    /// Registered.
    Value {
        /// Unique in the run.
        value: u64,
        /// The revision that wrote the value, if known.
        mod_rev: Option<u64>,
    },
}

#[derive(Clone, Debug)]
struct Key {
    acked: Held,
    asked: Option<Held>,
    /// The highest revision in any response before the latest request.
    known: u64,
}

/// The expected state of one cluster.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    keys: BTreeMap<String, Key>,
    /// The highest revision in any response.
    revision: u64,
    values: u64,
    acked: u64,
    unknown: u64,
    violations: Vec<String>,
}

impl Ledger {
    /// Returns a new unique value.
    pub fn value(&mut self) -> u64 {
        self.values += 1;
        self.values
    }

    /// Returns the last known state of a key, or [`Held::Nothing`] if it was never written.
    pub fn held(&self, key: &str) -> Held {
        self.keys.get(key).map_or(Held::Nothing, |key| key.acked)
    }

    /// The keys that have no call of unknown outcome.
    pub fn settled(&self) -> Vec<String> {
        self.keys.iter().filter(|(_, key)| key.asked.is_none()).map(|(name, _)| name.clone()).collect()
    }

    /// Acknowledged writes so far.
    pub fn acked(&self) -> u64 {
        self.acked
    }

    /// The number of writes with an unknown outcome.
    pub fn unknown(&self) -> u64 {
        self.unknown
    }

    /// Records a write before it is sent. `None` is a deregistration.
    pub fn ask(&mut self, name: &str, value: Option<u64>) {
        let asked = value.map_or(Held::Nothing, |value| Held::Value { value, mod_rev: None });
        let key = self.keys.entry(name.into()).or_insert(Key { acked: Held::Nothing, asked: None, known: 0 });
        assert!(key.asked.is_none(), "{name} must not be written while an outcome is unknown");
        (key.asked, key.known) = (Some(asked), self.revision);
    }

    /// Records an acknowledgement at `revision`. For a deregistration, `was_there` is whether the response found the
    /// instance.
    pub fn ack(&mut self, name: &str, revision: Option<u64>, was_there: Option<bool>) {
        self.acked += 1;
        self.revision = self.revision.max(revision.unwrap_or(0));
        let Some(key) = self.keys.get_mut(name) else { return };
        let held = matches!(key.acked, Held::Value { .. });
        if was_there.is_some_and(|was_there| was_there != held) {
            self.violations.push(format!(
                "{name} was {:?} before it was deregistered, but the response disagrees",
                key.acked
            ));
        }
        // A deregistration that removed nothing creates no revision.
        let least = key.known + u64::from(was_there != Some(false));
        if let Some(revision) = revision.filter(|revision| *revision < least) {
            let known = key.known;
            self.violations
                .push(format!("{name} was written at revision {revision}, but {known} was seen earlier"));
        }
        key.acked = match key.asked.take() {
            Some(Held::Value { value, .. }) => Held::Value { value, mod_rev: revision },
            _ => Held::Nothing,
        };
    }

    /// Records that a write failed without effect.
    pub fn refused(&mut self, name: &str) {
        if let Some(key) = self.keys.get_mut(name) {
            key.asked = None;
        }
    }

    /// Records that a write has an unknown outcome.
    pub fn lost_track(&mut self) {
        self.unknown += 1;
    }

    /// Compares the ledger with a linearizable read of the whole catalog from `node`, taken with no call open, and
    /// returns the violations. Unknown writes that appear in the read become known.
    pub fn verify(&mut self, node: &str, revision: u64, entries: &[Entry]) -> Vec<String> {
        let mut wrong = std::mem::take(&mut self.violations);
        if revision < self.revision {
            wrong.push(format!("{node} is at revision {revision}, but {} was seen earlier", self.revision));
        }
        self.revision = self.revision.max(revision);
        let mut absent: BTreeSet<&str> = self.keys.keys().map(String::as_str).collect();
        for Entry(name, value, _, mod_rev) in entries {
            absent.remove(name.as_str());
            let found = Held::Value { value: value.unwrap_or(0), mod_rev: Some(*mod_rev) };
            match self.keys.get(name) {
                None => wrong.push(format!("{node} has {name}, which no client requested")),
                Some(key) if key.acked == found || key.asked.is_some_and(|asked| same(asked, found)) => {}
                Some(key) => wrong.push(mismatch(node, name, key, found)),
            }
        }
        for name in absent {
            let key = &self.keys[name];
            if key.acked != Held::Nothing && key.asked != Some(Held::Nothing) {
                wrong.push(mismatch(node, name, key, Held::Nothing));
            }
        }
        self.learn(entries);
        wrong
    }

    /// Resolves the unknown writes that appear in `entries`. The others stay unknown, because they may still be queued.
    fn learn(&mut self, entries: &[Entry]) {
        let found: BTreeMap<&str, Held> = entries
            .iter()
            .map(|Entry(name, value, _, mod_rev)| {
                (name.as_str(), Held::Value { value: value.unwrap_or(0), mod_rev: Some(*mod_rev) })
            })
            .collect();
        for (name, key) in &mut self.keys {
            let found = found.get(name.as_str()).copied().unwrap_or(Held::Nothing);
            // Deregistering an absent key is harmless and cannot be observed.
            if key.asked.is_some_and(|asked| same(asked, found)) && key.acked != found {
                (key.acked, key.asked) = (found, None);
            }
        }
    }
}

/// Compares by value only, because the revision of an unacknowledged write is unknown.
fn same(asked: Held, found: Held) -> bool {
    match (asked, found) {
        (Held::Value { value: asked, .. }, Held::Value { value: found, .. }) => asked == found,
        _ => asked == found,
    }
}

fn mismatch(node: &str, name: &str, key: &Key, found: Held) -> String {
    let maybe = key.asked.map_or(String::new(), |asked| format!(", or possibly {asked:?}"));
    format!("{node} has {name} as {found:?}; the acknowledged state is {:?}{maybe}", key.acked)
}
