//! Encoding and decoding of catalog backup files.
//!
//! A file starts with `REGSNAP\0` and the format version (u32, little-endian), followed by frames. Each frame has a
//! kind (u8), the payload length (u32), the payload, and a CRC-32C of those three (u32).
//!
//! The first frame is the header. Record frames follow, sorted by instance id. The final frame holds the record count
//! and the CRC-32C of all preceding bytes. Every byte is therefore checksummed, and truncated or spliced files are
//! detected.
//!
//! Format 2 adds frames with service settings after the header, and format 3 adds frames with tokens after those. A
//! backup is written in the lowest format that holds its contents.
//!
//! Further settings frames repeat the services that have a least drain time or previous shares, in a field that older
//! readers ignore. A least drain time must not be dropped unnoticed, so it needs format 4. Previous shares do not,
//! because every cluster collects them, and its older clients must still be able to save a backup.
//!
//! Format 4 also adds frames with the rows of tables, after the tokens. Format 5 has the same frames. It keeps older
//! readers from dropping the settings `internal` and `max_requests`, and format 6 does so for the settings of internal calls.

mod keys;

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read};

use prost::Message;

pub use self::keys::{KEYS_TABLE, SavedKey};
use crate::registry::v1::{
    BackupEnd, BackupHead, BackupNeeds, BackupRecords, BackupRows, BackupSettings, BackupSettingsEntries,
    BackupTokens, Instance, ServiceSettings, SettingsEntry, StoredToken, TableRow,
};

/// The first bytes of every backup file.
pub const MAGIC: &[u8; 8] = b"REGSNAP\0";

/// The format version of a backup without service settings.
pub const VERSION: u32 = 1;

/// The format version of a backup with service settings.
pub const VERSION_WITH_SETTINGS: u32 = 2;

/// The format version of a backup with tokens.
pub const VERSION_WITH_TOKENS: u32 = 3;

/// The format version of a backup in which a service has a least drain time, or a table has rows.
pub const VERSION_WITH_MIN_DRAIN: u32 = 4;

/// The format version of a backup in which a service is internal or has a request limit.
pub const VERSION_WITH_INTERNAL: u32 = 5;

/// The format version of a backup in which a service has settings for internal calls, such as a TCP port.
pub const VERSION_WITH_CALLS: u32 = 6;

/// The maximum frame payload in bytes. It is far above the largest record, and limits the allocation that a corrupt
/// length can cause.
pub const PAYLOAD_BYTES_MAX: usize = 1 << 20;

/// Starts the saved value of a route that is on another service's host.
pub const SHARED_ROUTE: &[u8] = b"shared ";

/// Starts the keys of the only saved rows of the table `claims`, which remember removed routes.
pub const REMOVED_ROUTE: &str = "x\t";

/// A record frame is emitted once it reaches this many bytes.
const FRAME_BYTES: usize = 128 << 10;

const HEAD: u8 = 1;
const RECORDS: u8 = 2;
const END: u8 = 3;
const SETTINGS: u8 = 4;
const TOKENS: u8 = 5;
const ROWS: u8 = 6;

/// The number of items in a frame of settings or tokens. Each has at most 9 KiB.
const ITEMS_PER_FRAME: usize = 64;

/// The number of [`SettingsEntry`] items in a frame. Each has at most 45 KiB.
const ENTRIES_PER_FRAME: usize = 16;

/// The most rows in a frame. A key can have 513 KiB, so the frame also ends at [`FRAME_BYTES`].
const ROWS_PER_FRAME: usize = 32;

/// What a backup holds besides instances.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Extras {
    /// The settings of the services that have any.
    pub settings: Vec<ServiceSettings>,
    /// The tokens, with the hashes of their secrets.
    pub tokens: Vec<StoredToken>,
    /// The rows of the tables that have any.
    pub tables: Vec<BackupRows>,
    /// The feature level that a cluster needs for the backup's instances, or 0 if it is below 4.
    pub instances_level: u32,
    /// The services of `settings` that have more settings than it can hold.
    entries: Vec<SettingsEntry>,
}

