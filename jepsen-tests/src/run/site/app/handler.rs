//! A copy's responses to each kind of request.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use axum::extract::Request;
use futures_util::{SinkExt as _, StreamExt as _, stream};
use http::header::{CONNECTION, CONTENT_TYPE, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, UPGRADE};
use http::{HeaderMap, Response};
use http_body_util::BodyExt as _;
use hyper::body::Frame;
use hyper_util::rt::TokioIo;
use tokio::io::AsyncWriteExt as _;
use tokio::net::tcp::OwnedWriteHalf;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::sleep;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::Role;

use super::super::wire::{Body, COPY, GRPC_STATUS, IN_FLIGHT, ORDER, Order, full, paced, streamed};
use crate::site_log::{self, Kind};

/// The last line that a copy sends to the harness if it crashes. The lines before it are the ids of requests.
pub(super) const CRASH: &str = "crash";

pub(super) struct Handler {
    pub index: usize,
    pub fails: bool,
    pub workers: Semaphore,
    /// Each request that awaits its response holds a reference to the value of its balancer or caller.
    pub in_flight: BTreeMap<site_log::Role, Arc<()>>,
    pub harness: Mutex<OwnedWriteHalf>,
}

impl Handler {
    async fn report(&self, line: &str) {
        // The copy ends by itself once the harness has gone.
        drop(self.harness.lock().await.write_all(format!("{line}\n").as_bytes()).await);
    }

    pub async fn crash(&self, reason: &str) -> ! {
        self.report(CRASH).await;
        eprintln!("{reason}");
        std::process::exit(1)
    }

    pub async fn respond(self: Arc<Self>, mut request: Request) -> anyhow::Result<Response<Body>> {
        let Some(order) = request.headers().get(ORDER) else {
            let _worker = self.workers.acquire().await?;
            let fails = self.fails && request.uri().path() != "/health";
            return Ok(Response::builder().status(if fails { 500 } else { 200 }).body(full("done"))?);
        };
        let order: Order = serde_json::from_slice(order.as_bytes())?;
        let slot = Arc::clone(&self.in_flight[&order.via]);
        let response =
            Response::builder().header(COPY, self.index).header(IN_FLIGHT, Arc::strong_count(&slot) - 1);
        if order.query == 0 {
            self.report(&order.id.to_string()).await;
        }
        let _worker = self.workers.acquire().await?;
        if order.kind.is_fatal() {
            self.crash("this request crashes its copy").await;
        }
        let body = request.body_mut().collect().await?.to_bytes();
        sleep(Duration::from_millis(order.work_ms)).await;

        let count = if order.is_endless() { usize::MAX } else { order.parts() };
        let parts = paced((0..count).map(move |number| order.part(number))).map(Frame::data);
        let response = match order.kind {
            _ if self.fails => response.status(500).body(full("this release fails")),
            _ if body != order.body() => response.status(400).body(full("the body has changed")),
            _ if order.session.is_some_and(|copy| copy != self.index) => {
                response.status(401).body(full("unknown session"))
            }
            Kind::Download => response.body(streamed(parts)),
            Kind::Answer | Kind::LongAnswer | Kind::Events => {
                response.header(CONTENT_TYPE, "text/event-stream").body(streamed(parts))
            }
            Kind::UnaryCall | Kind::StreamingCall => {
                let mut trailers = HeaderMap::new();
                trailers.insert(GRPC_STATUS, 0.into());
                let frames = parts.chain(stream::iter([Frame::trailers(trailers)]));
                response.header(CONTENT_TYPE, "application/grpc").body(streamed(frames))
            }
            Kind::WebSocket => {
                let key = request.headers().get(SEC_WEBSOCKET_KEY).context("the handshake has no key")?;
                let response = response.header(SEC_WEBSOCKET_ACCEPT, derive_accept_key(key.as_bytes()));
                tokio::spawn(send_messages(request, order));
                response.status(101).header(CONNECTION, "upgrade").header(UPGRADE, "websocket").body(full(""))
            }
            _ => response.body(full(order.part(0))),
        };
        Ok(response?)
    }
}

/// Sends messages on a WebSocket until the client closes it.
async fn send_messages(request: Request, order: Order) -> anyhow::Result<()> {
    let connection = TokioIo::new(hyper::upgrade::on(request).await?);
    let mut socket = WebSocketStream::from_raw_socket(connection, Role::Server, None).await;
    let mut parts = pin!(paced((0..).map(move |number| order.part(number))));
    loop {
        tokio::select! {
            Some(part) = parts.next() => socket.send(Message::Binary(part)).await?,
            _ = socket.next() => return Ok(socket.flush().await?),
        }
    }
}
