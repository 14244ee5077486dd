//! Store tests, on an in-memory backend with injected data loss and corruption, and on real files.

use std::{io, path::Path, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::poll_immediate;
use proptest::prelude::*;
use tokio::task::JoinHandle;

use super::{
    Damage, Database, Directory, Disk, Error, FORMAT, Purged, Recovered, Slot, Snapshot, Store, StoreKind,
    Tree,
    disk::Sled,
    frame::{self, FRAME_BYTES_MAX},
    journal::Journal,
    manifest::{self, DurableEnd, Manifest, Record, State},
    schema::{SnapshotPointer, VersionedVote},
};
use crate::{NoMetrics, memory::Memory};

pub(super) mod calls;
mod crash;
mod log_stores;

/// Opens a store and runs its writer on a thread, as [`Store::open`] does.
fn open_with(
    backend: &Memory,
    on_failure: impl FnOnce(&io::Error) + Send + 'static,
) -> Result<(Store, Recovered), Error> {
    let (store, found, work) = Store::in_task(
        backend.clone(),
        Path::new("memory"),
        &|_| Ok(()),
        Arc::new(NoMetrics),
        on_failure,
        || Duration::ZERO,
    )?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    std::thread::spawn(move || runtime.block_on(work));
    Ok((store, found))
}

fn open(backend: &Memory) -> Result<(Store, Recovered), Error> {
    open_with(backend, |_| ())
}

/// Opens a store and runs its writer as a task, so that a paused clock does not advance while writes are pending.
fn open_here(backend: &Memory) -> (Store, JoinHandle<()>) {
    let (path, none) = (Path::new("memory"), || Duration::ZERO);
    let opened =
        Store::in_task(backend.clone(), path, &|_| Ok(()), Arc::new(NoMetrics), |e| panic!("{e}"), none);
    let (store, _, work) = opened.expect("open");
    (store, tokio::spawn(work))
}

fn entry(index: u64) -> Bytes {
    Bytes::from(format!("entry {index}").repeat(1 + (index % 7) as usize))
}

async fn append(store: &Store, range: std::ops::Range<u64>) -> io::Result<()> {
    let (reply, answer) = tokio::sync::oneshot::channel();
    let entries = range.clone().map(entry).collect();
    store.append(range.start, entries, Box::new(move |result| drop(reply.send(result)))).await?;
    answer.await.expect("the callback is always called")
}

fn run<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().expect("a runtime").block_on(future)
}

/// The commit position is written with the next append, or at the latest at a clean shutdown.
#[tokio::test]
async fn commit_position_is_written_with_next_append_or_at_shutdown() {
    let committed = |disk: &Memory| open(&disk.killed()).expect("readable").1.committed;
    let disk = Memory::default();
    let none = || Duration::ZERO;
    let path = Path::new("memory");
    let work = Store::in_task(disk.clone(), path, &|_| Ok(()), Arc::new(NoMetrics), |e| panic!("{e}"), none);
    let (store, found, work) = work.expect("open new store");
    assert_eq!(found.committed, None);
    let seen = disk.clone();
    let writes = async move {
        append(&store, 0..3).await.expect("appended");
        store.note_committed(b"1".to_vec());
        store.note_committed(b"2".to_vec());
        assert_eq!(committed(&seen), None);
        append(&store, 3..4).await.expect("appended");
        assert_eq!(committed(&seen).as_deref(), Some(&b"2"[..]));
        store.note_committed(b"3".to_vec());
        drop(store);
    };
    tokio::join!(writes, work);
    assert_eq!(committed(&disk).as_deref(), Some(&b"3"[..]));
}

/// The expected state of the store.
#[derive(Debug, Default)]
struct Model {
    begin: u64,
    end: u64,
    /// The highest commit position that has reached the disk.
    committed: u64,
    vote: Option<Vec<u8>>,
    purged: Option<Purged>,
    snapshot: Option<Snapshot>,
}

impl Model {
    /// Reopens the store after a power failure. `torn` may or may not have replaced the snapshot.
    fn reopen(&mut self, disk: &Memory, torn: Option<Snapshot>) -> Store {
        let (store, found) = open(disk).expect("open after a power failure");
        assert_eq!(found.log, self.begin..self.end);
        assert_eq!((&found.vote, &found.purged), (&self.vote, &self.purged));
        assert!(
            found.snapshot == self.snapshot || (torn.is_some() && found.snapshot == torn),
            "{:?}",
            found.snapshot
        );
        self.snapshot = found.snapshot;
        store
    }
}

/// A snapshot of up to 4 chunks whose index grows with `number`.
fn snapshot(number: usize, value: u8) -> Snapshot {
    let chunks = (0..value % 5).map(|n| Bytes::from(vec![value, n])).collect();
    Snapshot { index: number as u64 + 1, meta: vec![value], chunks }
}

