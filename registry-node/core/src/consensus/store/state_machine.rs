//! Raft's state machine: applies committed entries to the watchable store, and builds and installs snapshots.

use std::{collections::BTreeSet, error::Error, io, sync::Arc};

use failpoints::Bug;
use futures_util::{Stream, TryStreamExt};
use openraft::{
    EntryPayload, OptionalSend,
    storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine},
};
use registry_catalog::Catalog;
use registry_storage::{self as storage, Full, Store};
use tracing::{info, warn};

use super::{
    hash_checkpoints::{CHECKPOINT_INTERVAL, HashCheckpoints},
    snapshot_spacing::SnapshotSpacing,
};
use crate::{
    consensus::{
        codec,
        types::{LogId, Payload, Snapshot, SnapshotMeta, StoredMembership, Types},
    },
    ordered_watch,
    watch::WatchableStore,
};

/// A generous estimate of a typical record's size in a snapshot.
const RECORD_BYTES: u64 = 1 << 10;
/// If this much space is free beyond the estimate, the exact snapshot size is not computed.
const AMPLE: u64 = 1 << 30;

pub struct StateMachine {
    watchable: WatchableStore,
    store: Store,
    applied: ordered_watch::Sender<Option<LogId>>,
    membership: StoredMembership,
    checkpoints: HashCheckpoints,
    spacing: SnapshotSpacing,
    snapshot_disk_full: ordered_watch::Sender<String>,
    /// Entries below this index are skipped. Always 0 unless [`Bug::AppliedIndexApart`] is injected.
    skipped: u64,
}

impl StateMachine {
    /// Creates the state machine from the newest snapshot, if there is one.
    pub fn open(
        watchable: WatchableStore,
        store: Store,
        snapshot: Option<storage::Snapshot>,
    ) -> Result<Self, String> {
        let ((applied, _), (snapshot_disk_full, _)) =
            (ordered_watch::channel(None), ordered_watch::channel(String::new()));
        let mut machine = Self {
            watchable,
            store,
            applied,
            membership: StoredMembership::default(),
            checkpoints: HashCheckpoints::default(),
            snapshot_disk_full,
            spacing: SnapshotSpacing::default(),
            skipped: 0,
        };
        if let Some(snapshot) = snapshot {
            let meta = codec::decode_snapshot_meta(&snapshot.meta)
                .map_err(|e| format!("failed to decode the snapshot metadata: {e}"))?;
            let catalog = Catalog::from_chunks(snapshot.chunks)
                .map_err(|e| format!("failed to decode the snapshot: {e}"))?;
            machine.adopt(&meta, catalog);
        }
        Ok(machine)
    }

    /// For [`Bug::AppliedIndexApart`]: treats the entries up to `committed` as applied, although the catalog lacks them.
    pub fn skip_entries_through(&mut self, committed: Option<LogId>) {
        self.skipped = committed.map_or(0, |id| id.index + 1);
    }

    /// Subscribes to the id of the last applied entry.
    pub fn applied(&self) -> ordered_watch::Receiver<Option<LogId>> {
        self.applied.subscribe()
    }

    /// Returns the catalog hashes recorded while applying entries.
    pub fn checkpoints(&self) -> HashCheckpoints {
        self.checkpoints.clone()
    }

    /// Returns the handle through which an operator demands a snapshot, and a transfer postpones the next one.
    pub fn spacing(&self) -> SnapshotSpacing {
        self.spacing.clone()
    }

    /// Subscribes to the reason for each snapshot that is skipped for lack of disk space.
    pub fn snapshot_disk_full(&self) -> ordered_watch::Receiver<String> {
        self.snapshot_disk_full.subscribe()
    }

    /// Applies a new membership and permanently retires the ids of removed nodes.
    fn change_members(&mut self, index: u64, membership: StoredMembership) {
        let members: BTreeSet<u64> = membership.nodes().map(|(id, _)| *id).collect();
        let gone = self.membership.nodes().map(|(id, _)| *id).filter(|id| !members.contains(id));
        self.watchable.retire_nodes(index, gone);
        self.membership = membership;
    }

    fn adopt(&mut self, meta: &SnapshotMeta, catalog: Catalog) {
        self.checkpoints.restart(index_of(meta), catalog.hash());
        self.watchable.install(index_of(meta), catalog);
        self.membership = meta.last_membership.clone();
        self.applied.send_replace(meta.last_log_id);
    }
}

