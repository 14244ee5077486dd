//! Decides where a check may connect and what it may send. Does no I/O.
//!
//! A check must name the instance's own host: the host that it registered, or the address that it registered from. The
//! client chooses the first freely, so that rule alone protects nothing. Three more rules apply to every address, also
//! to those that a name resolves to at the time of a probe:
//!
//! - Link-local, metadata, multicast and unspecified addresses are refused, as are the node's own ports.
//! - A loopback address is the leader's, not the client's. It is refused unless both are known to be on one machine.
//! - A method that can change state is sent only to the address that the client registered from.

#[cfg(test)]
pub mod tests;

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use flux_probe::{Action, Http, Port, Probe, TIMEOUT_MAX, basic_authorization};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri, header, uri::Authority};
use registry_catalog::{CheckKind, Spec};

use super::tls::Verification;

/// The timeout of a check that sets none, as in Consul.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// The metadata services of Alibaba Cloud, Azure, Oracle Cloud, AWS and Google Cloud that are not link-local.
const METADATA: [IpAddr; 6] = [
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    IpAddr::V4(Ipv4Addr::new(192, 0, 0, 192)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
];

/// Headers that would change the framing or the protocol of a probe.
const RESERVED_HEADERS: [&str; 5] =
    ["connection", "content-length", "expect", "transfer-encoding", "upgrade"];

/// What the rules need to know about this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// Whether the peer address is a loopback address, so that every possible leader is on this machine.
    pub single_host: bool,
    /// All listen addresses of this node.
    pub listeners: Vec<SocketAddr>,
}

/// A check that has passed the rules, as far as they can be applied without resolving its host.
#[derive(Debug)]
pub struct Target {
    pub host: Host,
    pub probe: Probe,
    pub verification: Verification,
    /// The address that the instance was registered from.
    registrant: Option<IpAddr>,
}

/// A canonical IP address, or a name in lower case without a trailing dot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Host {
    Ip(IpAddr),
    Name(String),
}

/// The reason that a check is not run. Each text follows the name of the check.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("{0}")]
    Malformed(&'static str),
    #[error("has the header {0:?}, which is invalid or reserved; remove it")]
    Header(String),
    #[error("names the host {named:?}, but may reach only the instance's own host {own:?}")]
    OtherHost { named: String, own: String },
    #[error("may not reach {0}, which is a link-local, metadata, multicast or unspecified address")]
    Special(IpAddr),
    #[error(
        "may not reach {0}, which is the registry's own loopback address; register an address that the registry can \
         reach, or use a TTL check"
    )]
    Loopback(IpAddr),
    #[error("may not reach {0}, which is a port of the registry")]
    OwnPort(SocketAddr),
    #[error("may send {0} only to the address that the instance registers from; use GET, HEAD or OPTIONS")]
    Method(Method),
}

impl Host {
    fn parse(text: &str) -> Host {
        match text.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(ip) => Host::Ip(ip.to_canonical()),
            Err(_) => Host::Name(text.trim_end_matches('.').to_ascii_lowercase()),
        }
    }
}

impl Policy {
    /// Reads a check of `spec`. Apply [`Policy::permit`] to each address of the result before connecting to it.
    pub fn target(&self, spec: &Spec, kind: &CheckKind) -> Result<Target, Refusal> {
        let address = |text: &str| {
            let authority = text.parse::<Authority>().ok().filter(|it| it.port_u16().is_some());
            authority.ok_or(Refusal::Malformed("needs an address of the form HOST:PORT"))
        };
        let (authority, action, is_tls, timeout_ms) = match kind {
            CheckKind::Http { url, method, headers, disable_redirects, timeout_ms, .. } => {
                let (authority, http, is_tls) = request(url, method, headers)?;
                (
                    authority,
                    Action::Http(Http { follows_redirects: !disable_redirects, ..http }),
                    is_tls,
                    *timeout_ms,
                )
            }
            CheckKind::Tcp { address: text, timeout_ms, .. } => {
                (address(text)?, Action::Connect, false, *timeout_ms)
            }
            CheckKind::Grpc { address: text, service, tls, timeout_ms, .. } => {
                (address(text)?, Action::Grpc { service: service.to_string() }, *tls, *timeout_ms)
            }
            CheckKind::Reported | CheckKind::Ttl { .. } => {
                return Err(Refusal::Malformed("is not an HTTP, TCP or gRPC check"));
            }
        };
        if authority.as_str().contains('@') {
            return Err(Refusal::Malformed(
                "has credentials before its host; only an HTTP check can have them",
            ));
        }
        let port = match authority.port_u16() {
            None if authority.as_str() == authority.host() => {
                if is_tls {
                    443
                } else {
                    80
                }
            }
            Some(port @ 1..) => port,
            _ => return Err(Refusal::Malformed("needs a port from 1 to 65535")),
        };
        let registrant = spec.foreign.as_ref().and_then(|foreign| foreign.node.parse::<IpAddr>().ok());
        let registrant = registrant.map(|ip| ip.to_canonical());
        let host = Host::parse(authority.host());
        if authority.host().is_empty()
            || (host != Host::parse(&spec.host) && Some(&host) != registrant.map(Host::Ip).as_ref())
        {
            return Err(Refusal::OtherHost {
                named: authority.host().to_owned(),
                own: spec.host.to_string(),
            });
        }
        let probe = Probe {
            port: Port { number: port, is_tls, is_http2: matches!(action, Action::Grpc { .. }) },
            main_port: None,
            authority: authority.to_string(),
            action,
            timeout: match timeout_ms {
                0 => TIMEOUT_DEFAULT,
                ms => Duration::from_millis(ms.into()).min(TIMEOUT_MAX),
            },
            agent: "flux health check",
        };
        let target = Target { verification: verification(kind, &host), host, probe, registrant };
        match &target.host {
            Host::Ip(ip) => self.permit(&target, *ip)?,
            Host::Name(name) if name.rsplit('.').next() == Some("localhost") => {
                self.permit(&target, Ipv4Addr::LOCALHOST.into())?
            }
            Host::Name(_) => {}
        }
        Ok(target)
    }

