//! What a node keeps: log, vote, pointers, snapshots, as bytes and indices. Durable when it says so.
//!
//! One thread owns the database (`writer`). Whatever waits in its queue is written together and pays for one
//! sync (`journal`); snapshots lie in sled (`disk`), and `database` puts the two together. The log lies in checksummed,
//! chained frames (`frame`), and a small file beside the database says what was promised (`manifest`). Opening verifies
//! all of it (`recovery`): a store is exactly what it was, or in quarantine, or refused, so that a damaged one never
//! answers for an intact one.

mod database;
mod directory;
mod disk;
mod frame;
mod fsync_latency;
mod inspect;
mod journal;
mod manifest;
#[cfg(any(test, feature = "test-support"))]
#[doc(hidden)]
pub mod memory;
mod recovery;
mod schema;
mod space;
#[cfg(test)]
mod tests;
mod writer;

use std::{
    io,
    ops::Range,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use self::writer::Job;
pub use self::{
    database::Database,
    directory::Directory,
    disk::{Backend, Disk, Tree},
    frame::ENTRY_BYTES_MAX,
    fsync_latency::{FsyncLatency, FsyncObserver, NoMetrics},
    inspect::{Corruption, InspectError, Inspection, await_release, hold, inspect_dir},
    journal::Damage,
    recovery::Verifier,
    space::{BALLAST, Full, Space},
};

/// The version of everything in a store's directory. An older program refuses a newer directory.
/// 1: no sidecar, votes without a number. 2: log and marks in sled.
pub const FORMAT: u32 = 3;

/// Jobs that may wait for the writer; beyond it callers wait.
const QUEUE: usize = 4_096;

/// Called when a write is durable, or has failed; then the process is about to end.
pub type Completion = Box<dyn FnOnce(io::Result<()>) + Send>;

/// Why a store cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The operating system says no.
    #[error("cannot open the store in {}", .dir.display())]
    Io {
        /// The store.
        dir: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// What is there is not what was written, and the node's peers cannot repair it in place.
    #[error(
        "the store is damaged: {}: {what}. Nothing was removed: keep {} for inspection, and replace this node by a new one \
         with a new id: `registry-node --id NEW --dir NEW_DIR --join HOST:PEER_PORT`. If no other member has the data, \
         `registry-node recover --help` says what can be saved", .dir.join(.file).display(), .dir.display()
    )]
    Damaged {
        /// The store.
        dir: PathBuf,
        /// The file or directory in it.
        file: PathBuf,
        /// Where and how.
        what: String,
    },
    /// The database and the sidecar are of two nodes.
    #[error(
        "{} does not belong to {}: they are of two different nodes. Put each node's own files together again; \
         a node whose own are lost is replaced by a new one with a new id: `registry-node --id NEW --dir NEW_DIR --join HOST:PEER_PORT`",
        .dir.join(directory::MANIFEST_FILE).display(), .dir.join(directory::DATABASE).display()
    )]
    Foreign {
        /// The store.
        dir: PathBuf,
    },
    /// Too many damaged databases lie there already.
    #[error(
        "the database in {} is damaged ({what}), and {count} damaged ones are set aside there already: this disk needs a look. \
         Remove {}.damaged-* once they are not needed any more, and start this node again", .dir.display(), directory::DATABASE
    )]
    TooManyDamaged {
        /// The store.
        dir: PathBuf,
        /// How many.
        count: u32,
        /// What is wrong with the newest.
        what: String,
    },
    /// Written by a newer program.
    #[error("the store in {} has format {found}, this program knows {FORMAT}: start the newer program again", .dir.display())]
    Newer {
        /// The store.
        dir: PathBuf,
        /// Its format.
        found: u32,
    },
}

/// Single values kept beside the log. Their bytes are the caller's, checksummed by the caller's envelope.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Slot {
    /// Raft's vote.
    Vote,
    /// The last log id known to be committed; see [`Store::note_committed`].
    Committed,
    /// Cluster id and node id.
    Identity,
}

impl Slot {
    fn key(self) -> &'static [u8] {
        match self {
            Self::Vote => VOTE_KEY,
            Self::Committed => b"committed",
            Self::Identity => b"identity",
        }
    }
}

