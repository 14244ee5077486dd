//! Parsing and validation of request and response heads, including their body framing.

use std::mem::MaybeUninit;
use std::net::Ipv6Addr;
use std::ops::Range;
use std::time::Duration;

use http::{Method, StatusCode};

use crate::body::Framing;
use crate::connection::{has_connection_scheme, keep_alive_timeout};
use crate::fields::{FIELDS_MAX, Fields, Name, Span, hyphenated, is_token, list_items};
use crate::malformed::Malformed;
use crate::target;

/// Maximum options in `Connection`, counting empty ones. Real clients send few, and each is compared with every field.
pub const OPTIONS_MAX: usize = 32;

/// Maximum digits in a Content-Length. Any such number fits in 64 bits.
const LENGTH_DIGITS_MAX: usize = 18;

/// The valid status codes (RFC 9110 §15).
const STATUS_CODES: Range<u16> = 100..600;

/// Space for the fields that httparse finds.
type FieldBuffer<'a> = [MaybeUninit<httparse::Header<'a>>];

/// A request head. [`Request::parse`] overwrites it, so it can be reused.
#[derive(Clone, Debug)]
pub struct Request {
    /// The method.
    pub method: Method,
    /// True for HTTP/1.1, false for HTTP/1.0.
    pub is_http11: bool,
    /// The body framing.
    pub framing: Framing,
    /// Whether the connection may be reused.
    pub keep_alive: bool,
    /// Whether the client waits for `100 Continue` before it sends the body.
    pub expects_continue: bool,
    /// Whether `Authorization` uses a scheme that authenticates the connection, such as NTLM or Negotiate.
    pub authenticates_connection: bool,
    /// All fields, in order.
    pub fields: Fields,
    target: String,
    /// Length of the target without the query.
    path_len: usize,
    authority: Option<Span>,
    upgrade: Option<Span>,
}

impl Default for Request {
    fn default() -> Request {
        Request {
            method: Method::GET,
            is_http11: true,
            framing: Framing::Empty,
            keep_alive: true,
            expects_continue: false,
            authenticates_connection: false,
            fields: Fields::default(),
            target: String::new(),
            path_len: 0,
            authority: None,
            upgrade: None,
        }
    }
}

impl Request {
    /// Parses a complete head, including the final empty line, as found by [`crate::HeadScanner`].
    pub fn parse(&mut self, head: &[u8]) -> Result<(), Malformed> {
        match self.parse_using(head, &mut [const { MaybeUninit::uninit() }; FIELDS_MAX]) {
            Ok(()) => Ok(()),
            Err(why) => self.parse_unusual(head, why),
        }
    }

    /// Parses a head that the fast path rejected with `why`. It may have more fields than fit on the stack, or a target
    /// that is not UTF-8, which httparse requires.
    #[cold]
    fn parse_unusual(&mut self, head: &[u8], why: Malformed) -> Result<(), Malformed> {
        let encoded = target::encode_in_head(head);
        if encoded.is_none() && why != Malformed::TooMany {
            return Err(why);
        }
        let head = encoded.as_deref().unwrap_or(head);
        self.parse_using(head, &mut Box::new_uninit_slice(self.fields.limit()))
    }

