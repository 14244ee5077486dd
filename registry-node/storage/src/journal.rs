//! An append-only journal of key changes, written and synced by the thread that owns it.
//!
//! A record is an envelope of [`Kind::CHANGE`] with this little-endian payload:
//!
//! ```text
//! number u64 | tree u8 | removed u8 | key length u16 | key | value
//! ```
//!
//! Record numbers increase by one over the whole life of a journal, so gaps and stale records are detected. Records are
//! stored in append-only segment files:
//!
//! - A batch takes one write and one fsync. A segment grows in steps of [`GROWTH`], by zeros that are written with
//!   the batch. All other fsyncs then have no file metadata to commit, which would double their latency.
//! - A segment starts with a copy of all metadata values, so older segments are needed only for log frames. Frames
//!   are purged oldest first. Once a purge is durable, the oldest segments without live values are deleted.
//! - Opening modifies nothing. Bytes after the last complete record of the last segment are either a torn,
//!   unacknowledged batch or corruption, and the manifest decides which. Later writes go to a new segment.
//!
//! Segments are not recycled. With 1 KiB batches, an fsync takes as long in a growing file as in a recycled one, and
//! with 8 KiB batches 20% longer. That gain does not justify the risk of mistaking an old record for a new one.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use failpoints::Bug;
use registry_envelope::{self as envelope, HEADER_BYTES, Kind};

use super::{
    disk::{Disk, Tree, inject_io_error, invalid_data},
    pair::Pair,
};

#[cfg(test)]
mod tests;

/// The size at which a segment accepts no more batches. Larger segments would hold on to more reclaimable space.
/// Smaller ones would be created more often, at two fsyncs each. Unit tests use a small size to get many segments.
const SEGMENT_BYTES: u64 = if cfg!(test) { 32 << 10 } else { 8 << 20 };
/// The step by which a segment grows, 256 KiB. One fsync per step commits file metadata. A nearly empty store uses this
/// much disk space.
const GROWTH: u64 = SEGMENT_BYTES / 32;
/// The capacity that the batch buffer retains between batches.
const BATCH_BYTES: usize = 1 << 20;

const VERSION: u16 = 1;
const HEAD: usize = 8 + 1 + 1 + 2;

/// Keys and values, most of them frames of the log.
pub struct Journal {
    dir: PathBuf,
    /// Segment files by number. Writes go to the last one.
    segments: BTreeMap<u64, File>,
    values: BTreeMap<(Tree, Vec<u8>), ValueLocation>,
    /// The number of the next record.
    number: u64,
    /// Where the last segment's records end.
    end: u64,
    /// The file length of the last segment. The bytes after `end` are zero unless the segment is torn.
    length: u64,
    torn: bool,
    /// Records since the last sync. They will be written at `end`.
    batch: Vec<u8>,
}

/// The position of a value in a segment.
#[derive(Debug, Clone, Copy)]
struct ValueLocation {
    segment: u64,
    at: u64,
    length: usize,
}

/// How to handle corruption when opening a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Damage {
    /// Stop at the corruption. The result is a prefix of what was written.
    Refused,
    /// Skip the corruption and read every intact record.
    Skipped,
}

