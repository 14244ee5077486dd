//! Request extractors. Each rejects malformed input with a problem response.
//!
//! A route reads all of its fields with exactly one of [`Params`], [`Input`] and [`Message`]. Each fills `T` from the
//! path parameters, the query and the body as `input` describes, and adds its warnings to the response.

use std::{
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::{
    BoxError,
    body::{Body, HttpBody},
    extract::{FromRequest, FromRequestParts, Path, RawPathParams, Request},
    http::{Extensions, HeaderMap, header, request::Parts},
};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::{Frame, SizeHint};
use serde::de::DeserializeOwned;
use tokio::{
    sync::Semaphore,
    time::{Sleep, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{Api, input, reply::Problem, warnings};

/// Returns whether the request is gRPC, which determines the format of an error response.
pub fn is_grpc(headers: &HeaderMap) -> bool {
    let kind = headers.get(header::CONTENT_TYPE).map(|value| value.as_bytes());
    kind.is_some_and(|kind| kind.starts_with(b"application/grpc"))
}

/// Per-connection state, added to the extensions of every request.
#[derive(Clone, Debug)]
pub struct Connection {
    /// The client's address.
    pub peer: SocketAddr,
    /// Cancelled at shutdown, to end long-running calls.
    pub stop: CancellationToken,
    /// Permits for watches and pipelines.
    pub streams: Arc<Semaphore>,
    /// Whether the connection uses TLS.
    pub tls: bool,
}

impl Connection {
    /// Returns the connection stored in a request's extensions.
    pub fn of(extensions: &Extensions) -> Option<&Connection> {
        extensions.get()
    }
}

/// Formats the protocol and client address as the actor for requests without a `by` field.
pub fn default_by(protocol: &str, peer: Option<IpAddr>) -> String {
    match peer {
        Some(ip) => format!("{protocol} {ip}"),
        None => protocol.to_owned(),
    }
}

/// The connection of a REST request.
pub struct RestConnection(pub Option<Connection>);

impl RestConnection {
    /// Returns the actor for a request without a `by` field.
    pub fn by(&self, protocol: &str) -> String {
        default_by(protocol, self.0.as_ref().map(|connection| connection.peer.ip()))
    }

    /// Returns the client's IP address.
    pub fn peer(&self) -> Option<IpAddr> {
        self.0.as_ref().map(|connection| connection.peer.ip())
    }

    /// Returns the token that is cancelled at shutdown.
    pub fn stop(self) -> CancellationToken {
        self.0.map(|connection| connection.stop).unwrap_or_default()
    }
}

impl<S: Sync> FromRequestParts<S> for RestConnection {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<RestConnection, Problem> {
        Ok(RestConnection(Connection::of(&parts.extensions).cloned()))
    }
}

/// The single path parameter, percent-decoded.
pub struct Segment(pub String);

impl<S: Send + Sync> FromRequestParts<S> for Segment {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Segment, Problem> {
        match Path::from_request_parts(parts, state).await {
            Ok(Path(segment)) => Ok(Segment(segment)),
            Err(_) => Err(invalid_path(parts)),
        }
    }
}

fn invalid_path(parts: &Parts) -> Problem {
    let path = input::quote(parts.uri.path());
    Problem::malformed(format!("the path {path} is not percent-encoded UTF-8; write % as %25"))
}

/// The fields of a request whose body is not read.
pub struct Params<T>(pub T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for Params<T> {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Params<T>, Problem> {
        fields(parts, input::Body::Optional(&[])).await.map(Params)
    }
}

/// The fields of a request that may have a body.
pub struct Input<T>(pub T);

impl<T: DeserializeOwned> FromRequest<Api> for Input<T> {
    type Rejection = Problem;
    async fn from_request(request: Request, api: &Api) -> Result<Input<T>, Problem> {
        let (mut parts, body) = with_body(request, api).await?;
        fields(&mut parts, input::Body::Optional(&body)).await.map(Input)
    }
}

/// The fields of a request that must have a JSON body. The content type is ignored.
pub struct Message<T>(pub T);

impl<T: DeserializeOwned> FromRequest<Api> for Message<T> {
    type Rejection = Problem;
    async fn from_request(request: Request, api: &Api) -> Result<Message<T>, Problem> {
        let (mut parts, body) = with_body(request, api).await?;
        fields(&mut parts, input::Body::Required(&body)).await.map(Message)
    }
}

/// The JSON body of a legacy request. The query is ignored, as it is by the original registry.
pub struct LegacyMessage<T>(pub T);

impl<T: DeserializeOwned> FromRequest<Api> for LegacyMessage<T> {
    type Rejection = Problem;
    async fn from_request(request: Request, api: &Api) -> Result<LegacyMessage<T>, Problem> {
        let (_, body) = with_body(request, api).await?;
        read_fields(input::Request { path: &[], query: "", body: input::Body::Legacy(&body) })
            .map(LegacyMessage)
    }
}

async fn fields<T: DeserializeOwned>(parts: &mut Parts, body: input::Body<'_>) -> Result<T, Problem> {
    let path = RawPathParams::from_request_parts(parts, &()).await.map_err(|_| invalid_path(parts))?;
    let path: Vec<_> = path.iter().collect();
    read_fields(input::Request { path: &path, query: parts.uri.query().unwrap_or_default(), body })
}

fn read_fields<T: DeserializeOwned>(request: input::Request<'_>) -> Result<T, Problem> {
    let (message, ignored) = input::read(request);
    warnings::add(ignored);
    Ok(message?)
}

/// Reads the whole body of a write, within the limits on its size and time.
async fn with_body(request: Request, api: &Api) -> Result<(Parts, Bytes), Problem> {
    let (parts, body) = request.into_parts();
    // The API has no entity tags. Ignoring these headers would allow the write that the client meant to prevent.
    for name in ["if-match", "if-none-match"] {
        if parts.headers.contains_key(name) {
            let why = "is not supported; use the parameter expected_revision or reg_rev".to_owned();
            return Err(input::Error::Invalid { field: name.to_owned(), why }.into());
        }
    }
    if body.is_end_stream() {
        return Ok((parts, Bytes::new()));
    }
    let late = |_| Problem::malformed("timed out reading the request body");
    let read = read(&parts.headers, body, api.limits.message_bytes_max);
    let body = timeout(api.limits.body_timeout, read).await.map_err(late)??;
    Ok((parts, body))
}

/// Wraps a body so that it fails if it is incomplete `limit` after the first wait for it. tonic has no such timeout.
pub fn within(limit: Duration, body: Body) -> Body {
    Body::new(Timed { body, limit, deadline: None })
}

struct Timed {
    body: Body,
    limit: Duration,
    deadline: Option<Pin<Box<Sleep>>>,
}

impl HttpBody for Timed {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            return Poll::Ready(frame.map(|frame| frame.map_err(BoxError::from)));
        }
        let limit = self.limit;
        let deadline = self.deadline.get_or_insert_with(|| Box::pin(sleep(limit)));
        ready!(deadline.as_mut().poll(cx));
        let late =
            tonic::Status::invalid_argument(format!("timed out reading the request message after {limit:?}"));
        Poll::Ready(Some(Err(late.into())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Reads a body of at most `bytes_max` bytes.
pub async fn read(headers: &HeaderMap, mut body: Body, bytes_max: usize) -> Result<Bytes, Problem> {
    let content_length = headers.get(header::CONTENT_LENGTH);
    let content_length =
        content_length.and_then(|value| value.to_str().ok()?.parse::<usize>().ok()).unwrap_or(0);
    if content_length > bytes_max {
        return Err(refuse(body, bytes_max).await);
    }
    let mut bytes = BytesMut::with_capacity(content_length);
    while let Some(frame) = body.frame().await {
        let frame =
            frame.map_err(|error| Problem::malformed(format!("failed to read the request body: {error}")))?;
        if let Ok(data) = frame.into_data() {
            if bytes.len() + data.len() > bytes_max {
                return Err(refuse(body, bytes_max).await);
            }
            bytes.extend_from_slice(&data);
        }
    }
    Ok(bytes.freeze())
}

async fn refuse(body: Body, bytes_max: usize) -> Problem {
    flux_body::discard(body).await;
    Problem::too_large(bytes_max)
}