    fn parse_using<'a>(&mut self, head: &'a [u8], buffer: &mut FieldBuffer<'a>) -> Result<(), Malformed> {
        let mut parsed = httparse::Request::new(&mut []);
        match parsed.parse_with_uninit_headers(head, buffer) {
            Ok(httparse::Status::Complete(n)) if n == head.len() => {}
            // httparse and the scanner disagree about where the head ends.
            Ok(_) => return Err(Malformed::StartLine),
            Err(error) => return Err(from_httparse(error)),
        }
        let (method, target) = (parsed.method.unwrap_or_default(), parsed.path.unwrap_or_default());
        let end_of_line = memchr::memchr(b'\r', head).unwrap_or_default();
        if end_of_line != method.len() + target.len() + " HTTP/1.1 ".len() {
            return Err(Malformed::StartLine);
        }
        let method = Method::from_bytes(method.as_bytes()).map_err(|_| Malformed::StartLine)?;
        let fields = parsed.headers.iter().map(|field| (field.name.as_bytes(), field.value));
        self.set_parts(method, target.as_bytes(), parsed.version == Some(1), fields)
    }

    /// Sets the head from already parsed parts. Each name and value in `fields` must be syntactically valid.
    pub fn set_parts<'a>(
        &mut self,
        method: Method,
        target: &[u8],
        is_http11: bool,
        fields: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    ) -> Result<(), Malformed> {
        (self.method, self.is_http11) = (method, is_http11);
        self.fields.clear();
        self.take_target(target)?;
        for (nth, (name, value)) in fields.enumerate() {
            if nth == self.fields.limit() {
                return Err(Malformed::TooMany);
            }
            self.fields.push(name, value.trim_ascii());
        }
        self.interpret_fields()
    }

    /// The path and the query; `*` for `OPTIONS *`; the authority for CONNECT. Non-ASCII bytes are percent-encoded.
    #[inline]
    pub fn target(&self) -> &str {
        &self.target
    }

    /// Whether a body follows the head.
    #[inline]
    pub fn has_body(&self) -> bool {
        !matches!(self.framing, Framing::Empty | Framing::Length(0))
    }

    /// The target without its query.
    #[inline]
    pub fn path(&self) -> &str {
        &self.target[..self.path_len]
    }

    /// Returns the host and optional port from an absolute target, or else from the Host header.
    #[inline]
    pub fn host(&self) -> Option<&[u8]> {
        self.authority.map(|span| self.fields.at(span)).or_else(|| self.fields.first(Name::Host))
    }

    /// Returns the requested upgrade protocol, if the upgrade may be forwarded.
    #[inline]
    pub fn upgrade(&self) -> Option<&[u8]> {
        self.upgrade.map(|span| self.fields.at(span))
    }

    /// Discards the requested upgrade unless `allowed` accepts its protocol.
    pub fn limit_upgrade(&mut self, allowed: impl FnOnce(&[u8]) -> bool) {
        self.upgrade = self.upgrade.filter(|&span| allowed(self.fields.at(span)));
    }

    /// Parses a target in origin, absolute, asterisk or authority form (RFC 9112 §3.2). The authority of an absolute
    /// target is stored separately.
    fn take_target(&mut self, target: &[u8]) -> Result<(), Malformed> {
        // Clients never send fragments, and parsers would disagree about where the path ends.
        if !target.iter().all(|&b| b.is_ascii_graphic() && b != b'#') {
            return match target.is_ascii() {
                true => Err(Malformed::Target),
                false => self.take_target(&target::encode_non_ascii(target)),
            };
        }
        self.authority = None;
        if self.method == Method::CONNECT || target.starts_with(b"/") {
            self.keep_target(target);
            return Ok(());
        }
        if target == b"*" {
            self.keep_target(target);
            return if self.method == Method::OPTIONS { Ok(()) } else { Err(Malformed::Target) };
        }
        let after = ["http://", "https://"].iter().find_map(|scheme| {
            let (start, rest) = target.split_at_checked(scheme.len())?;
            start.eq_ignore_ascii_case(scheme.as_bytes()).then_some(rest)
        });
        let after = after.ok_or(Malformed::Target)?;
        let end = after.iter().position(|b| b"/?".contains(b)).unwrap_or(after.len());
        let (authority, rest) = after.split_at(end);
        if authority.is_empty() || !is_host(authority) {
            return Err(Malformed::Target);
        }
        self.authority = Some(self.fields.keep(authority));
        match rest.first() {
            Some(b'/') => self.keep_target(rest),
            _ if rest.is_empty() && self.method == Method::OPTIONS => self.keep_target(b"*"),
            // An empty path is the root (RFC 9110 §4.2.3).
            _ => self.keep_target(&[b"/", rest].concat()),
        }
        Ok(())
    }

    /// Stores the target as a string, so that its many readers need not validate UTF-8 again.
    fn keep_target(&mut self, ascii: &[u8]) {
        self.target.clear();
        self.target.push_str(std::str::from_utf8(ascii).expect("the target was validated as ASCII"));
        self.path_len = ascii.iter().position(|&b| b == b'?').unwrap_or(ascii.len());
    }

    /// Validates the fields and derives the framing, keep-alive, Expect and upgrade state.
    fn interpret_fields(&mut self) -> Result<(), Malformed> {
        let summary = FramingHeaders::of(&self.fields)?;
        if summary.disguised {
            return Err(Malformed::Field);
        }
        self.framing = match (summary.chunked, summary.length) {
            (true, Some(_)) => return Err(Malformed::TwoFramings),
            (true, None) if !self.is_http11 => return Err(Malformed::OldCoding),
            (true, None) => Framing::Chunked,
            (false, Some(length)) => Framing::Length(length),
            (false, None) => Framing::Empty,
        };
        match (summary.hosts, self.fields.first(Name::Host)) {
            (2.., _) => return Err(Malformed::ManyHosts),
            (_, Some(host)) if host.is_empty() || !is_host(host) => return Err(Malformed::BadHost),
            (_, None) if self.is_http11 => return Err(Malformed::NoHost),
            _ => {}
        }
        // Bytes after a CONNECT may be tunnel data, and must not be parsed as a request if the tunnel is refused (RFC
        // 9931).
        let is_reusable = !summary.close && self.method != Method::CONNECT;
        self.keep_alive = is_reusable && (self.is_http11 || summary.keep_alive);
        self.expects_continue = match self.fields.first(Name::Expect) {
            None => false,
            Some(expected) if expected.eq_ignore_ascii_case(b"100-continue") => {
                self.is_http11 && self.has_body()
            }
            Some(_) => return Err(Malformed::Expect),
        };
        self.authenticates_connection = summary.authenticates_connection;
        self.upgrade = None;
        if summary.upgrade && self.is_http11 && self.method == Method::GET && !self.has_body() {
            self.upgrade = self.protocol();
        }
        Ok(())
    }

    /// Returns the single requested upgrade protocol. `h2c` would let the client bypass the proxy's checks, and a list
    /// is ambiguous.
    fn protocol(&mut self) -> Option<Span> {
        let asked: Vec<&[u8]> = self.fields.all(Name::Upgrade).collect();
        let [protocol] = asked[..] else { return None };
        let is_known = !protocol.is_empty() && protocol.iter().all(|&b| is_token(b) || b == b'/');
        let is_http2 = ["h2c", "h2"].iter().any(|name| protocol.eq_ignore_ascii_case(name.as_bytes()));
        let protocol = (is_known && !is_http2).then(|| protocol.to_vec())?;
        Some(self.fields.keep(&protocol))
    }
}