impl Journal {
    /// Opens or creates the journal in `dir`. The existing records are durable on return. Returns
    /// [`io::ErrorKind::InvalidData`] if records are missing before the end.
    pub fn open(dir: &Path, damage: Damage) -> io::Result<Self> {
        fs::create_dir_all(dir)?;
        let mut segments = BTreeMap::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            if let Some(number) = entry.file_name().to_str().and_then(|name| name.parse().ok()) {
                segments.insert(number, File::options().read(true).write(true).open(entry.path())?);
            }
        }
        let mut journal = Self {
            dir: dir.into(),
            segments: BTreeMap::new(),
            values: BTreeMap::new(),
            number: 0,
            end: 0,
            length: 0,
            torn: false,
            batch: Vec::new(),
        };
        for (number, file) in segments {
            journal.take(number, file, damage)?;
        }
        if let Some((_, last)) = journal.segments.last_key_value() {
            inject_io_error(last.sync_all())?;
        }
        inject_io_error(File::open(dir)?.sync_all())?;
        Ok(journal)
    }

    fn path(&self, segment: u64) -> PathBuf {
        self.dir.join(format!("{segment:08}"))
    }

    /// Indexes the records of the next segment.
    fn take(&mut self, segment: u64, file: File, damage: Damage) -> io::Result<()> {
        let bytes = fs::read(self.path(segment))?;
        let mut end = 0;
        while let Some((at, record)) = Record::next(&bytes, end, damage) {
            let first = self.segments.is_empty() && end == 0;
            if record.number != self.number && !first && damage == Damage::Refused {
                return Err(invalid_data(format!(
                    "journal record {} is missing: segment {segment:08} continues with {}",
                    self.number, record.number
                )));
            }
            end = at + record.length();
            self.number = record.number + 1;
            self.note(&record, segment, end as u64);
        }
        self.segments.insert(segment, file);
        (self.end, self.length) = (end as u64, bytes.len() as u64);
        self.torn = bytes[end..].iter().any(|byte| *byte != 0);
        Ok(())
    }

    /// Updates the index for a record that ends at offset `end`.
    fn note(&mut self, record: &Record<'_>, segment: u64, end: u64) {
        let key = (record.tree, record.key.to_vec());
        match record.value {
            Some(value) => {
                let location = ValueLocation { segment, at: end - value.len() as u64, length: value.len() };
                self.values.insert(key, location);
            }
            None => drop(self.values.remove(&key)),
        }
    }

    fn read(&self, location: ValueLocation) -> io::Result<Vec<u8>> {
        let (last, _) = self.segments.last_key_value().expect("a stored value implies a segment");
        if location.segment == *last && location.at >= self.end {
            let at = (location.at - self.end) as usize;
            return Ok(self.batch[at..at + location.length].to_vec());
        }
        let mut value = vec![0; location.length];
        self.segments[&location.segment].read_exact_at(&mut value, location.at)?;
        Ok(value)
    }

    fn write(&mut self, tree: Tree, key: &[u8], value: Option<&[u8]>) -> io::Result<()> {
        let full = self.segments.is_empty() || self.torn || self.end >= SEGMENT_BYTES;
        if full && self.batch.is_empty() {
            self.begin_segment()?;
        }
        self.append(tree, key, value);
        Ok(())
    }

    fn append(&mut self, tree: Tree, key: &[u8], value: Option<&[u8]>) {
        let record = Record { number: self.number, tree, key, value };
        self.number += 1;
        self.batch.extend_from_slice(&record.encode());
        let (&segment, _) = self.segments.last_key_value().expect("a segment is open");
        self.note(&record, segment, self.end + self.batch.len() as u64);
    }

    /// Starts a segment with a copy of all metadata values, and deletes the segments without live values.
    fn begin_segment(&mut self) -> io::Result<()> {
        let meta: Vec<Pair> = self.scan(Tree::Meta, &[]).collect::<io::Result<_>>()?;
        let segment = self.segments.last_key_value().map_or(1, |(last, _)| last + 1);
        let file = File::options().create_new(true).read(true).write(true).open(self.path(segment));
        self.segments.insert(segment, inject_io_error(file)?);
        (self.end, self.length, self.torn) = (0, 0, false);
        meta.iter().for_each(|(key, value)| self.append(Tree::Meta, key, Some(value)));
        self.sync()?;
        inject_io_error(File::open(&self.dir)?.sync_all())?;
        self.delete_old_segments()
    }

    /// Deletes the oldest segments that hold no live value. All removals must already be synced.
    pub fn delete_old_segments(&mut self) -> io::Result<()> {
        let Some((&last, _)) = self.segments.last_key_value() else { return Ok(()) };
        let oldest = self.values.values().map(|location| location.segment).min().unwrap_or(last);
        // Oldest first: a removal record must outlive the value that it removed.
        while let Some(entry) = self.segments.first_entry().filter(|entry| *entry.key() < oldest) {
            let (segment, _) = entry.remove_entry();
            inject_io_error(fs::remove_file(self.path(segment)))?;
        }
        Ok(())
    }
}

