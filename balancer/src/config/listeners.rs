//! The `listeners` key: client addresses with their TLS and PROXY protocol settings.

use std::net::{Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use flux_config::yaml::List;
use flux_input::network;
use serde::Deserialize;

use super::error::Error;
use super::paths;
use super::tcp::{self, TcpFile};
use crate::cidr::AddressRange;
use crate::route::tcp::{TcpTarget, TcpTargets};

/// An address that accepts client connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The address to bind. Port 0 selects a free port.
    pub address: SocketAddr,
    /// The TLS settings, or `None` for plain HTTP.
    pub tls: Option<Tls>,
    /// Whether requests are redirected to a TLS listener.
    pub redirect_to_https: bool,
    /// If set, connections must start with a PROXY protocol header and come from these peers.
    pub proxy_protocol: Option<TrustedPeers>,
    /// The connections that are forwarded without being read.
    pub tcp: TcpTargets,
    /// If set, it serves only internal services, to these peers.
    pub internal: Option<TrustedPeers>,
}

impl Listener {
    /// Returns a plain HTTP listener.
    pub fn plain(address: SocketAddr) -> Listener {
        Listener {
            address,
            tls: None,
            redirect_to_https: false,
            proxy_protocol: None,
            tcp: TcpTargets::default(),
            internal: None,
        }
    }

    /// Returns the listener for the TCP port of the internal service `service`.
    pub fn tcp_port(address: SocketAddr, peers: TrustedPeers, service: &str) -> Listener {
        let tcp = TcpTargets { all: Some(TcpTarget::of_port(service).into()), passthrough: Vec::new() };
        Listener { internal: Some(peers), tcp, ..Listener::plain(address) }
    }

    /// Returns the service, if this is the listener of its TCP port. The file cannot have such a listener.
    pub fn port_of(&self) -> Option<&str> {
        self.internal.as_ref().and(self.tcp.all.as_ref()).map(|target| target.service.as_str())
    }

    /// Returns an internal listener, unless the public could reach it.
    pub(super) fn internal(address: SocketAddr, allow: Option<Vec<AddressRange>>) -> Result<Listener, Error> {
        let why = match &allow {
            None if !network::is_private(address.ip()) => {
                "an internal listener on a public address needs allow; list its callers there, or use 127.0.0.1"
            }
            Some(ranges) if ranges.is_empty() => "allow is empty; list the callers' addresses",
            Some(ranges) if ranges.iter().any(AddressRange::is_everything) => {
                "allow would make the internal services public; list only the callers' addresses"
            }
            _ => {
                // A cloud may map a public address to a private one, so the default does not admit every peer.
                let peers = match allow {
                    None if address.ip().to_canonical().is_loopback() => TrustedPeers::All,
                    allow => TrustedPeers::Only(
                        allow.unwrap_or_else(|| network::PRIVATE.map(AddressRange::from).into()),
                    ),
                };
                return Ok(Listener { internal: Some(peers), ..Listener::plain(address) });
            }
        };
        Err(Error::Value(format!("listeners: {address}: {why}")))
    }

    /// Returns the warnings about the ranges in `allow` and `proxyProtocolFrom`.
    pub fn range_warnings(&self) -> Vec<String> {
        if let Some(TrustedPeers::Only(ranges)) = &self.internal {
            return ranges.iter().filter_map(|range| range.host_bits_warning("allow")).collect();
        }
        let Some(TrustedPeers::Only(ranges)) = &self.proxy_protocol else { return Vec::new() };
        ranges.iter().filter_map(|range| range.warning("proxyProtocolFrom")).collect()
    }

    /// `http`, `https` or `internal`, or `tcp` or `tls` if the listener serves no HTTP.
    pub fn scheme(&self) -> &'static str {
        match &self.tls {
            Some(_) => "https",
            None if self.tcp.all.is_some() => "tcp",
            None if self.internal.is_some() => "internal",
            None if self.tcp.passthrough.is_empty() => "http",
            None => "tls",
        }
    }
}

/// The TLS settings of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tls {
    /// The certificates. The first is the default for clients that send no SNI name or an unknown one.
    pub certificates: Vec<Certificate>,
    /// Whether names that none of them covers get automatic certificates.
    pub auto: bool,
    /// Whether TLS 1.2 is accepted in addition to 1.3.
    pub allow_tls12: bool,
}

/// The PEM files of a certificate chain and its private key.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Certificate {
    /// File with the [certificate chain](balancer-security.md#tls-to-clients). Default: required.
    pub cert: PathBuf,
    /// File with an unencrypted PKCS#8, PKCS#1 or SEC1 key. Default: required.
    pub key: PathBuf,
}

/// The peers that may send PROXY protocol headers, or use an internal listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrustedPeers {
    /// Any peer of a listener on loopback.
    All,
    /// Only these peers. Connections from other addresses are closed.
    Only(Vec<AddressRange>),
}

