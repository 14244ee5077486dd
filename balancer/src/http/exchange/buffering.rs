//! The end of phase 2: reads the request's body before an endpoint is picked.
//!
//! By default, this gives a length to a body that has none, because WSGI applications such as Django take a chunked body
//! for an empty one. A route with `bufferRequests: true` reads every body, so that slow clients occupy no endpoint.

use std::future::poll_fn;
use std::task::Poll;

use balancer_http1::Framing;
use http::StatusCode;

use super::Exchange;
use crate::http::access::{self, Access};
use crate::http::body_store::{StoreError, StoredBody};
use crate::http::downstream::Downstream;
use crate::http::local_reply::LocalReply;
use crate::http::pick;
use crate::http::relay::ClientError;
use crate::http::select::{Selection, UpstreamSelector};
use crate::pool::Endpoint;
use crate::route::Buffering;
use crate::telemetry::access::reason::Reason;
use crate::{clock, grpc};

/// The largest buffered body on a route without `maxBodyBytes`, so that one request cannot fill the store.
const BODY_BYTES_DEFAULT: u64 = 100 << 20;

/// Why a body was not buffered to its end.
enum BufferError {
    Client(ClientError),
    Limit(Limit),
}

/// A limit of the buffer, which a streamed body does not have.
enum Limit {
    Size { bytes_max: u64 },
    Time,
    Store(StoreError),
}

