//! Reads and verifies a backup of any release.
//!
//! | Version | Adds |
//! |---|---|
//! | 2 | Frames with service settings |
//! | 3 | Frames with tokens |
//! | 4 | Frames with rows, and the least drain time |
//! | 5 | The settings `internal` and `max_requests` |
//! | 6 | The settings of internal calls |

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read};

use prost::Message;

use super::{END, Extras, HEAD, MAGIC, PAYLOAD_BYTES_MAX, RECORDS, ROWS, SETTINGS, TOKENS, VERSION};
use crate::registry::v1::{
    BackupEnd, BackupHead, BackupRecords, BackupRows, BackupSettings, BackupTokens, Instance, SettingsEntry,
};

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

/// Reads and verifies a backup, passing each record to `each` in order.
///
/// Do not act on the records until this function returns `Ok`, because a later frame may be corrupt.
pub fn read(input: impl Read, mut each: impl FnMut(Instance)) -> Result<(Summary, Extras), Error> {
    let mut reader = Reader::open(input)?;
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
    head: BackupHead,
    settings: BTreeMap<String, SettingsEntry>,
    extras: Extras,
    records: u64,
    last_id: Option<String>,
    has_ended: bool,
}

impl<R: Read> Reader<R> {
    /// Reads the header.
    pub fn open(input: R) -> Result<Reader<R>, Error> {
        let mut input = Input { input, offset: 0, crc: 0 };
        input.magic()?;
        let (at, kind, payload) = input.frame()?;
        if kind != HEAD {
            return Err(damaged(at, format!("expected the header frame, found frame kind {kind}")));
        }
        let head = decode(at, "header frame", &payload)?;
        let (settings, extras) = (BTreeMap::new(), Extras::default());
        Ok(Reader { input, head, settings, extras, records: 0, last_id: None, has_ended: false })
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
                SETTINGS => {
                    // A service's complete entry comes after its basic one, and replaces it.
                    let BackupSettings { settings, entries } = decode(at, "settings frame", &payload)?;
                    self.settings.extend(
                        settings.into_iter().chain(entries).map(|entry| (entry.service.clone(), entry)),
                    );
                }
                TOKENS => {
                    extras.tokens.extend(decode::<BackupTokens>(at, "token frame", &payload)?.tokens);
                }
                ROWS => {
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
        self.extras.settings = self.settings.into_values().collect();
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
    /// Reads the signature and checks the format version.
    fn magic(&mut self) -> Result<(), Error> {
        let mut magic = [0; 8];
        self.fill(&mut magic, "the file signature")?;
        if magic != *MAGIC {
            return Err(damaged(0, "not a registry backup file".to_owned()));
        }
        let mut version = [0; 4];
        self.fill(&mut version, "the version")?;
        match u32::from_le_bytes(version) {
            1..=VERSION => Ok(()),
            other => {
                Err(damaged(8, format!("unsupported backup format {other}, expected format 1 to {VERSION}")))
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
