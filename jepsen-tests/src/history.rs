//! The history of a run: one JSON object per line, in recording order.
//!
//! This module defines the `flux-history/1` format, reads and writes it, and pairs invocations with completions. `time`
//! is nanoseconds since the start of the run on one shared monotonic clock, so it reflects real-time order. A process
//! has at most one open call, and its id is retired after an unknown outcome.

use std::collections::HashMap;
use std::io::{BufRead, Write};

use serde::{Deserialize, Serialize};

mod call;
mod coverage;
pub mod edn;
#[cfg(test)]
mod tests;

pub use call::Call;
pub use coverage::{CheckedCounts, Coverage};

/// The format this crate writes, and the only one it reads.
pub const FORMAT: &str = "flux-history/1";

/// The name, in links, of the host that runs all clients and watchers.
pub const CLIENTS: &str = "clients";

/// The append-only service: its instances are registered and never removed.
pub const APPEND: &str = "append";

/// The service whose instances are compare-and-set registers.
pub const CAS: &str = "cas";

/// The service whose instances are locks.
pub const LOCK: &str = "lock";

/// The metadata key that carries a record's integer.
pub const VALUE: &str = "value";

/// The first line: the run's parameters and coverage requirements.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Header {
    /// Always [`FORMAT`].
    pub format: String,
    /// The seed of all random choices.
    pub seed: u64,
    /// Names of the nodes.
    pub nodes: Vec<String>,
    /// The commit that was tested, or `unknown`.
    pub git: String,
    /// The command line of the run.
    pub argv: Vec<String>,
    /// The start time in RFC 3339 format. Informational only.
    pub start: String,
    /// The coverage requirements.
    #[serde(default)]
    pub gates: Coverage,
}

/// A line after the header.
#[derive(Clone, Debug, PartialEq)]
pub enum Line {
    /// A client's invocation or completion.
    Op(Op),
    /// A fault event.
    Nemesis(Nemesis),
}

/// An invocation or completion by a client.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Op {
    /// Position in the history.
    pub index: u64,
    /// Nanoseconds since the start of the run.
    pub time: u64,
    /// The logical process. It has at most one open call and is retired after `info`.
    pub process: u64,
    /// Invocation or outcome.
    #[serde(rename = "type")]
    pub kind: Kind,
    /// The operation type.
    pub f: F,
    /// The instance id. For a list, the service, or `None` for all services.
    #[serde(default)]
    pub key: Option<String>,
    /// The value written or read.
    #[serde(default)]
    pub value: Value,
    /// For a cas, the expected `mod_rev`. 0 means not registered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected: Option<u64>,
    /// For a registration, the lease TTL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// For a read or list, the consistency level.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consistency: Option<Consistency>,
    /// For an acknowledged write that took effect, the revision it created. For a read, the revision it observed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// The incarnation that the call names, or that was read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reg_rev: Option<u64>,
    /// For a read, the revision that last changed the record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mod_rev: Option<u64>,
    /// The node that the client is bound to; absent if the client follows the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The client's name, which stays the same when its process id changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// Number of the call within its client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seq: Option<u64>,
    /// The reason for a failed or unknown outcome.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Whether this is a final call, made after the last heal. Final calls must succeed.
    #[serde(default, rename = "final", skip_serializing_if = "std::ops::Not::not")]
    pub last: bool,
}

impl Op {
    /// Returns whether this is a linearizable list of the append-only service.
    pub fn lists_appended(&self) -> bool {
        let of_service = self.f == F::List && self.key.as_deref() == Some(APPEND);
        of_service && self.consistency != Some(Consistency::Stale)
    }
}

/// A fault was installed, healed or could not be installed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Nemesis {
    /// Position in the history.
    pub index: u64,
    /// Nanoseconds since the start of the run: the start of an install, or the end of a heal.
    pub time: u64,
    /// Always `nemesis`.
    pub process: NemesisProcess,
    /// Always `info`.
    #[serde(rename = "type")]
    pub kind: Kind,
    /// The action, such as `kill`, `cut` or `delay`.
    pub f: String,
    /// The affected nodes and links.
    pub value: Target,
    /// Whether the fault was installed, healed or skipped.
    pub phase: Phase,
}

impl Nemesis {
    /// The action and scope as used in coverage requirements, such as `kill-leader`.
    pub fn name(&self) -> String {
        format!("{}-{}", self.f, self.value.scope)
    }

    /// Returns whether the registry must be unaffected by this fault. Nodes must not depend on wall clocks or block on
    /// log output, and TCP hides duplicated and briefly reordered packets.
    pub fn must_be_harmless(&self) -> bool {
        matches!(self.f.as_str(), "jump" | "swing" | "mute" | "duplicate" | "reorder")
    }
}

