//! Reads, writes and barriers of the catalog's tables, on any node. The features that own the tables build their calls
//! on these. `feed` serves the followers of a table, and `backup` saves and restores rows. `saved_keys` does that for
//! the key store, which a backup holds as a table.

mod backup;
mod feed;
mod saved_keys;

use std::time::Duration;

use flux_records::drain::HostDrain;
use flux_records::{Notice, Topic};
use registry_catalog::{
    Catalog, Command, Effect, Outcome, Refusal, Role, ServiceName,
    tables::{self, RowWrite, Table, Written},
};
use registry_deploys::barriers::{NoticeFilter, ParticipantReport, TableBarrier, TableVerdict};
use tokio::time::Instant;

pub use self::{
    backup::RestoredRows,
    feed::{RowsPage, RowsRequest},
};
use super::{Answer, Caller, Consistency, Core, Error, Registry, refused, unexpected};
use crate::{
    access::Need,
    leader::{Call, Response},
};

impl Registry {
    /// Changes rows for a client that keeps its own records, which only the owners of certificates and `registryctl hosts drain`
    /// do.
    pub async fn write_own_rows(
        &self,
        table: Table,
        writes: Vec<RowWrite>,
        caller: Caller,
    ) -> Result<Answer<Written>, Error> {
        let core = self.authorize("write_rows", Need::Certificates)?;
        if table == Table::Pauses && writes.iter().all(|it| HostDrain::host_of(&it.key).is_some()) {
            self.require("write_rows", Need::Admin)?;
        } else if table != Table::Certificates {
            return Err(refused(format!(
                "the table {table} cannot be written directly: use the calls for {table}"
            )));
        }
        self.write_rows(core, "write_rows", table, writes, caller).await
    }

    /// Waits up to `timeout` until a barrier holds or fails, and returns its state.
    pub async fn wait_table(
        &self,
        barrier: TableBarrier,
        timeout: Duration,
    ) -> Result<Answer<TableVerdict>, Error> {
        let core = self.authorize("wait_table", self.need_for_reports(Some(barrier.table)))?;
        for key in barrier.keys.iter().filter(|key| !self.may_see_problem(barrier.table, key)) {
            match barrier.table.service_of(key) {
                Some(service) => {
                    self.require("wait_table", Need::Service(Role::Read, &ServiceName::new(service)?))?
                }
                None => self.require("wait_table", to_read(barrier.table))?,
            }
        }
        let _permit = core.wait_permit(&core.deploys.barriers, "barriers waiting")?;
        self.while_valid(Box::pin(core.await_table(barrier, timeout))).await
    }

    /// Lists the participants, each with the problems in `table` under `prefix` and the notices of `topic` that the
    /// caller may see. With `service`, only the notices about that service are listed.
    pub async fn reports(
        &self,
        table: Option<Table>,
        prefix: &str,
        topic: Option<Topic>,
        service: Option<&ServiceName>,
    ) -> Result<Answer<Vec<ParticipantReport>>, Error> {
        let subject = (topic == Some(Topic::Certificates)).then_some(Table::Certificates).or(table);
        let need = service.map_or_else(|| self.need_for_reports(subject), |name| Need::read(Some(name)));
        let core = self.authorize("list_reports", need)?;
        let notices = topic.map(|topic| NoticeFilter { topic, service: service.map(ToString::to_string) });
        let mut answer = core.reports(table, prefix, notices).await?;
        answer.value.retain(|report| {
            report.status.service.as_ref().is_none_or(|service| self.may_see_participant(Some(service)))
        });
        for report in &mut answer.value {
            report.problems.retain(|(table, key, _)| self.may_see_problem(*table, key));
            report.notices.retain(|notice| self.may_see_notice(notice));
        }
        Ok(answer)
    }

    /// Proposes writes that the caller has been authorized for. The audit log names `operation` and the keys.
    pub(super) async fn write_rows(
        &self,
        core: &Core,
        operation: &'static str,
        table: Table,
        writes: Vec<RowWrite>,
        caller: Caller,
    ) -> Result<Answer<Written>, Error> {
        tables::validate(table, &writes)?;
        let command = Command::WriteRows { table, writes: writes.clone() };
        let Effect { revision, outcome } = self.propose_as(core, operation, command, caller).await?;
        match outcome {
            Outcome::RowsWritten(written) => Ok(core.answer_at(revision, written)),
            Outcome::Refused(Refusal::RowChanged { write, current }) => {
                let key = writes.get(write as usize).map(|write| write.key.to_string()).unwrap_or_default();
                Err(Error::RowChanged { key, current })
            }
            other => Err(write_refused(table, &other)),
        }
    }