/// Checks that the disk has space for a snapshot. If space is low, computes the exact size, because records and their
/// stored outcomes can be many times larger than the estimate.
async fn check_snapshot_space(watchable: &WatchableStore, store: &Store) -> Result<(), Full> {
    let usual = watchable.read(|catalog| catalog.len() as u64 * RECORD_BYTES + 2 * catalog.keys().bytes());
    if store.space().for_replication(usual + AMPLE).is_ok() {
        return Ok(());
    }
    let catalog = watchable.catalog();
    // The database writes some of the data twice.
    let count = move || 2 * catalog.chunks().map(|chunk| chunk.len() as u64).sum::<u64>();
    let bytes = tokio::task::spawn_blocking(count).await.unwrap_or(u64::MAX);
    store.space().for_replication(bytes)
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = Payload;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((*self.applied.borrow(), self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let id = entry.log_id;
            let effects = match entry.payload {
                EntryPayload::Blank => self.watchable.apply(id.leader_id.term, id.index, []),
                EntryPayload::Normal(_)
                    if failpoints::is(Bug::AppliedIndexApart) && id.index < self.skipped =>
                {
                    Vec::new()
                }
                EntryPayload::Normal(batch) => {
                    let proposals = batch.proposals().iter().map(|encoded| &encoded.proposal);
                    self.watchable.apply(id.leader_id.term, id.index, proposals)
                }
                EntryPayload::Membership(membership) => {
                    self.change_members(id.index, StoredMembership::new(Some(id), membership));
                    Vec::new()
                }
            };
            if id.index.is_multiple_of(CHECKPOINT_INTERVAL) {
                self.checkpoints.note(id.index, self.watchable.read(Catalog::hash));
            }
            self.applied.send_replace(Some(id));
            if let Some(responder) = responder {
                responder.send(effects);
            }
        }
        if let Some(id) = *self.applied.borrow() {
            self.checkpoints.note(id.index, self.watchable.read(Catalog::hash));
        }
        Ok(())
    }

    /// Returns `None` while it is too early for a snapshot, or there is no space for it. A failed snapshot would stop
    /// the node, but a delay is harmless.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder> {
        if !force && !self.spacing.allows(&self.store) {
            return None;
        }
        let space = check_snapshot_space(&self.watchable, &self.store).await;
        if let Err(full) = &space {
            warn!(%full, "skipping the snapshot");
            self.snapshot_disk_full.send_replace(full.to_string());
        }
        (force || space.is_ok()).then_some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let meta =
            SnapshotMeta { last_log_id: *self.applied.borrow(), last_membership: self.membership.clone() };
        Builder { meta, catalog: self.watchable.catalog(), store: self.store.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, payload: Payload) -> io::Result<()> {
        let catalog = match payload {
            Payload::Received(catalog) => *catalog,
            Payload::Stored(..) => {
                let chunks = payload
                    .chunks()
                    .await?
                    .ok_or_else(|| invalid("the snapshot was replaced by a newer one"))?;
                Catalog::from_chunks(chunks).map_err(invalid)?
            }
        };
        self.store
            .stream_snapshot(index_of(meta), codec::encode_snapshot_meta(meta), catalog.chunks())
            .await?;
        info!(revision = catalog.revision(), instances = catalog.len(), "installed a snapshot");
        self.adopt(meta, catalog);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let Some(kept) = self.store.snapshot() else { return Ok(None) };
        let meta = codec::decode_snapshot_meta(&kept.meta).map_err(invalid)?;
        Ok(Some(Snapshot { meta, snapshot: Payload::Stored(self.store.clone(), kept) }))
    }
}

fn invalid(what: impl Into<Box<dyn Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

fn index_of(meta: &SnapshotMeta) -> u64 {
    meta.last_log_id.map_or(0, |id| id.index)
}

/// Writes a copy of the catalog at one log id to disk as a snapshot.
pub struct Builder {
    meta: SnapshotMeta,
    catalog: Arc<Catalog>,
    store: Store,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = Payload;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        // The store asks for about 128 KiB at a time, which takes too little time to need a blocking thread.
        let meta = codec::encode_snapshot_meta(&self.meta);
        self.store.stream_snapshot(index_of(&self.meta), meta, self.catalog.chunks()).await?;
        let kept = self.store.snapshot().expect("a snapshot has just been saved");
        info!(
            revision = self.catalog.revision(),
            instances = self.catalog.len(),
            bytes = kept.bytes,
            "took a snapshot"
        );
        Ok(Snapshot { meta: self.meta.clone(), snapshot: Payload::Stored(self.store.clone(), kept) })
    }
}
