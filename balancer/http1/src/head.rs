//! Heads: what a request asks for, what a response says, and how the body that follows is delimited.

use std::mem::MaybeUninit;
use std::net::Ipv6Addr;

use http::{Method, StatusCode};

use crate::body::Framing;
use crate::fields::{FIELDS_MAX, Fields, Name, Span, hyphenated, is_token, list_items};
use crate::malformed::Malformed;

/// Options in `Connection`, at most, with empty ones. Nobody sends more than a few, and each is compared with each field.
pub const OPTIONS_MAX: usize = 32;

/// Digits of a Content-Length, at most: what fits into 64 bits in any case.
const LENGTH_DIGITS_MAX: usize = 18;

/// A request's head. Filled by [`Request::parse`], again and again.
#[derive(Clone, Debug)]
pub struct Request {
    /// The method.
    pub method: Method,
    /// Whether it speaks HTTP/1.1, else 1.0.
    pub is_http11: bool,
    /// How its body is delimited.
    pub framing: Framing,
    /// Whether its connection may be used again.
    pub keep_alive: bool,
    /// Whether it waits for `100 Continue` before its body.
    pub expects_continue: bool,
    /// All fields, in order.
    pub fields: Fields,
    target: String,
    /// Where its query begins, or it ends.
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
            fields: Fields::default(),
            target: String::new(),
            path_len: 0,
            authority: None,
            upgrade: None,
        }
    }
}

impl Request {
    /// Reads a whole head, from its first byte to the empty line, as [`crate::HeadScanner`] found it.
    pub fn parse(&mut self, head: &[u8]) -> Result<(), Malformed> {
        let mut room = [const { MaybeUninit::uninit() }; FIELDS_MAX];
        let mut parsed = httparse::Request::new(&mut []);
        match parsed.parse_with_uninit_headers(head, &mut room) {
            Ok(httparse::Status::Complete(n)) if n == head.len() => {}
            // An empty line that it takes for the end and we do not, or the other way round.
            Ok(_) => return Err(Malformed::StartLine),
            Err(error) => return Err(refused(error)),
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

    /// Takes over a head in parts: `fields` are names and values, each of which is valid by itself.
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
            if nth == FIELDS_MAX {
                return Err(Malformed::TooMany);
            }
            self.fields.push(name, value.trim_ascii());
        }
        self.interpret_fields()
    }

    /// The path and the query; `*` for `OPTIONS *`; the authority for CONNECT.
    #[inline]
    pub fn target(&self) -> &str {
        &self.target
    }

    /// Whether anything of it follows its head.
    #[inline]
    pub fn has_body(&self) -> bool {
        !matches!(self.framing, Framing::Empty | Framing::Length(0))
    }

    /// The target without its query.
    #[inline]
    pub fn path(&self) -> &str {
        &self.target[..self.path_len]
    }

    /// The host it is for, with the port if there is one: the target's, if that names one, else the Host field's.
    #[inline]
    pub fn host(&self) -> Option<&[u8]> {
        self.authority.map(|span| self.fields.at(span)).or_else(|| self.fields.first(Name::Host))
    }

    /// The protocol that it wants to switch to, if that may pass.
    #[inline]
    pub fn upgrade(&self) -> Option<&[u8]> {
        self.upgrade.map(|span| self.fields.at(span))
    }

    /// Leaves out the protocol that it wants to switch to, unless that is `allowed`.
    pub fn limit_upgrade(&mut self, allowed: impl FnOnce(&[u8]) -> bool) {
        self.upgrade = self.upgrade.filter(|&span| allowed(self.fields.at(span)));
    }

