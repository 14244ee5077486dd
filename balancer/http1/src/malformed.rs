//! The reasons for which the codec rejects a message.

/// The reason why a message was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// A line must end with both carriage return and line feed.
    #[error("line does not end with CRLF")]
    BareLineFeed,
    /// Not `method SP target SP version`, or not `version SP status SP reason`.
    #[error("invalid start line")]
    StartLine,
    /// The target has an invalid byte, or a form that the method does not allow.
    #[error("invalid request target")]
    Target,
    /// Neither HTTP/1.0 nor HTTP/1.1.
    #[error("unsupported HTTP version")]
    Version,
    /// An invalid name, whitespace around the name, a folded line or a control character.
    #[error("invalid header field")]
    Field,
    /// The head is longer than the limit.
    #[error("the head is too long")]
    TooLong,
    /// Too many fields, or too many options in `Connection`.
    #[error("too many header fields")]
    TooMany,
    /// HTTP/1.1 requires a Host header.
    #[error("missing Host header")]
    NoHost,
    /// Several Host headers make the host ambiguous.
    #[error("more than one Host header")]
    ManyHosts,
    /// Not `host[:port]`.
    #[error("invalid Host header")]
    BadHost,
    /// Content-Length is repeated, a list, signed, empty or too large.
    #[error("invalid Content-Length")]
    Length,
    /// The body has two framings, which is the classic request smuggling vector.
    #[error("both Content-Length and Transfer-Encoding")]
    TwoFramings,
    /// Only a single `chunked` is supported.
    #[error("unsupported Transfer-Encoding")]
    Coding,
    /// HTTP/1.0 has no Transfer-Encoding, so another parser might ignore it.
    #[error("Transfer-Encoding in HTTP/1.0")]
    OldCoding,
    /// Only `100-continue` is defined.
    #[error("unsupported Expect")]
    Expect,
    /// The size has no hex digits or too many, or is not followed by an extension or CRLF.
    #[error("invalid chunk size")]
    ChunkSize,
    /// An extension is not `;name` or `;name=value`, or the extensions exceed the size limit.
    #[error("invalid chunk extension")]
    ChunkExtension,
    /// The chunk data does not match the declared size.
    #[error("invalid chunk end")]
    ChunkEnd,
    /// A trailer field is malformed or not allowed in trailers.
    #[error("invalid trailer")]
    Trailer,
}

impl Malformed {
    /// Returns the status of the error response.
    pub fn status(self) -> http::StatusCode {
        match self {
            Malformed::TooLong | Malformed::TooMany => http::StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            Malformed::Version => http::StatusCode::HTTP_VERSION_NOT_SUPPORTED,
            Malformed::Expect => http::StatusCode::EXPECTATION_FAILED,
            _ => http::StatusCode::BAD_REQUEST,
        }
    }
}
