//! Startup recovery. The database is compared with the manifest before the store accepts its first job.
//!
//! | finding | result |
//! |---|---|
//! | everything that the manifest records is intact | the store opens |
//! | torn frames after the recorded end of the log | dropped with a warning, as they were never acknowledged |
//! | other database damage, with an intact manifest and other voters | database set aside, node quarantined |
//! | the same with one unreadable manifest slot, or without other voters | error |
//! | manifest unreadable, missing, from another node or from a newer binary | error |

use std::{io, path::Path};

use bytes::Bytes;
use tracing::{error, warn};

use super::{
    Error, FORMAT, Purged, Quarantine, Recovered, Slot, Snapshot,
    database::Newer,
    directory::{DATABASE, MANIFEST_FILE},
    disk::{Backend, Disk, Tree, catch_panic},
    frame::{self, Frame},
    manifest::{self, DurableEnd, Manifest, Record, State, Unreadable},
    schema::{FORMAT_KEY, PURGED_KEY, VersionedVote, crc_of, read_format, read_pointer, seal, unseal},
    writer::{Contents, Extent, Writer},
};

/// The maximum number of databases set aside. Each can be as large as the whole store, and only an operator removes
/// them.
const ASIDE_MAX: u32 = 4;

/// The caller's consistency check of the recovered state. The error describes the problem.
pub type Verifier<'a> = &'a dyn Fn(&Recovered) -> Result<(), String>;

/// Why a database cannot be used.
enum OpenError {
    Io(io::Error),
    /// The database is corrupt.
    Damaged(String),
    /// The database belongs to another node.
    Foreign,
    Newer(u32),
}

impl From<io::Error> for OpenError {
    fn from(error: io::Error) -> Self {
        if let Some(Newer(found)) = error.get_ref().and_then(|inner| inner.downcast_ref()) {
            return Self::Newer(*found);
        }
        match error.kind() {
            // Truncated or missing files count as damage. Other I/O errors do not.
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof | io::ErrorKind::NotFound => {
                Self::Damaged(error.to_string())
            }
            _ => Self::Io(error),
        }
    }
}

struct Recovery<'a, M> {
    backend: M,
    dir: &'a Path,
    verifier: Verifier<'a>,
}

/// Opens the store. Creates or replaces the database as needed.
pub(super) fn open<M: Backend>(
    backend: M,
    dir: &Path,
    verifier: Verifier<'_>,
) -> Result<(Writer<M>, Recovered), Error> {
    let mut recovery = Recovery { backend, dir, verifier };
    let Some(bytes) = recovery.backend.read_manifest().map_err(|e| recovery.io(e))? else {
        return recovery.without_manifest();
    };
    let manifest = Manifest::read(&bytes).map_err(|unreadable| match unreadable {
        Unreadable::Newer(found) => Error::Newer { dir: dir.into(), found: u32::from(found) },
        Unreadable::Damaged(what) => recovery.damaged(MANIFEST_FILE, what),
    })?;
    // A slot written just before a crash may not be durable yet. Sync it before relying on it.
    recovery.backend.sync_manifest().map_err(|e| recovery.io(e))?;
    match &manifest.record.state {
        State::Intact | State::Repairing { .. } => recovery.open_with_manifest(manifest),
        State::Corrupt { why } | State::Replacing { why, .. } => {
            let why = why.clone();
            recovery.quarantined(manifest, why)
        }
    }
}

