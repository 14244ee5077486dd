//! What happens to headers on the way through. Pure: a head as it came in, the bytes of one to send out.
//!
//! RFC 9110 §7.6.1 (hop-by-hop fields) and §7.8 (upgrades), RFC 6265 (cookies).

use bytes::Bytes;

use balancer_http1::{Fields, Framing, Name, Request, Response, list_items, write_field, write_status_line};

use crate::route::rewrite::HeaderEdits;
use crate::telemetry::span::{self, RequestSpan};

#[cfg(test)]
mod tests;

/// The type of the balancer's own texts.
pub const PLAIN: &str = "text/plain; charset=utf-8";

/// Longest request id taken over from a client: it goes into logs.
const REQUEST_ID_BYTES_MAX: usize = 128;

/// For a request on its way to an endpoint.
pub struct UpstreamRequestParts<'a> {
    /// The client's address.
    pub client: &'a str,
    /// What it came by: `http` or `https`.
    pub scheme: &'a str,
    /// The path and the query.
    pub target: &'a str,
    /// The host that the endpoint is told instead of the request's.
    pub host_override: Option<&'a str>,
    /// Changes to its fields.
    pub edits: &'a HeaderEdits,
    /// The path in front of the request's reply: empty or `/segment...`.
    pub base_path: &'a str,
    /// The host of a request that names none, as HTTP/1.0 allows; HTTP/1.1, which endpoints are spoken to in, does not.
    pub host: &'a str,
    /// Names the request in logs, here and at the endpoint.
    pub id: &'a str,
    /// Its trace, if it is traced here; else what the client says of one passes as it is.
    pub span: Option<&'a RequestSpan>,
}

/// Writes the head for an endpoint. Its body is framed as it came: by a length, or by chunks.
pub fn to_upstream(request: &Request, parts: &UpstreamRequestParts<'_>, out: &mut Vec<u8>) {
    out.extend_from_slice(request.method.as_str().as_bytes());
    out.push(b' ');
    if parts.target != "*" {
        out.extend_from_slice(parts.base_path.as_bytes());
    }
    out.extend_from_slice(parts.target.as_bytes());
    out.extend_from_slice(b" HTTP/1.1\r\n");
    let host = request.host().unwrap_or(parts.host.as_bytes());
    write_field(out, b"host", parts.host_override.map_or(host, str::as_bytes));
    let edits = (!parts.edits.is_empty()).then_some(parts.edits);
    // What a route sets must have no double there.
    let drops = |name: &[u8]| edits.is_some_and(|edits| edits.drops_any_spelling(name));
    let nominated = Nominated::by(&request.fields);
    let (mut named_host, mut named_proto) = (drops(b"x-forwarded-host"), drops(b"x-forwarded-proto"));
    for f in request.fields.iter() {
        match f.name {
            Name::Host | Name::Expect | Name::ContentLength | Name::XForwardedFor | Name::XRequestId => {
                continue;
            }
            name if name.is_hop_by_hop() => continue,
            _ if drops(f.text) => continue,
            Name::XForwardedHost => named_host = true,
            Name::XForwardedProto => named_proto = true,
            _ if nominated.has(f.text) => continue,
            Name::Other if parts.span.is_some() && span::is_trace_header(f.text) => continue,
            _ => {}
        }
        write_field(out, f.text, f.value);
    }
    if let Some(span) = parts.span {
        span.write(out);
    }
    if request.expects_continue {
        write_field(out, b"expect", b"100-continue");
    }
    match request.framing {
        Framing::Length(n) => number(out, b"content-length", n),
        // Without a word about it a GET has no body.
        Framing::Chunked => write_field(out, b"transfer-encoding", b"chunked"),
        Framing::Empty | Framing::UntilClose => {}
    }
    out.extend_from_slice(b"x-forwarded-for: ");
    for before in request.fields.all(Name::XForwardedFor) {
        out.extend_from_slice(before);
        out.extend_from_slice(b", ");
    }
    out.extend_from_slice(parts.client.as_bytes());
    out.extend_from_slice(b"\r\n");
    if !named_host && request.host().is_some() {
        write_field(out, b"x-forwarded-host", host);
    }
    if !named_proto {
        write_field(out, b"x-forwarded-proto", parts.scheme.as_bytes());
    }
    write_field(out, b"x-request-id", parts.id.as_bytes());
    out.extend_from_slice(parts.edits.added_lines());
    if let Some(protocol) = request.upgrade() {
        switch(out, protocol);
    }
    out.extend_from_slice(b"\r\n");
}

