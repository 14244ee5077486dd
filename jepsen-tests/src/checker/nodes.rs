//! Compares the nodes' Raft logs with each other, with the clients' results and with the watchers' log.
//!
//! The logs resolve writes with unknown outcomes, except for entries that were purged after a snapshot.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::{Range, RangeInclusive};

use super::leases::{fast_clocks, shortest, ttl_of};
use super::log::Log;
use super::{Findings, Writes};
use crate::history::{Call, Entry, F, History, Kind};
use crate::nodelog::{Line, NodeLog};
use crate::transcript::Change;

/// Counts from the comparison of the Raft logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Resolved {
    /// Lines of committed entries that were compared.
    pub entries: u64,
    /// Unknown writes that took effect.
    pub done: u64,
}

/// Checks S1, S5, S8, D1, E4 and E5 against the logs.
pub fn check(
    logs: &[NodeLog],
    history: &History,
    calls: &[Call],
    writes: &Writes<'_>,
    log: &Log,
    findings: &mut Findings,
) -> Resolved {
    let agreed = agree(logs, findings);
    revisions_rise(logs, findings);
    at_most_once(&agreed, findings);
    let mut resolved = Resolved { entries: agreed.len() as u64, done: 0 };
    let made: BTreeMap<u64, &Line> = agreed
        .values()
        .filter(|line| line.effective())
        .filter_map(|line| Some((line.revision?, *line)))
        .collect();
    for line in made.values() {
        resolved.done += u64::from(check_requested(line, writes, findings));
    }
    acknowledged_is_there(logs, calls, &made, findings);
    watchers_saw_it(&made, log, findings);
    expiries_are_as_proposed(&made, log, findings);
    new_leaders_wait(&made, history, writes, log, findings);
    resolved
}

/// Returns an interval for each leader change, from the last invocation logged in one term to the first response in the
/// next. Returns `None` unless the combined logs are complete from index 0.
pub fn changes_of_leader(logs: &[NodeLog], writes: &Writes<'_>) -> Option<Vec<Range<u64>>> {
    let committed = logs.iter().flat_map(|log| &log.lines).filter(|line| line.committed);
    let lines: BTreeMap<(u64, u64), &Line> =
        committed.map(|line| ((line.index, line.position), line)).collect();
    let (mut next, mut sent) = (0, HashSet::new());
    let mut terms: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
    for ((index, _), line) in lines {
        if index > next {
            return None;
        }
        next = index + 1;
        // A retried write may appear again long after its response.
        let written = line.writes().filter(|(_, value)| sent.insert(*value));
        let Some(call) = written.and_then(|(_, value)| writes.of(Some(value))) else { continue };
        let (answered, asked) = terms.entry(line.term).or_insert((u64::MAX, 0));
        *answered = call.returned().unwrap_or(u64::MAX).min(*answered);
        *asked = call.invoked().max(*asked);
    }
    // A term without any response is merged into the next change.
    let known: Vec<(u64, u64)> = terms.into_values().filter(|(answered, _)| *answered < u64::MAX).collect();
    let changes = known.windows(2).map(|two| two[0].1..two[1].0);
    (next > 0).then(|| changes.collect())
}

/// Checks S1: committed entries are identical on all nodes. Returns them by index and position.
fn agree<'a>(logs: &'a [NodeLog], findings: &mut Findings) -> BTreeMap<(u64, u64), &'a Line> {
    let mut agreed: BTreeMap<(u64, u64), (&str, &Line)> = BTreeMap::new();
    for log in logs {
        for line in log.lines.iter().filter(|line| line.committed) {
            let (node, known) = *agreed.entry((line.index, line.position)).or_insert((&log.node, line));
            let same = (known.term, known.leader, &known.command, &known.client, known.seq)
                == (line.term, line.leader, &line.command, &line.client, line.seq);
            // Entries covered by a snapshot have no revision in the dump.
            let revisions = known.revision.zip(line.revision).is_none_or(|(one, other)| one == other);
            if !same || !revisions {
                findings.add(
                    "S1",
                    format!(
                        "{node} and {} differ at index {}, command {}",
                        log.node, line.index, line.position
                    ),
                );
            }
            if known.revision.is_none() {
                agreed.insert((line.index, line.position), (&log.node, line));
            }
        }
    }
    agreed.into_iter().map(|(at, (_, line))| (at, line)).collect()
}

/// Checks S1: the revision grows by one with each effective command and is otherwise unchanged.
fn revisions_rise(logs: &[NodeLog], findings: &mut Findings) {
    for log in logs {
        let mut last = None;
        for line in log.lines.iter().filter(|line| line.committed) {
            let Some(revision) = line.revision else { continue };
            if let Some(last) = last.replace(revision)
                && revision != last + u64::from(line.effective())
            {
                findings.add(
                    "S1",
                    format!("{}: revision {revision} follows {last} at index {}", log.node, line.index),
                );
            }
        }
    }
}

/// Checks S5: a command with a sequence number takes effect at most once.
fn at_most_once(agreed: &BTreeMap<(u64, u64), &Line>, findings: &mut Findings) {
    let mut seen: HashMap<(&str, u64), u64> = HashMap::new();
    for line in agreed.values().filter(|line| line.effective()) {
        let (Some(client), Some(seq)) = (&line.client, line.seq) else { continue };
        if let Some(before) = seen.insert((client, seq), line.index) {
            findings.add(
                "S5",
                format!("{client}'s call {seq} took effect at index {before} and at {}", line.index),
            );
        }
    }
}

