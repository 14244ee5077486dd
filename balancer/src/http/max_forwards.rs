//! `Max-Forwards`, which limits how many proxies forward an OPTIONS or TRACE request (RFC 9110 §7.6.2).

use balancer_http1::{Request, write_field};
use http::Method;

use crate::message::FieldSink;

const NAME: &str = "max-forwards";

/// The headers that a response to TRACE repeats. Any other could hold a secret of the client or of an earlier proxy.
const REFLECTED: [&str; 7] =
    ["accept", "accept-encoding", "accept-language", "host", NAME, "user-agent", "via"];

/// Returns how often `request` may still be forwarded. `None` means that it has no valid limit.
#[inline]
pub fn remaining(request: &Request) -> Option<u64> {
    if !matches!(request.method, Method::OPTIONS | Method::TRACE) {
        return None;
    }
    let is_number = |value: &&[u8]| !value.is_empty() && value.iter().all(u8::is_ascii_digit);
    let add_digit = |sum: u64, digit: &u8| sum.saturating_mul(10).saturating_add(u64::from(digit - b'0'));
    let values = request.fields.get_all(NAME.as_bytes()).filter(is_number);
    values.map(|digits| digits.iter().fold(0, add_digit)).min()
}

/// Decrements the limit in `head`, the upstream head of `request`.
#[inline]
pub fn decrement(request: &Request, head: &mut impl FieldSink) {
    if let Some(limit) = remaining(request)
        && head.values(NAME).next().is_some()
    {
        head.set(NAME, limit.saturating_sub(1).to_string().as_bytes());
    }
}

/// Returns the `message/http` body with which the final recipient responds to a TRACE `request` (RFC 9110 §9.3.8).
pub fn reflection(request: &Request, protocol: &str) -> Vec<u8> {
    let mut body = format!("TRACE {} {protocol}\r\n", request.target()).into_bytes();
    for field in request.fields.iter() {
        if REFLECTED.iter().any(|name| field.text.eq_ignore_ascii_case(name.as_bytes())) {
            write_field(&mut body, field.text, field.value);
        }
    }
    body.extend_from_slice(b"\r\n");
    body
}