/// The client's request id, if it brings one that can stand in a log.
pub fn request_id(fields: &Fields) -> Option<&str> {
    let mut ids = fields.all(Name::XRequestId);
    let (Some(id), None) = (ids.next(), ids.next()) else { return None };
    let is_good = !id.is_empty() && id.len() <= REQUEST_ID_BYTES_MAX && id.iter().all(u8::is_ascii_graphic);
    std::str::from_utf8(id).ok().filter(|_| is_good)
}

/// For a response on its way to a client.
pub struct DownstreamResponseParts<'a> {
    /// Whether the client speaks HTTP/1.1.
    pub is_http11: bool,
    /// How its body is framed there.
    pub framing: Framing,
    /// Whether the connection may be used again.
    pub keep_alive: bool,
    /// A session to give to the client, as `NAME=VALUE`.
    pub session: Option<&'a str>,
    /// Changes to its fields.
    pub edits: &'a HeaderEdits,
    /// The protocol that both sides switch to.
    pub upgrade: Option<&'a [u8]>,
    /// Now, for a response without a date.
    pub date: &'a str,
}

/// Writes an endpoint's head for the client.
pub fn to_downstream(response: &Response, to: &DownstreamResponseParts<'_>, out: &mut Vec<u8>) {
    write_status_line(out, to.is_http11, response.status, response.reason());
    let nominated = Nominated::by(&response.fields);
    // A length says nothing where there cannot be a body (RFC 9110 §8.6).
    let has_length = !response.status.is_informational() && response.status != http::StatusCode::NO_CONTENT;
    let (mut dated, mut own_session) = (false, false);
    let edits = (!to.edits.is_empty()).then_some(to.edits);
    for f in response.fields.iter() {
        match f.name {
            name if name.is_hop_by_hop() => continue,
            Name::ContentLength if !has_length => continue,
            _ if edits.is_some_and(|edits| edits.drops(f.text)) => continue,
            name if name != Name::ContentLength && nominated.has(f.text) => continue,
            Name::SetCookie => own_session |= to.session.is_some_and(|s| is_same_cookie(f.value, s)),
            Name::Date => dated = true,
            _ => {}
        }
        write_field(out, f.text, f.value);
    }
    out.extend_from_slice(to.edits.added_lines());
    if !dated && !response.status.is_informational() {
        write_field(out, b"date", to.date.as_bytes());
    }
    // An application's own cookie of that name is its own business.
    if let Some(key) = to.session.filter(|_| !own_session) {
        out.extend_from_slice(b"set-cookie: ");
        out.extend_from_slice(key.as_bytes());
        out.extend_from_slice(b"; Path=/; Max-Age=86400; HttpOnly; SameSite=Lax\r\n");
    }
    if to.framing == Framing::Chunked {
        write_field(out, b"transfer-encoding", b"chunked");
    }
    match to.upgrade {
        Some(protocol) => switch(out, protocol),
        None => connection(out, to.is_http11, to.keep_alive),
    }
    out.extend_from_slice(b"\r\n");
}

/// Writes the head of a response that comes before the one that counts (RFC 9110 §15.2).
pub fn interim(response: &Response, out: &mut Vec<u8>) {
    let to = DownstreamResponseParts {
        is_http11: true,
        framing: Framing::Empty,
        keep_alive: true,
        session: None,
        upgrade: None,
        edits: &HeaderEdits::NONE,
        date: "",
    };
    to_downstream(response, &to, out);
}

/// Adds `fields`, whole ones, to a head that has been written to its end.
pub fn add(fields: &[u8], head: &mut Vec<u8>) {
    head.truncate(head.len().saturating_sub(2));
    head.extend_from_slice(fields);
    head.extend_from_slice(b"\r\n");
}

/// An answer of the balancer's own.
pub struct LocalReplyParts<'a> {
    /// The status.
    pub status: http::StatusCode,
    /// The type of its text.
    pub content_type: &'a str,
    /// The text, which others may share.
    pub body: Bytes,
    /// The request's id, if there is a request.
    pub id: Option<&'a str>,
    /// Further fields, each a line with its end.
    pub headers: &'a [u8],
}

