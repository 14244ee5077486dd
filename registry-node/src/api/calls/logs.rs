//! The `Logs` service.

use std::time::Duration;

use prost::Message;
use proto::registry::v1 as pb;
use registry_catalog::{ServiceName, check_label, check_name};
use registry_core::registry::{Error, LogSource};

use super::client::Client;
use crate::api::convert::header;

/// The most text in a page.
const PAGE_BYTES_MAX: usize = 256 << 10;

pub async fn list_log_sources(
    request: pb::ListLogSourcesRequest,
    client: Client,
) -> Result<pb::ListLogSourcesResponse, Error> {
    let answer = Box::pin(client.registry.log_sources(ServiceName::new(request.service)?)).await?;
    let mut response =
        pb::ListLogSourcesResponse { header: Some(header(&answer.header)), ..Default::default() };
    for LogSource { id, host } in answer.value {
        let mut source = pb::LogSource::default();
        (source.id, source.host) = (id, host);
        response.sources.push(source);
    }
    Ok(response)
}

pub async fn read_logs(request: pb::ReadLogsRequest, client: Client) -> Result<pb::ReadLogsResponse, Error> {
    check_name("id", &request.id)?;
    let read =
        Box::pin(client.registry.read_logs(ServiceName::new(request.service)?, request.id, request.position));
    let answer = client.until_shutdown(read).await?;
    Ok(pb::ReadLogsResponse {
        header: Some(header(&answer.header)),
        page: answer.value.and_then(|page| pb::LogPage::decode(page.as_slice()).ok()),
    })
}

pub async fn serve_logs(
    request: pb::ServeLogsRequest,
    client: Client,
) -> Result<pb::ServeLogsResponse, Error> {
    check_name("id", &request.id)?;
    check_label("host", &request.host)?;
    let (service, source) =
        (ServiceName::new(request.service)?, LogSource { id: request.id, host: request.host });
    let page = request.page.map(|page| (request.query_id, page.encode_to_vec()));
    let wait = Duration::from_millis(request.wait_ms.into());
    let answer =
        client.until_shutdown(Box::pin(client.registry.serve_logs(service, source, page, wait))).await?;
    let mut response = pb::ServeLogsResponse {
        header: Some(header(&answer.header)),
        authentication_enabled: client.registry.identity().is_authenticated(),
        ..Default::default()
    };
    if let Some(query) = answer.value {
        // JSON's escapes can double the text.
        response.bytes_max = PAGE_BYTES_MAX.min(client.api.limits.message_bytes_max / 3) as u32;
        (response.query_id, response.position) = (query.id, query.position);
    }
    Ok(response)
}