/// A response head. [`Response::parse`] overwrites it, so it can be reused.
#[derive(Clone, Debug, Default)]
pub struct Response {
    /// The status.
    pub status: StatusCode,
    /// True for HTTP/1.1, false for HTTP/1.0.
    pub is_http11: bool,
    /// The body framing. A response to HEAD has no body, regardless of its fields.
    pub framing: Option<Framing>,
    /// Whether the connection may be reused after the body.
    pub keep_alive: bool,
    /// How long the server keeps the connection open while it is idle, if `Keep-Alive` says so.
    pub idle_timeout: Option<Duration>,
    /// Whether the fields describe a body that this response must not have, as in a response to HEAD.
    pub omits_body: bool,
    /// All fields, in order.
    pub fields: Fields,
    reason: Span,
}

impl Response {
    /// Parses the complete head of the response to a `method` request.
    pub fn parse(&mut self, head: &[u8], method: &Method) -> Result<(), Malformed> {
        let limit = self.fields.limit();
        let mut buffer = [const { MaybeUninit::uninit() }; FIELDS_MAX];
        match self.parse_using(head, method, &mut buffer[..limit.min(FIELDS_MAX)]) {
            Err(Malformed::TooMany) => self.parse_using(head, method, &mut Box::new_uninit_slice(limit)),
            result => result,
        }
    }

