//! Finds the client behind trusted proxies, and replaces the forwarding headers that a client could have forged.
//!
//! The request is changed before it is routed, so matchers, rate limits, hashing and the endpoint all see the same
//! verified values. Each proxy appends its peer to a list, so only the right end of a list can be believed: the client
//! is the last address that is not a trusted proxy.

use std::net::{IpAddr, SocketAddr};

use balancer_http1::{Fields, Name, Request, list_items};

use crate::route::forwarding::{Forwarding, TrustedProxies};
use crate::telemetry::request_info::ClientInfo;

#[cfg(test)]
mod tests;

const FORWARDED: &str = "forwarded";
const REAL_IP: &str = "x-real-ip";

/// The headers, besides `X-Forwarded-*`, from which common frameworks take the client's address.
const ADDRESS_HEADERS: [&str; 5] = [FORWARDED, REAL_IP, "true-client-ip", "x-client-ip", "client-ip"];

/// The client of a request, as far as trusted proxies have reported it.
#[derive(Debug)]
pub struct RealClient {
    /// The client's IP address.
    pub address: String,
    /// The scheme that the client used.
    pub scheme: &'static str,
}

/// Describes the client of a request that arrived from the address `peer` with `scheme` and `protocol`.
pub fn client_info<'a>(
    real: Option<&'a RealClient>,
    peer: &'a str,
    scheme: &'static str,
    protocol: &'static str,
) -> ClientInfo<'a> {
    let (address, scheme) = real.map_or((peer, scheme), |real| (&real.address, real.scheme));
    ClientInfo { address, peer, protocol, scheme, is_forwarded: real.is_some() }
}

/// Verifies the forwarding headers of a request that arrived from the address `peer` with `scheme`. Returns `None`
/// if it had none, so that the peer is the client.
#[inline]
pub fn resolve(
    settings: &Forwarding,
    request: &mut Request,
    peer: &str,
    scheme: &'static str,
) -> Option<Box<RealClient>> {
    let trusted = &settings.trusted;
    if request.fields.iter().any(|field| describes_client(trusted, field.text)) {
        return Some(Box::new(verify(trusted, request, peer, scheme)));
    }
    name_client(&mut request.fields, peer, scheme);
    None
}

fn verify(trusted: &TrustedProxies, request: &mut Request, peer: &str, scheme: &'static str) -> RealClient {
    let is_trusted = peer.parse().is_ok_and(|peer| trusted.contains(peer));
    // A proxy passes on a client's `X_Real_IP`, which CGI applications cannot distinguish from `X-Real-IP`.
    request.fields.retain(|field| {
        let is_source = field.text.eq_ignore_ascii_case(trusted.header.as_bytes());
        match is_trusted {
            true => is_source || !(field.text.contains(&b'_') && is_forwarding_header(field.text)),
            false => !describes_client(trusted, field.text),
        }
    });
    let report = Report::read(trusted, request);
    let address = report.addresses.first().map_or(peer, String::as_str).to_owned();
    let client = RealClient { address, scheme: report.scheme.unwrap_or(scheme) };
    replace_headers(&mut request.fields, &report, &client);
    client
}

/// What trusted proxies have reported about a request.
struct Report {
    /// The client, followed by the trusted proxies before the peer.
    addresses: Vec<String>,
    scheme: Option<&'static str>,
    /// The host that the client requested, if the request has a `Forwarded` header.
    forwarded_host: Option<Vec<u8>>,
}

impl Report {
    fn read(trusted: &TrustedProxies, request: &Request) -> Report {
        let fields = &request.fields;
        let uses_forwarded = trusted.header == FORWARDED;
        // Quotes are ignored, so that a client's unclosed quote cannot hide the entry that a proxy appends.
        let entries: Vec<&[u8]> = fields.get_all(trusted.header.as_bytes()).flat_map(list_items).collect();
        let (mut addresses, mut client_entry) = (Vec::new(), None);
        for &entry in entries.iter().rev() {
            client_entry = Some(entry);
            let node = if uses_forwarded { parameter(entry, "for") } else { Some(entry) };
            let Some(address) = node.and_then(parse_address) else { break };
            addresses.push(address.to_string());
            if !trusted.contains(address) {
                break;
            }
        }
        addresses.reverse();
        // Reads a parameter of `Forwarded`, or else the entry of the list `name` that belongs to the client's hop.
        let value = |key: &str, name: Name| {
            if uses_forwarded {
                return parameter(client_entry?, key);
            }
            let list: Vec<&[u8]> = fields.all(name).flat_map(list_items).collect();
            list.get(list.len().saturating_sub(addresses.len().max(1))).copied()
        };
        let scheme = value("proto", Name::XForwardedProto).and_then(parse_scheme);
        let forwarded_host = fields
            .get_all(FORWARDED.as_bytes())
            .next()
            .map(|_| value("host", Name::XForwardedHost).or(request.host()).unwrap_or_default().to_vec());
        Report { addresses, scheme, forwarded_host }
    }
}

