//! The reason codes for failed requests, shared by the access log, metrics and traces.

/// The reason that a request failed or was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The request is invalid or ambiguous HTTP.
    Malformed,
    /// The method is not supported.
    Method,
    /// No route matches the request.
    NoRoute,
    /// The path is ambiguous.
    Path,
    /// The route's rate limit was exceeded.
    RateLimit,
    /// No endpoint is available.
    NoEndpoint,
    /// Queue overflow: all endpoints are at their request limit, and the queue is full.
    Full,
    /// Queue timeout: no endpoint had a free slot in time.
    Waited,
    /// The connection failed before its first request.
    Handshake,
    /// The connection to the endpoint could not be established.
    Connect,
    /// The upstream connection closed before the request was sent, or the endpoint refused it unprocessed.
    Unsent,
    /// A reused upstream connection closed after the request was at least partly sent.
    Stale,
    /// The endpoint closed the connection before responding, or sent invalid HTTP.
    Broke,
    /// The endpoint did not respond in time.
    Timeout,
    /// The endpoint was found to be down while the request was waiting for its response.
    EndpointDown,
    /// The balancer ended a stream because its endpoint is draining.
    Drained,
    /// The client closed the connection (nginx's 499).
    ClientLeft,
    /// The request body was idle for too long.
    ClientSilent,
    /// The endpoint aborted its response.
    UpstreamBroke,
    /// The response body was idle for too long.
    UpstreamSilent,
    /// No data moved in either direction for too long.
    Idle,
}

impl Reason {
    /// Every reason.
    pub const ALL: [Reason; 21] = [
        Reason::Malformed,
        Reason::Method,
        Reason::NoRoute,
        Reason::Path,
        Reason::RateLimit,
        Reason::NoEndpoint,
        Reason::Full,
        Reason::Waited,
        Reason::Handshake,
        Reason::Connect,
        Reason::Unsent,
        Reason::Stale,
        Reason::Broke,
        Reason::Timeout,
        Reason::EndpointDown,
        Reason::Drained,
        Reason::ClientLeft,
        Reason::ClientSilent,
        Reason::UpstreamBroke,
        Reason::UpstreamSilent,
        Reason::Idle,
    ];

    /// Returns the reason code.
    pub fn name(self) -> &'static str {
        match self {
            Reason::Malformed => "malformed",
            Reason::Method => "method",
            Reason::NoRoute => "no_route",
            Reason::Path => "path",
            Reason::RateLimit => "rate_limit",
            Reason::NoEndpoint => "no_endpoint",
            Reason::Full => "full",
            Reason::Waited => "waited",
            Reason::Handshake => "handshake",
            Reason::Connect => "connect",
            Reason::Unsent => "unsent",
            Reason::Stale => "stale",
            Reason::Broke => "broke",
            Reason::Timeout => "timeout",
            Reason::EndpointDown => "endpoint_down",
            Reason::Drained => "drained",
            Reason::ClientLeft => "client_left",
            Reason::ClientSilent => "client_silent",
            Reason::UpstreamBroke => "upstream_broke",
            Reason::UpstreamSilent => "upstream_silent",
            Reason::Idle => "idle",
        }
    }
}

#[cfg(test)]
mod tests;
