//! Checks that acknowledged calls, the merged log and real-time order agree on revisions.
//!
//! - S1: an acknowledged write is in the log at its revision, with its content.
//! - S2: a call's revision is at least that of every call that completed before it began, and greater if it is a write.
//! - S3: a linearizable read, or a deregistration that finds nothing, reflects exactly the catalog at its revision.
//! - S4: so does a stale read, and the revisions that one node returns to one client never decrease.
//! - S8: every change in the log was requested and applied once.
//! - S9: a cas applies only to the revision that it expected.
//!
//! Each check is one sort and one pass: O(n log n).

use std::collections::{BTreeMap, HashMap};

use super::log::{Log, Record, Segment, State, state_of};
use super::{Findings, Writes};
use crate::history::{Call, Consistency, F, Kind, Op, Value, service_of};
use crate::transcript::{Change, Event};

/// Checks `calls` against `log`. Returns the number of acknowledged calls at revisions that the log does not cover.
pub fn check(calls: &[Call], writes: &Writes<'_>, log: &Log, findings: &mut Findings) -> u64 {
    unique(calls, findings);
    let presence = Presence::of(log);
    let floors = order(calls, log, &presence, findings);
    acknowledged_are_in_log(calls, log, findings);
    log_was_asked_for(calls, writes, log, findings);
    sessions(calls, findings);
    let earliest = earliest(calls, writes, log);
    nothing_from_the_future(calls, &earliest, findings);
    absences(calls, &floors, &presence, &earliest, findings);
    replay(calls, writes, log, findings)
}

/// Checks that each acknowledged write created a distinct revision.
fn unique(calls: &[Call], findings: &mut Findings) {
    let mut made: HashMap<u64, u64> = HashMap::new();
    for call in calls {
        let Some(ok) = call.ok() else { continue };
        let Some(revision) = call.wrote() else {
            let effective = ok.value != Value::Bool(false);
            if call.f().writes() && effective {
                findings.add("S2", format!("line {} acknowledges a write without a revision", ok.index));
            }
            continue;
        };
        if let Some(other) = made.insert(revision, ok.index) {
            findings.add("S2", format!("lines {other} and {} both created revision {revision}", ok.index));
        }
    }
}

/// The revisions at which each key existed, per log segment.
struct Presence<'a> {
    stretches: Vec<Stretch<'a>>,
}

/// Key presence within one segment.
struct Stretch<'a> {
    segment: &'a Segment,
    /// For each key, the revisions at which it was written (`true`) or removed (`false`), in order.
    changes: HashMap<&'a str, Vec<(u64, bool)>>,
}

impl<'a> Presence<'a> {
    fn of(log: &'a Log) -> Self {
        let mut stretches = Vec::new();
        for segment in &log.segments {
            let mut changes: HashMap<&str, Vec<(u64, bool)>> = HashMap::new();
            for key in segment.base.keys() {
                changes.entry(key).or_default().push((segment.start, true));
            }
            for (revision, event, _) in log.events_of(segment) {
                let there = event.change == Change::Put;
                changes.entry(&event.entry.0).or_default().push((revision, there));
            }
            stretches.push(Stretch { segment, changes });
        }
        Self { stretches }
    }

    /// Returns the first revision from `floor` on at which `key` is absent, `Err` if there is none, or `Ok(None)` if
    /// unknown.
    fn absent_from(&self, key: &str, floor: u64) -> Result<Option<u64>, ()> {
        let holds = |it: &Stretch<'_>| it.segment.start <= floor && floor <= it.segment.end;
        let Some(at) = self.stretches.iter().position(holds) else { return Ok(None) };
        let changes = self.stretches[at].changes.get(key).map_or(&[][..], Vec::as_slice);
        let later = changes.partition_point(|(revision, _)| *revision <= floor);
        if later.checked_sub(1).is_none_or(|before| !changes[before].1) {
            return Ok(Some(floor));
        }
        match changes[later..].iter().find(|(_, there)| !there) {
            Some((revision, _)) => Ok(Some(*revision)),
            // The key may have been removed in the next gap.
            None if at + 1 < self.stretches.len() => Ok(None),
            None => Err(()),
        }
    }
}

