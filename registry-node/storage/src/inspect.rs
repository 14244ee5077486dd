//! Reads as much as possible of a stopped node's store. The directory is not modified: sled writes when it opens, so a
//! copy is opened instead. Corruption in one place does not hide intact data elsewhere.

use std::{
    collections::BTreeMap,
    fs::{self, File, TryLockError},
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    time::Instant,
};

use bytes::Bytes;

use super::{
    FORMAT, Purged, Slot, Snapshot, StoreKind,
    database::{Database, JOURNAL},
    directory::{DATABASE, MANIFEST_FILE},
    disk::{Disk, RELEASE_POLL, RELEASE_WITHIN, Tree, catch_panic, make_private},
    frame::{self, Frame},
    journal::Damage,
    manifest::{Manifest, Record, State, Unreadable},
    schema::{FORMAT_KEY, PURGED_KEY, SNAPSHOT_KEY, SnapshotPointer, VersionedVote, crc_of, unseal},
};

/// The files that a running node holds a lock on.
const LOCKED: [&str; 2] = ["lock", "sled/db"];

/// Why a store could not be inspected.
#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    /// A running node has locked the directory.
    #[error("a running node holds the lock on {}: stop the node first, or use a copy of the directory", .dir.display())]
    Held {
        /// The directory.
        dir: PathBuf,
    },
    /// There is no store.
    #[error("{} holds no store: the subdirectory `{DATABASE}` is missing", .dir.display())]
    None {
        /// The directory.
        dir: PathBuf,
    },
    /// An I/O operation failed.
    #[error("cannot read the store in {}", .dir.display())]
    Io {
        /// The directory.
        dir: PathBuf,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
}

/// A problem found in a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Corruption {
    /// File, tree and index, as far as they are known.
    pub location: String,
    /// A description of the problem.
    pub what: String,
}

/// The contents of a store.
#[derive(Debug, Default)]
pub struct Inspection {
    /// Every file, relative to the directory, with its size in bytes.
    pub files: Vec<(PathBuf, u64)>,
    /// The format version of the store.
    pub format: Option<u32>,
    /// The log store that a node uses for this directory.
    pub log_store: Option<StoreKind>,
    /// [`Slot::Vote`].
    pub vote: Option<Vec<u8>>,
    /// [`Slot::Committed`].
    pub committed: Option<Vec<u8>>,
    /// [`Slot::Identity`].
    pub identity: Option<Vec<u8>>,
    /// The purge position of the log.
    pub purged: Option<Purged>,
    /// The entries of all intact frames, by index, without purged entries.
    pub entries: BTreeMap<u64, Bytes>,
    /// The snapshot, if it is intact.
    pub snapshot: Option<Snapshot>,
    /// According to the manifest, all entries below this index were once durable.
    pub promised: Option<u64>,
    /// The corruption that was found.
    pub corruptions: Vec<Corruption>,
    /// Findings that are not corruption.
    pub notes: Vec<Corruption>,
}

/// Reads the store in `dir` while holding its locks. Fails if a node is running there.
pub fn inspect_dir(dir: &Path) -> Result<Inspection, InspectError> {
    let io = |source| InspectError::Io { dir: dir.into(), source };
    if !dir.join(DATABASE).is_dir() && !dir.join(MANIFEST_FILE).is_file() {
        return Err(InspectError::None { dir: dir.into() });
    }
    let _held = hold(dir)?;
    let mut inspection = Inspection { files: files(dir).map_err(io)?, ..Inspection::default() };
    let manifest_state = inspection.read_manifest(dir).map_err(io)?;
    if !dir.join(DATABASE).is_dir() {
        inspection.add_corruption(DATABASE, "the database is missing");
        inspection.check_manifest(&manifest_state, None, &BTreeMap::new());
        return Ok(inspection);
    }
    inspection.read_database(dir, Damage::Refused, &manifest_state).map_err(io)?;
    if !inspection.corruptions.is_empty() {
        inspection.read_database(dir, Damage::Skipped, &manifest_state).map_err(io)?;
    }
    Ok(inspection)
}

/// Takes the locks that a running node would hold, without writing. They are released when dropped.
pub fn hold(dir: &Path) -> Result<Vec<File>, InspectError> {
    let io = |source| InspectError::Io { dir: dir.into(), source };
    let mut held = Vec::new();
    for name in LOCKED {
        let file = match File::open(dir.join(name)) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(io(error)),
        };
        match file.try_lock() {
            Ok(()) => held.push(file),
            Err(TryLockError::WouldBlock) => return Err(InspectError::Held { dir: dir.into() }),
            Err(TryLockError::Error(error)) => return Err(io(error)),
        }
    }
    Ok(held)
}

