//! Checks availability: a healthy majority serves clients, and all nodes serve after the last fault.
//!
//! - C1: while at most a minority of the nodes is faulty, most calls succeed, and clients that follow the leader can
//!   keep writing.
//! - C2: during a long fault that leaves a healthy majority, clients that can fail over write again within 5 s and are
//!   served from then on. All nodes serve within 10 s after the last fault.
//! - C3: after the last fault, writes and reads eventually succeed on every node and through flux.
//!
//! The limits are several times what an idle machine needs, so that a busy machine causes no violations.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::{Findings, middle_third};
use crate::history::{Call, F, History, Kind, Nemesis, Phase};

/// The time allowed for electing a leader after a fault. An election takes about a second.
pub(super) const FAILOVER: u64 = 2_000_000_000;
/// The minimum sample for a success rate. Calls to a dead node fail fast, and a few slow elections in a row are not an
/// outage.
pub const TRIED_MIN: u64 = 500;
/// The longest pause between writes, per lost leader. It normally takes 1 to 2 s for the election and the clients'
/// timeouts.
const PAUSE_MAX: u64 = 5_000_000_000;
/// Fewer attempts than this in the middle third of a pause mean that the machine, and so the clients, stalled.
const ATTEMPTS_MIN: usize = 3;
/// Faults that cost the remaining nodes at most an election. Other faults, such as a throttled leader, may slow the
/// whole cluster.
const MINORITY_FAULTS: [&str; 27] = [
    "kill", "term", "pause", "squeeze", "cut", "cut-in", "cut-out", "bridge", "ring", "swizzle", "unplug",
    "clients", "requests", "answers", "bad-sync", HANG_SYNC, "power", "flip", "zero", "shorten", "delete",
    "wipe", "remove", "grow", "transfer", "snapshot", "roll",
];
/// A leader whose fsync hangs may still send heartbeats, but the other nodes need not wait for it.
const HANG_SYNC: &str = "hang-sync";
/// Faults that target many nodes but disable at most one at a time. Each node in a ring reaches a majority, and a node
/// serves while it takes a snapshot.
const ONE_AT_A_TIME: [&str; 3] = ["ring", "roll", "snapshot"];
/// The minimum duration of a long fault, which the cluster cannot simply wait out.
const LONG_FAULT_MIN: u64 = 8_000_000_000;
/// A fault is recorded before it is injected, and is in effect after this delay.
const INJECTION_DELAY: u64 = 1_000_000_000;
/// The minimum success rate of calls that any node may serve. Cas calls are excluded because they can fail on a
/// conflict.
const SERVED_PERCENT_MIN: usize = 50;
/// Final calls start when all nodes are ready, and no earlier than 10.5 s after the last fault.
const ASKED_WITHIN: u64 = 12_000_000_000;

/// Checks C1, C2 and C3.
pub fn check(history: &History, calls: &[Call], findings: &mut Findings) {
    most_succeed(history, calls, findings);
    writes_go_on(history, calls, findings);
    soon_served(history, calls, findings);
    all_serve(history, calls, findings);
}

/// A time interval with a constant set of active faults.
struct Interval<'a> {
    from: u64,
    until: u64,
    faults: Vec<&'a Nemesis>,
}

impl Interval<'_> {
    /// The active faults that may affect the registry.
    fn effective_faults(&self) -> impl Iterator<Item = &Nemesis> {
        self.faults.iter().copied().filter(|fault| !fault.must_be_harmless())
    }

    /// An upper bound on the number of faulty nodes.
    fn hit(&self) -> usize {
        let (in_turn, at_once): (Vec<_>, Vec<_>) =
            self.effective_faults().partition(|fault| goes_in_turn(fault));
        let nodes: BTreeSet<&String> = at_once.into_iter().flat_map(|fault| &fault.value.nodes).collect();
        nodes.len() + in_turn.len()
    }

    /// Returns whether only a minority is faulty, in ways that cost the other nodes at most an election.
    fn leaves_healthy_majority(&self, minority: usize) -> bool {
        self.hit() <= minority
            && self.effective_faults().all(|fault| MINORITY_FAULTS.contains(&fault.f.as_str()))
    }

    /// Returns whether the interval is a long fault.
    fn lasts(&self) -> bool {
        !self.faults.is_empty() && self.until < u64::MAX && self.until - self.from >= LONG_FAULT_MIN
    }

    /// Returns whether `call` is bound to a faulty node.
    fn is_bound_to_faulty_node(&self, call: &Call) -> bool {
        let Some(node) = &call.invoke.node else { return false };
        self.effective_faults().any(|fault| !goes_in_turn(fault) && fault.value.nodes.contains(node))
    }
}

