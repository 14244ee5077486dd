//! Checks coverage. A run without faults or traffic passes every checker, so it must be reported as inconclusive.

use super::availability::asked_of_majority;
use crate::history::{Call, CheckedCounts, History, Kind, Nemesis, Phase};

/// Returns a message for each coverage requirement that the run missed.
pub fn missed(history: &History, calls: &[Call], uncovered: u64, checked: &CheckedCounts) -> Vec<String> {
    let gates = &history.header.gates;
    let mut missed = Vec::new();
    let ok = calls.iter().filter(|call| call.kind() == Kind::Ok).count() as u64;
    let unknown = calls.iter().filter(|call| call.kind() == Kind::Info).count() as u64;

    for fault in &gates.faults {
        if !happened(history, |install| install.name() == *fault) {
            missed.push(format!("{fault} was not installed and healed"));
        }
    }
    if gates.lasting.is_some_and(|fault| !happened(history, |install| install.value.fault == fault)) {
        missed.push("the long final fault was not installed and healed".into());
    }
    for f in &gates.calls {
        if !calls.iter().any(|call| call.f() == *f && call.kind() == Kind::Ok) {
            missed.push(format!("no {f:?} succeeded").to_lowercase());
        }
    }
    missed.extend(before_faults(history, calls));
    let (_, tried) = asked_of_majority(history, calls);
    if tried < gates.majority_calls_min {
        let min = gates.majority_calls_min;
        missed.push(format!("{tried} calls were made while only a minority was faulty, under {min}"));
    }
    if unknown * 100 > gates.unknown_percent_max * calls.len() as u64 {
        missed.push(format!(
            "{unknown} of {} outcomes are unknown, over {} %",
            calls.len(),
            gates.unknown_percent_max
        ));
    }
    if uncovered * 100 > gates.uncovered_percent_max * ok {
        let max = gates.uncovered_percent_max;
        missed.push(format!(
            "no watcher saw the revisions of {uncovered} of {ok} acknowledged calls, over {max} %"
        ));
    }
    missed.extend(idle(checked, &gates.judged_min));
    if gates.final_reads {
        missed.extend(final_reads(history, calls));
    }
    missed
}

/// Returns a message for each checker that had too little input.
fn idle(checked: &CheckedCounts, min: &CheckedCounts) -> Vec<String> {
    let each = [
        ("leases expired", checked.expiries, min.expiries),
        ("lock handovers", checked.handovers, min.handovers),
        ("reads of the append-only service", checked.lists, min.lists),
        ("keys were checked for linearizability", checked.keys, min.keys),
        ("entries are in the nodes' logs", checked.entries, min.entries),
        ("resumed watches received a response", checked.resumes, min.resumes),
        ("resumed watches received a snapshot", checked.resets, min.resets),
        ("changes were returned by history queries", checked.pasts, min.pasts),
    ];
    let too_few = each.into_iter().filter(|(_, count, min)| count < min);
    too_few.map(|(what, count, min)| format!("{count} {what}, under {min}")).collect()
}

/// Returns whether a matching fault was both installed and healed.
fn happened(history: &History, is_such: impl Fn(&Nemesis) -> bool) -> bool {
    history.episodes().iter().any(|episode| episode.healed.is_some() && is_such(episode.install))
}

fn before_faults(history: &History, calls: &[Call]) -> Option<String> {
    let wanted = history.header.gates.calls_per_second_min;
    let first = calls.first()?.invoked();
    let installed = history.nemeses().find(|it| it.phase == Phase::Installed).map(|it| it.time);
    let until = installed.unwrap_or_else(|| calls.last().map_or(first, Call::invoked));
    let acknowledged = calls
        .iter()
        .filter(|call| call.ok().is_some() && call.returned().is_some_and(|at| at <= until))
        .count();
    let seconds = until.saturating_sub(first) as f64 / 1e9;
    let rate = acknowledged as f64 / seconds.max(0.001);
    (rate < wanted as f64)
        .then(|| format!("{rate:.0} acknowledged calls per second before the first fault, under {wanted}"))
}

fn final_reads(history: &History, calls: &[Call]) -> Vec<String> {
    let answered: Vec<&Call> =
        calls.iter().filter(|call| call.is_final_read() && call.ok().is_some()).collect();
    let nodes = history.header.nodes.iter();
    let silent = nodes.filter(|node| !answered.iter().any(|call| call.invoke.node.as_ref() == Some(*node)));
    silent.map(|node| format!("{node} served no final read of the whole catalog")).collect()
}
