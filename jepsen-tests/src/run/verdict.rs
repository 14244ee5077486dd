//! Combines the checkers' results with the harness's observations, and writes the results of a run.

use std::ops::Range;
use std::path::Path;

use serde::Serialize;

use super::PAGE;
use super::recorder::HISTORY;
use crate::artifacts::{Artifacts, Observations};
use crate::checker::{Report, Violation};
use crate::report;

#[cfg(test)]
mod tests;

/// A violation that the harness detected directly.
#[derive(Debug, thiserror::Error)]
#[error("{what}")]
pub(super) struct RuleViolation {
    rule: &'static str,
    what: String,
    /// As [`Violation::during`].
    during: Option<Range<u64>>,
}

impl RuleViolation {
    pub(super) fn new(rule: &'static str, what: impl Into<String>) -> Self {
        Self { rule, what: what.into(), during: None }
    }

    /// Creates a violation for a deadline that was missed while waiting `during` this interval.
    pub(super) fn late(rule: &'static str, during: Range<u64>, what: impl Into<String>) -> Self {
        Self { during: Some(during), ..Self::new(rule, what) }
    }
}

/// The data of a cleanly stopped node is corrupt or unreadable.
#[derive(Debug, thiserror::Error)]
#[error("{node} has corrupt or unreadable data: {what}")]
pub(super) struct CorruptStore {
    pub(super) node: String,
    pub(super) what: String,
}

/// The content of `results.json`.
#[derive(Serialize)]
struct Results<'a> {
    verdict: &'static str,
    #[serde(flatten)]
    report: &'a Report,
}

/// Checks the files in `dir`, and writes `results.json` and the HTML report. Each error in `outcomes` fails the run.
/// `stalls` are the intervals in which the machine stalled.
pub(super) fn verdict(
    dir: &Path,
    stalls: Vec<Range<u64>>,
    outcomes: Vec<anyhow::Result<()>>,
) -> anyhow::Result<Report> {
    let mut artifacts = Artifacts::read(&dir.join(HISTORY))?;
    let mut seen = Observations { stalls, ..Observations::default() };
    for error in outcomes.into_iter().filter_map(Result::err) {
        let what = format!("{error:#}");
        match violated_rule(&error, &artifacts) {
            Some(rule) => {
                let during = error.downcast_ref::<RuleViolation>().and_then(|broken| broken.during.clone());
                seen.violations.push(Violation { during, ..Violation::new(rule, what) });
            }
            None => seen.gates.push(what),
        }
    }
    artifacts.note(dir, seen)?;
    let report = artifacts.analyze()?;
    let results = Results { verdict: report.verdict(), report: &report };
    std::fs::write(dir.join("results.json"), serde_json::to_vec_pretty(&results)?)?;
    std::fs::write(dir.join(PAGE), report::page(&artifacts, &report))?;
    Ok(report)
}

/// Returns the rule that `error` violates, or `None` for a harness error, such as a fault that could not be installed.
fn violated_rule(error: &anyhow::Error, artifacts: &Artifacts) -> Option<&'static str> {
    use cluster::Error::{Died, NotReady, NotRunning, Stubborn, Unkillable};
    if let Some(broken) = error.downcast_ref::<RuleViolation>() {
        return Some(broken.rule);
    }
    if let Some(CorruptStore { node, .. }) = error.downcast_ref::<CorruptStore>() {
        return (!artifacts.has_unhealed_disk_fault(node)).then_some("D3");
    }
    match error.downcast_ref::<cluster::Error>()? {
        // A node exited unexpectedly or is not serving.
        Died { .. } | NotReady { .. } | NotRunning { .. } => Some("C3"),
        // A process did not exit when signalled.
        Stubborn { .. } | Unkillable { .. } => Some("C3"),
        _ => None,
    }
}
