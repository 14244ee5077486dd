//! The thread that owns the database. It drains the job queue, writes the batch, syncs once and notifies the callers.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    ops::Range,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

use super::{
    Completion, Purged, Quarantine, Slot, StoreKind,
    disk::{Backend, CHANGE_OVERHEAD_BYTES, Disk, Tree, catch_panic, invalid_data},
    frame::{self, PACK_BYTES},
    fsync_latency::{FsyncLatency, FsyncObserver},
    manifest::{self, DurableEnd, Manifest, State},
    schema::{PURGED_KEY, SNAPSHOT_KEY, SnapshotPointer, VersionedVote, chunk_key, read_pointer, seal},
};

/// The number of snapshot chunks written, read or deleted per job. This bounds how long an append waits.
pub(super) const CHUNKS_AT_ONCE: usize = 64;

/// The maximum number of jobs per fsync. This bounds how long the first job of a batch waits.
const BATCH: usize = 4_096;

/// The size of the purged frames that one batch removes from sled, in addition to the size of its appends. sled rewrites
/// pages to remove keys, so removing a whole purge at once could delay appends beyond the election timeout. Unit tests
/// use a small size to spread every purge over several batches.
const PURGE_BYTES: usize = if cfg!(test) { 1 } else { 64 << 10 };
/// How long the writer waits for a job before it removes more purged frames.
const PURGE_PAUSE: Duration = Duration::from_millis(1);

/// A request to the writer.
pub(super) enum Job {
    Append {
        first: u64,
        entries: Vec<Bytes>,
        /// A commit position that refers to earlier entries.
        committed: Option<Vec<u8>>,
        done: Completion,
    },
    Put {
        slot: Slot,
        value: Vec<u8>,
        done: Completion,
    },
    Truncate {
        from: u64,
        done: Completion,
    },
    Purge {
        purged: Purged,
        done: Completion,
    },
    /// The next chunks of the snapshot being saved. `first == 0` starts a new snapshot.
    SaveChunks {
        first: u32,
        chunks: Vec<Bytes>,
        done: Completion,
    },
    /// Completes the snapshot being saved. Its chunks are already durable.
    SaveSnapshot {
        index: u64,
        meta: Vec<u8>,
        crc: u32,
        done: Completion,
    },
    /// Deletes some obsolete chunks, and replies whether more remain.
    DropChunks {
        reply: oneshot::Sender<bool>,
    },
    /// Reads the pointer to the newest complete snapshot.
    FindSnapshot {
        reply: oneshot::Sender<io::Result<Option<SnapshotPointer>>>,
    },
    /// Reads a group of chunks starting at `first`. Replies `None` if the snapshot has been replaced.
    LoadChunks {
        generation: u64,
        first: u32,
        reply: oneshot::Sender<io::Result<Option<Vec<Bytes>>>>,
    },
    Read {
        range: Range<u64>,
        reply: oneshot::Sender<io::Result<Vec<Bytes>>>,
    },
    MarkCorrupt {
        why: String,
        done: Completion,
    },
    BeginQuarantine {
        quarantine: Quarantine,
        done: Completion,
    },
    Rejoin {
        regardless: bool,
        reply: oneshot::Sender<bool>,
    },
    Alone {
        alone: bool,
    },
    Defragment {
        snapshot_bytes: u64,
        /// The free space of the disk in bytes.
        free: u64,
    },
}

impl Job {
    /// Returns the job's completion callback, if any. Callers of the other jobs see their reply channel close.
    fn done(self) -> Option<Completion> {
        match self {
            Self::Append { done, .. }
            | Self::Put { done, .. }
            | Self::Truncate { done, .. }
            | Self::Purge { done, .. }
            | Self::SaveChunks { done, .. }
            | Self::SaveSnapshot { done, .. }
            | Self::BeginQuarantine { done, .. }
            | Self::MarkCorrupt { done, .. } => Some(done),
            Self::DropChunks { .. }
            | Self::FindSnapshot { .. }
            | Self::LoadChunks { .. }
            | Self::Read { .. }
            | Self::Rejoin { .. }
            | Self::Alone { .. }
            | Self::Defragment { .. } => None,
        }
    }
}

