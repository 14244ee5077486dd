//! Free ports and gRPC connections.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};

use anyhow::{Context as _, Result, ensure};
use cluster::internal::{Access, is_free};
use futures_util::{Stream, StreamExt as _, stream};
use hyper_util::client::legacy::connect::HttpConnector;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::Request;
use tonic::transport::{Channel, Endpoint};

/// Returns a loopback port that is currently free.
pub(crate) fn free_port() -> Result<u16> {
    let mut ports = (0..1_000).map(|_| fastrand::u16(12_000..30_000));
    ports.find(|port| is_free(Ipv4Addr::LOCALHOST, *port)).context("no free port found")
}

/// Returns `count` different loopback addresses that are currently free for TCP and UDP.
pub(crate) fn free_addresses(count: usize) -> Result<Vec<SocketAddr>> {
    // Each socket stays bound until the end, so that no port is chosen twice.
    let candidates = (0..1_000).map_while(|_| free_port().ok());
    let sockets = candidates.filter_map(|port| UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok());
    let sockets: Vec<UdpSocket> = sockets.take(count).collect();
    ensure!(sockets.len() == count, "no free port found");
    sockets.iter().map(|socket| Ok(socket.local_addr()?)).collect()
}

/// Like [`connect`], but accepts an `https` URL if `access` has a CA.
pub(crate) async fn connect_with(access: &Access, url: &str) -> Result<Channel> {
    let endpoint = Endpoint::from_shared(url.to_owned()).context("invalid URL")?;
    let connected = endpoint.connect_with_connector(access.connector(HttpConnector::new())).await;
    connected.with_context(|| format!("cannot connect to {url}"))
}

/// Opens a gRPC connection with `TCP_NODELAY`, as the SDK does.
pub(crate) async fn connect(url: &str) -> Result<Channel> {
    let endpoint = Endpoint::from_shared(url.to_owned()).context("invalid URL")?.tcp_nodelay(true);
    endpoint.connect().await.with_context(|| format!("cannot connect to {url}"))
}

/// Returns a request stream with one message. Like a real client's, it stays open until the guard is dropped. Dropping only
/// the responses would leave a stalled watcher on the node.
pub(crate) fn open_stream<T>(message: T) -> (Request<impl Stream<Item = T>>, DropGuard) {
    let dropped = CancellationToken::new();
    let requests =
        stream::iter([message]).chain(stream::pending()).take_until(dropped.clone().cancelled_owned());
    (Request::new(requests), dropped.drop_guard())
}
