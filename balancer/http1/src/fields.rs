//! Storage for the header fields of a message.
//!
//! Each worker reuses a few of these buffers, so parsing a head does not allocate.

use std::borrow::Cow;

/// The default limit on fields per head: twice what browsers and tracing systems send together.
pub const FIELDS_MAX: usize = 128;

/// A field name that the proxy interprets. Other fields are forwarded unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // Each variant is the header of the same name.
pub enum Name {
    Authorization,
    Connection,
    ContentLength,
    ContentType,
    Cookie,
    Date,
    Expect,
    Host,
    Http2Settings,
    KeepAlive,
    ProxyAuthenticate,
    ProxyAuthorization,
    ProxyConnection,
    SetCookie,
    Te,
    Trailer,
    TransferEncoding,
    Upgrade,
    XForwardedFor,
    XForwardedHost,
    XForwardedProto,
    XRequestId,
    Other,
}

impl Name {
    /// Looks up a field name, ignoring case.
    #[inline]
    pub fn of(text: &[u8]) -> Name {
        let is = |name: &str| text.eq_ignore_ascii_case(name.as_bytes());
        // Matching on the length first leaves few string comparisons, and usually none.
        match text.len() {
            2 if is("te") => Name::Te,
            4 if is("host") => Name::Host,
            4 if is("date") => Name::Date,
            6 if is("cookie") => Name::Cookie,
            6 if is("expect") => Name::Expect,
            7 if is("upgrade") => Name::Upgrade,
            7 if is("trailer") => Name::Trailer,
            10 if is("connection") => Name::Connection,
            10 if is("keep-alive") => Name::KeepAlive,
            10 if is("set-cookie") => Name::SetCookie,
            12 if is("content-type") => Name::ContentType,
            12 if is("x-request-id") => Name::XRequestId,
            13 if is("authorization") => Name::Authorization,
            14 if is("content-length") => Name::ContentLength,
            14 if is("http2-settings") => Name::Http2Settings,
            15 if is("x-forwarded-for") => Name::XForwardedFor,
            16 if is("x-forwarded-host") => Name::XForwardedHost,
            16 if is("proxy-connection") => Name::ProxyConnection,
            17 if is("transfer-encoding") => Name::TransferEncoding,
            17 if is("x-forwarded-proto") => Name::XForwardedProto,
            18 if is("proxy-authenticate") => Name::ProxyAuthenticate,
            19 if is("proxy-authorization") => Name::ProxyAuthorization,
            _ => Name::Other,
        }
    }

    /// Whether the field is always hop-by-hop (RFC 9110 §7.6.1), even if `Connection` does not list it.
    #[inline]
    pub fn is_hop_by_hop(self) -> bool {
        matches!(
            self,
            Name::Connection
                | Name::KeepAlive
                | Name::ProxyAuthenticate
                | Name::ProxyAuthorization
                | Name::ProxyConnection
                | Name::Te
                | Name::TransferEncoding
                | Name::Upgrade
                | Name::Http2Settings
        )
    }
}

/// A header field.
#[derive(Clone, Copy, Debug)]
pub struct Field<'a> {
    /// The recognised name, or [`Name::Other`].
    pub name: Name,
    /// The name as received.
    pub text: &'a [u8],
    /// The value, without surrounding whitespace.
    pub value: &'a [u8],
}

/// A range of the buffer. `u32` is enough because heads are far shorter than 4 GiB.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Span {
    at: u32,
    len: u32,
}

#[derive(Clone, Copy, Debug)]
struct Slot {
    name: Name,
    text: Span,
    value: Span,
}

/// The header fields of one message, stored in one buffer in the order received.
#[derive(Clone, Debug)]
pub struct Fields {
    bytes: Vec<u8>,
    slots: Vec<Slot>,
    limit: usize,
}

impl Default for Fields {
    fn default() -> Fields {
        Fields { bytes: Vec::new(), slots: Vec::new(), limit: FIELDS_MAX }
    }
}

impl Fields {
    /// Sets how many fields the heads that are parsed from now on may have. The default is [`FIELDS_MAX`].
    #[inline]
    pub fn set_limit(&mut self, limit: usize) {
        self.limit = limit;
    }

    pub(super) fn limit(&self) -> usize {
        self.limit
    }

    /// Removes all fields and keeps the allocation.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.slots.clear();
    }

    /// Appends a field.
    pub fn push(&mut self, text: &[u8], value: &[u8]) {
        let (name, text, value) = (Name::of(text), self.keep(text), self.keep(value));
        self.slots.push(Slot { name, text, value });
    }

    /// Removes the fields for which `keep` returns false.
    pub fn retain(&mut self, mut keep: impl FnMut(Field<'_>) -> bool) {
        let mut slots = std::mem::take(&mut self.slots);
        slots.retain(|s| keep(Field { name: s.name, text: self.at(s.text), value: self.at(s.value) }));
        self.slots = slots;
    }

    /// Returns the number of fields, and an upper bound on the bytes of their names and values.
    #[inline]
    pub fn size(&self) -> (usize, usize) {
        (self.slots.len(), self.bytes.len())
    }

    /// All fields, in order.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = Field<'_>> {
        self.slots.iter().map(|s| Field { name: s.name, text: self.at(s.text), value: self.at(s.value) })
    }

    /// The values of all fields `name`, in order.
    #[inline]
    pub fn all(&self, name: Name) -> impl Iterator<Item = &[u8]> {
        self.slots.iter().filter(move |s| s.name == name).map(|s| self.at(s.value))
    }

    /// Returns the value of the first field `name`.
    #[inline]
    pub fn first(&self, name: Name) -> Option<&[u8]> {
        self.all(name).next()
    }

    /// Returns the values of all fields named `text`, in order. Also works for fields without a [`Name`].
    #[inline]
    pub fn get_all<'a>(&'a self, text: &[u8]) -> impl Iterator<Item = &'a [u8]> {
        self.slots.iter().filter(|s| self.at(s.text).eq_ignore_ascii_case(text)).map(|s| self.at(s.value))
    }

    /// Stores bytes that are not a field, such as a reason phrase.
    pub(super) fn keep(&mut self, bytes: &[u8]) -> Span {
        let at = self.bytes.len() as u32;
        self.bytes.extend_from_slice(bytes);
        Span { at, len: bytes.len() as u32 }
    }

    /// Returns the bytes stored by [`Fields::keep`].
    #[inline]
    pub(super) fn at(&self, span: Span) -> &[u8] {
        &self.bytes[span.at as usize..][..span.len as usize]
    }
}

/// Replaces underscores in `name` with hyphens. CGI and WSGI applications cannot distinguish the two.
pub fn hyphenated(name: &[u8]) -> Cow<'_, [u8]> {
    match name.contains(&b'_') {
        true => name.iter().map(|&b| if b == b'_' { b'-' } else { b }).collect(),
        false => name.into(),
    }
}

/// Returns the non-empty items of a comma-separated list (RFC 9110 §5.6.1).
#[inline]
pub fn list_items(value: &[u8]) -> impl Iterator<Item = &[u8]> {
    value.split(|&b| b == b',').map(<[u8]>::trim_ascii).filter(|m| !m.is_empty())
}

/// Whether `byte` is valid in a method or field name (RFC 9110 §5.6.2).
#[inline]
pub(crate) fn is_token(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte)
}
