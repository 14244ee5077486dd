//! The envelope format for all data that the registry writes to disk or sends between nodes.
//!
//! Layout, little-endian: `magic u32 | kind u16 | version u16 | len u32 | crc32c u32 | payload`. The checksum covers
//! everything except the magic and itself, so both a flipped bit and a wrong kind are detected. The payload is the
//! bincode encoding of a struct that is frozen for its version. Bincode is positional, so adding a field requires a new
//! version. Only this file uses bincode or depends on the layout.

use serde::{Deserialize, Serialize};

/// The bytes `FLUX`.
const MAGIC: u32 = u32::from_le_bytes(*b"FLUX");

/// The size of the header.
pub const HEADER_BYTES: usize = 16;

/// The maximum payload size. Bounds the allocation that a corrupt or malicious length can cause. The largest valid
/// payload, a snapshot chunk, is much smaller.
pub const PAYLOAD_BYTES_MAX: usize = 16 << 20;

/// The type of an envelope's payload. Numbers are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kind(pub u16);

impl Kind {
    /// A replicated proposal.
    pub const COMMAND: Kind = Kind(1);
    /// An entry of the log.
    pub const ENTRY: Kind = Kind(2);
    /// The outcome of a proposal.
    pub const OUTCOME: Kind = Kind(3);
    /// The metadata of a snapshot.
    pub const SNAPSHOT_META: Kind = Kind(4);
    /// A chunk of a snapshot.
    pub const RECORDS: Kind = Kind(5);
    /// A vote.
    pub const VOTE: Kind = Kind(6);
    /// The cluster membership.
    pub const MEMBERSHIP: Kind = Kind(7);
    /// A node's own metadata.
    pub const META: Kind = Kind(8);
    /// The manifest, a file beside the database that is used to detect lost writes at the end of the log.
    pub const MANIFEST: Kind = Kind(9);
    /// A frame of log entries.
    pub const FRAME: Kind = Kind(10);
    /// A change to a database key.
    pub const CHANGE: Kind = Kind(11);
    /// The foreign part of an instance in a backup.
    pub const FOREIGN: Kind = Kind(12);
}

/// The reason that an envelope cannot be opened or decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The input is shorter than a header.
    #[error("envelope is too short: {have} bytes, expected at least {HEADER_BYTES}")]
    TooShort {
        /// The length of the input.
        have: usize,
    },
    /// The magic number is wrong: the input is not an envelope or was overwritten.
    #[error("not an envelope: magic {found:#010x}")]
    Magic {
        /// The value found instead of the magic number.
        found: u32,
    },
    /// An envelope of another kind.
    #[error("wrong envelope kind: found {found}, expected {expected}")]
    Kind {
        /// The expected kind.
        expected: u16,
        /// The kind found.
        found: u16,
    },
    /// The version is unsupported, usually because a newer release wrote the envelope.
    #[error("kind {kind} has version {found}; this program reads up to {known}")]
    Version {
        /// The envelope's kind.
        kind: u16,
        /// The version found.
        found: u16,
        /// The newest version this program reads.
        known: u16,
    },
    /// The payload is truncated or followed by extra bytes.
    #[error(
        "envelope of kind {kind} has the wrong length: header declares {said} payload bytes, found {have}"
    )]
    Length {
        /// The envelope's kind.
        kind: u16,
        /// The payload length in the header.
        said: usize,
        /// The number of bytes after the header.
        have: usize,
    },
    /// The checksum does not match.
    #[error("envelope of kind {kind} is damaged: checksum {found:#010x}, computed {computed:#010x}")]
    Crc {
        /// The envelope's kind, which may itself be corrupt.
        kind: u16,
        /// The checksum in the header.
        found: u32,
        /// The checksum computed from the data.
        computed: u32,
    },
    /// The checksum matches, but the payload does not decode as its kind and version.
    #[error("unreadable payload: {0}")]
    Payload(String),
}

/// Encodes `value` and wraps it in an envelope with `kind` and `version`.
///
/// # Panics
/// Panics if the payload exceeds [`PAYLOAD_BYTES_MAX`]. The caller must bound the size of `value`.
pub fn seal<T: Serialize>(kind: Kind, version: u16, value: &T) -> Vec<u8> {
    let mut sealed = Vec::with_capacity(SEALED_BYTES);
    sealed.resize(HEADER_BYTES, 0);
    feed(value, |bytes| sealed.extend_from_slice(bytes));
    let (header, payload) = sealed.split_at_mut(HEADER_BYTES);
    header.copy_from_slice(&header_of(kind, version, payload));
    sealed
}

/// The initial buffer capacity, which is enough for most envelopes.
const SEALED_BYTES: usize = 512;

/// Seals bytes that are already encoded. Panics as [`seal`] does.
pub fn seal_bytes(kind: Kind, version: u16, payload: &[u8]) -> Vec<u8> {
    [&header_of(kind, version, payload), payload].concat()
}

fn header_of(kind: Kind, version: u16, payload: &[u8]) -> [u8; HEADER_BYTES] {
    assert!(payload.len() <= PAYLOAD_BYTES_MAX, "payload of {} bytes, kind {}", payload.len(), kind.0);
    let mut header = [0; HEADER_BYTES];
    header[..4].copy_from_slice(&MAGIC.to_le_bytes());
    header[4..6].copy_from_slice(&kind.0.to_le_bytes());
    header[6..8].copy_from_slice(&version.to_le_bytes());
    header[8..12].copy_from_slice(&(payload.len() as u32).to_le_bytes());
    let crc = checksum(&header[4..12], payload);
    header[12..].copy_from_slice(&crc.to_le_bytes());
    header
}

