//! The fake registry's tables, and what its one participant reports about them.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::registry::v1 as wire;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::{Request, Status};
use wire::deploys_server::Deploys;
use wire::table_problem::Kind;

use super::node::{Answer, Node, refused};

/// The tables. Until they are enabled, the registry acts as one without them.
#[derive(Default)]
pub struct Tables(watch::Sender<State>);

#[derive(Default)]
struct State {
    is_enabled: bool,
    /// Every change of each table. Their number is its revision.
    changes: BTreeMap<String, Vec<wire::TableRow>>,
    report: TablesReport,
}

/// What the participant has reported.
#[derive(Clone, Debug, Default)]
pub struct TablesReport {
    /// The features that it supports.
    pub features: Vec<String>,
    /// The revision that it serves, for each table that it follows.
    pub revisions: BTreeMap<String, u64>,
    /// `KIND: reason` by table and key.
    pub problems: BTreeMap<(String, String), String>,
    /// Its last call.
    pub last: wire::ReportRequest,
}

impl Tables {
    /// Makes the registry support tables, as after an upgrade. Reports also need [`Deploys`](super::Deploys).
    pub fn enable(&self) {
        self.0.send_modify(|state| state.is_enabled = true);
    }

    /// Sets a row and returns the table's revision.
    pub fn put(&self, table: &str, key: &str, value: impl Into<Vec<u8>>) -> u64 {
        self.change(|state| state.push(table, key, Some(value.into())))
    }

    /// Removes a row and returns the table's revision.
    pub fn delete(&self, table: &str, key: &str) -> u64 {
        self.change(|state| state.push(table, key, None))
    }

    /// Returns the value of a row.
    pub fn get(&self, table: &str, key: &str) -> Option<Vec<u8>> {
        self.0.borrow().row(table, key).map(|row| row.value.clone())
    }

    /// Returns what the participant has reported.
    pub fn report(&self) -> TablesReport {
        self.0.borrow().report.clone()
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut result = None;
        self.0.send_modify(|state| result = Some(change(state)));
        result.expect("the closure has run")
    }

    async fn wait(&self, ms: u32, is_over: impl FnMut(&State) -> bool) -> bool {
        timeout(Duration::from_millis(ms.into()), self.0.subscribe().wait_for(is_over)).await.is_ok()
    }
}

impl State {
    fn changes(&self, table: &str) -> &[wire::TableRow] {
        self.changes.get(table).map_or(&[], Vec::as_slice)
    }

    fn row(&self, table: &str, key: &str) -> Option<&wire::TableRow> {
        self.changes(table).iter().rfind(|row| row.key == key).filter(|row| !row.deleted)
    }

    fn push(&mut self, table: &str, key: &str, value: Option<Vec<u8>>) -> u64 {
        let (mut row, revision) = (wire::TableRow::default(), self.changes(table).len() as u64 + 1);
        (row.key, row.mod_rev, row.deleted) = (key.to_owned(), revision, value.is_none());
        row.value = value.unwrap_or_default();
        self.changes.entry(table.to_owned()).or_default().push(row);
        revision
    }
}

fn tables(node: &Node) -> Result<&Tables, Status> {
    node.enter()?;
    Some(node.catalog.tables()).filter(|it| it.0.borrow().is_enabled).ok_or_else(|| Status::unimplemented(""))
}

#[tonic::async_trait]
impl wire::tables_server::Tables for Node {
    async fn read_rows(&self, request: Request<wire::ReadRowsRequest>) -> Answer<wire::ReadRowsResponse> {
        let (tables, request) = (tables(self)?, request.into_inner());
        let cluster = format!("{}.", self.catalog.lock().cluster_id);
        let after: Option<usize> = request.cursor.strip_prefix(&cluster).and_then(|text| text.parse().ok());
        if let Some(after) = after {
            tables.wait(request.wait_ms, |state| state.changes(&request.table).len() != after).await;
        }
        let mut response = wire::ReadRowsResponse::default();
        response.header = self.header();
        let state = tables.0.borrow();
        let changes = state.changes(&request.table);
        let new = after.and_then(|after| changes.get(after..));
        response.reset_rows = new.is_none();
        response.rows.extend(
            new.unwrap_or(changes).iter().filter(|row| row.key.starts_with(&request.prefix)).cloned(),
        );
        (response.table_revision, response.cursor) =
            (changes.len() as u64, format!("{cluster}{}", changes.len()));
        Ok(response.into())
    }

