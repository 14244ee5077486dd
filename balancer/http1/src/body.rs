//! Body framing and decoding.
//!
//! Data is returned as ranges of the input, so forwarding needs no copy. Chunked bodies are fully decoded and encoded
//! again. The sender's chunk sizes, extensions and line endings are never forwarded, so the next hop cannot parse them
//! differently.

use std::ops::Range;

use crate::fields::is_token;
use crate::malformed::Malformed;
use crate::trailer::{TRAILER_BYTES_MAX, check_trailer};

/// How a body is delimited (RFC 9112 §6.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framing {
    /// No body.
    Empty,
    /// A Content-Length. A length of zero is forwarded too.
    Length(u64),
    /// Chunked transfer coding.
    Chunked,
    /// The body ends when the connection closes. Responses only.
    UntilClose,
}

/// Maximum hex digits in a chunk size. One fewer than fit in 64 bits, so that sums cannot overflow.
const SIZE_DIGITS_MAX: u8 = 15;

/// Maximum bytes of chunk extensions per body. Extensions are rarely used, and many of them only waste CPU time.
const EXTENSION_BYTES_MAX: u16 = 4096;

/// Maximum data ranges per call. A body with many tiny chunks takes several calls.
pub const PIECES_MAX: usize = 16;

/// An incremental decoder for one body.
#[derive(Clone, Debug)]
pub struct BodyDecoder {
    state: State,
    extensions: u16,
    trailer: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Length(u64),
    UntilClose,
    Size { size: u64, digits: u8 },
    Extension { size: u64, place: Extension },
    SizeEnd { size: u64 },
    Data { left: u64 },
    DataReturn,
    DataEnd,
    Trailer,
    Done,
}

/// The position in `*( ";" name [ "=" ( token / quoted-string ) ] )` (RFC 9112 §7.1.1). Whitespace is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Extension {
    /// Expects the first byte of a name or value.
    Begin(Part),
    Within(Part),
    Quoted,
    /// After a backslash.
    Escaped,
    Unquoted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Name,
    Value,
}

/// The ranges of the input that contain body data.
#[derive(Clone, Debug, Default)]
pub struct BodyRanges {
    places: [(usize, usize); PIECES_MAX],
    count: usize,
}

impl BodyRanges {
    /// Returns the ranges in order. No range is empty.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = Range<usize>> + '_ {
        self.places[..self.count].iter().map(|&(from, to)| from..to)
    }

    /// Returns the total number of data bytes.
    #[inline]
    pub fn len(&self) -> usize {
        self.iter().map(|r| r.len()).sum()
    }

    /// Whether there are no ranges.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Removes all ranges.
    #[inline]
    pub fn clear(&mut self) {
        self.count = 0;
    }

    fn is_full(&self) -> bool {
        self.count == PIECES_MAX
    }

    fn push(&mut self, from: usize, to: usize) {
        if from < to {
            self.places[self.count] = (from, to);
            self.count += 1;
        }
    }
}

impl BodyDecoder {
    /// Creates a decoder for a body with the given framing.
    #[inline]
    pub fn new(framing: Framing) -> BodyDecoder {
        let state = match framing {
            Framing::Empty | Framing::Length(0) => State::Done,
            Framing::Length(left) => State::Length(left),
            Framing::Chunked => State::Size { size: 0, digits: 0 },
            Framing::UntilClose => State::UntilClose,
        };
        BodyDecoder { state, extensions: 0, trailer: Vec::new() }
    }

    /// Whether the body is complete. Always false for [`Framing::UntilClose`].
    #[inline]
    pub fn is_done(&self) -> bool {
        self.state == State::Done
    }

    /// Whether the body ends when the connection closes.
    #[inline]
    pub fn ends_with_connection(&self) -> bool {
        self.state == State::UntilClose
    }

    /// Returns how many bytes of an incomplete body with a Content-Length are still to come.
    #[inline]
    pub fn remaining(&self) -> Option<u64> {
        if let State::Length(left) = self.state { Some(left) } else { None }
    }

    /// Records that `len` bytes were forwarded without being decoded.
    ///
    /// # Panics
    /// If `len` exceeds [`BodyDecoder::remaining`].
    pub fn skip(&mut self, len: usize) {
        let left = self.remaining().and_then(|left| left.checked_sub(len as u64));
        self.state = match left.expect("only the remaining bytes of a Content-Length are skipped") {
            0 => State::Done,
            left => State::Length(left),
        };
    }

    /// Ends the body after `left` more bytes. This is for a body whose end is signalled outside its data, as in HTTP/2.
    pub fn end_after(&mut self, left: u64) {
        *self = BodyDecoder::new(Framing::Length(left));
    }

    /// Returns the trailer lines of a complete body, without the final empty line.
    #[inline]
    pub fn trailer(&self) -> &[u8] {
        &self.trailer
    }

