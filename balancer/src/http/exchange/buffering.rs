//! The end of phase 2 on a route with `bufferRequests`: reads the whole body before an endpoint is picked.

use std::future::poll_fn;
use std::task::Poll;

use balancer_http1::Framing;
use http::StatusCode;

use super::Exchange;
use crate::http::access::{self, Access};
use crate::http::body_store::{StoreError, StoredBody};
use crate::http::downstream::Downstream;
use crate::http::local_reply::LocalReply;
use crate::http::relay::ClientError;
use crate::http::select::{Selection, UpstreamSelector};
use crate::telemetry::access::reason::Reason;
use crate::{clock, grpc};

/// The largest buffered body on a route without `maxBodyBytes`, so that one request cannot fill the store.
const BODY_BYTES_DEFAULT: u64 = 100 << 20;

/// Why a body was not buffered.
enum BufferError {
    Client(ClientError),
    TooLarge { bytes_max: u64 },
    Store(StoreError),
}

impl<D: Downstream> Exchange<'_, D> {
    /// Whether the body is read before an endpoint is picked. The client of a call may wait for a response
    /// before it sends the rest. An upgrade has no body.
    pub(super) fn must_buffer(&self) -> bool {
        let request = self.downstream.request();
        request.has_body()
            && self.context.route().buffers_requests
            && !grpc::is_call(&request.fields)
            && !grpc::is_web_call(&request.fields)
    }

    /// Authenticates the request, reads its body and starts phase 3. Returns `None` if the client leaves.
    pub(super) async fn buffer_and_select(&mut self) -> Option<Selection> {
        match self.admit_with_body().await {
            Access::Admitted => Some(self.first_selection()),
            Access::Refused(reply) => Some(Selection::LocalReply(reply)),
            Access::ClientLeft => None,
        }
    }

    async fn admit_with_body(&mut self) -> Access {
        match access::authenticate(&mut self.context, &mut self.downstream).await {
            Access::Admitted => {}
            refused => return refused,
        }
        self.context.release_pools();
        let body = match self.read_body().await {
            Ok(body) => body,
            Err(error) => return self.buffer_error_reply(error).map_or(Access::ClientLeft, Access::Refused),
        };
        // WSGI applications read no body without Content-Length, but in HTTP/1 only a chunked body can have trailers.
        if self.downstream.request_trailers().is_empty() {
            self.downstream.request_mut().framing = Framing::Length(body.length());
        }
        self.downstream.request_mut().expects_continue = false;
        self.upload.replay.store(body);

        // During a long upload, the route may have been removed, protected or pointed at other instances.
        let is_same_route = self.context.route_again(self.downstream.request(), &self.downstream.client());
        self.selector = UpstreamSelector::new(&self.context, &self.downstream.request().method);
        if is_same_route {
            return Access::Admitted;
        }
        match self.filter() {
            Some(reply) => Access::Refused(reply),
            None => access::authenticate(&mut self.context, &mut self.downstream).await,
        }
    }

    async fn read_body(&mut self) -> Result<StoredBody, BufferError> {
        let store = self.context.worker.bodies.clone();
        let of_route = match self.context.route().body_bytes_max {
            u64::MAX => BODY_BYTES_DEFAULT,
            configured => configured,
        };
        let bytes_max = of_route.min(store.settings.total_bytes_max);
        // The declared length is checked but not reserved, because a few heads without bodies could reserve everything.
        if let Framing::Length(length) = self.downstream.request().framing {
            if length > bytes_max {
                return Err(BufferError::TooLarge { bytes_max });
            }
            if length > store.free_bytes() {
                return Err(BufferError::Store(StoreError::Full));
            }
        }
        let deadline = clock::now() + store.settings.timeout;
        let mut body = StoredBody::new(store);
        loop {
            let until = deadline.min(clock::now() + self.context.limits().body_idle);
            let mut data = Vec::new();
            let read = poll_fn(|cx| {
                if self.downstream.timer().poll(cx, until).is_ready() {
                    return Poll::Ready(Err(ClientError::Timeout));
                }
                self.send_continue(cx);
                self.downstream.poll_body(cx, &mut data)
            });
            let is_last = read.await.map_err(BufferError::Client)?;
            self.upload.body_bytes += data.len() as u64;
            self.context.set_body_bytes(self.upload.body_bytes, 0);
            if self.upload.body_bytes > bytes_max {
                return Err(BufferError::TooLarge { bytes_max });
            }
            body.append(data, is_last).await.map_err(BufferError::Store)?;
            if is_last {
                return Ok(body);
            }
        }
    }

    /// Returns `None` if the client has left.
    fn buffer_error_reply(&mut self, error: BufferError) -> Option<LocalReply> {
        match error {
            BufferError::Client(error) => self.client_error_reply(error),
            BufferError::TooLarge { bytes_max } => {
                self.context.reject(Reason::TooLarge);
                Some(LocalReply::too_large(bytes_max))
            }
            BufferError::Store(error) => {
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