/// An entry of `listeners`.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ListenerFile {
    /// IP address and port. `"[::]:443"` also accepts IPv4, unless an IPv4 listener has the same port. Addresses must
    /// not overlap each other or `admin`. Default: required.
    address: SocketAddr,
    /// Enables [TLS](balancer-security.md#tls-to-clients). Default: none.
    tls: Option<TlsFile>,
    /// [Redirects](certificates.md#redirects) requests to a listener with `tls`. Default: `false`.
    #[serde(default)]
    redirect_to_https: bool,
    /// Requires a PROXY protocol header, version 1 or 2, on each connection. Default: `false`.
    #[serde(default)]
    proxy_protocol: bool,
    /// List of addresses and CIDR ranges that may connect and send that header. Default: required with `proxyProtocol`,
    /// unless `address` is loopback.
    proxy_protocol_from: Option<List<AddressRange>>,
    /// Forwards every connection to one service, [as TCP](tcp.md). Default: none.
    tcp: Option<TcpFile>,
    /// List of server names whose TLS connections are [passed through](tcp.md#server-names). Default: none.
    passthrough: Option<List<TcpFile>>,
    /// Serves only [internal services](internal-services.md), and none of the routes. Default: `false`.
    #[serde(default)]
    pub(super) internal: bool,
    /// List of addresses and CIDR ranges that may connect to an internal listener. Default: the private ranges, but required
    /// unless `address` is loopback or private.
    allow: Option<List<AddressRange>>,
}

#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct TlsFile {
    /// List of certificates, selected by SNI and by the key types that the client supports. The first is the default.
    /// Default: required without `auto`.
    #[serde(default)]
    certificates: List<Certificate>,
    /// Serves [automatic certificates](certificates.md) for the names that `certificates` does not cover. Requires
    /// `acme`. Default: `false`.
    #[serde(default)]
    auto: bool,
    /// `"1.2"` or `"1.3"`. Default: `"1.2"`.
    #[serde(default)]
    min_version: Version,
}

#[derive(Deserialize, Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Version {
    #[default]
    #[serde(rename = "1.2")]
    V1_2,
    #[serde(rename = "1.3")]
    V1_3,
}

/// Validates the entries of `listeners`. `origin` is the path of the configuration file.
pub(super) fn resolve(
    keys: Vec<ListenerFile>,
    origin: &str,
    warnings: &mut Vec<String>,
) -> Result<Vec<Listener>, Error> {
    if keys.is_empty() {
        return Err(Error::Value("listeners is empty; add an entry, or remove the key to use `port`".into()));
    }
    let mut tcp_routes = Vec::new();
    let mut listeners =
        keys.into_iter().map(|keys| listener(keys, &mut tcp_routes)).collect::<Result<Vec<_>, _>>()?;
    if listeners.iter().all(|listener| listener.tls.is_none())
        && let Some(Listener { address, .. }) = listeners.iter().find(|listener| listener.redirect_to_https)
    {
        return Err(Error::Value(format!(
            "listeners: {address}: redirectToHttps needs another listener with tls"
        )));
    }
    for listener in &mut listeners {
        for certificate in listener.tls.iter_mut().flat_map(|tls| &mut tls.certificates) {
            for path in [&mut certificate.cert, &mut certificate.key] {
                *path = paths::existing(std::mem::take(path), origin);
            }
        }
        if matches!(&listener.proxy_protocol, Some(TrustedPeers::Only(peers)) if peers.is_empty()) {
            let address = listener.address;
            warnings.push(format!(
                "listeners: {address}: proxyProtocolFrom is empty, so every connection is closed"
            ));
        }
    }
    Ok(listeners)
}

/// Returns the schemes with which requests may be forwarded, the most likely first. `has_proxy` tells whether a proxy in
/// front may report the scheme.
pub(super) fn schemes(listeners: &[Listener], has_proxy: bool) -> &'static [&'static str] {
    let serves = |scheme: &str| listeners.iter().any(|it| it.scheme() == scheme && !it.redirect_to_https);
    match (serves("https"), serves("http")) {
        (true, true) => &["https", "http"],
        (true, false) => &["https"],
        (false, _) if has_proxy => &["http", "https"],
        (false, _) => &["http"],
    }
}

/// Whether `address` is `[::]` and must leave IPv4 to another of `listeners`. On its own, `[::]` accepts both families.
pub fn is_ipv6_only(address: SocketAddr, listeners: &[Listener]) -> bool {
    let takes_ipv4 = |other: &Listener| other.address.is_ipv4() && other.address.port() == address.port();
    address.is_ipv6()
        && address.ip().is_unspecified()
        && address.port() != 0
        && listeners.iter().any(takes_ipv4)
}

