//! Watches over REST: long polls and server-sent events.

use std::time::Duration;

use axum::{
    Extension,
    body::Body,
    http::{HeaderMap, Uri, header},
    response::{
        IntoResponse, Response,
        sse::{self, Sse},
    },
};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use proto::registry::v1 as pb;
use registry_core::registry::{Error, Source, Update, Watcher};
use serde::Deserialize;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::{
    api::{
        Api, audience,
        calls::{catalog::reject_filters, client::Client},
        convert,
        request::Params,
        watch::{history_of, position},
    },
    http::{compression::LargeStream, event_source, input, reply::Problem, slow_consumer},
};

/// Default and maximum duration of a long poll. Proxies commonly time out after one minute.
const WAIT_DEFAULT: Duration = Duration::from_secs(30);
const WAIT_MAX: Duration = Duration::from_secs(55);

/// Smallest snapshot whose long poll is compressed, in instances. This many take about 4 KiB.
const COMPRESSED_RESET_MIN: usize = 20;

/// Query parameters of a watch.
#[derive(Deserialize)]
pub struct WatchQuery {
    #[serde(default)]
    service: String,
    #[serde(default)]
    cluster_id: String,
    #[serde(alias = "after_revision")]
    since: Option<u64>,
    #[serde(default)]
    min_revision: u64,
    wait: Option<String>,
    history: Option<String>,
}

/// Serves `GET /v1/watch`.
pub async fn serve(
    Client { api, registry, peer, stop, .. }: Client,
    uri: Uri,
    Params(query): Params<WatchQuery>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    reject_filters(&uri)?;
    let wait = wait(query.wait.as_deref()).map_err(|error| api.problem(error))?;
    let service = convert::service_filter(query.service).map_err(|error| api.problem(error))?;
    let WatchQuery { cluster_id, since, min_revision, history, .. } = query;
    let resumed = last_event_id(&headers);
    let history = resumed.and_then(|id| id.history).or(history.as_deref()).or(history_of(&headers));
    // A reconnecting browser reuses the URL, so `Last-Event-ID` takes precedence over the query.
    let (cluster_id, since) = match resumed {
        Some(EventId { cluster_id, revision, .. }) => {
            (cluster_id.to_owned(), Some(revision).filter(|held| *held > 0))
        }
        // Without `cluster_id`, `since` is a revision of this cluster. 0 means that the client has no state.
        None if cluster_id.is_empty() && since.is_some_and(|revision| revision > 0) => {
            (registry.header().cluster_id.to_string(), since)
        }
        None => (cluster_id, since),
    };
    let source = Source { cluster_id: &cluster_id, history: history.map(position) };
    let watcher = registry.watch(service, source, since, min_revision, peer).await;
    let mut watcher = watcher.map_err(|error| api.problem(error))?.for_audience(audience::of(&headers));
    if event_source::accepts_events(&headers) {
        let events = server_sent(api, watcher, stop).await?;
        return Ok(Sse::new(slow_consumer::track_reads(events)).into_response());
    }
    let update = long_poll(&mut watcher, Instant::now() + wait, stop).await;
    let update = update.map_err(|error| api.problem(error))?;
    let large =
        matches!(&update, Update::Reset { snapshot, .. } if snapshot.part(0).len() >= COMPRESSED_RESET_MIN);
    let history = watcher.history(&update);
    let body = Body::from_stream(slow_consumer::track_reads(polled(messages(&api, update), history)));
    let large = large.then_some(Extension(LargeStream));
    Ok(([(header::CONTENT_TYPE, "application/json")], large, body).into_response())
}

