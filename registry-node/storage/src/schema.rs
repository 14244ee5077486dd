//! The keys of the database, and the encoding of the values that the store itself keeps under them.

use std::io;

use bytes::Bytes;
use registry_envelope::{self as envelope, Kind};
use serde::{Deserialize, Serialize};

use super::disk::{Disk, Tree, invalid_data};

pub(super) const FORMAT_KEY: &[u8] = b"format";
pub(super) const PURGED_KEY: &[u8] = b"purged";
/// Where the pointer to the snapshot lies in [`Tree::Meta`]; for tests that read along on a disk.
pub const SNAPSHOT_KEY: &[u8] = b"snapshot";

/// Where the numbered vote lies in [`Tree::Meta`]; for tests that read along on a disk, with [`vote_in`].
pub const VOTE_KEY: &[u8] = b"ballot";

/// Points at the chunks of the newest whole snapshot.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct SnapshotPointer {
    pub generation: u64,
    /// The last log index it holds.
    pub index: u64,
    pub chunks: u32,
    /// Checksum over all chunks, in order.
    pub crc: u32,
    pub meta: Vec<u8>,
}

/// A vote and its number: of two, the higher one is newer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct VersionedVote {
    pub number: u64,
    pub vote: Vec<u8>,
}

/// Seals a value of the store's own.
pub(super) fn seal<T: Serialize>(value: &T) -> Vec<u8> {
    envelope::seal(Kind::META, 1, value)
}

pub(super) fn unseal<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, envelope::Error> {
    let (_, payload) = envelope::open(bytes, Kind::META)?;
    envelope::decode(payload)
}

/// The version of everything on a disk; none if there is nothing yet.
pub(super) fn read_format(disk: &impl Disk) -> io::Result<Option<u32>> {
    let found = disk.get(Tree::Meta, FORMAT_KEY)?.map(|bytes| unseal(&bytes)).transpose();
    found.map_err(|error| invalid_data(format!("the format mark: {error}")))
}

/// The caller's vote in a value under [`VOTE_KEY`].
pub fn vote_in(bytes: &[u8]) -> Option<Vec<u8>> {
    unseal::<VersionedVote>(bytes).ok().map(|versioned_vote| versioned_vote.vote)
}

/// Where the newest whole snapshot lies; the inner error says what is wrong with that.
pub(super) fn read_pointer(disk: &impl Disk) -> io::Result<Result<Option<SnapshotPointer>, String>> {
    let pointer = disk.get(Tree::Meta, SNAPSHOT_KEY)?.map(|bytes| unseal(&bytes)).transpose();
    Ok(pointer.map_err(|error| format!("the snapshot's pointer: {error}")))
}

/// The last log index that the snapshot behind a pointer holds.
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
    chunks.iter().fold(0, |crc, chunk| crc32c::crc32c_append(crc, chunk))
}
