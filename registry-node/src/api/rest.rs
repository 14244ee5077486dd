//! The v1 REST API. It uses the gRPC messages, encoded as proto3 JSON.

mod watch;

use axum::{
    Json, Router,
    body::Body,
    extract::State,
    http::{StatusCode, Uri, header},
    response::{IntoResponse, Response},
    routing::{delete, get, post, put},
};
use futures_util::{Stream, StreamExt, future, stream};
use proto::registry::v1 as pb;
use registry_catalog::InstanceId;
use registry_core::{
    consensus,
    registry::{Answer, Caller, Consistency, Error, InstanceHistory, Registry},
};
use serde::Deserialize;
use tokio_util::sync::CancellationToken;

use super::{
    Api,
    auth::Authenticated,
    convert, input, paging,
    reply::Problem,
    request::{Input, Message, Params, RestConnection},
    suspicious, warnings,
};

type Reply<T> = Result<Json<T>, Problem>;

/// Routes under `/v1`.
pub fn routes() -> Router<Api> {
    Router::new()
        .route("/v1/instances", get(list))
        .route("/v1/instances/{id}", put(register).get(get_instance).delete(deregister))
        .route("/v1/instances/{id}/heartbeat", post(heartbeat))
        .route("/v1/instances/{id}/history", get(history))
        .route("/v1/instances/{id}/status", put(set_status))
        .route("/v1/services", get(services))
        .route("/v1/services/{service}", get(list))
        .route("/v1/watch", get(watch::serve))
        .route("/v1/status", get(status))
        .route("/v1/members", get(members).post(add_learner))
        .route("/v1/members/{id}", delete(remove_member))
        .route("/v1/members/{id}/promote", post(promote))
        .route("/v1/leader/transfer", post(transfer))
        .route("/v1/snapshot", get(backup).post(snapshot))
        .route("/v1/snapshot/restore", post(restore))
        .route("/v1/leases/release", post(release_leases))
}

// ---- writes ----

/// The fields of a registration that are not part of the instance.
#[derive(Default, Deserialize)]
#[serde(default)]
struct RegisterOptions {
    expected_revision: Option<u64>,
    by: String,
    why: String,
    client: String,
    seq: u64,
    /// The instance's weight, which is read here too to distinguish 0 from an absent value.
    weight: Option<u32>,
}

async fn register(
    State(api): State<Api>,
    Authenticated(registry): Authenticated,
    uri: Uri,
    via: RestConnection,
    Message((instance, options)): Message<(pb::Instance, RegisterOptions)>,
) -> Result<(StatusCode, Json<pb::RegisterResponse>), Problem> {
    let RegisterOptions { expected_revision, by, why, mut client, seq, weight } = options;
    let query = uri.query().unwrap_or_default();
    let fix = "use expected_revision for a conditional registration";
    input::reject_parameters(query, &["reg_rev", "mod_rev"], fix)?;
    // In the body, `client` alone may be a field of the sender's own, such as the name of its library.
    if seq == 0 && !client.is_empty() && !input::has_parameter(query, "client") {
        warnings::add(["client: has no effect without seq; send both to make a retry safe".to_owned()]);
        client.clear();
    }
    // A client may send back a record that it has read, so these fields are not an error in the body.
    if expected_revision.is_none() && (instance.reg_rev != 0 || instance.mod_rev != 0) {
        warnings::add([format!("regRev, modRev: are set by the registry and were ignored; {fix}")]);
    }
    if weight == Some(0) {
        warnings::add(["weight: is 0, which selects the default; set a status to stop traffic".to_owned()]);
    }
    let spec = convert::spec(Some(instance), &api.limits).map_err(|error| api.problem(error))?;
    warnings::add(suspicious::values(&spec));
    let caller = caller(&api, &via, [by, why, client], seq)?;
    let answer =
        registry.register(spec, expected_revision, caller).await.map_err(|error| api.problem(error))?;
    let instance = Some(convert::instance(&answer.value));
    let header = Some(convert::header(&answer.header));
    Ok((StatusCode::CREATED, Json(pb::RegisterResponse { header, instance })))
}