#[derive(Debug, Clone)]
enum Step {
    Append(u64),
    Truncate(u64),
    Purge(u64),
    Vote(u8),
    Snapshot(u8),
    /// A power failure, with the fractions of unsynced database and manifest writes that are kept.
    PowerCut(f64, f64),
    /// A power failure at the given step of an append and the following commit position.
    TornAppend(u64, usize, f64, f64),
    /// A power failure while a snapshot is saved.
    TornSnapshot(u8, usize, f64, f64),
    /// A power failure while the given number of entries is truncated.
    TornTruncate(u64, usize, f64, f64),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let part = || 0.0..=1.0f64;
    let step = prop_oneof![
        4 => (1u64..40).prop_map(Step::Append),
        1 => (0u64..30).prop_map(Step::Truncate),
        1 => (0u64..40).prop_map(Step::Purge),
        1 => any::<u8>().prop_map(Step::Vote),
        1 => any::<u8>().prop_map(Step::Snapshot),
        2 => (part(), part()).prop_map(|(kept, manifest)| Step::PowerCut(kept, manifest)),
        2 => (1u64..40, 0usize..5, part(), part()).prop_map(|(n, step, kept, manifest)| Step::TornAppend(n, step, kept, manifest)),
        1 => (any::<u8>(), 0usize..9, part(), part()).prop_map(|(v, step, kept, manifest)| Step::TornSnapshot(v, step, kept, manifest)),
        1 => (1u64..30, 0usize..9, part(), part()).prop_map(|(n, step, kept, manifest)| Step::TornTruncate(n, step, kept, manifest)),
    ];
    proptest::collection::vec(step, 1..40)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    /// Acknowledged data survives a power failure unchanged, and the store always reopens.
    #[test]
    fn acknowledged_steps_survive_power_cuts(steps in steps()) {
        run(async {
            let mut disk = Memory::default();
            let mut store = open(&disk).expect("open new store").0;
            let mut model = Model::default();
            for (number, step) in steps.into_iter().enumerate() {
                match step {
                    Step::Append(count) => {
                        append(&store, model.end..model.end + count).await.expect("appended");
                        model.end += count;
                    }
                    Step::Truncate(back) => {
                        model.end = model.end.saturating_sub(back).max(model.begin);
                        store.truncate_from(model.end).await.expect("truncated");
                    }
                    Step::Purge(forward) => {
                        // Past the end too: a node that installs a snapshot is ahead of its log.
                        model.begin += forward + 1;
                        model.end = model.end.max(model.begin);
                        let purged = Purged { index: model.begin - 1, log_id: vec![model.begin as u8] };
                        store.purge(purged.clone()).await.expect("purged");
                        model.purged = Some(purged);
                    }
                    Step::Vote(value) => {
                        store.put(Slot::Vote, vec![value; 3]).await.expect("stored");
                        model.vote = Some(vec![value; 3]);
                    }
                    Step::Snapshot(value) => {
                        model.snapshot = Some(snapshot(number, value));
                        store.save_snapshot(snapshot(number, value)).await.expect("saved");
                        // An older snapshot that is saved later is ignored.
                        store.save_snapshot(Snapshot { index: number as u64, ..snapshot(0, !value) }).await.expect("ignored");
                    }
                    Step::PowerCut(kept, manifest) => {
                        disk = disk.power_cut(kept, manifest);
                        store = model.reopen(&disk, None);
                    }
                    Step::TornAppend(count, step, kept, manifest) => {
                        disk.fail_after(step);
                        let middle = model.end + count;
                        let torn = append(&store, model.end..middle);
                        let next = async {
                            store.note_committed(middle.to_be_bytes().to_vec());
                            append(&store, middle..middle + 1).await
                        };
                        // The appends may or may not share a batch, and either may fail.
                        let (torn, next) = tokio::join!(torn, next);
                        model.end += if torn.is_ok() { count } else { 0 };
                        model.end += u64::from(next.is_ok());
                        disk = disk.power_cut(kept, manifest);
                        let (_, found) = open(&disk.killed()).expect("readable");
                        let committed = found.committed.map_or(0, |mark| u64::from_be_bytes(mark.try_into().expect("8 bytes")));
                        assert!(found.log.end >= model.end && (committed <= found.log.end || committed <= model.committed), "{committed} {:?}", found.log);
                        model.committed = model.committed.max(committed);
                        model.end = found.log.end;
                        store = model.reopen(&disk, None);
                    }
                    Step::TornSnapshot(value, step, kept, manifest) => {
                        disk.fail_after(step);
                        let torn = snapshot(number, value);
                        if store.save_snapshot(torn.clone()).await.is_ok() {
                            model.snapshot = Some(torn.clone());
                        }
                        disk = disk.power_cut(kept, manifest);
                        store = model.reopen(&disk, Some(torn));
                    }
                    Step::TornTruncate(back, step, kept, manifest) => {
                        disk.fail_after(step);
                        let to = model.end.saturating_sub(back).max(model.begin);
                        if store.truncate_from(to).await.is_ok() {
                            model.end = to;
                        }
                        disk = disk.power_cut(kept, manifest);
                        let (_, found) = open(&disk.killed()).expect("readable");
                        assert!((to..=model.end).contains(&found.log.end), "{to} {} {:?}", model.end, found.log);
                        model.end = found.log.end;
                        store = model.reopen(&disk, None);
                    }
                }
                let read = store.read(model.begin..model.end).await.expect("readable");
                assert_eq!(read, (model.begin..model.end).map(entry).collect::<Vec<_>>());
            }
        });
    }

