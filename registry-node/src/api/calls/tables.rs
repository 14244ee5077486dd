//! The `Tables` service.

mod convert;
mod sync;

use std::time::Duration;

use flux_records::{Notice, Topic};
use proto::{backup::KEYS_TABLE, registry::v1 as pb};
use registry_catalog::tables::{RowWrite, Table, WRITES_MAX};
use registry_core::registry::{Answer, Error, RowsRequest};
use registry_deploys::barriers::{Problem, ProblemKind, TableBarrier};

pub use self::sync::{over_grpc as sync_over_grpc, over_rest as sync_over_rest};
use super::client::Client;
use crate::api::convert::{
    barriers::{acknowledgement, deadline, receipt, unconfirmed, verdict},
    header, invalid, service_filter,
};

/// Maximum duration of a long poll. A longer `wait_ms` is shortened.
const POLL_MAX: Duration = Duration::from_secs(60);

pub async fn read_rows(request: pb::ReadRowsRequest, client: Client) -> Result<pb::ReadRowsResponse, Error> {
    let wait = Duration::from_millis(request.wait_ms.into()).min(POLL_MAX);
    let request = RowsRequest {
        table: request.table.parse()?,
        prefix: request.prefix,
        cursor: request.cursor,
        wait,
        with_deleted: request.with_deleted,
        history: request.history,
    };
    let answer = client.until_shutdown(Box::pin(client.registry.read_rows(request, client.peer))).await?;
    let (mut response, page) = (pb::ReadRowsResponse::default(), answer.value);
    response.header = Some(header(&answer.header));
    response.rows = page.changes.into_iter().map(convert::row).collect();
    (response.reset_rows, response.more) = (page.reset, page.more);
    (response.table_revision, response.cursor) = (page.revision, page.cursor);
    (response.history, response.history_lost) = (page.history, page.history_lost);
    Ok(response)
}

pub async fn write_rows(
    request: pb::WriteRowsRequest,
    client: Client,
) -> Result<pb::WriteRowsResponse, Error> {
    let writes = request.writes.into_iter().map(convert::write).collect::<Result<_, _>>()?;
    let caller = client.numbered_caller(request.by, request.why, request.client, request.seq)?;
    let answer = client.registry.write_own_rows(request.table.parse()?, writes, caller).await?;
    Ok(pb::WriteRowsResponse {
        header: Some(header(&answer.header)),
        table_revision: answer.value.revision,
        mod_revs: answer.value.mod_revs,
    })
}

pub async fn restore_rows(
    request: pb::RestoreRowsRequest,
    client: Client,
) -> Result<pb::RestoreRowsResponse, Error> {
    let write = |row: pb::TableRow| {
        if row.deleted { RowWrite::delete(row.key) } else { RowWrite::put(row.key, row.value) }
    };
    let (registry, rows, replace) = (&client.registry, request.rows, request.replace);
    if rows.len() > WRITES_MAX {
        let why = format!(
            "has {} entries; at most {WRITES_MAX} are allowed: split them into several calls",
            rows.len()
        );
        return Err(invalid("rows", why));
    }
    let caller = client.caller(String::new(), "restored from a backup".to_owned())?;
    let answer = match request.table.parse::<Table>() {
        _ if request.table == KEYS_TABLE => Box::pin(registry.restore_keys(rows, replace, caller)).await?,
        Ok(Table::Routes) => Box::pin(super::routes::restore(registry, rows, replace, caller)).await?,
        table => {
            registry.restore_rows(table?, rows.into_iter().map(write).collect(), replace, caller).await?
        }
    };
    Ok(pb::RestoreRowsResponse {
        header: Some(header(&answer.header)),
        restored: answer.value.restored,
        skipped: answer.value.skipped,
    })
}

pub async fn wait_table(
    request: pb::WaitTableRequest,
    client: Client,
) -> Result<pb::WaitTableResponse, Error> {
    let table: Table = request.table.parse()?;
    convert::check_keys(&request.keys)?;
    let (revision, keys, strict) = (request.table_revision, request.keys, request.strict);
    let barrier = TableBarrier { table, revision, feature: request.table, keys, strict };
    let wait = client.registry.wait_table(barrier, deadline(request.deadline_ms)?);
    let answer = client.until_shutdown(Box::pin(wait)).await?;
    let mut response = pb::WaitTableResponse {
        header: Some(header(&answer.header)),
        failed: unconfirmed(answer.value.failed),
        ..Default::default()
    };
    let barrier = verdict(Answer { header: answer.header, value: answer.value.verdict });
    response.barrier = Some(pb::BarrierResponse { header: None, ..barrier });
    Ok(response)
}

pub async fn report(mut request: pb::ReportRequest, client: Client) -> Result<pb::ReportResponse, Error> {
    let mut base = request.acknowledgement.take().ok_or_else(|| invalid("acknowledgement", "is missing"))?;
    let cluster_id = std::mem::take(&mut base.cluster_id);
    let histories = convert::histories(&mut request)?;
    let is_plain =
        request.features.is_empty() && !(histories.feed.is_empty() && histories.earlier.is_empty());
    let extension = (!is_plain).then_some(convert::extension(request, &client.registry.header().cluster_id)?);
    let answer =
        receipt(client.registry.report(&cluster_id, acknowledgement(base)?, extension, &histories).await?);
    let mut response = pb::ReportResponse::default();
    (response.header, response.result) = (answer.header, answer.result);
    Ok(response)
}

pub async fn list_reports(
    request: pb::ListReportsRequest,
    client: Client,
) -> Result<pb::ListReportsResponse, Error> {
    let table = Some(&request.table).filter(|name| !name.is_empty()).map(|name| name.parse()).transpose()?;
    convert::check_keys(std::slice::from_ref(&request.prefix))?;
    let topic = match request.topic.as_str() {
        // The SDK of 0.1.6 asks for this table in a drain, to learn how long the requests may take.
        "" => (table == Some(Table::Placements)).then_some(Topic::Drains),
        name => Some(name.parse().map_err(|_| invalid("topic", "is not a topic of notices"))?),
    };
    let service = service_filter(request.service)?;
    let mut answer = client.registry.reports(table, &request.prefix, topic, service.as_ref()).await?;
    for report in answer.value.iter_mut().filter(|_| request.topic.is_empty()) {
        for notice in std::mem::take(&mut report.notices) {
            if let Notice::ResponseTimeout { service, timeout_ms } = notice {
                let problem = Problem { kind: ProblemKind::Notice, reason: timeout_ms.to_string() };
                report.problems.push((Table::Placements, format!("{service}\tresponse-timeout"), problem));
            }
        }
    }
    Ok(pb::ListReportsResponse {
        header: Some(header(&answer.header)),
        reports: answer.value.into_iter().map(|it| convert::report(it, &answer.header)).collect(),
    })
}
