//! Reads the directory of a run: the history, watch transcripts, node logs and the harness's own observations.
//!
//! A run and `jepsen check` analyze these files with the same code, so the files are always sufficient.

use std::io::BufRead as _;
use std::ops::Range;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::files;
use crate::history::{Episode, Error, History};
use crate::judge::{Report, Violation, judge};
use crate::nodelog::{LOG, NodeLog};
use crate::traffic::Traffic;
use crate::transcript::Transcript;

/// The cluster's subdirectory in the directory of a run.
pub const CLUSTER: &str = "cluster";

/// Log messages that indicate a violation, with the rule. A node that detects a diverged catalog quarantines itself and
/// is repaired at its next start, so only its log reveals the violation.
const TELLING: [(&str, &str); 4] = [
    ("R4", "panicked at"),
    ("S7", "a majority of the voters holds another catalog"),
    ("S7", "nodes disagree about the catalog"),
    (UNHARMED, "the database is damaged and was set aside"),
];
/// The error text that a node returns for a request that panicked. The log may miss the panic during a `mute` fault.
const PANICKED: &str = "a bug on this node";
/// The error prefix for a complete response that cannot be parsed. Network faults cannot cause it: a truncated response
/// gives a different error, and the TCP checksum detects any single flipped bit.
pub(crate) const UNREADABLE: &str = "unreadable answer";
/// The rule that applies only to nodes without an injected disk fault.
const UNHARMED: &str = "D3";
/// The faults that can damage a node's stored data.
const OF_DISKS: [&str; 8] = ["bad-sync", "fill", "full", "power", "flip", "zero", "shorten", "delete"];

/// What the harness observed during a run that no other file records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seen {
    /// Intervals in which the machine stalled, in nanoseconds since the start of the run. Absent in older files.
    #[serde(default)]
    pub stalls: Vec<Range<u64>>,
    /// Violations that the harness detected directly.
    pub violations: Vec<Violation>,
    /// Reasons why the run is inconclusive.
    pub gates: Vec<String>,
}

/// Returns the rule that a log line or alarm shows to be violated, if any.
pub(crate) fn broken_by_own_account(said: &str) -> Option<&'static str> {
    TELLING.iter().find(|(_, words)| said.contains(words)).map(|(rule, _)| *rule)
}

/// Returns whether `error` can only be caused by a bug in the responding node.
pub(crate) fn is_bug(error: &str) -> bool {
    error.contains(PANICKED) || error.starts_with(UNREADABLE)
}

/// The file that holds [`Observations`], next to the history.
const SEEN: &str = "seen.json";

/// The recorded files of a run.
#[derive(Debug)]
pub struct Evidence {
    history: History,
    transcripts: Vec<Transcript>,
    /// The retained part of each node's Raft log.
    logs: Vec<NodeLog>,
    /// The proxied requests, if the run made any.
    traffic: Option<Traffic>,
    /// Violations found in the processes' logs and error responses.
    told: Vec<Violation>,
    /// Empty if the run was interrupted.
    seen: Seen,
}

impl Evidence {
    /// Reads the history at `path` and the files next to it: `watch-*.jsonl`, `log-*.jsonl`, the traffic records,
    /// `cluster/*.log` and `seen.json`.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let history = History::read(files::open(path)?)?;
        let dir = path.parent().unwrap_or(Path::new("."));
        let mut transcripts = Vec::new();
        for (id, path) in files::named(dir, "watch-", ".jsonl")? {
            transcripts.push(Transcript::read(&id, files::open(&path)?)?);
        }
        let mut logs = Vec::new();
        for (node, path) in files::named(dir, LOG, ".jsonl")? {
            logs.push(NodeLog::read(&node, files::open(&path)?)?);
        }
        let answers = history.ops().filter_map(|op| Some((op.index, op.error.as_ref()?)));
        let answers = answers.filter(|(_, error)| is_bug(error));
        let mut told: Vec<Violation> =
            answers.map(|(index, error)| Violation::new("R4", format!("line {index}: {error}"))).collect();
        for (process, path) in files::named(&dir.join(CLUSTER), "", ".log")? {
            let harmed = harms(&history, &process).next().is_some();
            for line in files::open(&path)?.split(b'\n') {
                let line = String::from_utf8_lossy(&line?).into_owned();
                let broken = broken_by_own_account(&line);
                if let Some(rule) = broken.filter(|rule| !harmed || *rule != UNHARMED) {
                    told.push(Violation::new(rule, format!("{process}: {line}")));
                }
            }
        }
        let (traffic, seen) = (Traffic::read(dir)?, dir.join(SEEN));
        let seen = match seen.exists() {
            true => files::json(SEEN, 0, &std::fs::read_to_string(seen)?)?,
            false => Seen::default(),
        };
        Ok(Self { history, transcripts, logs, traffic, told, seen })
    }

    /// Stores the harness's observations and writes them to `dir`.
    pub fn note(&mut self, dir: &Path, seen: Seen) -> std::io::Result<()> {
        std::fs::write(dir.join(SEEN), serde_json::to_vec_pretty(&seen)?)?;
        self.seen = seen;
        Ok(())
    }

    /// The client operations and faults.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// The messages that each watcher received.
    pub fn transcripts(&self) -> &[Transcript] {
        &self.transcripts
    }

    /// The proxied requests, if the run made any.
    pub fn traffic(&self) -> Option<&Traffic> {
        self.traffic.as_ref()
    }

    /// Returns whether `node` has an unhealed disk fault, in which case its stored data may be in any state.
    pub fn is_harmed(&self, node: &str) -> bool {
        harms(&self.history, node).any(|harm| harm.healed.is_none())
    }

    /// Runs the checkers, and adds the violations from the processes' logs and the harness's observations.
    pub fn judge(&self) -> Result<Report, Error> {
        let mut report = judge(&self.history, &self.transcripts, &self.logs, self.traffic.as_ref())?;
        report.violations.extend(self.told.iter().chain(&self.seen.violations).cloned());
        report.gates.extend(self.seen.gates.iter().cloned());
        report.stalls.clone_from(&self.seen.stalls);
        Ok(report)
    }
}

