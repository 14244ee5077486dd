//! The phases of a request that asks to switch protocols, such as a WebSocket handshake.

use std::future::poll_fn;

use http::StatusCode;

use super::{Exchange, UNREQUESTED_UPGRADE};
use crate::http::downstream::{Downstream, Outcome};
use crate::http::failure::AttemptError;
use crate::pool::Endpoint;
use crate::upstream::connection::UpstreamConnection;
use crate::upstream::retry::Fault;

impl<D: Downstream> Exchange<'_, D> {
    /// Phases 4 and 5 at an HTTP/2 endpoint, which has no `Upgrade`. Tries a WebSocket stream (RFC 8441) if the endpoint
    /// offers that, and otherwise HTTP/1.1, which most such endpoints also speak. Returns `None` if neither is possible.
    /// The request is then sent without its upgrade.
    pub(super) async fn attempt_upgrade(
        &mut self,
        endpoint: &Endpoint,
    ) -> Result<Option<UpstreamConnection>, AttemptError> {
        let mut upstream = self.connect(endpoint).await?;
        if upstream.use_for_websocket(self.downstream.request()) {
            self.begin_request(endpoint, &mut upstream);
            poll_fn(|cx| self.poll_response_head(cx, endpoint, &mut upstream)).await?;
            // Some servers offer RFC 8441 although the application accepts only GET.
            if self.response.status != StatusCode::METHOD_NOT_ALLOWED {
                return Ok(Some(upstream));
            }
        }
        drop(upstream);
        let Ok(mut upstream) = self.pool().connect_http1(endpoint, self.context.deadline).await else {
            return Ok(None);
        };
        self.begin_request(endpoint, &mut upstream);
        match poll_fn(|cx| self.poll_response_head(cx, endpoint, &mut upstream)).await {
            Ok(()) => {
                // The endpoint's other requests must not find an HTTP/1 connection in the pool.
                self.response.keep_alive = false;
                Ok(Some(upstream))
            }
            Err(AttemptError::Upstream(Fault::Broke | Fault::Connect, _)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Phase 6 for a 101 response. The request stays in flight until the tunnel ends.
    pub(super) async fn upgrade(&mut self, endpoint: &Endpoint, mut upstream: UpstreamConnection) -> Outcome {
        match self.downstream.request().upgrade() {
            Some(protocol) if self.response.is_switch_to(protocol) => {
                self.context.response_started(self.response.status);
                self.downstream.tunnel(&mut self.context, self.response, &mut upstream, self.head).await
            }
            Some(_) => self.bad_gateway(endpoint, "switched to a protocol that was not requested").await,
            None => self.bad_gateway(endpoint, UNREQUESTED_UPGRADE).await,
        }
    }
}