impl Disk for Journal {
    fn put(&mut self, tree: Tree, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.write(tree, key, Some(value))
    }

    fn remove(&mut self, tree: Tree, key: &[u8]) -> io::Result<()> {
        if self.values.contains_key(&(tree, key.to_vec())) { self.write(tree, key, None) } else { Ok(()) }
    }

    fn get(&self, tree: Tree, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.values.get(&(tree, key.to_vec())).map(|location| self.read(*location)).transpose()
    }

    fn scan(&self, tree: Tree, prefix: &[u8]) -> Box<dyn Iterator<Item = io::Result<Pair>> + '_> {
        let prefix = prefix.to_vec();
        let from = self.values.range((tree, prefix.clone())..);
        let found = from.take_while(move |((of, key), _)| *of == tree && key.starts_with(&prefix));
        Box::new(found.map(|((_, key), location)| Ok((key.clone(), self.read(*location)?))))
    }

    fn sync(&mut self) -> io::Result<()> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let (_, file) = self.segments.last_key_value().expect("a pending batch implies a segment");
        let end = self.end + self.batch.len() as u64;
        if end > self.length {
            self.length = end.next_multiple_of(GROWTH);
            self.batch.resize((self.length - self.end) as usize, 0);
        }
        inject_io_error(file.write_all_at(&self.batch, self.end))?;
        if !failpoints::is(Bug::SkipFdatasync) {
            inject_io_error(file.sync_data())?;
        }
        self.end = end;
        self.batch.clear();
        self.batch.shrink_to(BATCH_BYTES);
        Ok(())
    }
}

/// An insertion or removal of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Record<'a> {
    number: u64,
    tree: Tree,
    key: &'a [u8],
    /// None if it was removed.
    value: Option<&'a [u8]>,
}

impl<'a> Record<'a> {
    fn encode(&self) -> Vec<u8> {
        let key_length = u16::try_from(self.key.len()).expect("keys are shorter than 64 KiB");
        let payload = [
            &self.number.to_le_bytes()[..],
            &[self.tree as u8, self.value.is_none().into()],
            &key_length.to_le_bytes(),
            self.key,
            self.value.unwrap_or_default(),
        ];
        envelope::seal_bytes(Kind::CHANGE, VERSION, &payload.concat())
    }

    /// The encoded length in bytes.
    fn length(&self) -> usize {
        HEADER_BYTES + HEAD + self.key.len() + self.value.map_or(0, <[u8]>::len)
    }

    /// Decodes the record at the start of `bytes`, if it is intact.
    fn read(bytes: &'a [u8]) -> Option<Self> {
        let (version, payload, _) = envelope::open_prefix(bytes, Kind::CHANGE).ok()?;
        let (head, rest) = payload.split_first_chunk::<HEAD>()?;
        let (number, head) = head.split_first_chunk()?;
        let (tree, removed) = (Tree::of(head[0])?, head[1] != 0);
        let (key, value) = rest.split_at_checked(u16::from_le_bytes([head[2], head[3]]).into())?;
        let value = (!removed).then_some(value);
        (version == VERSION).then_some(Self { number: u64::from_le_bytes(*number), tree, key, value })
    }

    /// Returns the record at `at` with its offset. With `Damage::Skipped`, searches forward for the next intact record.
    fn next(bytes: &'a [u8], at: usize, damage: Damage) -> Option<(usize, Self)> {
        let reach = if damage == Damage::Refused { at + 1 } else { bytes.len() };
        (at..reach.min(bytes.len())).find_map(|at| Some((at, Self::read(&bytes[at..])?)))
    }
}
