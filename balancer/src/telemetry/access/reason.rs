//! The reason codes for failed requests, shared by the access log, metrics and traces.

/// The reason that a request failed or was rejected. The variants' doc comments become a table of the manual.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The request is invalid or [ambiguous](proxy.md#http1-validation). Status: 400, 417, 431, 505.
    Malformed,
    /// The method is CONNECT. Status: 405.
    Method,
    /// No route matches. Status: 404, or 503 before the first catalog.
    NoRoute,
    /// The listener [passes this host through](tcp.md#server-names), but the connection is for another. Status: 421.
    Misdirected,
    /// The path is [unsafe or ambiguous](routes.md#path-normalisation). Status: 400.
    Path,
    /// The route's rate limit was exceeded, or too many passwords are waiting to be checked. Status: 429.
    RateLimit,
    /// A [policy](policies.md) does not admit the client's address. Status: 403.
    Denied,
    /// The password is missing or wrong, or the authentication service refused. Status: 401, or the service's.
    Unauthenticated,
    /// The authentication service failed, or the users' file cannot be read. Status: 503.
    AuthFailed,
    /// The request body exceeds `maxBodyBytes`, or is too large for a route with `bufferRequests: true`. Status: 413, or as sent.
    TooLarge,
    /// The [buffered bodies](routes.md#request-buffering) have reached their total limit. Status: 503.
    BufferFull,
    /// The file of a buffered body cannot be read, or it cannot be written and the body does not fit in memory. Status: 503.
    BufferFailed,
    /// The service is [paused](pauses.md), and the request was held for too long or too many are held. Status: 503.
    Paused,
    /// The service is [stopped](pauses.md). Status: 503.
    Stopped,
    /// The route has no usable instance. Status: 503.
    NoEndpoint,
    /// All endpoints are at their request limit, and the queue is full or absent. Status: 503.
    Full,
    /// The queue timeout (503) or the route's total timeout (504) expired in the queue. Status: 503, 504.
    Waited,
    /// The TLS handshake or the PROXY header failed. Status: null.
    Handshake,
    /// The connection to the endpoint or its TLS handshake failed. Status: 502.
    Connect,
    /// The connection closed before anything was sent, or the endpoint reported that it did not process the request.
    /// Status: 502.
    Unsent,
    /// A pooled connection closed after the request was sent. Status: 502.
    Stale,
    /// The endpoint closed the connection without responding, or sent invalid HTTP. Status: 502.
    Broke,
    /// The endpoint did not respond in time. Status: 504.
    Timeout,
    /// Only a reason for a retry: the endpoint went down while the request was waiting.
    EndpointDown,
    /// Only a reason for a retry: the endpoint responded with a 5xx.
    ServerError,
    /// Only a reason for a retry: the endpoint was found to hang.
    Hung,
    /// A drain or a shutdown [ended the stream](requests.md#the-deadline). Status: 503, or as sent.
    Drained,
    /// The instance of the TCP connection has lost its tag, or `onRemoval: close` applies. Status: as sent.
    Removed,
    /// The client disconnected. Status: 499, or as sent.
    ClientLeft,
    /// The request body stalled, or was not buffered in time. Status: 408, or as sent.
    ClientSilent,
    /// The endpoint closed the connection during its response. Status: as sent.
    UpstreamBroke,
    /// The response body stalled. Status: as sent.
    UpstreamSilent,
    /// No data moved for too long. Status: as sent.
    Idle,
}

impl Reason {
    /// Every reason.
    pub const ALL: [Reason; 33] = [
        Reason::Malformed,
        Reason::Method,
        Reason::NoRoute,
        Reason::Misdirected,
        Reason::Path,
        Reason::RateLimit,
        Reason::Denied,
        Reason::Unauthenticated,
        Reason::AuthFailed,
        Reason::TooLarge,
        Reason::BufferFull,
        Reason::BufferFailed,
        Reason::Paused,
        Reason::Stopped,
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
        Reason::ServerError,
        Reason::Hung,
        Reason::Drained,
        Reason::Removed,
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
            Reason::Misdirected => "misdirected",
            Reason::Path => "path",
            Reason::RateLimit => "rate_limit",
            Reason::Denied => "denied",
            Reason::Unauthenticated => "unauthenticated",
            Reason::AuthFailed => "auth_failed",
            Reason::TooLarge => "too_large",
            Reason::BufferFull => "buffer_full",
            Reason::BufferFailed => "buffer_failed",
            Reason::Paused => "paused",
            Reason::Stopped => "stopped",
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
            Reason::ServerError => "server_error",
            Reason::Hung => "hung",
            Reason::Drained => "drained",
            Reason::Removed => "removed",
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