fn goes_in_turn(fault: &Nemesis) -> bool {
    ONE_AT_A_TIME.contains(&fault.f.as_str())
}

/// Splits the run into consecutive intervals.
fn intervals(history: &History) -> Vec<Interval<'_>> {
    let mut intervals = Vec::new();
    let (mut from, mut faults): (u64, Vec<&Nemesis>) = (0, Vec::new());
    for change in history.nemeses().filter(|it| it.phase != Phase::Skipped) {
        intervals.push(Interval { from, until: change.time, faults: faults.clone() });
        from = change.time;
        match change.phase {
            Phase::Installed => faults.push(change),
            _ => faults.retain(|fault| fault.value.fault != change.value.fault),
        }
    }
    intervals.push(Interval { from, until: u64::MAX, faults });
    intervals
}

/// The number of faulty nodes that the cluster tolerates.
fn minority(history: &History) -> usize {
    history.header.nodes.len().saturating_sub(1) / 2
}

/// Checks the success rate of C1, if the sample is large enough.
fn most_succeed(history: &History, calls: &[Call], findings: &mut Findings) {
    let wanted = history.header.gates.ok_percent_min;
    let (ok, tried) = asked_of_majority(history, calls);
    if tried >= TRIED_MIN && ok * 100 < wanted * tried {
        let times = || history.nemeses().map(|nemesis| nemesis.time);
        let faults = times().min().unwrap_or(0)..times().max().unwrap_or(0);
        let what = format!("{ok} of {tried} calls succeeded while a majority was up, under {wanted} %");
        findings.late("C1", faults, what);
    }
}

/// Returns the successful and total counts of calls that began while a minority was faulty, after the failover time,
/// and that could reach a healthy node.
pub(super) fn asked_of_majority(history: &History, calls: &[Call]) -> (u64, u64) {
    let (mut harmed, minority) = (intervals(history), minority(history));
    harmed.retain(|interval| !interval.faults.is_empty() && interval.hit() <= minority);
    let within = |call: &&Call| {
        let during =
            |interval: &Interval<'_>| (interval.from + FAILOVER..interval.until).contains(&call.invoked());
        harmed.iter().any(|interval| during(interval) && !interval.is_bound_to_faulty_node(call))
    };
    let tried: Vec<&Call> = calls.iter().filter(within).collect();
    (tried.iter().filter(|call| call.kind() == Kind::Ok).count() as u64, tried.len() as u64)
}

/// Checks the write pauses of C1, for clients that can fail over.
fn writes_go_on(history: &History, calls: &[Call], findings: &mut Findings) {
    let can_fail_over = |call: &&Call| call.f().writes() && call.invoke.node.is_none() && !call.invoke.last;
    let writes: Vec<&Call> = calls.iter().filter(can_fail_over).collect();
    let ends = writes.iter().map(|call| call.returned().unwrap_or(call.invoked())).max().unwrap_or(0);
    let mut acknowledged: Vec<u64> = writes.iter().filter_map(|call| Some(call.ok()?.time)).collect();
    acknowledged.sort_unstable();
    for Range { start, end } in served(history) {
        let end = end.min(ends);
        let during = acknowledged.iter().copied().filter(|at| (start..end).contains(at));
        let marks: Vec<u64> = [start].into_iter().chain(during).chain([end]).collect();
        let pauses = marks.windows(2).map(|two| two[0]..two[1]);
        for pause in pauses.filter(|pause| pause.end > pause.start + PAUSE_MAX) {
            let middle = middle_third(pause.clone());
            let tried = writes.iter().filter(|call| middle.contains(&call.invoked())).count();
            let too_long = pause.end > pause.start + PAUSE_MAX * leaders_lost(history, &pause);
            if too_long && tried >= ATTEMPTS_MIN {
                let (began, took) = (pause.start / 1_000_000, (pause.end - pause.start) / 1_000_000);
                findings.late("C1", pause, format!("no write succeeded from {began} ms for {took} ms"));
            }
        }
    }
}

