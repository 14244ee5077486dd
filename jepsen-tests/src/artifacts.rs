//! Reads the directory of a run: the history, watch transcripts, node logs and the harness's own observations.
//!
//! A run and `jepsen check` analyze these files with the same code, so the files are always sufficient.

use std::io::BufRead as _;
use std::ops::Range;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::checker::{Report, Violation, analyze, keys, site};
use crate::files;
use crate::history::{Episode, Error, History};
use crate::nodelog::{LOG, NodeLog};
use crate::site_log::{self, SiteLog};
use crate::transcript::Transcript;

/// The cluster's subdirectory in the directory of a run.
pub const CLUSTER: &str = "cluster";

/// The file with the records of the key workload, next to the history.
pub(crate) const KEYS: &str = "keys.jsonl";

/// Log messages that indicate a violation, with the rule. A node that detects a diverged catalog quarantines itself and
/// is repaired at its next start, so only its log reveals the violation.
const VIOLATION_MESSAGES: [(&str, &str); 4] = [
    ("R4", "panicked at"),
    ("S7", "a majority of the voters holds another catalog"),
    ("S7", "nodes disagree about the catalog"),
    (NO_CORRUPTION, "the database is damaged and was set aside"),
];
/// The error text that a node returns for a request that panicked. The log may miss the panic during a `mute` fault.
const PANICKED: &str = "a bug on this node";
/// The error prefix for a complete response that cannot be parsed. Network faults cannot cause it: a truncated response
/// gives a different error, and the TCP checksum detects any single flipped bit.
pub(crate) const UNREADABLE: &str = "unreadable answer";
/// The rule that applies only to nodes without an injected disk fault.
const NO_CORRUPTION: &str = "D3";
/// The faults that can damage a node's stored data.
const DISK_FAULTS: [&str; 8] = ["bad-sync", "fill", "full", "power", "flip", "zero", "shorten", "delete"];

/// The harness's own observations, which no other file records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observations {
    /// Intervals in which the machine stalled, in nanoseconds since the start of the run. Absent in older files.
    #[serde(default)]
    pub stalls: Vec<Range<u64>>,
    /// Violations that the harness detected directly.
    pub violations: Vec<Violation>,
    /// Reasons why the run is inconclusive.
    pub gates: Vec<String>,
}

/// Returns the rule that a log line or alarm shows to be violated, if any.
pub(crate) fn violated_rule_in(message: &str) -> Option<&'static str> {
    if is_sled_panic(message) {
        return Some(NO_CORRUPTION);
    }
    VIOLATION_MESSAGES.iter().find(|(_, words)| message.contains(words)).map(|(rule, _)| *rule)
}

/// Returns whether `message` reports a panic in sled. sled panics on some damaged files, and the node treats that as
/// damage.
fn is_sled_panic(message: &str) -> bool {
    let location = message.split_once("panicked at ").and_then(|(_, rest)| rest.split_once(": "));
    location.is_some_and(|(location, _)| location.contains("/sled-"))
}

/// The start of the message for a denied call. The clients of a run always have the grants that they need.
pub(crate) const DENIED: &str = "a valid token was refused";

/// Returns whether `error` can only be caused by a bug in the responding node.
pub(crate) fn is_bug(error: &str) -> bool {
    error.contains(PANICKED) || error.starts_with(UNREADABLE) || error.starts_with(DENIED)
}

/// The file that holds [`Observations`], next to the history.
const SEEN: &str = "seen.json";

/// The recorded files of a run.
#[derive(Debug)]
pub struct Artifacts {
    history: History,
    transcripts: Vec<Transcript>,
    /// The retained part of each node's Raft log.
    logs: Vec<NodeLog>,
    /// The records of a site test, if the run was one.
    site: Option<SiteLog>,
    /// The records of the key workload, if the run had it.
    keys: Option<Vec<key_checker::Event>>,
    /// Violations found in the processes' logs and error responses.
    reported: Vec<Violation>,
    /// Empty if the run was interrupted.
    seen: Observations,
}

impl Artifacts {
    /// Reads the history at `path` and the files next to it: `watch-*.jsonl`, `log-*.jsonl`, `site.json`,
    /// `keys.jsonl`, `cluster/*.log` and `seen.json`.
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
        let mut reported: Vec<Violation> =
            answers.map(|(index, error)| Violation::new("R4", format!("line {index}: {error}"))).collect();
        for (process, path) in files::named(&dir.join(CLUSTER), "", ".log")? {
            let has_disk_fault = disk_faults(&history, &process).next().is_some();
            for line in files::open(&path)?.split(b'\n') {
                let line = String::from_utf8_lossy(&line?).into_owned();
                let broken = violated_rule_in(&line);
                if let Some(rule) = broken.filter(|rule| !has_disk_fault || *rule != NO_CORRUPTION) {
                    reported.push(Violation::new(rule, format!("{process}: {line}")));
                }
            }
        }
        let seen = dir.join(SEEN);
        let seen = match seen.exists() {
            true => files::json(SEEN, 0, &std::fs::read_to_string(seen)?)?,
            false => Observations::default(),
        };
        let keys = dir.join(KEYS);
        let keys = if keys.exists() { Some(files::json_lines(KEYS, files::open(&keys)?)?) } else { None };
        Ok(Self { history, transcripts, logs, site: site_log::read(dir)?, keys, reported, seen })
    }

    /// Stores the harness's observations and writes them to `dir`.
    pub fn note(&mut self, dir: &Path, seen: Observations) -> std::io::Result<()> {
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

    /// The records of a site test, if the run was one.
    pub(crate) fn site(&self) -> Option<&SiteLog> {
        self.site.as_ref()
    }

    /// Returns whether `node` has an unhealed disk fault, in which case its stored data may be in any state.
    pub fn has_unhealed_disk_fault(&self, node: &str) -> bool {
        disk_faults(&self.history, node).any(|fault| fault.healed.is_none())
    }

    /// Runs the checkers, and adds the violations from the processes' logs and the harness's observations.
    pub fn analyze(&self) -> Result<Report, Error> {
        let mut report = match (&self.site, &self.keys) {
            (Some(log), _) => site::analyze(&self.history, log),
            (_, Some(events)) => keys::analyze(&self.history, events),
            _ => analyze(&self.history, &self.transcripts, &self.logs)?,
        };
        report.violations.extend(self.reported.iter().chain(&self.seen.violations).cloned());
        report.gates.extend(self.seen.gates.iter().cloned());
        report.stalls.clone_from(&self.seen.stalls);
        Ok(report)
    }
}

/// Returns the disk faults of `node`.
fn disk_faults<'a>(history: &'a History, node: &'a str) -> impl Iterator<Item = Episode<'a>> {
    history.episodes().into_iter().filter(move |episode| {
        let install = episode.install;
        DISK_FAULTS.contains(&install.f.as_str()) && install.value.nodes.iter().any(|hit| hit == node)
    })
}

#[cfg(test)]
mod tests;
