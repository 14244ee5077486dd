//! Why a request did not end as it should: one word, the same in the access log, in metrics and in traces.

/// See the file's head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// It is not HTTP, or could be read in two ways.
    Malformed,
    /// Its method is not served here.
    Method,
    /// No route takes it.
    NoRoute,
    /// Its path could belong to several routes.
    Path,
    /// Its route took as many as it may.
    RateLimit,
    /// Nobody is registered to serve it.
    NoEndpoint,
    /// Every endpoint has as many as it may have, and so has the queue.
    Full,
    /// It waited for a slot for as long as it may.
    Waited,
    /// A connection that did not get as far as a request.
    Handshake,
    /// No connection to an endpoint could be made.
    Connect,
    /// A connection to an endpoint closed before anything was written, or the endpoint says that it did nothing.
    Unsent,
    /// One kept from an earlier request closed after something was written.
    Stale,
    /// An endpoint broke off before a response, or what it sent was not HTTP.
    Broke,
    /// An endpoint did not answer in time.
    Timeout,
    /// The client left.
    ClientLeft,
    /// The client's body stopped coming.
    ClientSilent,
    /// The endpoint broke off within its response.
    UpstreamBroke,
    /// The endpoint's body stopped coming.
    UpstreamSilent,
    /// Nothing moved for too long, by whose doing ever.
    Idle,
}

impl Reason {
    /// Every reason.
    pub const ALL: [Reason; 19] = [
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
        Reason::ClientLeft,
        Reason::ClientSilent,
        Reason::UpstreamBroke,
        Reason::UpstreamSilent,
        Reason::Idle,
    ];

    /// Its word.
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
            Reason::ClientLeft => "client_left",
            Reason::ClientSilent => "client_silent",
            Reason::UpstreamBroke => "upstream_broke",
            Reason::UpstreamSilent => "upstream_silent",
            Reason::Idle => "idle",
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::metrics::{REFUSAL_REASONS, RETRY_REASONS};

    #[test]
    fn reference_lists_every_reason() {
        const PAGE: &str = include_str!("../../../docs/balancer.md");
        let table = PAGE.split("\n| Reason |").nth(1).expect("the page has a table of reason codes");
        let rows = table.lines().skip(2).map_while(|line| line.strip_prefix("| `"));
        let documented: BTreeSet<&str> = rows.filter_map(|row| row.split('`').next()).collect();
        let all: BTreeSet<&str> = Reason::ALL.iter().map(|reason| reason.name()).collect();
        assert_eq!(documented, all);
        assert_eq!(all.len(), Reason::ALL.len());
        assert!(REFUSAL_REASONS.iter().chain(&RETRY_REASONS).all(|name| all.contains(name)));
    }
}
