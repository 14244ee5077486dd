//! Percent-encoding of non-ASCII bytes in request targets.
//!
//! Clients such as curl send these bytes unencoded. Some servers reject them, and others take 0x85 and 0xA0 for
//! whitespace in the request line. The encoded form means the same to all of them, and it is the form that routes match.

/// Returns `bytes` with every byte above 127 percent-encoded.
pub fn encode_non_ascii(bytes: &[u8]) -> Vec<u8> {
    const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
    let mut encoded = Vec::with_capacity(bytes.len());
    for &byte in bytes {
        match byte.is_ascii() {
            true => encoded.push(byte),
            false => encoded.extend([b'%', DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]]),
        }
    }
    encoded
}

/// Returns the request `head` with its target encoded, or `None` if the target is ASCII or missing.
pub fn encode_in_head(head: &[u8]) -> Option<Vec<u8>> {
    let line = &head[..memchr::memchr(b'\r', head)?];
    let mut spaces = memchr::memchr_iter(b' ', line);
    let (start, end) = (spaces.next()?, spaces.next()?);
    let target = &line[start..end];
    (!target.is_ascii()).then(|| [&head[..start], &encode_non_ascii(target), &head[end..]].concat())
}
