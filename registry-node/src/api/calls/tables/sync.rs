//! The `Sync` call: a participant's feed as a gRPC stream, or as a long poll over REST.

use std::time::Duration;

use axum::{
    body::Body,
    extract::{Request, State},
    http::header,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use prost::Message;
use proto::registry::v1::{self as pb, sync_response::Kind, watch_response};
use registry_core::registry::{Error, FeedRequest, FeedStep, Update};
use tokio::time::timeout;
use tonic::Status;

use super::convert::row;
use crate::{
    api::{
        Api,
        calls::{client::Client, grpc, settings},
        convert,
        request::Params,
        watch::{self, Envelope},
    },
    http::{reply::Problem, slow_consumer},
};

/// The longest wait of a long poll.
const POLL_MAX: Duration = Duration::from_secs(5);

fn feed_request(request: pb::SyncRequest) -> Result<FeedRequest, Error> {
    let pb::SyncRequest {
        service,
        cluster_id,
        after_revision,
        min_revision,
        history,
        cursor,
        participant,
        default_pool,
    } = request;
    let service = convert::service_filter(service)?;
    Ok(FeedRequest {
        service,
        cluster_id,
        after_revision,
        min_revision,
        history,
        cursor,
        participant,
        default_pool,
    })
}

/// Divides a step into messages. Each has a change of the instances, and the fields of `SyncResponse` besides it.
fn parts(step: FeedStep) -> impl Iterator<Item = (Update, pb::SyncResponse)> + Send {
    let FeedStep { updates, revision, history, history_lost, state } = step;
    let plain = || pb::SyncResponse { continues: true, history_lost, ..Default::default() };
    let mut parts: Vec<_> = updates.into_iter().map(|update| (update, plain(), None)).collect();
    let mut last = plain();
    if let Some(state) = state {
        parts
            .extend(state.pages.into_iter().map(|page| (Update::Progress { revision }, plain(), Some(page))));
        last.cursor = state.cursor;
        last.settings = state.settings.map(|all| pb::SyncSettings {
            settings_revision: all.revision,
            settings: settings::entries(&all),
        });
    }
    match parts.last_mut() {
        // Most steps are one message with events.
        Some((Update::Events { revision: end, .. }, ..)) if last.cursor.is_empty() => *end = revision,
        _ => parts.push((Update::Progress { revision }, last, None)),
    }
    if let Some((_, last, _)) = parts.last_mut() {
        (last.continues, last.history) = (false, history);
    }
    parts.into_iter().map(|(update, mut fields, page)| {
        fields.rows = page.map(|(table, page)| pb::SyncRows {
            table: table.to_string(),
            reset_rows: page.reset,
            table_revision: page.cursor.seen,
            rows: page.changes.into_iter().map(row).collect(),
        });
        (update, fields)
    })
}

/// Serves one call of `registry.v1.Tables/Sync`.
pub async fn over_grpc(State(api): State<Api>, request: Request) -> Response {
    watch::respond(open(api, request).await)
}

async fn open(api: Api, request: Request) -> Result<watch::WatchBody, Status> {
    let (opened, request) = watch::open::<pb::SyncRequest>(&api, grpc::timed(&api, request)).await?;
    let watch::Opened { registry, peer, stop, .. } = opened;
    let feed = async { registry.feed(feed_request(request)?, peer).await };
    let feed = Box::pin(feed).await.map_err(|error| api.status(error))?;
    let steps = stream::unfold(Some((api, feed, stop)), async |state| {
        let (api, mut feed, stop) = state?;
        match stop.run_until_cancelled(feed.next()).await.unwrap_or_else(|| Err(watch::shutting_down())) {
            Ok(step) => {
                let head = api.heads.now(&api);
                let messages = parts(step).map(move |(update, fields)| {
                    Ok((Envelope { head: head.clone(), fields: fields.encode_to_vec() }, update))
                });
                Some((stream::iter(messages).left_stream(), Some((api, feed, stop))))
            }
            Err(error) => Some((stream::iter([Err(api.status(error))]).right_stream(), None)),
        }
    });
    Ok(watch::WatchBody::new(steps.flatten().boxed(), None))
}

/// Serves `GET /v1/sync`, whose body is `{"messages": [...]}` with the messages of one step.
pub async fn over_rest(
    Client { api, registry, peer, stop, .. }: Client,
    Params(request): Params<pb::SyncRequest>,
) -> Result<Response, Problem> {
    let step = async {
        let mut feed = registry.feed(feed_request(request)?, peer).await?;
        let next = timeout(POLL_MAX, stop.run_until_cancelled(feed.next())).await;
        next.ok().flatten().unwrap_or_else(|| Err(watch::shutting_down()))
    };
    let step = Box::pin(step).await.map_err(|error| api.problem(error))?;
    // Other watchers may be waiting for the permit of a snapshot.
    let is_reset = matches!(step.updates.first(), Some(Update::Reset { .. }));
    let (short_timeout, head) = (is_reset.then(slow_consumer::shorten_timeout), api.gate.header());
    let messages = parts(step).flat_map(move |(update, fields)| {
        let _guard = &short_timeout;
        convert::watch_messages(&head, update).map(move |pb::WatchResponse { header, kind }| {
            let kind = kind.map(|kind| match kind {
                watch_response::Kind::Reset(reset) => Kind::Reset(reset),
                watch_response::Kind::Events(events) => Kind::Events(events),
                watch_response::Kind::Progress(progress) => Kind::Progress(progress),
            });
            pb::SyncResponse { header, kind, ..fields.clone() }
        })
    });
    let texts = messages.enumerate().map(|(nth, message)| {
        let mut text = if nth == 0 { br#"{"messages":["#.to_vec() } else { b",".to_vec() };
        serde_json::to_writer(&mut text, &message).expect("messages serialize to JSON");
        Bytes::from(text)
    });
    let body = stream::iter(texts.chain([Bytes::from_static(b"]}")]).map(Ok::<_, !>));
    let body = Body::from_stream(slow_consumer::track_reads(body));
    Ok(([(header::CONTENT_TYPE, "application/json")], body).into_response())
}
