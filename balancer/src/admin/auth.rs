//! Requires a bearer token (RFC 6750) if `adminTokenFile` is set. Otherwise the client's address decides.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::header::{AUTHORIZATION, HeaderMap, WWW_AUTHENTICATE};

use super::problem::Problem;
use super::state::Admin;

/// The detail of the problem for a request without a token.
pub const MISSING: &str =
    "this operation needs a token from the balancer's adminTokenFile; send Authorization: Bearer TOKEN";

/// Where a connection comes from. The server adds it to each request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peer {
    ThisMachine,
    PrivateNetwork,
    Internet,
}

impl Peer {
    /// Classifies a connection from `peer` to the address `local`.
    pub fn of(peer: IpAddr, local: Option<IpAddr>) -> Peer {
        if peer.to_canonical().is_loopback() || local == Some(peer) {
            Peer::ThisMachine
        } else if flux_input::network::is_private(peer) {
            Peer::PrivateNetwork
        } else {
            Peer::Internet
        }
    }

    /// Whether it may use `method` while there is no token.
    fn may_use(self, method: &http::Method) -> bool {
        self == Peer::ThisMachine || self == Peer::PrivateNetwork && method.is_safe()
    }
}

/// Middleware that responds with 401 unless the request has a valid token or needs none.
pub async fn require_token(State(admin): State<Arc<Admin>>, request: Request, next: Next) -> Response {
    let peer = request.extensions().get::<Peer>().copied().unwrap_or(Peer::Internet);
    let (challenge, detail) = match (&admin.tokens, bearer(request.headers())) {
        (None, _) if peer.may_use(request.method()) => return next.run(request).await,
        (None, _) => {
            ("Bearer", "this operation needs a token from your address; set adminTokenFile at the balancer")
        }
        (Some(tokens), Some(token)) if tokens.accepts(token).await => return next.run(request).await,
        (Some(_), Some(_)) => (
            r#"Bearer error="invalid_token""#,
            "the token is not valid; use one from the balancer's adminTokenFile",
        ),
        (Some(_), None) => ("Bearer", MISSING),
    };
    ([(WWW_AUTHENTICATE, challenge)], Problem::unauthenticated(detail.to_owned())).into_response()
}

/// Returns the token of a request.
pub(super) fn bearer(headers: &HeaderMap) -> Option<&[u8]> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.as_bytes().split_at_checked("Bearer ".len())?;
    scheme.eq_ignore_ascii_case(b"Bearer ").then(|| token.trim_ascii())
}

#[cfg(test)]
mod tests {
    use http::Method;

    use super::*;

    #[test]
    fn without_a_token_only_this_machine_may_stop_the_balancer_and_the_internet_sees_nothing() {
        for (peer, local, expected) in [
            ("::ffff:127.0.0.1", "::ffff:127.0.0.2", [true, true]),
            ("203.0.113.1", "203.0.113.1", [true, true]),
            ("10.0.0.2", "10.0.0.1", [true, false]),
            ("203.0.113.2", "10.0.0.1", [false, false]),
        ] {
            let from = Peer::of(peer.parse().unwrap(), local.parse().ok());
            assert_eq!([Method::GET, Method::POST].map(|method| from.may_use(&method)), expected, "{peer}");
        }
    }
}