    /// A frame never decodes to anything but what was written.
    #[test]
    fn corrupt_frame_is_rejected(at in any::<prop::sample::Index>(), bit in 0u8..8, cut in any::<bool>()) {
        let entries: Vec<Bytes> = (0..9).map(entry).collect();
        let (mut bytes, _) = frame::encode(5, 17, &entries);
        let at = at.index(bytes.len());
        if cut { bytes.truncate(at) } else { bytes[at] ^= 1 << bit }
        prop_assert!(frame::decode(5, &Bytes::from(bytes)).is_err());
    }
}

#[test]
fn frame_encoding_is_stable() {
    let (bytes, crc) = frame::encode(5, 17, &[Bytes::from_static(b"ab"), Bytes::from_static(b"")]);
    expect_test::expect!["[31, 58, 4c, 46, 1, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 11, 0, 0, 0, a, 0, 0, 0, 2, 0, 0, 0, 61, 62, 0, 0, 0, 0, 70, 29, 47, 26]"]
    .assert_eq(&format!("{bytes:x?}"));
    let frame = frame::decode(5, &Bytes::from(bytes)).expect("open");
    assert_eq!((frame.first, frame.last(), frame.previous, frame.crc), (5, 6, 17, crc));
}

#[test]
fn large_append_is_split_into_frames() {
    run(async {
        let disk = Memory::default();
        let (store, _) = open(&disk).expect("open new store");
        let big: Vec<Bytes> = (0..40).map(|n| Bytes::from(vec![n; 30_000])).collect();
        let (reply, answer) = tokio::sync::oneshot::channel();
        store.append(0, big.clone(), Box::new(move |r| drop(reply.send(r)))).await.expect("queued");
        answer.await.expect("answered").expect("written");
        let largest = disk.scan(Tree::Log, &[]).map(|p| p.expect("readable").1.len()).max();
        assert!(largest.expect("frames") <= FRAME_BYTES_MAX);
        assert_eq!(store.read(3..37).await.expect("readable"), big[3..37]);
    });
}

/// All queued appends share one fsync, and each caller is notified.
#[tokio::test]
async fn queued_appends_share_one_fsync() {
    const APPENDS: u64 = 3_000;
    let disk = Memory::default();
    let (path, none) = (Path::new("memory"), || Duration::ZERO);
    let opened =
        Store::in_task(disk.clone(), path, &|_| Ok(()), Arc::new(NoMetrics), |e| panic!("{e}"), none);
    let (store, _, work) = opened.expect("open new store");
    let before = disk.syncs();
    let (told, mut answers) = tokio::sync::mpsc::unbounded_channel();
    for index in 0..APPENDS {
        let told = told.clone();
        let done = Box::new(move |result: io::Result<()>| _ = told.send((index, result.is_ok())));
        // The writer is not running yet, so all appends stay queued.
        store.append(index, vec![entry(index)], done).await.expect("queued");
    }
    let writes = async {
        for index in 0..APPENDS {
            assert_eq!(answers.recv().await, Some((index, true)));
        }
        let after = disk.syncs();
        let frames = disk.scan(Tree::Log, &[]).count();
        drop(store);
        (after, frames)
    };
    let ((after, frames), ()) = tokio::join!(writes, work);
    assert_eq!(after - before, 1, "{APPENDS} appends that waited together");
    let bytes: usize = (0..APPENDS).map(|index| 4 + entry(index).len()).sum();
    assert!(frames <= 2 * bytes / frame::PACK_BYTES + 1, "{frames} frames for {bytes} bytes");
}

#[test]
fn appends_proceed_during_snapshot_save() {
    run(async {
        let disk = Memory::default();
        let (store, _) = open(&disk).expect("open new store");
        let large = |index| Snapshot { index, meta: vec![1], chunks: (0..1_000).map(entry).collect() };
        let order = std::cell::RefCell::new(Vec::new());
        let save = async {
            store.save_snapshot(large(1)).await.expect("saved");
            order.borrow_mut().push("saved");
        };
        let add = async {
            append(&store, 0..3).await.expect("appended");
            order.borrow_mut().push("appended");
        };
        tokio::join!(save, add);
        assert_eq!(order.into_inner(), ["appended", "saved"]);

        // A cancelled save leaves the previous snapshot intact. The next save deletes the chunks of both.
        assert!(poll_immediate(store.save_snapshot(large(2))).await.is_none());
        append(&store, 3..6).await.expect("appended");
        assert_eq!(open(&disk.killed()).expect("open").1.snapshot, Some(large(1)));
        let small = Snapshot { chunks: (0..90).map(entry).collect(), ..large(2) };
        store.save_snapshot(small.clone()).await.expect("saved");
        assert_eq!(disk.scan(Tree::Snapshot, &[]).count(), 90);
        assert_eq!(open(&disk.killed()).expect("open").1.snapshot, Some(small));
    });
}

