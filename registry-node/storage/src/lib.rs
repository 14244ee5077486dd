//! Durable storage for a node's Raft log, vote, metadata and snapshots, all handled as opaque bytes and indices.
//!
//! One thread owns the database (`writer`). It writes all queued jobs as one batch with one fsync. The database is sled
//! (`disk`), optionally with the log in a `journal` beside it (`database`). The log consists of checksummed, chained
//! frames (`frame`), and a small file beside the database records what is durable (`manifest`). Opening a store
//! verifies all of this (`recovery`). The store then opens unchanged, enters quarantine or fails to open, so a damaged
//! store is never mistaken for an intact one. See `docs/internals/storage.md`.

mod database;
mod defragment;
mod directory;
mod disk;
mod frame;
mod fsync_latency;
mod inspect;
mod journal;
mod kind;
mod manifest;
#[cfg(any(test, feature = "test-support"))]
#[doc(hidden)]
pub mod memory;
mod pair;
mod recovery;
mod schema;
mod sled_log;
mod sled_reads;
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
    defragment::SLED_SPACE_FACTOR,
    directory::{BALLAST, Directory},
    disk::{Backend, Disk, Tree},
    frame::ENTRY_BYTES_MAX,
    fsync_latency::{FsyncLatency, FsyncObserver, NoMetrics},
    inspect::{Corruption, InspectError, Inspection, await_release, hold, inspect_dir},
    journal::Damage,
    kind::StoreKind,
    recovery::Verifier,
    space::{Full, Space},
};

/// The highest directory format that this binary reads. [`StoreKind::format`] has the format of each log store.
pub const FORMAT: u32 = StoreKind::Sled.format();

/// Capacity of the writer's job queue. Callers wait when it is full.
const QUEUE: usize = 4_096;

/// Called when a write is durable or has failed. After a failure the process is about to exit.
pub type Completion = Box<dyn FnOnce(io::Result<()>) + Send>;

/// Why a store cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An I/O operation failed.
    #[error("cannot open the store in {}", .dir.display())]
    Io {
        /// The store directory.
        dir: PathBuf,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// The stored data is corrupt, and the node's peers cannot repair it in place.
    #[error(
        "the store is damaged: {}: {what}. Nothing was removed. Keep {} for inspection, and replace this node with one that has \
         a new id: `registry-node --id NEW --dir NEW_DIR --join HOST:PEER_PORT`. If no other member has the data, \
         see `registry-node recover --help`", .dir.join(.file).display(), .dir.display()
    )]
    Damaged {
        /// The store directory.
        dir: PathBuf,
        /// The damaged file or directory, relative to `dir`.
        file: PathBuf,
        /// A description of the damage.
        what: String,
    },
    /// The database and the manifest belong to different nodes.
    #[error(
        "{} does not match {}: they belong to two different nodes. Restore each node's own files. If they are lost, \
         replace the node with one that has a new id: `registry-node --id NEW --dir NEW_DIR --join HOST:PEER_PORT`",
        .dir.join(directory::MANIFEST_FILE).display(), .dir.join(directory::DATABASE).display()
    )]
    Foreign {
        /// The store directory.
        dir: PathBuf,
    },
    /// The directory already holds the maximum number of damaged databases.
    #[error(
        "the database in {} is damaged ({what}), and {count} damaged databases were already set aside there. Check the disk. \
         Remove {}.damaged-* when they are no longer needed, and restart this node", .dir.display(), directory::DATABASE
    )]
    TooManyDamaged {
        /// The store directory.
        dir: PathBuf,
        /// The number of databases that were set aside.
        count: u32,
        /// A description of the damage to the current database.
        what: String,
    },
    /// The directory uses another log store than the requested one.
    #[error(
        "--log-store is {requested}, but {} uses the {recorded} log store and cannot be converted. Nothing was changed. \
         Set --log-store (REGISTRY_LOG_STORE) to {recorded} or remove it. To change the store, replace this node: \
         `registry-node --id NEW --dir NEW_DIR --log-store {requested} --join HOST:PEER_PORT`", .dir.display()
    )]
    OtherLogStore {
        /// The store directory.
        dir: PathBuf,
        /// The log store of the directory.
        recorded: StoreKind,
        /// The log store that the caller requested.
        requested: StoreKind,
    },
    /// The store was written by a newer binary.
    #[error("the store in {} has format {found}, but this binary supports only up to {FORMAT}: run the newer binary", .dir.display())]
    Newer {
        /// The store directory.
        dir: PathBuf,
        /// The format version of the store.
        found: u32,
    },
}