/// How far the log has been purged: the index, and the caller's bytes for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Purged {
    /// Entries up to here are gone.
    pub index: u64,
    /// The caller's description of the last of them.
    pub log_id: Vec<u8>,
}

/// A snapshot as it was saved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// The last log index it holds. A snapshot never replaces one that reaches further.
    pub index: u64,
    /// The caller's description.
    pub meta: Vec<u8>,
    /// Its chunks, in order.
    pub chunks: Vec<Bytes>,
}

/// A snapshot that was saved, without its chunks: they lie on the disk until another one takes its place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotHandle {
    /// [`Snapshot::index`].
    pub index: u64,
    /// [`Snapshot::meta`].
    pub meta: Vec<u8>,
    /// Bytes of all chunks together.
    pub bytes: u64,
    /// Checksum over all chunks, in order.
    crc: u32,
}

impl SnapshotHandle {
    fn of(Snapshot { index, meta, chunks }: &Snapshot) -> Self {
        let bytes = chunks.iter().map(|chunk| chunk.len() as u64).sum();
        Self { index: *index, meta: meta.clone(), bytes, crc: schema::crc_of(chunks) }
    }
}

/// Why a node takes no part although it runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quarantine {
    /// What was wrong with the database that was set aside.
    pub why: String,
    /// The log has to hold all entries below again: they were durable once.
    pub floor: u64,
    /// The newest vote when the database was set aside.
    pub vote_before: Option<Vec<u8>>,
}

/// What was found at opening.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Recovered {
    /// [`Slot::Vote`].
    pub vote: Option<Vec<u8>>,
    /// [`Slot::Committed`].
    pub committed: Option<Vec<u8>>,
    /// [`Slot::Identity`].
    pub identity: Option<Vec<u8>>,
    /// How far the log was purged.
    pub purged: Option<Purged>,
    /// The entries that are there.
    pub log: Range<u64>,
    /// The newest whole snapshot.
    pub snapshot: Option<Snapshot>,
    /// Set if the log is not what it was: this node must not vote until [`Store::rejoin`] says so.
    pub quarantine: Option<Quarantine>,
}

/// A handle to the thread that owns the database. Cheap to clone; the thread ends with the last handle.
#[derive(Debug, Clone)]
pub struct Store {
    jobs: mpsc::Sender<Job>,
    /// What the next append takes along, or the end does.
    committed: writer::PendingCommit,
    space: Space,
    /// Held by whoever saves a snapshot.
    saving: Arc<tokio::sync::Mutex<()>>,
    /// See [`Store::snapshot`].
    newest: Arc<Mutex<Option<SnapshotHandle>>>,
    /// See [`Store::bytes_since_snapshot`].
    ahead: Arc<AtomicU64>,
    fsync_latency: FsyncLatency,
}

impl Store {
    /// Opens or creates the store in `dir`, verifies it, and asks `verifier` whether what was found makes sense.
    /// `on_failure` is called once if a write ever fails: the store takes nothing more, and the process must end,
    /// because a failed sync cannot be repeated.
    pub fn open(
        dir: &Path,
        verifier: Verifier<'_>,
        metrics: Arc<dyn FsyncObserver>,
        on_failure: impl FnOnce(&io::Error) + Send + 'static,
    ) -> Result<(Self, Recovered), Error> {
        let io = |source| Error::Io { dir: dir.into(), source };
        let backend = Directory::open(dir).map_err(io)?;
        let (store, recovered, work) =
            Self::in_task(backend, dir, verifier, metrics, on_failure, || Duration::ZERO)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().map_err(io)?;
        let thread = std::thread::Builder::new().name("storage".into());
        thread.spawn(move || runtime.block_on(work)).map_err(io)?;
        Ok((store, recovered))
    }

