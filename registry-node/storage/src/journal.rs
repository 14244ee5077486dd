//! The database's own files: what becomes of keys, one record after the other, written and synced by the thread that
//! owns them.
//!
//! A record is an envelope of [`Kind::CHANGE`]; its payload, little-endian:
//!
//! ```text
//! number u64 | tree u8 | removed u8 | key length u16 | key | value
//! ```
//!
//! Numbers rise by one over the whole life of a journal, so that nothing can be missing between two records, and
//! nothing old pass for something new. Records lie in segments, files that are only ever written at their end:
//!
//! - What a batch changes is written in one piece and synced once. A segment grows by [`GROWTH`] at a time, of zeros
//!   that are written with the batch: all other syncs find its length and its blocks as they were, and have no
//!   metadata to commit, which would double their time.
//! - A segment begins with a copy of all marks, so that an older one is needed for frames of the log alone. Those go
//!   from the oldest on, and once that is durable, so do the oldest segments that hold no value any more.
//! - Opening changes nothing. What follows the last whole record of the last segment is the torn end of a batch that
//!   nobody was told of, or damage: the sidecar knows. Nothing is ever written behind it, but into a new segment.
//!
//! # Why not write into used segments, instead of new ones?
//! With batches of 1 KiB a sync takes as long in a file that grows like this as in one whose blocks were written before;
//! with 8 KiB a fifth longer. That is not worth files in which an old record must never pass for a new one.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use failpoints::Bug;
use registry_envelope::{self as envelope, HEADER_BYTES, Kind};

use super::disk::{Disk, Pair, Tree, inject_io_error, invalid_data};

#[cfg(test)]
mod tests;

/// A segment takes no new batch from here on. Larger ones would hold back more room that is free in fact, smaller ones
/// would be begun more often, at the price of two syncs.
/// Unit tests see many of them.
const SEGMENT_BYTES: u64 = if cfg!(test) { 32 << 10 } else { 8 << 20 };
/// One sync in so many bytes, 256 KiB, commits metadata. An almost empty store takes as much of the disk.
const GROWTH: u64 = SEGMENT_BYTES / 32;
/// What the buffer of a batch may keep for the next one.
const BATCH_BYTES: usize = 1 << 20;

const VERSION: u16 = 1;
const HEAD: usize = 8 + 1 + 1 + 2;

/// Keys and values, most of them frames of the log.
pub struct Journal {
    dir: PathBuf,
    /// By number. The last one is written to.
    segments: BTreeMap<u64, File>,
    values: BTreeMap<(Tree, Vec<u8>), ValueLocation>,
    /// Of the next record.
    number: u64,
    /// Where the last segment's records end.
    end: u64,
    /// How long that segment is: zeros behind `end`, unless it is torn.
    length: u64,
    torn: bool,
    /// Records since the last sync; they will lie at `end`.
    batch: Vec<u8>,
}

/// Where a value lies.
#[derive(Debug, Clone, Copy)]
struct ValueLocation {
    segment: u64,
    at: u64,
    length: usize,
}

/// What is done about damage to a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Damage {
    /// Nothing that follows it is read: what is there is what was written up to some moment.
    Refused,
    /// Whatever is whole is read.
    Skipped,
}

impl Journal {
    /// Opens the journal in `dir`, or begins one. What was found is durable on return.
    /// [`io::ErrorKind::InvalidData`] says that something is missing before its end.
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

    /// Notes what is in the next segment.
    fn take(&mut self, segment: u64, file: File, damage: Damage) -> io::Result<()> {
        let bytes = fs::read(self.path(segment))?;
        let mut end = 0;
        while let Some((at, record)) = Record::next(&bytes, end, damage) {
            let first = self.segments.is_empty() && end == 0;
            if record.number != self.number && !first && damage == Damage::Refused {
                return Err(invalid_data(format!(
                    "record {} of its journal is missing: {segment:08} goes on with {}",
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

    /// Remembers where the value of a record lies that ends at `end`.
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
        let (last, _) = self.segments.last_key_value().expect("a value lies in a segment");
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
        let (&segment, _) = self.segments.last_key_value().expect("it was begun");
        self.note(&record, segment, self.end + self.batch.len() as u64);
    }

    /// Begins a segment with all marks, and removes those that hold nothing any more.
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

    /// Removes the oldest segments as far as they hold nothing any more. All that was removed must be synced.
    pub fn delete_old_segments(&mut self) -> io::Result<()> {
        let Some((&last, _)) = self.segments.last_key_value() else { return Ok(()) };
        let oldest = self.values.values().map(|location| location.segment).min().unwrap_or(last);
        // In this order: a removal must not be forgotten before what it removed.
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
        let (_, file) = self.segments.last_key_value().expect("a batch is for a segment");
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

/// What became of a key.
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
        let key_length = u16::try_from(self.key.len()).expect("keys are names and numbers");
        let payload = [
            &self.number.to_le_bytes()[..],
            &[self.tree as u8, self.value.is_none().into()],
            &key_length.to_le_bytes(),
            self.key,
            self.value.unwrap_or_default(),
        ];
        envelope::seal_bytes(Kind::CHANGE, VERSION, &payload.concat())
    }

    /// On disk.
    fn length(&self) -> usize {
        HEADER_BYTES + HEAD + self.key.len() + self.value.map_or(0, <[u8]>::len)
    }

    /// The record at the beginning of `bytes`, if there is a whole one.
    fn read(bytes: &'a [u8]) -> Option<Self> {
        let (version, payload, _) = envelope::open_prefix(bytes, Kind::CHANGE).ok()?;
        let (head, rest) = payload.split_first_chunk::<HEAD>()?;
        let (number, head) = head.split_first_chunk()?;
        let (tree, removed) = (Tree::of(head[0])?, head[1] != 0);
        let (key, value) = rest.split_at_checked(u16::from_le_bytes([head[2], head[3]]).into())?;
        let value = (!removed).then_some(value);
        (version == VERSION).then_some(Self { number: u64::from_le_bytes(*number), tree, key, value })
    }

    /// The record at `at`, or the next one that can be salvaged behind it; and where it lies.
    fn next(bytes: &'a [u8], at: usize, damage: Damage) -> Option<(usize, Self)> {
        let reach = if damage == Damage::Refused { at + 1 } else { bytes.len() };
        (at..reach.min(bytes.len())).find_map(|at| Some((at, Self::read(&bytes[at..])?)))
    }
}