/// The writer runs only while the test awaits, so the order is deterministic.
#[test]
fn appends_proceed_during_snapshot_load() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    runtime.block_on(async {
        let (disk, path, none) = (Memory::default(), Path::new("memory"), || Duration::ZERO);
        let opened = Store::in_task(disk, path, &|_| Ok(()), Arc::new(NoMetrics), |e| panic!("{e}"), none);
        let (store, _, work) = opened.expect("open new store");
        tokio::spawn(work);
        let large = |index: u64| Snapshot {
            index,
            meta: vec![1],
            chunks: (index..index + 1_000).map(entry).collect(),
        };
        store.save_snapshot(large(1)).await.expect("saved");
        let kept = store.snapshot().expect("it was saved");
        let order = std::cell::RefCell::new(Vec::new());
        let load = async {
            assert_eq!(store.load_snapshot(&kept).await.expect("readable"), Some(large(1).chunks));
            order.borrow_mut().push("loaded");
        };
        let add = async {
            append(&store, 0..3).await.expect("appended");
            order.borrow_mut().push("appended");
        };
        tokio::join!(load, add);
        assert_eq!(order.into_inner(), ["appended", "loaded"]);

        // A snapshot that is replaced during a load is not mixed with its replacement.
        let mut loading = Box::pin(store.load_snapshot(&kept));
        for next in 3..7 {
            assert!(poll_immediate(&mut loading).await.is_none(), "loaded all chunks in one job");
            append(&store, next..next + 1).await.expect("appended"); // queued after the load's request
        }
        store.save_snapshot(large(2)).await.expect("saved");
        assert_eq!(loading.await.expect("readable"), None);
        let kept = store.snapshot().expect("it was saved");
        assert_eq!(store.load_snapshot(&kept).await.expect("readable"), Some(large(2).chunks));
    });
}

#[test]
fn corruption_is_rejected_with_its_location() {
    run(async {
        for (tree, word) in [(Tree::Log, "frame"), (Tree::Snapshot, "snapshot"), (Tree::Meta, "snapshot")] {
            let disk = Memory::default();
            let (store, _) = open(&disk).expect("open new store");
            append(&store, 0..20).await.expect("appended");
            store
                .save_snapshot(Snapshot { index: 9, meta: vec![1], chunks: vec![entry(1), entry(2)] })
                .await
                .expect("saved");
            disk.edit(tree, |value| {
                let middle = value.len() / 2;
                value[middle] ^= 4;
            });
            let error = open(&disk.killed()).expect_err("damaged").to_string();
            assert!(error.contains("damaged") && error.contains(word) && error.contains("--join"), "{error}");
        }
    });
}

#[test]
fn missing_first_or_middle_frame_is_rejected() {
    run(async {
        for victim in [0u64, 10] {
            let mut disk = Memory::default();
            let (store, _) = open(&disk).expect("open new store");
            for first in [0, 10, 20] {
                append(&store, first..first + 10).await.expect("appended");
            }
            disk.remove(Tree::Log, &victim.to_be_bytes()).expect("removed");
            open(&disk.killed()).expect_err("a gap");
        }
    });
}

#[test]
fn a_newer_format_is_refused() {
    let mut disk = run(used()).killed();
    disk.put(Tree::Meta, b"format", &crate::schema::seal(&(FORMAT + 1))).expect("put");
    let error = open(&disk).expect_err("newer").to_string();
    assert!(error.contains("format 5") && error.contains("newer binary"), "{error}");
}

#[test]
fn nothing_is_acknowledged_once_a_sync_has_failed() {
    run(async {
        let disk = Memory::default();
        let (failed, failure) = std::sync::mpsc::channel();
        let (store, _) = open_with(&disk, move |e| drop(failed.send(e.to_string()))).expect("empty");
        append(&store, 0..3).await.expect("appended");
        disk.fail_after(0);
        append(&store, 3..6).await.expect_err("the sync failed");
        assert_eq!(failure.recv().expect("failure"), "injected I/O error");
        disk.repair();
        append(&store, 6..9).await.expect_err("the writer has ended");
        assert_eq!(open(&disk.power_cut(0.0, 0.0)).expect("intact").1.log, 0..3);
    });
}

