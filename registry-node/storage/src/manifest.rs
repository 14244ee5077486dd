//! The manifest: an independent record of what is durable in the database. Its file is named `sidecar`.
//!
//! A journal that has lost its end looks like a shorter journal, and sled opens damaged files without an error. At
//! startup the database is therefore compared with the manifest, which records the durable end of the log, the checksum
//! of the last frame, the newest vote, the node's identity, the log store and the quarantine state. The manifest never
//! records more than is durable in the database: it is written after the fsync, and lowered before a truncation.
//!
//! The file has two slots of [`SLOT_BYTES`], each an envelope with one [`Record`]. The slot with the higher count is
//! current. All writes until the next sync go to the slot that was *not* synced last, so a power failure cannot tear
//! the synced one. Log growth is written with every batch but synced at most every [`SYNC_EVERY`], because a second
//! fsync per batch would halve a single client's write rate.

use std::{io, time::Duration};

use registry_envelope::{self as envelope, Kind};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{StoreKind, disk::Backend};

/// The size of a slot. It is one page, so writing one slot never tears the other.
pub const SLOT_BYTES: usize = 4_096;
/// How long the recorded log end may stay unsynced. If a power failure also damages the database, this much of the
/// log's tail can be lost undetected.
pub const SYNC_EVERY: Duration = Duration::from_millis(100);
/// The maximum length of a reason in bytes, so that the record fits in a slot.
const WHY_BYTES_MAX: usize = 1_024;

/// The start of the reason in [`State::Repairing`] after a rollback. It is part of the stored format.
pub const ROLLED_BACK: &str = "the data directory was rolled back";

/// The envelope version of a slot, which names the log store. The sled store's equals its directory format, because a
/// binary without that store reports an unknown version as the directory's format, before it opens the database.
const fn version(kind: StoreKind) -> u16 {
    match kind {
        StoreKind::Journal => 1,
        StoreKind::Sled => 4,
    }
}

/// Where the durable log ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DurableEnd {
    /// The index the next entry will have.
    pub next: u64,
    /// Checksum of the frame that ends just before it; 0 if the log is empty or purged up to there.
    pub crc: u32,
}

/// Whether the database may be used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// The database is intact.
    Intact,
    /// The database must be set aside at the next startup, and the node repaired from its peers.
    Corrupt {
        /// A description of the damage.
        why: String,
    },
    /// The database is being set aside. Once it has been moved, anything in its place is an incomplete new database.
    Replacing {
        /// A description of the damage.
        why: String,
        /// The previously unused `N` in `sled.damaged-N`.
        number: u32,
    },
    /// The database was set aside or rolled back, and is not complete yet.
    Repairing {
        /// A description of the damage to the old database, or of the rollback.
        why: String,
    },
}

/// The contents of a slot. The layout is frozen, and the same in versions 1 and 4.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// A write counter. The slot with the higher count is newer.
    pub count: u64,
    /// The log must match one of these ends. There is more than one only during a truncation.
    pub log: Vec<DurableEnd>,
    /// The durable snapshot covers all entries below this index.
    pub snapshot: u64,
    /// The number of votes stored so far, for comparison with the number of the database's vote.
    pub votes: u64,
    /// The newest vote.
    pub vote: Option<Vec<u8>>,
    /// The identity of the node that owns the directory.
    pub identity: Option<Vec<u8>>,
    /// Whether no other voter could repair this node.
    pub alone: bool,
    /// Whether the database may be used.
    pub state: State,
    /// The index that the log must reach before the quarantine ends, or 0 outside quarantine.
    pub floor: u64,
    /// The vote when the database was set aside.
    pub vote_before: Option<Vec<u8>>,
}

impl Default for Record {
    fn default() -> Self {
        Self {
            count: 0,
            log: vec![DurableEnd { next: 0, crc: 0 }],
            snapshot: 0,
            votes: 0,
            vote: None,
            identity: None,
            alone: true,
            state: State::Intact,
            floor: 0,
            vote_before: None,
        }
    }
}

impl Record {
    /// The index after the last entry that was ever recorded as durable.
    pub fn durable_end(&self) -> u64 {
        let log = self.log.iter().map(|claim| claim.next).max().unwrap_or(0);
        log.max(self.snapshot).max(self.floor)
    }

    /// Whether the record is that of an unused directory.
    pub fn is_blank(&self) -> bool {
        self.durable_end() == 0 && self.votes == 0 && self.identity.is_none()
    }
}

/// Truncates a reason so that it fits in a slot.
pub fn bounded(mut why: String) -> String {
    let end = (0..=WHY_BYTES_MAX).rev().find(|at| why.is_char_boundary(*at)).unwrap_or(0);
    why.truncate(end);
    why
}