impl Extras {
    /// Replaces the settings, including those that [`Extras::settings`] cannot hold.
    pub fn set_all_settings(&mut self, mut entries: Vec<SettingsEntry>) {
        self.settings = entries.iter().cloned().map(Into::into).collect();
        entries.retain(|entry| {
            entry.min_drain_ms > 0
                || !entry.previous_traffic.is_empty()
                || needs_format_5(entry)
                || needs_format_6(entry)
        });
        self.entries = entries;
    }

    /// Returns all settings of the services in [`Extras::settings`].
    pub fn all_settings(&self) -> Vec<SettingsEntry> {
        let entries: BTreeMap<_, _> = self.entries.iter().map(|entry| (&entry.service, entry)).collect();
        let complete = |basic: &ServiceSettings| {
            let ServiceSettings { service, min_ready, traffic } = basic.clone();
            let rest = entries.get(&service).copied().cloned().unwrap_or_default();
            SettingsEntry { service, min_ready, traffic, ..rest }
        };
        self.settings.iter().map(complete).collect()
    }
}

fn needs_format_5(entry: &SettingsEntry) -> bool {
    entry.internal || entry.max_requests > 0
}

fn needs_format_6(entry: &SettingsEntry) -> bool {
    entry.response_timeout_ms > 0
        || !entry.retry.is_empty()
        || entry.add_prefix.is_some()
        || entry.tcp_port > 0
}

/// Writes a backup incrementally. Call [`Encoder::begin`], then [`Encoder::record`] for each instance in id order, then
/// [`Encoder::finish`].
#[derive(Debug)]
pub struct Encoder {
    crc: u32,
    records: u64,
    pending: BackupRecords,
    pending_bytes: usize,
}

/// The metadata of a backup that has passed verification.
#[derive(Clone, Debug, PartialEq)]
pub struct Summary {
    /// The header frame.
    pub head: BackupHead,
    /// The number of instance records.
    pub records: u64,
    /// The file size in bytes.
    pub bytes: u64,
}

/// A failure to read a backup.
#[derive(Debug)]
pub enum Error {
    /// Reading the input failed.
    Io(io::Error),
    /// The input is corrupt, truncated, or not a backup in a supported format.
    Damaged {
        /// The byte offset of the invalid frame, or of the unexpected end of the input.
        offset: u64,
        /// A description of the problem.
        what: String,
    },
}

impl Encoder {
    /// Returns a new encoder and the first bytes of the file.
    pub fn begin(head: &BackupHead) -> (Encoder, Vec<u8>) {
        Encoder::begin_with(head, &Extras::default())
    }

    /// Like [`Encoder::begin`], and also writes service settings and tokens. If there are any, only [`read_all`] can
    /// read the file.
    pub fn begin_with(head: &BackupHead, extras: &Extras) -> (Encoder, Vec<u8>) {
        let mut encoder = Encoder { crc: 0, records: 0, pending: BackupRecords::default(), pending_bytes: 0 };
        let mut bytes = MAGIC.to_vec();
        let version = match (extras.settings.is_empty(), extras.tokens.is_empty()) {
            _ if extras.entries.iter().any(needs_format_6) => VERSION_WITH_CALLS,
            _ if extras.entries.iter().any(needs_format_5) => VERSION_WITH_INTERNAL,
            _ if extras.entries.iter().any(|entry| entry.min_drain_ms > 0) => VERSION_WITH_MIN_DRAIN,
            _ if !extras.tables.is_empty() => VERSION_WITH_MIN_DRAIN,
            (true, true) => VERSION,
            (false, true) => VERSION_WITH_SETTINGS,
            (_, false) => VERSION_WITH_TOKENS,
        };
        bytes.extend(version.to_le_bytes());
        let needs = BackupNeeds { instances_level: extras.instances_level };
        frame_of(&mut bytes, HEAD, [head.encode_to_vec(), needs.encode_to_vec()].concat());
        for settings in extras.settings.chunks(ITEMS_PER_FRAME) {
            frame(&mut bytes, SETTINGS, &BackupSettings { settings: settings.to_vec() });
        }
        for entries in extras.entries.chunks(ENTRIES_PER_FRAME) {
            frame(&mut bytes, SETTINGS, &BackupSettingsEntries { entries: entries.to_vec() });
        }
        for tokens in extras.tokens.chunks(ITEMS_PER_FRAME) {
            frame(&mut bytes, TOKENS, &BackupTokens { tokens: tokens.to_vec() });
        }
        encoder.crc = crc32c::crc32c(&bytes);
        for BackupRows { table, rows } in &extras.tables {
            let mut rows = rows.iter().cloned();
            while let Some(frame) = encoder.rows(table, &mut rows) {
                bytes.extend(frame);
            }
        }
        (encoder, bytes)
    }