/// A commit position to write with the next append.
pub(super) type PendingCommit = Arc<Mutex<Option<Vec<u8>>>>;

/// A frame's last index, its size on disk and its chain checksums.
#[derive(Debug, Clone, Copy)]
pub(super) struct Extent {
    pub last: u64,
    pub bytes: usize,
    pub previous: u32,
    pub crc: u32,
}

/// The writer's in-memory index of the database.
#[derive(Debug, Default)]
pub(super) struct Contents {
    /// By first index; contiguous.
    pub frames: BTreeMap<u64, Extent>,
    /// The index the next appended entry must have.
    pub next: u64,
    /// Entries below are purged.
    pub begin: u64,
    pub snapshot_generation: u64,
    pub snapshot_chunks: u32,
    /// The last log index that the stored snapshot covers, if there is one.
    pub snapshot_index: Option<u64>,
}

impl Contents {
    /// The log end to record in the manifest once all frames are durable.
    pub fn durable_end(&self) -> DurableEnd {
        match self.frames.values().next_back() {
            Some(extent) => DurableEnd { next: extent.last + 1, crc: extent.crc },
            None => DurableEnd { next: self.begin, crc: 0 },
        }
    }
}

/// Chunks of one generation, numbered from 0.
#[derive(Debug)]
struct Generation {
    number: u64,
    chunks: u32,
}

pub(super) struct Writer<M: Backend> {
    backend: M,
    disk: M::Disk,
    manifest: Manifest,
    contents: Contents,
    /// Entries taken from the queue and not yet in a frame; they end just before `next`.
    pending: Vec<Bytes>,
    pending_bytes: usize,
    /// The commit position to write after the entries, in the same fsync.
    committed: Option<Vec<u8>>,
    /// Shared with the handles, which pass it as `committed` with the next append.
    pending_commit: PendingCommit,
    /// The snapshot being saved.
    saving: Option<Generation>,
    /// The highest generation number used. Numbers are not reused.
    last_generation: u64,
    /// Generations whose chunks can be deleted.
    stale: Vec<Generation>,
    /// The keys and sizes of the purged frames that are still in the database, oldest first.
    purged_frames: VecDeque<(u64, usize)>,
    /// The size of the frames written in this batch.
    appended_bytes: usize,
    /// Whether something was written that a caller waits for.
    dirty: bool,
    /// Whether the manifest must be synced before the callers are notified.
    sync_manifest: bool,
}

impl<M: Backend> Writer<M> {
    /// Creates a writer for an opened and verified database.
    pub fn new(backend: M, disk: M::Disk, manifest: Manifest, contents: Contents) -> Self {
        Self {
            last_generation: contents.snapshot_generation,
            backend,
            disk,
            manifest,
            contents,
            pending: Vec::new(),
            pending_bytes: 0,
            committed: None,
            pending_commit: PendingCommit::default(),
            saving: None,
            stale: Vec::new(),
            purged_frames: VecDeque::new(),
            appended_bytes: 0,
            dirty: false,
            sync_manifest: false,
        }
    }

    /// The shared cell that holds the commit position for the next append.
    pub fn pending_commit(&self) -> PendingCommit {
        self.pending_commit.clone()
    }

    /// Total size of the frames that extend past the snapshot.
    pub fn bytes_since_snapshot(&self) -> u64 {
        let Contents { frames, snapshot_index, .. } = &self.contents;
        let ahead = frames.values().filter(|extent| snapshot_index.is_none_or(|index| extent.last > index));
        ahead.map(|extent| extent.bytes as u64).sum()
    }

