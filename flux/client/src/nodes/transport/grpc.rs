//! gRPC with one lazily opened connection per node.
//!
//! # Why not tonic's balanced channel
//! It picks dead endpoints, and it hides which node responded, which the leader hint needs.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use http::uri::PathAndQuery;
use prost::Message as _;
use proto::codec::BytesCodec;
use proto::registry::v1 as wire;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::transport::{self, Endpoint};
use tonic::{ConnectError, Status, Streaming, TimeoutExpired};
use tonic_types::StatusExt;
use wire::admin_client::AdminClient;
use wire::registry_client::RegistryClient;

use super::call::{Encoded, Reply, Request};
use super::connector::{Alpn, Connector, Dialer};
use super::grpc_channel::Channel;
use super::watch_message::{WatchMessage, Watcher};
use super::{ByteStream, Failure, NOT_A_REGISTRY, RESPONSE_BYTES_MAX};
use crate::Error;
use crate::error::Code;
use crate::nodes::credentials::Bearer;
use crate::nodes::latency::Latencies;
use crate::nodes::leader_hint::Node;

/// The keepalive ping interval. Pings let both sides detect a dead connection while it is idle.
pub(crate) const PING_INTERVAL: Duration = Duration::from_secs(4);

/// The connection is closed if a ping is not acknowledged within this time. It is long, because a new connection is
/// the last thing that a slow node needs. Calls leave a silent connection much earlier.
const PING_TIMEOUT: Duration = Duration::from_secs(20);

/// The gRPC connections to all nodes.
#[derive(Debug)]
pub(crate) struct Grpc {
    dialer: Dialer,
    latencies: Arc<Latencies>,
    channels: Mutex<HashMap<Node, transport::Channel>>,
}

impl Grpc {
    pub(crate) fn new(dialer: Dialer, latencies: Arc<Latencies>) -> Grpc {
        Grpc { dialer, latencies, channels: Mutex::default() }
    }

    /// Sends one call to `node` with `limit` as the request's timeout. The caller must also enforce it locally.
    pub(crate) async fn call(
        &self,
        node: &Node,
        bearer: &Bearer,
        call: &dyn Request,
        limit: Duration,
    ) -> Result<Reply, Failure> {
        let (mut client, path) = self.client(node, bearer, call.policy().call).await?;
        let mut request = tonic::Request::new(call.protobuf());
        request.set_timeout(limit);
        let response = client.unary(request, path, BytesCodec).await.map_err(|status| failure(&status))?;
        call.decode(Encoded::Protobuf(response.get_ref())).map_err(|why| failure(&Status::internal(why)))
    }

    /// Opens a watch. The stream of requests stays open for as long as the returned stream lives.
    pub(crate) async fn watch(
        &self,
        node: &Node,
        bearer: &Bearer,
        open: wire::WatchOpen,
        watcher: Watcher,
    ) -> Result<impl Stream<Item = Result<WatchMessage, Status>> + use<>, Failure> {
        let open = wire::WatchRequest { kind: Some(wire::watch_request::Kind::Open(open)) }.encode_to_vec();
        // hyper resets the HTTP/2 stream only once the requests have ended too, so the responses own the sender.
        let (sender, rest) = mpsc::unbounded_channel();
        let mut requests =
            tonic::Request::new(tokio_stream::once(open).chain(UnboundedReceiverStream::new(rest)));
        watcher.add_to(requests.metadata_mut().as_mut());
        let (mut client, path) = self.client(node, bearer, &proto::calls::REGISTRY_WATCH).await?;
        match client.streaming(requests, path, BytesCodec).await {
            Ok(reply) => Ok(reply.into_inner().map(move |bytes| {
                let _owned = &sender;
                WatchMessage::decode(bytes?).map_err(|error| Status::internal(error.to_string()))
            })),
            Err(status) => Err(failure(&status)),
        }
    }

    /// Opens a participant's feed.
    pub(crate) async fn sync(
        &self,
        node: &Node,
        bearer: &Bearer,
        request: wire::SyncRequest,
    ) -> Result<impl Stream<Item = Result<WatchMessage, Status>> + use<>, Failure> {
        let (mut client, path) = self.client(node, bearer, &proto::calls::TABLES_SYNC).await?;
        let request = tonic::Request::new(request.encode_to_vec());
        let reply =
            client.server_streaming(request, path, BytesCodec).await.map_err(|status| failure(&status))?;
        Ok(reply.into_inner().map(|bytes| match wire::SyncResponse::decode(bytes?) {
            Ok(message) => Ok(message.into()),
            Err(error) => Err(Status::internal(error.to_string())),
        }))
    }

    /// Returns a client that is ready for `call`, and the call's path.
    async fn client(
        &self,
        node: &Node,
        bearer: &Bearer,
        call: &proto::calls::Call,
    ) -> Result<(tonic::client::Grpc<Channel>, PathAndQuery), Failure> {
        let mut client = tonic::client::Grpc::new(self.channel(node, bearer)?)
            .max_decoding_message_size(RESPONSE_BYTES_MAX);
        client
            .ready()
            .await
            .map_err(|error| failure(&Status::unknown(format!("the connection is not ready: {error}"))))?;
        Ok((client, PathAndQuery::from_static(call.grpc.expect("the SDK's calls are gRPC methods"))))
    }