    /// The same on any medium and without a thread: whoever runs the future is the writer; it blocks as long as
    /// the medium does, and ends with the last handle or the first failure. `dir` is for messages. `latency` says
    /// how long it waits before each batch of writes, and again before it tells the callers, in simulated time.
    pub fn in_task<M, F, L>(
        backend: M,
        dir: &Path,
        verifier: Verifier<'_>,
        metrics: Arc<dyn FsyncObserver>,
        on_failure: F,
        latency: L,
    ) -> Result<(Self, Recovered, impl Future<Output = ()> + Send + use<M, F, L>), Error>
    where
        M: Backend,
        F: FnOnce(&io::Error) + Send + 'static,
        L: FnMut() -> Duration + Send + 'static,
    {
        let (writer, recovered) = recovery::open(backend, dir, verifier)?;
        let (jobs, queue) = mpsc::channel(QUEUE);
        let fsync_latency = FsyncLatency::default();
        let (committed, ahead) =
            (writer.pending_commit(), Arc::new(AtomicU64::new(writer.bytes_since_snapshot())));
        let work = writer.run(queue, metrics, fsync_latency.clone(), on_failure, latency);
        let (space, saving) = (Space::unbounded(), Arc::default());
        let newest = Arc::new(Mutex::new(recovered.snapshot.as_ref().map(SnapshotHandle::of)));
        let store = Self { jobs, committed, space, saving, newest, ahead, fsync_latency };
        Ok((store, recovered, work))
    }

    /// The same store, which tells its users of the room that is left for it.
    pub fn within(self, space: Space) -> Self {
        Self { space, ..self }
    }

    /// The room that is left on its disk. Whoever begins something new asks first; the store itself takes all.
    pub fn space(&self) -> &Space {
        &self.space
    }

    /// How long its disk takes to make things durable.
    pub fn fsync_latency(&self) -> &FsyncLatency {
        &self.fsync_latency
    }

    /// Bytes of log that have come since the newest snapshot was begun, about.
    pub fn bytes_since_snapshot(&self) -> u64 {
        self.ahead.load(Ordering::Relaxed)
    }

    /// Appends `entries`, which must follow the last index without a gap; `done` is called once they survive a
    /// power cut. Each is at most [`ENTRY_BYTES_MAX`].
    pub async fn append(&self, first: u64, entries: Vec<Bytes>, done: Completion) -> io::Result<()> {
        let committed = self.committed.lock().unwrap_or_else(PoisonError::into_inner).take();
        let bytes: usize = entries.iter().map(Bytes::len).sum();
        self.ahead.fetch_add(bytes as u64, Ordering::Relaxed);
        self.send(Job::Append { first, entries, committed, done }).await
    }

    /// Keeps a single value; durable on return.
    pub async fn put(&self, slot: Slot, value: Vec<u8>) -> io::Result<()> {
        self.wait(|done| Job::Put { slot, value, done }).await
    }

    /// Keeps [`Slot::Committed`] with the next append, or at a clean stop: after a crash it is older, and never speaks
    /// of an entry that was appended after it was noted. Wakes nobody.
    pub fn note_committed(&self, log_id: Vec<u8>) {
        *self.committed.lock().unwrap_or_else(PoisonError::into_inner) = Some(log_id);
    }

    /// Drops the entries from `index` on; durable on return.
    pub async fn truncate_from(&self, index: u64) -> io::Result<()> {
        self.wait(|done| Job::Truncate { from: index, done }).await
    }

    /// Drops the entries up to `purged.index`. What a crash leaves of them is dropped at the next opening.
    pub async fn purge(&self, purged: Purged) -> io::Result<()> {
        self.wait(|done| Job::Purge { purged, done }).await
    }

    /// Keeps a snapshot in place of the one before; durable on return. Appends go on between its parts.
    pub async fn save_snapshot(&self, snapshot: Snapshot) -> io::Result<()> {
        let kept = SnapshotHandle::of(&snapshot);
        let Snapshot { index, meta, chunks } = snapshot;
        let _one_at_a_time = self.saving.lock().await;
        let covered = self.bytes_since_snapshot();
        let mut first = 0;
        loop {
            let to = chunks.len().min(first + writer::CHUNKS_AT_ONCE);
            let (number, group) = (first as u32, chunks[first..to].to_vec());
            self.wait(|done| Job::SaveChunks { first: number, chunks: group, done }).await?;
            first = to;
            if to == chunks.len() {
                break;
            }
        }
        let crc = kept.crc;
        self.wait(|done| Job::SaveSnapshot { index, meta, crc, done }).await?;
        self.note_saved(kept);
        self.ahead.fetch_sub(covered, Ordering::Relaxed);
        loop {
            let (reply, more) = oneshot::channel();
            self.send(Job::DropChunks { reply }).await?;
            if !more.await.map_err(|_| gone())? {
                return Ok(());
            }
        }
    }