/// Checks S8: an applied write was requested and did not fail. Returns whether its outcome was unknown to the client.
fn check_requested(line: &Line, writes: &Writes<'_>, findings: &mut Findings) -> bool {
    let Some((key, value)) = line.writes() else { return false };
    let Some(call) = writes.of(Some(value)) else {
        findings
            .add("S8", format!("the log has {key}={value} at index {}, which no client wrote", line.index));
        return false;
    };
    if call.key() != Some(key) {
        findings.add(
            "S8",
            format!(
                "the log has {value} under {key}, which line {} wrote under another id",
                call.invoke.index
            ),
        );
    }
    if call.kind() == Kind::Fail {
        let at = line.index;
        findings.add(
            "S8",
            format!("the log has {key}={value} at index {at}, though line {} was refused", call.invoke.index),
        );
    }
    call.kind() == Kind::Info
}

/// Checks D1: an acknowledged write is in the logs at its revision, if any log covers that revision. There may be a gap
/// between the log of a removed node and the retained logs of the others.
fn acknowledged_is_there(
    logs: &[NodeLog],
    calls: &[Call],
    made: &BTreeMap<u64, &Line>,
    findings: &mut Findings,
) {
    let reaches: Vec<RangeInclusive<u64>> = logs.iter().filter_map(reach).collect();
    let reached = |revision: &u64| reaches.iter().any(|reach| reach.contains(revision));
    for call in calls.iter().filter(|call| matches!(call.f(), F::Register | F::Cas)) {
        let Some(revision) = call.wrote().filter(reached) else { continue };
        let wrote = call.key().zip(call.invoke.value.written());
        if made.get(&revision).and_then(|line| line.writes()) != wrote {
            findings.add(
                "D1",
                format!(
                    "line {} was acknowledged at {revision}, but the Raft logs have a different write there",
                    call.invoke.index
                ),
            );
        }
    }
}

/// Returns the range of revisions that a log covers.
fn reach(log: &NodeLog) -> Option<RangeInclusive<u64>> {
    let committed = log.lines.iter().filter(|line| line.committed && line.effective());
    let mut made = committed.filter_map(|line| line.revision);
    let first = made.next()?;
    Some(first..=made.next_back().unwrap_or(first))
}

/// Checks W3: the events of each revision match the Raft logs.
fn watchers_saw_it(made: &BTreeMap<u64, &Line>, log: &Log, findings: &mut Findings) {
    for (revision, line) in made {
        let (Some((key, value)), Some(seen)) = (line.writes(), log.revisions.get(revision)) else { continue };
        let delivered = seen
            .events
            .iter()
            .any(|event| event.change == Change::Put && event.entry.0 == key && event.entry.1 == Some(value));
        if !delivered {
            findings
                .add("W3", format!("watchers did not receive revision {revision}'s put of {key}={value}"));
        }
    }
}

/// Checks E4: an expiry applies only in the proposing leader's term, and only to the incarnations that it names.
fn expiries_are_as_proposed(made: &BTreeMap<u64, &Line>, log: &Log, findings: &mut Findings) {
    for (revision, line) in made {
        let (index, command) = (line.index, &line.command);
        if command["do"] == "expire" && command["term"] != line.term {
            let (of, term) = (&command["term"], line.term);
            findings.add(
                "E4",
                format!("an expiry proposed in term {of} took effect at index {index}, in term {term}"),
            );
        }
        let named = |Entry(id, _, reg_rev, _): &Entry| {
            let mut named = command["instances"].as_array().into_iter().flatten();
            named.any(|it| it["id"] == id.as_str() && it["reg_rev"] == *reg_rev)
        };
        let events = log.revisions.get(revision).into_iter().flat_map(|known| &known.events);
        let expired = events.filter(|event| event.change == Change::Expire).map(|event| &event.entry);
        for Entry(id, _, reg_rev, _) in expired.filter(|entry| !named(entry)) {
            findings.add(
                "E4",
                format!(
                    "revision {revision} expired {id} (reg_rev {reg_rev}), which log entry {index} does not list"
                ),
            );
        }
    }
}

/// Checks E5: no lease expires within one TTL of the start of a term. A term starts after the invocation of every write
/// logged in earlier terms.
fn new_leaders_wait(
    made: &BTreeMap<u64, &Line>,
    history: &History,
    writes: &Writes<'_>,
    log: &Log,
    findings: &mut Findings,
) {
    let (fast_clocks, mut asked) = (fast_clocks(history), BTreeMap::<u64, u64>::new());
    for line in made.values() {
        if let Some(call) = line.writes().and_then(|(_, value)| writes.of(Some(value))) {
            let last = asked.entry(line.term).or_default();
            *last = call.invoked().max(*last);
        }
    }
    for (revision, line) in made {
        let (Some(known), Some(began)) =
            (log.revisions.get(revision), asked.range(..line.term).map(|(_, at)| *at).max())
        else {
            continue;
        };
        for event in known.events.iter().filter(|event| event.change == Change::Expire) {
            let Entry(id, value, reg_rev, _) = &event.entry;
            let Some(ttl) = writes.of(*value).and_then(ttl_of) else { continue };
            if known.seen < began + shortest(ttl, began, known.seen, &fast_clocks) {
                let (term, after) = (line.term, known.seen.saturating_sub(began) / 1_000_000);
                findings.add(
                    "E5",
                    format!("{id} (reg_rev {reg_rev}) expired {after} ms after term {term} began"),
                );
            }
        }
    }
}
