//! The headers of internal calls.
//!
//! An internal listener must not serve a balancer, whose requests may come from the public. So while any service is internal, each forwarded request names the port that it was sent to. A program that copies its
//! request's headers to a call passes on its own port, so only a balancer names that of an internal listener.

use std::io::Write;

use balancer_http1::{Name, Request};
use flux_records::calls::PORT_HEADER;

use crate::message::FieldSink;
use crate::route::Routes;

const NAME: &[u8] = b"x-flux-port";

/// Names the endpoint's `port` in an upstream head.
pub fn announce(port: u16, head: &mut impl FieldSink) {
    head.add(NAME, digits(port, &mut [0; 5]));
}

/// Whether a balancer has forwarded `request` to the listener on `port`.
pub fn is_from_balancer(request: &Request, port: u16) -> bool {
    request.fields.get_all(NAME).any(|value| value == digits(port, &mut [0; 5]))
}

/// Makes `head`, the upstream head of a call from `peer`, name the client that the caller has named. If it has named
/// none, the call gets `X-Real-IP` as a public request does.
pub fn keep_forwarding_headers(request: &Request, peer: &str, head: &mut impl FieldSink) {
    let named: Vec<&[u8]> = request.fields.all(Name::XForwardedFor).collect();
    if !named.is_empty() {
        head.set("x-forwarded-for", &named.join(&b", "[..]));
    } else if request.fields.get_all(b"x-real-ip").next().is_none() {
        head.add(b"x-real-ip", peer.as_bytes());
    }
}

/// Names the TCP port of a route's service in a reply of the balancer itself. A supervisor asks for it, because its token
/// cannot read the settings of other services.
pub fn name_tcp_port(routes: &Routes, route: usize, head: &mut impl FieldSink) {
    if let Some(port @ 1..) = routes.call_settings(route).map(|calls| calls.tcp_port) {
        head.add(PORT_HEADER.as_bytes(), digits(port, &mut [0; 5]));
    }
}

fn digits(port: u16, buffer: &mut [u8; 5]) -> &[u8] {
    let mut rest = &mut buffer[..];
    write!(rest, "{port}").expect("a port has at most five digits");
    let unused = rest.len();
    &buffer[..5 - unused]
}
