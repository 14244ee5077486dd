//! Makes one request of any kind, and compares the response with what a copy sends.

use std::net::SocketAddr;

use anyhow::Context as _;
use bytes::Bytes;
use cluster::in_netns;
use futures_util::{SinkExt as _, StreamExt as _};
use http::header::{
    ACCEPT, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, HOST, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION,
    SET_COOKIE, TE, UPGRADE,
};
use http::{HeaderMap, Method, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::{Frame, Incoming};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::protocol::Role;
use tokio_util::task::AbortOnDropHandle;

use super::wire::{Body, COPY, FOREIGN, GRPC_STATUS, IN_FLIGHT, ORDER, Order, full, paced, streamed};
use crate::site_log::{Ending, Kind, Request};

/// The size of each part of an upload. The whole is too large for a balancer to keep for a retry.
const UPLOAD_PART_BYTES: usize = 8 * 1024;

pub(super) async fn connect(namespace: &str, to: SocketAddr) -> anyhow::Result<TcpStream> {
    let stream = in_netns(namespace, TcpSocket::new_v4)??.connect(to).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Sends a GET with these header lines, and returns the head and the body of the response.
pub(super) async fn get(
    namespace: &str,
    to: SocketAddr,
    path: &str,
    headers: &str,
) -> anyhow::Result<(String, String)> {
    let mut stream = connect(namespace, to).await?;
    let request = format!("GET {path} HTTP/1.1\r\nhost: {}\r\nconnection: close\r\n{headers}\r\n", to.ip());
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    let (head, body) = response.split_once("\r\n\r\n").context("the connection was closed")?;
    Ok((head.to_owned(), body.to_owned()))
}

/// The length of a request's body. That of every third POST needs several large packets.
pub(super) fn body_bytes(kind: Kind, id: u64) -> usize {
    match kind {
        _ if kind.is_idempotent() || kind.is_grpc() => 0,
        // A balancer keeps no copy of the body of a POST, so it can only repeat one without a body by mistake.
        Kind::FatalPost => 0,
        Kind::Upload => (kind.intervals() + 1) * UPLOAD_PART_BYTES,
        _ if id.is_multiple_of(3) => 3_000,
        _ => 1,
    }
}

/// An HTTP/1 connection.
pub(super) struct Connection {
    sender: http1::SendRequest<Body>,
    task: AbortOnDropHandle<hyper::Result<()>>,
}

impl Connection {
    pub async fn open(stream: TcpStream) -> hyper::Result<Self> {
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        Ok(Self { sender, task: AbortOnDropHandle::new(tokio::spawn(connection.with_upgrades())) })
    }

    /// Returns false if the server has closed the connection, or has announced that in its last response.
    pub async fn is_usable(&mut self) -> bool {
        self.sender.ready().await.is_ok()
    }
}

pub(super) struct Exchange<'a> {
    pub order: Order,
    /// Gets what is known of the response as it arrives, because the exchange may time out.
    pub record: &'a mut Request,
    /// The client's cookie, as `NAME=VALUE`.
    pub cookie: &'a mut Option<String>,
}

impl Exchange<'_> {
    /// Fails if the client would see an error of the connection or the stream.
    pub async fn over_http2(mut self, stream: TcpStream) -> anyhow::Result<Ending> {
        let (mut sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
        let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
        let response = sender.send_request(self.request()?).await?;
        self.read(response).await
    }

    /// Fails if the client would see an error of the connection.
    pub async fn over_http1(mut self, connection: &mut Connection) -> anyhow::Result<Ending> {
        let kind = self.order.kind;
        let Connection { sender, task } = connection;
        let queries = if kind == Kind::BusyConnection { kind.intervals() } else { 1 };
        for query in 0..queries {
            self.order.query = query;
            sender.ready().await?;
            let response = sender.send_request(self.request()?).await?;
            let ending = self.read(response).await?;
            if ending != Ending::Complete || self.record.status != Some(200) {
                return Ok(ending);
            }
        }
        if kind == Kind::IdleConnection && timeout(kind.duration(), task).await.is_ok() {
            anyhow::bail!("the idle connection was closed");
        }
        Ok(Ending::Complete)
    }

    fn request(&self) -> anyhow::Result<http::Request<Body>> {
        let Order { kind, body_bytes, .. } = self.order;
        let body = self.order.body();
        let (host, path) = self.record.page.address();
        let mut request = http::Request::builder()
            .method(if kind.is_idempotent() { Method::GET } else { Method::POST })
            .header(ORDER, serde_json::to_string(&self.order)?);
        if kind.is_grpc() {
            request = request.uri(format!("http://{host}/test.Pay/{kind:?}")).header(TE, "trailers");
            return Ok(request.header(CONTENT_TYPE, "application/grpc").body(full(body))?);
        }
        request = request.uri(path).header(HOST, host);
        if let Some(cookie) = self.cookie.as_deref() {
            request = request.header(COOKIE, cookie);
        }
        let request = match kind {
            Kind::Events => request.header(ACCEPT, "text/event-stream").body(full("")),
            Kind::WebSocket => request
                .header(CONNECTION, "upgrade")
                .header(UPGRADE, "websocket")
                .header(SEC_WEBSOCKET_VERSION, 13)
                .header(SEC_WEBSOCKET_KEY, generate_key())
                .body(full("")),
            Kind::Upload => {
                let parts: Vec<Bytes> =
                    body.chunks(UPLOAD_PART_BYTES).map(|part| body.slice_ref(part)).collect();
                let parts = paced(parts.into_iter());
                request.header(CONTENT_LENGTH, body_bytes).body(streamed(parts.map(Frame::data)))
            }
            _ => request.body(full(body)),
        };
        Ok(request?)
    }

    async fn read(&mut self, response: Response<Incoming>) -> anyhow::Result<Ending> {
        let headers = response.headers();
        self.record.status = Some(status(&response));
        if headers.contains_key(FOREIGN) {
            return Ok(Ending::Foreign);
        }
        self.record.copy = number(headers, COPY);
        self.record.in_flight = number(headers, IN_FLIGHT).unwrap_or_default() as u32;
        if let Some(cookie) = text(headers, SET_COOKIE.as_str()) {
            *self.cookie = cookie.split(';').next().map(str::to_owned);
        }
        if self.record.status != Some(200) {
            let mut error = text(headers, "grpc-message").unwrap_or_default().to_owned();
            // A server that has not read the request's body may reset the connection after its response.
            error += &String::from_utf8_lossy(&response.collect().await.unwrap_or_default().to_bytes());
            self.record.error = error.trim().chars().take(120).collect();
            return Ok(Ending::Complete);
        }
        let expected: Vec<u8> = (0..self.order.parts()).flat_map(|number| self.order.part(number)).collect();
        let limit = if self.order.is_endless() { expected.len() } else { usize::MAX };
        let mut body = match response.status() {
            StatusCode::SWITCHING_PROTOCOLS => read_messages(response, limit).await?,
            _ => read_body(response.into_body(), self.order.kind, limit).await?,
        };
        body.truncate(limit);
        if body == expected {
            return Ok(Ending::Complete);
        }
        self.record.error = format!("{} bytes instead of {}", body.len(), expected.len());
        Ok(if expected.starts_with(&body) { Ending::Shortened } else { Ending::Wrong })
    }
}

/// Returns the status that a plain request would have got in place of this response.
fn status(response: &Response<Incoming>) -> u16 {
    const UNIMPLEMENTED: usize = 12;
    const UNAVAILABLE: usize = 14;
    match number(response.headers(), GRPC_STATUS) {
        Some(UNIMPLEMENTED) => 404,
        Some(UNAVAILABLE) => 503,
        Some(1..) => 500,
        _ if response.status() == StatusCode::SWITCHING_PROTOCOLS => 200,
        _ => response.status().as_u16(),
    }
}

/// Reads until the body ends regularly, or has at least `limit` bytes.
async fn read_body(mut body: Incoming, kind: Kind, limit: usize) -> anyhow::Result<Vec<u8>> {
    let mut content = Vec::new();
    let mut grpc_status = None;
    while content.len() < limit
        && let Some(frame) = body.frame().await.transpose()?
    {
        content.extend(frame.data_ref().into_iter().flatten());
        grpc_status = frame.trailers_ref().and_then(|trailers| number(trailers, GRPC_STATUS));
    }
    if kind.is_grpc() {
        let status = grpc_status.context("the call ended without a status")?;
        anyhow::ensure!(status == 0, "the call ended with status {status}");
    }
    Ok(content)
}

/// Reads until the WebSocket is closed, or its messages have at least `limit` bytes.
async fn read_messages(response: Response<Incoming>, limit: usize) -> anyhow::Result<Vec<u8>> {
    let connection = TokioIo::new(hyper::upgrade::on(response).await?);
    let mut socket = WebSocketStream::from_raw_socket(connection, Role::Client, None).await;
    let mut content = Vec::new();
    while content.len() < limit {
        match socket.next().await.context("the WebSocket ended without a Close frame")?? {
            Message::Close(frame) => {
                // This sends the reply.
                drop(socket.flush().await);
                anyhow::bail!("the WebSocket was closed with {frame:?}");
            }
            message => content.extend(message.into_data()),
        }
    }
    drop(socket.close(None).await);
    Ok(content)
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

fn number(headers: &HeaderMap, name: &str) -> Option<usize> {
    text(headers, name)?.parse().ok()
}