impl<M: Backend> Recovery<'_, M> {
    fn io(&self, source: io::Error) -> Error {
        Error::Io { dir: self.dir.into(), source }
    }

    fn damaged(&self, file: &str, what: String) -> Error {
        Error::Damaged { dir: self.dir.into(), file: file.into(), what }
    }

    fn refused(&self, error: OpenError) -> Error {
        match error {
            OpenError::Io(source) => self.io(source),
            OpenError::Damaged(what) => self.damaged(DATABASE, what),
            OpenError::Foreign => Error::Foreign { dir: self.dir.into() },
            OpenError::Newer(found) => Error::Newer { dir: self.dir.into(), found },
        }
    }

    /// Creates a new store. The manifest comes first, so a database without one has lost it.
    fn without_manifest(mut self) -> Result<(Writer<M>, Recovered), Error> {
        if self.backend.has_database().map_err(|e| self.io(e))? {
            let what = "the manifest is missing, so the database cannot be verified";
            return Err(self.damaged(MANIFEST_FILE, what.into()));
        }
        let kind = self.backend.kind();
        let manifest =
            Manifest::create(kind, Record::default(), &mut self.backend).map_err(|e| self.io(e))?;
        self.open_with_manifest(manifest)
    }

    /// Opens the database and verifies it against the manifest. This is the normal path.
    fn open_with_manifest(mut self, manifest: Manifest) -> Result<(Writer<M>, Recovered), Error> {
        let opened = catch_panic(|| {
            if !self.backend.has_database()? && !manifest.record.is_blank() {
                return Ok(Err(OpenError::Damaged("the database is missing".into())));
            }
            let disk = self.backend.open()?;
            Ok(verify(&disk, &manifest.record, self.verifier).map(|found| (disk, found)))
        });
        match opened.map_err(OpenError::from).flatten() {
            Ok((disk, found)) => self.finished(manifest, disk, found),
            Err(OpenError::Damaged(what)) => self.quarantined(manifest, what),
            Err(error) => Err(self.refused(error)),
        }
    }

    /// Cleans up after a crash, and gives a new database its format marker.
    fn finished(
        mut self,
        mut manifest: Manifest,
        mut disk: M::Disk,
        found: Verified,
    ) -> Result<(Writer<M>, Recovered), Error> {
        let Verified { contents, versioned_vote, mut recovered, leftover, is_new } = found;
        let tidied = catch_panic(|| {
            // Remove frames from both ends inwards, so that a crash leaves no gap.
            for key in leftover.purged.iter().chain(leftover.torn.iter().rev()) {
                disk.remove(Tree::Log, &key.to_be_bytes())?;
            }
            // A crash between chunks and pointer leaves chunks that the next generation would be mixed with.
            drop_old_chunks(&mut disk, contents.snapshot_generation)?;
            if is_new {
                disk.put(Tree::Meta, FORMAT_KEY, &seal(&manifest.kind.format()))?;
            }
            if !leftover.torn.is_empty() || is_new {
                disk.sync()?;
            }
            // The database is ahead of the manifest if a crash came between its fsync and the manifest update.
            if let Some(versioned_vote) = versioned_vote {
                (manifest.record.votes, manifest.record.vote) =
                    (versioned_vote.number, Some(versioned_vote.vote));
            }
            manifest.record.identity.clone_from(&recovered.identity);
            manifest.record.log = vec![contents.durable_end()];
            manifest.record.snapshot = contents.snapshot_index.map_or(0, |index| index + 1);
            manifest.sync(&mut self.backend)
        });
        tidied.map_err(|e| self.io(e))?;
        recovered.quarantine = quarantine(&manifest.record);
        Ok((Writer::new(self.backend, disk, manifest, contents), recovered))
    }

    /// Sets the database aside and creates an empty one with the node's identity and vote. After a crash at any point,
    /// the next startup resumes here.
    fn quarantined(mut self, mut manifest: Manifest, why: String) -> Result<(Writer<M>, Recovered), Error> {
        if manifest.torn {
            let what = format!(
                "{why}; a slot of {MANIFEST_FILE} is also unreadable, so this node's vote is uncertain"
            );
            return Err(self.damaged(DATABASE, what));
        }
        if manifest.record.alone {
            let what = format!("{why}; there is no other voter to repair this node");
            return Err(self.damaged(DATABASE, what));
        }
        let number = match manifest.record.state {
            State::Replacing { number, .. } => number,
            _ => self.free_number(&why)?,
        };
        let replaced = catch_panic(|| self.replace(&mut manifest, &why, number));
        let disk = replaced.map_err(|e| self.refused(e.into()))?;
        error!(
            dir = %self.dir.display(), aside = format!("{DATABASE}.damaged-{number}"), floor = manifest.record.floor, why,
            "the database is damaged and was set aside: this node is in quarantine until its peers have repaired it"
        );
        let recovered = Recovered {
            vote: manifest.record.vote.clone(),
            identity: manifest.record.identity.clone(),
            quarantine: quarantine(&manifest.record),
            ..Recovered::default()
        };
        Ok((Writer::new(self.backend, disk, manifest, Contents::default()), recovered))
    }

    fn free_number(&self, why: &str) -> Result<u32, Error> {
        for number in 1..=ASIDE_MAX {
            if !self.backend.is_aside(number).map_err(|e| self.io(e))? {
                return Ok(number);
            }
        }
        Err(Error::TooManyDamaged { dir: self.dir.into(), count: ASIDE_MAX, what: why.into() })
    }

    fn replace(&mut self, manifest: &mut Manifest, why: &str, number: u32) -> io::Result<M::Disk> {
        let why = manifest::bounded(why.into());
        if !matches!(manifest.record.state, State::Replacing { .. }) {
            manifest.record.state = State::Replacing { why: why.clone(), number };
            manifest.sync(&mut self.backend)?;
        }
        if self.backend.is_aside(number)? {
            self.backend.discard()?;
        } else {
            self.backend.set_aside(number)?;
        }
        let mut disk = self.backend.open()?;
        let record = &mut manifest.record;
        if let Some(vote) = &record.vote {
            let versioned_vote = VersionedVote { number: record.votes, vote: vote.clone() };
            disk.put(Tree::Meta, Slot::Vote.key(), &seal(&versioned_vote))?;
        }
        if let Some(identity) = &record.identity {
            disk.put(Tree::Meta, Slot::Identity.key(), identity)?;
        }
        disk.put(Tree::Meta, FORMAT_KEY, &seal(&manifest.kind.format()))?;
        disk.sync()?;
        record.floor = record.durable_end();
        if record.vote_before.is_none() {
            record.vote_before.clone_from(&record.vote);
        }
        record.log = vec![DurableEnd { next: 0, crc: 0 }];
        record.snapshot = 0;
        record.state = State::Repairing { why };
        manifest.sync(&mut self.backend)?;
        Ok(disk)
    }
}

