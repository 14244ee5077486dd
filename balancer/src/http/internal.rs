//! Keeps an internal listener from serving a balancer, whose requests may come from the public.
//!
//! While any service is internal, each forwarded request names the port that it was sent to. A program that copies its
//! request's headers to a call passes on its own port, so only a balancer names that of an internal listener.

use std::io::Write;

use balancer_http1::Request;

use crate::message::FieldSink;

const NAME: &[u8] = b"x-flux-port";

/// Names the endpoint's `port` in an upstream head.
pub fn announce(port: u16, head: &mut impl FieldSink) {
    head.add(NAME, digits(port, &mut [0; 5]));
}

/// Whether a balancer has forwarded `request` to the listener on `port`.
pub fn is_from_balancer(request: &Request, port: u16) -> bool {
    request.fields.get_all(NAME).any(|value| value == digits(port, &mut [0; 5]))
}

fn digits(port: u16, buffer: &mut [u8; 5]) -> &[u8] {
    let mut rest = &mut buffer[..];
    write!(rest, "{port}").expect("a port has at most five digits");
    let unused = rest.len();
    &buffer[..5 - unused]
}