    fn parse_using<'a>(
        &mut self,
        head: &'a [u8],
        method: &Method,
        buffer: &mut FieldBuffer<'a>,
    ) -> Result<(), Malformed> {
        let mut parsed = httparse::Response::new(&mut []);
        let config = httparse::ParserConfig::default();
        match config.parse_response_with_uninit_headers(&mut parsed, head, buffer) {
            Ok(httparse::Status::Complete(n)) if n == head.len() => {}
            Ok(_) => return Err(Malformed::StartLine),
            Err(error) => return Err(from_httparse(error)),
        }
        let code = parsed.code.filter(|code| STATUS_CODES.contains(code));
        let status = code.and_then(|code| StatusCode::from_u16(code).ok());
        self.status = status.ok_or(Malformed::StartLine)?;
        self.fields.clear();
        self.reason = self.fields.keep(match parsed.reason {
            // httparse validates a phrase with non-ASCII bytes, but returns it empty.
            None | Some("") => reason_phrase(head),
            Some(reason) => reason.as_bytes(),
        });
        for field in parsed.headers.iter() {
            self.fields.push(field.name.as_bytes(), field.value);
        }
        self.interpret_fields(parsed.version == Some(1), method)
    }

    /// Sets the head of the response to a `method` request from already parsed parts. Each name and value in `fields`
    /// must be syntactically valid.
    pub fn set_parts<'a>(
        &mut self,
        status: StatusCode,
        method: &Method,
        fields: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    ) -> Result<(), Malformed> {
        if !STATUS_CODES.contains(&status.as_u16()) {
            return Err(Malformed::StartLine);
        }
        self.status = status;
        self.fields.clear();
        // HTTP/2 has no reason phrase, but some HTTP/1 clients, such as h2load, fail without one.
        self.reason = self.fields.keep(status.canonical_reason().unwrap_or_default().as_bytes());
        for (nth, (name, value)) in fields.enumerate() {
            if nth == self.fields.limit() {
                return Err(Malformed::TooMany);
            }
            self.fields.push(name, value.trim_ascii());
        }
        self.interpret_fields(true, method)
    }

    /// Validates the fields and derives the framing and keep-alive state.
    #[inline]
    fn interpret_fields(&mut self, is_http11: bool, method: &Method) -> Result<(), Malformed> {
        let summary = FramingHeaders::of(&self.fields)?;
        self.is_http11 = is_http11;
        let bodiless = self.status.is_informational()
            || matches!(self.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
            || *method == Method::HEAD;
        self.framing = Some(match (summary.chunked, summary.length) {
            (true, Some(_)) => return Err(Malformed::TwoFramings),
            (true, None) if !is_http11 => return Err(Malformed::OldCoding),
            _ if bodiless => Framing::Empty,
            (true, None) => Framing::Chunked,
            (false, Some(length)) => Framing::Length(length),
            (false, None) => Framing::UntilClose,
        });
        self.keep_alive = !summary.close && (is_http11 || summary.keep_alive);
        self.idle_timeout = summary.idle_timeout;
        self.omits_body = bodiless && (summary.chunked || summary.length.is_some_and(|length| length > 0));
        Ok(())
    }

    /// Whether this is a challenge to authenticate the connection, with a scheme such as NTLM or Negotiate.
    #[inline]
    pub fn challenges_connection(&self) -> bool {
        let name: &[u8] = match self.status {
            StatusCode::UNAUTHORIZED => b"www-authenticate",
            StatusCode::PROXY_AUTHENTICATION_REQUIRED => b"proxy-authenticate",
            _ => return false,
        };
        self.fields.get_all(name).flat_map(list_items).any(has_connection_scheme)
    }

    /// Whether the Upgrade header names exactly `protocol` (RFC 9110 §7.8).
    pub fn is_switch_to(&self, protocol: &[u8]) -> bool {
        let mut named = self.fields.all(Name::Upgrade);
        named.next().is_some_and(|name| name.eq_ignore_ascii_case(protocol)) && named.next().is_none()
    }

    /// Returns the reason phrase, which may be empty.
    #[inline]
    pub fn reason(&self) -> &[u8] {
        self.fields.at(self.reason)
    }
}

/// A summary of the fields that affect the connection and the body framing.
#[derive(Default)]
struct FramingHeaders {
    length: Option<u64>,
    chunked: bool,
    hosts: u8,
    options: usize,
    close: bool,
    keep_alive: bool,
    upgrade: bool,
    idle_timeout: Option<Duration>,
    authenticates_connection: bool,
    /// Whether a field is an underscore spelling of a reserved name. A CGI application would mistake a client's
    /// `X_Forwarded_For` for the proxy's header.
    disguised: bool,
}

