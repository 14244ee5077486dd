//! The on-disk encoding of log frames. A frame holds consecutive entries. This module does no I/O.
//!
//! A frame is one value in the `log` tree, keyed by its first index. It contains the previous frame's checksum, to
//! detect a missing or foreign frame, and its own checksum, to detect corruption. All integers are little-endian:
//!
//! ```text
//! magic u32 | version u16 | flags u16 | first u64 | count u32 | previous crc u32 | body length u32 | body | crc u32
//! body = count × (length u32 | entry)
//! ```
//!
//! The checksum covers everything before it.

use bytes::Bytes;

/// The maximum frame size.
pub const FRAME_BYTES_MAX: usize = 96 << 10;
/// Entries are packed into one frame up to this size, and a larger entry gets its own frame. Reading an entry reads its
/// whole frame.
pub const PACK_BYTES: usize = 8_000;
/// The largest entry that fits a frame.
pub const ENTRY_BYTES_MAX: usize = FRAME_BYTES_MAX - HEAD - 4 - 4;

const MAGIC: u32 = 0x464c_5831; // "FLX1"
const VERSION: u16 = 1;
const HEAD: usize = 4 + 2 + 2 + 8 + 4 + 4 + 4;

/// Why a frame cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The frame is shorter than a header, or its length differs from the header's.
    #[error("frame {key} is {actual} bytes long, not {expected}")]
    Length {
        /// The frame's key.
        key: u64,
        /// The length according to the header.
        expected: usize,
        /// The stored length.
        actual: usize,
    },
    /// The magic number is wrong.
    #[error("frame {key} has the invalid magic number {magic:#010x}")]
    Magic {
        /// The frame's key.
        key: u64,
        /// The first four bytes.
        magic: u32,
    },
    /// The frame was written by a newer binary.
    #[error(
        "frame {key} has format {version}, but this binary supports only up to {VERSION}: run the binary that wrote it, or a newer one"
    )]
    Version {
        /// The frame's key.
        key: u64,
        /// The version in the header.
        version: u16,
    },
    /// The checksum does not match.
    #[error("frame {key} is damaged: its checksum is {actual:#010x}, not {expected:#010x}")]
    Crc {
        /// The frame's key.
        key: u64,
        /// The stored checksum.
        expected: u32,
        /// The computed checksum.
        actual: u32,
    },
    /// The key is not the frame's first index, or the entries do not fill the body exactly.
    #[error("frame {key} does not match its header")]
    Inconsistent {
        /// The frame's key.
        key: u64,
    },
}

/// A decoded and verified frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    /// Index of the first entry.
    pub first: u64,
    /// Checksum of the frame before it when it was written; 0 for the first of a log.
    pub previous: u32,
    /// Its own checksum.
    pub crc: u32,
    /// The entries, at least one.
    pub entries: Vec<Bytes>,
}

impl Frame {
    /// Index of the last entry.
    pub fn last(&self) -> u64 {
        self.first + self.entries.len() as u64 - 1
    }
}

/// Encodes a frame and returns it with its checksum. `entries` must be non-empty and fit [`FRAME_BYTES_MAX`].
pub fn encode(first: u64, previous: u32, entries: &[Bytes]) -> (Vec<u8>, u32) {
    let body: usize = entries.iter().map(|e| 4 + e.len()).sum();
    assert!(
        !entries.is_empty() && HEAD + body + 4 <= FRAME_BYTES_MAX,
        "invalid frame size: {} entries, {body} bytes",
        entries.len()
    );
    let mut out = Vec::with_capacity(HEAD + body + 4);
    out.extend_from_slice(&MAGIC.to_le_bytes());
    out.extend_from_slice(&VERSION.to_le_bytes());
    out.extend_from_slice(&0u16.to_le_bytes());
    out.extend_from_slice(&first.to_le_bytes());
    out.extend_from_slice(&(entries.len() as u32).to_le_bytes());
    out.extend_from_slice(&previous.to_le_bytes());
    out.extend_from_slice(&(body as u32).to_le_bytes());
    for entry in entries {
        out.extend_from_slice(&(entry.len() as u32).to_le_bytes());
        out.extend_from_slice(entry);
    }
    let crc = crc32c::crc32c(&out);
    out.extend_from_slice(&crc.to_le_bytes());
    (out, crc)
}

/// Decodes and verifies the frame stored under `key`.
pub fn decode(key: u64, bytes: &Bytes) -> Result<Frame, Error> {
    if bytes.len() < HEAD + 4 {
        return Err(Error::Length { key, expected: HEAD + 4, actual: bytes.len() });
    }
    let u16_at = |at: usize| u16::from_le_bytes([bytes[at], bytes[at + 1]]);
    let u32_at = |at: usize| u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]]);
    if u32_at(0) != MAGIC {
        return Err(Error::Magic { key, magic: u32_at(0) });
    }
    if u16_at(4) > VERSION {
        return Err(Error::Version { key, version: u16_at(4) });
    }
    let expected = HEAD + u32_at(24) as usize + 4;
    if bytes.len() != expected {
        return Err(Error::Length { key, expected, actual: bytes.len() });
    }
    let (stored, actual) = (u32_at(expected - 4), crc32c::crc32c(&bytes[..expected - 4]));
    if stored != actual {
        return Err(Error::Crc { key, expected: stored, actual });
    }
    let first = u64::from(u32_at(8)) | u64::from(u32_at(12)) << 32;
    let entries = split(bytes.slice(HEAD..expected - 4), u32_at(16) as usize).filter(|_| first == key);
    let entries = entries.ok_or(Error::Inconsistent { key })?;
    Ok(Frame { first, previous: u32_at(20), crc: stored, entries })
}

/// The `count` entries that fill `body` exactly.
fn split(mut body: Bytes, count: usize) -> Option<Vec<Bytes>> {
    let mut entries = Vec::new();
    while body.len() >= 4 {
        let head = body.split_to(4);
        let length = u32::from_le_bytes([head[0], head[1], head[2], head[3]]) as usize;
        if body.len() < length {
            return None;
        }
        entries.push(body.split_to(length));
    }
    (body.is_empty() && entries.len() == count && count > 0).then_some(entries)
}
