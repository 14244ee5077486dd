//! The streams of the gRPC calls `Watch` and `Sync`, served from bytes that all watchers of a service share. Events and snapshot parts are encoded
//! once, on first use, and the common header fields once per node. Each watcher only concatenates them.
//!
//! # Why not the generated service
//! Its codec encodes every message once per watcher. It also keeps a buffer per stream that is as large as the largest
//! message sent, so a watcher that has received a snapshot would hold 256 KiB for its lifetime.

use std::{
    collections::VecDeque,
    marker::PhantomData,
    net::IpAddr,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::{
    body::{Body, HttpBody},
    extract::{Request, State},
    http::{HeaderValue, header},
    response::Response,
};
use bytes::{BufMut, Bytes, BytesMut};
use flux_records::history::{HISTORY_HEADER, NO_HISTORY};
use futures_util::{
    Stream, StreamExt,
    stream::{self, BoxStream},
};
use hyper::{HeaderMap, body::Frame};
use prost::{
    Message,
    encoding::{self, WireType, encode_key, encode_varint, encoded_len_varint},
};
use proto::registry::v1 as pb;
use registry_core::{
    consensus,
    registry::{Batch, Error, Header, Registry, Shared, Snapshot, Source, Update, Watcher},
};
use tokio::{
    sync::OwnedSemaphorePermit,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::{
    Status, Streaming,
    codec::{BufferSettings, CompressionEncoding, DecodeBuf, Decoder},
};

use super::{Api, auth, convert};
use crate::http::{body_budget::GrpcBody, connection::Connection, slow_consumer};

/// Timeout for the first message, which opens the watch.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum age of the cached header. Only the leader's address and the time since leader contact change often.
const HEAD_AGE: Duration = Duration::from_millis(10);

/// Initial buffer size for a watch request, which is an open message or an acknowledgement. The buffer grows if needed.
const REQUEST_BYTES: usize = 256;

/// Serves one call of `registry.v1.Registry/Watch`.
pub async fn serve(State(api): State<Api>, request: Request) -> Response {
    respond(open_watch(api, request).await)
}

/// Builds the response to a call that has opened its stream, or has failed to.
pub fn respond(opened: Result<WatchBody, Status>) -> Response {
    match opened {
        Ok(answer) => {
            let mut response = Response::new(Body::new(answer));
            let kind = HeaderValue::from_static("application/grpc");
            response.headers_mut().insert(header::CONTENT_TYPE, kind);
            response
        }
        Err(status) => status.into_http(),
    }
}

/// A call whose first message has arrived.
pub struct Opened<T> {
    pub registry: Registry,
    pub peer: Option<IpAddr>,
    /// Cancelled when the connection must close.
    pub stop: CancellationToken,
    inbound: Streaming<T>,
}

/// Reads the first message of a call.
pub async fn open<T: Message + Default + 'static>(
    api: &Api,
    request: Request,
) -> Result<(Opened<T>, T), Status> {
    let (parts, body) = request.into_parts();
    let encoding = match parts.headers.get("grpc-encoding").filter(|encoding| *encoding != "identity") {
        None => None,
        Some(encoding) if encoding == "gzip" => Some(CompressionEncoding::Gzip),
        Some(encoding) => {
            let why = format!("encoding {encoding:?} is not supported: use gzip or no compression");
            return Err(Status::unimplemented(why));
        }
    };
    let registry = auth::registry(&parts.extensions)?;
    let connection = Connection::of(&parts.extensions).cloned();
    drop(parts); // otherwise it would live as long as the watch
    let limit = Some(api.limits.message_bytes_max);
    let mut inbound = Streaming::new_request(Requests(PhantomData), body, encoding, limit);
    let first = timeout(OPEN_TIMEOUT, inbound.message()).await;
    let first = first.map_err(|_| api.status(convert::invalid("open", "was not received in time")))??;
    let first = first.ok_or_else(|| not_first(api))?;
    let peer = connection.as_ref().map(|connection| connection.peer.ip());
    let stop = connection.map(|connection| connection.stop).unwrap_or_default();
    Ok((Opened { registry, peer, stop, inbound }, first))
}

fn not_first(api: &Api) -> Status {
    api.status(convert::invalid("open", "must be the first message"))
}

async fn open_watch(api: Api, request: Request) -> Result<WatchBody, Status> {
    let audience = super::audience::of(request.headers());
    let history = history_of(request.headers()).map(str::to_owned);
    let request = request.map(|body| Body::new(GrpcBody::new(body, api.limits.message_bytes_max)));
    let (Opened { registry, peer, stop, inbound }, first) = open::<pb::WatchRequest>(&api, request).await?;
    let Some(pb::watch_request::Kind::Open(open)) = first.kind else { return Err(not_first(&api)) };
    let service = convert::service_filter(open.service).map_err(|error| api.status(error))?;
    let after = Some(open.after_revision).filter(|revision| *revision > 0);
    let source = Source { cluster_id: &open.cluster_id, history: history.as_deref().map(position) };
    let watcher = registry.watch(service, source, after, open.min_revision, peer).await;
    let watcher = watcher.map_err(|error| api.status(error))?.for_audience(audience);
    Ok(WatchBody::new(updates(api, watcher, stop).boxed(), Some(inbound)))
}

/// Returns the error that ends the streams of a node that stops.
pub fn shutting_down() -> Error {
    Error::Consensus(consensus::Error::NotReady { why: "shutdown is in progress".into() })
}

/// Returns the header with which a watch sends its history position. A value that is not text fails as a position.
pub fn history_of(headers: &HeaderMap) -> Option<&str> {
    headers.get(HISTORY_HEADER).map(|value| value.to_str().unwrap_or("?"))
}

/// Returns the position in the `history` of a watch, which is empty if the watch only asks for one.
pub fn position(history: &str) -> &str {
    if history == NO_HISTORY { "" } else { history }
}

/// Streams the updates of a watch, each with its envelope, followed by the status that ended the watch.
fn updates(
    api: Api,
    watcher: Watcher,
    stop: CancellationToken,
) -> impl Stream<Item = Result<(Envelope, Update), Status>> + Send {
    stream::unfold(Some((api, watcher, stop)), async |state| {
        let (api, mut watcher, stop) = state?;
        match stop.run_until_cancelled(watcher.next()).await {
            Some(Ok(update)) => {
                let envelope = Envelope::new(api.heads.now(&api), watcher.history(&update));
                Some((Ok((envelope, update)), Some((api, watcher, stop))))
            }
            Some(Err(error)) => Some((Err(api.status(error)), None)),
            None => Some((Err(api.status(shutting_down())), None)),
        }
    })
}

/// The response body: the encoded messages, then the final status as trailers.
pub struct WatchBody(BoxStream<'static, Result<Bytes, Status>>);

impl WatchBody {
    /// Sends `updates`, and discards the `inbound` messages.
    pub fn new(
        updates: BoxStream<'static, Result<(Envelope, Update), Status>>,
        inbound: Option<Streaming<pb::WatchRequest>>,
    ) -> WatchBody {
        let messages = Messages { updates, inbound, reset: None, ready: VecDeque::new(), ended: false };
        WatchBody(slow_consumer::track_reads(messages).boxed())
    }
}

impl HttpBody for WatchBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Poll::Ready(ready!(self.0.poll_next_unpin(cx)).map(|piece| match piece {
            Ok(bytes) => Ok(Frame::data(bytes)),
            Err(status) => {
                let mut trailers = HeaderMap::new();
                status.add_header(&mut trailers)?;
                Ok(Frame::trailers(trailers))
            }
        }))
    }
}

