//! V1: searches for a linearization of each register, by values and times alone.

use std::collections::BTreeMap;

use crate::Violation;
use crate::event::{Call, Event, Outcome, Request, calls};
use crate::wgl::{self, Action, Answer, Operation};

/// The search budget for one register. A linearizable one takes a few steps for each call.
const STEPS_MAX: u64 = 2_000_000;
/// Stands for a missing key, so that a conditional deletion is a swap.
const MISSING: u64 = 0;

pub(crate) fn check(events: &[Event], found: &mut Vec<Violation>) {
    let mut first_reads = BTreeMap::new();
    for call in calls(events) {
        if let Outcome::Found { value, .. } = call.outcome {
            let first = first_reads.entry(value).or_insert(call.returned);
            *first = call.returned.min(*first);
        }
    }
    let start = Operation { action: Action::Write(MISSING), invoked: 0, returned: Some(0) };
    let mut registers = BTreeMap::new();
    for call in calls(events) {
        registers.entry(&call.key).or_insert_with(|| vec![start]).extend(operation(call, &first_reads));
    }
    for (key, operations) in registers {
        let verdict = match wgl::search(&operations, STEPS_MAX) {
            Answer::Linearizable => continue,
            Answer::Illegal => "are not linearizable",
            Answer::Unknown => "exceed the budget of the linearizability search",
        };
        found.push(("V1", format!("the {} calls of {key} {verdict}", operations.len() - 1)));
    }
}

/// Returns `None` for a call that no other depends on. That includes an unknown write whose value was never read.
fn operation(call: &Call, first_reads: &BTreeMap<u64, u64>) -> Option<Operation> {
    let action = match (call.request, call.outcome) {
        (Request::Get, Outcome::Found { value, .. }) => Action::Read(Some(value)),
        (Request::Get, Outcome::Missing) => Action::Read(Some(MISSING)),
        (Request::Get, _) | (_, Outcome::Failed) => return None,
        (Request::Put(value), _) => Action::Write(value),
        (Request::Swap { from, to, .. }, _) => {
            Action::Swap { from: from.or(Some(MISSING)), to: to.unwrap_or(MISSING) }
        }
    };
    let returned = match (call.outcome, call.request.written()) {
        (Outcome::Unknown, Some(value)) => Some(call.invoked.max(*first_reads.get(&value)?)),
        (Outcome::Unknown, None) => None,
        _ => Some(call.returned),
    };
    Some(Operation { action, invoked: call.invoked, returned })
}