/// Returns the disk faults of `node`.
fn harms<'a>(history: &'a History, node: &'a str) -> impl Iterator<Item = Episode<'a>> {
    history.episodes().into_iter().filter(move |episode| {
        let install = episode.install;
        OF_DISKS.contains(&install.f.as_str()) && install.value.nodes.iter().any(|hit| hit == node)
    })
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use serde_json::json;

    use super::*;

    /// Asserts the violations of a run with one fault in which node-1 wrote `log`.
    #[track_caller]
    fn check((fault, hit): (&str, &str), log: &str, expected: Expect) {
        let fault = json!({
            "index": 0, "time": 1, "process": "nemesis", "type": "info", "f": fault, "phase": "installed",
            "value": { "fault": 1, "scope": "one", "nodes": [hit] },
        });
        check_lines(&fault.to_string(), log, expected);
    }

    /// Asserts the violations of a run with these history lines in which node-1 wrote `log`.
    #[track_caller]
    fn check_lines(lines: &str, log: &str, expected: Expect) {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let header = json!({
            "format": "flux-history/1", "seed": 1, "nodes": ["node-1"], "git": "unknown", "argv": [],
            "start": "2026-11-22T10:00:00Z",
        });
        let history = dir.path().join("history.jsonl");
        std::fs::write(&history, format!("{header}\n{lines}\n")).expect("write");
        std::fs::create_dir(dir.path().join(CLUSTER)).expect("makes a directory");
        std::fs::write(dir.path().join(CLUSTER).join("node-1.log"), log).expect("write");
        let report = Evidence::read(&history).expect("the files are readable").judge().expect("the history is well-formed");
        let lines: Vec<String> =
            report.violations.iter().map(|it| format!("{}: {}", it.rule, it.what)).collect();
        expected.assert_eq(&lines.join("\n"));
    }

    #[test]
    fn divergence_and_panic_in_log_are_violations() {
        check(
            ("flip", "node-1"),
            "INFO started\n\
             ERROR this node takes itself out of service why=\"a majority of the voters holds another catalog than this node\"\n\
             ERROR nodes disagree about the catalog: after log index 7\n\
             INFO nodes agree about the catalog again\n\
             thread 'main' panicked at src/main.rs:1:1:\n",
            expect![[r#"
                S7: node-1: ERROR this node takes itself out of service why="a majority of the voters holds another catalog than this node"
                S7: node-1: ERROR nodes disagree about the catalog: after log index 7
                R4: node-1: thread 'main' panicked at src/main.rs:1:1:"#]],
        );
    }

    #[test]
    fn panic_response_is_violation_without_log() {
        check_lines(
            r#"{"index":0,"time":1,"process":0,"type":"invoke","f":"read","key":"web-1","consistency":"linearizable"}
{"index":1,"time":2,"process":0,"type":"fail","f":"read","key":"web-1","error":"500 INTERNAL: a bug on this node"}"#,
            "",
            expect!["R4: line 1: 500 INTERNAL: a bug on this node"],
        );
    }

    #[test]
    fn unparsable_response_is_violation_but_truncated_is_not() {
        check_lines(
            r#"{"index":0,"time":1,"process":0,"type":"invoke","f":"read","key":"web-1","consistency":"linearizable"}
{"index":1,"time":2,"process":0,"type":"fail","f":"read","key":"web-1","error":"unreadable answer: it has no instance"}
{"index":2,"time":3,"process":0,"type":"invoke","f":"read","key":"web-1","consistency":"linearizable"}
{"index":3,"time":4,"process":0,"type":"fail","f":"read","key":"web-1","error":"error reading a body from connection"}"#,
            "",
            expect!["R4: line 1: unreadable answer: it has no instance"],
        );
    }

    #[test]
    fn corruption_is_allowed_only_after_disk_fault() {
        let damaged = "ERROR the database is damaged and was set aside: this node is in quarantine\n";
        check(("flip", "node-1"), damaged, expect![[""]]);
        for fault in [("kill", "node-1"), ("flip", "node-2")] {
            check(
                fault,
                damaged,
                expect![
                    "D3: node-1: ERROR the database is damaged and was set aside: this node is in quarantine"
                ],
            );
        }
    }
}
