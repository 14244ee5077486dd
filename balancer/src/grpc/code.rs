//! gRPC status codes, and the code that a client derives from each way in which a call can end.

use balancer_http1::Response;
use http::StatusCode;

/// A gRPC status code from 0 to 16.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Code(u8);

impl Code {
    const CANCELLED: Code = Code(1);
    /// Also stands for a status that is missing or undefined.
    pub const UNKNOWN: Code = Code(2);
    /// The call timed out.
    pub const DEADLINE_EXCEEDED: Code = Code(4);
    const PERMISSION_DENIED: Code = Code(7);
    const RESOURCE_EXHAUSTED: Code = Code(8);
    const UNIMPLEMENTED: Code = Code(12);
    /// The server or the protocol is broken.
    pub const INTERNAL: Code = Code(13);
    /// The client may try again.
    pub const UNAVAILABLE: Code = Code(14);
    const UNAUTHENTICATED: Code = Code(16);

    /// Parses the value of `grpc-status`. Returns `None` unless gRPC defines it.
    pub fn parse(value: &[u8]) -> Option<Code> {
        match *value {
            [digit @ b'0'..=b'9'] => Some(Code(digit - b'0')),
            [b'1', digit @ b'0'..=b'6'] => Some(Code(10 + digit - b'0')),
            _ => None,
        }
    }

    /// Returns the number on the wire.
    pub fn number(self) -> u8 {
        self.0
    }

    /// Returns the name that gRPC gives the code.
    pub fn name(self) -> &'static str {
        const NAMES: &str = "OK CANCELLED UNKNOWN INVALID_ARGUMENT DEADLINE_EXCEEDED NOT_FOUND ALREADY_EXISTS PERMISSION_DENIED \
            RESOURCE_EXHAUSTED FAILED_PRECONDITION ABORTED OUT_OF_RANGE UNIMPLEMENTED INTERNAL UNAVAILABLE DATA_LOSS UNAUTHENTICATED";
        NAMES.split(' ').nth(self.0.into()).unwrap_or("UNKNOWN")
    }

    /// Whether the code maps to a 5xx.
    pub fn is_server_error(self) -> bool {
        flux_records::observations::is_grpc_server_error(self.0)
    }

    /// Follows gRPC's "HTTP to gRPC Status Code Mapping".
    fn of_http(status: StatusCode) -> Code {
        match status.as_u16() {
            400 => Code::INTERNAL,
            401 => Code::UNAUTHENTICATED,
            403 => Code::PERMISSION_DENIED,
            404 => Code::UNIMPLEMENTED,
            429 | 502..=504 => Code::UNAVAILABLE,
            _ => Code::UNKNOWN,
        }
    }

    /// Maps the status of a local reply. The balancer knows more than a client about timeouts and oversized requests.
    pub fn of_local_reply(status: StatusCode) -> Code {
        match status {
            StatusCode::GATEWAY_TIMEOUT | StatusCode::REQUEST_TIMEOUT => Code::DEADLINE_EXCEEDED,
            StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE | StatusCode::PAYLOAD_TOO_LARGE => {
                Code::RESOURCE_EXHAUSTED
            }
            _ => Code::of_http(status),
        }
    }

    /// Maps the code of RST_STREAM, as "gRPC over HTTP2" does.
    pub fn of_reset(reason: h2::Reason) -> Code {
        match reason {
            h2::Reason::CANCEL => Code::CANCELLED,
            h2::Reason::REFUSED_STREAM => Code::UNAVAILABLE,
            h2::Reason::ENHANCE_YOUR_CALM => Code::RESOURCE_EXHAUSTED,
            h2::Reason::INADEQUATE_SECURITY => Code::PERMISSION_DENIED,
            _ => Code::INTERNAL,
        }
    }
}

/// The gRPC status of a request, as its client sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallStatus {
    /// The request is not a gRPC call.
    NoCall,
    /// The client has no status yet.
    Open,
    /// The client has this status.
    Ended(Code),
}

impl CallStatus {
    /// Ends an open call. Has no effect otherwise.
    pub fn end(&mut self, code: Code) {
        if *self == CallStatus::Open {
            *self = CallStatus::Ended(code);
        }
    }

    /// Ends an open call if the head of `response` does.
    pub fn read_head(&mut self, response: &Response) {
        if *self != CallStatus::Open {
            return;
        }
        match response.fields.get_all(b"grpc-status").next() {
            Some(value) => self.end(Code::parse(value).unwrap_or(Code::UNKNOWN)),
            None if response.status != StatusCode::OK => self.end(Code::of_http(response.status)),
            None => {}
        }
    }

    /// Returns the status of a finished request. If the call is still open, its client has left.
    pub fn code(self) -> Option<Code> {
        match self {
            CallStatus::NoCall => None,
            CallStatus::Open => Some(Code::CANCELLED),
            CallStatus::Ended(code) => Some(code),
        }
    }
}