    /// Runs until all handles are dropped or a write fails. A panic in the database, which corruption can cause, counts
    /// as a failure.
    pub async fn run(
        mut self,
        mut queue: mpsc::Receiver<Job>,
        metrics: Arc<dyn FsyncObserver>,
        fsync_latency: FsyncLatency,
        on_failure: impl FnOnce(&io::Error),
        mut latency: impl FnMut() -> Duration,
    ) {
        let mut jobs = Vec::with_capacity(BATCH);
        loop {
            let purging = !self.purged_frames.is_empty();
            let due = if purging { Some(Instant::now() + PURGE_PAUSE) } else { self.manifest.due() };
            let taken = match due {
                None => Some(queue.recv_many(&mut jobs, BATCH).await),
                Some(due) => tokio::time::timeout_at(due, queue.recv_many(&mut jobs, BATCH)).await.ok(),
            };
            let started = Instant::now();
            fsync_latency.set_pending(Some(started));
            pause(latency()).await;
            let mut waiting = Vec::with_capacity(jobs.len());
            let mut left = jobs.drain(..);
            let result = catch_panic(|| match taken {
                // The log is idle, and the manifest is due for a sync.
                None if !purging => self.manifest.sync(&mut self.backend),
                Some(0) => self.end(),
                _ => self.run_batch(&mut left, &mut waiting),
            });
            if let Err(error) = &result {
                on_failure(error);
                // Fail the jobs that were never executed as well.
                waiting.extend(left.filter_map(Job::done));
                queue.close();
                while let Some(job) = queue.recv().await {
                    waiting.extend(job.done());
                }
                let failed = |done: Completion| done(Err(io::Error::new(error.kind(), error.to_string())));
                return waiting.into_iter().for_each(failed);
            }
            pause(latency()).await;
            fsync_latency.set_pending(None);
            if !waiting.is_empty() {
                let (now, took) = (Instant::now(), started.elapsed());
                metrics.observe_fsync(took);
                fsync_latency.note(now, took);
            }
            waiting.into_iter().for_each(|done| done(Ok(())));
            if taken == Some(0) {
                return;
            }
        }
    }

    /// Processes one batch: writes it, syncs it, then updates the manifest. The callers are notified only afterwards.
    /// If a job fails, the remaining jobs stay in `jobs`.
    fn run_batch(
        &mut self,
        jobs: &mut impl Iterator<Item = Job>,
        waiting: &mut Vec<Completion>,
    ) -> io::Result<()> {
        jobs.try_for_each(|job| self.execute(job, waiting))?;
        self.write_pending()?;
        self.remove_purged_frames()?;
        self.fsync()?;
        self.durable_end()
    }

    fn fsync(&mut self) -> io::Result<()> {
        self.write_pending()?;
        if !std::mem::take(&mut self.dirty) {
            return Ok(());
        }
        // Frames are written before a commit position that refers to them, so a power failure cannot keep only the
        // latter.
        self.put_committed()?;
        self.disk.sync()
    }

    /// Writes all pending state at a clean shutdown.
    fn end(&mut self) -> io::Result<()> {
        self.committed = self.pending_commit.lock().unwrap_or_else(PoisonError::into_inner).take();
        self.put_committed()?;
        self.disk.sync()?;
        self.manifest.sync(&mut self.backend)
    }

    fn put_committed(&mut self) -> io::Result<()> {
        let committed = self.committed.take();
        committed.map_or(Ok(()), |committed| self.disk.put(Tree::Meta, Slot::Committed.key(), &committed))
    }

    /// Records the durable log end and snapshot index in the manifest.
    fn durable_end(&mut self) -> io::Result<()> {
        let Contents { snapshot_index, .. } = self.contents;
        self.manifest.record.log.clear();
        self.manifest.record.log.push(self.contents.durable_end());
        self.manifest.record.snapshot = snapshot_index.map_or(0, |index| index + 1);
        let due = self.manifest.due().is_some_and(|due| due <= Instant::now());
        if std::mem::take(&mut self.sync_manifest) || due {
            self.manifest.sync(&mut self.backend)
        } else {
            self.manifest.write(&mut self.backend)
        }
    }