    /// A snapshot is whole: it is the newest, unless there is one that reaches further. So the writer sees it, too.
    fn note_saved(&self, kept: SnapshotHandle) {
        let mut newest = self.newest.lock().unwrap_or_else(PoisonError::into_inner);
        if newest.as_ref().is_none_or(|newest| newest.index <= kept.index) {
            *newest = Some(kept);
        }
    }

    /// The newest whole snapshot, if there is one. Returns at once, however busy the disk is.
    pub fn snapshot(&self) -> Option<SnapshotHandle> {
        self.newest.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The chunks of a snapshot; none if another one has taken its place. Appends go on between its parts.
    pub async fn load_snapshot(&self, kept: &SnapshotHandle) -> io::Result<Option<Vec<Bytes>>> {
        let found = self.ask(|reply| Job::FindSnapshot { reply }).await?;
        let found = found.filter(|found| (found.index, found.crc) == (kept.index, kept.crc));
        let Some(found) = found else { return Ok(None) };
        let chunks = self.load_chunks(found.generation, found.chunks).await?;
        if chunks.as_ref().is_some_and(|chunks| schema::crc_of(chunks) != kept.crc) {
            return Err(disk::invalid_data("the snapshot's chunks have changed".into()));
        }
        Ok(chunks)
    }

    /// The chunks of a snapshot; none if another has taken its place.
    async fn load_chunks(&self, generation: u64, count: u32) -> io::Result<Option<Vec<Bytes>>> {
        let mut chunks = Vec::new();
        while chunks.len() < count as usize {
            let first = chunks.len() as u32;
            match self.ask(|reply| Job::LoadChunks { generation, first, reply }).await? {
                Some(more) => chunks.extend(more),
                None => return Ok(None),
            }
        }
        Ok(Some(chunks))
    }

    /// The entries of a range that is in the log.
    pub async fn read(&self, range: Range<u64>) -> io::Result<Vec<Bytes>> {
        self.ask(|reply| Job::Read { range, reply }).await
    }

    /// Calls the database damaged, durably: at the next opening it is set aside, and the node goes into quarantine.
    pub async fn mark_corrupt(&self, why: &str) -> io::Result<()> {
        self.wait(|done| Job::MarkCorrupt { why: why.into(), done }).await
    }

    /// Ends the quarantine, durably, if the log holds again everything that was ever durable here, or
    /// `regardless`; false if it does not, or if there is no quarantine.
    pub async fn rejoin(&self, regardless: bool) -> io::Result<bool> {
        let (reply, answer) = oneshot::channel();
        self.send(Job::Rejoin { regardless, reply }).await?;
        answer.await.map_err(|_| gone())
    }

    /// Notes whether no other voter could repair this node; then damage is refused instead of set aside.
    pub async fn alone(&self, alone: bool) -> io::Result<()> {
        self.send(Job::Alone { alone }).await
    }

    async fn ask<T>(&self, job: impl FnOnce(oneshot::Sender<io::Result<T>>) -> Job) -> io::Result<T> {
        let (reply, answer) = oneshot::channel();
        self.send(job(reply)).await?;
        answer.await.map_err(|_| gone())?
    }

    async fn wait(&self, job: impl FnOnce(Completion) -> Job) -> io::Result<()> {
        let (reply, answer) = oneshot::channel();
        let done: Completion = Box::new(move |result| drop(reply.send(result)));
        self.send(job(done)).await?;
        answer.await.map_err(|_| gone())?
    }

    async fn send(&self, job: Job) -> io::Result<()> {
        self.jobs.send(job).await.map_err(|_| gone())
    }
}

fn gone() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the storage thread has ended")
}

#[doc(hidden)]
pub use schema::{SNAPSHOT_KEY, VOTE_KEY, snapshot_index_in, vote_in};

/// The entries of a frame under its key; for tests that read along on a disk.
#[doc(hidden)]
pub fn frame_entries(key: &[u8], frame: &[u8]) -> Result<Vec<Bytes>, String> {
    let key = key.try_into().map(u64::from_be_bytes).map_err(|_| "no frame's key".to_owned())?;
    frame::decode(key, &Bytes::copy_from_slice(frame)).map(|frame| frame.entries).map_err(|e| e.to_string())
}
