//! The fake registry's calls for tables.

use flux_records::Notice;
use proto::registry::v1 as wire;
use tonic::Status;
use wire::table_problem::Kind;

use super::node::{Answer, Node, refused};
use super::tables::{State, Tables};

fn tables(node: &Node) -> Result<&Tables, Status> {
    node.enter()?;
    Ok(node.catalog.tables())
}

impl Node {
    pub(super) async fn read_rows(self, request: wire::ReadRowsRequest) -> Answer<wire::ReadRowsResponse> {
        let tables = tables(&self)?;
        let cluster = format!("{}.", self.catalog.lock().cluster_id);
        let after: Option<usize> = request.cursor.strip_prefix(&cluster).and_then(|text| text.parse().ok());
        if let Some(after) = after {
            tables.wait(request.wait_ms, |state| state.changes(&request.table).len() != after).await;
        }
        let mut response = wire::ReadRowsResponse { header: self.header(), ..Default::default() };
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

    pub(super) async fn write_rows(self, request: wire::WriteRowsRequest) -> Answer<wire::WriteRowsResponse> {
        let wire::WriteRowsRequest { table, writes, .. } = request;
        let mod_rev = |state: &State, key: &str| state.row(&table, key).map_or(0, |row| row.mod_rev);
        let mut response = wire::WriteRowsResponse { header: self.header(), ..Default::default() };
        tables(&self)?.change(|state| {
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
    pub(super) async fn wait_table(self, request: wire::WaitTableRequest) -> Answer<wire::WaitTableResponse> {
        use wire::barrier_response::Outcome;
        let is_served = |state: &State| {
            state.report.revisions.get(&request.table).is_none_or(|served| *served >= request.table_revision)
        };
        let holds = tables(&self)?.wait(request.deadline_ms(), is_served).await;
        let outcome = if holds { Outcome::Confirmed } else { Outcome::TimedOut }.into();
        let response = wire::WaitTableResponse {
            header: self.header(),
            barrier: Some(wire::BarrierResponse { outcome, confirmed: holds.into(), ..Default::default() }),
            ..Default::default()
        };
        Ok(response.into())
    }

    pub(super) async fn report(self, request: wire::ReportRequest) -> Answer<wire::ReportResponse> {
        let tables = tables(&self)?;
        let base = request.acknowledgement.clone().unwrap_or_default();
        let mut response = wire::ReportResponse { header: self.header(), ..Default::default() };
        let is_update = base.base_seq != 0;
        if is_update && tables.0.borrow().report.features.is_empty() {
            response.set_result(wire::acknowledge_response::Result::SendAll);
            return Ok(response.into());
        }
        response.result = self.clone().acknowledge(base).await?.into_inner().result;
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
            report.notices.retain(|_, _| is_update);
            for ended in request.ended_notices.iter().filter_map(|json| Notice::decode(json)) {
                report.notices.remove(&ended.key());
            }
            let notices = request.notices.iter().filter_map(|json| Notice::decode(json));
            report.notices.extend(notices.map(|notice| (notice.key(), notice)));
            if let Some(batch) = request.traffic.as_ref().filter(|batch| batch.number > report.last_batch) {
                report.add(batch);
            }
            report.last = request;
        });
        Ok(response.into())
    }
}