impl FramingHeaders {
    fn of(fields: &Fields) -> Result<FramingHeaders, Malformed> {
        let mut summary = FramingHeaders::default();
        let mut coded = false;
        for field in fields.iter() {
            match field.name {
                Name::ContentLength if summary.length.is_some() => return Err(Malformed::Length),
                Name::ContentLength => summary.length = Some(length(field.value)?),
                Name::TransferEncoding if coded || !field.value.eq_ignore_ascii_case(b"chunked") => {
                    return Err(Malformed::Coding);
                }
                Name::TransferEncoding => (coded, summary.chunked) = (true, true),
                Name::Host => summary.hosts = summary.hosts.saturating_add(1),
                Name::KeepAlive => {
                    summary.idle_timeout = summary.idle_timeout.or(keep_alive_timeout(field.value))
                }
                Name::Authorization => summary.authenticates_connection |= has_connection_scheme(field.value),
                Name::Connection => summary.connection(field.value)?,
                Name::Other if field.text.contains(&b'_') => match Name::of(&hyphenated(field.text)) {
                    Name::ContentLength | Name::TransferEncoding => return Err(Malformed::Field),
                    name => summary.disguised |= name != Name::Other,
                },
                _ => {}
            }
        }
        Ok(summary)
    }

    fn connection(&mut self, value: &[u8]) -> Result<(), Malformed> {
        self.options += 1 + memchr::memchr_iter(b',', value).count();
        if self.options > OPTIONS_MAX {
            return Err(Malformed::TooMany);
        }
        for option in list_items(value) {
            self.close |= option.eq_ignore_ascii_case(b"close");
            self.keep_alive |= option.eq_ignore_ascii_case(b"keep-alive");
            self.upgrade |= option.eq_ignore_ascii_case(b"upgrade");
        }
        Ok(())
    }
}

/// Returns the reason phrase of a valid response head.
fn reason_phrase(head: &[u8]) -> &[u8] {
    let line = head.split(|b| b"\r\n".contains(b)).next().unwrap_or_default();
    line.get("HTTP/1.1 200 ".len()..).unwrap_or_default()
}

fn length(value: &[u8]) -> Result<u64, Malformed> {
    if value.is_empty() || value.len() > LENGTH_DIGITS_MAX || !value.iter().all(u8::is_ascii_digit) {
        return Err(Malformed::Length);
    }
    Ok(value.iter().fold(0, |sum, digit| sum * 10 + u64::from(digit - b'0')))
}

/// Validates `uri-host [":" port]` (RFC 9110 §7.2). User info and paths are rejected. So is percent-encoding, which DNS
/// names do not need and only some parsers decode. Brackets must contain an IPv6 address without a zone, because zones
/// are local to one host.
fn is_host(host: &[u8]) -> bool {
    let (name, port) = match host.strip_prefix(b"[") {
        Some(rest) => {
            let Some(end) = rest.iter().position(|&b| b == b']') else { return false };
            let inside = std::str::from_utf8(&rest[..end]).ok();
            (inside.is_some_and(|text| text.parse::<Ipv6Addr>().is_ok()), &rest[end + 1..])
        }
        None => {
            let end = host.iter().position(|&b| b == b':').unwrap_or(host.len());
            let is_plain = |b: &u8| b.is_ascii_alphanumeric() || b"-._~!$&'()*+;=".contains(b);
            (host[..end].iter().all(is_plain) && end > 0, &host[end..])
        }
    };
    name && match port.split_first() {
        None => true,
        Some((b':', digits)) => digits.len() <= 5 && digits.iter().all(u8::is_ascii_digit),
        Some(_) => false,
    }
}

fn from_httparse(error: httparse::Error) -> Malformed {
    match error {
        httparse::Error::TooManyHeaders => Malformed::TooMany,
        httparse::Error::Version => Malformed::Version,
        httparse::Error::HeaderName | httparse::Error::HeaderValue => Malformed::Field,
        httparse::Error::NewLine | httparse::Error::Status | httparse::Error::Token => Malformed::StartLine,
    }
}
