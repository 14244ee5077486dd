//! The protocols that the balancer can use towards an endpoint.

/// The protocol used for requests to an endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Protocol {
    /// HTTP/1.1.
    #[default]
    Http1,
    /// HTTP/2: with prior knowledge (RFC 9113 §3.3), or by ALPN for an `https` URL.
    H2c,
    /// Like `H2c`, but the default probe is the gRPC health check.
    Grpc,
}

impl Protocol {
    /// Parses the name used in configuration and metadata, ignoring case.
    pub fn from_name(name: &str) -> Option<Protocol> {
        match name.to_ascii_lowercase().as_str() {
            "http1" => Some(Protocol::Http1),
            "h2c" => Some(Protocol::H2c),
            "grpc" => Some(Protocol::Grpc),
            _ => None,
        }
    }

    /// Returns the name used in configuration and metadata.
    pub fn name(self) -> &'static str {
        match self {
            Protocol::Http1 => "http1",
            Protocol::H2c => "h2c",
            Protocol::Grpc => "grpc",
        }
    }

    /// Whether the protocol runs on HTTP/2.
    pub fn is_http2(self) -> bool {
        matches!(self, Protocol::H2c | Protocol::Grpc)
    }
}
