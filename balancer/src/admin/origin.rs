//! Rejects state-changing requests that another site's web page may have sent (CSRF).
//!
//! The admin server may have no token. An operator's browser can reach it, and any open page can make the browser
//! send a POST. Browsers identify that page: they send `Origin` with every POST and `Sec-Fetch-Site` with most. Other
//! clients send neither.
//!
//! With DNS rebinding, a foreign page has the same origin as this server. Rebinding needs a host name, so browser
//! requests are accepted only if they address the server by IP address or as `localhost`.

use std::net::IpAddr;

use axum::extract::FromRequestParts;
use http::header::{HOST, HeaderMap, ORIGIN};
use http::request::Parts;

use super::problem::Problem;

/// An extractor that rejects the request with 403 if [`check`] fails.
pub struct SameOrigin;

impl<S: Sync> FromRequestParts<S> for SameOrigin {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<SameOrigin, Problem> {
        check(&parts.headers).map(|()| SameOrigin).map_err(Problem::foreign)
    }
}

/// Fails with a message for the client if the request may come from another site's page.
pub fn check(headers: &HeaderMap) -> Result<(), String> {
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
    match text("sec-fetch-site") {
        None | Some("same-origin" | "none") => {}
        Some(site) => {
            return Err(format!(
                "cross-site browser request (Sec-Fetch-Site: {site}); use curl or this server's status page"
            ));
        }
    }
    let Some(origin) = text(ORIGIN.as_str()) else { return Ok(()) };
    let host = text(HOST.as_str()).unwrap_or_default();
    if origin != format!("http://{host}") {
        return Err(format!(
            "cross-origin browser request from {origin}; use curl or this server's status page"
        ));
    }
    match is_rebindable(host) {
        true => Err(format!(
            "browser request to host name {host:?} is open to DNS rebinding; use the server's IP address or curl"
        )),
        false => Ok(()),
    }
}

/// Whether the host of `authority` is a name that DNS could point at this server.
fn is_rebindable(authority: &str) -> bool {
    let Ok(authority) = authority.parse::<http::uri::Authority>() else { return true };
    let host = authority.host().trim_matches(['[', ']']);
    !host.eq_ignore_ascii_case("localhost") && host.parse::<IpAddr>().is_err()
}