    fn execute(&mut self, job: Job, waiting: &mut Vec<Completion>) -> io::Result<()> {
        match job {
            Job::Append { first, entries, committed, done } => {
                waiting.push(done);
                self.committed = committed.or(self.committed.take());
                self.append(first, entries)?;
            }
            Job::Put { slot, value, done } => {
                waiting.push(done);
                // A metadata value may refer to pending entries, so write those first.
                self.write_pending()?;
                self.put(slot, value)?;
            }
            Job::Truncate { from, done } => {
                waiting.push(done);
                self.truncate(from)?;
            }
            Job::Purge { purged, done } => {
                waiting.push(done);
                self.purge(purged)?;
            }
            Job::SaveChunks { first, chunks, done } => {
                waiting.push(done);
                self.save_chunks(first, &chunks)?;
            }
            Job::SaveSnapshot { index, meta, crc, done } => {
                waiting.push(done);
                self.save_snapshot(index, meta, crc)?;
            }
            Job::DropChunks { reply } => {
                let more = self.drop_chunks()?;
                let _ = reply.send(more); // if the caller is gone, the next save deletes the rest
            }
            Job::FindSnapshot { reply } => {
                let found = read_pointer(&self.disk).and_then(|found| found.map_err(invalid_data));
                let _ = reply.send(found); // the caller may have been cancelled
            }
            Job::LoadChunks { generation, first, reply } => {
                let _ = reply.send(self.load_chunks(generation, first)); // as above
            }
            Job::Read { range, reply } => {
                self.write_pending()?;
                let _ = reply.send(self.read(range)); // the caller may have been cancelled
            }
            Job::MarkCorrupt { why, done } => {
                waiting.push(done);
                self.manifest.record.state = State::Corrupt { why: manifest::bounded(why) };
                self.sync_manifest = true;
            }
            Job::BeginQuarantine { quarantine: Quarantine { why, floor, vote_before }, done } => {
                waiting.push(done);
                let record = &mut self.manifest.record;
                if !matches!(record.state, State::Corrupt { .. }) {
                    record.state = State::Repairing { why: manifest::bounded(why) };
                    (record.floor, record.vote_before) = (floor, vote_before);
                    self.sync_manifest = true;
                }
            }
            Job::Rejoin { regardless, reply } => {
                let rejoined = self.rejoin(regardless)?;
                let _ = reply.send(rejoined); // a cancelled caller retries
            }
            // Wait for the end of a purge or of a snapshot, which changes the live data. The caller asks again later.
            Job::Defragment { .. } if !self.purged_frames.is_empty() || self.saving.is_some() => {}
            Job::Defragment { snapshot_bytes, free } => {
                let log_bytes: usize = self.contents.frames.values().map(|extent| extent.bytes).sum();
                self.disk.defragment(log_bytes as u64 + snapshot_bytes, free)?;
            }
            Job::Alone { alone } => {
                self.manifest.record.alone = alone;
                self.sync_manifest = true;
            }
        }
        Ok(())
    }

    fn put(&mut self, slot: Slot, value: Vec<u8>) -> io::Result<()> {
        let record = &mut self.manifest.record;
        let value = match slot {
            Slot::Committed => value,
            Slot::Vote => {
                record.votes += 1;
                record.vote = Some(value.clone());
                seal(&VersionedVote { number: record.votes, vote: value })
            }
            Slot::Identity => {
                record.identity = Some(value.clone());
                value
            }
        };
        self.sync_manifest |= slot != Slot::Committed;
        self.dirty = true;
        self.disk.put(Tree::Meta, slot.key(), &value)
    }

    /// Ends the quarantine if the log has reached its former durable end, or if `regardless` is set.
    fn rejoin(&mut self, regardless: bool) -> io::Result<bool> {
        self.fsync()?;
        let end = self.contents.next.max(self.contents.snapshot_index.map_or(0, |index| index + 1));
        let record = &mut self.manifest.record;
        let ready = matches!(record.state, State::Repairing { .. }) && (regardless || end >= record.floor);
        if ready {
            record.state = State::Intact;
            record.floor = 0;
            record.vote_before = None;
            self.durable_end()?;
            self.manifest.sync(&mut self.backend)?;
        }
        Ok(ready)
    }

    fn append(&mut self, first: u64, entries: Vec<Bytes>) -> io::Result<()> {
        if self.contents.frames.is_empty() && self.pending.is_empty() {
            // Raft decides where an empty log starts. The next startup checks that index against the purge position.
            self.contents.next = first;
        }
        assert_eq!(first, self.contents.next, "an append must follow the last entry");
        for entry in entries {
            let bytes = 4 + entry.len();
            if self.pending_bytes + bytes > PACK_BYTES {
                self.write_pending()?;
            }
            self.pending.push(entry);
            self.pending_bytes += bytes;
            self.contents.next += 1;
        }
        self.dirty = true;
        Ok(())
    }

