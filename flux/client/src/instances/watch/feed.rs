//! The feed of a participant, and the joining of its messages into whole steps. Not a stable API.

use std::sync::Arc;

use flux_records::Table;
use proto::registry::v1 as wire;
use tokio::sync::{mpsc, watch};
use tokio_util::task::AbortOnDropHandle;

use super::WatchStatus;
use super::cursor::{Action, Cursor};
use crate::deploys::participant::Shared;
pub use crate::deploys::participant::position::Position;
use crate::deploys::tables::{self, Row, TableUpdate};
use crate::nodes::transport::watch_message::{StepPart, WatchMessage};
use crate::{Error, EventKind, Settings, Update};

/// The changes that bring a participant to a state that the registry had. Apply all of them before any takes effect.
#[derive(Clone, Debug, Default)]
pub struct Step {
    /// The position of that state.
    pub position: Position,
    /// Whether the registry lacks the history of the participant's earlier state, as after a rollback.
    pub history_lost: bool,
    /// The changes of the instances, in order. The last has the position's revision.
    pub instances: Vec<Update>,
    /// All settings, if they may have changed.
    pub settings: Option<Settings>,
    /// The changes of the stored routes.
    pub routes: Option<TableUpdate>,
    /// The changes of the pauses and of the drained hosts.
    pub pauses: Option<TableUpdate>,
}

/// Follows what a participant needs to know. Created by [`Participant::feed`](crate::Participant::feed).
///
/// It reconnects as a [`Watch`](crate::Watch) does, and never fails. Drop it to stop it.
#[derive(Debug)]
pub struct Feed {
    pub(super) steps: mpsc::Receiver<Step>,
    pub(super) status: watch::Receiver<WatchStatus>,
    pub(super) access_error: watch::Receiver<Option<Error>>,
    pub(super) _task: AbortOnDropHandle<()>,
}

impl Feed {
    /// Waits for the next step. The first has the whole state. This method is cancel-safe.
    pub async fn next(&mut self) -> Step {
        match self.steps.recv().await {
            Some(step) => step,
            // The task ends only when its runtime shuts down.
            None => std::future::pending().await,
        }
    }

    /// See [`Watch::status`](crate::Watch::status).
    pub fn status(&self) -> watch::Receiver<WatchStatus> {
        self.status.clone()
    }

    /// See [`Watch::access_error`](crate::Watch::access_error).
    pub fn access_error(&self) -> watch::Receiver<Option<Error>> {
        self.access_error.clone()
    }
}

/// Joins messages into steps. The messages of a step that a stream has not completed are dropped.
pub(super) struct Assembler {
    pub participant: Arc<Shared>,
    pub steps: mpsc::Sender<Step>,
    default_pool: bool,
    /// The end of the last whole step: its position, the node's cursor, and the position in the instances.
    position: Position,
    node_cursor: String,
    instances: Cursor,
    /// The step in progress.
    next: Step,
}

impl Assembler {
    pub fn new(participant: Arc<Shared>, steps: mpsc::Sender<Step>, default_pool: bool) -> Assembler {
        Assembler {
            participant,
            steps,
            default_pool,
            position: Position::default(),
            node_cursor: String::new(),
            instances: Cursor::default(),
            next: Step::default(),
        }
    }

    /// Makes the first step begin no earlier than the state that an earlier process has saved at the position `history`.
    pub fn resume(&mut self, history: String) {
        self.position.history = history;
    }

    /// Returns `cursor` to the end of the last whole step.
    pub fn rewind(&mut self, cursor: &mut Cursor) {
        cursor.clone_from(&self.instances);
        self.next = Step::default();
    }