impl<D: Downstream> Exchange<'_, D> {
    /// Whether the body is read before an endpoint is picked. An upgrade has no body.
    pub(super) fn must_buffer(&self) -> bool {
        let request = self.downstream.request();
        let is_wanted = match self.context.route().buffering {
            Buffering::UnknownLength => {
                request.framing == Framing::Chunked && pick::has_http1_endpoint(&self.context)
            }
            Buffering::All => request.has_body(),
            Buffering::Off => false,
        };
        is_wanted && !self.is_call()
    }

    /// Whether the body needs a length for `endpoint`, and none of it has been read.
    #[inline]
    pub(super) fn lacks_length_for(&self, endpoint: &Endpoint) -> bool {
        self.downstream.request().framing == Framing::Chunked
            && self.context.route().buffering == Buffering::UnknownLength
            && !endpoint.protocol.is_http2()
            && self.upload.is_untouched()
            && !self.is_call()
    }

    /// The client of a call may wait for a response before it sends the rest.
    fn is_call(&self) -> bool {
        let fields = &self.downstream.request().fields;
        grpc::is_call(fields) || grpc::is_web_call(fields)
    }

    /// Authenticates the request, reads its body and starts phase 3. Returns `None` if the client leaves.
    pub(super) async fn buffer_and_select(&mut self) -> Option<Selection> {
        let access = match access::authenticate(&mut self.context, &mut self.downstream).await {
            Access::Admitted => self.buffer().await,
            refused => refused,
        };
        self.select_after(access)
    }

    /// Like [`Exchange::buffer_and_select`], for a request that already has an endpoint. A slow upload must not keep it.
    pub(super) async fn buffer_and_select_again(&mut self) -> Option<Selection> {
        drop(self.context.metrics.end_attempt());
        let access = self.buffer().await;
        self.select_after(access)
    }

    fn select_after(&mut self, access: Access) -> Option<Selection> {
        match access {
            Access::Admitted => Some(self.first_selection()),
            Access::Refused(reply) => Some(Selection::LocalReply(reply)),
            Access::ClientLeft => None,
        }
    }

    /// Reads the body of an admitted request, and returns whether the request is still admitted afterwards.
    async fn buffer(&mut self) -> Access {
        self.context.release_pools();
        let mut body = StoredBody::new(self.context.worker.bodies.clone());
        let mut has_ended = false;
        match self.read_body(&mut body, &mut has_ended).await {
            Ok(()) => {}
            Err(BufferError::Limit(limit)) if self.context.route().buffering != Buffering::All => {
                if let Limit::Store(error) = limit {
                    self.context.worker.bodies.warn(&error);
                }
            }
            Err(error) => return self.buffer_error_reply(error).map_or(Access::ClientLeft, Access::Refused),
        }
        self.downstream.request_mut().expects_continue = false;
        if has_ended {
            // In HTTP/1, only a chunked body can have trailers.
            if self.downstream.request_trailers().is_empty() {
                self.downstream.request_mut().framing = Framing::Length(body.length());
            }
            self.upload.replay.store(body);
        } else {
            self.upload.replay.store_start(body);
        }

        // During a long upload, the route may have been removed, protected or pointed at other instances.
        let latest = Self::route(&self.context.worker, &self.downstream);
        let is_same_route = self.context.continue_as(latest);
        self.selector = UpstreamSelector::new(&self.context, &self.downstream.request().method);
        if is_same_route {
            return Access::Admitted;
        }
        match self.filter() {
            Some(reply) => Access::Refused(reply),
            None => access::authenticate(&mut self.context, &mut self.downstream).await,
        }
    }

    /// Appends the client's bytes to `body`. At a [`Limit`], `body` has all that were read, which may include the last.
    async fn read_body(&mut self, body: &mut StoredBody, has_ended: &mut bool) -> Result<(), BufferError> {
        let store = self.context.worker.bodies.clone();
        let of_route = self.context.route().body_bytes_max;
        let bytes_max = if of_route == u64::MAX { BODY_BYTES_DEFAULT } else { of_route };
        let bytes_max = bytes_max.min(store.settings.total_bytes_max);
        // The declared length is checked but not reserved, because a few heads without bodies could reserve everything.
        if let Framing::Length(length) = self.downstream.request().framing {
            if length > bytes_max {
                return Err(BufferError::Limit(Limit::Size { bytes_max }));
            }
            if length > store.free_bytes() {
                return Err(BufferError::Limit(Limit::Store(StoreError::Full)));
            }
        }
        let deadline = clock::now() + store.settings.timeout;
        while !*has_ended {
            let idle_at = clock::now() + self.context.limits().body_idle;
            let mut data = Vec::new();
            let read = poll_fn(|cx| {
                self.send_continue(cx);
                if self.downstream.timer().poll(cx, deadline.min(idle_at)).is_ready() {
                    return Poll::Ready(Err(match deadline <= idle_at {
                        true => BufferError::Limit(Limit::Time),
                        false => BufferError::Client(ClientError::Timeout),
                    }));
                }
                self.downstream.poll_body(cx, &mut data).map_err(BufferError::Client)
            });
            *has_ended = read.await?;
            self.upload.body_bytes += data.len() as u64;
            self.context.set_body_bytes(self.upload.body_bytes, 0);
            if self.upload.body_bytes > of_route {
                return Err(BufferError::Client(ClientError::TooLarge));
            }
            let stored = body.append(data, *has_ended).await;
            if self.upload.body_bytes > bytes_max {
                return Err(BufferError::Limit(Limit::Size { bytes_max }));
            }
            stored.map_err(|error| BufferError::Limit(Limit::Store(error)))?;
        }
        Ok(())
    }

    /// Returns `None` if the client has left.
    fn buffer_error_reply(&mut self, error: BufferError) -> Option<LocalReply> {
        match error {
            BufferError::Client(error) => self.client_error_reply(error),
            BufferError::Limit(Limit::Time) => self.client_error_reply(ClientError::Timeout),
            BufferError::Limit(Limit::Size { bytes_max }) => {
                self.context.reject(Reason::TooLarge);
                Some(LocalReply::too_large(bytes_max))
            }
            BufferError::Limit(Limit::Store(error)) => {
                self.context.worker.bodies.warn(&error);
                Some(match error {
                    StoreError::Full => self.buffer_full(),
                    StoreError::File(_) | StoreError::FallbackFull => self.buffer_failed(),
                })
            }
        }
    }

    fn buffer_full(&mut self) -> LocalReply {
        self.context.reject(Reason::BufferFull);
        LocalReply::plain(StatusCode::SERVICE_UNAVAILABLE, "Too many uploads are in progress")
    }

    /// Rejects a request whose file cannot be written or read.
    pub(super) fn buffer_failed(&mut self) -> LocalReply {
        self.context.reject(Reason::BufferFailed);
        LocalReply::plain(StatusCode::SERVICE_UNAVAILABLE, "The balancer cannot store the request body")
    }
}
