//! The legacy REST and gRPC API, for unmodified clients of the original registry.
//! See `docs/reference/original-api.md`.
//!
//! Legacy clients use one URL, time out after 5 s and check only the status. A node therefore forwards calls to the
//! leader, waits through an election, and never returns 200 with a list that may be stale. A heartbeat for a lost lease
//! fails, which makes the client register again.

use std::sync::Arc;

use axum::{http::StatusCode, response::Response};
use proto::legacy as pb;
use registry_catalog::{InstanceId, Record, ServiceName, Spec, Status};
use registry_core::{
    config::Limits,
    consensus,
    registry::{Answer, Caller, Consistency, Error, Registry},
};
use serde::{Deserialize, Serialize};

use super::{client::Client, rest::json};
use crate::{
    api::{
        Api, convert,
        request::{LegacyMessage, Params, Segment},
        suspicious, url,
    },
    http::{
        input::{Both, NoFields},
        reply::Problem,
        warnings,
    },
};

/// An instance in a request. Every field is optional so that validation, unlike the parser, can name a missing or null
/// field. Unknown fields are ignored.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Registration {
    id: Option<String>,
    service_name: Option<String>,
    host: Option<String>,
    port: Option<i64>,
    url: Option<String>,
    health_path: Option<String>,
}

/// The fields of a listed instance that the registry sets. Clients send them back, so they cause no warning.
#[derive(Deserialize)]
#[expect(dead_code, reason = "the values are ignored")]
pub struct ReadOnly {
    last_heartbeat: Option<serde_json::Value>,
    alive: Option<serde_json::Value>,
}

/// An instance in a response, with the eight keys of the legacy API.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Listed {
    id: String,
    service_name: String,
    host: Option<String>,
    port: u16,
    url: String,
    health_path: String,
    /// Always null, because only the leader tracks heartbeats, and it stores only deadlines.
    last_heartbeat: Option<String>,
    alive: bool,
}

pub async fn register_service(
    request: pb::RegisterServiceRequest,
    client: Client,
) -> Result<pb::ServiceRegistryResponse, Error> {
    let spec = spec(request.instance.unwrap_or_default().into(), &client.api.limits)?;
    client.registry.register(spec, None, caller(&client)).await?;
    Ok(answer(true, "Service registered successfully"))
}

pub async fn register_service_over_rest(
    client: Client,
    LegacyMessage(Both(registration, _)): LegacyMessage<Both<Registration, ReadOnly>>,
) -> Result<(StatusCode, Response), Problem> {
    let spec = spec(registration, &client.api.limits).map_err(|error| client.api.problem(error))?;
    warnings::add(suspicious::values(&spec));
    let answer = client.registry.register(spec, None, caller(&client)).await;
    let answer = answer.map_err(|error| client.api.problem(error))?;
    Ok((StatusCode::CREATED, json(&listed(&answer.value))))
}

pub async fn send_heartbeat(
    request: pb::SendHeartbeatRequest,
    client: Client,
) -> Result<pb::ServiceRegistryResponse, Error> {
    match renew(&client.registry, request.instance_id).await? {
        true => Ok(answer(true, "Heartbeat received.")),
        false => Ok(answer(false, "Instance is not registered: register again.")),
    }
}

/// Here and in a deregistration, `Params` rejects a fencing token, which the legacy API would not check.
pub async fn send_heartbeat_over_rest(
    client: Client,
    Segment(id): Segment,
    _: Params<NoFields>,
) -> Result<StatusCode, Problem> {
    match renew(&client.registry, id.clone()).await.map_err(|error| client.api.problem(error))? {
        true => Ok(StatusCode::OK),
        false => Err(Problem::lease_lost(&id)),
    }
}

pub async fn deregister_service(
    request: pb::DeregisterServiceRequest,
    client: Client,
) -> Result<pb::ServiceRegistryResponse, Error> {
    remove_instance(&client, request.instance_id).await?;
    Ok(answer(true, "Service deregistered successfully"))
}

pub async fn deregister_service_over_rest(
    client: Client,
    Segment(id): Segment,
    _: Params<NoFields>,
) -> Result<StatusCode, Problem> {
    remove_instance(&client, id)
        .await
        .map(|()| StatusCode::NO_CONTENT)
        .map_err(|error| client.api.problem(error))
}

pub async fn get_healthy_services(
    request: pb::GetHealthyServicesRequest,
    client: Client,
) -> Result<pb::GetHealthyServicesResponse, Error> {
    let encode = |records: &[Arc<Record>]| pb::GetHealthyServicesResponse {
        services: records.iter().map(|record| grpc_listed(record)).collect(),
    };
    // Legacy clients send the service name in the `instanceName` field.
    healthy(&client.api, &client.registry, request.instance_name, encode).await
}