/// Waits until the store is unlocked. The storage thread exits shortly after the last handle is dropped.
pub fn await_release(dir: &Path) -> io::Result<()> {
    let deadline = Instant::now() + RELEASE_WITHIN;
    loop {
        match hold(dir) {
            Ok(_) => return Ok(()),
            Err(InspectError::Held { .. }) if Instant::now() < deadline => {
                std::thread::park_timeout(RELEASE_POLL)
            }
            Err(error) => return Err(io::Error::other(error)),
        }
    }
}

impl Inspection {
    /// Records a corruption, unless it is already recorded.
    pub fn add_corruption(&mut self, location: impl Into<String>, what: impl Into<String>) {
        add(&mut self.corruptions, location, what);
    }

    /// Reads a copy of the database. `damage` selects whether to stop at corruption, as a node does, or to skip it.
    fn read_database(
        &mut self,
        dir: &Path,
        damage: Damage,
        manifest_state: &ManifestState,
    ) -> io::Result<()> {
        let copy = tempfile::tempdir()?;
        make_private(copy.path())?;
        let copy = copy.path().join(DATABASE);
        copy_all(&dir.join(DATABASE), &copy)?;
        let found = if copy.join(JOURNAL).try_exists()? { StoreKind::Journal } else { StoreKind::Sled };
        let kind = self.log_store.unwrap_or(found);
        match catch_panic(|| Database::open(&copy, kind, damage)) {
            Ok(disk) => {
                self.log_store = Some(disk.kind());
                self.take(&disk, manifest_state);
            }
            Err(error) => self.add_corruption(DATABASE, format!("the database cannot be opened: {error}")),
        }
        Ok(())
    }