/// Opens an envelope that must fill `bytes` exactly. Returns its version and payload.
pub fn open(bytes: &[u8], kind: Kind) -> Result<(u16, &[u8]), Error> {
    let (version, payload, rest) = open_prefix(bytes, kind)?;
    if !rest.is_empty() {
        let have = payload.len() + rest.len();
        return Err(Error::Length { kind: kind.0, said: payload.len(), have });
    }
    Ok((version, payload))
}

/// Opens the envelope at the start of `bytes`. Returns its version, its payload and what follows it.
pub fn open_prefix(bytes: &[u8], kind: Kind) -> Result<(u16, &[u8], &[u8]), Error> {
    let Some((header, body)) = bytes.split_first_chunk::<HEADER_BYTES>() else {
        return Err(Error::TooShort { have: bytes.len() });
    };
    let magic = u32::from_le_bytes([header[0], header[1], header[2], header[3]]);
    if magic != MAGIC {
        return Err(Error::Magic { found: magic });
    }
    let found_kind = u16::from_le_bytes([header[4], header[5]]);
    if found_kind != kind.0 {
        return Err(Error::Kind { expected: kind.0, found: found_kind });
    }
    let version = u16::from_le_bytes([header[6], header[7]]);
    let len = u32::from_le_bytes([header[8], header[9], header[10], header[11]]) as usize;
    if len > body.len() || len > PAYLOAD_BYTES_MAX {
        return Err(Error::Length { kind: kind.0, said: len, have: body.len() });
    }
    let (payload, rest) = body.split_at(len);
    let found = u32::from_le_bytes([header[12], header[13], header[14], header[15]]);
    let computed = checksum(&header[4..12], payload);
    if found != computed {
        return Err(Error::Crc { kind: kind.0, found, computed });
    }
    Ok((version, payload, rest))
}

/// Encodes `value` as a payload.
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    bincode::serde::encode_to_vec(value, config())
        .expect("payload types have known lengths and no skipped fields")
}

/// Encodes `value` and passes the bytes to `take` in pieces.
pub fn feed<T: Serialize>(value: &T, take: impl FnMut(&[u8])) {
    struct Pieces<F>(F);

    impl<F: FnMut(&[u8])> bincode::enc::write::Writer for Pieces<F> {
        fn write(&mut self, bytes: &[u8]) -> Result<(), bincode::error::EncodeError> {
            (self.0)(bytes);
            Ok(())
        }
    }

    bincode::serde::encode_into_writer(value, Pieces(take), config())
        .expect("payload types have known lengths and no skipped fields")
}

/// Decodes a payload as `T`. Trailing bytes are an error.
pub fn decode<'a, T: Deserialize<'a>>(payload: &'a [u8]) -> Result<T, Error> {
    let (value, read) = bincode::serde::borrow_decode_from_slice(payload, config())
        .map_err(|error| Error::Payload(error.to_string()))?;
    if read != payload.len() {
        return Err(Error::Payload(format!("{} bytes follow the value", payload.len() - read)));
    }
    Ok(value)
}

/// Checks that `found` is between 1 and `known`, the latest supported version of `kind`.
pub fn require_version(kind: Kind, found: u16, known: u16) -> Result<(), Error> {
    if found == 0 || found > known {
        return Err(Error::Version { kind: kind.0, found, known });
    }
    Ok(())
}

/// Little-endian, fixed-width integers: the format of bincode 1, which other crates read too.
fn config() -> impl bincode::config::Config {
    bincode::config::legacy().with_limit::<PAYLOAD_BYTES_MAX>()
}

fn checksum(header: &[u8], payload: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(header), payload)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn layout_is_frozen() {
        let sealed = seal(Kind::META, 3, &(7u32, "ab".to_owned()));
        let hex: String = sealed.iter().map(|byte| format!("{byte:02x}")).collect();
        expect_test::expect!["464c5558080003000e0000007ee886f10700000002000000000000006162"].assert_eq(&hex);
    }

    #[test]
    fn detects_every_flipped_bit() {
        let sealed = seal(Kind::VOTE, 1, &(1u64, 2u64));
        for bit in 0..sealed.len() * 8 {
            let mut damaged = sealed.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            open(&damaged, Kind::VOTE).expect_err("a flipped bit was not detected");
        }
    }

    #[test]
    fn detects_truncation_and_trailing_bytes() {
        let sealed = seal(Kind::FRAME, 1, &vec![1u8; 40]);
        for len in 0..sealed.len() {
            open(&sealed[..len], Kind::FRAME).expect_err("a truncation was not detected");
        }
        let mut longer = sealed.clone();
        longer.push(0);
        assert!(matches!(open(&longer, Kind::FRAME), Err(Error::Length { .. })));
        let (_, payload, rest) =
            open_prefix(&longer, Kind::FRAME).expect("open_prefix allows trailing bytes");
        assert_eq!((decode::<Vec<u8>>(payload), rest), (Ok(vec![1u8; 40]), &[0u8][..]));
    }

    #[test]
    fn oversized_length_is_rejected() {
        let payload = encode(&u64::MAX);
        assert!(matches!(decode::<Vec<u8>>(&payload), Err(Error::Payload(_))));
    }

    proptest! {
        #[test]
        fn seal_and_open_round_trip(kind: u16, version: u16, payload: Vec<u8>) {
            let sealed = seal_bytes(Kind(kind), version, &payload);
            prop_assert_eq!(open(&sealed, Kind(kind)), Ok((version, &payload[..])));
        }

        #[test]
        fn never_panics(bytes: Vec<u8>) {
            let _ = open(&bytes, Kind::ENTRY);
            let _ = decode::<Vec<(u64, String)>>(&bytes);
        }
    }
}