    /// Takes one frame's worth of `rows` and returns the next bytes of the file, or `None` if there are no more rows.
    /// Call it before the first record. [`Extras::tables`] must have had an entry for the table, which needs no rows.
    pub fn rows(&mut self, table: &str, rows: &mut impl Iterator<Item = TableRow>) -> Option<Vec<u8>> {
        let mut size = 0;
        let next =
            || if size < FRAME_BYTES { rows.next().inspect(|row| size += row.encoded_len()) } else { None };
        let rows: Vec<TableRow> = std::iter::from_fn(next).take(ROWS_PER_FRAME).collect();
        (!rows.is_empty()).then(|| {
            let mut bytes = Vec::new();
            frame(&mut bytes, ROWS, &BackupRows { table: table.to_owned(), rows });
            self.crc = crc32c::crc32c_append(self.crc, &bytes);
            bytes
        })
    }

    /// Adds a record. Returns the next bytes of the file when a frame is full.
    pub fn record(&mut self, instance: Instance) -> Option<Vec<u8>> {
        self.records += 1;
        self.pending_bytes += instance.encoded_len();
        self.pending.instances.push(instance);
        (self.pending_bytes >= FRAME_BYTES).then(|| self.flush())
    }

    /// Returns the remaining bytes of the file.
    pub fn finish(mut self) -> Vec<u8> {
        let mut bytes = if self.pending.instances.is_empty() { Vec::new() } else { self.flush() };
        frame(&mut bytes, END, &BackupEnd { records: self.records, crc32c: self.crc });
        bytes
    }

    fn flush(&mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        frame(&mut bytes, RECORDS, &std::mem::take(&mut self.pending));
        self.pending_bytes = 0;
        self.crc = crc32c::crc32c_append(self.crc, &bytes);
        bytes
    }
}

fn frame(bytes: &mut Vec<u8>, kind: u8, message: &impl Message) {
    frame_of(bytes, kind, message.encode_to_vec());
}

fn frame_of(bytes: &mut Vec<u8>, kind: u8, payload: Vec<u8>) {
    let start = bytes.len();
    let length = u32::try_from(payload.len()).expect("a frame is flushed long before it reaches 4 GiB");
    bytes.push(kind);
    bytes.extend(length.to_le_bytes());
    bytes.extend(payload);
    let crc = crc32c::crc32c(&bytes[start..]);
    bytes.extend(crc.to_le_bytes());
}

/// Reads and verifies a backup, passing each record to `each` in order.
///
/// Do not act on the records until this function returns `Ok`, because a later frame may be corrupt.
///
/// A backup with service settings or tokens is rejected, so that they are never dropped unnoticed. Use [`read_all`] to
/// read every backup.
pub fn read(input: impl Read, each: impl FnMut(Instance)) -> Result<Summary, Error> {
    read_up_to(VERSION, input, each).map(|(summary, _)| summary)
}

/// Like [`read`], but accepts every format and also returns the service settings and tokens.
pub fn read_all(input: impl Read, each: impl FnMut(Instance)) -> Result<(Summary, Extras), Error> {
    read_up_to(VERSION_WITH_CALLS, input, each)
}