    /// Origin form, absolute form (the authority is kept apart), asterisk form, authority form (RFC 9112 §3.2).
    fn take_target(&mut self, target: &[u8]) -> Result<(), Malformed> {
        // A fragment is never sent; whoever sees one differs on where the path ends.
        if !target.iter().all(|&b| b.is_ascii_graphic() && b != b'#') {
            return Err(Malformed::Target);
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

    /// As text, once: it is asked for several times on a request's way.
    fn keep_target(&mut self, ascii: &[u8]) {
        self.target.clear();
        self.target.push_str(std::str::from_utf8(ascii).expect("it was checked to be ASCII"));
        self.path_len = ascii.iter().position(|&b| b == b'?').unwrap_or(ascii.len());
    }

    /// What its fields say together.
    fn interpret_fields(&mut self) -> Result<(), Malformed> {
        let told = FramingHeaders::of(&self.fields)?;
        if told.disguised {
            return Err(Malformed::Field);
        }
        self.framing = match (told.chunked, told.length) {
            (true, Some(_)) => return Err(Malformed::TwoFramings),
            (true, None) if !self.is_http11 => return Err(Malformed::OldCoding),
            (true, None) => Framing::Chunked,
            (false, Some(length)) => Framing::Length(length),
            (false, None) => Framing::Empty,
        };
        match (told.hosts, self.fields.first(Name::Host)) {
            (2.., _) => return Err(Malformed::ManyHosts),
            (_, Some(host)) if host.is_empty() || !is_host(host) => return Err(Malformed::BadHost),
            (_, None) if self.is_http11 => return Err(Malformed::NoHost),
            _ => {}
        }
        // What follows a CONNECT may be meant for the tunnel, and is no request if there is none (RFC 9931).
        let may_go_on = !told.close && self.method != Method::CONNECT;
        self.keep_alive = may_go_on && (self.is_http11 || told.keep_alive);
        self.expects_continue = match self.fields.first(Name::Expect) {
            None => false,
            Some(expected) if expected.eq_ignore_ascii_case(b"100-continue") => {
                self.is_http11 && self.has_body()
            }
            Some(_) => return Err(Malformed::Expect),
        };
        self.upgrade = None;
        if told.upgrade && self.is_http11 && self.method == Method::GET && self.framing == Framing::Empty {
            self.upgrade = self.protocol();
        }
        Ok(())
    }

    /// The one protocol that is asked for. `h2c` would let a client talk past us, a list leaves open what is spoken.
    fn protocol(&mut self) -> Option<Span> {
        let asked: Vec<&[u8]> = self.fields.all(Name::Upgrade).collect();
        let [protocol] = asked[..] else { return None };
        let is_known = !protocol.is_empty() && protocol.iter().all(|&b| is_token(b) || b == b'/');
        let leads_past = ["h2c", "h2"].iter().any(|name| protocol.eq_ignore_ascii_case(name.as_bytes()));
        let protocol = (is_known && !leads_past).then(|| protocol.to_vec())?;
        Some(self.fields.keep(&protocol))
    }
}

/// A response's head. Filled by [`Response::parse`], again and again.
#[derive(Clone, Debug, Default)]
pub struct Response {
    /// The status.
    pub status: StatusCode,
    /// How its body is delimited. A response to HEAD has no body, whatever its fields say.
    pub framing: Option<Framing>,
    /// Whether its connection may be used again once its body has come.
    pub keep_alive: bool,
    /// All fields, in order.
    pub fields: Fields,
    reason: Span,
}

impl Response {
    /// Reads a whole head, the answer to a request with `method`.
    pub fn parse(&mut self, head: &[u8], method: &Method) -> Result<(), Malformed> {
        let mut room = [const { MaybeUninit::uninit() }; FIELDS_MAX];
        let mut parsed = httparse::Response::new(&mut []);
        let config = httparse::ParserConfig::default();
        match config.parse_response_with_uninit_headers(&mut parsed, head, &mut room) {
            Ok(httparse::Status::Complete(n)) if n == head.len() => {}
            Ok(_) => return Err(Malformed::StartLine),
            Err(error) => return Err(refused(error)),
        }
        let code = parsed.code.filter(|code| (100..600).contains(code));
        let status = code.and_then(|code| StatusCode::from_u16(code).ok());
        self.status = status.ok_or(Malformed::StartLine)?;
        self.fields.clear();
        self.reason = self.fields.keep(parsed.reason.unwrap_or_default().as_bytes());
        for field in parsed.headers.iter() {
            self.fields.push(field.name.as_bytes(), field.value);
        }
        let told = FramingHeaders::of(&self.fields)?;
        let is_http11 = parsed.version == Some(1);
        let bodiless = self.status.is_informational()
            || matches!(self.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
            || *method == Method::HEAD;
        self.framing = Some(match (told.chunked, told.length) {
            (true, Some(_)) => return Err(Malformed::TwoFramings),
            (true, None) if !is_http11 => return Err(Malformed::OldCoding),
            _ if bodiless => Framing::Empty,
            (true, None) => Framing::Chunked,
            (false, Some(length)) => Framing::Length(length),
            (false, None) => Framing::UntilClose,
        });
        self.keep_alive = !told.close && (is_http11 || told.keep_alive);
        Ok(())
    }

    /// Whether `protocol` and nothing else is what it switches to (RFC 9110 §7.8).
    pub fn is_switch_to(&self, protocol: &[u8]) -> bool {
        let mut named = self.fields.all(Name::Upgrade);
        named.next().is_some_and(|name| name.eq_ignore_ascii_case(protocol)) && named.next().is_none()
    }

    /// What follows the status: for people, and often empty.
    #[inline]
    pub fn reason(&self) -> &[u8] {
        self.fields.at(self.reason)
    }
}

/// What the fields of a head say about its connection and its body.
#[derive(Default)]
struct FramingHeaders {
    length: Option<u64>,
    chunked: bool,
    hosts: u8,
    options: usize,
    close: bool,
    keep_alive: bool,
    upgrade: bool,
    /// Whether any is another one behind a gateway interface: the client's own `X_Forwarded_For` would be ours there.
    disguised: bool,
}

impl FramingHeaders {
    fn of(fields: &Fields) -> Result<FramingHeaders, Malformed> {
        let mut told = FramingHeaders::default();
        let mut coded = false;
        for field in fields.iter() {
            match field.name {
                Name::ContentLength if told.length.is_some() => return Err(Malformed::Length),
                Name::ContentLength => told.length = Some(length(field.value)?),
                Name::TransferEncoding if coded || !field.value.eq_ignore_ascii_case(b"chunked") => {
                    return Err(Malformed::Coding);
                }
                Name::TransferEncoding => (coded, told.chunked) = (true, true),
                Name::Host => told.hosts = told.hosts.saturating_add(1),
                Name::Connection => told.connection(field.value)?,
                Name::Other if field.text.contains(&b'_') => match Name::of(&hyphenated(field.text)) {
                    Name::ContentLength | Name::TransferEncoding => return Err(Malformed::Field),
                    name => told.disguised |= name != Name::Other,
                },
                _ => {}
            }
        }
        Ok(told)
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

fn length(value: &[u8]) -> Result<u64, Malformed> {
    if value.is_empty() || value.len() > LENGTH_DIGITS_MAX || !value.iter().all(u8::is_ascii_digit) {
        return Err(Malformed::Length);
    }
    Ok(value.iter().fold(0, |sum, digit| sum * 10 + u64::from(digit - b'0')))
}

/// `uri-host [":" port]` (RFC 9110 §7.2): no user, no path, and a port only where one may stand. Nor anything that is
/// percent-encoded: no name of DNS needs it, and only some readers decode it. In brackets there is an address of IPv6,
/// without a zone, which is nobody else's.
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

fn refused(error: httparse::Error) -> Malformed {
    match error {
        httparse::Error::TooManyHeaders => Malformed::TooMany,
        httparse::Error::Version => Malformed::Version,
        httparse::Error::HeaderName | httparse::Error::HeaderValue => Malformed::Field,
        httparse::Error::NewLine | httparse::Error::Status | httparse::Error::Token => Malformed::StartLine,
    }
}