/// Returns the intervals with a majority that suffered at most leader changes. After an outage, an interval starts only
/// once the nodes have had time to recover.
fn served(history: &History) -> Vec<Range<u64>> {
    let (minority, intervals) = (minority(history), intervals(history));
    let serves = |interval: &Interval<'_>| interval.leaves_healthy_majority(minority);
    let alike = intervals.chunk_by(|one, next| serves(one) == serves(next));
    let served = alike.filter(|intervals| serves(&intervals[0]));
    let bounds = served.map(|intervals| (intervals[0].from, intervals[intervals.len() - 1].until));
    bounds.map(|(from, until)| if from == 0 { from..until } else { from + PAUSE_MAX..until }).collect()
}

/// Counts the faults that may have hit the leader during `then`. A fault is recorded before it is injected, so writes
/// may succeed in between.
fn leaders_lost(history: &History, then: &Range<u64>) -> u64 {
    let then = then.start.saturating_sub(FAILOVER)..then.end;
    let begun = history.nemeses().filter(|it| it.phase == Phase::Installed && then.contains(&it.time));
    let targets = begun.filter(|it| !it.must_be_harmless()).map(|it| &it.value);
    targets.filter(|it| it.leader.as_ref().is_none_or(|leader| it.nodes.contains(leader))).count() as u64
}

/// Checks C2 during long faults, for clients that can fail over.
fn soon_served(history: &History, calls: &[Call], findings: &mut Findings) {
    let can_fail_over = |call: &&Call| call.invoke.node.is_none() && !call.invoke.last;
    let calls: Vec<&Call> = calls.iter().filter(can_fail_over).collect();
    let minority = minority(history);
    for interval in intervals(history).iter().filter(|it| it.lasts() && it.leaves_healthy_majority(minority))
    {
        let (began, soon) = (interval.from / 1_000_000, interval.from + PAUSE_MAX);
        let begun = |from: u64, until: u64| {
            calls.iter().copied().filter(move |call| (from..until).contains(&call.invoked()))
        };
        let wrote = |call: &Call| call.f().writes() && call.ok().is_some_and(|ok| ok.time <= soon);
        if !begun(interval.from + INJECTION_DELAY, soon).any(wrote) {
            let what = format!("no write succeeded from {began} ms for 5 s");
            findings.late("C2", interval.from..soon, what);
        }
        let later: Vec<&Call> = begun(soon, interval.until).filter(|call| call.f() != F::Cas).collect();
        let (ok, tried) = (later.iter().filter(|call| call.kind() == Kind::Ok).count(), later.len());
        if ok * 100 < SERVED_PERCENT_MIN * tried {
            let what = format!("{ok} of {tried} calls succeeded more than 5 s into the fault at {began} ms");
            findings.late("C2", soon..interval.until, format!("{what}, although a majority was healthy"));
        }
    }
}

/// Checks the final calls, which are retried on failure. For C3, each client's last attempt must succeed. For C2, the
/// calls must start on time and the first attempt must succeed.
fn all_serve(history: &History, calls: &[Call], findings: &mut Findings) {
    let healed = history.episodes().iter().filter_map(|episode| episode.healed).max();
    let mut asked: BTreeMap<(Option<&str>, F), (&Call, &Call)> = BTreeMap::new();
    for call in calls.iter().filter(|call| call.invoke.last) {
        asked.entry((call.invoke.client.as_deref(), call.f())).or_insert((call, call)).1 = call;
    }
    let begun = asked.values().map(|(first, _)| first.invoked()).min();
    if let Some((healed, begun)) = healed.zip(begun)
        && begun > healed + ASKED_WITHIN
    {
        let late = (begun - healed) / 1_000_000;
        findings.late(
            "C2",
            healed..begun,
            format!("all nodes were ready only {late} ms after the last fault"),
        );
    }
    let not_ok = |call: &Call| {
        let why = call.outcome.as_ref().and_then(|op| op.error.as_deref()).unwrap_or("no outcome");
        format!("the final call at line {} failed: {why}", call.invoke.index)
    };
    for (first, last) in asked.values() {
        if last.kind() != Kind::Ok {
            findings.add("C3", not_ok(last));
        } else if first.kind() != Kind::Ok {
            // A stall that triggers an election precedes the failed call.
            let during = first.invoked().saturating_sub(FAILOVER)..last.invoked();
            findings.late("C2", during, not_ok(first));
        }
    }
}