    /// Fails if `target` may not connect to `ip`.
    pub fn permit(&self, target: &Target, ip: IpAddr) -> Result<(), Refusal> {
        let ip = ip.to_canonical();
        if is_special(ip) {
            return Err(Refusal::Special(ip));
        }
        let is_local_client = target.registrant.is_some_and(|registrant| registrant.is_loopback());
        if ip.is_loopback() && !(self.single_host && is_local_client) {
            return Err(Refusal::Loopback(ip));
        }
        self.permit_port(SocketAddr::new(ip, target.probe.port.number), ip.is_loopback())?;
        match &target.probe.action {
            Action::Http(Http { method, .. }) if !method.is_safe() && target.registrant != Some(ip) => {
                Err(Refusal::Method(method.clone()))
            }
            _ => Ok(()),
        }
    }

    /// Fails if this node listens on `address`. `is_local` is whether the address belongs to this machine, which only a
    /// connection shows for an address that is not loopback.
    pub fn permit_port(&self, address: SocketAddr, is_local: bool) -> Result<(), Refusal> {
        let accepts = |listener: &SocketAddr| {
            let ip = listener.ip().to_canonical();
            listener.port() == address.port() && (ip == address.ip() || (is_local && ip.is_unspecified()))
        };
        if self.listeners.iter().any(accepts) { Err(Refusal::OwnPort(address)) } else { Ok(()) }
    }
}

/// Returns whether `ip` can never be the address of an instance.
fn is_special(ip: IpAddr) -> bool {
    METADATA.contains(&ip)
        || ip.is_multicast()
        || match ip {
            // Linux connects 0.0.0.0 to the local host.
            IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast() || ip.octets()[0] == 0,
            IpAddr::V6(ip) => {
                ip.is_unicast_link_local()
                    || embedded(ip).is_some_and(|inner| inner.is_loopback() || is_special(inner.into()))
            }
        }
}

/// Returns the IPv4 address that a gateway would translate `ip` to: IPv4-compatible, NAT64 or 6to4.
fn embedded(ip: Ipv6Addr) -> Option<Ipv4Addr> {
    let join = |high: u16, low: u16| Ipv4Addr::from_bits(u32::from(high) << 16 | u32::from(low));
    match ip.segments() {
        _ if ip.is_loopback() => None,
        [0, 0, 0, 0, 0, 0, high, low] | [0x64, 0xff9b, _, _, _, _, high, low] | [0x2002, high, low, ..] => {
            Some(join(high, low))
        }
        _ => None,
    }
}

fn verification(kind: &CheckKind, host: &Host) -> Verification {
    let (name, is_skipped) = match kind {
        CheckKind::Http { tls_server_name, tls_skip_verify, .. }
        | CheckKind::Grpc { tls_server_name, tls_skip_verify, .. } => {
            (tls_server_name.as_str(), *tls_skip_verify)
        }
        _ => ("", false),
    };
    let name = match (name, host) {
        ("", Host::Ip(ip)) => ip.to_string(),
        ("", Host::Name(name)) => name.clone(),
        (name, _) => name.to_owned(),
    };
    Verification { name, is_skipped }
}

/// Builds the request of an HTTP check. Also returns the URL's authority and whether its scheme is https.
fn request(
    url: &str,
    method: &str,
    headers: &[(String, String)],
) -> Result<(Authority, Http, bool), Refusal> {
    const BAD_URL: Refusal =
        Refusal::Malformed("needs a URL of the form http://HOST:PORT/PATH or https://HOST:PORT/PATH");
    // A password may have characters that the parser refuses.
    let (scheme, rest) = url.split_once("://").ok_or(BAD_URL)?;
    let at = rest.split(['/', '?', '#']).next().and_then(|authority| authority.rfind('@'));
    let (credentials, rest) = at.map_or(("", rest), |at| (&rest[..at], &rest[at + 1..]));
    let url: Uri = format!("{scheme}://{rest}").parse().map_err(|_| BAD_URL)?;
    let (Some(scheme @ ("http" | "https")), Some(authority)) = (url.scheme_str(), url.authority()) else {
        return Err(BAD_URL);
    };
    let method = if method.is_empty() { "GET".to_owned() } else { method.to_ascii_uppercase() };
    if !["GET", "HEAD", "OPTIONS", "POST", "PUT", "PATCH", "DELETE"].contains(&method.as_str()) {
        return Err(Refusal::Malformed("needs the method GET, HEAD, OPTIONS, POST, PUT, PATCH or DELETE"));
    }
    let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
    let mut all = HeaderMap::new();
    for (name, value) in headers {
        let parsed =
            HeaderName::try_from(name).ok().filter(|name| !RESERVED_HEADERS.contains(&name.as_str()));
        let parsed = parsed.zip(HeaderValue::try_from(value).ok());
        let (name, value) = parsed.ok_or_else(|| Refusal::Header(name.chars().take(64).collect()))?;
        all.append(name, value);
    }
    all.entry(header::ACCEPT).or_insert(HeaderValue::from_static("*/*"));
    if !credentials.is_empty() {
        all.entry(header::AUTHORIZATION).or_insert(basic_authorization(credentials));
    }
    let get = Http::get(&format!("{}{query}", url.path()), (200..=299).into());
    let method = method.parse().expect("the method is one of the list");
    Ok((authority.clone(), Http { method, headers: all, ..get }, scheme == "https"))
}