    /// Returns the grant by which the caller may learn how far the balancers have followed `table`.
    fn need_for_reports(&self, table: Option<Table>) -> Need<'static> {
        let has_grant = table == Some(Table::Certificates) && self.identity().meets(Need::Certificates);
        if has_grant { Need::Certificates } else { Need::read(None) }
    }

    /// Returns whether the caller may see what balancers report under `key`. The key of a certificate's problem is its
    /// host, or a word without a dot if it concerns all hosts.
    fn may_see_problem(&self, table: Table, key: &str) -> bool {
        let identity = self.identity();
        let is_own_host = || !key.contains('.') || identity.grants().allows_route(Some(key));
        identity.allows_all(Role::Read)
            || self.may_read_row(table, key)
            || (table == Table::Certificates && is_own_host())
    }

    fn may_see_notice(&self, notice: &Notice) -> bool {
        let (identity, key) = (self.identity(), notice.key());
        match key.topic {
            Topic::Certificates => {
                self.may_see_problem(Table::Certificates, notice.host().unwrap_or_default())
            }
            _ => {
                identity.allows_all(Role::Read)
                    || ServiceName::new(key.service).is_ok_and(|name| identity.allows(Role::Read, &name))
            }
        }
    }

    /// Returns whether the caller may read the row `key`.
    pub(super) fn may_read_row(&self, table: Table, key: &str) -> bool {
        let identity = self.identity();
        match table.service_of(key) {
            Some(_) if identity.allows_all(Role::Read) => true,
            Some(service) => ServiceName::new(service).is_ok_and(|name| identity.allows(Role::Read, &name)),
            None => identity.meets(to_read(table)),
        }
    }
}

impl Core {
    /// Runs a short query of the tables as a linearizable read.
    pub(super) async fn read_fresh<T>(&self, query: impl FnOnce(&Catalog) -> T) -> Result<Answer<T>, Error> {
        self.fresh(Consistency::Linearizable, 0).await?;
        Ok(self.read(query))
    }

    /// Waits up to `timeout` until a barrier holds or fails. The wait continues across a change of leader.
    pub(super) async fn await_table(
        &self,
        barrier: TableBarrier,
        timeout: Duration,
    ) -> Result<Answer<TableVerdict>, Error> {
        let until = Instant::now() + timeout;
        loop {
            let call = Call::WaitTable { barrier: barrier.clone(), hold: Duration::ZERO };
            match self.ask_leader(call, until, &mut false).await? {
                (_, Response::TableVerdict(verdict)) if !verdict.is_decided() && Instant::now() < until => {}
                (revision, Response::TableVerdict(verdict)) => return Ok(self.answer_at(revision, verdict)),
                _ => return Err(unexpected()),
            }
        }
    }

    /// Returns what the participants have reported to the leader.
    pub(super) async fn reports(
        &self,
        table: Option<Table>,
        prefix: &str,
        notices: Option<NoticeFilter>,
    ) -> Result<Answer<Vec<ParticipantReport>>, Error> {
        let call = Call::ListReports { table, prefix: prefix.to_owned(), notices };
        match self.ask_leader(call, Instant::now(), &mut false).await? {
            (revision, Response::Reports(reports)) => Ok(self.answer_at(revision, reports)),
            _ => Err(unexpected()),
        }
    }
}

/// Returns what it takes to read any row of a table.
fn to_read(table: Table) -> Need<'static> {
    match table {
        Table::Routes | Table::Deploys | Table::Pauses | Table::Placements | Table::Orders | Table::Jobs => {
            Need::read(None)
        }
        Table::Certificates => Need::Certificates,
        Table::Hosts | Table::Claims => Need::Admin,
    }
}

/// Converts the outcomes that any command that writes to `table` can have instead of its own.
pub(super) fn write_refused(table: Table, outcome: &Outcome) -> Error {
    match outcome {
        Outcome::Refused(Refusal::Full) => {
            let tables::Limits { rows, total_bytes, .. } = table.limits();
            refused(format!(
                "the registry holds at most {rows} records of {table}, with {} MiB in all: remove unused ones",
                total_bytes >> 20
            ))
        }
        Outcome::Refused(Refusal::StaleSequence) => Error::StaleSequence,
        _ => {
            let why = "was used for another request of this client: use a new number for each request";
            Error::Invalid { field: "seq".into(), why: why.into() }
        }
    }
}