/// The stream of byte chunks sent to a watcher. It ends with a status.
struct Messages {
    updates: BoxStream<'static, Result<(Envelope, Update), Status>>,
    /// The client's messages. `None` after the client half-closes, which does not end the watch.
    inbound: Option<Streaming<pb::WatchRequest>>,
    /// The snapshot that is being sent.
    reset: Option<Reset>,
    /// Chunks of the current message that are ready to send.
    ready: VecDeque<Bytes>,
    ended: bool,
}

/// A snapshot that is being sent in parts. It holds a permit that other watchers may be waiting for.
struct Reset {
    head: Envelope,
    snapshot: Arc<Snapshot>,
    part: usize,
    _turn: OwnedSemaphorePermit,
    _short_timeout: slow_consumer::ShortTimeoutGuard,
}

impl Stream for Messages {
    type Item = Result<Bytes, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        loop {
            if let Some(piece) = this.ready.pop_front() {
                return Poll::Ready(Some(Ok(piece)));
            }
            if this.ended {
                return Poll::Ready(None);
            }
            if let Some(reset) = &mut this.reset {
                if !reset.write(&mut this.ready) {
                    this.reset = None;
                }
                continue;
            }
            let next = match this.poll_inbound(cx) {
                Some(status) => Some(Err(status)),
                None => ready!(this.updates.poll_next_unpin(cx)),
            };
            match next {
                Some(Ok((head, Update::Reset { snapshot, turn }))) => {
                    let _short_timeout = slow_consumer::shorten_timeout();
                    this.reset = Some(Reset { head, snapshot, part: 0, _turn: turn, _short_timeout });
                }
                Some(Ok((head, Update::Events { revision, batches }))) => {
                    this.ready.push_back(events(&head, revision, &batches));
                }
                Some(Ok((head, Update::Progress { revision }))) => {
                    this.ready.push_back(begin(&head, revision, 4, 0, 0).freeze());
                }
                Some(Err(status)) => {
                    this.ended = true;
                    return Poll::Ready(Some(Err(status)));
                }
                None => this.ended = true,
            }
        }
    }
}