/// Returns the key and completion of a linearizable read that found nothing and has no revision.
fn absence(call: &Call) -> Option<(&str, &Op)> {
    let linearizable = call.f() == F::Read && call.invoke.consistency != Some(Consistency::Stale);
    let ok = call.ok().filter(|ok| linearizable && ok.revision.is_none() && ok.value == Value::None)?;
    Some((call.key().unwrap_or_default(), ok))
}

/// Checks S2. Returns, for each call, the highest revision observed before it began.
fn order(calls: &[Call], log: &Log, presence: &Presence<'_>, findings: &mut Findings) -> Vec<u64> {
    #[derive(PartialEq, Eq, PartialOrd, Ord)]
    enum Step {
        // On equal times, invocations sort first, because the calls may have been concurrent.
        Begin(usize),
        Learn(u64),
        // A not-found result implies that the first revision without the key exists.
        Missed(usize),
    }
    let mut steps: Vec<(u64, Step)> = Vec::new();
    for (at, call) in calls.iter().enumerate() {
        steps.push((call.invoked(), Step::Begin(at)));
        if let Some(ok) = call.ok()
            && let Some(revision) = ok.revision
        {
            steps.push((ok.time, Step::Learn(revision)));
        } else if let Some((_, ok)) = absence(call) {
            steps.push((ok.time, Step::Missed(at)));
        }
    }
    steps.extend(log.revisions.iter().map(|(revision, known)| (known.seen, Step::Learn(*revision))));
    steps.sort();

    let mut floors = vec![0; calls.len()];
    let mut highest = 0;
    for (_, step) in steps {
        match step {
            Step::Begin(at) => floors[at] = highest,
            Step::Learn(revision) => highest = highest.max(revision),
            Step::Missed(at) => {
                let key = calls[at].key().unwrap_or_default();
                if let Ok(Some(revision)) = presence.absent_from(key, floors[at]) {
                    highest = highest.max(revision);
                }
            }
        }
    }
    for (call, &floor) in calls.iter().zip(&floors) {
        let Some(ok) = call.ok() else { continue };
        let Some(revision) = ok.revision else { continue };
        let index = ok.index;
        if call.wrote().is_some() {
            if revision <= floor {
                findings.add(
                    "S2",
                    format!(
                        "line {index} wrote revision {revision}, but {floor} was observed before the call"
                    ),
                );
            }
        } else if call.invoke.consistency != Some(Consistency::Stale)
            && call.f() != F::Renew
            && revision < floor
        {
            findings.add(
                "S2",
                format!("line {index} read at {revision}, but {floor} was observed before the call"),
            );
        }
    }
    floors
}

fn acknowledged_are_in_log(calls: &[Call], log: &Log, findings: &mut Findings) {
    for call in calls {
        let (Some(revision), Some(key)) = (call.wrote(), call.key()) else { continue };
        if !log.knows_change(revision) {
            continue;
        }
        let wanted = if call.f() == F::Deregister { Change::Delete } else { Change::Put };
        let found = log.revisions.get(&revision).is_some_and(|known| {
            known.events.iter().any(|event| {
                event.change == wanted
                    && event.entry.0 == key
                    && (wanted == Change::Delete || event.entry.1 == call.invoke.value.written())
            })
        });
        if !found {
            let index = call.ok().map_or(call.invoke.index, |ok| ok.index);
            findings.add(
                "S1",
                format!("line {index} was acknowledged at revision {revision}, but the log has a different change there"),
            );
        }
    }
}