/// Single values stored beside the log. The caller encodes them and adds a checksum with its own envelope.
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

/// The purge position of the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Purged {
    /// Entries up to and including this index are deleted.
    pub index: u64,
    /// The caller's encoded log id of the last deleted entry.
    pub log_id: Vec<u8>,
}

/// A snapshot with its data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// The last log index that the snapshot covers. A snapshot never replaces one with a higher index.
    pub index: u64,
    /// The caller's encoded snapshot metadata.
    pub meta: Vec<u8>,
    /// The data chunks, in order.
    pub chunks: Vec<Bytes>,
}

/// A saved snapshot without its chunks, which stay on disk until another snapshot replaces it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotHandle {
    /// [`Snapshot::index`].
    pub index: u64,
    /// [`Snapshot::meta`].
    pub meta: Vec<u8>,
    /// Total size of the chunks in bytes.
    pub bytes: u64,
    /// Checksum over all chunks, in order.
    crc: u32,
}

impl SnapshotHandle {
    fn of(Snapshot { index, meta, chunks }: &Snapshot) -> Self {
        let mut handle = Self { index: *index, meta: meta.clone(), bytes: 0, crc: 0 };
        handle.add(chunks);
        handle
    }

    /// Adds the next chunks to the size and the checksum.
    fn add(&mut self, chunks: &[Bytes]) {
        self.bytes += chunks.iter().map(|chunk| chunk.len() as u64).sum::<u64>();
        self.crc = schema::continue_crc(self.crc, chunks);
    }
}

/// The state of a node that is running but must be repaired before it participates in the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quarantine {
    /// A description of the damage to the database that was set aside, or of the rollback.
    pub why: String,
    /// All entries below this index were once durable. The log must contain them again before the quarantine ends.
    pub floor: u64,
    /// The newest vote when the quarantine began.
    pub vote_before: Option<Vec<u8>>,
}

impl Quarantine {
    /// Describes a directory that was replaced by an older copy of itself. It lacks the entry at `index`, which this node
    /// had acknowledged to the leader with `vote`.
    pub fn rolled_back(index: u64, vote: Vec<u8>) -> Self {
        let why = format!(
            "{}: it lacks log entry {index}, which this node had acknowledged",
            manifest::ROLLED_BACK
        );
        Self { why, floor: index + 1, vote_before: Some(vote) }
    }

    /// Returns whether the directory was rolled back. The node may then have lost votes as well as entries.
    pub fn is_rollback(&self) -> bool {
        self.why.starts_with(manifest::ROLLED_BACK)
    }
}

/// The state read from the store at startup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Recovered {
    /// [`Slot::Vote`].
    pub vote: Option<Vec<u8>>,
    /// [`Slot::Committed`].
    pub committed: Option<Vec<u8>>,
    /// [`Slot::Identity`].
    pub identity: Option<Vec<u8>>,
    /// The purge position of the log.
    pub purged: Option<Purged>,
    /// The index range of the stored entries.
    pub log: Range<u64>,
    /// The newest complete snapshot.
    pub snapshot: Option<Snapshot>,
    /// Set if log data was lost. The node must not vote until [`Store::rejoin`] returns true.
    pub quarantine: Option<Quarantine>,
}