fn read_up_to(
    newest: u32,
    input: impl Read,
    mut each: impl FnMut(Instance),
) -> Result<(Summary, Extras), Error> {
    let mut reader = Reader::open_up_to(newest, input)?;
    while let Some(part) = reader.next_part()? {
        match part {
            Part::Instances(instances) => instances.into_iter().for_each(&mut each),
            Part::Rows(part) => {
                reader.extras.tables.last_mut().expect("the table is noted").rows.extend(part.rows)
            }
        }
    }
    reader.finish()
}

/// The contents of a frame that a [`Reader`] does not keep.
#[derive(Clone, Debug, PartialEq)]
pub enum Part {
    /// Instances, in id order.
    Instances(Vec<Instance>),
    /// Rows of one table.
    Rows(BackupRows),
}

/// Reads a backup of any format a frame at a time. It keeps only the settings and tokens, which the registry limits to
/// 2 MiB each. The file is verified only once its end is read.
pub struct Reader<R> {
    input: Input<R>,
    version: u32,
    head: BackupHead,
    extras: Extras,
    records: u64,
    last_id: Option<String>,
    has_ended: bool,
}

impl<R: Read> Reader<R> {
    /// Reads the header.
    pub fn open(input: R) -> Result<Reader<R>, Error> {
        Reader::open_up_to(VERSION_WITH_CALLS, input)
    }

    fn open_up_to(newest: u32, input: R) -> Result<Reader<R>, Error> {
        let mut input = Input { input, offset: 0, crc: 0 };
        let version = input.magic(newest)?;
        let (at, kind, payload) = input.frame()?;
        if kind != HEAD {
            return Err(damaged(at, format!("expected the header frame, found frame kind {kind}")));
        }
        let head = decode(at, "header frame", &payload)?;
        let BackupNeeds { instances_level } = decode(at, "header frame", &payload)?;
        let extras = Extras { instances_level, ..Extras::default() };
        Ok(Reader { input, version, head, extras, records: 0, last_id: None, has_ended: false })
    }

    /// Returns the header frame.
    pub fn head(&self) -> &BackupHead {
        &self.head
    }

    /// Returns the next instances or rows, or `None` at the end of an intact file.
    pub fn next_part(&mut self) -> Result<Option<Part>, Error> {
        while !self.has_ended {
            let (crc, extras) = (self.input.crc, &mut self.extras);
            let (at, kind, payload) = self.input.frame()?;
            match kind {
                RECORDS => {
                    let BackupRecords { instances } = decode(at, "record frame", &payload)?;
                    for Instance { id, .. } in &instances {
                        if self.last_id.replace(id.clone()).is_some_and(|last| last >= *id) {
                            return Err(damaged(at, format!("record {id:?} is out of order")));
                        }
                    }
                    self.records += instances.len() as u64;
                    return Ok(Some(Part::Instances(instances)));
                }
                SETTINGS if self.version >= VERSION_WITH_SETTINGS => {
                    extras
                        .settings
                        .extend(decode::<BackupSettings>(at, "settings frame", &payload)?.settings);
                    extras
                        .entries
                        .extend(decode::<BackupSettingsEntries>(at, "settings frame", &payload)?.entries);
                }
                TOKENS if self.version >= VERSION_WITH_TOKENS => {
                    extras.tokens.extend(decode::<BackupTokens>(at, "token frame", &payload)?.tokens);
                }
                ROWS if self.version >= VERSION_WITH_MIN_DRAIN => {
                    let part: BackupRows = decode(at, "frame of rows", &payload)?;
                    if extras.tables.last().is_none_or(|last| last.table != part.table) {
                        extras.tables.push(BackupRows { table: part.table.clone(), rows: Vec::new() });
                    }
                    return Ok(Some(Part::Rows(part)));
                }
                END => self.end(at, crc, decode(at, "end frame", &payload)?)?,
                kind => return Err(damaged(at, format!("unknown frame kind {kind}"))),
            }
        }
        Ok(None)
    }

    /// Verifies the rest of the file. [`Extras::tables`] has the names of the tables, without their rows.
    pub fn finish(mut self) -> Result<(Summary, Extras), Error> {
        while self.next_part()?.is_some() {}
        Ok((Summary { head: self.head, records: self.records, bytes: self.input.offset }, self.extras))
    }

