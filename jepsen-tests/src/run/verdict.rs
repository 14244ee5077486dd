//! Combines the checkers' results with the harness's observations, and writes the results of a run.

use std::ops::Range;
use std::path::Path;

use serde::Serialize;

use super::PAGE;
use super::recorder::HISTORY;
use crate::evidence::{Evidence, Seen};
use crate::judge::{Report, Violation};
use crate::report;

#[cfg(test)]
mod tests;

/// A violation that the harness detected directly.
#[derive(Debug, thiserror::Error)]
#[error("{what}")]
pub(super) struct Broken {
    rule: &'static str,
    what: String,
    /// As [`Violation::during`].
    during: Option<Range<u64>>,
}

impl Broken {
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
pub(super) struct Unsound {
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
    let mut evidence = Evidence::read(&dir.join(HISTORY))?;
    let mut seen = Seen { stalls, ..Seen::default() };
    for error in outcomes.into_iter().filter_map(Result::err) {
        let what = format!("{error:#}");
        match broken_by(&error, &evidence) {
            Some(rule) => {
                let during = error.downcast_ref::<Broken>().and_then(|broken| broken.during.clone());
                seen.violations.push(Violation { during, ..Violation::new(rule, what) });
            }
            None => seen.gates.push(what),
        }
    }
    evidence.note(dir, seen)?;
    let report = evidence.judge()?;
    let results = Results { verdict: report.verdict(), report: &report };
    std::fs::write(dir.join("results.json"), serde_json::to_vec_pretty(&results)?)?;
    std::fs::write(dir.join(PAGE), report::page(&evidence, &report))?;
    Ok(report)
}

/// Returns the rule that `error` violates, or `None` for a harness error, such as a fault that could not be installed.
fn broken_by(error: &anyhow::Error, evidence: &Evidence) -> Option<&'static str> {
    use cluster::Error::{Died, NotReady, NotRunning, Stubborn, Unkillable};
    if let Some(broken) = error.downcast_ref::<Broken>() {
        return Some(broken.rule);
    }
    if let Some(Unsound { node, .. }) = error.downcast_ref::<Unsound>() {
        return (!evidence.is_harmed(node)).then_some("D3");
    }
    match error.downcast_ref::<cluster::Error>()? {
        // A node exited unexpectedly or is not serving.
        Died { .. } | NotReady { .. } | NotRunning { .. } => Some("C3"),
        // A process did not exit when signalled.
        Stubborn { .. } | Unkillable { .. } => Some("C3"),
        _ => None,
    }
}
