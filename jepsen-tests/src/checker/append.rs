//! Checks S2 by order alone. Instances of the append-only service are never removed, so every list must be a prefix of
//! the longest one and contain every previously acknowledged write.

use std::collections::HashMap;

use super::Findings;
use crate::history::{APPEND, Call, F, service_of};

/// Checks all linearizable lists of the service and returns their number. Takes O(n log n) plus the size of the lists.
pub fn check(calls: &[Call], findings: &mut Findings) -> u64 {
    let reads: Vec<(&Call, Vec<u64>)> = calls.iter().filter_map(|call| Some((call, listed(call)?))).collect();
    let Some((_, longest)) = reads.iter().max_by_key(|(_, values)| values.len()) else { return 0 };
    for (call, values) in &reads {
        if let Some(at) = (0..values.len()).find(|at| values[*at] != longest[*at]) {
            let (value, other) = (values[at], longest[at]);
            let line = call.invoke.index;
            findings.add(
                "S2",
                format!("line {line} lists {value} at position {at}, but other lists have {other}"),
            );
        }
    }
    let places: HashMap<u64, usize> = longest.iter().enumerate().map(|(at, value)| (*value, at)).collect();
    let mut added: Vec<(u64, usize, u64)> =
        calls.iter().filter_map(|call| acknowledged(call, &places)).collect();
    added.sort_unstable();
    // Running maximum: the highest position acknowledged up to each time.
    let mut last = (0, 0);
    for (_, place, value) in &mut added {
        last = last.max((*place, *value));
        (*place, *value) = last;
    }
    for (call, values) in &reads {
        let before = added.partition_point(|(returned, ..)| *returned < call.invoked());
        let Some((_, place, value)) = before.checked_sub(1).map(|at| added[at]) else { continue };
        if place >= values.len() {
            findings.add(
                "S2",
                format!("line {} is missing {value}, which was acknowledged earlier", call.invoke.index),
            );
        }
    }
    reads.len() as u64
}

/// Returns the values in a list of the service, in registration order.
fn listed(call: &Call) -> Option<Vec<u64>> {
    call.ok().filter(|ok| ok.lists_appended())?.value.in_order()
}

/// Returns the acknowledgement time, list position and value of an append.
fn acknowledged(call: &Call, places: &HashMap<u64, usize>) -> Option<(u64, usize, u64)> {
    let adds = call.f() == F::Register && service_of(call.key()?) == APPEND;
    let (ok, value) = (call.ok().filter(|_| adds)?, call.invoke.value.written()?);
    // A value that appears in no list was lost if any list started after its acknowledgement.
    Some((ok.time, places.get(&value).copied().unwrap_or(usize::MAX), value))
}
