//! The legacy REST and gRPC API, for unmodified clients of the original registry.
//! See `docs/reference/original-api.md`.
//!
//! Legacy clients use one URL, time out after 5 s and check only the status. A node therefore forwards calls to the
//! leader, waits through an election, and never returns 200 with a list that may be stale. A heartbeat for a lost lease
//! fails, which makes the client register again.

use std::sync::Arc;

use axum::{
    Json, Router,
    extract::State,
    http::StatusCode,
    response::{IntoResponse, Response as HttpResponse},
    routing::{delete, get, post},
};
use proto::{
    legacy as pb,
    legacy::service_registry_server::{ServiceRegistry, ServiceRegistryServer},
};
use registry_catalog::{InstanceId, Record, ServiceName, Spec, Status};
use registry_core::{
    config::Limits,
    consensus,
    registry::{Answer, Caller, Consistency, Error, Registry},
};
use serde::{Deserialize, Serialize, de::IgnoredAny};
use tonic::{Request, Response, Status as GrpcStatus, codec::CompressionEncoding};

use super::{
    Api,
    auth::{self, Authenticated},
    convert,
    reply::Problem,
    request::{Connection, LegacyMessage, Params, RestConnection, Segment, default_by},
    suspicious, url, warnings,
};

/// Routes under `/api/v1/services`.
pub fn routes() -> Router<Api> {
    Router::new()
        .route("/api/v1/services", get(list_all))
        .route("/api/v1/services/", get(list_all))
        .route("/api/v1/services/register", post(register))
        .route("/api/v1/services/heartbeat/{id}", post(heartbeat))
        .route("/api/v1/services/deregister/{id}", delete(deregister))
        .route("/api/v1/services/{service}/healthy", get(list_service))
}

/// Builds the legacy gRPC service.
pub fn grpc(api: &Api) -> ServiceRegistryServer<Api> {
    ServiceRegistryServer::new(api.clone())
        .max_decoding_message_size(api.limits.message_bytes_max)
        .accept_compressed(CompressionEncoding::Gzip)
}

/// An instance in a request. Every field is optional so that validation, unlike the parser, can name a missing or null
/// field. Unknown fields are ignored.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Registration {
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
struct ReadOnly {
    last_heartbeat: Option<IgnoredAny>,
    alive: Option<IgnoredAny>,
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

async fn register(
    State(api): State<Api>,
    Authenticated(registry): Authenticated,
    via: RestConnection,
    LegacyMessage((registration, _)): LegacyMessage<(Registration, ReadOnly)>,
) -> Result<(StatusCode, Json<Listed>), Problem> {
    let spec = spec(registration, &api.limits).map_err(|error| api.problem(error))?;
    warnings::add(suspicious::values(&spec));
    let answer = registry.register(spec, None, caller(via.by("legacy rest"))).await;
    let answer = answer.map_err(|error| api.problem(error))?;
    Ok((StatusCode::CREATED, Json(listed(&answer.value))))
}

/// Here and in `deregister`, `Params` rejects a fencing token, which the legacy API would not check.
async fn heartbeat(
    State(api): State<Api>,
    Authenticated(registry): Authenticated,
    Segment(id): Segment,
    _: Params<()>,
) -> Result<StatusCode, Problem> {
    match renew(&registry, id.clone()).await.map_err(|error| api.problem(error))? {
        true => Ok(StatusCode::OK),
        false => Err(Problem::lease_lost(&id)),
    }
}

async fn deregister(
    State(api): State<Api>,
    Authenticated(registry): Authenticated,
    Segment(id): Segment,
    _: Params<()>,
    via: RestConnection,
) -> Result<StatusCode, Problem> {
    let done = remove_instance(&registry, id, via.by("legacy rest")).await;
    done.map(|()| StatusCode::NO_CONTENT).map_err(|error| api.problem(error))
}

async fn list_all(
    State(api): State<Api>,
    Authenticated(registry): Authenticated,
) -> Result<HttpResponse, Problem> {
    healthy(&api, &registry, String::new(), json).await.map_err(|error| api.problem(error))
}

async fn list_service(
    State(api): State<Api>,
    Authenticated(registry): Authenticated,
    Segment(service): Segment,
) -> Result<HttpResponse, Problem> {
    healthy(&api, &registry, service, json).await.map_err(|error| api.problem(error))
}

fn json(records: &[Arc<Record>]) -> HttpResponse {
    Json(records.iter().map(|record| listed(record)).collect::<Vec<_>>()).into_response()
}

#[tonic::async_trait]
impl ServiceRegistry for Api {
    async fn get_healthy_services(
        &self,
        request: Request<pb::GetHealthyServicesRequest>,
    ) -> Result<Response<pb::GetHealthyServicesResponse>, GrpcStatus> {
        let registry = auth::registry(request.extensions())?;
        // Legacy clients send the service name in the `instanceName` field.
        let message = healthy(self, &registry, request.into_inner().instance_name, |records| {
            let services = records.iter().map(|record| grpc_listed(record)).collect();
            pb::GetHealthyServicesResponse { services }
        });
        message.await.map(Response::new).map_err(|error| self.status(error))
    }

    async fn register_service(
        &self,
        request: Request<pb::RegisterServiceRequest>,
    ) -> Result<Response<pb::ServiceRegistryResponse>, GrpcStatus> {
        let registry = auth::registry(request.extensions())?;
        let by = caller_of(&request);
        let instance = request.into_inner().instance.unwrap_or_default();
        let spec = spec(instance.into(), &self.limits).map_err(|error| self.status(error))?;
        let done = registry.register(spec, None, caller(by)).await;
        done.map_err(|error| self.status(error))?;
        Ok(answer(true, "Service registered successfully"))
    }

    async fn deregister_service(
        &self,
        request: Request<pb::DeregisterServiceRequest>,
    ) -> Result<Response<pb::ServiceRegistryResponse>, GrpcStatus> {
        let registry = auth::registry(request.extensions())?;
        let by = caller_of(&request);
        remove_instance(&registry, request.into_inner().instance_id, by)
            .await
            .map_err(|error| self.status(error))?;
        Ok(answer(true, "Service deregistered successfully"))
    }

    async fn send_heartbeat(
        &self,
        request: Request<pb::SendHeartbeatRequest>,
    ) -> Result<Response<pb::ServiceRegistryResponse>, GrpcStatus> {
        let registry = auth::registry(request.extensions())?;
        match renew(&registry, request.into_inner().instance_id).await.map_err(|error| self.status(error))? {
            true => Ok(answer(true, "Heartbeat received.")),
            false => Ok(answer(false, "Instance is not registered: register again.")),
        }
    }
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
async fn remove_instance(registry: &Registry, id: String, by: String) -> Result<(), Error> {
    let Ok(id) = InstanceId::new(id) else { return Ok(()) };
    registry.deregister(id, None, caller(by)).await.map(drop)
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
fn caller(by: String) -> Caller {
    Caller { by, why: String::new(), origin: None, repeats: true }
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

fn answer(success: bool, message: &str) -> Response<pb::ServiceRegistryResponse> {
    Response::new(pb::ServiceRegistryResponse { success, message: message.to_owned() })
}

fn caller_of<T>(request: &Request<T>) -> String {
    default_by("legacy grpc", Connection::of(request.extensions()).map(|via| via.peer.ip()))
}