async fn deregister(
    State(api): State<Api>,
    Authenticated(registry): Authenticated,
    via: RestConnection,
    Input(request): Input<pb::DeregisterRequest>,
) -> Reply<pb::DeregisterResponse> {
    let pb::DeregisterRequest { id, reg_rev, by, why, client, seq } = request;
    let id = instance_id(&api, id)?;
    let caller = caller(&api, &via, [by, why, client], seq)?;
    let answer = registry.deregister(id, convert::reg_rev(reg_rev), caller).await;
    let answer = answer.map_err(|error| api.problem(error))?;
    Ok(Json(pb::DeregisterResponse { header: Some(convert::header(&answer.header)), found: answer.value }))
}

async fn heartbeat(
    State(api): State<Api>,
    Authenticated(registry): Authenticated,
    Input(request): Input<pb::Beat>,
) -> Reply<pb::HeartbeatResponse> {
    let beat = (instance_id(&api, request.id.clone())?, convert::reg_rev(request.reg_rev));
    let answer = registry.heartbeat(vec![beat]).await.map_err(|error| api.problem(error))?;
    match answer.value[..] {
        [true] => Ok(Json(convert::heartbeat(answer))),
        _ => Err(Problem::lease_lost(&request.id)),
    }
}

async fn set_status(
    State(api): State<Api>,
    Authenticated(registry): Authenticated,
    via: RestConnection,
    Input(request): Input<pb::SetStatusRequest>,
) -> Reply<pb::SetStatusResponse> {
    let pb::SetStatusRequest { id, status, reg_rev, by, why, client, seq } = request;
    let id = instance_id(&api, id)?;
    let status = convert::new_status(status).map_err(|error| api.problem(error))?;
    let caller = caller(&api, &via, [by, why, client], seq)?;
    let answer = registry.set_status(id, status, convert::reg_rev(reg_rev), caller).await;
    let answer = answer.map_err(|error| api.problem(error))?;
    let instance = Some(convert::instance(&answer.value));
    Ok(Json(pb::SetStatusResponse { header: Some(convert::header(&answer.header)), instance }))
}

fn caller(
    api: &Api,
    via: &RestConnection,
    [by, why, client]: [String; 3],
    seq: u64,
) -> Result<Caller, Problem> {
    if client.is_empty() && seq != 0 {
        warnings::add([format!(
            "seq: is {seq}, but has no effect without client; send both to make a retry safe"
        )]);
    }
    convert::caller(by, why, client, seq, via.by("rest")).map_err(|error| api.problem(error))
}

// ---- reads ----

/// The parameters of a list of instances.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ListQuery {
    service: Option<String>,
    consistency: pb::Consistency,
    min_revision: u64,
    /// Lists instances as of this revision. 0 selects the current state.
    #[serde(alias = "at_revision")]
    at: u64,
    page_size: Option<u32>,
    page_token: Option<String>,
}

async fn list(
    State(api): State<Api>,
    Authenticated(registry): Authenticated,
    uri: Uri,
    Params(query): Params<ListQuery>,
) -> Result<Response, Problem> {
    reject_filters(&uri)?;
    let ListQuery { service, consistency, min_revision, at, page_size, page_token } = query;
    let service = service_parameter(service);
    if page_size.is_some() || page_token.is_some() {
        let request = pb::ListInstancesRequest {
            service,
            consistency: consistency.into(),
            min_revision,
            at_revision: at,
            page_size: page_size.unwrap_or_default(),
            page_token: page_token.unwrap_or_default(),
        };
        let page = paging::list(&api, &registry, request, |page| Json(page).into_response()).await;
        return page.map_err(|error| api.problem(error));
    }
    let service = convert::service_filter(service).map_err(|error| api.problem(error))?;
    let answer = match at {
        0 => registry.list(service, consistency_of(&api, consistency.into())?, min_revision).await,
        revision => registry.list_at(service, revision).await,
    };
    let answer = answer.map_err(|error| api.problem(error))?;
    let text = api.encoded(&registry, answer, |answer| Json(convert::list(answer)).into_response()).await;
    text.map_err(|error| api.problem(error))
}

async fn get_instance(
    State(api): State<Api>,
    Authenticated(registry): Authenticated,
    Params(request): Params<pb::GetRequest>,
) -> Reply<pb::GetResponse> {
    let pb::GetRequest { id, consistency, min_revision } = request;
    let id = instance_id(&api, id)?;
    let answer = registry.get(id.clone(), consistency_of(&api, consistency)?, min_revision).await;
    let answer = answer.map_err(|error| api.problem(error))?;
    let Some(record) = answer.value else {
        return Err(api.problem(Error::NotFound { id: id.to_string() }));
    };
    let header = Some(convert::header(&answer.header));
    Ok(Json(pb::GetResponse { header, instance: Some(convert::instance(&record)) }))
}

