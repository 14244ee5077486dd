//! Copies of requests, for a service that is tried with real traffic and whose answers nobody gets.
//!
//! A copy leaves when its request has been answered: so there is one however many attempts that took, and nobody waits for it.
//! It is a task of its own, which a worker that stops does not wait for either. It is sent once, and whatever becomes of it
//! is counted and held against nobody.

use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;

use http::{Method, StatusCode};
use tokio::io::AsyncWriteExt;

use super::Course;
use crate::metrics::MirrorResult;
use crate::picker::{self, PickError, PickRequest, Settings, Strategy};
use crate::pool::{Endpoint, InFlight};
use crate::proxy::account::Sender;
use crate::proxy::http1::{Body, Framing, Pieces, Request, Response};
use crate::proxy::upstream::{Link, Upstreams};
use crate::proxy::worker::Worker;

/// An endpoint that has so many requests in flight gets no copy: one that hangs must not take all of our descriptors.
const IN_FLIGHT_MAX: u32 = 100;

impl Course {
    /// Whether the request is to be copied.
    pub fn is_mirrored(&self) -> bool {
        self.mirror.is_some()
    }

    /// Sends a copy of `request`, if it is to be copied. Its `body` is framed as its head says; none if not all of it is at hand.
    pub fn mirror(&self, request: &Request, from: &Sender<'_>, body: impl FnOnce() -> Option<Vec<u8>>) {
        let Some(selector) = self.mirror.filter(|_| request.upgrade().is_none()) else { return };
        let Some(body) = body() else { return self.worker.metrics.count_mirror(MirrorResult::Incomplete) };
        let slot = match self.slot_for_copy(selector) {
            Ok(slot) => slot,
            Err(PickError::NoEndpoint) => return self.worker.metrics.count_mirror(MirrorResult::NoEndpoint),
            Err(PickError::Full) => return self.worker.metrics.count_mirror(MirrorResult::Full),
        };
        let mut bytes = Vec::new();
        self.write_request(request, from, slot.endpoint(), &mut bytes);
        bytes.extend_from_slice(&body);
        let (method, limit) = (request.method.clone(), self.limits().response_timeout);
        tokio::task::spawn_local(send(self.worker.clone(), slot, method, bytes, limit));
    }

    /// By load, whatever the route's strategy: copies take nobody's turn, and begin no session. Where slots are limited they
    /// leave half of them to clients, who may come to the same endpoint by another route.
    fn slot_for_copy(&self, selector: usize) -> Result<InFlight, PickError> {
        let requests_max = IN_FLIGHT_MAX.min(self.route().load_balancing.requests_max / 2);
        let load_balancing = Settings { requests_max, ..Strategy::LeastRequest.into() };
        let (latest, draw) = (self.worker.here(), fastrand::u64(..));
        let ask = PickRequest { turn: draw as usize, draw, now: self.meter.began(), key: None, tried: &[] };
        let entry = picker::pick(&load_balancing, self.here.table.pool(selector, &latest.table), &ask)?;
        entry.endpoint.try_begin(requests_max).ok_or(PickError::Full)
    }
}

/// Sends the `bytes` of a request, and counts what has become of it within `limit`.
async fn send(worker: Rc<Worker>, slot: InFlight, method: Method, bytes: Vec<u8>, limit: Duration) {
    let asked = tokio::time::timeout(limit, ask(&worker.upstreams, slot.endpoint(), &method, &bytes));
    worker.metrics.count_mirror(match asked.await {
        Ok(Some(status)) if status.is_server_error() => MirrorResult::ServerError,
        Ok(Some(_)) => MirrorResult::Answered,
        Ok(None) | Err(_) => MirrorResult::Failed,
    });
}

/// The status of the response, if all of that came.
async fn ask(
    upstreams: &Upstreams,
    endpoint: &Endpoint,
    method: &Method,
    bytes: &[u8],
) -> Option<StatusCode> {
    let mut link = match upstreams.take(endpoint.key, false) {
        Some(link) => link,
        None => upstreams.connect(endpoint).await.ok()?,
    };
    link.stream.write_all(bytes).await.ok()?;
    let mut response = Response::default();
    loop {
        poll_fn(|cx| link.poll_head(cx, &mut response, method)).await.ok()?;
        if !response.status.is_informational() {
            break;
        }
    }
    let mut body = Body::new(response.framing.unwrap_or(Framing::UntilClose));
    discard(&mut body, &mut link).await?;
    if body.is_done() && link.input.is_empty() && response.keep_alive {
        upstreams.give_back(link);
    }
    Some(response.status)
}

/// Reads `body` to its end; nothing if it breaks off.
async fn discard(body: &mut Body, link: &mut Link) -> Option<()> {
    while !body.is_done() {
        if link.input.is_empty() && poll_fn(|cx| link.input.poll_fill(cx, &mut link.stream)).await.ok()? == 0
        {
            return body.ends_with_connection().then_some(());
        }
        let consumed = body.decode(link.input.bytes(), &mut Pieces::default()).ok()?;
        link.input.consume(consumed);
    }
    Some(())
}