fn quarantine(record: &Record) -> Option<Quarantine> {
    match &record.state {
        State::Repairing { why } => Some(Quarantine {
            why: why.clone(),
            floor: record.floor,
            vote_before: record.vote_before.clone(),
        }),
        _ => None,
    }
}

/// Keys of the frames to remove, in order.
#[derive(Default)]
struct Leftover {
    purged: Vec<u64>,
    torn: Vec<u64>,
}

/// The result of a successful verification.
struct Verified {
    contents: Contents,
    versioned_vote: Option<VersionedVote>,
    recovered: Recovered,
    leftover: Leftover,
    /// Whether the database is empty and has no format marker yet.
    is_new: bool,
}

/// Reads all of the database and compares it with `record`. Changes nothing.
fn verify(disk: &impl Disk, record: &Record, verifier: Verifier<'_>) -> Result<Verified, OpenError> {
    let damaged = |what: String| OpenError::Damaged(what);
    let format = read_format(disk)?;
    if let Some(found) = format.filter(|found| *found > FORMAT) {
        return Err(OpenError::Newer(found));
    }
    let purged: Option<Purged> = get(disk, PURGED_KEY, "invalid purge position")?;
    let identity = disk.get(Tree::Meta, Slot::Identity.key())?;
    match (&record.identity, &identity) {
        (Some(_), None) => return Err(damaged("the node's identity is missing".into())),
        (Some(ours), Some(theirs)) if ours != theirs => return Err(OpenError::Foreign),
        _ => {}
    }
    let versioned_vote: Option<VersionedVote> = get(disk, Slot::Vote.key(), "invalid vote")?;
    let number = versioned_vote.as_ref().map_or(0, |versioned_vote| versioned_vote.number);
    if number < record.votes
        || (number == record.votes && versioned_vote.as_ref().map(|b| &b.vote) != record.vote.as_ref())
    {
        return Err(damaged(format!(
            "the newest vote is number {number}, but number {} was durable",
            record.votes
        )));
    }
    let claimed = record.log.iter().map(|claim| claim.next).min().unwrap_or(0);
    let (mut contents, leftover) = verify_log(disk, purged.as_ref(), claimed)?.map_err(damaged)?;
    let as_claimed = |claim: &DurableEnd| {
        claim.next <= contents.begin
            || contents.frames.values().any(|e| e.last + 1 == claim.next && e.crc == claim.crc)
    };
    if !record.log.iter().any(as_claimed) {
        let (claim, next) = (record.log[0], contents.next);
        return Err(damaged(match next < claim.next {
            true => {
                format!("the log ends before index {next}, but was durable up to index {}", claim.next - 1)
            }
            false => format!("the frame that ends at index {} is missing or was modified", claim.next - 1),
        }));
    }
    let snapshot = read_snapshot(disk)?.map_err(damaged)?;
    if let Some((generation, snapshot)) = &snapshot {
        (contents.snapshot_generation, contents.snapshot_index) = (*generation, Some(snapshot.index));
        contents.snapshot_chunks = snapshot.chunks.len() as u32;
    }
    let reach = contents.snapshot_index.map_or(0, |index| index + 1);
    if reach < record.snapshot {
        return Err(damaged(format!(
            "the snapshot covers entries below {reach}, but one below {} was durable",
            record.snapshot
        )));
    }
    let blank = contents.next == 0 && versioned_vote.is_none() && identity.is_none() && snapshot.is_none();
    if format.is_none() && !(blank && record.is_blank()) {
        return Err(damaged("the database has data but no format marker".into()));
    }
    let log = contents.begin.min(contents.next)..contents.next;
    let recovered = Recovered {
        vote: versioned_vote.as_ref().map(|versioned_vote| versioned_vote.vote.clone()),
        committed: disk.get(Tree::Meta, Slot::Committed.key())?,
        identity,
        purged,
        log,
        snapshot: snapshot.map(|(_, snapshot)| snapshot),
        quarantine: None,
    };
    verifier(&recovered).map_err(damaged)?;
    Ok(Verified { contents, versioned_vote, recovered, leftover, is_new: format.is_none() })
}