async fn history(
    State(api): State<Api>,
    Authenticated(registry): Authenticated,
    Params(request): Params<pb::HistoryRequest>,
) -> Reply<pb::InstanceHistoryResponse> {
    let answer = read_history(&registry, request).await;
    answer.map(|answer| Json(convert::instance_history(answer))).map_err(|error| api.problem(error))
}

/// Serves a history request of any protocol.
pub async fn read_history(
    registry: &Registry,
    request: pb::HistoryRequest,
) -> Result<Answer<InstanceHistory>, Error> {
    let pb::HistoryRequest { id, limit, consistency, min_revision } = request;
    let (id, limit) = (InstanceId::new(id)?, convert::history_limit(limit)?);
    registry.history(id, limit, convert::consistency(consistency)?, min_revision).await
}

#[derive(Deserialize)]
struct ServiceFilter {
    service: Option<String>,
}

async fn services(
    State(api): State<Api>,
    Authenticated(registry): Authenticated,
    uri: Uri,
    Params((request, filter)): Params<(pb::ListServicesRequest, ServiceFilter)>,
) -> Reply<pb::ListServicesResponse> {
    reject_filters(&uri)?;
    let fix = "only lists of instances have pages";
    input::reject_parameters(uri.query().unwrap_or_default(), &["page_size", "page_token"], fix)?;
    let only =
        convert::service_filter(service_parameter(filter.service)).map_err(|error| api.problem(error))?;
    let answer = registry.services(consistency_of(&api, request.consistency)?, request.min_revision).await;
    let mut answer = answer.map_err(|error| api.problem(error))?;
    answer.value.retain(|service| only.as_ref().is_none_or(|only| service.name == *only));
    Ok(Json(convert::services(answer)))
}

/// Rejects the filters that a client could expect. It would otherwise take the whole list for the matching instances.
fn reject_filters(uri: &Uri) -> Result<(), input::Error> {
    let filters = ["id", "status", "healthy", "passing", "zone", "version", "tag", "tags", "host", "filter"];
    input::reject_parameters(uri.query().unwrap_or_default(), &filters, "the only filter is service")
}

/// Returns the service to list, and warns about a value that probably selects something else than intended.
fn service_parameter(service: Option<String>) -> String {
    match service.as_deref() {
        Some("") => warnings::add(["service: is empty, which selects all services".to_owned()]),
        Some(name) if name.trim() != name => {
            let why = "the surrounding white space is part of the name. In a query, write + as %2B";
            warnings::add([format!("service: is {}; {why}", input::quote(name))]);
        }
        _ => {}
    }
    service.unwrap_or_default()
}

fn consistency_of(api: &Api, consistency: i32) -> Result<Consistency, Problem> {
    convert::consistency(consistency).map_err(|error| api.problem(error))
}

// ---- administration ----

async fn status(State(api): State<Api>, Authenticated(registry): Authenticated) -> Reply<pb::StatusResponse> {
    let status = registry.status().map_err(|error| api.problem(error))?;
    Ok(Json(convert::node_status(&registry.header(), status)))
}

async fn members(
    State(api): State<Api>,
    Authenticated(registry): Authenticated,
) -> Reply<pb::MembersResponse> {
    let answer = registry.members();
    answer.map(|answer| Json(convert::members(answer))).map_err(|error| api.problem(error))
}

async fn add_learner(
    State(api): State<Api>,
    Authenticated(registry): Authenticated,
    Message(member): Message<pb::Member>,
) -> Reply<pb::MembersResponse> {
    let member = convert::new_member(Some(member)).map_err(|error| api.problem(error))?;
    let answer = registry.add_learner(member).await;
    answer.map(|answer| Json(convert::members(answer))).map_err(|error| api.problem(error))
}

#[derive(Deserialize)]
struct MemberId {
    id: String,
}

async fn promote(
    State(api): State<Api>,
    Authenticated(registry): Authenticated,
    Input(MemberId { id }): Input<MemberId>,
) -> Reply<pb::MembersResponse> {
    let id = node_id(&api, &id)?;
    let answer = registry.promote(id).await;
    answer.map(|answer| Json(convert::members(answer))).map_err(|error| api.problem(error))
}

