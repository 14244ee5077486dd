//! Searches for a linearization of each compare-and-set key.
//!
//! This cross-checks `revisions` using only values and times. Each unknown write doubles the search space, so unknown
//! writes are resolved first: from the watchers' log or, where that has gaps, from the nodes' logs.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::Findings;
use super::log::Log;
use super::wgl::{self, Action, Answer, Operation};
use crate::history::{CAS, Call, F, Kind, Value, service_of};
use crate::nodelog::{Line, NodeLog};
use crate::transcript::Change;

/// The search budget per key, about one second. A key with a few hundred resolved calls takes a few thousand steps.
pub const STEPS_MAX: u64 = 2_000_000;

/// Checks each key within `steps_max` steps and returns the number of keys.
pub fn check(calls: &[Call], log: &Log, logs: &[NodeLog], steps_max: u64, findings: &mut Findings) -> u64 {
    let mut keys: BTreeMap<&str, Vec<&Call>> = BTreeMap::new();
    for call in calls {
        if let Some(key) = call.key().filter(|key| service_of(key) == CAS && call.f() != F::List) {
            keys.entry(key).or_default().push(call);
        }
    }
    let effects = Effects::of(calls, log, logs);
    for (key, calls) in &keys {
        let operations: Vec<Operation> = calls.iter().filter_map(|call| operation(call, &effects)).collect();
        match wgl::search(&operations, steps_max) {
            Answer::Linearizable => {}
            Answer::Illegal => {
                findings.add("S2", format!("the {} calls of {key} are not linearizable", operations.len()))
            }
            Answer::Unknown => {
                findings.add(
                    "S2",
                    format!(
                        "the linearizability search over the {} calls of {key} exceeded {steps_max} steps",
                        operations.len()
                    ),
                );
            }
        }
    }
    keys.len() as u64
}

/// The known effects of writes, by value.
struct Effects {
    /// A time by which each write had taken effect.
    known: HashMap<u64, u64>,
    /// All values that may have been written, or `None` if that set is unknown.
    possible: Option<HashSet<u64>>,
}

impl Effects {
    fn of(calls: &[Call], log: &Log, logs: &[NodeLog]) -> Self {
        let seen =
            log.revisions.values().flat_map(|known| known.events.iter().zip(std::iter::repeat(known.seen)));
        let puts = seen.filter(|(event, _)| event.change == Change::Put);
        let known: HashMap<u64, u64> =
            puts.filter_map(|(event, seen)| Some((event.entry.1?, seen))).collect();
        if log.is_whole() {
            let possible = Some(known.keys().copied().collect());
            return Self { known, possible };
        }
        let mut effects = Self { known, possible: possible(logs) };
        effects.learn_from(logs, calls);
        effects
    }

    /// Derives times from the nodes' logs: an entry took effect before any later entry was observed.
    fn learn_from(&mut self, logs: &[NodeLog], calls: &[Call]) {
        let acknowledged =
            calls.iter().filter_map(|call| Some((call.invoke.value.written()?, call.ok()?.time)));
        let acknowledged: HashMap<u64, u64> = acknowledged.collect();
        let committed = logs.iter().flat_map(|log| &log.lines).filter(|line| line.committed);
        let mut written: Vec<(u64, &Line)> =
            committed.filter_map(|line| Some((line.writes()?.1, line))).collect();
        written.sort_by_key(|(_, line)| (line.index, line.position));
        let mut known = u64::MAX;
        for (value, line) in written.into_iter().rev() {
            // A retried write appears twice, and may have been observed before its second entry.
            let times = [acknowledged.get(&value), self.known.get(&value)];
            for by in times.into_iter().flatten().filter(|_| line.effective()) {
                known = known.min(*by);
            }
            // The dump omits the effect of entries covered by a snapshot. An unconditional write always has one.
            let took_effect = line.changed.unwrap_or(line.command["expected_revision"].is_null());
            if took_effect && known < u64::MAX {
                self.known.insert(value, known);
            }
        }
    }

    fn had_none(&self, value: u64) -> bool {
        self.possible.as_ref().is_some_and(|possible| !possible.contains(&value))
    }
}

/// All values that may have been written, if every node has kept its log from the first entry on.
fn possible(logs: &[NodeLog]) -> Option<HashSet<u64>> {
    let whole = |log: &NodeLog| log.lines.first().is_some_and(|line| line.index == 0);
    let lines = logs.iter().flat_map(|log| &log.lines).filter(|line| line.changed != Some(false));
    (!logs.is_empty() && logs.iter().all(whole))
        .then(|| lines.filter_map(|line| Some(line.writes()?.1)).collect())
}

fn operation(call: &Call, effects: &Effects) -> Option<Operation> {
    let (invoked, outcome) = (call.invoked(), call.ok());
    let action = match (call.f(), &call.invoke.value) {
        _ if call.kind() == Kind::Fail => return None,
        (F::Register, Value::Int(value)) => Action::Write(*value),
        (F::Cas, Value::Swap(from, to)) => Action::Swap { from: *from, to: *to },
        (F::Deregister, _) => Action::Remove { found: outcome.map(|ok| ok.value == Value::Bool(true)) },
        (F::Read, _) => match outcome?.value {
            Value::Int(value) => Action::Read(Some(value)),
            _ => Action::Read(None),
        },
        _ => return None,
    };
    let returned = match (call.returned(), call.invoke.value.written()) {
        (Some(returned), _) => Some(returned),
        (None, Some(value)) if effects.had_none(value) => return None,
        (None, Some(value)) => effects.known.get(&value).map(|known| invoked.max(*known)),
        (None, None) => None,
    };
    Some(Operation { action, invoked, returned })
}
