//! Runs an endpoint's health check with [`flux_probe`], over the connections and TLS settings that requests use.
//!
//! A probe only ever contacts the instance's own host, and does not follow redirects.

use std::io::ErrorKind;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use flux_probe::{Defaults, Dial, Failure, Handshake, IdleConnections, KeepAlive, Port};
use futures_util::future::BoxFuture;
use tokio::net::TcpStream;

use super::record::Probe;
use super::state::{ProbeConnection, ProbeOrder, ProbeResult};
use crate::dial::{self, Stream};
use crate::pool::Endpoint;

#[cfg(test)]
mod tests;

/// The User-Agent of probes.
const AGENT: &str = concat!("balancer-probe/", env!("CARGO_PKG_VERSION"));

/// The settings for instances whose record does not have its own.
#[derive(Clone, Debug)]
pub struct Prober {
    /// The timeout for the whole probe, from connecting to the response.
    pub timeout: Duration,
    /// The probe type.
    pub method: Probe,
    /// Status codes that mean healthy.
    pub statuses: Vec<u16>,
    /// The connections that stay open between probes.
    pub idle: Arc<IdleConnections>,
}

/// What the control task needs to check its endpoints. The simulation has its own implementation.
pub trait Probes: Send + Sync {
    /// Carries out one probe, within its timeout.
    fn send<'a>(&'a self, order: &'a ProbeOrder) -> BoxFuture<'a, ProbeResult>;

    /// Returns the connections that it keeps between probes.
    fn idle(&self) -> &IdleConnections;
}

impl Probes for Prober {
    fn send<'a>(&'a self, order: &'a ProbeOrder) -> BoxFuture<'a, ProbeResult> {
        Box::pin(self.probe(order))
    }

    fn idle(&self) -> &IdleConnections {
        &self.idle
    }
}

impl Prober {
    /// Runs the probe that `order` describes.
    pub async fn probe(&self, order: &ProbeOrder) -> ProbeResult {
        let (endpoint, address) = (&*order.endpoint, &order.endpoint.address);
        let port = Port {
            number: address.port,
            is_tls: address.is_tls && !order.is_plain,
            is_http2: endpoint.protocol.is_http2(),
        };
        let target = flux_probe::Endpoint { host: &address.host, port, health_path: &order.path };
        let of_consul = order.is_consul_check.then_some(200..400).into_iter().flatten();
        let statuses = self.statuses.iter().copied().chain(of_consul).collect();
        let defaults = Defaults { kind: self.method, timeout: self.timeout, statuses, agent: AGENT };
        let probe = match order.definition.probe(target, &defaults) {
            Ok(probe) => probe,
            Err(why) => return ProbeResult::Unhealthy(why),
        };
        let mut search = *order.search.lock().unwrap_or_else(PoisonError::into_inner);
        // A separate health port often serves one connection at a time. With a fallback address, the name may be ambiguous.
        let keeps_alive = order.connection != ProbeConnection::Single
            && probe.main_port.is_none()
            && endpoint.fallback_address.is_none();
        if !keeps_alive || order.connection == ProbeConnection::Fresh {
            self.idle.close(&endpoint.authority);
        }
        let keep_alive = keeps_alive.then(|| KeepAlive {
            idle: &self.idle,
            address: &endpoint.authority,
            reconnects: order.connection == ProbeConnection::Renewed,
        });
        let result = search.run(&probe, &order.forms, &Dialer { endpoint, keep_alive }).await;
        if endpoint.is_closed() {
            self.idle.close(&endpoint.authority);
        }
        *order.search.lock().unwrap_or_else(PoisonError::into_inner) = search;
        match result {
            Ok(_) => ProbeResult::Healthy,
            Err(Failure::Status(status)) => {
                ProbeResult::BadStatus { path: order.path.clone(), status: status.as_u16() }
            }
            Err(Failure::Connect(error)) if error.kind() == ErrorKind::ConnectionRefused => {
                ProbeResult::Refused
            }
            Err(Failure::Timeout(limit)) => {
                ProbeResult::Unhealthy(match endpoint.host.as_ref().filter(|host| host.is_pending()) {
                    Some(host) => format!("cannot resolve {}: no answer yet", host.name),
                    None => format!("no response within {}", humantime::format_duration(limit)),
                })
            }
            Err(failure) => ProbeResult::Unhealthy(failure.to_string()),
        }
    }
}

struct Dialer<'a> {
    endpoint: &'a Endpoint,
    keep_alive: Option<KeepAlive<'a>>,
}

impl Dial for Dialer<'_> {
    type Tls = Stream;

    async fn connect(&self, port: u16, handshake: Handshake) -> Result<TcpStream, Failure> {
        dial::connect_with(self.endpoint, port, handshake).await.map_err(Failure::Connect)
    }

    async fn secure(&self, tcp: TcpStream, is_http2: bool) -> Result<Stream, String> {
        dial::secure(self.endpoint, tcp, is_http2).await
    }

    fn keep_alive(&self) -> Option<KeepAlive<'_>> {
        self.keep_alive
    }
}
