//! Sends one request on a connection of its own, with HTTP/1.1 or HTTP/2.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::Failure;

/// The largest head of a response that a probe reads.
pub const HEAD_BYTES_MAX: usize = 64 << 10;

/// The most bytes of a body that [`discard`] reads.
const DISCARD_BYTES_MAX: usize = 64 << 10;

/// The longest time that [`discard`] waits.
const DISCARD_TIMEOUT: Duration = Duration::from_millis(20);

pub trait Io: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

/// A connection with or without TLS.
pub type Stream = Box<dyn Io>;

/// The task that drives a connection. Dropping it closes the connection.
pub type Connection = JoinSet<hyper::Result<()>>;

/// Returns the response once its head has arrived.
pub async fn send(
    stream: Stream,
    request: Request<Full<Bytes>>,
    is_http2: bool,
) -> Result<(Response<Incoming>, Connection), Failure> {
    let (io, mut task) = (TokioIo::new(stream), JoinSet::new());
    let response = if is_http2 {
        let (mut sender, connection) = http2::handshake(TokioExecutor::new(), io).await?;
        task.spawn(connection);
        sender.send_request(request).await
    } else {
        let (mut sender, connection) =
            http1::Builder::new().max_buf_size(HEAD_BYTES_MAX).handshake(io).await?;
        let response = sender.send_request(request);
        task.spawn(connection);
        response.await
    };
    match response {
        Ok(response) => Ok((response, task)),
        // The connection ended before it took the request, and has the cause.
        Err(error) if error.is_canceled() => match task.join_next().await {
            Some(Ok(Err(cause))) => Err(cause.into()),
            _ => Err(error.into()),
        },
        Err(error) => Err(error.into()),
    }
}

/// Reads a short body, so that the server does not log a reset connection. The body never decides a check.
pub async fn discard(body: Incoming) {
    let mut body = Limited::new(body, DISCARD_BYTES_MAX);
    let _ =
        timeout(DISCARD_TIMEOUT, async { while body.frame().await.is_some_and(|frame| frame.is_ok()) {} })
            .await;
}