/// The process id of every [`Nemesis`] line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NemesisProcess {
    /// Serialized as `nemesis`.
    Nemesis,
}

/// The targets and parameters of a fault.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Target {
    /// Pairs an install with its heal.
    pub fault: u64,
    /// How the nodes were chosen: `leader`, `follower`, `one`, `minority`, `half`, `majority`, `all`.
    pub scope: String,
    /// The affected nodes.
    pub nodes: Vec<String>,
    /// The leader when the fault was installed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// The affected link directions, such as `node-1>clients`. Empty for faults outside the network.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<String>,
    /// A description of the effect, such as `cut` or `delay 40ms, loss 5 %`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule: Option<String>,
    /// The speed of the nodes' monotonic clocks in percent, if not 100.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_percent: Option<u32>,
    /// Nodes that kept running after a failed fsync, which violates D5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub went_on: Vec<String>,
    /// Why it was not installed or healed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl Target {
    /// Returns whether the fault affects a link to or from the clients.
    pub fn concerns_clients(&self) -> bool {
        self.links.iter().any(|link| link.split('>').any(|host| host == CLIENTS))
    }
}

/// The stage of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// The fault takes effect.
    Installed,
    /// The fault has ended.
    Healed,
    /// The fault could not be installed.
    Skipped,
}

/// Invocation or outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// The call begins.
    Invoke,
    /// The call succeeded.
    Ok,
    /// The call definitely had no effect.
    Fail,
    /// The outcome is unknown.
    Info,
}

/// The operation type, Jepsen's `:f`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum F {
    /// Writes an instance unconditionally.
    Register,
    /// Puts an instance if the record is at an expected revision.
    Cas,
    /// Removes an instance.
    Deregister,
    /// Renews a lease.
    Renew,
    /// Reads one instance.
    Read,
    /// Reads one service or the whole catalog.
    List,
}

impl F {
    /// Returns whether the operation can create a revision.
    pub fn writes(self) -> bool {
        matches!(self, Self::Register | Self::Cas | Self::Deregister)
    }
}

/// The consistency level of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Consistency {
    /// Sees everything acknowledged before the call.
    Linearizable,
    /// Served from the node's local state.
    Stale,
}

/// The value written or read.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Value {
    /// No value, or not known yet.
    #[default]
    None,
    /// For a renew, whether the lease was renewed. For a deregister, whether an instance was removed.
    Bool(bool),
    /// The integer in the instance's metadata, unique for each write of a run.
    Int(u64),
    /// For a cas, the expected value and the new value.
    Swap(Option<u64>, u64),
    /// For a list, the instances.
    List(Vec<Entry>),
}

impl Value {
    /// The integer that a register or cas writes.
    pub fn written(&self) -> Option<u64> {
        match self {
            Self::Int(value) | Self::Swap(_, value) => Some(*value),
            _ => None,
        }
    }

    /// The integers of a list, in the order in which its instances were registered.
    pub fn in_order(&self) -> Option<Vec<u64>> {
        let Self::List(entries) = self else { return None };
        let mut entries: Vec<&Entry> = entries.iter().collect();
        entries.sort_by_key(|Entry(_, _, reg_rev, _)| *reg_rev);
        Some(entries.into_iter().filter_map(|Entry(_, value, ..)| *value).collect())
    }
}

/// One instance in a list: `[id, value, reg_rev, mod_rev]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry(pub String, pub Option<u64>, pub u64, pub u64);

/// The service of an instance is its id up to the first dash.
pub fn service_of(id: &str) -> &str {
    id.split_once('-').map_or(id, |(service, _)| service)
}

/// A whole history.
#[derive(Clone, Debug, PartialEq)]
pub struct History {
    /// The first line.
    pub header: Header,
    /// The remaining lines.
    pub lines: Vec<Line>,
}

/// Why a history cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file could not be read.
    #[error("cannot read the history")]
    Io(#[from] std::io::Error),
    /// A line is malformed.
    #[error("line {line}: {why}")]
    Line {
        /// The one-based line number.
        line: usize,
        /// The reason.
        why: String,
    },
}