/// A handle to the thread that owns the database. Cheap to clone. The thread exits when the last handle is dropped.
#[derive(Debug, Clone)]
pub struct Store {
    jobs: mpsc::Sender<Job>,
    /// The commit position to write with the next append or at shutdown.
    committed: writer::PendingCommit,
    space: Space,
    /// Held while a snapshot is being saved.
    saving: Arc<tokio::sync::Mutex<()>>,
    /// See [`Store::snapshot`].
    newest: Arc<Mutex<Option<SnapshotHandle>>>,
    /// See [`Store::bytes_since_snapshot`].
    ahead: Arc<AtomicU64>,
    fsync_latency: FsyncLatency,
    kind: StoreKind,
}

impl Store {
    /// Opens or creates the store in `dir`, verifies it, and passes the recovered state to `verifier` for further
    /// checks. `on_failure` is called once if a write fails. The store then rejects all jobs and the process must exit,
    /// because a failed fsync cannot be retried.
    pub fn open(
        dir: &Path,
        verifier: Verifier<'_>,
        metrics: Arc<dyn FsyncObserver>,
        on_failure: impl FnOnce(&io::Error) + Send + 'static,
    ) -> Result<(Self, Recovered), Error> {
        Self::open_as(dir, None, verifier, metrics, on_failure)
    }

    /// Like [`Store::open`], with the log store of a new directory. Fails with [`Error::OtherLogStore`] if an existing
    /// directory uses the other one. `None` accepts either, and creates the default.
    pub fn open_as(
        dir: &Path,
        kind: Option<StoreKind>,
        verifier: Verifier<'_>,
        metrics: Arc<dyn FsyncObserver>,
        on_failure: impl FnOnce(&io::Error) + Send + 'static,
    ) -> Result<(Self, Recovered), Error> {
        let io = |source| Error::Io { dir: dir.into(), source };
        let backend = Directory::open(dir, kind)?;
        let (store, recovered, work) =
            Self::in_task(backend, dir, verifier, metrics, on_failure, || Duration::ZERO)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().map_err(io)?;
        let thread = std::thread::Builder::new().name("storage".into());
        thread.spawn(move || runtime.block_on(work)).map_err(io)?;
        Ok((store, recovered))
    }

