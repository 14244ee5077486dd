//! Encoding and decoding of catalog backup files.
//!
//! A file starts with `REGSNAP\0` and the format version (u32, little-endian), followed by frames. Each frame has a
//! kind (u8), the payload length (u32), the payload, and a CRC-32C of those three (u32).
//!
//! The first frame is the header. Record frames follow, sorted by instance id. The final frame holds the record count
//! and the CRC-32C of all preceding bytes. Every byte is therefore checksummed, and truncated or spliced files are
//! detected.
//!
//! Frames with service settings, tokens and the rows of tables come between the header and the records.

mod keys;
mod reader;

use prost::Message;

pub use self::keys::{KEYS_TABLE, SavedKey};
pub use self::reader::{Error, Part, Reader, Summary, read};
use crate::registry::v1::{
    BackupEnd, BackupHead, BackupRecords, BackupRows, BackupSettings, BackupTokens, Instance, SettingsEntry,
    StoredToken, TableRow,
};

/// The first bytes of every backup file.
pub const MAGIC: &[u8; 8] = b"REGSNAP\0";

/// The format version that is written.
pub const VERSION: u32 = 6;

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

/// The number of tokens in a frame. Each has at most 9 KiB.
const TOKENS_PER_FRAME: usize = 64;

/// The number of services in a frame of settings. Each has at most 54 KiB.
const SERVICES_PER_FRAME: usize = 16;

/// The most rows in a frame. A key can have 513 KiB, so the frame also ends at [`FRAME_BYTES`].
const ROWS_PER_FRAME: usize = 32;

/// What a backup holds besides instances.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Extras {
    /// The settings of the services that have any.
    pub settings: Vec<SettingsEntry>,
    /// The tokens, with the hashes of their secrets.
    pub tokens: Vec<StoredToken>,
    /// The rows of the tables that have any.
    pub tables: Vec<BackupRows>,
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

impl Encoder {
    /// Returns a new encoder and the first bytes of the file, which hold `extras`.
    pub fn begin(head: &BackupHead, extras: &Extras) -> (Encoder, Vec<u8>) {
        let mut encoder = Encoder { crc: 0, records: 0, pending: BackupRecords::default(), pending_bytes: 0 };
        let mut bytes = MAGIC.to_vec();
        bytes.extend(VERSION.to_le_bytes());
        frame(&mut bytes, HEAD, head);
        for entries in extras.settings.chunks(SERVICES_PER_FRAME) {
            let basic = |entry: &SettingsEntry| SettingsEntry {
                service: entry.service.clone(),
                min_ready: entry.min_ready,
                traffic: entry.traffic.clone(),
                ..SettingsEntry::default()
            };
            let settings = entries.iter().map(basic).collect();
            frame(&mut bytes, SETTINGS, &BackupSettings { settings, entries: entries.to_vec() });
        }
        for tokens in extras.tokens.chunks(TOKENS_PER_FRAME) {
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
    /// Call it before the first record.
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
    let payload = message.encode_to_vec();
    let start = bytes.len();
    let length = u32::try_from(payload.len()).expect("a frame is flushed long before it reaches 4 GiB");
    bytes.push(kind);
    bytes.extend(length.to_le_bytes());
    bytes.extend(payload);
    let crc = crc32c::crc32c(&bytes[start..]);
    bytes.extend(crc.to_le_bytes());
}