    /// Reads the manifest.
    fn read_manifest(&mut self, dir: &Path) -> io::Result<ManifestState> {
        let bytes = match fs::read(dir.join(MANIFEST_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(ManifestState::Missing),
            bytes => bytes?,
        };
        match Manifest::read(&bytes) {
            Ok(manifest) => {
                self.log_store = Some(manifest.kind);
                if manifest.torn {
                    let what = "one of the two slots is unreadable: it was torn by a crash or is damaged";
                    add(&mut self.notes, MANIFEST_FILE, what);
                }
                Ok(ManifestState::Valid(Box::new(manifest.record)))
            }
            Err(Unreadable::Newer(version)) => {
                self.add_corruption(
                    MANIFEST_FILE,
                    format!("unsupported version {version}: run the newer binary"),
                );
                Ok(ManifestState::Unreadable)
            }
            Err(Unreadable::Damaged(what)) => {
                self.add_corruption(MANIFEST_FILE, what);
                Ok(ManifestState::Unreadable)
            }
        }
    }

    fn take(&mut self, disk: &impl Disk, manifest_state: &ManifestState) {
        match self.meta(disk, FORMAT_KEY).map(|bytes| unseal::<u32>(&bytes)) {
            None => self.add_corruption("sled/meta format", "the format marker is missing"),
            Some(Err(error)) => self.add_corruption("sled/meta format", error.to_string()),
            Some(Ok(found)) => {
                self.format = Some(found);
                if found > FORMAT {
                    let what = format!("format {found} is newer than {FORMAT}: run the newer binary");
                    return self.add_corruption("sled/meta format", what);
                }
            }
        }
        let versioned_vote = self.take_vote(disk);
        self.committed = self.meta(disk, Slot::Committed.key());
        self.identity = self.meta(disk, Slot::Identity.key());
        self.purged = match self.meta(disk, PURGED_KEY).map(|bytes| unseal(&bytes)).transpose() {
            Ok(purged) => purged,
            Err(error) => {
                self.add_corruption("sled/meta purged", error.to_string());
                None
            }
        };
        let ends = self.take_log(disk, manifest_state.claimed());
        self.take_snapshot(disk);
        if matches!(manifest_state, ManifestState::Missing) {
            self.add_corruption(MANIFEST_FILE, "the manifest is missing, so the database cannot be verified");
        }
        self.check_manifest(manifest_state, versioned_vote, &ends);
    }

    /// Reads the vote and returns its sequence number.
    fn take_vote(&mut self, disk: &impl Disk) -> Option<u64> {
        let bytes = self.meta(disk, Slot::Vote.key())?;
        match unseal::<VersionedVote>(&bytes) {
            Ok(VersionedVote { number, vote }) => {
                self.vote = Some(vote);
                Some(number)
            }
            Err(error) => {
                self.add_corruption("sled/meta ballot", error.to_string());
                None
            }
        }
    }

    /// Compares the database with the manifest. `ends` maps the index after each intact frame to the frame's checksum.
    fn check_manifest(
        &mut self,
        manifest_state: &ManifestState,
        versioned_vote: Option<u64>,
        ends: &BTreeMap<u64, u32>,
    ) {
        let ManifestState::Valid(record) = manifest_state else { return };
        self.promised = Some(record.durable_end());
        match &record.state {
            State::Intact => {}
            State::Corrupt { why } | State::Replacing { why, .. } | State::Repairing { why } => {
                let floor = record.floor;
                self.add_corruption(
                    MANIFEST_FILE,
                    format!("the node is in quarantine until its log reaches {floor} again: {why}"),
                );
            }
        }
        if let Some(identity) = &record.identity {
            match &self.identity {
                None => self.identity = Some(identity.clone()),
                Some(ours) if ours != identity => self
                    .add_corruption(MANIFEST_FILE, "the manifest and the database belong to different nodes"),
                Some(_) => {}
            }
        }
        if versioned_vote.unwrap_or(0) < record.votes {
            let (found, kept) = (versioned_vote.unwrap_or(0), record.votes);
            self.add_corruption(
                "sled/meta ballot",
                format!("the newest vote is number {found}, but number {kept} was durable"),
            );
            self.vote.clone_from(&record.vote);
        }
        let begin = self.purged.as_ref().map_or(0, |purged| purged.index + 1);
        let holds = |next: u64, crc: u32| next <= begin || ends.get(&next) == Some(&crc);
        if !record.log.iter().any(|claim| holds(claim.next, claim.crc)) {
            let next = record.log.iter().map(|claim| claim.next).max().unwrap_or(0);
            let what = format!("the durable frame that ends before index {next} is missing or was modified");
            self.add_corruption("sled/log", what);
        }
        let reach = self.snapshot.as_ref().map_or(0, |snapshot| snapshot.index + 1);
        if reach < record.snapshot {
            let kept = record.snapshot;
            self.add_corruption(
                "sled/snapshot",
                format!("the snapshot covers entries below {reach}, but one below {kept} was durable"),
            );
        }
    }

    fn meta(&mut self, disk: &impl Disk, key: &[u8]) -> Option<Vec<u8>> {
        let location = || format!("sled/meta {}", String::from_utf8_lossy(key));
        match catch_unwind(AssertUnwindSafe(|| disk.get(Tree::Meta, key))) {
            Ok(Ok(value)) => value,
            Ok(Err(error)) => {
                self.add_corruption(location(), error.to_string());
                None
            }
            Err(_) => {
                self.add_corruption(location(), "the database panicked while reading this key");
                None
            }
        }
    }

    /// Reads the pairs of a tree up to the first unreadable one.
    fn pairs(
        &mut self,
        disk: &impl Disk,
        tree: Tree,
        prefix: &[u8],
        location: &str,
    ) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut pairs = Vec::new();
        let read = catch_unwind(AssertUnwindSafe(|| {
            for pair in disk.scan(tree, prefix) {
                pairs.push(pair?);
            }
            io::Result::Ok(())
        }));
        let after = pairs.len();
        match read {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                self.add_corruption(location, format!("unreadable after {after} keys: {error}"))
            }
            Err(_) => self.add_corruption(location, format!("unreadable after {after} keys")),
        }
        pairs
    }

    /// Reads all intact entries. A torn frame after the durable end is not corruption: a node would drop it and all
    /// later frames, so they are skipped. Returns the checksum of each intact frame, keyed by the index after the
    /// frame.
    fn take_log(&mut self, disk: &impl Disk, claimed: u64) -> BTreeMap<u64, u32> {
        let begin = self.purged.as_ref().map_or(0, |purged| purged.index + 1);
        let mut ends = BTreeMap::new();
        let mut last: Option<Frame> = None;
        let mut next = begin;
        for (key, value) in self.pairs(disk, Tree::Log, &[], "sled/log") {
            let Ok(key) = <[u8; 8]>::try_from(key.as_slice()).map(u64::from_be_bytes) else {
                self.add_corruption("sled/log", format!("invalid key of {} bytes", key.len()));
                continue;
            };
            let frame = frame::decode(key, &Bytes::from(value));
            let wrong = match &frame {
                Err(error) => Some(error.to_string()),
                Ok(frame) => misplaced(frame, last.as_ref(), next),
            };
            let location = format!("sled/log frame {key}");
            if let Some(what) = wrong {
                if key >= claimed {
                    let what = format!("{what}; a node would drop this unacknowledged end of the log");
                    add(&mut self.notes, location, what);
                    break;
                }
                self.add_corruption(location, what);
            }
            // The log need not continue a purged frame that is not removed yet.
            last = frame.ok().filter(|frame| frame.last() >= begin);
            if let Some(frame) = &last {
                next = next.max(frame.last() + 1);
                ends.insert(frame.last() + 1, frame.crc);
                let entries = (frame.first..).zip(&frame.entries).filter(|(index, _)| *index >= begin);
                self.entries.extend(entries.map(|(index, entry)| (index, entry.clone())));
            }
        }
        ends
    }

    fn take_snapshot(&mut self, disk: &impl Disk) {
        let Some(bytes) = self.meta(disk, SNAPSHOT_KEY) else { return };
        let pointer: SnapshotPointer = match unseal(&bytes) {
            Ok(pointer) => pointer,
            Err(error) => return self.add_corruption("sled/meta snapshot", error.to_string()),
        };
        let location = format!("sled/snapshot generation {}", pointer.generation);
        let pairs = self.pairs(disk, Tree::Snapshot, &pointer.generation.to_be_bytes(), &location);
        let chunks: Vec<Bytes> = pairs.into_iter().map(|(_, chunk)| chunk.into()).collect();
        if chunks.len() != pointer.chunks as usize {
            let what = format!("found {} of {} chunks", chunks.len(), pointer.chunks);
            return self.add_corruption(location, what);
        }
        if crc_of(&chunks) != pointer.crc {
            return self.add_corruption(location, "the checksum of the chunks does not match");
        }
        self.snapshot = Some(Snapshot { index: pointer.index, meta: pointer.meta, chunks });
    }
}