    /// Opens a pipeline stream. Requests that are queued together are written together.
    pub(crate) async fn pipeline(
        &self,
        node: &Node,
        bearer: &Bearer,
        requests: mpsc::UnboundedReceiver<wire::PipelineRequest>,
    ) -> Result<Streaming<wire::PipelineResponse>, Failure> {
        let requests = UnboundedReceiverStream::new(requests);
        match registry(self.channel(node, bearer)?).pipeline(requests).await {
            Ok(reply) => Ok(reply.into_inner()),
            Err(status) => Err(failure(&status)),
        }
    }

    /// Opens a backup stream.
    pub(crate) async fn backup(&self, node: &Node, bearer: &Bearer) -> Result<ByteStream, Failure> {
        let mut admin =
            AdminClient::new(self.channel(node, bearer)?).max_decoding_message_size(RESPONSE_BYTES_MAX);
        match admin.backup(wire::BackupRequest {}).await {
            Ok(reply) => Ok(Box::pin(reply.into_inner().map(|chunk| match chunk {
                Ok(chunk) => Ok(chunk.data.into()),
                Err(status) => Err(failure(&status).error),
            }))),
            Err(status) => Err(failure(&status)),
        }
    }

    /// Makes the next call to `node` open a new connection, and returns the old one. Calls in flight keep it until they
    /// end.
    pub(crate) fn forget(&self, node: &Node) -> Option<transport::Channel> {
        self.lock().remove(node)
    }

    /// Returns to a connection that [`Grpc::forget`] has returned.
    pub(super) fn keep(&self, node: &Node, connection: transport::Channel) {
        self.lock().insert(node.clone(), connection);
    }

    pub(super) fn has_connection(&self, node: &Node) -> bool {
        self.lock().contains_key(node)
    }

    fn channel(&self, node: &Node, bearer: &Bearer) -> Result<Channel, Failure> {
        Ok(Channel { connection: self.connection(node)?, bearer: bearer.clone() })
    }

    fn connection(&self, node: &Node) -> Result<transport::Channel, Failure> {
        if let Some(channel) = self.lock().get(node) {
            return Ok(channel.clone());
        }
        let endpoint = Endpoint::from_shared(node.grpc.to_string())
            .map_err(|error| Failure::no_response(Error::invalid(format!("{}: {error}", node.grpc))))?;
        let endpoint = endpoint
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true);
        let connector = Connector::new(self.dialer.clone(), Alpn::Http2, self.latencies.of(node));
        // If the application enables tonic's own TLS, `connect_with_connector_lazy` refuses an `https` URL.
        let channel = transport::Channel::new(tower::util::MapErr::new(connector, ConnectError), endpoint);
        self.lock().insert(node.clone(), channel.clone());
        Ok(channel)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, HashMap<Node, transport::Channel>> {
        self.channels.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn registry(channel: Channel) -> RegistryClient<Channel> {
    RegistryClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

/// Converts a gRPC error. A status with a source is a local connection failure. A status with neither a source nor the
/// registry's error details came from a proxy.
pub(crate) fn failure(status: &Status) -> Failure {
    if let Some(source) = std::error::Error::source(status) {
        return Failure::no_response(disconnected(source));
    }
    let info = status.get_details_error_info().filter(|info| info.domain == "registry.v1");
    let reason = info.as_ref().map_or("", |info| &info.reason);
    // tonic reads the body of any response as gRPC frames.
    let error = match info.is_none() && status.message().contains("invalid compression flag") {
        true => Error::new(Code::Internal, format!("{NOT_A_REGISTRY}: the response is not gRPC")),
        false => Error::from_registry(reason, code_of(status.code()), status.message()),
    };
    let Some(info) = info else {
        // A proxy cannot report whether the call took effect. It may still forward REST.
        let failure = Failure::no_response(error.retryable(Some(true)).no_effect(Some(false)));
        return Failure { unknown_call: status.code() == tonic::Code::Unimplemented, ..failure };
    };
    let metadata = |key: &str| info.metadata.get(key).map(String::as_str);
    let flag = |key: &str| metadata(key).and_then(|text| text.parse().ok());
    Failure {
        error: error
            .with_cause(metadata("cause").unwrap_or(""))
            .retryable(flag("retryable"))
            .no_effect(flag("had_no_effect")),
        reached: true,
        unknown_call: false,
        leader: Node::from_urls(metadata("leader_grpc").unwrap_or(""), metadata("leader_rest").unwrap_or("")),
    }
}

fn disconnected(source: &(dyn std::error::Error + 'static)) -> Error {
    let chain: Vec<_> = std::iter::successors(Some(source), |error| error.source()).collect();
    // The innermost error is the root cause. The others only wrap it.
    let cause = chain.last().map_or_else(String::new, |error| error.to_string());
    let never_sent = chain.iter().any(|error| error.is::<ConnectError>());
    // tonic also enforces the request's timeout locally.
    let timed_out = chain.iter().any(|error| error.is::<TimeoutExpired>());
    Error::new(if timed_out { Code::Timeout } else { Code::Unavailable }, cause).no_effect(Some(never_sent))
}

fn code_of(code: tonic::Code) -> Code {
    match code {
        tonic::Code::InvalidArgument | tonic::Code::OutOfRange => Code::InvalidArgument,
        tonic::Code::NotFound => Code::NotFound,
        tonic::Code::Aborted | tonic::Code::AlreadyExists => Code::Precondition,
        tonic::Code::FailedPrecondition => Code::Superseded,
        tonic::Code::ResourceExhausted => Code::ResourceExhausted,
        tonic::Code::Unavailable => Code::Unavailable,
        tonic::Code::DeadlineExceeded | tonic::Code::Cancelled => Code::Timeout,
        tonic::Code::Unimplemented => Code::Unimplemented,
        _ => Code::Internal,
    }
}
