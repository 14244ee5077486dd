//! The DNS server's sockets. `resolver` answers the queries. See `docs/reference/dns.md`.

mod cache;
mod recursors;
mod resolver;
mod socket;

use std::{
    io,
    net::IpAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::{StreamExt, future::poll_immediate, stream::FuturesUnordered};
use registry_formats::dns::{QUERY_BYTES_MAX, Request, Transport};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use tracing::debug;

pub use self::{recursors::LOOKUPS_MAX, socket::Socket};
use self::{resolver::Resolver, socket::Path};
use super::Context;
use crate::http::{serve::accept, slots::Slots};

/// Maximum number of TCP connections. Each uses a file descriptor and up to 64 KiB for a response.
pub const TCP_CONNECTIONS_MAX: usize = 256;
/// Time allowed for a TCP client to send its next query, and again to receive the response.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of UDP queries that wait for the records of a large service, or for a resolver. Further ones are dropped.
const WAITING_MAX: usize = 256;

/// Serves DNS until `stop` is cancelled. Every query gets SERVFAIL until `context` is set.
pub async fn serve(udp: Socket, tcp: TcpListener, context: Arc<OnceLock<Context>>, stop: CancellationToken) {
    let resolver = Arc::new(Resolver::new(context));
    let both = async { tokio::join!(serve_udp(udp, &resolver), serve_tcp(tcp, &resolver)) };
    stop.run_until_cancelled(both).await;
}

/// Answers datagrams in place. Only a query whose answer is not ready at once is set aside, so that it delays no other.
async fn serve_udp(mut socket: Socket, resolver: &Resolver) {
    // The extra byte reveals a datagram over the limit.
    let mut buffer = vec![0; QUERY_BYTES_MAX + 1];
    let mut waiting = FuturesUnordered::new();
    loop {
        let (response, path): (Vec<u8>, Path) = tokio::select! {
            Some(answered) = waiting.next() => answered,
            received = socket.receive(&mut buffer) => {
                let received = received.inspect_err(|error| debug!(%error, "cannot receive a DNS query"));
                let Ok((length, path)) = received else { continue };
                let Some(request) = Request::parse(&buffer[..length], Transport::Udp) else { continue };
                let mut answer = Box::pin(async move { (resolver.respond(&request, path.peer.ip()).await, path) });
                let Some(answered) = poll_immediate(&mut answer).await else {
                    match waiting.len() < WAITING_MAX {
                        true => waiting.push(answer),
                        false => resolver.note_limit("dns_queries", WAITING_MAX),
                    }
                    continue;
                };
                answered
            }
        };
        if let Err(error) = socket.send(&response, &path).await {
            debug!(peer = %path.peer, %error, "cannot send a DNS response");
        }
    }
}

/// Accepts connections. They end when this future is dropped.
async fn serve_tcp(listener: TcpListener, resolver: &Arc<Resolver>) {
    let (mut connections, slots) = (JoinSet::new(), Slots::new(TCP_CONNECTIONS_MAX));
    loop {
        let (stream, peer) = accept(&listener).await;
        while connections.try_join_next().is_some() {}
        let Ok(slot) = slots.take(peer.ip()) else {
            resolver.note_limit("dns_connections", TCP_CONNECTIONS_MAX);
            continue;
        };
        let resolver = resolver.clone();
        connections.spawn(async move {
            if let Err(error) = serve_connection(stream, peer.ip(), &resolver).await {
                debug!(%peer, %error, "a DNS connection ended");
            }
            drop(slot);
        });
    }
}

/// Answers the queries of one connection in order.
async fn serve_connection(mut stream: TcpStream, peer: IpAddr, resolver: &Resolver) -> io::Result<()> {
    stream.set_nodelay(true)?;
    loop {
        let request = timeout(IDLE_TIMEOUT, read_request(&mut stream)).await??;
        let response = resolver.respond(&request, peer).await;
        let framed = [&(response.len() as u16).to_be_bytes()[..], &response].concat();
        timeout(IDLE_TIMEOUT, stream.write_all(&framed)).await??;
    }
}

async fn read_request(stream: &mut TcpStream) -> io::Result<Request> {
    let length = usize::from(stream.read_u16().await?);
    if length > QUERY_BYTES_MAX {
        return Err(io::Error::other(format!("a query has {length} bytes; the limit is {QUERY_BYTES_MAX}")));
    }
    let mut query = vec![0; length];
    stream.read_exact(&mut query).await?;
    Request::parse(&query, Transport::Tcp).ok_or_else(|| io::Error::other("a message is not a DNS query"))
}
