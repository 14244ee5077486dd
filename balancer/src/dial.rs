//! Opens connections to an endpoint, for requests and for probes. It never resolves a name: the addresses come from the
//! endpoint's [`Host`], and each is checked against the allowed networks just before it is used.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering;
use std::time::Duration;

use flux_probe::Handshake;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use crate::pool::{Endpoint, Forbidden, Host};

#[cfg(test)]
mod tests;

/// How long one address may stay silent before the next is tried as well: the Connection Attempt Delay of RFC 8305.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// A connection to an endpoint, with or without TLS.
pub type Stream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// Performs the TLS handshake on `tcp` if the endpoint's URL is `https`, and verifies the endpoint. The caller sets the
/// timeout. The error has the cause and the remedy.
pub async fn secure(endpoint: &Endpoint, tcp: TcpStream, is_http2: bool) -> Result<Stream, String> {
    if !endpoint.address.is_tls {
        return Ok(Either::Left(tcp));
    }
    let target = endpoint.tls.as_ref().ok_or("the endpoint has no TLS settings")?;
    // Boxed, so that a plain connection needs only a small future.
    let handshake = Box::pin(async {
        TlsConnector::from(target.config(is_http2)).connect(target.name.clone(), tcp).await.map(Box::new)
    });
    let stream = handshake.await.map_err(|error| {
        let closed = "the instance closed the connection during the handshake; check that it uses TLS";
        flux_tls::explain(&error).unwrap_or_else(|| closed.to_owned())
    })?;
    if is_http2 && stream.get_ref().1.alpn_protocol() != Some(flux_tls::H2) {
        return Err(
            "the instance does not offer HTTP/2 (ALPN h2); enable it there, or use the protocol http1".into(),
        );
    }
    Ok(Either::Right(stream))
}

/// Whether [`connect`] failed because no address of the endpoint is allowed.
pub fn is_forbidden(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<Forbidden>())
}

/// Connects to `port` on the endpoint's host. The caller sets the timeout.
pub fn connect(endpoint: &Endpoint, port: u16) -> impl Future<Output = io::Result<TcpStream>> {
    connect_with(endpoint, port, Handshake::Full)
}

/// Like [`connect`], for a probe, which may not need the connection.
pub async fn connect_with(endpoint: &Endpoint, port: u16, handshake: Handshake) -> io::Result<TcpStream> {
    match &endpoint.host {
        // Boxed, so that connecting to an IP address needs only a small future.
        Some(host) => Box::pin(connect_by_name(endpoint, host, port, handshake)).await,
        None => {
            let ip: IpAddr = endpoint.address.host.parse().map_err(io::Error::other)?;
            endpoint.networks.check_port(ip, port).map_err(io::Error::other)?;
            handshake.connect(SocketAddr::new(ip, port)).await
        }
    }
}

/// Tries each allowed address, starting with the last one that accepted a connection.
async fn connect_by_name(
    endpoint: &Endpoint,
    host: &Host,
    port: u16,
    handshake: Handshake,
) -> io::Result<TcpStream> {
    let unresolved = |why| io::Error::other(format!("cannot resolve {}: {why}", host.name));
    let addresses = match endpoint.fallback_address {
        None => host.resolution().await.map_err(unresolved)?,
        // A lookup that fails can take longer than the caller waits.
        Some(ip) => match tokio::time::timeout(ATTEMPT_DELAY, host.resolution()).await {
            Ok(Ok(addresses)) => addresses,
            _ => [SocketAddr::new(ip, 0)].into(),
        },
    };
    let first = endpoint.preferred_address.load(Ordering::Relaxed);
    let check = |index: usize| endpoint.networks.check_port(addresses[index].ip(), port);
    let order = (0..addresses.len()).map(|n| (first + n) % addresses.len());
    let mut untried = order.filter(|&index| check(index).is_ok()).collect::<Vec<_>>().into_iter();
    if untried.len() == 0 && !addresses.is_empty() {
        check(0).map_err(io::Error::other)?;
    }
    let mut attempts = FuturesUnordered::new();
    let mut failure: Option<io::Error> = None;
    loop {
        if let Some(index) = untried.next() {
            let mut address = addresses[index];
            address.set_port(port);
            attempts.push(async move { (index, handshake.connect(address).await) });
        }
        let ended = tokio::select! {
            ended = attempts.next() => ended,
            () = tokio::time::sleep(ATTEMPT_DELAY), if untried.len() > 0 => continue,
        };
        match ended {
            Some((index, Ok(stream))) => {
                endpoint.preferred_address.store(index, Ordering::Relaxed);
                return Ok(stream);
            }
            // A refusal describes the endpoint. Other errors may only mean that this machine lacks IPv6.
            Some((_, Err(error))) if failure.is_none() || error.kind() == ErrorKind::ConnectionRefused => {
                failure = Some(error);
            }
            Some((_, Err(_))) => {}
            None => return Err(failure.unwrap_or_else(|| unresolved("it has no address".to_owned()))),
        }
    }
}
