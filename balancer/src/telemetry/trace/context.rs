//! Parses and writes the headers of W3C Trace Context, levels 1 and 2 (<https://www.w3.org/TR/trace-context-2/>).

use std::fmt;
use std::io::Write;

/// Maximum length of a forwarded `tracestate`. Vendors must support at least this much (§3.3.1.5).
const STATE_BYTES_MAX: usize = 512;

/// When a `tracestate` is truncated, members longer than this are removed first (§3.3.1.5).
const LARGE_MEMBER_BYTES: usize = 128;

/// Maximum members of a `tracestate` (§3.3.1.2).
const STATE_MEMBERS_MAX: usize = 32;

/// A trace id. Never zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceId(pub u128);

/// A span id. Never zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpanId(pub u64);

impl fmt::Display for TraceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Display for SpanId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl TraceId {
    /// Returns a random id. Level 2 requires the low half to be random, for sampling.
    pub fn random() -> TraceId {
        TraceId(fastrand::u128(1..))
    }
}

impl SpanId {
    /// Returns a random id.
    pub fn random() -> SpanId {
        SpanId(fastrand::u64(1..))
    }
}

/// The contents of a `traceparent` header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceParent {
    /// The trace id.
    pub trace: TraceId,
    /// The id of the caller's span.
    pub span: SpanId,
    /// Whether the caller samples the trace.
    pub is_sampled: bool,
    /// Whether the trace's id is random (level 2).
    pub is_random: bool,
}

impl TraceParent {
    /// Parses `00-<32 digits>-<16 digits>-<2 digits>`. For later versions, any extra fields are ignored. Returns `None`
    /// for an invalid value, including one with upper-case digits (§3.2.2).
    pub fn parse(value: &[u8]) -> Option<TraceParent> {
        let (known, more) = value.split_at_checked(55)?;
        let at = |range: std::ops::Range<usize>| hex(&known[range]);
        let version = at(0..2)?;
        let has_dashes = [2, 35, 52].iter().all(|&i| known[i] == b'-');
        let ends = match version {
            0 => more.is_empty(),
            0xff => false,
            _ => more.is_empty() || more[0] == b'-',
        };
        let (trace, span, flags) = (at(3..35)?, at(36..52)? as u64, at(53..55)?);
        (has_dashes && ends && trace != 0 && span != 0).then_some(TraceParent {
            trace: TraceId(trace),
            span: SpanId(span),
            is_sampled: flags & 1 == 1,
            // The remaining bits are ignored, because later versions may define them.
            is_random: flags & 2 == 2,
        })
    }

    /// Appends the header value, which has 55 bytes, to `out`.
    pub fn write(&self, out: &mut impl Write) {
        let flags = u8::from(self.is_sampled) | u8::from(self.is_random) << 1;
        write!(out, "00-{}-{}-{flags:02x}", self.trace, self.span)
            .expect("the buffer has room for the value");
    }
}

/// Parses up to 32 lower-case hexadecimal digits.
fn hex(digits: &[u8]) -> Option<u128> {
    digits.iter().try_fold(0, |n, &digit| match digit {
        b'0'..=b'9' => Some(n << 4 | u128::from(digit - b'0')),
        b'a'..=b'f' => Some(n << 4 | u128::from(digit - b'a' + 10)),
        _ => None,
    })
}

/// Joins the `tracestate` headers of a request. Returns an empty value if there are none or one is invalid (§3.3); the
/// trace itself still continues. A long value loses whole members from its end, large ones first.
pub fn join_tracestate<'a>(values: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut members: Vec<&[u8]> = Vec::new();
    let mut keys: Vec<&[u8]> = Vec::new();
    for member in values.flat_map(|value| value.split(|&b| b == b',')).map(<[u8]>::trim_ascii) {
        if member.is_empty() {
            continue;
        }
        let key = member.split(|&b| b == b'=').next().unwrap_or_default();
        let value = &member[(key.len() + 1).min(member.len())..];
        let is_good = member.len() > key.len() && is_key(key) && is_value(value) && !keys.contains(&key);
        if !is_good || keys.len() == STATE_MEMBERS_MAX {
            return Vec::new();
        }
        keys.push(key);
        members.push(member);
    }
    let length =
        |members: &[&[u8]]| members.iter().map(|member| member.len() + 1).sum::<usize>().saturating_sub(1);
    while length(&members) > STATE_BYTES_MAX {
        let large = members.iter().rposition(|member| member.len() > LARGE_MEMBER_BYTES);
        members.remove(large.unwrap_or(members.len() - 1));
    }
    members.join(&b',')
}

/// Checks a key by the level 2 grammar (§3.3.1.3.1): a lower-case letter or digit, then up to 255 more characters.
fn is_key(key: &[u8]) -> bool {
    let is_inner = |b: &u8| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-' | b'*' | b'/' | b'@');
    key.first().is_some_and(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9'))
        && key.len() <= 256
        && key.iter().all(is_inner)
}

/// Checks a value (§3.3.1.3.2): up to 256 printable characters except `,` and `=`, not ending in a space.
fn is_value(value: &[u8]) -> bool {
    let is_inner = |b: &u8| matches!(b, b' '..=b'~') && *b != b',' && *b != b'=';
    !value.is_empty() && value.len() <= 256 && value.iter().all(is_inner) && !value.ends_with(b" ")
}

#[cfg(test)]
mod tests;
