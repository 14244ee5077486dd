//! The keys of the database, and the encoding of the values that the store itself keeps under them.

use std::io;

use bytes::Bytes;
use registry_envelope::{self as envelope, Kind};
use serde::{Deserialize, Serialize};

use super::disk::{Disk, Tree, invalid_data};

pub(super) const FORMAT_KEY: &[u8] = b"format";
pub(super) const PURGED_KEY: &[u8] = b"purged";
/// The key of the snapshot pointer in [`Tree::Meta`]. Public for tests that observe disk writes.
pub const SNAPSHOT_KEY: &[u8] = b"snapshot";

/// The key of the numbered vote in [`Tree::Meta`]. Public for tests that observe disk writes; see [`vote_in`].
pub const VOTE_KEY: &[u8] = b"ballot";

/// Points at the chunks of the newest complete snapshot.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct SnapshotPointer {
    pub generation: u64,
    /// The last log index that the snapshot covers.
    pub index: u64,
    pub chunks: u32,
    /// Checksum over all chunks, in order.
    pub crc: u32,
    pub meta: Vec<u8>,
}

/// A vote with a sequence number. A higher number is newer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct VersionedVote {
    pub number: u64,
    pub vote: Vec<u8>,
}

/// Encodes one of the store's own metadata values in a checksummed envelope.
pub(super) fn seal<T: Serialize>(value: &T) -> Vec<u8> {
    envelope::seal(Kind::META, 1, value)
}

pub(super) fn unseal<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, envelope::Error> {
    let (_, payload) = envelope::open(bytes, Kind::META)?;
    envelope::decode(payload)
}

/// Reads the format version. Returns `None` for a new database.
pub(super) fn read_format(disk: &impl Disk) -> io::Result<Option<u32>> {
    let found = disk.get(Tree::Meta, FORMAT_KEY)?.map(|bytes| unseal(&bytes)).transpose();
    found.map_err(|error| invalid_data(format!("invalid format marker: {error}")))
}

/// The caller's vote in a value under [`VOTE_KEY`].
pub fn vote_in(bytes: &[u8]) -> Option<Vec<u8>> {
    unseal::<VersionedVote>(bytes).ok().map(|versioned_vote| versioned_vote.vote)
}

/// Reads the snapshot pointer. The inner error describes corruption.
pub(super) fn read_pointer(disk: &impl Disk) -> io::Result<Result<Option<SnapshotPointer>, String>> {
    let pointer = disk.get(Tree::Meta, SNAPSHOT_KEY)?.map(|bytes| unseal(&bytes)).transpose();
    Ok(pointer.map_err(|error| format!("invalid snapshot pointer: {error}")))
}

/// Decodes a snapshot pointer and returns the last log index that the snapshot covers.
pub fn snapshot_index_in(pointer: &[u8]) -> Result<u64, String> {
    unseal::<SnapshotPointer>(pointer).map(|pointer| pointer.index).map_err(|e| e.to_string())
}

pub(super) fn chunk_key(generation: u64, number: u32) -> [u8; 12] {
    let mut key = [0; 12];
    key[..8].copy_from_slice(&generation.to_be_bytes());
    key[8..].copy_from_slice(&number.to_be_bytes());
    key
}

pub(super) fn crc_of(chunks: &[Bytes]) -> u32 {
    continue_crc(0, chunks)
}

/// Extends `crc`, the checksum of the earlier chunks, over `chunks`.
pub(super) fn continue_crc(crc: u32, chunks: &[Bytes]) -> u32 {
    chunks.iter().fold(crc, |crc, chunk| crc32c::crc32c_append(crc, chunk))
}
