//! Injects a crash and an I/O error at every disk operation of consensus. After a restart, the node must hold
//! everything that it acknowledged and nothing that was never written, and its catalog must match the committed
//! entries.

use std::{
    collections::BTreeMap,
    io,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use openraft::{
    EntryPayload,
    storage::{RaftLogReader, RaftLogStorage, RaftLogStorageExt, RaftSnapshotBuilder, RaftStateMachine},
};
use registry_catalog::{Catalog, Command, InstanceId, Proposal, Provenance, ServiceName, Spec};
use registry_storage::{Error, NoMetrics, Store, memory::Memory};
use tokio::task::JoinHandle;

use super::{
    super::{
        codec,
        store::{log_store::LogStore, state_machine::StateMachine},
        types::{Batch, EncodedProposal, Entry, LogId, Payload, SnapshotMeta, StoredMembership, Vote},
        verify,
    },
    id, membership,
};
use crate::watch::WatchableStore;

/// A storage operation of consensus. In the test sequence, a node votes, leads, takes snapshots, has its log truncated
/// by a new leader, falls behind, installs a snapshot and votes again.
#[derive(Debug, Clone, Copy)]
enum Op {
    Vote(u64),
    /// Appends entries: (term, count).
    Append(u64, u64),
    /// Commits and applies up to this index.
    Commit(u64),
    Snapshot,
    Purge(u64),
    /// Removes the entries after this index.
    Truncate(u64),
    /// Installs a snapshot from the leader that ends at this index.
    Install(u64),
}

const OPS: [Op; 20] = [
    Op::Vote(1),
    Op::Append(1, 5),
    Op::Commit(4),
    Op::Append(1, 4),
    Op::Commit(6),
    Op::Snapshot,
    Op::Append(1, 3),
    Op::Purge(3),
    Op::Vote(2),
    Op::Truncate(7),
    Op::Append(2, 4),
    Op::Commit(10),
    Op::Snapshot,
    Op::Purge(10),
    Op::Install(40),
    Op::Purge(40),
    Op::Append(3, 2),
    Op::Vote(3),
    Op::Commit(42),
    Op::Append(3, 2),
];

/// The expected state of a node.
#[derive(Debug, Clone, Default)]
struct Model {
    vote: Option<Vote>,
    log: BTreeMap<u64, Entry>,
    purged: Option<LogId>,
    committed: Option<LogId>,
    snapshot: Option<LogId>,
    /// The catalog after the last committed entry, or that of the snapshot that was installed since.
    catalog: Catalog,
}

impl Model {
    fn last(&self) -> Option<LogId> {
        self.log.values().next_back().map(|entry| entry.log_id).or(self.purged)
    }

    fn after(&self, op: Op) -> Model {
        let mut model = self.clone();
        match op {
            Op::Vote(term) => model.vote = Some(Vote::new(term, 1)),
            Op::Append(term, count) => {
                let first = self.last().map_or(0, |last| last.index + 1);
                let entries = (first..first + count).map(|index| (index, entry(term, index)));
                model.log.extend(entries);
            }
            Op::Commit(to) => {
                let from = self.committed.max(self.snapshot).map_or(0, |id| id.index + 1);
                for entry in (from..=to).map(|index| &self.log[&index]) {
                    apply(&mut model.catalog, entry);
                }
                model.committed = Some(self.log[&to].log_id);
            }
            Op::Snapshot => model.snapshot = self.committed,
            Op::Purge(to) => {
                let known = self.log.get(&to).map(|entry| entry.log_id);
                model.purged = known.or(self.snapshot.filter(|id| id.index == to));
                model.log.retain(|index, _| *index > to);
            }
            Op::Truncate(last) => model.log.retain(|index, _| *index <= last),
            Op::Install(to) => {
                let from = self.committed.map_or(0, |id| id.index + 1);
                for index in from..=to {
                    apply(&mut model.catalog, &entry(3, index));
                }
                model.snapshot = Some(id(3, 1, to));
            }
        }
        model
    }
}

fn entry(term: u64, index: u64) -> Entry {
    let payload = match index {
        0 => EntryPayload::Membership(membership()),
        1 => EntryPayload::Blank,
        _ => EntryPayload::Normal(Batch::new([register(term, index), register(term, index + 1)])),
    };
    Entry { log_id: id(term, 1, index), payload }
}

/// Re-registers one of five instances, so that a missing or extra entry changes the catalog.
fn register(term: u64, index: u64) -> EncodedProposal {
    let name = format!("i{}", index % 5);
    let instance = InstanceId::new(name).expect("valid");
    let spec = Spec::new(instance, ServiceName::new("web").expect("valid"), format!("http://{term}.{index}"));
    let cause =
        Arc::new(Provenance { by: "me".into(), why: "because".into(), at_ms: index, identity: "".into() });
    let command = Command::Register { spec: Arc::new(spec), expected: None };
    EncodedProposal::new(Proposal { command, cause, origin: None, guard: None })
}

fn apply(catalog: &mut Catalog, entry: &Entry) {
    if let EntryPayload::Normal(batch) = &entry.payload {
        for encoded in batch.proposals().iter() {
            catalog.apply(entry.log_id.leader_id.term, &encoded.proposal);
        }
    }
}

/// A node's log store, state machine and writer task.
struct Node {
    log: LogStore,
    machine: StateMachine,
    watchable: WatchableStore,
    failed: Arc<AtomicBool>,
    work: JoinHandle<()>,
}

impl Node {
    async fn open(backend: &Memory) -> Result<Node, Error> {
        let failed = Arc::new(AtomicBool::new(false));
        let told = failed.clone();
        let on_failure = move |_: &io::Error| told.store(true, Ordering::Release);
        let (store, found, work) = Store::in_task(
            backend.clone(),
            Path::new("memory"),
            &verify,
            Arc::new(NoMetrics),
            on_failure,
            || Duration::ZERO,
        )?;
        assert_eq!(found.quarantine, None, "a crash must not cause quarantine");
        let work = tokio::spawn(work);
        let watchable = WatchableStore::new(8);
        let log = LogStore::open(store.clone(), &found).await.expect("the recovered store is readable");
        let machine = StateMachine::open(watchable.clone(), store, found.snapshot)
            .expect("the recovered store is readable");
        Ok(Node { log, machine, watchable, failed, work })
    }

    async fn close(self) {
        drop((self.log, self.machine));
        self.work.await.expect("the writer stops when its handles are dropped");
    }

    /// Performs `op`, which leads from `before` to `after`. The result is durable on success.
    async fn act(&mut self, op: Op, before: &Model, after: &Model) -> io::Result<()> {
        match op {
            Op::Vote(_) => self.log.save_vote(&after.vote.expect("the model has a vote")).await,
            Op::Append(..) => {
                let new = after.log.iter().filter(|(index, _)| !before.log.contains_key(index));
                let new: Vec<Entry> = new.map(|(_, entry)| entry.clone()).collect();
                self.log.blocking_append(new).await.map_err(io::Error::other)
            }
            Op::Commit(to) => {
                self.log.save_committed(after.committed).await?;
                self.apply(&before.log, to).await
            }
            Op::Snapshot => {
                let builder = self.machine.try_create_snapshot_builder(true).await;
                builder.expect("the snapshot is forced").build_snapshot().await.map(drop)
            }
            Op::Purge(_) => {
                self.log.purge(after.purged.expect("the model has a purge point")).await?;
                // The purge is only queued. This removes nothing, and returns once the purge is durable.
                self.log.truncate_after(after.last()).await
            }
            Op::Truncate(_) => self.log.truncate_after(after.last()).await,
            Op::Install(_) => {
                let last_membership = StoredMembership::new(Some(id(1, 1, 0)), membership());
                let meta = SnapshotMeta { last_log_id: after.snapshot, last_membership };
                let payload = Payload::Received(Box::new(after.catalog.clone()));
                self.machine.install_snapshot(&meta, payload).await
            }
        }
    }

    /// Applies the remaining entries up to and including `to`.
    async fn apply(&mut self, log: &BTreeMap<u64, Entry>, to: u64) -> io::Result<()> {
        let applied = self.machine.applied_state().await?.0;
        let from = applied.map_or(0, |id| id.index + 1);
        let missing = |index| io::Error::other(format!("entry {index} is in neither log nor snapshot"));
        let entries: Vec<_> = (from..=to)
            .map(|index| log.get(&index).cloned().map(|entry| (entry, None)).ok_or_else(|| missing(index)))
            .collect();
        self.machine.apply(futures_util::stream::iter(entries)).await
    }
}

/// Performs the operations until the disk fails. Returns the number that were acknowledged.
async fn run_until_failure(backend: &Memory, models: &[Model]) -> usize {
    let Ok(mut node) = Node::open(backend).await else { return 0 };
    let mut acknowledged = 0;
    for (op, states) in OPS.into_iter().zip(models.windows(2)) {
        if node.act(op, &states[0], &states[1]).await.is_err() {
            assert!(node.failed.load(Ordering::Acquire), "{op:?} failed without stopping the node");
            let late = node.log.save_vote(&Vote::new(99, 1)).await;
            assert!(late.is_err(), "{op:?} failed, and a vote was acknowledged after it");
            break;
        }
        acknowledged += 1;
    }
    node.close().await;
    acknowledged
}

/// Reopens the disk. It must hold everything that is in both models, and nothing that is in neither.
async fn check(left: &Memory, before: &Model, after: &Model, catalogs: &BTreeMap<u64, Catalog>, at: &str) {
    let mut node = Node::open(left).await.unwrap_or_else(|error| panic!("{at}: {error}"));
    let vote = node.log.read_vote().await.expect("read");
    assert!(vote == before.vote || vote == after.vote, "{at}: {vote:?}");
    let state = node.log.get_log_state().await.expect("read");
    let purged = state.last_purged_log_id;
    assert!(purged == before.purged || purged == after.purged, "{at}: purged {purged:?}");

    let found = node.log.try_get_log_entries(..).await.expect("readable");
    let found: BTreeMap<u64, Entry> = found.into_iter().map(|entry| (entry.log_id.index, entry)).collect();
    let same =
        |a: Option<&Entry>, b: &Entry| a.is_some_and(|a| codec::encode_entry(a) == codec::encode_entry(b));
    let begin = purged.map_or(0, |id| id.index + 1);
    for (number, (index, entry)) in found.iter().enumerate() {
        assert_eq!(*index, begin + number as u64, "{at}: gap in the log");
        let known = same(before.log.get(index), entry) || same(after.log.get(index), entry);
        assert!(known, "{at}: unexpected entry {}", entry.log_id);
    }
    for (index, entry) in before.log.range(begin..).filter(|(index, entry)| same(after.log.get(index), entry))
    {
        assert!(same(found.get(index), entry), "{at}: {} is lost", entry.log_id);
    }

    let reach = node.machine.applied_state().await.expect("read").0;
    assert!(reach == before.snapshot || reach == after.snapshot, "{at}: the snapshot ends at {reach:?}");
    let catalog_at = |id: Option<LogId>| id.map_or_else(Catalog::default, |id| catalogs[&id.index].clone());
    assert_eq!(*node.watchable.catalog(), catalog_at(reach), "{at}: the snapshot's catalog");
    // Apply up to the stored commit index, as openraft does at startup, then up to the acknowledged one.
    let stored_commit = node.log.read_committed().await.expect("read");
    assert!(stored_commit <= after.committed, "{at}: {stored_commit:?} was never committed");
    for to in [stored_commit, before.committed].into_iter().flatten() {
        node.apply(&found, to.index).await.unwrap_or_else(|error| panic!("{at}: up to {to}: {error}"));
        assert_eq!(
            *node.watchable.catalog(),
            catalog_at(reach.max(Some(to)).max(stored_commit)),
            "{at}: applied to {to}"
        );
    }
    node.close().await;
}

/// Returns the expected catalog at every index that the test checks.
fn catalogs(models: &[Model]) -> BTreeMap<u64, Catalog> {
    let mut catalogs = BTreeMap::new();
    for (op, model) in OPS.into_iter().zip(&models[1..]) {
        if let Op::Commit(to) | Op::Install(to) = op {
            catalogs.insert(to, model.catalog.clone());
        }
    }
    catalogs
}

#[tokio::test]
async fn consensus_survives_a_crash_and_an_error_at_every_step() {
    let mut models = vec![Model::default()];
    for op in OPS {
        models.push(models.last().expect("never empty").after(op));
    }
    let catalogs = catalogs(&models);
    let whole = Memory::default();
    assert_eq!(run_until_failure(&whole, &models).await, OPS.len(), "nothing fails");
    let steps = whole.steps();
    assert!(steps > 2 * OPS.len(), "{steps} steps");
    let end = models.last().expect("never empty");
    check(&whole.killed(), end, end, &catalogs, "whole").await;

    let mut crashes = 0;
    for step in 0..=steps {
        let backend = Memory::default();
        backend.fail_after(step);
        let acknowledged = run_until_failure(&backend, &models).await;
        let (before, after) = (&models[acknowledged], &models[(acknowledged + 1).min(OPS.len())]);
        let at = format!("step {step} of {steps}, in {:?}", OPS.get(acknowledged));
        check(&backend.killed(), before, after, &catalogs, &format!("killed at {at}")).await;
        for (left, torn) in backend.power_cuts() {
            check(&left, before, after, &catalogs, &format!("power cut at {at}, torn {torn}")).await;
            crashes += 1;
        }

        let backend = Memory::default();
        backend.fail_once_after(step);
        let acknowledged = run_until_failure(&backend, &models).await;
        let (before, after) = (&models[acknowledged], &models[(acknowledged + 1).min(OPS.len())]);
        let at = format!("an error at step {step} of {steps}, in {:?}", OPS.get(acknowledged));
        check(&backend.killed(), before, after, &catalogs, &at).await;
    }
    assert!(crashes > steps, "{crashes} power cuts at {steps} steps");
}