/// Checks that each change was requested before it was observed, and applied once.
fn log_was_asked_for(calls: &[Call], writes: &Writes<'_>, log: &Log, findings: &mut Findings) {
    let mut removers: HashMap<&str, Vec<&Call>> = HashMap::new();
    for call in calls.iter().filter(|call| call.f() == F::Deregister && call.may_have_written()) {
        removers.entry(call.key().unwrap_or_default()).or_default().push(call);
    }
    let mut effects: HashMap<u64, u64> = HashMap::new();
    for (revision, known) in &log.revisions {
        for event in &known.events {
            match event.change {
                Change::Put => put_was_asked_for(event, known.seen, writes, &mut effects, findings),
                Change::Delete => {
                    let removers = removers.get_mut(event.entry.0.as_str());
                    if !removers.is_some_and(|calls| removal_was_asked_for(event, known.seen, calls)) {
                        findings.add(
                            "S8",
                            format!(
                                "revision {revision} deletes {}, which no client requested",
                                event.entry.0
                            ),
                        );
                    }
                }
                Change::Expire => {}
            }
        }
    }
}

/// Returns whether one of `calls` can have caused this removal, and removes that call so that it is used only once.
fn removal_was_asked_for(event: &Event, seen: u64, calls: &mut Vec<&Call>) -> bool {
    let asked = |call: &Call| {
        call.invoked() <= seen
            && call.wrote().is_none_or(|wrote| wrote == event.revision)
            && call.invoke.reg_rev.is_none_or(|reg_rev| reg_rev == event.entry.2)
    };
    let able = calls.iter().enumerate().filter(|(_, call)| asked(call));
    // Prefer the call acknowledged at this revision, then the latest call. Earlier calls may explain earlier removals.
    let by = able.max_by_key(|(_, call)| (call.wrote(), call.invoke.reg_rev, call.invoked()));
    let Some((at, _)) = by else { return false };
    calls.swap_remove(at);
    true
}

fn put_was_asked_for(
    event: &Event,
    seen: u64,
    writes: &Writes<'_>,
    effects: &mut HashMap<u64, u64>,
    findings: &mut Findings,
) {
    let revision = event.revision;
    if let Some(why) = writes.objection(&event.entry.0, event.entry.1, seen) {
        findings.add("S8", format!("revision {revision} puts {why}"));
        return;
    }
    let Some(call) = writes.of(event.entry.1) else { return };
    if let Some(wrote) = call.wrote()
        && wrote != revision
    {
        findings.add("S8", format!("line {} took effect at {wrote} and at {revision}", call.invoke.index));
    }
    if let Some(other) = effects.insert(event.entry.1.unwrap_or_default(), revision)
        && other != revision
    {
        findings.add("S8", format!("line {} took effect at {other} and at {revision}", call.invoke.index));
    }
}

/// Checks S4: the revisions that one node returns to one client never decrease. Writes are excluded, because a follower
/// forwards them and may serve a stale read before applying them.
fn sessions(calls: &[Call], findings: &mut Findings) {
    let mut last: HashMap<(&str, &str), (u64, u64)> = HashMap::new();
    for call in calls.iter().filter(|call| matches!(call.f(), F::Read | F::List)) {
        let (Some(ok), Some(client), Some(node)) = (call.ok(), &call.invoke.client, &call.invoke.node) else {
            continue;
        };
        let Some(revision) = ok.revision else { continue };
        let session = last.entry((client, node)).or_insert((0, 0));
        if revision < session.0 {
            let (index, (before, at)) = (ok.index, *session);
            findings.add(
                "S4",
                format!(
                    "{client} on {node} went back from {before} (line {at}) to {revision} (line {index})"
                ),
            );
        }
        *session = (*session).max((revision, ok.index));
    }
}