async fn remove_member(
    State(api): State<Api>,
    Authenticated(registry): Authenticated,
    Input(MemberId { id }): Input<MemberId>,
) -> Reply<pb::MembersResponse> {
    let id = node_id(&api, &id)?;
    let answer = registry.remove_member(id).await;
    answer.map(|answer| Json(convert::members(answer))).map_err(|error| api.problem(error))
}

async fn transfer(
    State(api): State<Api>,
    Authenticated(registry): Authenticated,
    Input(pb::TransferLeadershipRequest { to }): Input<pb::TransferLeadershipRequest>,
) -> Reply<pb::TransferLeadershipResponse> {
    let answer = registry.transfer((to != 0).then_some(to)).await;
    let answer = answer.map_err(|error| api.problem(error))?;
    Ok(Json(pb::TransferLeadershipResponse { header: Some(convert::header(&answer.header)) }))
}

async fn snapshot(
    State(api): State<Api>,
    Authenticated(registry): Authenticated,
    _: Input<()>,
) -> Reply<pb::SnapshotResponse> {
    let answer = registry.snapshot().await.map_err(|error| api.problem(error))?;
    let header = Some(convert::header(&answer.header));
    Ok(Json(pb::SnapshotResponse { header, snapshot_index: answer.value }))
}

/// Streams a backup file.
async fn backup(
    State(api): State<Api>,
    Authenticated(registry): Authenticated,
    _: Params<()>,
    via: RestConnection,
) -> Result<Response, Problem> {
    let answer = registry.backup().await.map_err(|error| api.problem(error))?;
    let name = format!("attachment; filename=\"registry-{}.snapshot\"", answer.header.revision);
    let body = Body::from_stream(until_stopped(convert::backup(answer), &registry, via.stop()));
    let headers =
        [(header::CONTENT_TYPE, "application/octet-stream".to_owned()), (header::CONTENT_DISPOSITION, name)];
    Ok((headers, body).into_response())
}

/// Forwards `pieces`, and ends with an error if the node shuts down or the caller's access ends first.
pub fn until_stopped<S: Stream<Item: Send> + Send>(
    pieces: S,
    registry: &Registry,
    stop: CancellationToken,
) -> impl Stream<Item = Result<S::Item, Error>> + Send + use<S> {
    let ended = registry.ended();
    let stopped = stream::once(async move {
        let shutdown = || consensus::Error::NotReady { why: "this node is shutting down".into() }.into();
        Err(stop.run_until_cancelled(ended).await.unwrap_or_else(shutdown))
    });
    let pieces = pieces.map(Ok).map(Some).chain(stream::once(future::ready(None)));
    stream::select(stopped.map(Some), pieces).scan(false, |failed, piece| {
        let piece = piece.filter(|_| !*failed);
        *failed |= matches!(piece, Some(Err(_)));
        future::ready(piece)
    })
}

async fn restore(
    State(api): State<Api>,
    Authenticated(registry): Authenticated,
    Message(request): Message<pb::RestoreRequest>,
) -> Reply<pb::RestoreResponse> {
    let records = convert::restored(request.instances, &api.limits);
    let records = records.map_err(|error| api.problem(error))?;
    let mode = convert::restore_mode(request.mode).map_err(|error| api.problem(error))?;
    let answer = registry.restore(records, mode).await;
    answer.map(|answer| Json(convert::restore(&answer))).map_err(|error| api.problem(error))
}

async fn release_leases(
    State(api): State<Api>,
    Authenticated(registry): Authenticated,
    _: Input<()>,
) -> Reply<pb::ReleaseLeasesResponse> {
    let answer = registry.release_leases();
    answer.map(|answer| Json(convert::released(answer))).map_err(|error| api.problem(error))
}

fn instance_id(api: &Api, id: String) -> Result<InstanceId, Problem> {
    InstanceId::new(id).map_err(|invalid| api.problem(invalid))
}

fn node_id(api: &Api, id: &str) -> Result<u64, Problem> {
    let why = || format!("is {}; a node id is a number, as listed by GET /v1/members", input::quote(id));
    id.parse().map_err(|_| api.problem(convert::invalid("id", why())))
}
