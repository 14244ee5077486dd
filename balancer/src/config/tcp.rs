//! The keys `listeners.tcp` and `listeners.passthrough`, which forward connections without reading HTTP.

use std::net::SocketAddr;
use std::sync::Arc;

use flux_config::yaml::List;
use flux_routes::Host;
use serde::Deserialize;

use super::values::GoDuration;
use crate::picker::Strategy;
use crate::route::tcp::{IDLE_TIMEOUT, OnRemoval, TcpTarget, TcpTargets};

/// The keys of `tcp`, and of an entry of `passthrough`.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct TcpFile {
    /// Only in `passthrough`, where it is required: a server name, `"*.example.com"`, or a list of them. Default: none.
    sni: Option<List<String>>,
    /// Service that gets the connections. Default: required.
    service: String,
    /// Restricts `service` to instances of this version. Default: any.
    version: Option<String>,
    /// Restricts `service` to instances with this tag. Default: any.
    tag: Option<String>,
    /// `close` ends the connections of an instance that is deregistered or no longer matches. `drain` lets them
    /// continue. Default: `close` with `tag`, or else `drain`.
    #[serde(default)]
    on_removal: OnRemoval,
    /// Time without data in either direction after which a connection is closed. Default: `24h`.
    idle_timeout: Option<GoDuration>,
    /// Starts each connection to an instance with a PROXY protocol header, version 2. Default: `false`.
    #[serde(default)]
    send_proxy_protocol: bool,
    /// A [policy](policies.md) that has only `allow` and `deny`. Default: none.
    policy: Option<String>,
    /// `least_connections`, `round_robin`, `random`, or `consistent_hash` of the client's address. Default:
    /// `least_connections`.
    strategy: Option<Strategy>,
}

/// Validates the keys of the listener at `address`. `routes` collects the names of the routes of all listeners.
pub(super) fn resolve(
    address: SocketAddr,
    (tcp, passthrough): (Option<TcpFile>, Option<Vec<TcpFile>>),
    has_tls: bool,
    routes: &mut Vec<String>,
) -> Result<TcpTargets, String> {
    if tcp.is_some() && (has_tls || passthrough.is_some()) {
        return Err(
            "tcp forwards every connection unread, so it cannot be combined with tls or passthrough".into()
        );
    }
    if tcp.as_ref().is_some_and(|keys| keys.sni.is_some()) {
        return Err("tcp cannot have sni; to choose a service by server name, use passthrough".into());
    }
    if passthrough.as_ref().is_some_and(Vec::is_empty) {
        return Err("passthrough is empty; add an entry with sni and service, or remove the key".into());
    }
    let mut targets = TcpTargets {
        all: tcp.map(|keys| target(address, keys, routes)).transpose()?,
        passthrough: Vec::new(),
    };
    for keys in passthrough.into_iter().flatten() {
        let target = target(address, keys, routes)?;
        if target.names.is_empty() {
            return Err(format!(
                "the passthrough entry for {:?} needs sni, with at least one name",
                target.service
            ));
        }
        if let Some(name) =
            target.names.iter().find(|name| targets.iter().any(|other| other.names.contains(name)))
        {
            return Err(format!("passthrough has {name} twice; remove one entry"));
        }
        targets.passthrough.push(target);
    }
    Ok(targets)
}

fn target(address: SocketAddr, keys: TcpFile, routes: &mut Vec<String>) -> Result<Arc<TcpTarget>, String> {
    let TcpFile { service, version, tag, policy, .. } = keys;
    let is_valid = |text: &String| (1..=256).contains(&text.len());
    if service == "*" || ![Some(&service), version.as_ref(), tag.as_ref()].into_iter().flatten().all(is_valid)
    {
        return Err(
            "service must name one service, and a service, version or tag must have 1 to 256 bytes".into()
        );
    }
    let host = |text: &String| Host::configured(text).map_err(|why| format!("sni {text:?}: {why}"));
    let names = keys.sni.iter().flatten().map(host).collect::<Result<Vec<_>, _>>()?;
    let idle_timeout = keys.idle_timeout.map_or(IDLE_TIMEOUT, |timeout| timeout.0);
    if idle_timeout.is_zero() {
        return Err("idleTimeout must be longer than 0".into());
    }
    let strategy = keys.strategy.unwrap_or(Strategy::LeastConnections);
    if matches!(strategy, Strategy::StickySessions | Strategy::PeakEwma | Strategy::Adaptive) {
        return Err(format!(
            "the strategy {} needs HTTP; use least_connections or consistent_hash",
            strategy.name()
        ));
    }
    let plain = match names.first() {
        Some(name) => format!("tls://{name}:{}", address.port()),
        None => format!("tcp://{address}"),
    };
    let route = match routes.iter().filter(|other| **other == plain).count() {
        0 => plain.clone(),
        earlier => format!("{plain} ({})", earlier + 1),
    };
    routes.push(plain);
    Ok(Arc::new(TcpTarget {
        route,
        names,
        service,
        version,
        tag,
        on_removal: keys.on_removal,
        idle_timeout,
        sends_proxy_protocol: keys.send_proxy_protocol,
        policy,
        strategy,
    }))
}
