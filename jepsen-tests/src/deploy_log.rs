//! The format of `deploys.jsonl`, which a deploy test records. Times are nanoseconds since the start of the run.

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::files;
use crate::history::Error;

/// The file name, next to the history.
pub const FILE: &str = "deploys.jsonl";

/// One line of the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Event {
    /// The parameters of the run. It precedes all catalog changes.
    Setup {
        /// The service's `minReady`.
        min_ready: u32,
        /// The names of the balancers.
        balancers: Vec<String>,
    },
    /// An instance served a request.
    Request(Request),
    /// Every balancer confirmed the ready barrier of a registration.
    Ready {
        /// The revision that created the registration.
        reg_rev: u64,
    },
    /// A guarded drain was confirmed, and the instance was restarted later.
    Drain(Drain),
    /// The watch received a snapshot.
    Snapshot {
        /// The ids of the instances that are up.
        up: Vec<String>,
    },
    /// The watch received a change. Changes are recorded in revision order.
    Change(Change),
}

/// A request as the instance saw it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The instance id.
    pub instance: String,
    /// The name of the balancer that sent the request.
    pub balancer: String,
    /// The time after the request headers were read.
    pub arrived: u64,
    /// The time before the response was written.
    pub ended: u64,
}

/// A confirmed drain. A real instance would not be running between `confirmed` and `restarted`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    /// The instance id.
    pub instance: String,
    /// Whether the registry reported that the drain was waiting for `minReady`.
    pub waited_for_budget: bool,
    /// The names of the balancers that the result listed as lost.
    pub lost: Vec<String>,
    /// The time after the result was received.
    pub confirmed: u64,
    /// The time before the next registration was sent.
    pub restarted: u64,
}

/// A change to the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The revision of the change.
    pub revision: u64,
    /// The instance id.
    pub instance: String,
    /// The revision that created the registration.
    pub reg_rev: u64,
    /// The state after the change.
    pub state: State,
}

/// The state of an instance in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// Its status is up.
    Up,
    /// Its status is draining. In a deploy test, only guarded drains set this status.
    Draining,
    /// It is removed or in maintenance.
    Other,
}

/// Reads the file in `dir`. Returns `None` if the run was not a deploy test.
pub fn read(dir: &Path) -> Result<Option<Vec<Event>>, Error> {
    let path = dir.join(FILE);
    if !path.exists() {
        return Ok(None);
    }
    files::json_lines(FILE, files::open(&path)?).map(Some)
}
