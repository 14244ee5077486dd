//! Request extractors. Each rejects malformed input with a problem response.
//!
//! A route reads all of its fields with exactly one of [`Params`], [`Input`] and [`Message`]. Each fills `T` from the
//! path parameters, the query and the body as `input` describes, and adds its warnings to the response.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::{
    BoxError,
    body::{Body, HttpBody},
    extract::{FromRequest, FromRequestParts, RawPathParams, Request},
    http::{HeaderMap, header, request::Parts},
};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::{Frame, SizeHint};
use tokio::time::{Sleep, sleep, timeout};

use super::Api;
use crate::http::{input, reply::Problem, warnings};

/// The single path parameter, percent-decoded. It is empty if the route has none.
pub struct Segment(pub String);

impl<S: Send + Sync> FromRequestParts<S> for Segment {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Segment, Problem> {
        let path = RawPathParams::from_request_parts(parts, state).await.map_err(|_| invalid_path(parts))?;
        Ok(Segment(path.iter().next().map_or("", |(_, value)| value).to_owned()))
    }
}

fn invalid_path(parts: &Parts) -> Problem {
    let path = input::quote(parts.uri.path());
    Problem::malformed(format!("the path {path} is not percent-encoded UTF-8; write % as %25"))
}

/// The fields of a request whose body is not read.
pub struct Params<T>(pub T);

impl<S: Send + Sync, T: input::Fields> FromRequestParts<S> for Params<T> {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Params<T>, Problem> {
        fields(parts, input::Body::Optional(&[])).await.map(Params)
    }
}

/// The fields of a request that may have a body.
pub struct Input<T>(pub T);

impl<T: input::Fields> FromRequest<Api> for Input<T> {
    type Rejection = Problem;
    async fn from_request(request: Request, api: &Api) -> Result<Input<T>, Problem> {
        let (mut parts, body) = with_body(request, api).await?;
        fields(&mut parts, input::Body::Optional(&body)).await.map(Input)
    }
}

/// The fields of a request that must have a JSON body. The content type is ignored.
pub struct Message<T>(pub T);

impl<T: input::Fields> FromRequest<Api> for Message<T> {
    type Rejection = Problem;
    async fn from_request(request: Request, api: &Api) -> Result<Message<T>, Problem> {
        let (mut parts, body) = with_body(request, api).await?;
        fields(&mut parts, input::Body::Required(&body)).await.map(Message)
    }
}

/// The JSON body of a legacy request. The query is ignored, as it is by the original registry.
pub struct LegacyMessage<T>(pub T);

impl<T: input::Fields> FromRequest<Api> for LegacyMessage<T> {
    type Rejection = Problem;
    async fn from_request(request: Request, api: &Api) -> Result<LegacyMessage<T>, Problem> {
        let (_, body) = with_body(request, api).await?;
        read_fields(input::Request { path: &[], query: "", body: input::Body::Legacy(&body) })
            .map(LegacyMessage)
    }
}

async fn fields<T: input::Fields>(parts: &mut Parts, body: input::Body<'_>) -> Result<T, Problem> {
    with_fields(parts, body, read_fields).await
}

/// Passes the parts of a request that carry fields to `read`.
pub async fn with_fields<T>(
    parts: &mut Parts,
    body: input::Body<'_>,
    read: impl FnOnce(input::Request<'_>) -> Result<T, Problem>,
) -> Result<T, Problem> {
    let path = RawPathParams::from_request_parts(parts, &()).await.map_err(|_| invalid_path(parts))?;
    let path: Vec<_> = path.iter().collect();
    read(input::Request { path: &path, query: parts.uri.query().unwrap_or_default(), body })
}

/// Reads a message, and adds its warnings to the response.
pub fn read_fields<T: input::Fields>(request: input::Request<'_>) -> Result<T, Problem> {
    let (message, ignored) = input::read(request);
    warnings::add(ignored);
    Ok(message?)
}

/// Reads the whole body of a write, within the limits on its size and time.
pub async fn with_body(request: Request, api: &Api) -> Result<(Parts, Bytes), Problem> {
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