fn add(list: &mut Vec<Corruption>, location: impl Into<String>, what: impl Into<String>) {
    let corruption = Corruption { location: location.into(), what: what.into() };
    if !list.contains(&corruption) {
        list.push(corruption);
    }
}

/// The result of reading the manifest.
enum ManifestState {
    Valid(Box<Record>),
    Missing,
    Unreadable,
}

impl ManifestState {
    /// The index from which the manifest does not record frames as durable.
    fn claimed(&self) -> u64 {
        match self {
            ManifestState::Valid(record) => record.log.iter().map(|claim| claim.next).min().unwrap_or(0),
            ManifestState::Missing | ManifestState::Unreadable => u64::MAX,
        }
    }
}

/// Returns why an intact frame is out of sequence. It must follow `last`, or start no later than `next` if `last` is
/// unknown.
fn misplaced(frame: &Frame, last: Option<&Frame>, next: u64) -> Option<String> {
    match last {
        None if frame.first > next => {
            Some(format!("entries {next} to {} are missing before this frame", frame.first - 1))
        }
        None => None,
        Some(last) if frame.first > last.last() + 1 => {
            Some(format!("entries {} to {} are missing before this frame", last.last() + 1, frame.first - 1))
        }
        Some(last) if frame.first <= last.last() => {
            Some(format!("the frame starts at {}, but the previous one ends at {}", frame.first, last.last()))
        }
        Some(last) if frame.previous != last.crc => {
            Some("the frame's chain checksum does not match the previous frame".into())
        }
        Some(_) => None,
    }
}

fn files(dir: &Path) -> io::Result<Vec<(PathBuf, u64)>> {
    fn visit(root: &Path, at: &Path, files: &mut Vec<(PathBuf, u64)>) -> io::Result<()> {
        for entry in fs::read_dir(at)? {
            let path = entry?.path();
            if path.is_dir() {
                visit(root, &path, files)?;
            } else {
                let name = path.strip_prefix(root).map_or_else(|_| path.clone(), Path::to_path_buf);
                files.push((name, path.metadata()?.len()));
            }
        }
        Ok(())
    }
    let mut files = Vec::new();
    visit(dir, dir, &mut files)?;
    files.sort();
    Ok(files)
}

fn copy_all(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (path, to) = (entry.path(), to.join(entry.file_name()));
        if path.is_dir() { copy_all(&path, &to)? } else { fs::copy(&path, &to).map(drop)? }
    }
    Ok(())
}
