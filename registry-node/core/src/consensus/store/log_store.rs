//! Raft's log and vote on the store. Recent entries stay decoded in memory, so that replication and apply do not
//! touch the disk.

use std::{
    collections::VecDeque,
    fmt::Debug,
    io,
    ops::{Bound, RangeBounds},
    sync::{Arc, Mutex, MutexGuard},
};

use failpoints::Bug;
use openraft::{
    OptionalSend,
    storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage},
};
use registry_storage::{Purged, Recovered, Slot, Store};

use crate::consensus::{
    codec,
    types::{Entry, LogId, Types, Vote},
};

/// Memory limit for cached entries. An entry that is not committed yet is about to be sent or applied.
const TAIL_BYTES: usize = 16 << 20;
/// The lower limit above which committed entries are dropped. Only a follower that is behind still needs them, and it
/// can be served from the disk. This much holds about 2,000 registrations.
const TAIL_BYTES_COMMITTED: usize = 4 << 20;
/// An entry's size in memory as a multiple of its size on disk: 1 for the encoded entry, 1 for the encoded proposals on
/// a leader, and 3 for the decoded records with their small strings and containers.
const IN_MEMORY: usize = 5;

#[derive(Clone)]
pub struct LogStore {
    store: Store,
    shared: Arc<Mutex<Shared>>,
}

/// The log state cached in memory.
struct Shared {
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    last: Option<LogId>,
    tail: Tail,
}

/// The newest entries, contiguous, each with its estimated size in memory.
#[derive(Default)]
struct Tail {
    entries: VecDeque<(Entry, usize)>,
    bytes: usize,
}

impl LogStore {
    /// Decodes the recovered state. An error means that the store is corrupt.
    pub async fn open(store: Store, found: &Recovered) -> Result<Self, String> {
        let vote = codec::decode_stored("the vote", found.vote.as_deref(), codec::decode_vote)?;
        let committed =
            codec::decode_stored("the committed log id", found.committed.as_deref(), codec::decode_log_id)?;
        let purged = found.purged.as_ref().map(|purged| &*purged.log_id);
        let purged = codec::decode_stored("the purged log id", purged, codec::decode_log_id)?;
        let mut last = purged;
        if !found.log.is_empty() {
            let bytes = store.read(found.log.end - 1..found.log.end).await.map_err(|e| e.to_string())?;
            let bytes = bytes.first().ok_or_else(|| format!("entry {} is missing", found.log.end - 1))?;
            last = Some(
                codec::decode_entry(bytes)
                    .map_err(|e| format!("failed to decode the last entry: {e}"))?
                    .log_id,
            );
        }
        let shared = Shared { vote, committed, purged, last, tail: Tail::default() };
        Ok(Self { store, shared: Arc::new(Mutex::new(shared)) })
    }

    /// The last entry that is known to be committed.
    pub fn committed(&self) -> Option<LogId> {
        self.shared().committed
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().expect("the lock is not poisoned")
    }
}

impl Tail {
    fn first(&self) -> Option<u64> {
        self.entries.front().map(|(entry, _)| entry.log_id.index)
    }

    fn push(&mut self, entry: Entry, bytes: usize, committed: Option<LogId>) {
        self.bytes += bytes;
        self.entries.push_back((entry, bytes));
        let limit = |first: Option<u64>| match first <= committed.map(|id| id.index) {
            true => TAIL_BYTES_COMMITTED,
            false => TAIL_BYTES,
        };
        while self.bytes > limit(self.first()) && self.entries.len() > 1 {
            self.bytes -= self.entries.pop_front().map_or(0, |(_, bytes)| bytes);
        }
    }

    fn truncate_from(&mut self, index: u64) {
        while self.entries.back().is_some_and(|(entry, _)| entry.log_id.index >= index) {
            self.bytes -= self.entries.pop_back().map_or(0, |(_, bytes)| bytes);
        }
    }

    fn purge_to(&mut self, index: u64) {
        while self.entries.front().is_some_and(|(entry, _)| entry.log_id.index <= index) {
            self.bytes -= self.entries.pop_front().map_or(0, |(_, bytes)| bytes);
        }
    }