impl History {
    /// Reads the output of [`write_line`]. A truncated last line is an error.
    pub fn read(from: impl BufRead) -> Result<Self, Error> {
        let mut header = None;
        let mut lines = Vec::new();
        for (at, text) in from.lines().enumerate() {
            let text = text?;
            let malformed = |why: String| Error::Line { line: at + 1, why };
            if header.is_none() {
                let read: Header =
                    serde_json::from_str(&text).map_err(|error| malformed(error.to_string()))?;
                if read.format != FORMAT {
                    return Err(malformed(format!("format {:?} is not {FORMAT:?}", read.format)));
                }
                header = Some(read);
                continue;
            }
            let line = parse(&text).map_err(|error| malformed(error.to_string()))?;
            if line.index() != lines.len() as u64 {
                return Err(malformed(format!("found index {}, expected {}", line.index(), lines.len())));
            }
            lines.push(line);
        }
        let header = header.ok_or_else(|| Error::Line { line: 1, why: "the file is empty".into() })?;
        Ok(Self { header, lines })
    }

    /// Pairs invocations with completions, in invocation order. Fails if a process breaks the history's rules, because
    /// such a history cannot be checked.
    pub fn calls(&self) -> Result<Vec<Call>, Error> {
        let mut calls: Vec<Call> = Vec::new();
        let mut open: HashMap<u64, usize> = HashMap::new();
        let mut retired: HashMap<u64, u64> = HashMap::new();
        for op in self.ops() {
            // The header is line 1.
            let refuse = |why: &str| {
                Err(Error::Line { line: op.index as usize + 2, why: format!("process {} {why}", op.process) })
            };
            match (op.kind, open.get(&op.process)) {
                (Kind::Invoke, Some(_)) => return refuse("already has a call open"),
                (Kind::Invoke, None) if retired.contains_key(&op.process) => {
                    return refuse("was used again after an unknown outcome");
                }
                (Kind::Invoke, None) => {
                    open.insert(op.process, calls.len());
                    calls.push(Call { invoke: op.clone(), outcome: None });
                }
                (_, None) => return refuse("completes a call that it has not invoked"),
                (kind, Some(&at)) => {
                    if calls[at].invoke.f != op.f {
                        return refuse("completes a different call than it invoked");
                    }
                    open.remove(&op.process);
                    if kind == Kind::Info {
                        retired.insert(op.process, op.index);
                    }
                    calls[at].outcome = Some(op.clone());
                }
            }
        }
        Ok(calls)
    }

    /// The clients' lines.
    pub fn ops(&self) -> impl Iterator<Item = &Op> {
        self.lines.iter().filter_map(|line| match line {
            Line::Op(op) => Some(op),
            Line::Nemesis(_) => None,
        })
    }

    /// The installed faults, in order of installation.
    pub fn episodes(&self) -> Vec<Episode<'_>> {
        let of_phase = |phase| self.nemeses().filter(move |line| line.phase == phase);
        let healed: HashMap<u64, u64> =
            of_phase(Phase::Healed).map(|line| (line.value.fault, line.time)).collect();
        of_phase(Phase::Installed)
            .map(|install| Episode { install, healed: healed.get(&install.value.fault).copied() })
            .collect()
    }

    /// The nemesis's lines.
    pub fn nemeses(&self) -> impl Iterator<Item = &Nemesis> {
        self.lines.iter().filter_map(|line| match line {
            Line::Op(_) => None,
            Line::Nemesis(nemesis) => Some(nemesis),
        })
    }
}

/// A fault from its install to its heal.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Episode<'a> {
    /// The line that records the installation.
    pub install: &'a Nemesis,
    /// When it was healed, if it was.
    pub healed: Option<u64>,
}

impl Line {
    /// Position in the history.
    pub fn index(&self) -> u64 {
        match self {
            Self::Op(op) => op.index,
            Self::Nemesis(nemesis) => nemesis.index,
        }
    }

    /// Nanoseconds since the start of the run.
    pub fn time(&self) -> u64 {
        match self {
            Self::Op(op) => op.time,
            Self::Nemesis(nemesis) => nemesis.time,
        }
    }
}

/// Selects the line type by `process` first, so that a parse error names the invalid field.
fn parse(text: &str) -> Result<Line, serde_json::Error> {
    #[derive(Deserialize)]
    struct Peek {
        process: serde_json::Value,
    }
    let peek: Peek = serde_json::from_str(text)?;
    if peek.process.is_string() {
        serde_json::from_str(text).map(Line::Nemesis)
    } else {
        serde_json::from_str(text).map(Line::Op)
    }
}

/// Writes a value as one line of JSON.
pub fn write_line(to: &mut impl Write, line: &impl Serialize) -> std::io::Result<()> {
    serde_json::to_writer(&mut *to, line)?;
    to.write_all(b"\n")
}

impl Serialize for Line {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Op(op) => op.serialize(serializer),
            Self::Nemesis(nemesis) => nemesis.serialize(serializer),
        }
    }
}