pub async fn get_healthy_services_over_rest(
    client: Client,
    Segment(service): Segment,
) -> Result<Response, Problem> {
    let encode = |records: &[Arc<Record>]| json(&Vec::from_iter(records.iter().map(|record| listed(record))));
    healthy(&client.api, &client.registry, service, encode).await.map_err(|error| client.api.problem(error))
}

/// Renews a lease and returns whether it existed. An invalid id is treated as unknown, because legacy clients expect no
/// other result.
async fn renew(registry: &Registry, id: String) -> Result<bool, Error> {
    let Ok(id) = InstanceId::new(id) else { return Ok(false) };
    match registry.heartbeat(vec![(id, None)]).await {
        Ok(answer) => Ok(answer.value == [true]),
        // Legacy clients expect 503 without a quorum. An unconfirmed heartbeat changes no record.
        Err(Error::Consensus(consensus::Error::Unknown { why })) => {
            let why = format!("the leader did not confirm the heartbeat: {why}");
            Err(consensus::Error::NotReady { why }.into())
        }
        Err(error) => Err(error),
    }
}

/// Deregisters an instance. An invalid id is treated as already deregistered.
async fn remove_instance(client: &Client, id: String) -> Result<(), Error> {
    let Ok(id) = InstanceId::new(id) else { return Ok(()) };
    client.registry.deregister(id, None, caller(client)).await.map(drop)
}

/// Lists and encodes the instances that are up, omitting those that are draining, in maintenance or unhealthy.
/// Legacy clients send requests to every listed URL, so instances without one are omitted too.
async fn healthy<T: Send + 'static>(
    api: &Api,
    registry: &Registry,
    service: String,
    encode: fn(&[Arc<Record>]) -> T,
) -> Result<T, Error> {
    let service = convert::service_filter(service)?;
    let list = registry.list(service, Consistency::Linearizable, 0).await?;
    let encode = move |mut list: Answer<Vec<Arc<Record>>>| {
        list.value
            .retain(|record| record.spec.effective_status() == Status::Up && !record.spec.url.is_empty());
        encode(&list.value)
    };
    api.encoded(registry, list, encode).await
}

/// Builds the caller of a legacy write. Legacy clients retry only failed calls, and all their calls are safe to retry.
fn caller(client: &Client) -> Caller {
    Caller { by: format!("legacy {}", client.actor()), why: String::new(), origin: None, repeats: true }
}

fn spec(registration: Registration, limits: &Limits) -> Result<Spec, Error> {
    let required = |field, value: Option<String>| match value {
        Some(value) if !value.is_empty() => Ok(value),
        _ => Err(convert::invalid(field, "is required")),
    };
    let id = required("id", registration.id)?;
    let service = required("serviceName", registration.service_name)?;
    let url = required("url", registration.url)?;
    let health_path = required("healthPath", registration.health_path)?;
    let port = registration.port.unwrap_or(0);
    let invalid_port = |_| convert::invalid("port", format!("is {port}; it must be between 0 and 65535"));
    let spec = Spec {
        host: registration.host.unwrap_or_default().into(),
        port: u16::try_from(port).map_err(invalid_port)?,
        health_path: health_path.into(),
        ttl_ms: limits.ttl_default.as_millis() as u32,
        ..Spec::new(InstanceId::new(id)?, ServiceName::new(service)?, url)
    };
    spec.validate(&limits.spec())?;
    url::check_legacy(&spec.url)?;
    Ok(spec)
}

fn listed(record: &Record) -> Listed {
    let spec = &record.spec;
    Listed {
        id: spec.id.to_string(),
        service_name: spec.service.to_string(),
        host: (!spec.host.is_empty()).then(|| spec.host.as_str().to_owned()),
        port: spec.port,
        url: spec.url.as_str().to_owned(),
        health_path: spec.health_path.as_str().to_owned(),
        last_heartbeat: None,
        alive: spec.effective_status() == Status::Up,
    }
}

fn grpc_listed(record: &Record) -> pb::GrpcServiceInstance {
    let spec = &record.spec;
    pb::GrpcServiceInstance {
        id: spec.id.to_string(),
        service_name: spec.service.to_string(),
        host: spec.host.as_str().to_owned(),
        port: spec.port.into(),
        url: spec.url.as_str().to_owned(),
        health_path: spec.health_path.as_str().to_owned(),
    }
}

impl From<pb::GrpcServiceInstance> for Registration {
    fn from(instance: pb::GrpcServiceInstance) -> Registration {
        Registration {
            id: Some(instance.id),
            service_name: Some(instance.service_name),
            host: Some(instance.host),
            port: Some(instance.port.into()),
            url: Some(instance.url),
            health_path: Some(instance.health_path),
        }
    }
}

fn answer(success: bool, message: &str) -> pb::ServiceRegistryResponse {
    pb::ServiceRegistryResponse { success, message: message.to_owned() }
}