impl Messages {
    /// Reads and discards the client's messages so that the client never blocks on sending. Returns the status that
    /// ends the watch if a message cannot be read.
    fn poll_inbound(&mut self, cx: &mut Context<'_>) -> Option<Status> {
        while let Some(inbound) = &mut self.inbound {
            match inbound.poll_next_unpin(cx) {
                Poll::Pending => return None,
                Poll::Ready(Some(Ok(_))) => {}
                Poll::Ready(Some(Err(status))) => return Some(status),
                Poll::Ready(None) => self.inbound = None,
            }
        }
        None
    }
}

impl Reset {
    /// Queues the next part, and returns whether more parts remain.
    fn write(&mut self, ready: &mut VecDeque<Bytes>) -> bool {
        let (part, parts) = (self.part, self.snapshot.parts());
        let instances = self.snapshot.wire(part, |records| {
            let instances = convert::instances(records);
            pb::WatchReset { instances, ..Default::default() }.encode_to_vec().into()
        });
        let mut flags = BytesMut::new();
        let (first, more) = self.snapshot.part_flags(part);
        for (tag, flag) in [(2, more), (3, first)] {
            if flag {
                encoding::bool::encode(tag, &true, &mut flags);
            }
        }
        let body = instances.len() + flags.len();
        ready.push_back(begin(&self.head, self.snapshot.revision, 2, body, 0).freeze());
        // All watchers that receive this snapshot share these bytes.
        ready.extend([instances.clone(), flags.freeze()].into_iter().filter(|piece| !piece.is_empty()));
        self.part += 1;
        self.part < parts
    }
}

/// Builds an events message. The events are copied, which is cheaper than sending many small chunks.
fn events(head: &Envelope, revision: u64, batches: &[Arc<Shared>]) -> Bytes {
    let wires = || batches.iter().map(|shared| shared.wire(encode_events));
    let bytes = wires().map(Bytes::len).sum();
    let mut message = begin(head, revision, 3, bytes, bytes);
    wires().for_each(|wire| message.put_slice(wire));
    message.freeze()
}

/// Encodes a batch as `WatchEvents`. Several encoded batches can be concatenated into one message.
fn encode_events(batch: &Batch) -> Bytes {
    pb::WatchEvents { events: batch.events.iter().map(convert::event).collect() }.encode_to_vec().into()
}