/// Waits for the next change or snapshot. At the deadline or at shutdown, returns a progress update instead.
async fn long_poll(
    watcher: &mut Watcher,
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

/// Streams the body of a long poll: `{"updates": [...]}`, with one update in one or more messages, and the update's
/// `history` if the client has asked for it.
fn polled(
    messages: impl Iterator<Item = pb::WatchResponse> + Send,
    history: Option<(String, bool)>,
) -> impl Stream<Item = Result<Bytes, !>> + Send {
    let end = history.map_or(Bytes::from_static(b"]}"), |(position, is_lost)| {
        format!(r#"],"history":{},"historyLost":{is_lost}}}"#, serde_json::Value::from(position)).into()
    });
    let messages = messages.zip(0_u64..).map(|(message, nth)| {
        let mut text = if nth == 0 { br#"{"updates":["#.to_vec() } else { b",".to_vec() };
        serde_json::to_writer(&mut text, &message).expect("messages serialize to JSON");
        Bytes::from(text)
    });
    stream::iter(messages.chain([end]).map(Ok))
}

/// Converts an update to messages on demand. A snapshot shortens the slow-consumer timeout, because other watchers may
/// be waiting for its permit.
fn messages(api: &Api, update: Update) -> impl Iterator<Item = pb::WatchResponse> + Send + use<> {
    let shorten_timeout = matches!(update, Update::Reset { .. }).then(slow_consumer::shorten_timeout);
    convert::watch_messages(&api.gate.header(), update).inspect(move |_| {
        let _guard = &shorten_timeout;
    })
}

/// Streams a watch as server-sent events until shutdown or until the client must resume. An initial snapshot is
/// obtained before the response starts, so that a failure returns an error instead of an empty stream.
async fn server_sent(
    api: Api,
    mut watcher: Watcher,
    stop: CancellationToken,
) -> Result<impl Stream<Item = Result<sse::Event, !>>, Problem> {
    let first = match watcher.current_progress() {
        Ok(_) => None,
        Err(error) => Some(stop.run_until_cancelled(watcher.next()).await.unwrap_or(Err(error))),
    };
    let first = first.transpose().map_err(|error| api.problem(error))?;
    let first = first.map(|update| events(&api, &watcher, update)).into_iter().flatten();
    let others = stream::unfold((api, watcher, stop), async |(api, mut watcher, stop)| {
        let update = stop.run_until_cancelled(watcher.next()).await?.ok()?;
        Some((events(&api, &watcher, update), (api, watcher, stop)))
    });
    Ok(stream::iter(first).chain(others.flat_map(stream::iter)).map(Ok))
}

/// Converts an update to events on demand.
fn events(api: &Api, watcher: &Watcher, update: Update) -> impl Iterator<Item = sse::Event> + Send + use<> {
    let history = watcher.history(&update).map(|(position, _)| position);
    messages(api, update).map(move |message| {
        let event = sse::Event::default().id(event_id(&message, history.as_deref()));
        event.json_data(&message).expect("messages serialize to JSON")
    })
}

/// Returns the event id, `CLUSTER_ID:REVISION`, which a client sends back when it reconnects. A history position follows
/// after another colon if the client has asked for it. An incomplete snapshot has revision 0. Without that id, a browser
/// would resume from the state that the snapshot has begun to replace.
fn event_id(message: &pb::WatchResponse, history: Option<&str>) -> String {
    let half = matches!(&message.kind, Some(pb::watch_response::Kind::Reset(reset)) if reset.more);
    let header = message.header.as_ref().expect("every message has a header");
    let history = history.map(|position| format!(":{position}")).unwrap_or_default();
    format!("{}:{}{history}", header.cluster_id, if half { 0 } else { header.revision })
}

/// The parts of [`event_id`]. Revision 0 means that the client has no state.
#[derive(Clone, Copy)]
struct EventId<'a> {
    cluster_id: &'a str,
    revision: u64,
    history: Option<&'a str>,
}

fn last_event_id(headers: &HeaderMap) -> Option<EventId<'_>> {
    let mut parts = headers.get("last-event-id")?.to_str().ok()?.splitn(3, ':');
    Some(EventId { cluster_id: parts.next()?, revision: parts.next()?.parse().ok()?, history: parts.next() })
}

fn wait(text: Option<&str>) -> Result<Duration, Error> {
    let Some(text) = text else { return Ok(WAIT_DEFAULT) };
    match flux_input::duration::parse(text) {
        Ok(wait) => Ok(wait.min(WAIT_MAX)),
        Err(ambiguous @ flux_input::duration::Error::CapitalM { .. }) => {
            Err(convert::invalid("wait", format!("is invalid: {ambiguous}")))
        }
        Err(_) => Err(convert::invalid(
            "wait",
            format!("is {}; it must be a duration such as 30s", input::quote(text)),
        )),
    }
}
