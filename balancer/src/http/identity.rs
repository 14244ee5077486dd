//! What the services that authenticated a request add to it and to its response.

use balancer_http1::{Name, Response};

use super::forwarded::is_spelling_of;
use crate::message::FieldSink;

/// The results of forward authentication.
#[derive(Debug, Default)]
pub struct Identity {
    /// The headers that the endpoint must not get from the client.
    reserved: Vec<String>,
    /// Header lines for the endpoint.
    lines: Vec<u8>,
    /// `Set-Cookie` lines for the client.
    cookies: Vec<u8>,
}

impl Identity {
    /// Takes the headers `names` and the cookies from the `response` with which a service admitted the request.
    pub fn record(&mut self, names: &[String], response: &Response) {
        self.lines.remove_if(|text| names.iter().any(|name| is_spelling_of(text, name)));
        for name in names.iter().map(String::as_bytes) {
            response.fields.get_all(name).for_each(|value| self.lines.add(name, value));
        }
        response.fields.all(Name::SetCookie).for_each(|cookie| self.cookies.add(b"set-cookie", cookie));
        self.reserved.extend_from_slice(names);
    }

    /// Replaces the reserved headers of an upstream request, also those that no service has set. CGI applications cannot
    /// tell underscores from hyphens, so both spellings are removed.
    pub fn apply(&self, head: &mut impl FieldSink) {
        head.remove_if(|text| self.reserved.iter().any(|name| is_spelling_of(text, name)));
        head.add_lines(&self.lines);
    }

    /// Returns the `Set-Cookie` lines for the client.
    pub fn cookies(&self) -> &[u8] {
        &self.cookies
    }
}
