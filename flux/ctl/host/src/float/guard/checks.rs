//! One round of the guard's checks: of this host's balancer, of the other hosts on each network, and of the floating address.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use flux_records::floating::{AGENT_PREFIX, GuardReply, Network, Standing};
use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

use super::rules::{Balancer, Round};
use crate::config::record::{REST_PORT, Record};
use crate::float::interfaces;
use crate::float::settings::Settings;

/// A standby that has lost a network must know that before keepalived misses three advertisements, which can be 2 s later.
const PEER_TIMEOUT: Duration = Duration::from_millis(500);
const OWN_TIMEOUT: Duration = Duration::from_millis(900);

const RESPONSE_BYTES_MAX: u64 = 4_096;

/// A balancer's response to a check.
pub(in crate::float) struct Response {
    is_ready: bool,
    /// `None` if the response has no report of a guard.
    pub reply: Option<GuardReply>,
}

impl Response {
    fn standing(&self) -> Standing {
        match self.reply {
            Some(reply) => reply.standing,
            // Its keepalived may take the address, but nothing says that it reaches most hosts.
            None if self.is_ready => Standing::CutOff,
            None => Standing::Out,
        }
    }
}

/// The result of a check.
enum Outcome {
    /// The network does not lead to the host.
    Silent,
    /// The host has accepted or refused the connection. Its balancer may have responded.
    Reached(Option<Response>),
}

impl Outcome {
    fn response(self) -> Option<Response> {
        match self {
            Outcome::Silent => None,
            Outcome::Reached(response) => response,
        }
    }
}

pub(super) async fn observe(settings: &Settings, record: &Record) -> Round {
    let floating = settings.address;
    let check_balancer =
        |host: IpAddr| check(SocketAddr::new(host, record.http_port), floating, PEER_TIMEOUT);
    let peers = || settings.peers.iter().filter(|(_, left_at_ms)| **left_at_ms == 0).map(|(peer, _)| *peer);
    let on_visitors = peers().filter_map(|peer| settings.visitors_addresses.get(&peer).copied());
    let witnesses = settings.witnesses.iter().map(|host| reach(SocketAddr::new(*host, REST_PORT)));
    let (own, mut cluster, witnesses, visitors, holder) = tokio::join!(
        own_balancer(record, floating),
        join_all(peers().map(check_balancer)),
        join_all(witnesses),
        join_all(on_visitors.map(check_balancer)),
        check_balancer(floating),
    );
    let has_silent_peer = cluster.iter().any(|it| matches!(it, Outcome::Silent));
    cluster.extend(witnesses);
    let is_cut_off = !reaches_most(&cluster) || !reaches_most(&visitors);
    let standings = cluster.into_iter().chain(visitors).filter_map(Outcome::response).map(|it| it.standing());
    let is_address_served = holder.response().is_some_and(|it| it.is_ready);
    Round {
        balancer: match own {
            Some(response) if response.is_ready => Balancer::Ready,
            Some(Response { reply: Some(reply), .. }) if reply.is_drained => Balancer::Drained,
            _ => Balancer::Unready,
        },
        is_holder: interfaces::has(floating),
        is_cut_off,
        best_peer: standings.max().unwrap_or(Standing::Out),
        has_silent_peer,
        may_miss_holder: is_address_served && settings.network == Some(Network::Cluster),
    }
}

/// Returns whether this host and those that it has reached are more than half of the hosts.
fn reaches_most(others: &[Outcome]) -> bool {
    let reached = others.iter().filter(|it| matches!(it, Outcome::Reached(_))).count();
    2 * (reached + 1) > others.len() + 1
}

pub(in crate::float) async fn own_balancer(record: &Record, floating: IpAddr) -> Option<Response> {
    let host = if record.address.is_loopback() { record.address } else { Ipv4Addr::LOCALHOST.into() };
    check(SocketAddr::new(host, record.http_port), floating, OWN_TIMEOUT).await.response()
}

async fn reach(node: SocketAddr) -> Outcome {
    connect(node, Instant::now() + PEER_TIMEOUT).await.err().unwrap_or(Outcome::Reached(None))
}

async fn connect(address: SocketAddr, end: Instant) -> Result<TcpStream, Outcome> {
    match timeout_at(end, TcpStream::connect(address)).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Err(Outcome::Reached(None)),
        _ => Err(Outcome::Silent),
    }
}

async fn check(balancer: SocketAddr, floating: IpAddr, limit: Duration) -> Outcome {
    let end = Instant::now() + limit;
    let mut stream = match connect(balancer, end).await {
        Ok(stream) => stream,
        Err(outcome) => return outcome,
    };
    let exchange = async {
        let request =
            format!("GET /.well-known/flux/ready HTTP/1.0\r\nUser-Agent: {AGENT_PREFIX}{floating}\r\n\r\n");
        stream.write_all(request.as_bytes()).await.ok()?;
        let mut text = String::new();
        stream.take(RESPONSE_BYTES_MAX).read_to_string(&mut text).await.ok()?;
        let (head, body) = text.split_once("\r\n\r\n")?;
        Some(Response { is_ready: head.split(' ').nth(1)? == "200", reply: serde_json::from_str(body).ok() })
    };
    Outcome::Reached(timeout_at(end, exchange).await.ok().flatten())
}