/// Every pending write receives the failure, including those that the writer never started.
#[tokio::test(start_paused = true)]
async fn failure_is_reported_to_all_pending_writes() {
    let disk = Memory::default();
    let (path, slow) = (Path::new("memory"), || Duration::from_millis(10));
    let opened = Store::in_task(disk.clone(), path, &|_| Ok(()), Arc::new(NoMetrics), |_| (), slow);
    let (store, _, work) = opened.expect("open new store");
    let mut work = Box::pin(work);
    let (told, answers) = std::sync::mpsc::channel();
    let append = async |index: u64| {
        let told = told.clone();
        let done = Box::new(move |result: io::Result<()>| _ = told.send((index, result.is_err())));
        store.append(index, vec![entry(index)], done).await.expect("queued");
    };
    disk.fail_after(0);
    // The vote is written, and fails, before the next append is processed.
    assert!(poll_immediate(store.put(Slot::Vote, vec![1])).await.is_none());
    append(0).await;
    assert!(poll_immediate(&mut work).await.is_none(), "the writer should be waiting for the disk");
    append(1).await;
    work.await;
    assert_eq!(answers.try_iter().collect::<Vec<_>>(), [(0, true), (1, true)]);
}

#[test]
fn data_survives_restart_and_kill_during_open() {
    for kind in StoreKind::ALL {
        run(async {
            let dir = tempfile::tempdir().expect("tempdir");
            let (store, found) =
                Store::open_as(dir.path(), Some(kind), &|_| Ok(()), Arc::new(NoMetrics), |_| ())
                    .expect("an empty directory");
            assert_eq!(found, Recovered::default());
            append(&store, 0..500).await.expect("appended");
            store.put(Slot::Vote, b"vote".to_vec()).await.expect("stored");
            store
                .save_snapshot(Snapshot { index: 499, meta: b"m".to_vec(), chunks: vec![entry(7)] })
                .await
                .expect("saved");
            store.purge(Purged { index: 99, log_id: b"p".to_vec() }).await.expect("purged");
            store.truncate_from(450).await.expect("truncated");
            drop(store);
            // sled leaves this file when it is killed while opening.
            let leftover = dir.path().join("sled/snap.FFFFFFFFFFFFFFFF.generating");
            let (store, found) = retry_open(|| {
                std::fs::write(&leftover, b"").expect("writable");
                Store::open(dir.path(), &|_| Ok(()), Arc::new(NoMetrics), |_| ())
            });
            assert_eq!((found.log.clone(), found.vote.as_deref()), (100..450, Some(&b"vote"[..])));
            assert_eq!(found.snapshot.expect("a snapshot").chunks, [entry(7)]);
            assert_eq!(
                store.read(100..450).await.expect("readable"),
                (100..450).map(entry).collect::<Vec<_>>()
            );
        });
    }
}

#[test]
fn manifest_encoding_is_stable() {
    let record = Record {
        count: 7,
        log: vec![DurableEnd { next: 42, crc: 0xdead_beef }],
        snapshot: 40,
        votes: 3,
        vote: Some(b"v".to_vec()),
        identity: Some(b"id".to_vec()),
        alone: false,
        state: State::Repairing { why: "bit".into() },
        floor: 41,
        vote_before: None,
    };
    let mut disk = Memory::default();
    Manifest::create(StoreKind::Journal, record.clone(), &mut disk).expect("created");
    let bytes = super::Backend::read_manifest(&disk).expect("readable").expect("exists");
    let length = bytes.iter().rposition(|byte| *byte != 0).expect("a record") + 1 - manifest::SLOT_BYTES;
    let hex: String = bytes[..length].iter().map(|byte| format!("{byte:02x}")).collect();
    expect_test::expect!["464c5558090001005a000000dbe4f530070000000000000001000000000000002a00000000000000efbeadde280000000000000003000000000000000101000000000000007601020000000000000069640003000000030000000000000062697429"].assert_eq(&hex);
    assert_eq!(bytes[..manifest::SLOT_BYTES], bytes[manifest::SLOT_BYTES..]);
    assert_eq!(Manifest::read(&bytes).expect("open").record, record);

    // The sled store's slots differ only in the version and the checksum. A binary without that store refuses version 4.
    Manifest::create(StoreKind::Sled, record.clone(), &mut disk).expect("created");
    let sled = super::Backend::read_manifest(&disk).expect("readable").expect("exists");
    assert_eq!((&sled[..8], &sled[16..length]), (&b"FLUX\x09\0\x04\0"[..], &bytes[16..length]));
    let read = Manifest::read(&sled).expect("open");
    assert_eq!((read.kind, read.record), (StoreKind::Sled, record));
}