/// Why the manifest cannot be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unreadable {
    /// A newer binary wrote it, with this version.
    Newer(u16),
    /// Both slots are corrupt.
    Damaged(String),
}

/// The current record and the state of the two slots.
#[derive(Debug)]
pub struct Manifest {
    /// The directory's log store.
    pub kind: StoreKind,
    /// The record to write next.
    pub record: Record,
    /// The record written last.
    written: Record,
    /// The slot synced last, which a power failure cannot tear.
    synced_slot: u64,
    synced_at: Option<Instant>,
    /// Whether the other slot holds something newer.
    ahead: bool,
    /// Whether a slot could not be read: then a newer record may have been lost.
    pub torn: bool,
}

impl Manifest {
    /// Reads the file. Fails if no slot can be read.
    pub fn read(bytes: &[u8]) -> Result<Self, Unreadable> {
        let slot = |number: usize| {
            let bytes = bytes.get(number * SLOT_BYTES..).unwrap_or_default();
            decode(&bytes[..bytes.len().min(SLOT_BYTES)])
        };
        let (newest, other) = match (slot(0), slot(1)) {
            (Ok(a), Ok(b)) if a.1.count >= b.1.count => ((0, a), Ok(b)),
            (Err(envelope::Error::Version { found, .. }), _)
            | (_, Err(envelope::Error::Version { found, .. })) => {
                return Err(Unreadable::Newer(found));
            }
            (Err(a), Err(b)) => {
                return Err(Unreadable::Damaged(format!("at offset 0: {a}; at offset {SLOT_BYTES}: {b}")));
            }
            (a, Ok(b)) => ((1, b), a),
            (Ok(a), b) => ((0, a), b),
        };
        let (synced_slot, (kind, record)) = newest;
        let torn = other.is_err();
        Ok(Self { kind, written: record.clone(), record, synced_slot, synced_at: None, ahead: false, torn })
    }

    /// Creates the file with `record` in both slots.
    pub fn create(kind: StoreKind, record: Record, backend: &mut impl Backend) -> io::Result<Self> {
        let mut bytes = vec![0; 2 * SLOT_BYTES];
        let slot = encode(kind, &record)?;
        bytes[..slot.len()].copy_from_slice(&slot);
        bytes[SLOT_BYTES..SLOT_BYTES + slot.len()].copy_from_slice(&slot);
        backend.create_manifest(&bytes)?;
        Ok(Self {
            kind,
            written: record.clone(),
            record,
            synced_slot: 0,
            synced_at: None,
            ahead: false,
            torn: false,
        })
    }

    /// Writes the record if it has changed. It then survives a process crash, but not necessarily a power failure.
    pub fn write(&mut self, backend: &mut impl Backend) -> io::Result<()> {
        if self.record == self.written {
            return Ok(());
        }
        self.record.count = self.written.count + 1;
        backend
            .write_manifest((1 - self.synced_slot) * SLOT_BYTES as u64, &encode(self.kind, &self.record)?)?;
        self.written.clone_from(&self.record);
        self.ahead = true;
        Ok(())
    }

    /// Writes and syncs: durable on return.
    pub fn sync(&mut self, backend: &mut impl Backend) -> io::Result<()> {
        if self.torn {
            // Rewrite the unreadable slot, so that a copy remains if the other slot is damaged later.
            self.record.count = self.written.count + 1;
            self.torn = false;
        }
        self.write(backend)?;
        if self.ahead {
            backend.sync_manifest()?;
            self.synced_slot = 1 - self.synced_slot;
            self.ahead = false;
        }
        self.synced_at = Some(Instant::now());
        Ok(())
    }

    /// When the next sync is due, or `None` if everything is synced.
    pub fn due(&self) -> Option<Instant> {
        self.ahead.then(|| self.synced_at.map_or_else(Instant::now, |at| at + SYNC_EVERY))
    }
}

fn encode(kind: StoreKind, record: &Record) -> io::Result<Vec<u8>> {
    let bytes = envelope::seal(Kind::MANIFEST, version(kind), record);
    match bytes.len() {
        ..=SLOT_BYTES => Ok(bytes),
        len => Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("a manifest record of {len} bytes does not fit a slot of {SLOT_BYTES}"),
        )),
    }
}

fn decode(bytes: &[u8]) -> Result<(StoreKind, Record), envelope::Error> {
    let (found, payload, _) = envelope::open_prefix(bytes, Kind::MANIFEST)?;
    let kind = if found == version(StoreKind::Sled) { StoreKind::Sled } else { StoreKind::Journal };
    envelope::require_version(Kind::MANIFEST, found, version(kind))?;
    Ok((kind, envelope::decode(payload)?))
}
