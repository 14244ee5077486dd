//! What nodes, balancers and supervisors share about internal services.
//!
//! Instances and settings reach a balancer separately, in any order. So the instances of an internal service carry a
//! [`Mark`], which stands in for the setting until that arrives.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The metadata key of a [`Mark`].
pub const MARK_KEY: &str = "flux.internal";

/// The metadata key of the history position at which a supervisor took its [`Mark`].
pub const MARK_HISTORY_KEY: &str = "flux.internal-history";

/// The header with which a balancer of 0.1.6 opens its watch.
pub const WATCHER_HEADER: &str = "flux-watcher";

/// The value of that header that asks for marks.
pub const PARTICIPANT: &str = "participant";

/// The metadata key that marks the instances of a service that has or had a stored route. A supervisor adds it with
/// `--route`, so that it outlasts the registry's data. In a balancer's watch, its value is the cluster's id.
pub const ROUTED_KEY: &str = "flux.routed";

/// May follow a service's name in the authority of a call.
pub const SUFFIX: &str = ".internal";

/// A settings revision at which a service was internal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// The cluster that the revision belongs to.
    pub cluster_id: String,
    /// The settings revision.
    pub revision: u64,
}

impl Mark {
    /// Reads `CLUSTER:REVISION`.
    pub fn parse(text: &str) -> Option<Mark> {
        let (cluster_id, revision) = text.rsplit_once(':')?;
        Some(Mark { cluster_id: cluster_id.to_owned(), revision: revision.parse().ok()? })
    }

    /// Returns a mark that no settings reach, for a service whose setting was lost in a rollback of `cluster_id`.
    pub fn lost(cluster_id: &str) -> Mark {
        Mark { cluster_id: format!("{cluster_id}/lost"), revision: 0 }
    }

    /// Returns whether the settings at `other` include those at this mark.
    pub fn is_reached_by(&self, other: &Mark) -> bool {
        self.cluster_id == other.cluster_id && self.revision <= other.revision
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}", self.cluster_id, self.revision)
    }
}
