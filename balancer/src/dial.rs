//! Opens a TCP connection to an endpoint, for requests and for probes. It never resolves a name: the addresses come from
//! the endpoint's [`Host`].

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::net::TcpStream;

use crate::pool::{Endpoint, Host};

#[cfg(test)]
mod tests;

/// How long one address may stay silent before the next is tried as well: the Connection Attempt Delay of RFC 8305.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Connects to `port` on the endpoint's host. The caller sets the timeout.
pub async fn connect(endpoint: &Endpoint, port: u16) -> io::Result<TcpStream> {
    match &endpoint.host {
        // Boxed, so that connecting to an IP address needs only a small future.
        Some(host) => Box::pin(connect_by_name(endpoint, host, port)).await,
        None => {
            let ip: IpAddr = endpoint.address.host.parse().map_err(io::Error::other)?;
            TcpStream::connect(SocketAddr::new(ip, port)).await
        }
    }
}

/// Tries each address, starting with the last one that accepted a connection.
async fn connect_by_name(endpoint: &Endpoint, host: &Host, port: u16) -> io::Result<TcpStream> {
    let unresolved = |why| io::Error::other(format!("cannot resolve {}: {why}", host.name));
    let addresses = host.resolution().await.map_err(unresolved)?;
    let first = endpoint.preferred_address.load(Ordering::Relaxed);
    let mut untried = (0..addresses.len()).map(|n| (first + n) % addresses.len());
    let mut attempts = FuturesUnordered::new();
    let mut failure: Option<io::Error> = None;
    loop {
        if let Some(index) = untried.next() {
            let mut address = addresses[index];
            address.set_port(port);
            attempts.push(async move { (index, TcpStream::connect(address).await) });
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
