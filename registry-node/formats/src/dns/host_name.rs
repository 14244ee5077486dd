//! Host names in their encoded form.

use std::{fmt, iter};

/// The kind of an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Family {
    /// IPv4, in A records.
    V4,
    /// IPv6, in AAAA records.
    V6,
}

/// The host name of an instance or a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HostName(pub(super) Box<[u8]>);

impl HostName {
    /// Returns `None` if `text` is not a host name.
    pub(super) fn parse(text: &str) -> Option<HostName> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let name = encode_name(text.strip_suffix('.').unwrap_or(text));
        name.filter(|_| text.bytes().all(is_allowed)).map(|name| HostName(name.into()))
    }

    pub(super) fn labels(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &*self.0;
        iter::from_fn(move || {
            let (&length, after) = rest.split_first().filter(|(length, _)| **length > 0)?;
            let (label, after) = after.split_at(length.into());
            rest = after;
            Some(label)
        })
    }
}

impl fmt::Display for HostName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.labels().try_for_each(|label| write!(out, "{}.", label.escape_ascii()))
    }
}

/// Encodes a name that has no trailing dot. Returns `None` if a label is empty, or a label or the name is too long.
pub(super) fn encode_name(name: &str) -> Option<Vec<u8>> {
    let mut encoded = Vec::with_capacity(name.len() + 2);
    for label in name.split('.') {
        encoded.push(u8::try_from(label.len()).ok().filter(|length| (1..=63).contains(length))?);
        encoded.extend(label.as_bytes());
    }
    encoded.push(0);
    (encoded.len() <= 255).then_some(encoded)
}
