//! Recognises the ports that are given by mistake in place of a node's client port.

use http::HeaderMap;

/// The remedy for every such mistake.
pub(super) const USE_CLIENT_PORT: &str = "use a node's --rest or --grpc address, such as port 8081";

/// Phrases in the responses of other servers to an unknown path or token, and the port that each indicates.
const SIGNS: [(&str, &str); 5] = [
    ("Consul", "a port for Consul clients"),
    ("ACL not found", "a port for Consul clients"),
    ("not a recognized HTTP API endpoint", "a port for Consul clients"),
    ("/eureka/", "a port for Eureka clients"),
    ("urn:balancer:problem", "a balancer's admin port"),
];

/// The longest body that is searched. A longer one is an application's page.
const BODY_BYTES_MAX: usize = 1_024;

/// Describes the server that sent a response that is not the registry's.
pub(super) fn describe(headers: &HeaderMap, body: &[u8]) -> Option<String> {
    let body = str::from_utf8(body).ok().filter(|body| body.len() <= BODY_BYTES_MAX).unwrap_or_default();
    let port = match SIGNS.iter().find(|(sign, _)| body.contains(sign)) {
        Some((_, port)) => *port,
        None if headers.contains_key("x-request-id") => "the traffic port of a balancer or another proxy",
        None => return None,
    };
    Some(format!("this looks like {port}; {USE_CLIENT_PORT}"))
}
