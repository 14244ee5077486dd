//! Checks a run of the key workload with [`key_checker`], and checks its coverage.

use std::collections::BTreeSet;

use key_checker::{Event, Tally};

use super::{Findings, Report, coverage};
use crate::history::{CheckedCounts, History};

/// The history of such a run contains only faults.
pub(crate) fn analyze(history: &History, events: &[Event]) -> Report {
    let mut findings = Findings::default();
    key_checker::check(events).into_iter().for_each(|(rule, what)| findings.add(rule, what));
    let (mut keys, mut watchers, mut took) = (BTreeSet::new(), BTreeSet::new(), 1);
    for event in events {
        match event {
            Event::Call(call) => {
                keys.insert(&call.key);
                took = call.returned.max(took);
            }
            Event::Update(update) => watchers.extend([update.watcher]),
            _ => {}
        }
    }
    let tally = Tally::of(events);
    let judged = CheckedCounts {
        keys: keys.len() as u64,
        handovers: tally.holds,
        expiries: tally.losses,
        ..CheckedCounts::default()
    };
    let mut gates = coverage::missed(history, &[], 0, &judged);
    gates.extend(missed(tally));
    let ok = tally.reads + tally.writes;
    Report {
        operations: ok + tally.failed + tally.unknown,
        ok,
        ok_per_second: ok * 1_000_000_000 / took,
        failed: tally.failed,
        unknown: tally.unknown,
        watchers: watchers.len() as u64,
        revisions: tally.writes,
        judged,
        ..Report::of_faults(history, findings, gates)
    }
}

/// Returns a message for each check that had too little input. The shortest run has several times as much.
fn missed(tally: Tally) -> impl Iterator<Item = String> {
    let each = [
        ("reads of keys", tally.reads, 100),
        ("writes of keys", tally.writes, 50),
        ("deletions of keys", tally.deletions, 5),
        ("final lists", tally.lists, 1),
        ("changes reached watchers", tally.watched, 50),
        ("locks were acquired", tally.holds, 6),
        ("locks were lost", tally.losses, 1),
        ("fenced writes", tally.fenced_writes, 3),
    ];
    let too_few = each.into_iter().filter(|(_, count, min)| count < min);
    too_few.map(|(what, count, min)| format!("{count} {what}, under {min}"))
}
