//! Joins the pages of a table's changes into whole revisions, and follows them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use proto::registry::v1 as wire;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::{Position, Row, Table, TableUpdate};
use crate::Error;
use crate::log::debug;
use crate::nodes::access_failures::AccessFailures;
use crate::nodes::backoff::retry_pause;
use crate::nodes::failover::Dispatcher;
use crate::nodes::positions::{Delivery, Positions};

/// How long a poll waits for a change. It also bounds the time spent on a node that is cut off from the leader.
const POLL_WAIT_MS: u32 = 2_000;

/// The minimum interval between polls.
const POLL_GAP: Duration = Duration::from_millis(10);

/// How often a registry that denies access is polled, to notice a change.
const DENIED_PAUSE: Duration = Duration::from_secs(2);

/// Reads a table's changes in order.
pub(super) struct Reader {
    dispatcher: Arc<Dispatcher>,
    table: Table,
    /// The next request.
    request: wire::ReadRowsRequest,
    /// The pages since the last whole revision.
    reset: bool,
    rows: BTreeMap<String, Option<Row>>,
    /// The history of the pages since the last delivery.
    delivery: Delivery,
}

impl Reader {
    pub(super) fn new(dispatcher: Arc<Dispatcher>, table: Table, prefix: &str) -> Reader {
        let mut request = wire::ReadRowsRequest::default();
        (request.table, request.prefix) = (table.as_str().to_owned(), prefix.to_owned());
        Reader {
            dispatcher,
            table,
            request,
            reset: false,
            rows: BTreeMap::new(),
            delivery: Delivery::default(),
        }
    }

    /// Returns the changes since the last success, after waiting up to `wait_ms` for one.
    pub(super) async fn read(&mut self, wait_ms: u32) -> Result<TableUpdate, Error> {
        self.request.wait_ms = wait_ms;
        loop {
            let answer = self.dispatcher.call(self.request.clone()).await?;
            let page = answer.value;
            if page.reset_rows {
                (self.reset, self.rows) = (true, BTreeMap::new());
            }
            for wire::TableRow { key, value, mod_rev, deleted, .. } in page.rows {
                match deleted {
                    true if self.reset => self.rows.remove(&key),
                    _ => self.rows.insert(key, (!deleted).then_some(Row { value, mod_rev })),
                };
            }
            (self.request.cursor, self.request.history) = (page.cursor, String::new());
            let history_lost = self.delivery.history_lost || page.history_lost;
            self.delivery = Delivery {
                revision: page.table_revision,
                history: page.history,
                is_reset: self.reset,
                history_lost,
            };
            if !page.more {
                let (cluster_id, revision) = (answer.cluster_id, page.table_revision);
                return Ok(TableUpdate {
                    position: Position { table: self.table, cluster_id, revision },
                    reset: std::mem::take(&mut self.reset),
                    rows: std::mem::take(&mut self.rows),
                });
            }
        }
    }
}

/// Follows a table. Created by [`Client::watch_table`](crate::Client::watch_table).
///
/// It delivers nothing while the registry is unavailable. Drop it to stop it.
#[derive(Debug)]
pub struct TableWatch {
    updates: mpsc::Receiver<(TableUpdate, Delivery)>,
    /// Set if the watch has all rows of the table.
    positions: Option<Arc<Positions>>,
    is_denied: Arc<AtomicBool>,
    refusal: CancellationToken,
    _task: AbortOnDropHandle<()>,
}

impl TableWatch {
    /// Waits for the next update. The first is a reset, and a later one may change only the position. This method is
    /// cancel-safe.
    pub async fn next(&mut self) -> TableUpdate {
        match self.updates.recv().await {
            Some((update, delivery)) => {
                if let Some(positions) = &self.positions {
                    positions.deliver(update.position.table, delivery);
                }
                update
            }
            // The task ends only when its runtime shuts down.
            None => std::future::pending().await,
        }
    }

    /// Whether the registry has refused the client's token, or its lack of a grant, since the last successful poll.
    pub fn is_denied(&self) -> bool {
        self.is_denied.load(Ordering::Relaxed)
    }

    /// Returns a token that is cancelled once the registry has denied access.
    pub fn refusal(&self) -> CancellationToken {
        self.refusal.child_token()
    }

    pub(super) fn begin(reader: Reader) -> TableWatch {
        let (sender, updates) = mpsc::channel(1);
        let (is_denied, refusal) = (Arc::new(AtomicBool::new(false)), CancellationToken::new());
        let positions = reader.request.prefix.is_empty().then(|| Arc::clone(&reader.dispatcher.positions));
        let task = tokio::spawn(follow(reader, sender, is_denied.clone(), refusal.clone()));
        TableWatch { updates, positions, is_denied, refusal, _task: AbortOnDropHandle::new(task) }
    }
}

async fn follow(
    mut reader: Reader,
    updates: mpsc::Sender<(TableUpdate, Delivery)>,
    is_denied: Arc<AtomicBool>,
    refusal: CancellationToken,
) {
    let (table, mut delivered, mut sent) = (reader.table.as_str(), None, Delivery::default());
    reader.request.history = reader.dispatcher.positions.get(reader.table).last.history;
    let (mut access_failures, mut failures) = (AccessFailures::default(), 0u32);
    // A slow receiver delays the next poll, which then covers all changes so far.
    while let Ok(slot) = updates.reserve().await {
        let next = Instant::now() + POLL_GAP;
        match reader.read(POLL_WAIT_MS).await {
            Ok(update) => {
                failures = 0;
                access_failures.clear(table);
                is_denied.store(false, Ordering::Relaxed);
                if update.reset || delivered.as_ref() != Some(&update.position) {
                    delivered = Some(update.position.clone());
                    sent = std::mem::take(&mut reader.delivery);
                    slot.send((update, sent.clone()));
                } else if reader.request.prefix.is_empty() {
                    let positions = &reader.dispatcher.positions;
                    positions.refresh(reader.table, &mut sent, &reader.delivery.history);
                }
                sleep_until(next).await;
            }
            Err(error) if error.is_access_error() => {
                access_failures.log(table, &error);
                is_denied.store(true, Ordering::Relaxed);
                refusal.cancel();
                sleep(DENIED_PAUSE).await;
            }
            Err(error) => {
                debug!(table, %error, "failed to read a table");
                failures = failures.saturating_add(1);
                sleep(retry_pause(failures)).await;
            }
        }
    }
}