    /// Writes the pending entries as one frame.
    fn write_pending(&mut self) -> io::Result<()> {
        if self.pending.is_empty() {
            return Ok(());
        }
        let entries = std::mem::take(&mut self.pending);
        self.pending_bytes = 0;
        let first = self.contents.next - entries.len() as u64;
        let previous = self.contents.frames.values().next_back().map_or(0, |extent| extent.crc);
        self.write_frame(first, previous, &entries)
    }

    fn write_frame(&mut self, first: u64, previous: u32, entries: &[Bytes]) -> io::Result<()> {
        let (bytes, crc) = frame::encode(first, previous, entries);
        self.disk.put(Tree::Log, &first.to_be_bytes(), &bytes)?;
        let (last, bytes) = (first + entries.len() as u64 - 1, bytes.len());
        self.appended_bytes += bytes + CHANGE_OVERHEAD_BYTES;
        self.contents.frames.insert(first, Extent { last, bytes, previous, crc });
        Ok(())
    }

    /// Removes whole frames from the end backwards, so that a crash leaves no gap, then rewrites the frame that
    /// contains `from`. The manifest is lowered first, because everything that it records must exist.
    fn truncate(&mut self, from: u64) -> io::Result<()> {
        if from >= self.contents.next {
            return Ok(());
        }
        self.dirty = true;
        self.fsync()?;
        self.manifest.record.log = self.ends_during_truncation(from)?;
        self.manifest.sync(&mut self.backend)?;
        self.dirty = true;
        while let Some((&first, &extent)) = self.contents.frames.last_key_value()
            && extent.last >= from
        {
            let kept = if first < from { self.read(first..from)? } else { Vec::new() };
            if kept.is_empty() {
                self.disk.remove(Tree::Log, &first.to_be_bytes())?;
                self.contents.frames.remove(&first);
            } else {
                self.write_frame(first, extent.previous, &kept)?;
            }
        }
        self.contents.next = self.contents.next.min(from);
        Ok(())
    }

    /// The log ends that are valid during a truncation: the frame that contains `from` is either unchanged or
    /// shortened.
    fn ends_during_truncation(&self, from: u64) -> io::Result<Vec<DurableEnd>> {
        let Some((&first, extent)) = self.contents.frames.range(..from).next_back() else {
            return Ok(vec![DurableEnd { next: self.contents.begin, crc: 0 }]);
        };
        let whole = DurableEnd { next: extent.last + 1, crc: extent.crc };
        if extent.last < from {
            return Ok(vec![whole]);
        }
        let (_, crc) = frame::encode(first, extent.previous, &self.read(first..from)?);
        Ok(vec![DurableEnd { next: from, crc }, whole])
    }

    /// Writes the purge position, and queues the frames below it for removal.
    fn purge(&mut self, purged: Purged) -> io::Result<()> {
        self.write_pending()?;
        self.dirty = true;
        self.disk.put(Tree::Meta, PURGED_KEY, &seal(&purged))?;
        while let Some((&first, extent)) = self.contents.frames.first_key_value()
            && extent.last <= purged.index
        {
            self.purged_frames.push_back((first, extent.bytes + CHANGE_OVERHEAD_BYTES));
            self.contents.frames.remove(&first);
        }
        self.contents.begin = self.contents.begin.max(purged.index + 1);
        self.contents.next = self.contents.next.max(purged.index + 1);
        Ok(())
    }

    /// Removes this batch's share of the purged frames. Removal keeps up with appends, so the log stays bounded. Frames
    /// left by a shutdown or a crash are removed at the next startup.
    fn remove_purged_frames(&mut self) -> io::Result<()> {
        let appended = std::mem::take(&mut self.appended_bytes);
        let mut budget = match self.manifest.kind {
            StoreKind::Sled => PURGE_BYTES + appended,
            StoreKind::Journal => usize::MAX,
        };
        while budget > 0
            && let Some((first, bytes)) = self.purged_frames.pop_front()
        {
            self.dirty = true;
            self.disk.remove(Tree::Log, &first.to_be_bytes())?;
            budget = budget.saturating_sub(bytes);
        }
        Ok(())
    }

