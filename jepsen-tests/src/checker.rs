//! The checkers, which turn a history and its watch transcripts into violations.
//!
//! They share no code with the servers and no state with the run. Most checks use revisions and take O(n log n). A
//! bounded linearizability search ([`wgl`]) checks the compare-and-set keys by values and times alone, in case the
//! reasoning about revisions is itself wrong.
//!
//! ```text
//! log                              the order of changes, merged from all transcripts
//! revisions     S1 S2 S3 S4 S8 S9  acknowledged writes, reads and the log agree
//! durability    D1                 no acknowledged write is lost
//! disks         D5                 a node exits after a failed fsync
//! watches       W1..W12 R4         each transcript agrees with the log
//! leases        E1 E2 E3 E6 E8     leases expire on time; locks are exclusive
//! nodes         S1 S5 S8 D1 E4 E5  the Raft logs agree with each other and the history
//! linear        S2                 compare-and-set keys are linearizable
//! site          Served ... P2 P3   what the clients and operators of a site saw
//! keys          V1..V5             registers, their watches and locks, through `key_checker`
//! append        S2                 lists of the append-only service agree
//! availability  C1 C2 C3           a majority serves during faults, and all nodes afterwards
//! coverage                         the run exercised enough to be conclusive
//! ledger        D1                 durability per key for power-loss tests, which have no history
//! ```

use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::history::{Call, CheckedCounts, Error, F, History, Kind, Phase};
use crate::nodelog::NodeLog;
use crate::transcript::Transcript;

pub mod append;
pub mod availability;
pub mod coverage;
pub mod disks;
pub mod durability;
pub(crate) mod keys;
pub mod leases;
pub mod ledger;
pub mod linear;
pub mod log;
pub mod nodes;
pub mod revisions;
pub mod site;
#[cfg(test)]
mod tests;
pub mod watches;

pub use key_checker::wgl;

/// A violated rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Violation {
    /// The rule id, such as `S2`, `D1` or `W3`.
    pub rule: Cow<'static, str>,
    /// A description, with the index of the history line if there is one.
    pub what: String,
    /// For a missed deadline, the interval of the wait in nanoseconds since the start of the run. A machine stall in
    /// this interval may explain the violation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub during: Option<Range<u64>>,
}

impl Violation {
    /// Creates a violation that a stall cannot explain.
    pub fn new(rule: impl Into<Cow<'static, str>>, what: impl Into<String>) -> Self {
        Self { rule: rule.into(), what: what.into(), during: None }
    }
}

/// Returns the middle third of a pause. If no activity at all was recorded there, the whole machine stalled.
fn middle_third(pause: Range<u64>) -> Range<u64> {
    let third = (pause.end - pause.start) / 3;
    pause.start + third..pause.end - third
}

/// Collects violations.
#[derive(Debug, Default)]
pub struct Findings {
    list: Vec<Violation>,
    more: HashMap<&'static str, u64>,
}

/// The number of violations listed per rule. The rest are only counted.
const SHOWN_PER_RULE: usize = 20;
/// A missed deadline is inconclusive if the machine stalled for at least this share of the wait. A stall of half a
/// second triggers an election, which uses part of the 5 s allowed for a write pause. Shorter stalls explain nothing.
const STALL_PERCENT_MIN: u64 = 10;

impl Findings {
    /// Records a violation of `rule`.
    pub fn add(&mut self, rule: &'static str, what: impl Into<String>) {
        self.note(rule, Violation::new(rule, what));
    }

    /// Records that a deadline of `rule` was missed while waiting `during` this interval.
    pub fn late(&mut self, rule: &'static str, during: Range<u64>, what: impl Into<String>) {
        self.note(rule, Violation { during: Some(during), ..Violation::new(rule, what) });
    }

    fn note(&mut self, rule: &'static str, violation: Violation) {
        if self.list.iter().filter(|known| known.rule == rule).count() < SHOWN_PER_RULE {
            self.list.push(violation);
        } else {
            *self.more.entry(rule).or_default() += 1;
        }
    }

    /// The violations in order of detection.
    pub fn list(&self) -> &[Violation] {
        &self.list
    }
}

