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
    http::request::Parts,
};
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Frame, SizeHint};
use registry_core::config::Limits;
use tokio::time::{Sleep, sleep, timeout};

use super::Api;
use crate::http::{
    body_budget::{GrpcBody, Share},
    input,
    reply::Problem,
    warnings,
};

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
    Ok((parts, read(body, api.limits.message_bytes_max, api.limits.body_timeout).await?))
}

fn too_slow(limit: Duration) -> String {
    format!(
        "timed out reading the request body after {limit:?}; send it faster, or raise the node's --body-timeout-ms"
    )
}

/// Wraps the body of a gRPC request so that it fails if it does not fit in the node's budget, or is incomplete the body
/// timeout after the first wait for it. tonic has neither limit.
pub fn within(limits: &Limits, body: Body) -> Body {
    let timed = Timed { body, limit: limits.body_timeout, deadline: None };
    Body::new(GrpcBody::new(timed, limits.message_bytes_max))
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
        Poll::Ready(Some(Err(tonic::Status::invalid_argument(too_slow(limit)).into())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Reads a body of at most `bytes_max` bytes, within the time `limit` and the node's budget.
pub async fn read(mut body: Body, bytes_max: usize, limit: Duration) -> Result<Bytes, Problem> {
    let read = async move {
        let result = read_unless_refused(&mut body, bytes_max).await;
        if result.is_err() {
            flux_body::discard(body).await;
        }
        result
    };
    timeout(limit, read).await.map_err(|_| Problem::malformed(too_slow(limit)))?
}

async fn read_unless_refused(body: &mut Body, bytes_max: usize) -> Result<Bytes, Problem> {
    let (mut bytes, mut share) = (Vec::new(), Share::default());
    let mut make_room = |bytes: &mut Vec<u8>, more: usize| {
        let needed = bytes.len().saturating_add(more);
        if needed > bytes_max {
            return Err(Problem::too_large(bytes_max));
        }
        if needed > bytes.capacity() {
            let capacity = needed.max(bytes.capacity() * 2).min(bytes_max);
            share.cover(capacity).map_err(|refusal| Problem::of(&refusal, None))?;
            bytes.reserve_exact(capacity - bytes.len());
        }
        Ok(())
    };
    make_room(&mut bytes, body.size_hint().lower().try_into().unwrap_or(usize::MAX))?;
    while let Some(frame) = body.frame().await {
        let frame =
            frame.map_err(|error| Problem::malformed(format!("failed to read the request body: {error}")))?;
        if let Some(data) = frame.data_ref() {
            make_room(&mut bytes, data.len())?;
            bytes.extend_from_slice(data);
        }
    }
    Ok(bytes.into())
}