/// Writes the start of a message: the gRPC compression flag and length, the header, and the key and length of field
/// `kind`. `body` is the length of that field, and `capacity` bytes are reserved for it.
fn begin(envelope: &Envelope, revision: u64, kind: u32, body: usize, capacity: usize) -> BytesMut {
    const PREFIX: usize = 5;
    let Envelope { head, fields } = envelope;
    let head_bytes = head.bytes(revision);
    let bytes = field_bytes(head_bytes) + head_bytes + fields.len() + field_bytes(body) + body;
    let mut message = BytesMut::with_capacity(PREFIX + bytes - body + capacity);
    message.put_u8(0);
    message.put_u32(u32::try_from(bytes).expect("updates are split into messages far below 4 GiB"));
    field(1, head_bytes, &mut message);
    head.write(revision, &mut message);
    message.put_slice(fields);
    field(kind, body, &mut message);
    message
}

/// Writes the key and length of a nested message. A tag up to 15 takes one byte.
fn field(tag: u32, bytes: usize, into: &mut impl BufMut) {
    encode_key(tag, WireType::LengthDelimited, into);
    encode_varint(bytes as u64, into);
}

fn field_bytes(bytes: usize) -> usize {
    1 + encoded_len_varint(bytes as u64)
}

/// What a message has besides its update.
pub struct Envelope {
    pub head: Arc<Head>,
    /// The message's other fields, encoded.
    pub fields: Vec<u8>,
}

impl Envelope {
    fn new(head: Arc<Head>, history: Option<(String, bool)>) -> Envelope {
        let mut fields = pb::WatchHistory::default();
        (fields.history, fields.history_lost) = history.unwrap_or_default();
        Envelope { head, fields: fields.encode_to_vec() }
    }
}

/// The header fields that all watch messages share for a short time.
pub struct Head {
    made_at: Instant,
    /// The encoded fields, except the revision and the numbers below.
    texts: Bytes,
    compact_revision: u64,
    age_ms: u64,
}

impl Head {
    fn new(header: &Header) -> Head {
        let whole = convert::header(header);
        let (compact_revision, age_ms) = (whole.compact_revision, whole.age_ms);
        let texts = pb::ResponseHeader { revision: 0, compact_revision: 0, age_ms: 0, ..whole };
        Head { made_at: Instant::now(), texts: texts.encode_to_vec().into(), compact_revision, age_ms }
    }

    /// Returns the tags and values of the numeric fields for `revision`. Zero values are omitted, as in proto3.
    fn numbers(&self, revision: u64) -> impl Iterator<Item = (u32, u64)> + use<> {
        let numbers = [(4, revision), (5, self.compact_revision), (7, self.age_ms)];
        numbers.into_iter().filter(|(_, number)| *number != 0)
    }

    fn bytes(&self, revision: u64) -> usize {
        let numbers = self.numbers(revision).map(|(_, number)| field_bytes(number as usize));
        self.texts.len() + numbers.sum::<usize>()
    }

    fn write(&self, revision: u64, into: &mut impl BufMut) {
        into.put_slice(&self.texts);
        self.numbers(revision).for_each(|(tag, number)| encoding::uint64::encode(tag, &number, into));
    }
}

/// Caches the current header, and rebuilds it after `HEAD_AGE`.
#[derive(Default)]
pub struct Heads(Mutex<Option<Arc<Head>>>);

impl Heads {
    pub fn now(&self, api: &Api) -> Arc<Head> {
        let mut newest = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match &*newest {
            Some(head) if head.made_at.elapsed() < HEAD_AGE => head.clone(),
            _ => newest.insert(Arc::new(Head::new(&api.gate.header()))).clone(),
        }
    }
}

/// Decodes the client's messages.
struct Requests<T>(PhantomData<T>);

impl<T: Message + Default> Decoder for Requests<T> {
    type Item = T;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<T>, Status> {
        let garbled = |error| Status::invalid_argument(format!("failed to decode a watch request: {error}"));
        T::decode(from).map(Some).map_err(garbled)
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(REQUEST_BYTES, REQUEST_BYTES)
    }
}

#[cfg(test)]
mod tests;
