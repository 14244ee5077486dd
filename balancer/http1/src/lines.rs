//! Finds the end of a message head in one pass over the incoming bytes.
//!
//! A head is parsed only once it is complete. Otherwise a client that sends one byte at a time would cause one parse
//! per byte. Errors that need no parsing are reported immediately, so a client that sends TLS or bare line feeds does
//! not have to wait for a timeout.

use std::ops::Range;

use crate::fields::is_token;
use crate::malformed::Malformed;

/// An incremental search for the end of a head. Use a new scanner for each head.
#[derive(Clone, Copy, Debug, Default)]
pub struct HeadScanner {
    /// Number of bytes already scanned.
    seen: usize,
    /// Start of the current, incomplete line.
    line: usize,
    /// Start of the head, after any leading empty lines (RFC 9112 §2.2).
    start: usize,
}

impl HeadScanner {
    /// Scans the new part of `bytes`, which holds all input since the previous head. Returns the range of the head,
    /// including the final empty line, once it is complete. A head longer than `max` bytes is an error.
    pub fn scan(&mut self, bytes: &[u8], max: usize) -> Result<Option<Range<usize>>, Malformed> {
        if bytes.is_empty() {
            return Ok(None);
        }
        let within = &bytes[..bytes.len().min(max)];
        self.check_first(within)?;
        let fresh = within.get(self.seen..).unwrap_or_default();
        for at in memchr::memchr_iter(b'\n', fresh).map(|at| self.seen + at) {
            if at == 0 || within[at - 1] != b'\r' {
                return Err(Malformed::BareLineFeed);
            }
            let (is_empty, is_first) = (at - 1 == self.line, at - 1 == self.start);
            self.line = at + 1;
            if is_empty && is_first {
                self.start = at + 1;
                self.check_first(within)?;
            } else if is_empty {
                return Ok(Some(self.start..at + 1));
            }
        }
        self.seen = within.len();
        match bytes.len() > max {
            true => Err(Malformed::TooLong),
            false => Ok(None),
        }
    }

    /// Rejects a first byte that cannot start a method or version. The usual cause is a TLS handshake.
    fn check_first(&self, bytes: &[u8]) -> Result<(), Malformed> {
        match bytes.get(self.start) {
            Some(&first) if !is_token(first) && !b"\r\n".contains(&first) => Err(Malformed::StartLine),
            _ => Ok(()),
        }
    }
}
