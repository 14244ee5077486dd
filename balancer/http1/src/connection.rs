//! Header values that describe the state of a connection: authentication schemes and `Keep-Alive`.

use std::time::Duration;

use crate::fields::list_items;

/// The schemes that authenticate a connection instead of a request (RFC 4559 §6).
const CONNECTION_SCHEMES: [&str; 4] = ["NTLM", "Negotiate", "Nego2", "Kerberos"];

/// Whether credentials or a challenge start with a scheme that authenticates the connection. Anything may follow the
/// name, because servers differ in the separators that they accept.
#[inline]
pub fn has_connection_scheme(value: &[u8]) -> bool {
    CONNECTION_SCHEMES.iter().any(|scheme| {
        value.get(..scheme.len()).is_some_and(|start| start.eq_ignore_ascii_case(scheme.as_bytes()))
    })
}

/// Returns the `timeout` parameter of a `Keep-Alive` value such as `timeout=5, max=100`. Fractions are dropped.
pub fn keep_alive_timeout(value: &[u8]) -> Option<Duration> {
    list_items(value).flat_map(|item| item.split(|&b| b == b';')).find_map(|parameter| {
        let (name, seconds) = parameter.split_at(memchr::memchr(b'=', parameter)?);
        if !name.trim_ascii().eq_ignore_ascii_case(b"timeout") {
            return None;
        }
        let seconds = seconds[1..].trim_ascii();
        let seconds = seconds.strip_prefix(b"\"").unwrap_or(seconds);
        let digits = seconds.iter().take_while(|b| b.is_ascii_digit());
        let number = digits.fold(None, |sum: Option<u64>, digit| {
            Some(sum.unwrap_or(0).saturating_mul(10).saturating_add(u64::from(digit - b'0')))
        });
        number.map(Duration::from_secs)
    })
}