/// Writes the head of `reply`; the rest is as [`DownstreamResponseParts`] has it.
pub fn local_reply(
    reply: &LocalReplyParts<'_>,
    is_http11: bool,
    keep_alive: bool,
    date: &str,
    out: &mut Vec<u8>,
) {
    let reason = reply.status.canonical_reason().unwrap_or_default();
    write_status_line(out, is_http11, reply.status, reason.as_bytes());
    write_field(out, b"content-type", reply.content_type.as_bytes());
    // It says nothing where there cannot be a body (RFC 9110 §8.6).
    if !matches!(reply.status, http::StatusCode::NO_CONTENT | http::StatusCode::NOT_MODIFIED) {
        number(out, b"content-length", reply.body.len() as u64);
    }
    write_field(out, b"date", date.as_bytes());
    match reply.status {
        http::StatusCode::SERVICE_UNAVAILABLE => write_field(out, b"retry-after", b"1"),
        http::StatusCode::METHOD_NOT_ALLOWED => {
            write_field(out, b"allow", b"GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS, TRACE")
        }
        _ => {}
    }
    if let Some(id) = reply.id {
        write_field(out, b"x-request-id", id.as_bytes());
    }
    out.extend_from_slice(reply.headers);
    connection(out, is_http11, keep_alive);
    out.extend_from_slice(b"\r\n");
}

/// Whether a response is a stream of events, which may rest for as long as nothing happens.
pub fn is_event_stream(fields: &Fields) -> bool {
    let kind = fields.first(Name::ContentType).unwrap_or_default();
    let essence = kind.split(|&b| b == b';').next().unwrap_or_default();
    essence.trim_ascii().eq_ignore_ascii_case(b"text/event-stream")
}

/// The client's cookie `name`, if it has a value.
pub fn cookie<'a>(fields: &'a Fields, name: &str) -> Option<&'a str> {
    let cookies = fields.all(Name::Cookie).filter_map(|v| std::str::from_utf8(v).ok());
    cookies
        .flat_map(|v| v.split(';'))
        .filter_map(|pair| pair.trim().split_once('='))
        .find(|(n, value)| *n == name && !value.is_empty())
        .map(|(_, value)| value)
}

fn cookie_name(pair: &[u8]) -> &[u8] {
    pair.split(|&b| b == b'=').next().unwrap_or_default().trim_ascii()
}

/// Whether both, as `NAME=VALUE`, have the same name.
fn is_same_cookie(cookie: &[u8], pair: &str) -> bool {
    cookie_name(cookie) == cookie_name(pair.as_bytes())
}

/// What `Connection` names besides what every connection knows.
struct Nominated<'a>(Option<&'a Fields>);

impl<'a> Nominated<'a> {
    fn by(fields: &'a Fields) -> Nominated<'a> {
        let is_known = |option: &&[u8]| {
            ["close", "keep-alive", "upgrade"].iter().any(|o| option.eq_ignore_ascii_case(o.as_bytes()))
        };
        let any = fields.all(Name::Connection).flat_map(list_items).any(|option| !is_known(&option));
        Nominated(any.then_some(fields))
    }

    /// Whether it names `field`, which then ends here. Not asked for what is ours, or says how the message is framed, where it
    /// goes and who sent it: nobody can take that back.
    fn has(&self, field: &[u8]) -> bool {
        let options = self.0.into_iter().flat_map(|fields| fields.all(Name::Connection)).flat_map(list_items);
        options.into_iter().any(|option| option.eq_ignore_ascii_case(field))
    }
}

fn connection(out: &mut Vec<u8>, is_http11: bool, keep_alive: bool) {
    match (is_http11, keep_alive) {
        (_, false) => write_field(out, b"connection", b"close"),
        (false, true) => write_field(out, b"connection", b"keep-alive"),
        (true, true) => {}
    }
}

fn switch(out: &mut Vec<u8>, protocol: &[u8]) {
    write_field(out, b"connection", b"upgrade");
    write_field(out, b"upgrade", protocol);
}

fn number(out: &mut Vec<u8>, name: &[u8], n: u64) {
    write_field(out, name, itoa::Buffer::new().format(n).as_bytes());
}