    /// Writes chunks under a new generation number, which the snapshot pointer does not reference yet.
    fn save_chunks(&mut self, first: u32, chunks: &[Bytes]) -> io::Result<()> {
        if first == 0 {
            self.stale.extend(self.saving.take());
            self.last_generation += 1;
        }
        let number = self.last_generation;
        let saving = self.saving.get_or_insert(Generation { number, chunks: 0 });
        assert_eq!(first, saving.chunks, "chunks must follow each other");
        for chunk in chunks {
            self.disk.put(Tree::Snapshot, &chunk_key(number, saving.chunks), chunk)?;
            saving.chunks += 1;
        }
        self.dirty = true;
        Ok(())
    }

    /// Points the snapshot pointer at the saved chunks, which are already durable. A snapshot older than the stored one
    /// is discarded: it was built while a newer one was being installed.
    fn save_snapshot(&mut self, index: u64, meta: Vec<u8>, crc: u32) -> io::Result<()> {
        let saved = self.saving.take().expect("chunks are saved before the pointer");
        if self.contents.snapshot_index.is_some_and(|kept| kept > index) {
            self.stale.push(saved);
            return Ok(());
        }
        self.write_pending()?;
        let pointer = SnapshotPointer { generation: saved.number, index, chunks: saved.chunks, crc, meta };
        self.disk.put(Tree::Meta, SNAPSHOT_KEY, &seal(&pointer))?;
        self.disk.sync()?;
        let contents = &mut self.contents;
        let number = std::mem::replace(&mut contents.snapshot_generation, saved.number);
        let chunks = std::mem::replace(&mut contents.snapshot_chunks, saved.chunks);
        contents.snapshot_index = Some(index);
        self.stale.push(Generation { number, chunks });
        Ok(())
    }

    fn load_chunks(&self, generation: u64, first: u32) -> io::Result<Option<Vec<Bytes>>> {
        let Contents { snapshot_generation, snapshot_chunks, .. } = self.contents;
        if generation != snapshot_generation {
            return Ok(None); // the snapshot was replaced, and its chunks are being deleted
        }
        let chunk = |number| {
            let bytes = self.disk.get(Tree::Snapshot, &chunk_key(generation, number))?;
            bytes.map(Bytes::from).ok_or_else(|| invalid_data(format!("snapshot chunk {number} is missing")))
        };
        let to = snapshot_chunks.min(first.saturating_add(CHUNKS_AT_ONCE as u32));
        (first..to).map(chunk).collect::<io::Result<_>>().map(Some)
    }

    /// Deletes a group of obsolete chunks and returns whether more remain. Chunks left by a crash are deleted at the
    /// next startup.
    fn drop_chunks(&mut self) -> io::Result<bool> {
        let mut budget = CHUNKS_AT_ONCE;
        while let Some(generation) = self.stale.last_mut() {
            if generation.chunks == 0 {
                self.stale.pop();
            } else if budget == 0 {
                return Ok(true);
            } else {
                budget -= 1;
                generation.chunks -= 1;
                self.disk.remove(Tree::Snapshot, &chunk_key(generation.number, generation.chunks))?;
            }
        }
        Ok(false)
    }

    fn read(&self, range: Range<u64>) -> io::Result<Vec<Bytes>> {
        let mut entries = Vec::new();
        let start =
            self.contents.frames.range(..=range.start).next_back().map_or(range.start, |(first, _)| *first);
        for (&first, extent) in self.contents.frames.range(start..range.end) {
            let bytes = self.disk.get(Tree::Log, &first.to_be_bytes())?;
            let bytes = bytes.ok_or_else(|| invalid_data(format!("frame {first} is missing")))?;
            let frame = frame::decode(first, &Bytes::from(bytes)).map_err(|e| invalid_data(e.to_string()))?;
            let from = range.start.max(first) - first;
            let to = range.end.min(extent.last + 1) - first;
            entries.extend_from_slice(&frame.entries[from.min(to) as usize..to as usize]);
        }
        Ok(entries)
    }
}

async fn pause(latency: Duration) {
    if !latency.is_zero() {
        tokio::time::sleep(latency).await;
    }
}
