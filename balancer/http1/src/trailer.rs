//! Validation of trailer sections (RFC 9110 §6.5).

use crate::fields::{FIELDS_MAX, Name, hyphenated};
use crate::malformed::Malformed;

/// Whether `lines`, each with its end, are fields that may stand after a body. Services name the request there, too.
pub fn check_trailer(lines: &[u8]) -> Result<(), Malformed> {
    check_names(lines, |name| {
        let frames = matches!(Name::of(&hyphenated(name)), Name::ContentLength | Name::TransferEncoding);
        !frames && (is_allowed_in_trailer(Name::of(name)) || Name::of(name) == Name::XRequestId)
    })
}

/// The same after a request's body, where none may be another one behind a gateway interface either, as in a request's head.
pub fn check_request_trailer(lines: &[u8]) -> Result<(), Malformed> {
    check_names(lines, |name| is_allowed_in_trailer(Name::of(&hyphenated(name))))
}

fn check_names(lines: &[u8], may: impl Fn(&[u8]) -> bool) -> Result<(), Malformed> {
    if lines.is_empty() {
        return Ok(());
    }
    let whole = [lines, b"\r\n"].concat();
    let mut room = [httparse::EMPTY_HEADER; FIELDS_MAX];
    match httparse::parse_headers(&whole, &mut room) {
        Ok(httparse::Status::Complete((n, fields)))
            if n == whole.len() && fields.iter().all(|f| may(f.name.as_bytes())) =>
        {
            Ok(())
        }
        _ => Err(Malformed::Trailer),
    }
}

/// Fields that may not stand after a body: whoever merges them into the head would frame, route or authorise the
/// message anew (RFC 9110 §6.5.1).
fn is_allowed_in_trailer(name: Name) -> bool {
    name == Name::Other || name == Name::Date
}
