//! Validation of trailer sections (RFC 9110 §6.5).

use crate::fields::{FIELDS_MAX, Name, hyphenated};
use crate::malformed::Malformed;

/// Checks that the CRLF-terminated `lines` are fields allowed in trailers. X-Request-Id is allowed because services
/// send it there.
pub fn check_trailer(lines: &[u8]) -> Result<(), Malformed> {
    check_names(lines, |name| {
        let frames = matches!(Name::of(&hyphenated(name)), Name::ContentLength | Name::TransferEncoding);
        !frames && (is_allowed_in_trailer(Name::of(name)) || Name::of(name) == Name::XRequestId)
    })
}

/// Checks request trailers. As in a request head, underscore spellings of reserved names are rejected too.
pub fn check_request_trailer(lines: &[u8]) -> Result<(), Malformed> {
    check_names(lines, |name| is_allowed_in_trailer(Name::of(&hyphenated(name))))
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