/// Returns the earliest possible time of each revision: after the invocation that caused it, and after all lower
/// revisions. Expiries have no invocation. A removal belongs to the call acknowledged at its revision. Otherwise, the
/// n-th such removal of a key needs n deregistrations with unknown outcomes.
fn earliest(calls: &[Call], writes: &Writes<'_>, log: &Log) -> BTreeMap<u64, u64> {
    let mut owners: HashMap<u64, u64> = HashMap::new();
    let mut unknown: HashMap<&str, Vec<u64>> = HashMap::new();
    for call in calls.iter().filter(|call| call.f() == F::Deregister && call.may_have_written()) {
        match call.wrote() {
            Some(revision) => drop(owners.insert(revision, call.invoked())),
            None => unknown.entry(call.key().unwrap_or_default()).or_default().push(call.invoked()),
        }
    }
    unknown.values_mut().for_each(|invoked| invoked.sort_unstable());
    let mut unowned: HashMap<&str, usize> = HashMap::new();
    let mut earliest = BTreeMap::new();
    let mut latest = 0;
    for (revision, known) in &log.revisions {
        for event in &known.events {
            let key = event.entry.0.as_str();
            let asked = match event.change {
                Change::Put => writes.of(event.entry.1).map(Call::invoked),
                Change::Delete => owners.get(revision).copied().or_else(|| {
                    let before = unowned.entry(key).or_default();
                    *before += 1;
                    unknown.get(key)?.get(*before - 1).copied()
                }),
                Change::Expire => None,
            };
            latest = latest.max(asked.unwrap_or(0));
        }
        earliest.insert(*revision, latest);
    }
    earliest
}

/// Checks S2: no response carries a revision before its earliest possible time.
fn nothing_from_the_future(calls: &[Call], earliest: &BTreeMap<u64, u64>, findings: &mut Findings) {
    for ok in calls.iter().filter_map(Call::ok) {
        let Some(revision) = ok.revision else { continue };
        if earliest.get(&revision).is_some_and(|earliest| *earliest > ok.time) {
            findings.add(
                "S2",
                format!("line {} returned revision {revision} before its write was invoked", ok.index),
            );
        }
    }
}

/// Checks not-found results without a revision: the key must have been absent at some time during the call.
fn absences(
    calls: &[Call],
    floors: &[u64],
    presence: &Presence<'_>,
    earliest: &BTreeMap<u64, u64>,
    findings: &mut Findings,
) {
    for (call, floor) in calls.iter().zip(floors) {
        let Some((key, ok)) = absence(call) else { continue };
        let possible = match presence.absent_from(key, *floor) {
            Ok(None) => true,
            Ok(Some(revision)) => {
                revision == *floor || earliest.get(&revision).is_none_or(|at| *at <= ok.time)
            }
            Err(()) => false,
        };
        if !possible {
            findings.add("S3", format!("line {} did not find {key}, which was registered", ok.index));
        }
    }
}

/// Checks S3, S4 and S9: a read matches the catalog at its revision, and a cas found its expected revision, even if
/// unacknowledged.
fn replay(calls: &[Call], writes: &Writes<'_>, log: &Log, findings: &mut Findings) -> u64 {
    let mut questions: Vec<(u64, &Call)> = Vec::new();
    let mut uncovered = 0;
    for call in calls {
        let Some(revision) = call.ok().and_then(|ok| ok.revision) else { continue };
        match call.f() {
            F::Cas if log.covers(revision.saturating_sub(1)) => {
                questions.push((revision.saturating_sub(1), call));
            }
            // A deregistration that finds nothing is also a read.
            F::Read | F::List | F::Deregister if log.covers(revision) && call.wrote().is_none() => {
                questions.push((revision, call));
            }
            F::Renew | F::Register | F::Deregister if log.covers(revision) => {}
            _ => uncovered += 1,
        }
    }
    questions.extend(unanswered_swaps(writes, log));
    questions.sort_by_key(|(revision, call)| (*revision, call.invoke.index));
    let mut cursor = log.cursor();
    for (revision, call) in questions {
        let Some(state) = cursor.seek(revision) else { continue };
        if let Some(what) = answer_differs(call, revision, state) {
            let rule = match (call.f(), call.invoke.consistency) {
                (F::Cas, _) => "S9",
                (_, Some(Consistency::Stale)) => "S4",
                _ => "S3",
            };
            findings.add(rule, what);
        }
    }
    for call in calls.iter().filter(|call| matches!(call.f(), F::Read | F::List) && call.kind() == Kind::Ok) {
        for (key, value) in shown(call) {
            let returned = call.returned().unwrap_or(u64::MAX);
            if let Some(why) = writes.objection(key, value, returned) {
                findings.add("S8", format!("line {} shows {why}", call.invoke.index));
            }
        }
    }
    uncovered
}