/// The encoding of the store's own metadata must never change.
#[test]
fn metadata_encoding_is_stable() {
    let pointer =
        SnapshotPointer { generation: 3, index: 41, chunks: 2, crc: 0xdead_beef, meta: b"of it".to_vec() };
    let purged = Purged { index: 40, log_id: b"up to here".to_vec() };
    let versioned_vote = VersionedVote { number: 7, vote: b"v".to_vec() };
    let sealed = [
        ("format", crate::schema::seal(&StoreKind::Journal.format())),
        ("ballot", crate::schema::seal(&versioned_vote)),
        ("purge mark", crate::schema::seal(&purged)),
        ("snapshot pointer", crate::schema::seal(&pointer)),
    ];
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let lines: Vec<String> = sealed.iter().map(|(what, bytes)| format!("{what} {}", hex(bytes))).collect();
    expect_test::expect![[r#"
        format 464c55580800010004000000dd126b2d03000000
        ballot 464c555808000100110000005dc0d0f80700000000000000010000000000000076
        purge mark 464c5558080001001a00000099d1bd3928000000000000000a00000000000000757020746f2068657265
        snapshot pointer 464c55580800010025000000556362ad0300000000000000290000000000000002000000efbeadde05000000000000006f66206974"#]].assert_eq(&lines.join("\n"));
    assert_eq!(crate::schema::unseal::<VersionedVote>(&sealed[1].1).expect("readable"), versioned_vote);
    assert_eq!(crate::schema::unseal::<Purged>(&sealed[2].1).expect("readable"), purged);
    let read: SnapshotPointer = crate::schema::unseal(&sealed[3].1).expect("readable");
    assert_eq!(
        (read.generation, read.index, read.chunks, read.crc, read.meta),
        (pointer.generation, pointer.index, pointer.chunks, pointer.crc, pointer.meta)
    );
}

/// A store with a log, votes, an identity and a snapshot, in a cluster with other voters.
async fn used() -> Memory {
    let disk = Memory::default();
    let (store, _) = open(&disk).expect("open new store");
    store.alone(false).await.expect("stored");
    store.put(Slot::Identity, b"us".to_vec()).await.expect("stored");
    for (number, first) in [0, 10, 20].into_iter().enumerate() {
        store.put(Slot::Vote, vec![number as u8]).await.expect("stored");
        append(&store, first..first + 10).await.expect("appended");
    }
    store.save_snapshot(Snapshot { index: 9, meta: vec![1], chunks: vec![entry(1)] }).await.expect("saved");
    disk
}

/// If only the database is damaged, the node starts in quarantine with an empty database, its identity and its vote.
#[test]
fn lost_data_causes_quarantine() {
    type Fault = fn(&mut Memory);
    let cases: [(&str, Fault); 8] = [
        ("ends before index 20", |disk| disk.remove(Tree::Log, &20u64.to_be_bytes()).expect("removed")),
        ("does not follow", |disk| disk.remove(Tree::Log, &10u64.to_be_bytes()).expect("removed")),
        ("checksum", |disk| disk.edit(Tree::Log, |frame| frame[40] ^= 1)),
        ("vote is number 0", |disk| disk.remove(Tree::Meta, Slot::Vote.key()).expect("removed")),
        ("vote is number 2", |disk| {
            let older = crate::schema::seal(&VersionedVote { number: 2, vote: vec![1] });
            disk.put(Tree::Meta, Slot::Vote.key(), &older).expect("put");
        }),
        ("identity is missing", |disk| disk.remove(Tree::Meta, Slot::Identity.key()).expect("removed")),
        ("no format marker", |disk| disk.remove(Tree::Meta, b"format").expect("removed")),
        ("snapshot", |disk| disk.remove(Tree::Meta, b"snapshot").expect("removed")),
    ];
    run(async {
        for (word, fault) in cases {
            let mut disk = used().await.killed();
            fault(&mut disk);
            let (store, found) = open(&disk).unwrap_or_else(|error| panic!("{word}: {error}"));
            let quarantine = found.quarantine.unwrap_or_else(|| panic!("{word}: not quarantined"));
            assert!(quarantine.why.contains(word), "{word}: {}", quarantine.why);
            assert_eq!((quarantine.floor, found.log, found.vote), (30, 0..0, Some(vec![2])), "{word}");
            assert_eq!((found.identity.as_deref(), disk.aside()), (Some(&b"us"[..]), vec![1]), "{word}");

            // The repair resumes after a restart, and needs every entry that was once durable.
            append(&store, 0..29).await.expect("appended");
            assert!(!store.rejoin(false).await.expect("answered"), "{word}: one entry is missing");
            let (store, found) = open(&disk.killed()).expect("open");
            assert_eq!((found.log, found.quarantine.expect("quarantined").floor), (0..29, 30), "{word}");
            append(&store, 29..30).await.expect("appended");
            assert!(store.rejoin(false).await.expect("answered"), "{word}: the log is complete");
        }
    });
}

#[test]
fn repeated_damage_keeps_floor_and_rejoin_is_durable() {
    run(async {
        let disk = used().await.killed();
        disk.edit(Tree::Log, |frame| frame[40] ^= 1);
        let (store, _) = open(&disk).expect("quarantined");
        append(&store, 0..5).await.expect("appended");
        let disk = disk.killed();
        disk.edit(Tree::Log, |frame| frame[40] ^= 1);
        let (store, found) = open(&disk).expect("quarantined again");
        assert_eq!((found.quarantine.expect("quarantined").floor, disk.aside()), (30, vec![1, 2]));
        // A leader of a later term may have a shorter log. The caller then forces the rejoin, because nothing is
        // missing.
        append(&store, 0..7).await.expect("appended");
        assert!(store.rejoin(true).await.expect("answered"));
        let (_, found) = open(&disk.killed()).expect("open");
        assert_eq!((found.log, found.quarantine), (0..7, None));
    });
}

#[test]
fn database_marked_corrupt_is_set_aside_at_next_open() {
    run(async {
        let disk = used().await;
        let (store, _) = open(&disk.killed()).expect("open");
        drop(store);
        let disk = disk.killed();
        let (store, found) = open(&disk).expect("open");
        assert_eq!(found.quarantine, None);
        store.mark_corrupt("catalog hash mismatch").await.expect("durable");
        let disk = disk.power_cut(0.0, 0.0);
        let (_, found) = open(&disk).expect("quarantined");
        assert_eq!(found.quarantine.expect("quarantined").why, "catalog hash mismatch");
        assert_eq!((found.vote, disk.aside()), (Some(vec![2]), vec![1]));
    });
}

/// If an in-place repair is unsafe, nothing is modified and the error gives the remedy.
#[test]
fn unrepairable_damage_is_rejected() {
    type Fault = fn(&mut Memory);
    // Corrupt the first frame, which both manifest slots record as durable.
    let break_frame: Fault = |disk| disk.put(Tree::Log, &[0; 8], b"no frame").expect("put");
    let cases: [(&str, Vec<Fault>); 4] = [
        ("sidecar: the manifest is missing", vec![|disk| disk.edit_manifest(|manifest| *manifest = None)]),
        (
            "at offset 4096",
            vec![|disk| {
                disk.edit_manifest(|s| s.as_mut().expect("exists").iter_mut().for_each(|byte| *byte ^= 1))
            }],
        ),
        (
            "vote is uncertain",
            vec![break_frame, |disk| disk.edit_manifest(|s| s.as_mut().expect("exists")[30] ^= 1)],
        ),
        (
            "two different nodes",
            vec![|disk| disk.put(Tree::Meta, Slot::Identity.key(), b"them").expect("put")],
        ),
    ];
    run(async {
        for (word, faults) in cases {
            let mut disk = used().await.killed();
            faults.into_iter().for_each(|fault| fault(&mut disk));
            let error = open(&disk).expect_err(word).to_string();
            assert!(error.contains(word) && error.contains("--join"), "{word}: {error}");
            assert_eq!(disk.aside(), [0; 0], "{word}");
        }
        // One corrupt slot is harmless while the database is intact.
        for offset in [30, manifest::SLOT_BYTES + 30] {
            let disk = used().await.killed();
            disk.edit_manifest(|s| s.as_mut().expect("exists")[offset] ^= 1);
            let (_, found) = open(&disk).expect("open");
            assert_eq!((found.log, found.vote, found.quarantine), (0..30, Some(vec![2]), None));
        }
    });
}

#[test]
fn number_of_damaged_databases_is_limited() {
    run(async {
        let mut disk = used().await.killed();
        for number in 1..=4 {
            disk.put(Tree::Meta, Slot::Vote.key(), b"no vote").expect("put");
            drop(open(&disk).expect("quarantined"));
            disk = disk.killed();
            assert_eq!(disk.aside().len(), number);
        }
        disk.put(Tree::Meta, Slot::Vote.key(), b"no vote").expect("put");
        let error = open(&disk).expect_err("too many").to_string();
        assert!(error.contains("4 damaged databases") && error.contains("Remove sled.damaged-*"), "{error}");
    });
}

/// The manifest is synced shortly after an append, even without further writes. From then on, the loss of the last
/// frame is detected.
#[tokio::test(start_paused = true)]
async fn manifest_is_synced_when_log_is_idle() {
    let (disk, path, none) = (Memory::default(), Path::new("memory"), || Duration::ZERO);
    let opened =
        Store::in_task(disk.clone(), path, &|_| Ok(()), Arc::new(NoMetrics), |e| panic!("{e}"), none);
    let (store, _, work) = opened.expect("open new store");
    tokio::spawn(work);
    store.alone(false).await.expect("stored");
    append(&store, 0..3).await.expect("appended");
    append(&store, 3..6).await.expect("appended");
    let without_the_last_frame = || {
        let mut disk = disk.power_cut(0.0, 0.0);
        disk.remove(Tree::Log, &3u64.to_be_bytes()).expect("removed");
        open(&disk).expect("readable").1
    };
    let found = without_the_last_frame();
    assert_eq!((found.log, found.quarantine), (0..3, None), "the manifest was synced too early");
    tokio::time::sleep(Duration::from_millis(101)).await;
    let quarantine = without_the_last_frame().quarantine.expect("a frame is missing");
    assert_eq!(quarantine.floor, 6, "{}", quarantine.why);
}

/// An acknowledged vote is durable in the manifest, so a database that has lost it is detected.
#[tokio::test(start_paused = true)]
async fn vote_is_synced_to_manifest_before_acknowledgement() {
    let disk = used().await.killed();
    let (store, _work) = open_here(&disk);
    store.put(Slot::Vote, vec![9]).await.expect("stored");
    let mut disk = disk.power_cut(0.0, 0.0);
    disk.remove(Tree::Meta, Slot::Vote.key()).expect("removed");
    let (_, found) = open(&disk).expect("the manifest is intact");
    assert!(found.quarantine.is_some(), "the node could vote twice");
    assert_eq!(found.vote, Some(vec![9]));
}

/// Log growth is written to the manifest immediately, and a clean shutdown syncs it.
#[tokio::test(start_paused = true)]
async fn clean_shutdown_syncs_manifest() {
    let disk = Memory::default();
    let (store, work) = open_here(&disk);
    store.alone(false).await.expect("stored");
    append(&store, 0..3).await.expect("appended");
    append(&store, 3..6).await.expect("appended");
    drop(store);
    work.await.expect("writer task");
    let mut disk = disk.power_cut(0.0, 0.0);
    disk.remove(Tree::Log, &3u64.to_be_bytes()).expect("removed");
    let quarantine = open(&disk).expect("readable").1.quarantine.expect("a frame is missing");
    assert_eq!(quarantine.floor, 6, "{}", quarantine.why);
}

/// An invalid frame after the recorded durable end belongs to a torn, unacknowledged batch.
#[test]
fn torn_frames_after_durable_end_are_dropped() {
    run(async {
        let mut disk = used().await.killed();
        let (bytes, _) = frame::encode(30, 1, &[entry(30)]); // continues another log
        disk.put(Tree::Log, &30u64.to_be_bytes(), &bytes).expect("put");
        disk.put(Tree::Log, &31u64.to_be_bytes(), b"half").expect("put");
        let (store, found) = open(&disk).expect("open");
        assert_eq!((found.log, found.quarantine), (0..30, None));
        append(&store, 30..33).await.expect("appended");
        assert_eq!(open(&disk.killed()).expect("open").1.log, 0..33);
    });
}

#[test]
fn interrupted_creation_of_a_journal_resumes() {
    type Progress = fn(&Path);
    let cases: [(&str, Progress); 3] = [
        ("before it began", |_| ()),
        ("before the format marker", |sled| {
            drop(Sled::open(sled).expect("created"));
            Journal::open(&sled.join("journal.new"), Damage::Refused).expect("created");
        }),
        ("before the rename", |sled| {
            drop(Database::open(sled, StoreKind::Journal, Damage::Refused).expect("created"));
            std::fs::rename(sled.join("journal"), sled.join("journal.new")).expect("exists");
        }),
    ];
    for (when, interrupted) in cases {
        let dir = tempfile::tempdir().expect("tempdir");
        let mut directory = Directory::open(dir.path(), None).expect("lock directory");
        Manifest::create(StoreKind::Journal, Record::default(), &mut directory).expect("created");
        drop(directory);
        interrupted(&dir.path().join("sled"));
        retry_open(|| super::hold(dir.path()));
        for log in [0..0, 0..3] {
            let open =
                || Store::open(dir.path(), &|_| Ok(()), Arc::new(NoMetrics), |error| panic!("{error}"));
            let (store, found) = retry_open(open);
            assert_eq!(
                (store.kind(), &found.log, found.quarantine),
                (StoreKind::Journal, &log, None),
                "{when}"
            );
            run(append(&store, log.end..log.end + 3)).expect("appended");
        }
    }
}

/// A purge must free space without a further write, which may be impossible on a full disk.
#[test]
fn removal_frees_space_without_another_write() {
    let dir = tempfile::tempdir().expect("tempdir");
    let mut database = Database::open(dir.path(), StoreKind::Journal, Damage::Refused).expect("created");
    let files = || std::fs::read_dir(dir.path().join("journal")).expect("readable").count();
    let keys = (0..40).map(u64::to_be_bytes);
    for key in keys.clone() {
        database.put(Tree::Log, &key, &[1; 5_000]).and_then(|()| database.sync()).expect("written");
    }
    assert!(files() > 3, "{} files", files());
    for key in keys {
        database.remove(Tree::Log, &key).expect("removed");
    }
    database.sync().expect("synced");
    assert_eq!(files(), 1);
}

/// Retries `open`, because the previous owner of the database may hold its lock a little longer.
fn retry_open<T, E: std::fmt::Debug>(mut open: impl FnMut() -> Result<T, E>) -> T {
    let deadline = std::time::Instant::now() + Duration::from_secs(10);
    loop {
        match open() {
            Ok(opened) => return opened,
            Err(error) => assert!(std::time::Instant::now() < deadline, "{error:?}"),
        }
        std::thread::yield_now();
    }
}