fn get<T: serde::de::DeserializeOwned>(
    disk: &impl Disk,
    key: &[u8],
    what: &str,
) -> Result<Option<T>, OpenError> {
    let value = disk.get(Tree::Meta, key)?.map(|bytes| unseal(&bytes)).transpose();
    value.map_err(|error| OpenError::Damaged(format!("{what}: {error}")))
}

/// Checks each frame, the checksum chain and the order. Returns the log's contents and the frames to remove: those left
/// by a purge, and all frames from the first invalid one if it starts at or after `claimed`.
fn verify_log(
    disk: &impl Disk,
    purged: Option<&Purged>,
    claimed: u64,
) -> io::Result<Result<(Contents, Leftover), String>> {
    let begin = purged.map_or(0, |p| p.index + 1);
    let mut contents = Contents { begin, ..Contents::default() };
    let mut leftover = Leftover::default();
    let mut last: Option<Frame> = None;
    let mut torn = None;
    for pair in disk.scan(Tree::Log, &[]) {
        let (key, value) = pair?;
        let Ok(key) = <[u8; 8]>::try_from(key.as_slice()).map(u64::from_be_bytes) else {
            return Ok(Err(format!("the log has an invalid key of {} bytes", key.len())));
        };
        if torn.is_some() {
            leftover.torn.push(key);
            continue;
        }
        let bytes = value.len();
        match verify_frame(key, value, last.as_ref(), begin) {
            // The log need not continue a purged frame: it may have restarted after a snapshot or a truncation.
            Ok(frame) if frame.last() < begin => leftover.purged.push(key),
            Ok(frame) => {
                let extent = Extent { last: frame.last(), bytes, previous: frame.previous, crc: frame.crc };
                contents.frames.insert(key, extent);
                last = Some(frame);
            }
            Err(what) if key < claimed => return Ok(Err(what)),
            Err(what) => {
                leftover.torn.push(key);
                torn = Some(what);
            }
        }
    }
    contents.next = contents.frames.values().next_back().map_or(begin, |extent| extent.last + 1);
    if let Some(what) = torn {
        warn!(what, from = contents.next, "dropping the torn, unacknowledged end of the log");
    }
    Ok(Ok((contents, leftover)))
}

fn verify_frame(key: u64, value: Vec<u8>, last: Option<&Frame>, begin: u64) -> Result<Frame, String> {
    let frame = frame::decode(key, &Bytes::from(value)).map_err(|error| error.to_string())?;
    match last {
        Some(last) if frame.first != last.last() + 1 || frame.previous != last.crc => {
            Err(format!("frame {key} does not follow the one that ends at {}", last.last()))
        }
        None if frame.first > begin => {
            Err(format!("the log begins at {key}, so entries from {begin} on are missing"))
        }
        _ => Ok(frame),
    }
}

/// Reads the newest snapshot and its generation. The inner error describes corruption.
pub(super) fn read_snapshot(disk: &impl Disk) -> io::Result<Result<Option<(u64, Snapshot)>, String>> {
    let pointer = match read_pointer(disk)? {
        Ok(Some(pointer)) => pointer,
        Ok(None) => return Ok(Ok(None)),
        Err(error) => return Ok(Err(error)),
    };
    let mut chunks = Vec::new();
    for pair in disk.scan(Tree::Snapshot, &pointer.generation.to_be_bytes()) {
        chunks.push(Bytes::from(pair?.1));
    }
    if chunks.len() != pointer.chunks as usize || crc_of(&chunks) != pointer.crc {
        return Ok(Err(format!(
            "the snapshot is incomplete or fails its checksum: found {} of {} chunks",
            chunks.len(),
            pointer.chunks
        )));
    }
    Ok(Ok(Some((pointer.generation, Snapshot { index: pointer.index, meta: pointer.meta, chunks }))))
}

pub(super) fn drop_old_chunks(disk: &mut impl Disk, current: u64) -> io::Result<()> {
    let keys: io::Result<Vec<_>> =
        disk.scan(Tree::Snapshot, &[]).map(|pair| pair.map(|(key, _)| key)).collect();
    for key in keys?.into_iter().filter(|key| !key.starts_with(&current.to_be_bytes())) {
        disk.remove(Tree::Snapshot, &key)?;
    }
    Ok(())
}
