//! Serialisation of status lines and header fields.

/// Writes the first line of a response.
#[inline]
pub fn write_status_line(out: &mut Vec<u8>, is_http11: bool, status: http::StatusCode, reason: &[u8]) {
    out.extend_from_slice(if is_http11 { b"HTTP/1.1 " } else { b"HTTP/1.0 " });
    out.extend_from_slice(status.as_str().as_bytes());
    out.push(b' ');
    out.extend_from_slice(reason);
    out.extend_from_slice(b"\r\n");
}

/// Writes one field line, including the CRLF.
#[inline(always)] // Most names are constants, so inlining avoids a call to copy them.
pub fn write_field(out: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    out.extend_from_slice(name);
    out.extend_from_slice(b": ");
    out.extend_from_slice(value);
    out.extend_from_slice(b"\r\n");
}
