//! The nodes' Raft logs, as dumped by `registry-node inspect DIR --log` into `log-<node>.jsonl` after a run.

use std::io::BufRead;

use serde::Deserialize;
use serde_json::Value;

use crate::files;
use crate::history::{Error, VALUE};

/// The prefix of the file names.
pub const LOG: &str = "log-";

/// The retained part of one node's Raft log.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeLog {
    /// The node's name.
    pub node: String,
    /// The commands in log order.
    pub lines: Vec<Line>,
}

/// One command, or an entry that has no command.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct Line {
    /// The entry's Raft index.
    pub index: u64,
    /// The entry's Raft term.
    pub term: u64,
    /// The id of the leader that created the entry.
    pub leader: u64,
    /// Whether the node had marked the entry as committed.
    pub committed: bool,
    /// The command's position within its entry.
    #[serde(default)]
    pub position: u64,
    /// The catalog revision after the command, or `None` if the preceding catalog is unavailable.
    #[serde(default)]
    pub revision: Option<u64>,
    /// Whether the command created that revision, or `None` if unknown.
    #[serde(default)]
    pub changed: Option<bool>,
    /// The command as JSON.
    pub command: Value,
    /// The client id, for a deduplicated request.
    #[serde(default)]
    pub client: Option<String>,
    /// The client's sequence number, for a deduplicated request.
    #[serde(default)]
    pub seq: Option<u64>,
}

impl NodeLog {
    /// Reads a dump.
    pub fn read(node: &str, from: impl BufRead) -> Result<Self, Error> {
        let lines = files::json_lines(&format!("log of {node}"), from)?;
        Ok(Self { node: node.into(), lines })
    }
}

impl Line {
    /// Returns whether the command is known to have changed the catalog.
    pub fn effective(&self) -> bool {
        self.changed == Some(true)
    }

    /// The id and the integer that a registration writes.
    pub fn writes(&self) -> Option<(&str, u64)> {
        if self.command["do"] != "register" {
            return None;
        }
        let value = self.command["instance"]["metadata"][VALUE].as_str()?.parse().ok()?;
        Some((self.command["id"].as_str()?, value))
    }
}
