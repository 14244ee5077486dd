//! Tracks the position of a watch and validates each message against it. Does no I/O.
//!
//! This module guarantees that a watch has no gaps and never goes backwards within one history. The position advances only on complete
//! messages and snapshots. Any other message is skipped or ends the stream, so the guarantee does not depend on the
//! node resuming at the right position.

use std::sync::Arc;

use proto::registry::v1 as wire;
use wire::watch_response::Kind;

use crate::injected::injected_bug;
use crate::nodes::failover::LastSeen;
use crate::nodes::transport::watch_message::WatchMessage;
use crate::{Event, Instance, Update};

/// A position in the history of one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cursor {
    /// Empty before the first snapshot.
    cluster_id: String,
    /// All events up to this revision have been delivered.
    revision: u64,
    /// The history position of that revision.
    history: String,
    /// The instances received so far of an incomplete snapshot.
    snapshot: Option<Vec<Arc<Instance>>>,
    /// Whether the next stream must start with a snapshot.
    needs_snapshot: bool,
}

/// The action to take for a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Deliver this update to the consumer.
    Deliver(Update),
    /// There is nothing to deliver.
    Skip,
    /// Close the stream for the given reason and connect to another node.
    Disconnect(&'static str),
}

impl Cursor {
    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    pub(crate) fn history(&self) -> &str {
        &self.history
    }

    /// Makes the next stream start with a snapshot that is at least as recent as this position.
    pub(crate) fn request_snapshot(&mut self) {
        self.needs_snapshot = true;
    }

    /// Builds the request that resumes at this position, and discards any incomplete snapshot. A new watch requests at
    /// least the `known` revision.
    pub(crate) fn open(&mut self, service: &str, watcher: &str, known: LastSeen) -> wire::WatchOpen {
        self.snapshot = None;
        if injected_bug!(RevisionAdvances) && known.cluster_id == self.cluster_id {
            self.revision = self.revision.max(known.revision);
        }
        let (cluster_id, min_revision) = match self.cluster_id.is_empty() {
            true if known.revision > 0 => (known.cluster_id, known.revision),
            _ if self.needs_snapshot => (self.cluster_id.clone(), self.revision),
            _ => (self.cluster_id.clone(), 0),
        };
        wire::WatchOpen {
            service: service.to_owned(),
            cluster_id,
            after_revision: if self.needs_snapshot { 0 } else { self.revision },
            watcher: watcher.to_owned(),
            min_revision,
        }
    }

    /// Processes one message.
    pub(crate) fn take(&mut self, message: impl Into<WatchMessage>) -> Action {
        let WatchMessage { response, history, .. } = message.into();
        let action = self.advance(response, history.history_lost);
        if let Action::Deliver(_) = action {
            self.history = history.history;
        }
        action
    }

    fn advance(&mut self, message: wire::WatchResponse, history_lost: bool) -> Action {
        let header = message.header.unwrap_or_default();
        match message.kind {
            Some(Kind::Reset(reset)) => self.reset(header, reset, history_lost),
            _ if header.cluster_id != self.cluster_id || self.cluster_id.is_empty() => {
                Action::Disconnect("received changes without a preceding snapshot")
            }
            _ if self.snapshot.is_some() => Action::Disconnect("the snapshot is incomplete"),
            Some(Kind::Events(events)) => self.events(events),
            Some(Kind::Progress(_)) => self.progress(header.revision),
            // This version does not recognise the message kind.
            None => Action::Skip,
        }
    }

    fn reset(&mut self, header: wire::ResponseHeader, reset: wire::WatchReset, history_lost: bool) -> Action {
        if header.cluster_id.is_empty() {
            return Action::Disconnect("the snapshot has no cluster id");
        }
        let older = header.cluster_id == self.cluster_id && header.revision < self.revision;
        if older && !history_lost && !injected_bug!(OlderSnapshotAccepted) {
            return Action::Disconnect("the node's snapshot is older than the watch's revision");
        }
        if reset.first {
            self.snapshot = Some(Vec::with_capacity(reset.instances.len()));
        }
        let Some(snapshot) = &mut self.snapshot else {
            return Action::Disconnect("the first part of the snapshot is missing");
        };
        snapshot.extend(reset.instances.into_iter().map(|instance| Arc::new(instance.into())));
        if reset.more {
            return Action::Skip;
        }
        let instances = self.snapshot.take().unwrap_or_default();
        (self.cluster_id, self.revision) = (header.cluster_id, header.revision);
        self.needs_snapshot = false;
        Action::Deliver(Update::Reset { revision: self.revision, instances })
    }

    /// Advances to the last event's revision. The header's revision may be ahead of the events in this message.
    fn events(&mut self, events: wire::WatchEvents) -> Action {
        let fresh: Vec<Event> =
            events.events.into_iter().filter(|event| event.revision > self.revision).map(event).collect();
        if !fresh.is_sorted_by_key(|event| event.revision) {
            return Action::Disconnect("received events out of order");
        }
        let Some(last) = fresh.last() else { return Action::Skip };
        self.revision = last.revision;
        Action::Deliver(Update::Events { revision: self.revision, events: fresh })
    }

    pub(super) fn progress(&mut self, revision: u64) -> Action {
        if revision < self.revision {
            return Action::Skip;
        }
        self.revision = revision;
        Action::Deliver(Update::Progress { revision })
    }
}

/// Converts an event. An unrecognised kind is treated as a put of the record that it carries.
fn event(event: wire::Event) -> Event {
    let kind = event.kind().into();
    Event { revision: event.revision, kind, instance: Arc::new(event.instance.unwrap_or_default().into()) }
}
