//! The replies that lead to HTTPS, and that precede every route: answers to ACME challenges, and `redirectToHttps`.

use balancer_http1::Request;
use http::{Method, StatusCode};

use super::local_reply::LocalReply;
use crate::net::tls::automatic::{Automatic, CHALLENGE_PATH, Ports};

/// Returns the reply to a challenge, or else a redirect if the request `must_redirect`.
#[inline]
pub fn filter(automatic: &Automatic, request: &Request, must_redirect: bool) -> Option<LocalReply> {
    match token(request) {
        // An unknown token goes to the routes, because a backend may have an ACME client of its own.
        Some(token) => automatic.answer(token).map(|answer| LocalReply::plain(StatusCode::OK, answer)),
        None if must_redirect && request.target().starts_with('/') => {
            Some(redirect(request, &automatic.ports.load()))
        }
        None => None,
    }
}

#[inline]
fn token(request: &Request) -> Option<&str> {
    let token = request.path().strip_prefix(CHALLENGE_PATH)?;
    let is_token =
        !token.is_empty() && token.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b));
    (is_token && matches!(request.method, Method::GET | Method::HEAD)).then_some(token)
}

#[cold]
fn redirect(request: &Request, ports: &Ports) -> LocalReply {
    let host = request.host().and_then(|host| std::str::from_utf8(host).ok()).filter(|host| !host.is_empty());
    let Some(host) = host else {
        return LocalReply::plain(StatusCode::BAD_REQUEST, "Bad request: use HTTPS, or send a Host header");
    };
    let location = format!("https://{}{}", https_authority(host, ports), request.target());
    let headers = format!("location: {location}\r\n").into_bytes();
    LocalReply { headers, ..LocalReply::plain(StatusCode::PERMANENT_REDIRECT, format!("See {location}")) }
}

/// Replaces the port of `host` with the one on which the client reaches a TLS listener.
fn https_authority(host: &str, ports: &Ports) -> String {
    let (name, port) = host.rsplit_once(':').filter(|_| !host.ends_with(']')).unwrap_or((host, "80"));
    // If the client used port 80 and no listener has it, the standard ports are mapped to the listeners.
    let is_mapped = port == "80" && !ports.http.contains(&80);
    match ports.https.first() {
        Some(port) if !is_mapped && !ports.https.contains(&443) => format!("{name}:{port}"),
        _ => name.to_owned(),
    }
}

#[test]
fn redirect_names_the_port_that_the_client_can_reach() {
    for (host, http, https, expected) in [
        ("a.example", 80, &[443][..], "a.example"),
        ("a.example:80", 80, &[8443, 443], "a.example"),
        ("a.example", 80, &[8443], "a.example:8443"),
        ("a.example", 8080, &[8443], "a.example"),
        ("a.example:8080", 8080, &[8443], "a.example:8443"),
        ("[::1]:8080", 8080, &[8443], "[::1]:8443"),
        ("[::1]", 80, &[443], "[::1]"),
    ] {
        let ports = Ports { http: vec![http], https: https.to_vec() };
        assert_eq!(https_authority(host, &ports), expected, "{host} with {ports:?}");
    }
}
