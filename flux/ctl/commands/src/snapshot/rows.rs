//! Restores the rows of the registry's tables.

use std::mem::take;

use flux_records::history::DataSource;
use flux_records::{Limits, Table};
use flux_session::CliError;
use prost::Message;
use proto::registry::v1 as wire;

use super::file::BackupFile;
use super::flags::Revert;
use super::index::Row;
use super::job::{BATCH_BYTES, Job};
use super::record::{Record, Route};
use super::rules::{Action, Rules};

/// The registry's limit on the rows of one request.
const BATCH_ROWS: usize = 256;

/// Fails if the restore would take a table beyond its limits.
pub(super) fn check_room(rules: &Rules<'_>, file: &mut BackupFile) -> Result<(), CliError> {
    let (saved, live) = (&rules.both.saved, &rules.both.live);
    for table in Table::ALL {
        let (mut count, mut bytes) =
            (live.rows(table).count(), live.rows(table).map(|row| row.bytes as usize).sum::<usize>());
        if count == 0 {
            continue;
        }
        let mut change = |old: Option<&Row>, new: Option<&Row>| {
            let size = |row: Option<&Row>| row.map_or(0, |row| row.bytes as usize);
            count = (count + usize::from(new.is_some())).saturating_sub(usize::from(old.is_some()));
            bytes = (bytes + size(new)).saturating_sub(size(old));
        };
        for row in file.rows(table)? {
            let row = row?;
            if matches!(rules.row(table, &row), Action::Add | Action::Overwrite) {
                change(live.row(table, &row.key), saved.row(table, &row.key));
            }
        }
        for (_, key) in rules.both.other_rows.keys().filter(|key| key.0 == table) {
            if rules.other_row(table, key) == Action::Remove {
                change(live.row(table, key), None);
            }
        }
        let Limits { rows, total_bytes, .. } = table.limits();
        if count > rows || bytes > total_bytes {
            return Err(CliError::Refused {
                what: format!(
                    "the restore would leave {count} records of {table} with {bytes} bytes; the limits are {rows} and {total_bytes}"
                ),
                hint: "nothing was restored; remove unused records, or restore into an empty cluster"
                    .to_owned(),
            });
        }
    }
    Ok(())
}

/// Restores one table. Removals come first, because they free room and hosts.
pub(super) async fn restore(
    job: &mut Job<'_, '_>,
    file: &mut BackupFile,
    table: Table,
) -> Result<(), CliError> {
    if table == Table::Pauses {
        // The end of a stop must not publish a route that is about to go.
        remove_others(job, Table::Routes).await?;
    }
    remove_others(job, table).await?;
    if !file.has(table) {
        return Ok(());
    }
    let (mut added, mut overwritten) = (Batch::new(table, false), Batch::new(table, true));
    let skipped = job.tally.skipped();
    // Routes with a policy come first, so that no other route serves their requests meanwhile. Shared routes must
    // follow those of the host's owner.
    let is_early = |row: &wire::TableRow| {
        table == Table::Routes
            && matches!(Route::read(&row.value), Route { policy: Some(_), is_shared: false, .. })
    };
    let passes: &[bool] = if table == Table::Routes { &[true, false] } else { &[false] };
    for early in passes {
        for row in file.rows(table)? {
            let row = row?;
            if is_early(&row) != *early {
                continue;
            }
            let action = job.rules.row(table, &row);
            job.report(&Record::row(table, &row), &action)?;
            if table == Table::Routes && matches!(action, Action::Add | Action::Overwrite) {
                job.policies.extend(Route::read(&row.value).policy);
            }
            match action {
                Action::Add => added.push(job, row).await?,
                Action::Overwrite => overwritten.push(job, row).await?,
                Action::Keep | Action::Remove | Action::Skip(_) | Action::Ignore => {}
            }
        }
        overwritten.send(job).await?;
        added.send(job).await?;
        let may_lack_some = job.tally.skipped() > skipped || !job.flags.only.is_empty();
        if *early && may_lack_some && !job.flags.dry_run {
            keep_skipped_policies(job, file).await?;
        }
    }
    Ok(())
}

/// Keeps the remaining routes from serving the requests of a protected route that could not be restored.
async fn keep_skipped_policies(job: &mut Job<'_, '_>, file: &mut BackupFile) -> Result<(), CliError> {
    let read = job.rules.both.read_table(job.session, Table::Routes, false).await;
    read.map_err(|error| job.failed("routes", error))?;
    for row in file.rows(Table::Routes)? {
        let (row, both) = (row?, &mut job.rules.both);
        let is_wanted =
            job.flags.reverts(Revert::RemovedRoutes) || !both.was_removed(Table::Routes, &row.key);
        let route = Route::read(&row.value);
        if is_wanted && !route.is_shared && both.live.row(Table::Routes, &row.key).is_none() {
            both.protect(&row.key, &route);
        }
    }
    Ok(())
}

/// Records the backup from which a new cluster is filled, so that an older one cannot undo the removals between them.
pub(super) async fn record_source(job: &mut Job<'_, '_>) -> Result<(), CliError> {
    let both = &job.rules.both;
    let source = DataSource { cluster_id: both.saved.cluster_id.clone(), index: both.saved_index };
    let row =
        wire::TableRow { key: DataSource::KEY.to_owned(), value: source.encode(), ..Default::default() };
    let mut batch = Batch::new(Table::Hosts, true);
    batch.push(job, row).await?;
    batch.send(job).await
}

async fn remove_others(job: &mut Job<'_, '_>, table: Table) -> Result<(), CliError> {
    let others: Vec<_> = job.rules.both.other_rows.extract_if(.., |key, _| key.0 == table).collect();
    let mut removed = Batch::new(table, true);
    for ((_, key), record) in others {
        let action = job.rules.other_row(table, &key);
        job.report(&record, &action)?;
        if action == Action::Remove {
            let mut row = wire::TableRow::default();
            (row.key, row.deleted) = (key, true);
            removed.push(job, row).await?;
        }
    }
    removed.send(job).await
}

/// Collects rows into requests.
struct Batch {
    table: Table,
    replace: bool,
    rows: Vec<wire::TableRow>,
    bytes: usize,
}

impl Batch {
    fn new(table: Table, replace: bool) -> Batch {
        Batch { table, replace, rows: Vec::new(), bytes: 0 }
    }

    async fn push(&mut self, job: &mut Job<'_, '_>, row: wire::TableRow) -> Result<(), CliError> {
        self.bytes += row.encoded_len();
        self.rows.push(row);
        if self.bytes >= BATCH_BYTES || self.rows.len() == BATCH_ROWS { self.send(job).await } else { Ok(()) }
    }

    async fn send(&mut self, job: &mut Job<'_, '_>) -> Result<(), CliError> {
        let (mut request, table) = (wire::RestoreRowsRequest::default(), self.table.as_str());
        (request.table, request.replace, request.rows) =
            (table.to_owned(), self.replace, take(&mut self.rows));
        self.bytes = 0;
        if request.rows.is_empty() || job.flags.dry_run {
            return Ok(());
        }
        let kind = Record::row(self.table, &request.rows[0]).kind;
        let reply = job.session.call(request).await.map_err(|error| job.failed(table, error))?.value;
        job.tally.refused(kind, reply.skipped.len() as u32);
        reply.skipped.iter().for_each(|why| job.log(&format!("skipped a {kind}: {why}")));
        Ok(())
    }
}