/// Returns the cas calls with unknown outcomes that took effect, each with the preceding revision.
fn unanswered_swaps<'a>(writes: &Writes<'a>, log: &Log) -> impl Iterator<Item = (u64, &'a Call)> {
    let events = log.revisions.values().flat_map(|known| &known.events);
    events.filter(|event| event.change == Change::Put).filter_map(move |event| {
        let call = writes.of(event.entry.1)?;
        (call.f() == F::Cas && call.kind() == Kind::Info).then_some((event.revision.saturating_sub(1), call))
    })
}

fn shown(call: &Call) -> Vec<(&str, Option<u64>)> {
    match (call.ok().map(|ok| &ok.value), call.key()) {
        (Some(Value::List(entries)), _) => entries.iter().map(|entry| (entry.0.as_str(), entry.1)).collect(),
        (Some(Value::Int(value)), Some(key)) => vec![(key, Some(*value))],
        _ => Vec::new(),
    }
}

/// Describes the mismatch if the catalog at `revision`, just before a cas, is not what the cas expected.
fn swap_differs(call: &Call, revision: u64, state: &State) -> Option<String> {
    let (key, expected) = (call.key()?, call.invoke.expected?);
    let index = call.outcome.as_ref().map_or(call.invoke.index, |op| op.index);
    let found = state.get(key).map_or(0, |record| record.mod_rev);
    (found != expected).then(|| {
        format!("line {index} swapped {key} after revision {revision} expecting mod_rev {expected}, but it was {found}")
    })
}

fn answer_differs(call: &Call, revision: u64, state: &State) -> Option<String> {
    if call.f() == F::Cas {
        return swap_differs(call, revision, state);
    }
    let ok = call.ok()?;
    let index = ok.index;
    match (&ok.value, call.key()) {
        (Value::List(entries), service) => {
            let shown = state_of(entries);
            if shown.len() != entries.len() {
                return Some(format!("line {index} lists an id twice"));
            }
            let wanted = |key: &str| service.is_none_or(|service| service == service_of(key));
            let mut differing: Vec<String> = Vec::new();
            for (key, record) in state.iter().filter(|(key, _)| wanted(key)) {
                if shown.get(key) != Some(record) {
                    differing.push(format!("{key} {:?}, expected {record:?}", shown.get(key)));
                }
            }
            differing.extend(
                shown
                    .iter()
                    .filter(|(key, _)| !wanted(key) || !state.contains_key(*key))
                    .map(|(key, _)| format!("{key} is extra")),
            );
            let first = differing.first()?;
            Some(format!(
                "line {index} differs from revision {revision} in {} places: {first}",
                differing.len()
            ))
        }
        (value, Some(key)) => {
            let wanted = state.get(key);
            let shown = match value {
                Value::Int(value) => Some(Record {
                    value: Some(*value),
                    reg_rev: ok.reg_rev.unwrap_or_default(),
                    mod_rev: ok.mod_rev.unwrap_or_default(),
                }),
                _ => None,
            };
            (shown.as_ref() != wanted)
                .then(|| format!("line {index} read {key} at {revision} as {shown:?}, expected {wanted:?}"))
        }
        (_, None) => None,
    }
}
