//! Combines the gRPC services of a [`PeerServer`] and serves them on the peer port.

use std::{
    io,
    net::SocketAddr,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::future::BoxFuture;
use proto::raft::v1::{leader_server::LeaderServer, raft_server::RaftServer};
use tokio::net::TcpListener;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::body::Body;
use tower::{Service, util::MapResponseLayer};

use super::{PeerServer, port};
use crate::consensus::peer::{clients::MESSAGE_BYTES_MAX, metadata};

/// HTTP/2 keepalive settings, the same as on the client ports.
const PING_EVERY: Duration = Duration::from_secs(4);
const PING_TIMEOUT: Duration = Duration::from_secs(3);

/// The gRPC services for calls between nodes.
#[derive(Clone)]
pub struct PeerService {
    raft: RaftServer<PeerServer>,
    leader: LeaderServer<PeerServer>,
}

impl PeerService {
    fn new(server: &PeerServer) -> Self {
        Self {
            raft: RaftServer::new(server.clone())
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .max_encoding_message_size(MESSAGE_BYTES_MAX),
            leader: LeaderServer::new(server.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX),
        }
    }
}

impl Service<http::Request<Body>> for PeerService {
    type Response = http::Response<Body>;
    type Error = !;
    type Future = BoxFuture<'static, Result<Self::Response, !>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        match request.uri().path().starts_with("/raft.v1.Leader/") {
            true => self.leader.call(request),
            false => self.raft.call(request),
        }
    }
}

impl PeerServer {
    /// Serves on `listener` until `stop` is cancelled.
    pub fn serve(
        &self,
        listener: TcpListener,
        tracker: &TaskTracker,
        stop: CancellationToken,
    ) -> io::Result<SocketAddr> {
        let address = listener.local_addr()?;
        let service = self.service();
        let this = self.clone();
        let name_responder = move |mut response: http::Response<Body>| {
            let cluster_id = this.identity().map(|identity| identity.cluster_id).unwrap_or_default();
            response
                .headers_mut()
                .insert(metadata::RESPONDER, metadata::responder(this.0.config.id, &cluster_id));
            response
        };
        let server = tonic::transport::Server::builder()
            .http2_keepalive_interval(Some(PING_EVERY))
            .http2_keepalive_timeout(Some(PING_TIMEOUT))
            .initial_stream_window_size(4 << 20)
            .initial_connection_window_size(16 << 20)
            // The sender writes each frame separately, so a full entry must fit into one.
            .max_frame_size(128 << 10)
            .layer(MapResponseLayer::new(name_responder))
            .add_service(service.raft)
            .add_service(service.leader);
        let incoming = port::accept(listener, &self.0.config, tracker, stop.clone());
        tracker.spawn(async move {
            // Peer streams never end on their own, so this task may run until the process exits.
            if let Err(error) = server.serve_with_incoming_shutdown(incoming, stop.cancelled_owned()).await {
                tracing::error!(%error, "the peer server has failed");
            }
        });
        Ok(address)
    }

    /// Returns the gRPC service.
    pub fn service(&self) -> PeerService {
        PeerService::new(self)
    }
}