    fn copy(&self, from: u64, to: u64) -> Vec<Entry> {
        let first = self.first().unwrap_or(to);
        let skip = from.saturating_sub(first) as usize;
        let take = to.saturating_sub(from.max(first)) as usize;
        self.entries.iter().skip(skip).take(take).map(|(entry, _)| entry.clone()).collect()
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let (from, to, mut entries) = {
            let shared = self.shared();
            let begin = shared.purged.map_or(0, |id| id.index + 1);
            let end = shared.last.map_or(0, |id| id.index + 1);
            let from = match range.start_bound() {
                Bound::Included(&from) => from.max(begin),
                Bound::Excluded(&before) => (before + 1).max(begin),
                Bound::Unbounded => begin,
            };
            let to = match range.end_bound() {
                Bound::Included(&last) => (last + 1).min(end),
                Bound::Excluded(&to) => to.min(end),
                Bound::Unbounded => end,
            };
            if from >= to {
                return Ok(Vec::new());
            }
            let in_memory = shared.tail.first().unwrap_or(end);
            (from, to.min(in_memory), shared.tail.copy(from, to))
        };
        if from < to {
            let mut older = Vec::with_capacity((to - from) as usize + entries.len());
            for bytes in self.store.read(from..to).await? {
                older.push(
                    codec::decode_entry(&bytes).map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))?,
                );
            }
            older.append(&mut entries);
            entries = older;
        }
        Ok(entries)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.shared().vote)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let shared = self.shared();
        Ok(LogState { last_purged_log_id: shared.purged, last_log_id: shared.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    /// Makes the vote durable before it is sent to any peer.
    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        if !failpoints::is(Bug::VoteNotPersisted) {
            self.store.put(Slot::Vote, codec::encode_vote(vote)).await?;
        }
        self.shared().vote = Some(*vote);
        Ok(())
    }

    /// Written with the next append. After a crash, the stored value may be behind the commit index, but never ahead.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let Some(committed) = committed else { return Ok(()) };
        self.shared().committed = Some(committed);
        self.store.note_committed(codec::encode_log_id(&committed));
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.committed())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut first = None;
        let mut encoded = Vec::new();
        {
            let mut shared = self.shared();
            let committed = shared.committed;
            for entry in entries {
                let bytes = codec::encode_entry(&entry);
                first.get_or_insert(entry.log_id.index);
                shared.last = Some(entry.log_id);
                shared.tail.push(entry, IN_MEMORY * bytes.len(), committed);
                encoded.push(bytes);
            }
        }
        match first {
            Some(first) => {
                self.store.append(first, encoded, Box::new(|result| callback.io_completed(result))).await
            }
            None => {
                callback.io_completed(Ok(()));
                Ok(())
            }
        }
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.map_or(0, |id| id.index + 1);
        {
            let mut shared = self.shared();
            shared.tail.truncate_from(from);
            if shared.last.is_some_and(|end| end.index >= from) {
                shared.last = last.or(shared.purged);
            }
        }
        self.store.truncate_from(from).await
    }

    /// Does not wait for the disk, because Raft handles no heartbeat until this returns. A purge that a crash undoes is
    /// repeated after the restart.
    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        {
            let mut shared = self.shared();
            shared.tail.purge_to(upto.index);
            shared.purged = Some(upto);
            shared.last = shared.last.filter(|last| last.index > upto.index).or(Some(upto));
        }
        self.store.start_purge(Purged { index: upto.index, log_id: codec::encode_log_id(&upto) }).await
    }
}

#[cfg(test)]
mod tests {
    use openraft::{EntryPayload, vote::RaftLeaderId};

    use super::*;
    use crate::consensus::types::LeaderId;

    #[test]
    fn committed_entries_leave_the_cache_first() {
        let id = |index| LogId { leader_id: LeaderId::new(1, 1), index };
        // Entries 1 to 20 take 1 MiB each. Each case is the commit index and the first cached entry.
        for (committed, first) in [(None, 5), (Some(2), 5), (Some(9), 10), (Some(19), 17)] {
            let mut tail = Tail::default();
            for index in 1..=20 {
                tail.push(
                    Entry { log_id: id(index), payload: EntryPayload::Blank },
                    1 << 20,
                    committed.map(id),
                );
            }
            assert_eq!(tail.first(), Some(first), "committed up to {committed:?}");
        }
    }
}