/// Rejects addresses that cannot be bound together.
pub(super) fn check_conflicts(listeners: &[Listener], admin: SocketAddr) -> Result<(), Error> {
    let covers = |wide: SocketAddr, other: SocketAddr| {
        let (ip, other_ip) = (wide.ip().to_canonical(), other.ip().to_canonical());
        let has_family = ip.is_ipv4() == other_ip.is_ipv4() || ip.is_ipv6() && !is_ipv6_only(wide, listeners);
        wide.port() != 0
            && wide.port() == other.port()
            && (ip == other_ip || ip.is_unspecified() && has_family)
    };
    for (index, &Listener { address, .. }) in listeners.iter().enumerate() {
        let mut earlier = listeners[..index].iter().map(|listener| listener.address);
        let message = match earlier.find(|&other| covers(address, other) || covers(other, address)) {
            Some(other) if other == address => {
                format!("listeners: {address} is listed twice; remove one entry")
            }
            Some(other) => {
                format!("listeners: {address} overlaps {other}; remove one entry, or use another port")
            }
            None if address.port() == admin.port()
                && admin.port() != 0
                && admin.ip() == Ipv6Addr::UNSPECIFIED
                || covers(address, admin)
                || covers(admin, address) =>
            {
                format!("admin: {admin} overlaps the listener {address}; give admin another port")
            }
            None => continue,
        };
        return Err(Error::Value(message));
    }
    Ok(())
}

/// Fails if every plain HTTP listener needs the PROXY protocol. The checks of a floating address do not send it.
pub(super) fn check_for_floating_address(listeners: &[Listener]) -> Result<(), Error> {
    let mut plain =
        listeners.iter().filter(|it| it.tls.is_none() && it.internal.is_none() && it.tcp.all.is_none());
    match plain.next() {
        Some(first) if first.proxy_protocol.is_some() && plain.all(|it| it.proxy_protocol.is_some()) => {
            Err(Error::Value(format!(
                "listeners: {}: proxyProtocol cannot be combined with floatingAddress, whose checks use this listener; \
                 remove proxyProtocol, or first run `registryctl hosts float --remove`",
                first.address
            )))
        }
        _ => Ok(()),
    }
}

fn listener(keys: ListenerFile, tcp_routes: &mut Vec<String>) -> Result<Listener, Error> {
    let address = keys.address;
    let trust = match (keys.proxy_protocol, keys.proxy_protocol_from) {
        (true, None) if address.ip().to_canonical().is_loopback() => Some(TrustedPeers::All),
        (true, None) => {
            let what = "proxyProtocol would let any client choose its own address; list the load balancer's addresses in \
                        proxyProtocolFrom";
            return Err(Error::Value(format!("listeners: {address}: {what}")));
        }
        (true, Some(from)) => Some(TrustedPeers::Only(from.into())),
        (false, None) => None,
        (false, Some(_)) => {
            let what = "proxyProtocolFrom requires proxyProtocol: true";
            return Err(Error::Value(format!("listeners: {address}: {what}")));
        }
    };
    let tls = keys.tls.map(|tls| Tls {
        certificates: tls.certificates.into(),
        auto: tls.auto,
        allow_tls12: tls.min_version == Version::V1_2,
    });
    if tls.as_ref().is_some_and(|tls| tls.certificates.is_empty() && !tls.auto) {
        return Err(Error::Value(format!(
            "listeners: {address}: tls needs at least one entry in certificates, with cert and key, or auto: true"
        )));
    }
    if tls.is_some() && keys.redirect_to_https {
        return Err(Error::Value(format!(
            "listeners: {address}: redirectToHttps cannot be combined with tls; move it to the plain listener"
        )));
    }
    let tcp = tcp::resolve(address, (keys.tcp, keys.passthrough.map(Vec::from)), tls.is_some(), tcp_routes)
        .map_err(|why| Error::Value(format!("listeners: {address}: {why}")))?;
    if keys.redirect_to_https && tcp.iter().next().is_some() {
        return Err(Error::Value(format!(
            "listeners: {address}: redirectToHttps cannot be combined with tcp or passthrough, which read no HTTP"
        )));
    }
    let public = Listener {
        address,
        tls,
        redirect_to_https: keys.redirect_to_https,
        proxy_protocol: trust,
        tcp,
        internal: None,
    };
    let why = match (keys.internal, keys.allow) {
        (false, None) => return Ok(public),
        (false, Some(_)) => "allow requires internal: true; to restrict a route, give it a policy",
        (true, allow) if public == Listener::plain(address) => {
            return Listener::internal(address, allow.map(Vec::from));
        }
        (true, _) => "internal can be combined only with allow; move the other keys to another listener",
    };
    Err(Error::Value(format!("listeners: {address}: {why}")))
}