    /// Like [`Store::open`], but on any backend and without a thread. The returned future is the writer: it blocks on
    /// backend I/O and ends when the last handle is dropped or a write fails. `dir` is used only in messages. `latency`
    /// returns a simulated delay, which is applied before each batch of writes and again before the callers are
    /// notified.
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
        let kind = backend.kind();
        let (writer, recovered) = recovery::open(backend, dir, verifier)?;
        let (jobs, queue) = mpsc::channel(QUEUE);
        let fsync_latency = FsyncLatency::default();
        let (committed, ahead) =
            (writer.pending_commit(), Arc::new(AtomicU64::new(writer.bytes_since_snapshot())));
        let work = writer.run(queue, metrics, fsync_latency.clone(), on_failure, latency);
        let (space, saving) = (Space::unbounded(), Arc::default());
        let newest = Arc::new(Mutex::new(recovered.snapshot.as_ref().map(SnapshotHandle::of)));
        let store = Self { jobs, committed, space, saving, newest, ahead, fsync_latency, kind };
        Ok((store, recovered, work))
    }

    /// Attaches the free-space monitor that [`Store::space`] returns.
    pub fn within(self, space: Space) -> Self {
        Self { space, ..self }
    }

    /// The free space on the store's disk. Callers check it before they start new work. The store itself does not.
    pub fn space(&self) -> &Space {
        &self.space
    }

    /// The log store of the directory.
    pub fn kind(&self) -> StoreKind {
        self.kind
    }

    /// Recent fsync latencies of the store's disk.
    pub fn fsync_latency(&self) -> &FsyncLatency {
        &self.fsync_latency
    }

    /// Approximate number of log bytes appended since the newest snapshot was started.
    pub fn bytes_since_snapshot(&self) -> u64 {
        self.ahead.load(Ordering::Relaxed)
    }

    /// Appends `entries`, which must follow the last index without a gap. `done` is called once they are durable. Each
    /// entry is at most [`ENTRY_BYTES_MAX`] bytes.
    pub async fn append(&self, first: u64, entries: Vec<Bytes>, done: Completion) -> io::Result<()> {
        let committed = self.committed.lock().unwrap_or_else(PoisonError::into_inner).take();
        let bytes: usize = entries.iter().map(Bytes::len).sum();
        self.ahead.fetch_add(bytes as u64, Ordering::Relaxed);
        self.send(Job::Append { first, entries, committed, done }).await
    }

    /// Stores a single value. Durable on return.
    pub async fn put(&self, slot: Slot, value: Vec<u8>) -> io::Result<()> {
        self.wait(|done| Job::Put { slot, value, done }).await
    }

    /// Stores [`Slot::Committed`] with the next append or at a clean shutdown, without waking the writer. After a crash
    /// the stored value may be older, and it never refers to an entry that was appended after this call.
    pub fn note_committed(&self, log_id: Vec<u8>) {
        *self.committed.lock().unwrap_or_else(PoisonError::into_inner) = Some(log_id);
    }

    /// Drops the entries from `index` on; durable on return.
    pub async fn truncate_from(&self, index: u64) -> io::Result<()> {
        self.wait(|done| Job::Truncate { from: index, done }).await
    }

    /// Deletes the entries up to `purged.index`. The purge position is durable on return. The frames may be removed
    /// later, between other writes or at the next startup.
    pub async fn purge(&self, purged: Purged) -> io::Result<()> {
        self.wait(|done| Job::Purge { purged, done }).await
    }

    /// Like [`Store::purge`], but returns once the purge is queued. Later calls take effect after it.
    pub async fn start_purge(&self, purged: Purged) -> io::Result<()> {
        self.send(Job::Purge { purged, done: Box::new(drop) }).await
    }

    /// Returns the space of purged entries to the file system if the disk is nearly full. Does not wait for the result.
    /// The journal needs no such call.
    pub async fn defragment_if_full(&self) -> io::Result<()> {
        let Err(Full { free, .. }) = self.space.for_proposals() else { return Ok(()) };
        let snapshot_bytes = self.snapshot().map_or(0, |snapshot| snapshot.bytes);
        self.send(Job::Defragment { snapshot_bytes, free }).await
    }

    /// Saves a snapshot in place of the previous one. Durable on return. Appends proceed between groups of chunks.
    pub async fn save_snapshot(&self, snapshot: Snapshot) -> io::Result<()> {
        let Snapshot { index, meta, chunks } = snapshot;
        self.stream_snapshot(index, meta, chunks.into_iter()).await
    }

    /// Like [`Store::save_snapshot`], but takes each group of chunks from the iterator after the previous group has
    /// been written, so that the whole snapshot is never in memory.
    pub async fn stream_snapshot<C: Into<Bytes>>(
        &self,
        index: u64,
        meta: Vec<u8>,
        chunks: impl Iterator<Item = C>,
    ) -> io::Result<()> {
        let mut kept = SnapshotHandle { index, meta: meta.clone(), bytes: 0, crc: 0 };
        let _one_at_a_time = self.saving.lock().await;
        let covered = self.bytes_since_snapshot();
        let (mut chunks, mut saved) = (chunks.peekable(), 0);
        loop {
            let group: Vec<Bytes> = chunks.by_ref().take(writer::CHUNKS_AT_ONCE).map(Into::into).collect();
            kept.add(&group);
            let first = saved;
            saved += group.len() as u32;
            self.wait(|done| Job::SaveChunks { first, chunks: group, done }).await?;
            if chunks.peek().is_none() {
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
            if !more.await.map_err(|_| writer_exited())? {
                return Ok(());
            }
        }
    }

    /// Records a saved snapshot as the newest, unless one with a higher index exists. The writer applies the same rule.
    fn note_saved(&self, kept: SnapshotHandle) {
        let mut newest = self.newest.lock().unwrap_or_else(PoisonError::into_inner);
        if newest.as_ref().is_none_or(|newest| newest.index <= kept.index) {
            *newest = Some(kept);
        }
    }

    /// The newest complete snapshot, if any. Never waits for the disk.
    pub fn snapshot(&self) -> Option<SnapshotHandle> {
        self.newest.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Reads the chunks of a snapshot, or returns `None` if it has been replaced. Appends proceed between groups of
    /// chunks.
    pub async fn load_snapshot(&self, kept: &SnapshotHandle) -> io::Result<Option<Vec<Bytes>>> {
        let found = self.ask(|reply| Job::FindSnapshot { reply }).await?;
        let found = found.filter(|found| (found.index, found.crc) == (kept.index, kept.crc));
        let Some(found) = found else { return Ok(None) };
        let chunks = self.load_chunks(found.generation, found.chunks).await?;
        if chunks.as_ref().is_some_and(|chunks| schema::crc_of(chunks) != kept.crc) {
            return Err(disk::invalid_data("the snapshot's checksum does not match".into()));
        }
        Ok(chunks)
    }

    /// Reads the chunks of a generation, or returns `None` if it has been replaced.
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

    /// Reads the entries in `range`, which must be within the log.
    pub async fn read(&self, range: Range<u64>) -> io::Result<Vec<Bytes>> {
        self.ask(|reply| Job::Read { range, reply }).await
    }

    /// Durably marks the database as corrupt. At the next startup it is set aside and the node enters quarantine.
    pub async fn mark_corrupt(&self, why: &str) -> io::Result<()> {
        self.wait(|done| Job::MarkCorrupt { why: why.into(), done }).await
    }

    /// Durably begins a quarantine that keeps the database. Does nothing if the database is marked as corrupt.
    pub async fn begin_quarantine(&self, quarantine: Quarantine) -> io::Result<()> {
        self.wait(|done| Job::BeginQuarantine { quarantine, done }).await
    }

    /// Durably ends the quarantine if the log again contains every entry that was once durable here, or if `regardless`
    /// is set. Returns false if entries are still missing or the node is not in quarantine.
    pub async fn rejoin(&self, regardless: bool) -> io::Result<bool> {
        let (reply, answer) = oneshot::channel();
        self.send(Job::Rejoin { regardless, reply }).await?;
        answer.await.map_err(|_| writer_exited())
    }

    /// Records whether this node is the only voter. If it is, no peer can repair it, so a damaged store fails to open
    /// instead of being set aside.
    pub async fn alone(&self, alone: bool) -> io::Result<()> {
        self.send(Job::Alone { alone }).await
    }

    async fn ask<T>(&self, job: impl FnOnce(oneshot::Sender<io::Result<T>>) -> Job) -> io::Result<T> {
        let (reply, answer) = oneshot::channel();
        self.send(job(reply)).await?;
        answer.await.map_err(|_| writer_exited())?
    }

    async fn wait(&self, job: impl FnOnce(Completion) -> Job) -> io::Result<()> {
        let (reply, answer) = oneshot::channel();
        let done: Completion = Box::new(move |result| drop(reply.send(result)));
        self.send(job(done)).await?;
        answer.await.map_err(|_| writer_exited())?
    }

    async fn send(&self, job: Job) -> io::Result<()> {
        self.jobs.send(job).await.map_err(|_| writer_exited())
    }
}

fn writer_exited() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the storage thread has exited")
}

#[doc(hidden)]
pub use schema::{SNAPSHOT_KEY, VOTE_KEY, snapshot_index_in, vote_in};

/// Decodes the entries of the frame stored under `key`. For tests that observe disk writes.
#[doc(hidden)]
pub fn frame_entries(key: &[u8], frame: &[u8]) -> Result<Vec<Bytes>, String> {
    let key = key.try_into().map(u64::from_be_bytes).map_err(|_| "invalid frame key".to_owned())?;
    frame::decode(key, &Bytes::copy_from_slice(frame)).map(|frame| frame.entries).map_err(|e| e.to_string())
}