/// The result of checking a run.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Report {
    /// Calls that were invoked.
    pub operations: u64,
    /// Acknowledged calls.
    pub ok: u64,
    /// Acknowledged calls per second, from the first invocation to the last completion.
    pub ok_per_second: u64,
    /// Calls that definitely had no effect.
    pub failed: u64,
    /// Calls with an unknown outcome.
    pub unknown: u64,
    /// Faults that were installed.
    pub faults: u64,
    /// Watch transcripts.
    pub watchers: u64,
    /// Revisions in the merged log.
    pub revisions: u64,
    /// Acknowledged calls at revisions that no watcher covered. Only order and durability are checked for them.
    pub uncovered: u64,
    /// Counts from the nodes' Raft logs.
    pub resolved: nodes::Resolved,
    /// The counts of a site test.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site: Option<site::Tally>,
    /// How much input each checker had.
    pub judged: CheckedCounts,
    /// Disjoint intervals in which the machine stalled, in nanoseconds since the start of the run.
    pub stalls: Vec<Range<u64>>,
    /// The listed violations.
    pub violations: Vec<Violation>,
    /// Violations beyond those listed.
    pub violations_more: u64,
    /// Missed coverage requirements and harness errors, which make the run inconclusive.
    pub gates: Vec<String>,
}

impl Report {
    /// The report of a run whose history contains only faults. The caller adds the counts of its other records.
    fn of_faults(history: &History, findings: Findings, gates: Vec<String>) -> Self {
        Self {
            operations: 0,
            ok: 0,
            ok_per_second: 0,
            failed: 0,
            unknown: 0,
            faults: history.episodes().len() as u64,
            watchers: 0,
            revisions: 0,
            uncovered: 0,
            resolved: nodes::Resolved::default(),
            site: None,
            judged: CheckedCounts::default(),
            stalls: Vec::new(),
            violations_more: findings.more.values().sum(),
            violations: findings.list,
            gates,
        }
    }

    /// Returns whether there are no violations and coverage is sufficient.
    pub fn passed(&self) -> bool {
        self.violations.is_empty() && self.gates.is_empty()
    }

    /// Returns whether the machine alone may have caused the failure: coverage was too low, or deadlines were missed
    /// during stalls. A run with unlisted violations is never inconclusive.
    pub fn is_inconclusive(&self) -> bool {
        let is_excused = |violation: &Violation| {
            violation.during.as_ref().is_some_and(|during| self.explains_lateness(during))
        };
        !self.passed() && self.violations_more == 0 && self.violations.iter().all(is_excused)
    }

    fn explains_lateness(&self, during: &Range<u64>) -> bool {
        let within =
            |stall: &Range<u64>| stall.end.min(during.end).saturating_sub(stall.start.max(during.start));
        let stalled: u64 = self.stalls.iter().map(within).sum();
        stalled > 0 && stalled * 100 >= (during.end - during.start) * STALL_PERCENT_MIN
    }

    /// The `verdict` field of `results.json`: `passed`, `failed` or `proves nothing` (inconclusive).
    pub fn verdict(&self) -> &'static str {
        match (self.passed(), self.is_inconclusive()) {
            (true, _) => "passed",
            (false, true) => "proves nothing",
            (false, false) => "failed",
        }
    }

    /// The total stall time in milliseconds.
    pub fn stall_ms(&self) -> u64 {
        self.stalls.iter().map(|stall| stall.end - stall.start).sum::<u64>() / 1_000_000
    }

    /// The first violation of one of these `rules`, if there is any.
    pub fn proof(&self, rules: &[String]) -> Option<&Violation> {
        self.violations.iter().find(|violation| rules.iter().any(|rule| *rule == violation.rule))
    }

    /// The number of violations, including unlisted ones.
    pub fn violation_count(&self) -> u64 {
        self.violations.len() as u64 + self.violations_more
    }
}

/// The one-line summary that a run prints last.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = if self.passed() { "passed" } else { "FAILED" };
        if let Some(tally) = &self.site {
            let (violations, missed) = (self.violation_count(), self.gates.len());
            write!(f, "{verdict}: {} faults, {tally}; {violations} violations", self.faults)?;
            return if missed == 0 { Ok(()) } else { write!(f, ", {missed} coverage requirements missed") };
        }
        write!(
            f,
            "{verdict}: {} operations ({} ok at {}/s, {} failed, {} unknown), {} faults, \
             {} revisions seen by {} watchers, {} entries of the nodes' logs, {} violations",
            self.operations,
            self.ok,
            self.ok_per_second,
            self.failed,
            self.unknown,
            self.faults,
            self.revisions,
            self.watchers,
            self.resolved.entries,
            self.violation_count()
        )?;
        match self.gates.len() {
            0 => Ok(()),
            gates => write!(f, ", {gates} coverage requirements missed"),
        }
    }
}

