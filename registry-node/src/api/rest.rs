//! The v1 REST API. It uses the gRPC messages, encoded as proto3 JSON.

use std::{convert::Infallible, io, time::Duration};

use axum::{
    Json, Router,
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode, header},
    response::{
        IntoResponse, Response,
        sse::{self, Sse},
    },
    routing::{delete, get, post, put},
};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, future, stream};
use proto::registry::v1 as pb;
use registry_catalog::InstanceId;
use registry_core::registry::{Consistency, Error, Update, Watcher};
use serde::Deserialize;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::{
    Api, convert,
    reply::Problem,
    request::{Message, Params, RestConnection, Segment},
    slow_consumer,
};

/// Default and maximum duration of a long poll. Proxies commonly time out after one minute.
const WAIT_DEFAULT: Duration = Duration::from_secs(30);
const WAIT_MAX: Duration = Duration::from_secs(55);

type Reply<T> = Result<Json<T>, Problem>;

/// Routes under `/v1`.
pub fn routes() -> Router<Api> {
    Router::new()
        .route("/v1/instances", get(list_all))
        .route("/v1/instances/{id}", put(register).get(get_instance).delete(deregister))
        .route("/v1/instances/{id}/heartbeat", post(heartbeat))
        .route("/v1/instances/{id}/history", get(history))
        .route("/v1/instances/{id}/status", put(set_status))
        .route("/v1/services", get(services))
        .route("/v1/services/{service}", get(list_service))
        .route("/v1/watch", get(watch))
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

/// Query parameters of writes.
#[derive(Deserialize)]
struct WriteQuery {
    /// Applies only to registrations.
    expected_revision: Option<u64>,
    /// Applies to all other writes.
    #[serde(default)]
    reg_rev: u64,
    #[serde(default)]
    by: String,
    #[serde(default)]
    why: String,
    #[serde(default)]
    client: String,
    #[serde(default)]
    seq: u64,
}

async fn register(
    State(api): State<Api>,
    Segment(id): Segment,
    Params(query): Params<WriteQuery>,
    via: RestConnection,
    Message(mut instance): Message<pb::Instance>,
) -> Result<(StatusCode, Json<pb::RegisterResponse>), Problem> {
    if instance.id.is_empty() {
        instance.id = id;
    } else if instance.id != id {
        return Err(api.problem(convert::invalid("id", "in the body does not match the path")));
    }
    let spec = convert::spec(Some(instance), &api.limits).map_err(|error| api.problem(error))?;
    let WriteQuery { expected_revision, reg_rev, by, why, client, seq } = query;
    reject_parameter(&api, reg_rev != 0, "reg_rev")?;
    let caller = convert::caller(by, why, client, seq, via.by("rest")).map_err(|error| api.problem(error))?;
    let answer =
        api.registry.register(spec, expected_revision, caller).await.map_err(|error| api.problem(error))?;
    let instance = Some(convert::instance(&answer.value));
    let header = Some(convert::header(&answer.header));
    Ok((StatusCode::CREATED, Json(pb::RegisterResponse { header, instance })))
}

async fn deregister(
    State(api): State<Api>,
    Segment(id): Segment,
    Params(query): Params<WriteQuery>,
    via: RestConnection,
) -> Reply<pb::DeregisterResponse> {
    let id = instance_id(&api, id)?;
    let WriteQuery { expected_revision, reg_rev, by, why, client, seq } = query;
    reject_parameter(&api, expected_revision.is_some(), "expected_revision")?;
    let caller = convert::caller(by, why, client, seq, via.by("rest")).map_err(|error| api.problem(error))?;
    let answer = api.registry.deregister(id, convert::reg_rev(reg_rev), caller).await;
    let answer = answer.map_err(|error| api.problem(error))?;
    Ok(Json(pb::DeregisterResponse { header: Some(convert::header(&answer.header)), found: answer.value }))
}

async fn heartbeat(
    State(api): State<Api>,
    Segment(id): Segment,
    Params(query): Params<WriteQuery>,
) -> Reply<pb::HeartbeatResponse> {
    let beat = (instance_id(&api, id.clone())?, convert::reg_rev(query.reg_rev));
    reject_parameter(&api, query.expected_revision.is_some(), "expected_revision")?;
    let answer = api.registry.heartbeat(vec![beat]).await.map_err(|error| api.problem(error))?;
    match answer.value[..] {
        [true] => Ok(Json(convert::heartbeat(answer))),
        _ => Err(Problem::lease_lost(&id)),
    }
}

async fn set_status(
    State(api): State<Api>,
    Segment(id): Segment,
    Params(query): Params<WriteQuery>,
    via: RestConnection,
    Message(body): Message<pb::SetStatusRequest>,
) -> Reply<pb::SetStatusResponse> {
    if !body.id.is_empty() && body.id != id {
        return Err(api.problem(convert::invalid("id", "in the body does not match the path")));
    }
    let id = instance_id(&api, id)?;
    reject_parameter(&api, query.expected_revision.is_some(), "expected_revision")?;
    let status = convert::instance_status(body.status).map_err(|error| api.problem(error))?;
    // Fields that are unset in the body fall back to the query parameters.
    let or = |field: String, query: String| if field.is_empty() { query } else { field };
    let reg_rev = convert::reg_rev(if body.reg_rev == 0 { query.reg_rev } else { body.reg_rev });
    let seq = if body.client.is_empty() { query.seq } else { body.seq };
    let (by, why, client) = (or(body.by, query.by), or(body.why, query.why), or(body.client, query.client));
    let caller = convert::caller(by, why, client, seq, via.by("rest")).map_err(|error| api.problem(error))?;
    let answer = api.registry.set_status(id, status, reg_rev, caller).await;
    let answer = answer.map_err(|error| api.problem(error))?;
    let instance = Some(convert::instance(&answer.value));
    Ok(Json(pb::SetStatusResponse { header: Some(convert::header(&answer.header)), instance }))
}

// ---- reads ----

/// Query parameters of reads.
#[derive(Deserialize)]
struct ReadQuery {
    #[serde(default)]
    consistency: Freshness,
    #[serde(default)]
    min_revision: u64,
    /// Lists instances as of this revision. 0 selects the current state.
    #[serde(default)]
    at: u64,
    /// Applies only to history requests.
    #[serde(default)]
    limit: u32,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Freshness {
    #[default]
    Linearizable,
    Stale,
}

impl From<Freshness> for Consistency {
    fn from(freshness: Freshness) -> Consistency {
        match freshness {
            Freshness::Linearizable => Consistency::Linearizable,
            Freshness::Stale => Consistency::Stale,
        }
    }
}

async fn list_all(State(api): State<Api>, Params(query): Params<ReadQuery>) -> Result<Response, Problem> {
    list(&api, String::new(), query).await
}

async fn list_service(
    State(api): State<Api>,
    Segment(service): Segment,
    Params(query): Params<ReadQuery>,
) -> Result<Response, Problem> {
    list(&api, service, query).await
}

async fn list(api: &Api, service: String, query: ReadQuery) -> Result<Response, Problem> {
    let service = convert::service_filter(service).map_err(|error| api.problem(error))?;
    let answer = match query.at {
        0 => api.registry.list(service, query.consistency.into(), query.min_revision).await,
        revision => api.registry.list_at(service, revision).await,
    };
    let answer = answer.map_err(|error| api.problem(error))?;
    let text = api.encoded(answer, |answer| Json(convert::list(answer)).into_response()).await;
    text.map_err(|error| api.problem(error))
}

async fn get_instance(
    State(api): State<Api>,
    Segment(id): Segment,
    Params(query): Params<ReadQuery>,
) -> Reply<pb::GetResponse> {
    let id = instance_id(&api, id)?;
    reject_parameter(&api, query.at != 0, "at")?;
    let answer = api.registry.get(id.clone(), query.consistency.into(), query.min_revision).await;
    let answer = answer.map_err(|error| api.problem(error))?;
    let Some(record) = answer.value else {
        return Err(api.problem(Error::NotFound { id: id.to_string() }));
    };
    let header = Some(convert::header(&answer.header));
    Ok(Json(pb::GetResponse { header, instance: Some(convert::instance(&record)) }))
}

async fn history(
    State(api): State<Api>,
    Segment(id): Segment,
    Params(query): Params<ReadQuery>,
) -> Reply<pb::HistoryResponse> {
    let id = instance_id(&api, id)?;
    reject_parameter(&api, query.at != 0, "at")?;
    let limit = convert::history_limit(query.limit).map_err(|error| api.problem(error))?;
    let answer = api.registry.history(id, limit, query.consistency.into(), query.min_revision).await;
    answer.map(|answer| Json(convert::history(answer))).map_err(|error| api.problem(error))
}

async fn services(
    State(api): State<Api>,
    Params(query): Params<ReadQuery>,
) -> Reply<pb::ListServicesResponse> {
    reject_parameter(&api, query.at != 0, "at")?;
    let answer = api.registry.services(query.consistency.into(), query.min_revision).await;
    answer.map(|answer| Json(convert::services(answer))).map_err(|error| api.problem(error))
}

// ---- watch ----

/// Query parameters of a watch.
#[derive(Deserialize)]
struct WatchQuery {
    #[serde(default)]
    service: String,
    #[serde(default)]
    cluster_id: String,
    since: Option<u64>,
    #[serde(default)]
    min_revision: u64,
    wait: Option<String>,
}

async fn watch(
    State(api): State<Api>,
    Params(query): Params<WatchQuery>,
    headers: HeaderMap,
    via: RestConnection,
) -> Result<Response, Problem> {
    let wait = wait(query.wait.as_deref()).map_err(|error| api.problem(error))?;
    let service = convert::service_filter(query.service).map_err(|error| api.problem(error))?;
    let WatchQuery { cluster_id, since, min_revision, .. } = query;
    // A reconnecting browser reuses the URL, so `Last-Event-ID` takes precedence over the query.
    let (cluster_id, since) = match last_event_id(&headers) {
        Some((cluster_id, revision)) => (cluster_id.to_owned(), Some(revision).filter(|held| *held > 0)),
        // Without `cluster_id`, `since` is a revision of this cluster. 0 means that the client has no state.
        None if cluster_id.is_empty() && since.is_some_and(|revision| revision > 0) => {
            (api.registry.header().cluster_id.to_string(), since)
        }
        None => (cluster_id, since),
    };
    let watcher = api.registry.watch(service, &cluster_id, since, min_revision, via.peer()).await;
    let watcher = watcher.map_err(|error| api.problem(error))?;
    let accept = headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or_default();
    if accept.contains("text/event-stream") {
        let events = server_sent(api, watcher, via.stop()).await?;
        return Ok(Sse::new(slow_consumer::track_reads(events)).into_response());
    }
    let update = long_poll(watcher, Instant::now() + wait, via.stop()).await;
    let update = update.map_err(|error| api.problem(error))?;
    let body = Body::from_stream(slow_consumer::track_reads(polled(messages(&api, update))));
    Ok(([(header::CONTENT_TYPE, "application/json")], body).into_response())
}

/// Waits for the next change or snapshot. At the deadline or at shutdown, returns a progress update instead.
async fn long_poll(
    mut watcher: Watcher,
    deadline: Instant,
    stop: CancellationToken,
) -> Result<Update, Error> {
    loop {
        match stop.run_until_cancelled(timeout_at(deadline, watcher.next())).await {
            Some(Ok(Ok(Update::Progress { .. }))) => {}
            Some(Ok(done)) => return done,
            Some(Err(_)) | None => return watcher.current_progress(),
        }
    }
}

/// Streams the body of a long poll: `{"updates": [...]}`, with one update in one or more messages.
fn polled(
    messages: impl Iterator<Item = pb::WatchResponse> + Send,
) -> impl Stream<Item = Result<Bytes, Infallible>> + Send {
    let messages = messages.zip(0_u64..).map(|(message, nth)| {
        let mut text = if nth == 0 { br#"{"updates":["#.to_vec() } else { b",".to_vec() };
        serde_json::to_writer(&mut text, &message).expect("messages serialize to JSON");
        Bytes::from(text)
    });
    stream::iter(messages.chain([Bytes::from_static(b"]}")]).map(Ok))
}

/// Converts an update to messages on demand. A snapshot shortens the slow-consumer timeout, because other watchers may
/// be waiting for its permit.
fn messages(api: &Api, update: Update) -> impl Iterator<Item = pb::WatchResponse> + Send + use<> {
    let shorten_timeout = matches!(update, Update::Reset { .. }).then(slow_consumer::shorten_timeout);
    convert::watch_messages(&api.registry.header(), update).inspect(move |_| {
        let _guard = &shorten_timeout;
    })
}

/// Streams a watch as server-sent events until shutdown or until the client must resume. An initial snapshot is
/// obtained before the response starts, so that a failure returns an error instead of an empty stream.
async fn server_sent(
    api: Api,
    mut watcher: Watcher,
    stop: CancellationToken,
) -> Result<impl Stream<Item = Result<sse::Event, Infallible>>, Problem> {
    let first = match watcher.current_progress() {
        Ok(_) => None,
        Err(error) => Some(stop.run_until_cancelled(watcher.next()).await.unwrap_or(Err(error))),
    };
    let first = first.transpose().map_err(|error| api.problem(error))?;
    let first = first.map(|update| messages(&api, update)).into_iter().flatten();
    let others = stream::unfold((api, watcher, stop), async |(api, mut watcher, stop)| {
        let update = stop.run_until_cancelled(watcher.next()).await?.ok()?;
        Some((messages(&api, update), (api, watcher, stop)))
    });
    let events = stream::iter(first).chain(others.flat_map(stream::iter)).map(|message| {
        let event = sse::Event::default().id(event_id(&message));
        Ok(event.json_data(&message).expect("messages serialize to JSON"))
    });
    Ok(events)
}

/// Returns the event id, `CLUSTER_ID:REVISION`, which a client sends back when it reconnects. An incomplete snapshot
/// has revision 0. Without that id, a browser would resume from the state that the snapshot has begun to replace.
fn event_id(message: &pb::WatchResponse) -> String {
    let half = matches!(&message.kind, Some(pb::watch_response::Kind::Reset(reset)) if reset.more);
    let header = message.header.as_ref().expect("every message has a header");
    format!("{}:{}", header.cluster_id, if half { 0 } else { header.revision })
}

/// Parses `Last-Event-ID` into a cluster id and a revision. Revision 0 means that the client has no state.
fn last_event_id(headers: &HeaderMap) -> Option<(&str, u64)> {
    let (cluster_id, revision) = headers.get("last-event-id")?.to_str().ok()?.rsplit_once(':')?;
    Some((cluster_id, revision.parse().ok()?))
}

fn wait(text: Option<&str>) -> Result<Duration, Error> {
    let Some(text) = text else { return Ok(WAIT_DEFAULT) };
    match humantime::parse_duration(text) {
        Ok(wait) => Ok(wait.min(WAIT_MAX)),
        Err(_) if text == "0" => Ok(Duration::ZERO),
        Err(_) => Err(convert::invalid("wait", "must be a duration such as 30s")),
    }
}

// ---- administration ----

async fn status(State(api): State<Api>) -> Json<pb::StatusResponse> {
    Json(convert::node_status(&api.registry.header(), api.registry.status()))
}

async fn members(State(api): State<Api>) -> Reply<pb::MembersResponse> {
    let answer = api.registry.members();
    answer.map(|answer| Json(convert::members(answer))).map_err(|error| api.problem(error))
}

async fn add_learner(
    State(api): State<Api>,
    Message(member): Message<pb::Member>,
) -> Reply<pb::MembersResponse> {
    let member = convert::new_member(Some(member)).map_err(|error| api.problem(error))?;
    let answer = api.registry.add_learner(member).await;
    answer.map(|answer| Json(convert::members(answer))).map_err(|error| api.problem(error))
}

async fn promote(State(api): State<Api>, Segment(id): Segment) -> Reply<pb::MembersResponse> {
    let id = node_id(&api, &id)?;
    let answer = api.registry.promote(id).await;
    answer.map(|answer| Json(convert::members(answer))).map_err(|error| api.problem(error))
}

async fn remove_member(State(api): State<Api>, Segment(id): Segment) -> Reply<pb::MembersResponse> {
    let id = node_id(&api, &id)?;
    let answer = api.registry.remove_member(id).await;
    answer.map(|answer| Json(convert::members(answer))).map_err(|error| api.problem(error))
}

#[derive(Deserialize)]
struct TransferQuery {
    #[serde(default)]
    to: u64,
}

async fn transfer(
    State(api): State<Api>,
    Params(query): Params<TransferQuery>,
) -> Reply<pb::TransferLeadershipResponse> {
    let answer = api.registry.transfer((query.to != 0).then_some(query.to)).await;
    let answer = answer.map_err(|error| api.problem(error))?;
    Ok(Json(pb::TransferLeadershipResponse { header: Some(convert::header(&answer.header)) }))
}

async fn snapshot(State(api): State<Api>) -> Reply<pb::SnapshotResponse> {
    let answer = api.registry.snapshot().await.map_err(|error| api.problem(error))?;
    let header = Some(convert::header(&answer.header));
    Ok(Json(pb::SnapshotResponse { header, snapshot_index: answer.value }))
}

/// Streams a backup file.
async fn backup(State(api): State<Api>, via: RestConnection) -> Result<Response, Problem> {
    let answer = api.registry.backup().await.map_err(|error| api.problem(error))?;
    let name = format!("attachment; filename=\"registry-{}.snapshot\"", answer.header.revision);
    let body = Body::from_stream(until_stopped(convert::backup(answer), via.stop()));
    let headers =
        [(header::CONTENT_TYPE, "application/octet-stream".to_owned()), (header::CONTENT_DISPOSITION, name)];
    Ok((headers, body).into_response())
}

/// Forwards `pieces`, and ends with an error if the node shuts down first.
pub fn until_stopped<T: Send>(
    pieces: impl Stream<Item = T> + Send,
    stop: CancellationToken,
) -> impl Stream<Item = io::Result<T>> + Send {
    let stopped = stream::once(async move {
        stop.cancelled_owned().await;
        Err(io::Error::other("this node is shutting down"))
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
    Message(request): Message<pb::RestoreRequest>,
) -> Reply<pb::RestoreResponse> {
    let records = convert::restored(request.instances, &api.limits);
    let records = records.map_err(|error| api.problem(error))?;
    let mode = convert::restore_mode(request.mode).map_err(|error| api.problem(error))?;
    let answer = api.registry.restore(records, mode).await;
    answer.map(|answer| Json(convert::restore(&answer))).map_err(|error| api.problem(error))
}

async fn release_leases(State(api): State<Api>) -> Reply<pb::ReleaseLeasesResponse> {
    let answer = api.registry.release_leases();
    answer.map(|answer| Json(convert::released(answer))).map_err(|error| api.problem(error))
}

/// Rejects a parameter that belongs to other calls. Ignoring it like an unknown parameter would drop a condition that
/// the client relies on.
fn reject_parameter(api: &Api, is_set: bool, parameter: &str) -> Result<(), Problem> {
    match is_set {
        true => Err(api.problem(convert::invalid(parameter, "is not supported by this call"))),
        false => Ok(()),
    }
}

fn instance_id(api: &Api, id: String) -> Result<InstanceId, Problem> {
    InstanceId::new(id).map_err(|invalid| api.problem(invalid))
}

fn node_id(api: &Api, id: &str) -> Result<u64, Problem> {
    id.parse().map_err(|_| api.problem(convert::invalid("id", "is not a valid node id")))
}
