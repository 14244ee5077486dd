//! Builds heads in the types of the h2 crate.

use balancer_http1::Fields;
use bytes::{Bytes, BytesMut};
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::uri::{self, Authority, PathAndQuery, Scheme};
use http::{Method, Request, Response, StatusCode, Uri, Version};
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};

use super::sink::FieldSink;

/// Space for the fields that the balancer adds to a forwarded head.
const ADDED_FIELDS: usize = 5;
const ADDED_BYTES: usize = 128;

/// Characters that must be percent-encoded in a path or query (RFC 3986 §3.3 and §3.4), but that clients send
/// unencoded.
const UNWISE: &AsciiSet =
    &CONTROLS.add(b'"').add(b'<').add(b'>').add(b'\\').add(b'^').add(b'`').add(b'{').add(b'|').add(b'}');

/// The fields of an HTTP/2 head.
pub struct Http2Fields {
    map: HeaderMap,
    /// The unused part of the allocation that all values share.
    spare: BytesMut,
    /// Whether every field so far is valid in HTTP/2.
    is_valid: bool,
}

impl Http2Fields {
    /// Creates a head with space for `count` fields, whose values have `bytes` in all.
    pub fn with_capacity(count: usize, bytes: usize) -> Http2Fields {
        Http2Fields {
            map: HeaderMap::with_capacity(count),
            spare: BytesMut::with_capacity(bytes),
            is_valid: true,
        }
    }

    /// Creates a head with space for `received`, for the balancer's own fields, and for `more_bytes`.
    pub fn for_forwarding(received: &Fields, more_bytes: usize) -> Http2Fields {
        let (count, bytes) = received.size();
        Http2Fields::with_capacity(count + ADDED_FIELDS, bytes + ADDED_BYTES + more_bytes)
    }

    /// Returns the fields, or `None` if one is not valid in HTTP/2.
    pub fn into_map(self) -> Option<HeaderMap> {
        self.is_valid.then_some(self.map)
    }

    /// Returns the head of a response, or `None` if HTTP/2 cannot represent it.
    pub fn into_response(self, status: StatusCode) -> Option<Response<()>> {
        let mut response = Response::new(());
        *response.status_mut() = status;
        *response.headers_mut() = self.into_map()?;
        Some(response)
    }

    /// Returns the head of a request for the concatenation of `target`, or `None` if HTTP/2 cannot represent it.
    pub fn into_request(
        mut self,
        method: &Method,
        is_tls: bool,
        host: &[u8],
        target: [&str; 2],
    ) -> Option<Request<()>> {
        let mut uri = uri::Parts::default();
        uri.scheme = Some(if is_tls { Scheme::HTTPS } else { Scheme::HTTP });
        uri.authority = Some(Authority::from_maybe_shared(self.keep([host])).ok()?);
        uri.path_and_query = Some(path_and_query(self.keep(target.map(str::as_bytes)))?);
        // The balancer accepts trailers, and gRPC servers reject requests without this header.
        self.map.insert(header::TE, HeaderValue::from_static("trailers"));
        let mut request = Request::new(());
        *request.version_mut() = Version::HTTP_2;
        *request.method_mut() = method.clone();
        *request.uri_mut() = Uri::from_parts(uri).ok()?;
        *request.headers_mut() = self.into_map()?;
        Some(request)
    }

    fn keep<'a>(&mut self, parts: impl IntoIterator<Item = &'a [u8]>) -> Bytes {
        parts.into_iter().for_each(|part| self.spare.extend_from_slice(part));
        // Constants spare the most frequent values two atomic operations.
        let constant: &'static [u8] = match &self.spare[..] {
            b"0" => b"0",
            b"http" => b"http",
            b"https" => b"https",
            b"application/grpc" => b"application/grpc",
            _ => return self.spare.split().freeze(),
        };
        self.spare.clear();
        Bytes::from_static(constant)
    }

    fn append(&mut self, name: &[u8], value: Bytes) -> Option<()> {
        let mut value = HeaderValue::from_maybe_shared(value).ok()?;
        // Constants spare the most frequent names their validation, and non-standard ones an allocation.
        let name = match name {
            b"content-length" | b"Content-Length" => header::CONTENT_LENGTH,
            b"content-type" | b"Content-Type" => header::CONTENT_TYPE,
            b"date" | b"Date" => header::DATE,
            b"user-agent" => header::USER_AGENT,
            b"x-forwarded-for" => const { HeaderName::from_static("x-forwarded-for") },
            b"x-forwarded-port" => const { HeaderName::from_static("x-forwarded-port") },
            b"x-forwarded-host" => const { HeaderName::from_static("x-forwarded-host") },
            b"x-forwarded-proto" => const { HeaderName::from_static("x-forwarded-proto") },
            b"grpc-accept-encoding" => const { HeaderName::from_static("grpc-accept-encoding") },
            b"grpc-encoding" => const { HeaderName::from_static("grpc-encoding") },
            b"grpc-timeout" => const { HeaderName::from_static("grpc-timeout") },
            b"grpc-status" => const { HeaderName::from_static("grpc-status") },
            b"x-request-id" => {
                // An ID never repeats, so in the HPACK table it would only evict fields that do.
                value.set_sensitive(true);
                const { HeaderName::from_static("x-request-id") }
            }
            _ => HeaderName::from_bytes(name).ok()?,
        };
        self.map.try_append(name, value).ok().map(drop)
    }
}

impl FieldSink for Http2Fields {
    fn add_parts<'a>(&mut self, name: &[u8], parts: impl IntoIterator<Item = &'a [u8]>) {
        let value = self.keep(parts);
        self.is_valid &= self.append(name, value).is_some();
    }

    fn add_hop_by_hop(&mut self, _: &[u8], _: &[u8]) {}

    fn values(&self, name: &str) -> impl Iterator<Item = &[u8]> {
        self.map.get_all(name).into_iter().map(HeaderValue::as_bytes)
    }

    fn remove_if(&mut self, is_unwanted: impl Fn(&[u8]) -> bool) {
        while let Some(name) = self.map.keys().find(|name| is_unwanted(name.as_str().as_bytes())).cloned() {
            self.map.remove(name);
        }
    }
}

/// Converts a path and query. They are percent-encoded only if they are invalid as received.
fn path_and_query(text: Bytes) -> Option<PathAndQuery> {
    let encoded = || PathAndQuery::try_from(percent_encode(&text, UNWISE).to_string());
    PathAndQuery::from_maybe_shared(text.clone()).or_else(|_| encoded()).ok()
}