    fn end(&mut self, at: u64, crc: u32, end: BackupEnd) -> Result<(), Error> {
        if end.crc32c != crc {
            let what = format!("file checksum mismatch: computed {crc:#010x}, stored {:#010x}", end.crc32c);
            return Err(damaged(at, what));
        }
        if end.records != self.records {
            return Err(damaged(at, format!("found {} records, expected {}", self.records, end.records)));
        }
        self.input.expect_eof()?;
        self.has_ended = true;
        Ok(())
    }
}

fn decode<M: Message + Default>(at: u64, frame: &str, payload: &[u8]) -> Result<M, Error> {
    M::decode(payload).map_err(|error| damaged(at, format!("invalid {frame}: {error}")))
}

/// A reader that tracks its offset and the checksum of all bytes read so far.
struct Input<R> {
    input: R,
    offset: u64,
    crc: u32,
}

impl<R: Read> Input<R> {
    /// Reads the signature and returns the format version, which must not exceed `newest`.
    fn magic(&mut self, newest: u32) -> Result<u32, Error> {
        let mut magic = [0; 8];
        self.fill(&mut magic, "the file signature")?;
        if magic != *MAGIC {
            return Err(damaged(0, "not a registry backup file".to_owned()));
        }
        let mut version = [0; 4];
        self.fill(&mut version, "the version")?;
        match u32::from_le_bytes(version) {
            version if (VERSION..=newest).contains(&version) => Ok(version),
            other => {
                let or_newer = if newest > VERSION { format!(" to {newest}") } else { String::new() };
                Err(damaged(
                    8,
                    format!("unsupported backup format {other}, expected format {VERSION}{or_newer}"),
                ))
            }
        }
    }

    /// Reads the next frame and verifies its checksum. Returns its offset, kind and payload.
    fn frame(&mut self) -> Result<(u64, u8, Vec<u8>), Error> {
        let at = self.offset;
        let mut fixed = [0; 5];
        self.fill(&mut fixed, "a frame")?;
        let [kind, length @ ..] = fixed;
        let length = u32::from_le_bytes(length) as usize;
        if length > PAYLOAD_BYTES_MAX {
            return Err(damaged(
                at,
                format!("frame of {length} bytes exceeds the limit of {PAYLOAD_BYTES_MAX}"),
            ));
        }
        let mut payload = vec![0; length];
        self.fill(&mut payload, "a frame's payload")?;
        let mut crc = [0; 4];
        self.fill(&mut crc, "a frame's checksum")?;
        let (stored, found) =
            (u32::from_le_bytes(crc), crc32c::crc32c_append(crc32c::crc32c(&fixed), &payload));
        if stored != found {
            return Err(damaged(
                at,
                format!("frame checksum mismatch: computed {found:#010x}, stored {stored:#010x}"),
            ));
        }
        Ok((at, kind, payload))
    }

    fn fill(&mut self, bytes: &mut [u8], what: &str) -> Result<(), Error> {
        let mut have = 0;
        while have < bytes.len() {
            match self.input.read(&mut bytes[have..]) {
                Ok(0) => {
                    let at = self.offset + have as u64;
                    return Err(damaged(at, format!("the file ends in the middle of {what}")));
                }
                Ok(count) => have += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(Error::Io(error)),
            }
        }
        self.offset += have as u64;
        self.crc = crc32c::crc32c_append(self.crc, bytes);
        Ok(())
    }

    fn expect_eof(&mut self) -> Result<(), Error> {
        match self.input.read(&mut [0]) {
            Ok(0) => Ok(()),
            Ok(_) => Err(damaged(self.offset, "unexpected data after the end frame".to_owned())),
            Err(error) => Err(Error::Io(error)),
        }
    }
}

fn damaged(offset: u64, what: String) -> Error {
    Error::Damaged { offset, what }
}

impl fmt::Display for Error {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Io(error) => write!(out, "read failed: {error}"),
            Error::Damaged { offset, what } => write!(out, "damaged at byte {offset}: {what}"),
        }
    }
}

impl std::error::Error for Error {}
