//! The messages that a watcher received, stored in `watch-<id>.jsonl` next to the history.
//!
//! Together, the transcripts give the order of all changes (see `checker::log`). Times use the history's clock.

use std::io::BufRead;

use serde::{Deserialize, Serialize};

use crate::history::{Entry, Error};

#[cfg(test)]
mod tests;

/// The messages of one watcher.
#[derive(Clone, Debug, PartialEq)]
pub struct Transcript {
    /// The watcher's id, from the file name.
    pub id: String,
    /// The watched service, or `None` for all services.
    pub service: Option<String>,
    /// The messages in order of arrival.
    pub messages: Vec<Message>,
}

/// One line of a transcript.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Message {
    /// When it was received, in nanoseconds since the start of the run.
    pub time: u64,
    /// The content.
    #[serde(flatten)]
    pub body: Body,
}

/// The content of a transcript line.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum Body {
    /// The first line, which describes the watch.
    Open {
        /// The watched service, or `None` for all services.
        service: Option<String>,
        /// The nodes that the watcher may connect to.
        endpoints: Vec<String>,
    },
    /// A snapshot that replaces the watcher's state.
    Reset {
        /// The snapshot's revision.
        revision: u64,
        /// All instances, in any order.
        instances: Vec<Entry>,
    },
    /// Changes after the position of the watcher, which moves to `revision`.
    Events {
        /// The new position.
        revision: u64,
        /// The changes in revision order.
        events: Vec<Event>,
    },
    /// The watcher itself moved its position backward or forward, and requests the changes after `revision`.
    Resume {
        /// The new position.
        revision: u64,
    },
    /// There are no further changes up to `revision`.
    Progress {
        /// The new position.
        revision: u64,
    },
    /// The result of an instance history query. The position does not change.
    Past {
        /// The latest changes, in order.
        changes: Vec<Changed>,
    },
    /// A response that only a bug in the node can cause. The position does not change.
    Bug {
        /// The error message.
        error: String,
    },
}

impl Body {
    /// The position that the server sent in this message, if any.
    pub fn delivered_position(&self) -> Option<u64> {
        match self {
            Self::Reset { revision, .. } | Self::Events { revision, .. } | Self::Progress { revision } => {
                Some(*revision)
            }
            Self::Open { .. } | Self::Resume { .. } | Self::Past { .. } | Self::Bug { .. } => None,
        }
    }
}

/// One change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The revision of the change.
    pub revision: u64,
    /// The type of change.
    pub change: Change,
    /// The record after a put, or as it was before a removal.
    pub entry: Entry,
}

/// A change together with the previous record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changed {
    /// The event as delivered to watchers.
    pub event: Event,
    /// The record that a put replaced, if there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<Entry>,
}

/// The type of change to an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Change {
    /// Registered or changed.
    Put,
    /// Deregistered by a client.
    Delete,
    /// Removed because its lease expired.
    Expire,
}

impl Transcript {
    /// Reads a transcript. The first line must be `open`.
    pub fn read(id: &str, from: impl BufRead) -> Result<Self, Error> {
        let mut messages = Vec::new();
        let mut service = None;
        for (at, text) in from.lines().enumerate() {
            let malformed = |why: String| Error::Line { line: at + 1, why: format!("watch {id}: {why}") };
            let message: Message =
                serde_json::from_str(&text?).map_err(|error| malformed(error.to_string()))?;
            match (at, message.body) {
                (0, Body::Open { service: watched, .. }) => service = watched,
                (0, _) => return Err(malformed("the first line must have kind `open`".into())),
                (_, Body::Open { .. }) => {
                    return Err(malformed("only the first line may have kind `open`".into()));
                }
                (_, body) => messages.push(Message { time: message.time, body }),
            }
        }
        Ok(Self { id: id.into(), service, messages })
    }
}