    async fn write_rows(&self, request: Request<wire::WriteRowsRequest>) -> Answer<wire::WriteRowsResponse> {
        let wire::WriteRowsRequest { table, writes, .. } = request.into_inner();
        let mod_rev = |state: &State, key: &str| state.row(&table, key).map_or(0, |row| row.mod_rev);
        let mut response = wire::WriteRowsResponse::default();
        response.header = self.header();
        tables(self)?.change(|state| {
            if writes.iter().any(|write| write.expected.is_some_and(|rev| rev != mod_rev(state, &write.key)))
            {
                return Err(refused(tonic::Code::Aborted, "PRECONDITION", "precondition failed"));
            }
            for write in writes {
                if write.delete || write.value.is_some() {
                    state.push(&table, &write.key, write.value);
                }
                response.mod_revs.push(mod_rev(state, &write.key));
            }
            response.table_revision = state.changes(&table).len() as u64;
            Ok(response.into())
        })
    }

    /// Waits for the revision, and ignores problems.
    async fn wait_table(&self, request: Request<wire::WaitTableRequest>) -> Answer<wire::WaitTableResponse> {
        use wire::barrier_response::Outcome;
        let request = request.into_inner();
        let is_served = |state: &State| {
            state.report.revisions.get(&request.table).is_none_or(|served| *served >= request.table_revision)
        };
        let holds = tables(self)?.wait(request.deadline_ms(), is_served).await;
        let outcome = if holds { Outcome::Confirmed } else { Outcome::TimedOut }.into();
        let mut response = wire::WaitTableResponse::default();
        response.header = self.header();
        response.barrier =
            Some(wire::BarrierResponse { outcome, confirmed: holds.into(), ..Default::default() });
        Ok(response.into())
    }

    async fn report(&self, request: Request<wire::ReportRequest>) -> Answer<wire::ReportResponse> {
        let (tables, request) = (tables(self)?, request.into_inner());
        let base = request.acknowledgement.clone().unwrap_or_default();
        let mut response = wire::ReportResponse::default();
        response.header = self.header();
        let is_update = base.base_seq != 0;
        if is_update && tables.0.borrow().report.features.is_empty() {
            response.set_result(wire::acknowledge_response::Result::SendAll);
            return Ok(response.into());
        }
        response.result = self.acknowledge(Request::new(base)).await?.into_inner().result;
        tables.change(|State { report, .. }| {
            report.features.clone_from(&request.features);
            report.revisions = request.tables.iter().map(|at| (at.table.clone(), at.revision)).collect();
            report.problems.retain(|_, _| is_update);
            for problem in &request.problems {
                let key = (problem.table.clone(), problem.key.clone());
                match problem.kind() {
                    Kind::Unspecified => report.problems.remove(&key),
                    kind => {
                        report.problems.insert(key, format!("{}: {}", kind.as_str_name(), problem.reason))
                    }
                };
            }
            report.last = request;
        });
        Ok(response.into())
    }

    async fn restore_rows(&self, _: Request<wire::RestoreRowsRequest>) -> Answer<wire::RestoreRowsResponse> {
        Err(Status::unimplemented("not supported by the fake"))
    }

    async fn list_reports(&self, _: Request<wire::ListReportsRequest>) -> Answer<wire::ListReportsResponse> {
        Err(Status::unimplemented("not supported by the fake"))
    }
}
