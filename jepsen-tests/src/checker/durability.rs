//! Checks D1: no acknowledged write is lost.
//!
//! The last acknowledged write of each id must appear in every node's final read, unless another call may have
//! overwritten or removed it. This check uses only the history, so it does not depend on the watchers. The same rule is
//! applied across gaps in the merged log.

use std::collections::{BTreeMap, HashMap};

use super::log::{Log, Record, State, state_of};
use super::{Findings, Writes};
use crate::history::{Call, F, Kind, Value};

/// The writes to one id.
#[derive(Default)]
struct KeyWrites<'a> {
    /// Acknowledged writes by revision.
    acknowledged: BTreeMap<u64, &'a Call>,
    /// Whether any deregistration has an unknown outcome.
    maybe_removed: bool,
    /// The shortest TTL that the id was registered with.
    ttl_ms: Option<u64>,
}

/// Checks every node's final read and the snapshot after each gap in the log.
pub fn check(calls: &[Call], writes: &Writes<'_>, log: &Log, findings: &mut Findings) {
    let writes_by_key = writes_by_key(calls);
    let mut first: HashMap<u64, State> = HashMap::new();
    for call in calls.iter().filter(|call| call.invoke.last && call.f() == F::List && call.key().is_none()) {
        let Some(ok) = call.ok() else { continue };
        let (Value::List(entries), Some(revision)) = (&ok.value, ok.revision) else { continue };
        let node = call.invoke.node.as_deref().unwrap_or("the cluster");
        let state = state_of(entries);
        let place = format!("the final read of {node} (line {})", ok.index);
        all_kept(&writes_by_key, writes, &state, (0, revision), &place, findings);
        let other = first.entry(revision).or_insert_with(|| state.clone());
        if *other != state {
            findings.add("S7", format!("{place} differs from another node's at revision {revision}"));
        }
    }
    for pair in log.segments.windows(2) {
        let place = format!("the snapshot at {} after a log gap from {}", pair[1].start, pair[0].end);
        all_kept(&writes_by_key, writes, &pair[1].base, (pair[0].end, pair[1].start), &place, findings);
    }
}

fn writes_by_key(calls: &[Call]) -> BTreeMap<&str, KeyWrites<'_>> {
    let mut writes_by_key: BTreeMap<&str, KeyWrites<'_>> = BTreeMap::new();
    for call in calls.iter().filter(|call| call.f().writes()) {
        let Some(key) = call.key() else { continue };
        let key_writes = writes_by_key.entry(key).or_default();
        key_writes.ttl_ms = key_writes.ttl_ms.into_iter().chain(call.invoke.ttl_ms).min();
        if let Some(revision) = call.wrote() {
            key_writes.acknowledged.insert(revision, call);
        } else if call.f() == F::Deregister && call.kind() == Kind::Info {
            key_writes.maybe_removed = true;
        }
    }
    writes_by_key
}

/// A lease this long cannot expire during a run, so only a client can remove its instance.
const NEVER_EXPIRES_MS: u64 = 600_000;

/// Every write acknowledged in `(after, until]` is in `state` unless something may have undone it.
fn all_kept(
    writes_by_key: &BTreeMap<&str, KeyWrites<'_>>,
    writes: &Writes<'_>,
    state: &State,
    (after, until): (u64, u64),
    place: &str,
    findings: &mut Findings,
) {
    for (key, key_writes) in writes_by_key {
        let last =
            key_writes.acknowledged.range(..=until).next_back().filter(|(revision, _)| **revision > after);
        let Some((&revision, call)) = last else { continue };
        let removed = call.f() == F::Deregister;
        let line = call.ok().map_or(call.invoke.index, |ok| ok.index);
        let may_be_gone = removed
            || key_writes.maybe_removed
            || key_writes.ttl_ms.is_some_and(|ttl| ttl < NEVER_EXPIRES_MS);
        let lost = match state.get(*key) {
            None => (!may_be_gone).then(|| format!("lacks {key}, acknowledged at {revision} (line {line})")),
            Some(found) if found.mod_rev < revision => Some(format!(
                "shows {key} at revision {}, but {revision} was acknowledged (line {line})",
                found.mod_rev
            )),
            Some(found) if found.mod_rev == revision => (removed
                || found.value != call.invoke.value.written())
            .then(|| format!("shows {key} = {:?}, which line {line} did not write", found.value)),
            Some(found) => is_unexplained(found, writes).then(|| {
                format!(
                    "shows {key} at revision {}, newer than line {line}, which no write explains",
                    found.mod_rev
                )
            }),
        };
        if let Some(lost) = lost {
            findings.add("D1", format!("{place} {lost}"));
        }
    }
}

/// Returns whether `found`, which is newer than the last acknowledged write, is unexplained. Only a write with an
/// unknown outcome can explain it.
fn is_unexplained(found: &Record, writes: &Writes<'_>) -> bool {
    writes.of(found.value).is_none_or(|call| call.kind() != Kind::Info)
}
