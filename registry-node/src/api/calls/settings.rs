//! The `Settings` service.

use std::time::Duration;

use flux_records::calls::{CallsChange, check_tcp_port};
use proto::registry::v1 as pb;
use registry_catalog::{ServiceName, SettingsChange};
use registry_core::registry::{Answer, Error, Revised};

use super::client::Client;
use crate::api::convert::{header, invalid, settings};

/// Maximum duration of a long poll of the settings. A longer `wait_ms` is shortened.
const POLL_MAX: Duration = Duration::from_secs(60);

pub async fn get_settings(
    request: pb::GetSettingsRequest,
    client: Client,
) -> Result<pb::SettingsResponse, Error> {
    let service = ServiceName::new(request.service)?;
    let mut response = response(&service, &client.registry.settings(&service).await?);
    response.history = client.registry.history_position();
    Ok(response)
}

pub async fn update_settings(
    request: pb::UpdateSettingsRequest,
    client: Client,
) -> Result<pb::SettingsResponse, Error> {
    let service = ServiceName::new(request.service)?;
    let (has_traffic, has_previous) = (!request.traffic.is_empty(), !request.previous_traffic.is_empty());
    if request.clear_traffic && has_traffic {
        return Err(invalid("clear_traffic", "is set together with traffic; send only one of them"));
    }
    if request.clear_previous_traffic && has_previous {
        return Err(invalid(
            "clear_previous_traffic",
            "is set together with previous_traffic; send only one of them",
        ));
    }
    let previous = request.previous_traffic.into_iter().map(|earlier| earlier.shares).collect();
    let tcp_port = request.tcp_port.map(|port| if port == 0 { Ok(0) } else { check_tcp_port(port) });
    let calls = CallsChange {
        response_timeout_ms: request.response_timeout_ms,
        retry: request.retry.map(|text| text.parse()).transpose().map_err(|why| invalid("retry", why))?,
        add_prefix: request.add_prefix,
        tcp_port: tcp_port.transpose().map_err(|why| invalid("tcp_port", why))?,
        tcp_tag: request.tcp_tag,
    };
    let change = SettingsChange {
        calls,
        min_ready: request.min_ready,
        traffic: (request.clear_traffic || has_traffic).then_some(request.traffic),
        min_drain_ms: request.min_drain_ms,
        previous_traffic: (request.clear_previous_traffic || has_previous).then_some(previous),
        internal: request.internal,
        max_requests: request.max_requests,
        alerts_off: request.alerts_off,
    };
    change.validate()?;
    let caller = client.caller(request.by, request.why)?;
    Ok(response(&service, &client.registry.set_settings(service.clone(), change, caller).await?))
}

pub async fn list_settings(
    request: pb::ListSettingsRequest,
    client: Client,
) -> Result<pb::ListSettingsResponse, Error> {
    let wait = Duration::from_millis(request.wait_ms.into()).min(POLL_MAX);
    let read = client.registry.all_settings(request.after_revision, &request.history, wait);
    let (answer, history_lost) = client.until_shutdown(Box::pin(read)).await?;
    let mut response = pb::ListSettingsResponse::default();
    (response.history, response.history_lost) = (client.registry.history_position(), history_lost);
    response.header = Some(header(&answer.header));
    response.settings = entries(&answer.value);
    response.settings_revision = answer.value.revision;
    Ok(response)
}

pub(super) fn entries(
    all: &Revised<Vec<(ServiceName, registry_catalog::Settings)>>,
) -> Vec<pb::SettingsEntry> {
    all.settings.iter().map(|(service, of)| entry(service, of, all)).collect()
}

fn entry<T>(service: &ServiceName, of: &registry_catalog::Settings, read: &Revised<T>) -> pb::SettingsEntry {
    let mut entry = settings(service, of);
    if let Some(versions) = read.deploys.get(service) {
        // A first version has nothing to share the requests with.
        entry.deploy = versions.running.clone().filter(|it| !it.old.is_empty()).map(super::rollouts::routing);
        entry.standby_version = versions.orders.standby().unwrap_or_default().to_owned();
    }
    entry
}

fn response(
    service: &ServiceName,
    answer: &Answer<Revised<registry_catalog::Settings>>,
) -> pb::SettingsResponse {
    pb::SettingsResponse {
        header: Some(header(&answer.header)),
        settings: Some(entry(service, &answer.value.settings, &answer.value)),
        settings_revision: answer.value.revision,
        ..Default::default()
    }
}
