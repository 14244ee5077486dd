//! The request of an HTTP check.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderValue, Method};
use percent_encoding::percent_decode_str;

use crate::Statuses;

/// Returns what is wrong with a response, from the start of its body.
pub type FindFlaw = fn(&[u8]) -> Option<&'static str>;

/// An HTTP request without a body, and the responses that pass.
#[derive(Clone, Debug)]
pub struct Http {
    /// The method.
    pub method: Method,
    /// The path and the query.
    pub path: String,
    /// Further headers. They replace the probe's own `Host` and `User-Agent`.
    pub headers: HeaderMap,
    /// The status codes that pass.
    pub passing: Statuses,
    /// Whether redirects to the same host and port are followed. Other redirects never are.
    pub follows_redirects: bool,
    /// Judges a response whose status passes.
    pub find_flaw: Option<FindFlaw>,
}

impl Http {
    /// Returns a GET that follows no redirect.
    pub fn get(path: &str, passing: Statuses) -> Http {
        let headers = HeaderMap::new();
        Http {
            method: Method::GET,
            path: path.to_owned(),
            headers,
            passing,
            follows_redirects: false,
            find_flaw: None,
        }
    }
}

/// Returns the `Authorization` header for the percent-encoded `USER:PASSWORD` or `USER` of a URL.
pub fn basic_authorization(credentials: &str) -> HeaderValue {
    let mut pair: Vec<u8> = percent_decode_str(credentials).collect();
    if !credentials.contains(':') {
        pair.push(b':');
    }
    let mut value = HeaderValue::try_from(format!("Basic {}", STANDARD.encode(pair)))
        .expect("base64 is valid in a header");
    value.set_sensitive(true);
    value
}
