//! The `Tables` service and its REST routes.

mod convert;

use std::time::Duration;

use axum::{
    Router, extract,
    routing::{get, post},
};
use proto::registry::v1::{
    self as pb,
    tables_server::{Tables, TablesServer},
};
use registry_catalog::{
    barriers::TableBarrier,
    tables::{RowWrite, Table, WRITES_MAX},
};
use registry_core::registry::{Answer, Error, RowsRequest};
use tonic::codec::CompressionEncoding::Gzip;
use tower::util::MapRequest;

use super::{
    client::{Client, grpc, rest},
    convert::{acknowledgement, deadline, receipt, unconfirmed, verdict},
};
use crate::api::{
    Api,
    convert::{header, invalid},
    request::within,
};

/// Maximum duration of a long poll. A longer `wait_ms` is shortened.
const POLL_MAX: Duration = Duration::from_secs(60);

/// Routes for the REST calls and the gRPC service.
pub fn routes(api: &Api) -> Router<Api> {
    let service = TablesServer::new(api.clone()).max_decoding_message_size(api.limits.message_bytes_max);
    let limit = api.limits.body_timeout;
    let timed = move |request: extract::Request| request.map(|body| within(limit, body));
    Router::new()
        .route("/v1/tables/{table}/rows", get(rest!(read_rows)).post(rest!(write_rows)))
        .route("/v1/tables/{table}/restore", post(rest!(restore_rows)))
        .route("/v1/tables/{table}/wait", post(rest!(wait_table)))
        .route("/v1/reports", get(rest!(list_reports)).post(rest!(report)))
        .route_service("/registry.v1.Tables/{*call}", MapRequest::new(service.accept_compressed(Gzip), timed))
}

/// Returns the operation label of a REST route or gRPC path of this service.
pub fn operation(method: &http::Method, path: &str) -> Option<&'static str> {
    Some(match path.strip_prefix("/registry.v1.Tables/").unwrap_or(path) {
        "/v1/tables/{table}/rows" if method != http::Method::POST => "read_rows",
        "/v1/reports" if method != http::Method::POST => "list_reports",
        "ReadRows" => "read_rows",
        "WriteRows" | "/v1/tables/{table}/rows" => "write_rows",
        "RestoreRows" | "/v1/tables/{table}/restore" => "restore_rows",
        "WaitTable" | "/v1/tables/{table}/wait" => "wait_table",
        "Report" | "/v1/reports" => "acknowledge",
        "ListReports" => "list_reports",
        _ => return None,
    })
}

async fn read_rows(request: pb::ReadRowsRequest, client: Client) -> Result<pb::ReadRowsResponse, Error> {
    let wait = Duration::from_millis(request.wait_ms.into()).min(POLL_MAX);
    let request =
        RowsRequest { table: request.table.parse()?, prefix: request.prefix, cursor: request.cursor, wait };
    let answer = client.until_shutdown(Box::pin(client.registry.read_rows(request, client.peer))).await?;
    let (mut response, page) = (pb::ReadRowsResponse::default(), answer.value);
    response.header = Some(header(&answer.header));
    response.rows = page.changes.into_iter().map(convert::row).collect();
    (response.reset_rows, response.more) = (page.reset, page.more);
    (response.table_revision, response.cursor) = (page.revision, page.cursor);
    Ok(response)
}

async fn write_rows(request: pb::WriteRowsRequest, client: Client) -> Result<pb::WriteRowsResponse, Error> {
    let writes = request.writes.into_iter().map(convert::write).collect::<Result<_, _>>()?;
    let caller = client.numbered_caller(request.by, request.why, request.client, request.seq)?;
    let answer = client.registry.write_own_rows(request.table.parse()?, writes, caller).await?;
    let mut response = pb::WriteRowsResponse::default();
    response.header = Some(header(&answer.header));
    (response.table_revision, response.mod_revs) = (answer.value.revision, answer.value.mod_revs);
    Ok(response)
}

async fn restore_rows(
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
    let answer = match request.table.parse()? {
        Table::Routes => Box::pin(super::routes::restore(registry, rows, replace, caller)).await?,
        table => registry.restore_rows(table, rows.into_iter().map(write).collect(), replace, caller).await?,
    };
    let mut response = pb::RestoreRowsResponse::default();
    response.header = Some(header(&answer.header));
    (response.restored, response.skipped) = (answer.value.restored, answer.value.skipped);
    Ok(response)
}

async fn wait_table(request: pb::WaitTableRequest, client: Client) -> Result<pb::WaitTableResponse, Error> {
    let table: Table = request.table.parse()?;
    let feature = if request.feature.is_empty() { request.table } else { request.feature };
    convert::check_features("feature", std::slice::from_ref(&feature))?;
    convert::check_keys(&request.keys)?;
    let (revision, keys, strict) = (request.table_revision, request.keys, request.strict);
    let barrier = TableBarrier { table, revision, feature, keys, strict };
    let wait = client.registry.wait_table(barrier, deadline(request.deadline_ms)?);
    let answer = client.until_shutdown(Box::pin(wait)).await?;
    let mut response = pb::WaitTableResponse::default();
    response.header = Some(header(&answer.header));
    response.failed = unconfirmed(answer.value.failed);
    let barrier = verdict(Answer { header: answer.header, value: answer.value.verdict });
    response.barrier = Some(pb::BarrierResponse { header: None, ..barrier });
    Ok(response)
}

async fn report(mut request: pb::ReportRequest, client: Client) -> Result<pb::ReportResponse, Error> {
    let mut base = request.acknowledgement.take().ok_or_else(|| invalid("acknowledgement", "is missing"))?;
    let cluster_id = std::mem::take(&mut base.cluster_id);
    let extension = convert::extension(request, &client.registry.header().cluster_id)?;
    let answer = receipt(client.registry.report(&cluster_id, acknowledgement(base)?, Some(extension)).await?);
    let mut response = pb::ReportResponse::default();
    (response.header, response.result) = (answer.header, answer.result);
    Ok(response)
}

async fn list_reports(
    request: pb::ListReportsRequest,
    client: Client,
) -> Result<pb::ListReportsResponse, Error> {
    let table = Some(&request.table).filter(|name| !name.is_empty()).map(|name| name.parse()).transpose()?;
    convert::check_keys(std::slice::from_ref(&request.prefix))?;
    let answer = client.registry.reports(table, &request.prefix).await?;
    let mut response = pb::ListReportsResponse::default();
    response.header = Some(header(&answer.header));
    response.reports = answer.value.into_iter().map(|it| convert::report(it, &answer.header)).collect();
    Ok(response)
}

grpc! {
    Tables:
    read_rows: read_rows(ReadRowsRequest) -> ReadRowsResponse,
    write_rows: write_rows(WriteRowsRequest) -> WriteRowsResponse,
    restore_rows: restore_rows(RestoreRowsRequest) -> RestoreRowsResponse,
    wait_table: wait_table(WaitTableRequest) -> WaitTableResponse,
    report: report(ReportRequest) -> ReportResponse,
    list_reports: list_reports(ListReportsRequest) -> ListReportsResponse,
}
