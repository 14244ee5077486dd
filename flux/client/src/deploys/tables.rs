//! The registry's tables of replicated records: reading, following and writing them, and waiting until the balancers
//! serve a revision.

mod barrier;
mod watch;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use flux_records::Table;
use flux_records::Topic;
use proto::registry::v1 as wire;

pub use self::barrier::{TableBarrier, TableOutcome};
use self::watch::Reader;
pub use self::watch::TableWatch;
pub use crate::deploys::notices::notices;
use crate::deploys::notices::notices_request;
use crate::{Client, Error};

/// A value and the revision that set it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// The value.
    pub value: Vec<u8>,
    /// The table's revision that last changed the row.
    pub mod_rev: u64,
}

/// A revision of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// The table.
    pub table: Table,
    /// The cluster. Revisions of different clusters are not comparable.
    pub cluster_id: String,
    /// The revision.
    pub revision: u64,
}

/// The changes that bring a copy of a table to a revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableUpdate {
    /// The revision after the changes.
    pub position: Position,
    /// Whether `rows` replaces all rows. It then has no deletion.
    pub reset: bool,
    /// The changed rows by key. `None` is a deletion, possibly of a row that the copy does not have.
    pub rows: BTreeMap<String, Option<Row>>,
}

impl TableUpdate {
    /// Applies the changes to a copy of the table, and returns its new position.
    pub fn apply_to(self, rows: &mut BTreeMap<String, Row>) -> Position {
        if self.reset {
            rows.clear();
        }
        for (key, row) in self.rows {
            match row {
                Some(row) => rows.insert(key, row),
                None => rows.remove(&key),
            };
        }
        self.position
    }
}

/// A change to one row, with its precondition.
#[derive(Clone, Debug, PartialEq)]
pub struct RowWrite(wire::RowWrite);

impl RowWrite {
    /// Sets a row's value.
    pub fn put(key: impl Into<String>, value: impl Into<Vec<u8>>) -> RowWrite {
        RowWrite::new(key.into(), Some(value.into()), false)
    }

    /// Removes a row.
    pub fn delete(key: impl Into<String>) -> RowWrite {
        RowWrite::new(key.into(), None, true)
    }

    /// Makes the other writes depend on a row that is not changed.
    pub fn check(key: impl Into<String>, mod_rev: u64) -> RowWrite {
        RowWrite::new(key.into(), None, false).expecting(mod_rev)
    }

    /// Requires that the row has this `mod_rev`. 0 requires that it does not exist.
    pub fn expecting(mut self, mod_rev: u64) -> RowWrite {
        self.0.expected = Some(mod_rev);
        self
    }

    fn new(key: String, value: Option<Vec<u8>>, delete: bool) -> RowWrite {
        let mut write = wire::RowWrite::default();
        (write.key, write.value, write.delete) = (key, value, delete);
        RowWrite(write)
    }
}

/// The result of [`Client::write_rows`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    /// The table's revision after the write.
    pub revision: u64,
    /// The `mod_rev` of each write's row, or 0 if the row does not exist.
    pub mod_revs: Vec<u64>,
}

/// How a problem affects the barriers for its row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProblemKind {
    /// The participant cannot serve the row, so they fail.
    Failed,
    /// The row has not taken full effect yet, so they wait.
    Pending,
}

/// What keeps a participant from serving a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Its effect on barriers.
    pub kind: ProblemKind,
    /// The description for operators. It is cut to 512 bytes.
    pub reason: String,
}

#[doc(hidden)]
impl Client {
    /// Follows the rows of `table` whose keys start with `prefix`.
    ///
    /// # Panics
    ///
    /// If called outside a Tokio runtime.
    pub fn watch_table(&self, table: Table, prefix: &str) -> TableWatch {
        TableWatch::begin(Reader::new(Arc::clone(&self.dispatcher), table, prefix))
    }

    /// Returns the rows of `table` whose keys start with `prefix`. The read is linearizable.
    pub async fn read_table(&self, table: Table, prefix: &str) -> Result<TableUpdate, Error> {
        Reader::new(Arc::clone(&self.dispatcher), table, prefix).read(0).await
    }

    /// Applies all of `writes` or none, at most once. It fails with [`Code::Precondition`](crate::Code::Precondition) if
    /// a row has changed. Only [`Table::Certificates`] and the rows of drained hosts can be written.
    pub async fn write_rows(&self, table: Table, writes: Vec<RowWrite>) -> Result<Written, Error> {
        let mut request = wire::WriteRowsRequest {
            table: table.as_str().to_owned(),
            writes: writes.into_iter().map(|write| write.0).collect(),
            by: self.dispatcher.name.clone(),
            why: self.why.to_string(),
            ..Default::default()
        };
        (request.client, request.seq) = self.dispatcher.next_idempotency_key();
        let reply = self.dispatcher.call(request).await?.value;
        Ok(Written { revision: reply.table_revision, mod_revs: reply.mod_revs })
    }

    /// Pauses, stops or resumes a service, at most once. Returns the revision of [`Table::Pauses`].
    pub async fn set_pause(&self, mut request: wire::SetPauseRequest) -> Result<u64, Error> {
        (request.by, request.why) = (self.dispatcher.name.clone(), self.why.to_string());
        (request.client, request.seq) = self.dispatcher.next_idempotency_key();
        Ok(self.dispatcher.call(request).await?.value.table_revision)
    }

    /// Returns a barrier that holds once every balancer that follows `table` serves `revision`.
    pub fn table_barrier(&self, table: Table, revision: u64) -> TableBarrier {
        TableBarrier::new(Arc::clone(&self.dispatcher), table, revision)
    }

    /// Lists the participants, each with its [`notices`] of one topic, about `service` or about all.
    pub async fn reports_on(
        &self,
        topic: Topic,
        service: Option<&str>,
    ) -> Result<Vec<wire::ParticipantReport>, Error> {
        Ok(self.dispatcher.call(notices_request(topic, service)).await?.value.reports)
    }

    /// Lists the participants, each with its problems in `table` whose keys start with `prefix`.
    pub async fn reports(
        &self,
        table: Option<Table>,
        prefix: &str,
    ) -> Result<Vec<wire::ParticipantReport>, Error> {
        let mut request = wire::ListReportsRequest::default();
        (request.table, request.prefix) = (table.map_or("", Table::as_str).to_owned(), prefix.to_owned());
        Ok(self.dispatcher.call(request).await?.value.reports)
    }
}