    /// Decodes `input`, appends its data ranges to `pieces` and returns the number of bytes consumed. Input is left
    /// over only if the body is complete or `pieces` is full.
    pub fn decode(&mut self, input: &[u8], pieces: &mut BodyRanges) -> Result<usize, Malformed> {
        let mut at = 0;
        while at < input.len() && !pieces.is_full() {
            match self.state {
                State::Done => break,
                State::UntilClose => {
                    pieces.push(at, input.len());
                    at = input.len();
                }
                State::Length(left) => {
                    let n = data(left, &input[at..]);
                    pieces.push(at, at + n);
                    at += n;
                    self.state = match left - n as u64 {
                        0 => State::Done,
                        left => State::Length(left),
                    };
                }
                State::Data { left } => {
                    let n = data(left, &input[at..]);
                    pieces.push(at, at + n);
                    at += n;
                    self.state = match left - n as u64 {
                        0 => State::DataReturn,
                        left => State::Data { left },
                    };
                }
                State::Trailer => at += self.take_trailer(&input[at..])?,
                framing => {
                    self.state = self.step(framing, input[at])?;
                    at += 1;
                }
            }
        }
        Ok(at)
    }

    /// Processes one byte of chunk framing.
    fn step(&mut self, state: State, byte: u8) -> Result<State, Malformed> {
        Ok(match (state, byte) {
            (State::Size { size, digits }, b) if b.is_ascii_hexdigit() => {
                if digits == SIZE_DIGITS_MAX {
                    return Err(Malformed::ChunkSize);
                }
                let digit = (b as char).to_digit(16).unwrap_or_default();
                State::Size { size: size << 4 | u64::from(digit), digits: digits + 1 }
            }
            (State::Size { size, digits: 1.. }, b'\r') => State::SizeEnd { size },
            (State::Size { size, digits: 1.. }, b';') => {
                State::Extension { size, place: Extension::Begin(Part::Name) }
            }
            (State::Size { .. }, _) => return Err(Malformed::ChunkSize),
            (State::Extension { size, place }, b) => {
                self.extensions += 1;
                if self.extensions > EXTENSION_BYTES_MAX {
                    return Err(Malformed::ChunkExtension);
                }
                extension(size, place, b)?
            }
            (State::SizeEnd { size: 0 }, b'\n') => State::Trailer,
            (State::SizeEnd { size }, b'\n') => State::Data { left: size },
            (State::SizeEnd { .. }, _) => return Err(Malformed::ChunkSize),
            (State::DataReturn, b'\r') => State::DataEnd,
            (State::DataEnd, b'\n') => State::Size { size: 0, digits: 0 },
            (State::DataReturn | State::DataEnd, _) => return Err(Malformed::ChunkEnd),
            (State::Length(_) | State::UntilClose | State::Data { .. } | State::Trailer | State::Done, _) => {
                unreachable!("{state:?} is not a chunk framing state")
            }
        })
    }

    /// Buffers at most one line of the trailer section. Returns the number of bytes consumed.
    fn take_trailer(&mut self, input: &[u8]) -> Result<usize, Malformed> {
        let end = memchr::memchr(b'\n', input).map_or(input.len(), |at| at + 1);
        self.trailer.extend_from_slice(&input[..end]);
        let lines = &self.trailer;
        if lines.len() > TRAILER_BYTES_MAX || lines.ends_with(b"\n") && !lines.ends_with(b"\r\n") {
            return Err(Malformed::Trailer);
        }
        if lines == b"\r\n" || lines.ends_with(b"\r\n\r\n") {
            self.trailer.truncate(self.trailer.len() - 2);
            check_trailer(&self.trailer)?;
            self.state = State::Done;
        }
        Ok(end)
    }
}

/// Returns how many bytes of `input` are data when `left` bytes remain.
fn data(left: u64, input: &[u8]) -> usize {
    usize::try_from(left).map_or(input.len(), |left| left.min(input.len()))
}

fn extension(size: u64, place: Extension, byte: u8) -> Result<State, Malformed> {
    use Extension::{Begin, Escaped, Quoted, Unquoted, Within};
    let place = match (place, byte) {
        (Begin(part) | Within(part), b) if is_token(b) => Within(part),
        (Begin(Part::Value), b'"') => Quoted,
        (Within(Part::Name), b'=') => Begin(Part::Value),
        (Within(_) | Unquoted, b';') => Begin(Part::Name),
        (Within(_) | Unquoted, b'\r') => return Ok(State::SizeEnd { size }),
        (Quoted, b'"') => Unquoted,
        (Quoted, b'\\') => Escaped,
        (Quoted | Escaped, b'\t' | b' '..=b'~' | 0x80..) => Quoted,
        _ => return Err(Malformed::ChunkExtension),
    };
    Ok(State::Extension { size, place })
}

/// Formats the size line for a chunk of `len` bytes into `buffer`.
pub fn chunk_header(len: usize, buffer: &mut [u8; 18]) -> &[u8] {
    let mut at = 16;
    let mut left = len;
    buffer[16..].copy_from_slice(b"\r\n");
    while left > 0 || at == 16 {
        at -= 1;
        buffer[at] = b"0123456789abcdef"[left & 15];
        left >>= 4;
    }
    &buffer[at..]
}
