//! The updates and events that a watch delivers.

use std::sync::Arc;

use proto::registry::v1 as wire;

use crate::Instance;

/// An update from a [`Watch`](crate::Watch). Pass it to [`View::apply`](crate::View::apply) to maintain a local copy.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Update {
    /// A snapshot that replaces all previous state. It is the first update, and is sent again if the registry cannot
    /// replay the missed events, was rolled back or is now a different cluster.
    #[doc(alias = "snapshot")]
    Reset {
        /// The revision of the snapshot.
        revision: u64,
        /// All watched instances.
        instances: Vec<Arc<Instance>>,
    },
    /// The changes since the previous update.
    Events {
        /// All events up to this revision have now been delivered.
        revision: u64,
        /// The events in revision order. Several may share a revision.
        events: Vec<Event>,
    },
    /// There are no further changes up to `revision`. An idle watch receives this about once a second.
    Progress {
        /// All events up to this revision have been delivered.
        revision: u64,
    },
}

impl Update {
    /// Returns the revision up to which the watch has delivered every change.
    pub fn revision(&self) -> u64 {
        match self {
            Update::Reset { revision, .. }
            | Update::Events { revision, .. }
            | Update::Progress { revision } => *revision,
        }
    }
}

/// One change to an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    /// The revision at which the change was applied.
    pub revision: u64,
    /// The type of change.
    pub kind: EventKind,
    /// The new record for a put, or the removed record for a removal.
    pub instance: Arc<Instance>,
}

impl Event {
    /// Creates an event, for a test of code that applies updates.
    pub fn new(revision: u64, kind: EventKind, instance: Arc<Instance>) -> Event {
        Event { revision, kind, instance }
    }
}

/// The type of change in an [`Event`] or a [`Change`](crate::Change).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum EventKind {
    /// The instance was registered or changed.
    Put,
    /// The instance was deregistered, or moved to another service.
    Delete,
    /// The instance's lease expired.
    Expire,
}

impl From<wire::event::Kind> for EventKind {
    /// Treats an unrecognised kind as a put.
    fn from(kind: wire::event::Kind) -> EventKind {
        match kind {
            wire::event::Kind::Delete => EventKind::Delete,
            wire::event::Kind::Expire => EventKind::Expire,
            wire::event::Kind::Put | wire::event::Kind::Unspecified => EventKind::Put,
        }
    }
}
