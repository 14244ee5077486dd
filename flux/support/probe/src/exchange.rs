//! Sends one request, with HTTP/1.1 or HTTP/2.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use http::response::Parts;
use http::{Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The largest head of a response that a probe reads.
pub const HEAD_BYTES_MAX: usize = 64 << 10;

/// The most bytes of a body that [`discard_body`] reads.
const DISCARD_BYTES_MAX: usize = 64 << 10;

/// The longest time that [`discard_body`] waits.
const DISCARD_TIMEOUT: Duration = Duration::from_millis(20);

/// [`keep_start`] stops once it has this many bytes.
const KEPT_BYTES_MIN: usize = 256;

pub trait Io: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

/// A connection with or without TLS.
pub type Stream = Box<dyn Io>;

/// Calls `read` with the response once its head has arrived, and then closes the connection.
pub async fn send<F: Future>(
    stream: Stream,
    request: Request<Full<Bytes>>,
    is_http2: bool,
    read: impl FnOnce(Response<Incoming>) -> F,
) -> hyper::Result<F::Output> {
    let io = TokioIo::new(stream);
    if is_http2 {
        let (mut sender, connection) = Box::pin(http2::handshake(TokioExecutor::new(), io)).await?;
        drive(connection, sender.send_request(request), read).await
    } else {
        let (mut sender, connection) =
            http1::Builder::new().max_buf_size(HEAD_BYTES_MAX).handshake(io).await?;
        drive(Box::pin(connection), sender.send_request(request), read).await
    }
}

/// Sends an HTTP/1.1 request. Returns the head of the response, and whether `tcp` can take another request.
pub async fn send_on(tcp: &mut TcpStream, request: Request<Full<Bytes>>) -> hyper::Result<(Parts, bool)> {
    let (mut sender, mut connection) =
        http1::Builder::new().max_buf_size(HEAD_BYTES_MAX).handshake(TokioIo::new(tcp)).await?;
    let head = drive(&mut connection, sender.send_request(request), discard_body).await?;
    Ok((head, sender.is_ready() && connection.into_parts().read_buf.is_empty()))
}

/// Polls `connection` until the response has been read. That takes less CPU time than a task for each connection.
async fn drive<F: Future>(
    connection: impl Future<Output = hyper::Result<()>>,
    response: impl Future<Output = hyper::Result<Response<Incoming>>>,
    read: impl FnOnce(Response<Incoming>) -> F,
) -> hyper::Result<F::Output> {
    let mut reading = pin!(async { Ok(read(response.await?).await) });
    // A connection that ends before it takes the request cancels it. Poll the connection first, because it has the cause.
    let ended = tokio::select! {
        biased;
        ended = connection => ended,
        result = &mut reading => return result,
    };
    match (reading.await, ended) {
        (Err(error), Err(cause)) if error.is_canceled() => Err(cause),
        (result, _) => result,
    }
}

/// Reads the start of the body into an extension of the head.
pub async fn keep_start(response: Response<Incoming>) -> Parts {
    let ((mut head, mut body), mut start) = (response.into_parts(), Vec::new());
    while start.len() < KEPT_BYTES_MIN
        && let Some(Ok(frame)) = body.frame().await
    {
        start.extend(frame.data_ref().into_iter().flatten());
    }
    head.extensions.insert(Bytes::from(start));
    head
}

/// Reads a short body, so that the server does not log a reset connection.
pub async fn discard_body(response: Response<Incoming>) -> Parts {
    let (head, body) = response.into_parts();
    let mut body = Limited::new(body, DISCARD_BYTES_MAX);
    let _ =
        timeout(DISCARD_TIMEOUT, async { while body.frame().await.is_some_and(|frame| frame.is_ok()) {} })
            .await;
    head
}