    /// Builds the request that continues after the last whole step.
    pub fn request(&self, open: wire::WatchOpen) -> wire::SyncRequest {
        let is_joined = self.participant.has_joined();
        wire::SyncRequest {
            service: open.service,
            cluster_id: open.cluster_id,
            after_revision: open.after_revision,
            min_revision: open.min_revision,
            history: self.position.history.clone(),
            cursor: self.node_cursor.clone(),
            participant: if is_joined { self.participant.join.id.clone() } else { String::new() },
            default_pool: self.default_pool,
        }
    }

    /// Processes one message. Returns the step that it ends, or why the stream must be closed.
    pub fn take(
        &mut self,
        cursor: &mut Cursor,
        mut message: WatchMessage,
    ) -> Result<Option<Step>, &'static str> {
        let header = message.response.header.clone().unwrap_or_default();
        let StepPart { continues, settings, rows, cursor: node_cursor } = std::mem::take(&mut message.step);
        let history = message.history.history.clone();
        self.next.history_lost |= message.history.history_lost;
        match cursor.take(message) {
            Action::Disconnect(why) => return Err(why),
            Action::Deliver(Update::Progress { .. }) | Action::Skip => {}
            Action::Deliver(update) => self.next.instances.push(expire_missed_ttls(update)),
        }
        if let Some(wire::SyncSettings { settings_revision, settings }) = settings {
            self.next.settings = Some(Settings::new(settings_revision, settings));
        }
        if let Some(rows) = rows {
            self.add_rows(rows, &header.cluster_id);
        }
        if continues {
            return Ok(None);
        }
        if header.revision < cursor.revision() {
            return Err("the node is behind the feed's position");
        }
        cursor.progress(header.revision);
        let mut step = std::mem::take(&mut self.next);
        if step.instances.last().is_none_or(|last| last.revision() < header.revision) {
            step.instances.push(Update::Progress { revision: header.revision });
        }
        let revision = |table: &Option<TableUpdate>| table.as_ref().map(|update| update.position.revision);
        let before = &self.position;
        step.position = Position {
            cluster_id: header.cluster_id,
            history,
            revision: header.revision,
            settings_revision: step.settings.as_ref().map_or(before.settings_revision, |all| all.revision),
            routes_revision: revision(&step.routes).unwrap_or(before.routes_revision),
            pauses_revision: revision(&step.pauses).unwrap_or(before.pauses_revision),
        };
        if step.history_lost {
            self.participant.report().add_lost_history(&before.history);
        }
        self.position.clone_from(&step.position);
        self.instances.clone_from(cursor);
        if !node_cursor.is_empty() {
            self.node_cursor = node_cursor;
        }
        Ok(Some(step))
    }

    fn add_rows(&mut self, page: wire::SyncRows, cluster_id: &str) {
        let (table, slot) = match page.table.parse() {
            Ok(table @ Table::Routes) => (table, &mut self.next.routes),
            Ok(table @ Table::Pauses) => (table, &mut self.next.pauses),
            _ => return,
        };
        let update = slot.get_or_insert_with(|| TableUpdate {
            position: tables::Position {
                table,
                cluster_id: cluster_id.to_owned(),
                revision: page.table_revision,
            },
            reset: page.reset_rows,
            rows: Default::default(),
        });
        for wire::TableRow { key, value, mod_rev, deleted } in page.rows {
            match deleted {
                true if update.reset => update.rows.remove(&key),
                _ => update.rows.insert(key, (!deleted).then_some(Row { value, mod_rev })),
            };
        }
    }
}

/// Makes a missed TTL of Consul count as an expired lease. Both may only mean that the instance cannot reach the registry.
fn expire_missed_ttls(mut update: Update) -> Update {
    match &mut update {
        Update::Reset { instances, .. } => instances.retain(|instance| !instance.has_missed_ttl()),
        Update::Events { events, .. } => {
            let missed =
                events.iter_mut().filter(|it| it.kind == EventKind::Put && it.instance.has_missed_ttl());
            missed.for_each(|event| event.kind = EventKind::Expire);
        }
        Update::Progress { .. } => {}
    }
    update
}