/// Runs all checkers. Fails if the history is malformed.
pub fn analyze(history: &History, transcripts: &[Transcript], logs: &[NodeLog]) -> Result<Report, Error> {
    let calls = history.calls()?;
    let mut log = log::Log::merge(transcripts);
    log.learn_from(&calls);
    let mut findings = Findings::default();

    log.check(&mut findings);
    let mut judged = watches::check(transcripts, &log, &mut findings);
    watches::in_time(history, &calls, transcripts, &log, &mut findings);
    disks::check(history, &mut findings);
    let writes = Writes::index(&calls, &mut findings);
    let uncovered = revisions::check(&calls, &writes, &log, &mut findings);
    durability::check(&calls, &writes, &log, &mut findings);
    let changes = nodes::changes_of_leader(logs, &writes);
    (judged.expiries, judged.handovers) =
        leases::check(history, &calls, &writes, &log, changes.as_deref(), &mut findings);
    judged.lists = append::check(&calls, &mut findings);
    judged.keys = linear::check(&calls, &log, logs, linear::STEPS_MAX, &mut findings);
    let resolved = nodes::check(logs, history, &calls, &writes, &log, &mut findings);
    judged.entries = resolved.entries;
    availability::check(history, &calls, &mut findings);
    let gates = coverage::missed(history, &calls, uncovered, &judged);

    let count = |kind| calls.iter().filter(|call| call.kind() == kind).count() as u64;
    let begun = calls.first().map_or(0, Call::invoked);
    let took = calls.iter().filter_map(Call::returned).max().unwrap_or(0).saturating_sub(begun);
    let installed = history.nemeses().filter(|nemesis| nemesis.phase == Phase::Installed).count() as u64;
    Ok(Report {
        operations: calls.len() as u64,
        ok: count(Kind::Ok),
        ok_per_second: count(Kind::Ok) * 1_000_000_000 / took.max(1),
        failed: count(Kind::Fail),
        unknown: count(Kind::Info),
        faults: installed,
        watchers: transcripts.len() as u64,
        revisions: log.revisions.len() as u64,
        uncovered,
        site: None,
        resolved,
        judged,
        stalls: Vec::new(),
        gates,
        violations_more: findings.more.values().sum(),
        violations: findings.list,
    })
}

/// Maps each value to the call that wrote it. Values are unique within a run.
#[derive(Debug)]
pub struct Writes<'a> {
    by_value: HashMap<u64, &'a Call>,
}

impl<'a> Writes<'a> {
    /// Indexes the writes of `calls`. A value written twice is a harness error (rule H).
    pub fn index(calls: &'a [Call], findings: &mut Findings) -> Self {
        let mut by_value = HashMap::new();
        for call in calls.iter().filter(|call| matches!(call.f(), F::Register | F::Cas)) {
            let Some(value) = call.invoke.value.written() else {
                findings.add("H", format!("line {} writes nothing", call.invoke.index));
                continue;
            };
            if by_value.insert(value, call).is_some() {
                findings.add("H", format!("line {} writes {value} a second time", call.invoke.index));
            }
        }
        Self { by_value }
    }

    /// Explains why observing `value` under `key` at time `seen` is invalid: it was never written there, its write
    /// failed, or its write started later. Returns `None` if it is valid.
    pub fn objection(&self, key: &str, value: Option<u64>, seen: u64) -> Option<String> {
        let Some(value) = value else { return Some(format!("{key} without a value")) };
        let Some(call) = self.by_value.get(&value) else {
            return Some(format!("{key}={value}, which no client wrote"));
        };
        let index = call.invoke.index;
        if call.key() != Some(key) {
            return Some(format!("{key}={value}, which line {index} wrote under another id"));
        }
        if call.kind() == Kind::Fail {
            return Some(format!("{key}={value}, though the write of line {index} was refused"));
        }
        if call.invoked() > seen {
            return Some(format!("{key}={value} before line {index} wrote it"));
        }
        None
    }

    /// The write of `value`.
    pub fn of(&self, value: Option<u64>) -> Option<&'a Call> {
        self.by_value.get(&value?).copied()
    }
}
