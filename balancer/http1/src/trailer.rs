//! Validation of trailer sections (RFC 9110 §6.5).

use crate::fields::{FIELDS_MAX, Name, hyphenated, is_token};
use crate::malformed::Malformed;

/// Maximum size of a trailer section, equal to the default head limit. gRPC puts long error details in trailers.
pub const TRAILER_BYTES_MAX: usize = 64 * 1024;

/// Whether a response may have a trailer called `name`. X-Request-Id is allowed because services send it there.
pub fn is_response_trailer(name: &[u8]) -> bool {
    let frames = matches!(Name::of(&hyphenated(name)), Name::ContentLength | Name::TransferEncoding);
    !frames && (is_allowed_in_trailer(Name::of(name)) || Name::of(name) == Name::XRequestId)
}

/// Whether a request may have a trailer called `name`. As in a request head, underscore spellings of reserved names are
/// rejected too.
pub fn is_request_trailer(name: &[u8]) -> bool {
    is_allowed_in_trailer(Name::of(&hyphenated(name)))
}

/// Checks that the CRLF-terminated `lines` are fields allowed in trailers.
pub fn check_trailer(lines: &[u8]) -> Result<(), Malformed> {
    check_names(lines, is_response_trailer)
}

/// Like [`check_trailer`], for a request.
pub fn check_request_trailer(lines: &[u8]) -> Result<(), Malformed> {
    check_names(lines, is_request_trailer)
}

/// Checks already parsed trailers against the limits of HTTP/1, and their names with `may`. Each value must be
/// syntactically valid.
pub fn check_parsed_trailer<'a>(
    fields: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    may: impl Fn(&[u8]) -> bool,
) -> Result<(), Malformed> {
    let mut bytes = 0;
    for (nth, (name, value)) in fields.enumerate() {
        bytes += name.len() + value.len() + ": \r\n".len();
        if nth == FIELDS_MAX || bytes > TRAILER_BYTES_MAX || !name.iter().all(|&b| is_token(b)) || !may(name)
        {
            return Err(Malformed::Trailer);
        }
    }
    Ok(())
}

fn check_names(lines: &[u8], may: impl Fn(&[u8]) -> bool) -> Result<(), Malformed> {
    if lines.is_empty() {
        return Ok(());
    }
    let whole = [lines, b"\r\n"].concat();
    let mut buffer = [httparse::EMPTY_HEADER; FIELDS_MAX];
    match httparse::parse_headers(&whole, &mut buffer) {
        Ok(httparse::Status::Complete((n, fields)))
            if n == whole.len() && fields.iter().all(|f| may(f.name.as_bytes())) =>
        {
            Ok(())
        }
        _ => Err(Malformed::Trailer),
    }
}

/// Whether a field is allowed in trailers. A recipient that merged the other fields into the head could change the
/// framing, routing or authorisation of the message (RFC 9110 §6.5.1).
fn is_allowed_in_trailer(name: Name) -> bool {
    name == Name::Other || name == Name::Date
}