/// Replaces the headers that name the client. The peer is appended to `X-Forwarded-For` when the request is sent.
fn replace_headers(fields: &mut Fields, report: &Report, client: &RealClient) {
    fields.retain(|field| match field.name {
        Name::XForwardedFor | Name::XForwardedProto => false,
        Name::XForwardedHost => report.forwarded_host.is_none(),
        _ => ![FORWARDED, REAL_IP].iter().any(|name| field.text.eq_ignore_ascii_case(name.as_bytes())),
    });
    let RealClient { address, scheme } = client;
    if !report.addresses.is_empty() {
        fields.push(b"x-forwarded-for", report.addresses.join(", ").as_bytes());
    }
    name_client(fields, address, scheme);
    let Some(host) = &report.forwarded_host else { return };
    let node = if address.contains(':') { format!("\"[{address}]\"") } else { address.clone() };
    let mut forwarded = format!("for={node};proto={scheme}").into_bytes();
    if !host.is_empty() && host.iter().all(|b| b.is_ascii_alphanumeric() || b"-._:[]".contains(b)) {
        forwarded.extend_from_slice(&[&b";host=\""[..], host, b"\""].concat());
        fields.push(b"x-forwarded-host", host);
    }
    fields.push(FORWARDED.as_bytes(), &forwarded);
}

fn name_client(fields: &mut Fields, address: &str, scheme: &str) {
    fields.push(b"x-forwarded-proto", scheme.as_bytes());
    fields.push(REAL_IP.as_bytes(), address.as_bytes());
}

/// Returns the port that the client has asked for with `scheme`. That of the listener would be wrong behind NAT or a proxy.
pub fn public_port<'a>(request: &'a Request, scheme: &str) -> &'a [u8] {
    let host = request.fields.all(Name::XForwardedHost).flat_map(list_items).next().or(request.host());
    let port = host.and_then(|host| Some(&host[host.iter().rposition(|&b| b == b':')? + 1..]));
    let port = port.filter(|port| !port.is_empty() && port.iter().all(u8::is_ascii_digit));
    port.unwrap_or(if scheme == "https" { b"443" } else { b"80" })
}

/// Whether `name` is a forwarding header or the `clientIpHeader`.
fn describes_client(trusted: &TrustedProxies, name: &[u8]) -> bool {
    is_forwarding_header(name) || is_spelling_of(name, &trusted.header)
}

/// Whether `name`, with hyphens or underscores, is a header in which a proxy describes the client's request.
pub fn is_forwarding_header(name: &[u8]) -> bool {
    const PREFIX: &str = "x-forwarded-";
    name.get(..PREFIX.len()).is_some_and(|start| is_spelling_of(start, PREFIX))
        || ADDRESS_HEADERS.iter().any(|header| is_spelling_of(name, header))
}

/// Whether `text` is `name` in any case, with hyphens or underscores.
pub fn is_spelling_of(text: &[u8], name: &str) -> bool {
    let plain = |b: &u8| if *b == b'_' { b'-' } else { b.to_ascii_lowercase() };
    text.len() == name.len() && text.iter().map(plain).eq(name.as_bytes().iter().map(plain))
}

/// Returns the parameter `key` of one element of `Forwarded` (RFC 7239 §4), without quotes.
fn parameter<'a>(element: &'a [u8], key: &str) -> Option<&'a [u8]> {
    element.split(|&b| b == b';').find_map(|pair| {
        let (name, value) = pair.trim_ascii().split_at_checked(key.len())?;
        let value = value.strip_prefix(b"=").filter(|_| name.eq_ignore_ascii_case(key.as_bytes()))?;
        Some(value.strip_prefix(b"\"").and_then(|inner| inner.strip_suffix(b"\"")).unwrap_or(value))
    })
}

/// Parses an address, which some proxies write with a port or in brackets.
fn parse_address(text: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(text).ok()?;
    let bare = text.strip_prefix('[').and_then(|inner| inner.strip_suffix(']')).unwrap_or(text);
    let address = bare.parse().or_else(|_| text.parse().map(|with_port: SocketAddr| with_port.ip()));
    address.ok().map(|address: IpAddr| address.to_canonical())
}

fn parse_scheme(text: &[u8]) -> Option<&'static str> {
    let schemes = [("https", "https"), ("wss", "https"), ("http", "http"), ("ws", "http")];
    schemes.into_iter().find(|(name, _)| text.eq_ignore_ascii_case(name.as_bytes())).map(|(_, scheme)| scheme)
}
