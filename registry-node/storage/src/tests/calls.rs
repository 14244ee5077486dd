//! Injects an error into each call that syncs sled or writes the journal or the manifest, on real files. The store must reject
//! further writes, and all acknowledged data must be present after reopening.

use std::{
    cell::Cell,
    io,
    ops::Range,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::task::JoinHandle;

use super::{
    super::{Directory, Error, Purged, Recovered, Slot, Store, StoreKind},
    append, entry, retry_open,
};
use crate::{
    Disk, NoMetrics, Tree,
    defragment::{defragment, remove_copy},
    disk::Sled,
};

thread_local! {
    /// The number of calls on this thread that succeed before one fails. `None` disables the injection.
    static SUCCEED: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Runs after each write call has taken effect, and returns the injected error when it is due.
pub fn called() -> io::Result<()> {
    let left = SUCCEED.get();
    SUCCEED.set(left.and_then(|left| left.checked_sub(1)));
    if left == Some(0) { Err(io::Error::other("injected I/O error")) } else { Ok(()) }
}

/// An operation on the store.
#[derive(Debug, Clone, Copy)]
enum Op {
    Vote(u8),
    /// Appends the entries in this half-open range.
    Append(u64, u64),
    Purge(u64),
}

/// A workload large enough to create a second journal segment and delete the first.
const WORKLOAD: [Op; 8] = [
    Op::Vote(1),
    Op::Append(0, 600),
    Op::Append(600, 1_200),
    Op::Vote(2),
    Op::Append(1_200, 1_800),
    Op::Purge(1_199),
    Op::Vote(3),
    Op::Append(1_800, 1_900),
];

impl Op {
    async fn ask(self, store: &Store) -> io::Result<()> {
        match self {
            Op::Vote(vote) => store.put(Slot::Vote, vec![vote]).await,
            Op::Append(from, to) => append(store, from..to).await,
            Op::Purge(index) => store.purge(Purged { index, log_id: b"mark".to_vec() }).await,
        }
    }
}

/// The expected vote and log range after the first `count` operations.
fn held(count: usize) -> (Option<Vec<u8>>, Range<u64>) {
    let (mut vote, mut log) = (None, 0..0);
    for op in WORKLOAD.into_iter().take(count) {
        match op {
            Op::Vote(number) => vote = Some(vec![number]),
            Op::Append(_, to) => log.end = to,
            Op::Purge(index) => log.start = index + 1,
        }
    }
    (vote, log)
}

/// Opens a store and runs its writer as a task on this thread.
fn open(
    dir: &Path,
    kind: StoreKind,
    failed: &Arc<AtomicBool>,
) -> Result<(Store, Recovered, JoinHandle<()>), Error> {
    let backend = Directory::open(dir, Some(kind))?;
    let failed = failed.clone();
    let on_failure = move |_: &io::Error| failed.store(true, Ordering::Release);
    let (store, found, work) =
        Store::in_task(backend, dir, &|_| Ok(()), Arc::new(NoMetrics), on_failure, || Duration::ZERO)?;
    Ok((store, found, tokio::spawn(work)))
}

/// Runs the workload until a call fails. Returns the number of acknowledged operations and whether the failure was
/// reported.
async fn live(dir: &Path, kind: StoreKind) -> (usize, bool) {
    let failed = Arc::new(AtomicBool::new(false));
    let Ok((store, _, work)) = open(dir, kind, &failed) else { return (0, true) };
    let mut acknowledged = 0;
    for op in WORKLOAD {
        if op.ask(&store).await.is_err() {
            store.put(Slot::Vote, vec![99]).await.expect_err("a vote was acknowledged after a failure");
            break;
        }
        acknowledged += 1;
    }
    drop(store);
    work.await.expect("writer task");
    (acknowledged, failed.load(Ordering::Acquire))
}

#[tokio::test(start_paused = true)]
async fn io_error_at_any_call_loses_no_acknowledged_write_in_sled() {
    fail_each_call(StoreKind::Sled).await;
}

#[tokio::test(start_paused = true)]
async fn io_error_at_any_call_loses_no_acknowledged_write_in_the_journal() {
    fail_each_call(StoreKind::Journal).await;
}

async fn fail_each_call(kind: StoreKind) {
    for calls in 0.. {
        let dir = tempfile::tempdir().expect("tempdir");
        SUCCEED.set(Some(calls));
        let (acknowledged, noticed) = live(dir.path(), kind).await;
        let at = format!("after {calls} calls, in {:?}", WORKLOAD.get(acknowledged));
        if SUCCEED.replace(None).is_some() {
            assert!(acknowledged == WORKLOAD.len() && !noticed, "{at}: failure without an injected error");
            let first = dir.path().join("sled/journal/00000001");
            assert!(calls > 30 && !first.exists(), "{calls} calls: too few, or no segment was deleted");
            break;
        }
        assert!(noticed, "{at}: an error was ignored");
        let (store, found, work) = retry_open(|| open(dir.path(), kind, &Arc::default()));
        let now = (found.vote, found.log.clone());
        let known = now == held(acknowledged) || now == held(acknowledged + 1);
        assert!(known && found.quarantine.is_none(), "{at}: {now:?} {:?}", found.quarantine);
        let read = store.read(found.log.clone()).await.expect("readable");
        assert_eq!(read, found.log.map(entry).collect::<Vec<_>>(), "{at}");
        drop(store);
        work.await.expect("writer task");
    }
}

/// sled never syncs its blob files. Each needs one fsync, and the cost of a write must not grow with their number.
#[test]
fn each_blob_is_synced_once() {
    const WRITES: usize = 200;
    let dir = tempfile::tempdir().expect("tempdir");
    let mut sled = Sled::open(dir.path()).expect("created");
    let mut blobs = std::collections::BTreeSet::new();
    SUCCEED.set(Some(usize::MAX));
    for key in 0..WRITES {
        sled.put(Tree::Snapshot, &key.to_be_bytes(), &[1; 30_000])
            .and_then(|()| sled.sync())
            .expect("written");
        let files = std::fs::read_dir(dir.path().join("blobs")).expect("readable");
        blobs.extend(files.map(|file| file.expect("readable").file_name()));
    }
    // Each write also flushes and syncs the database file. A blob's directory is synced at most once for it.
    let calls = usize::MAX - SUCCEED.take().expect("no error was injected") - 2 * WRITES;
    let blobs = blobs.len();
    assert!(blobs > 20 && (blobs..=2 * blobs).contains(&calls), "{calls} fsyncs for {blobs} blobs");
}

/// An error while the copy is written leaves the original in use. Any other error is fatal, and the next start finds
/// the same data.
#[test]
fn io_error_during_defragmentation_loses_no_data() {
    let trees = [Tree::Log, Tree::Meta, Tree::Snapshot];
    for calls in 0.. {
        let parent = tempfile::tempdir().expect("tempdir");
        let dir = parent.path().join("sled");
        let mut sled = Sled::open(&dir).expect("created");
        trees.iter().for_each(|tree| sled.put(*tree, b"key", &[*tree as u8; 900]).expect("written"));
        sled.sync().expect("synced");
        SUCCEED.set(Some(calls));
        let result = defragment(sled, &dir);
        let injected = SUCCEED.take().is_none();
        assert!(injected || (result.is_ok() && !parent.path().join("sled.new").exists()), "{calls} calls");
        drop(result);
        remove_copy(&dir).expect("removed");
        let sled = retry_open(|| Sled::open(&dir));
        for tree in trees {
            assert_eq!(
                sled.get(tree, b"key").expect("readable"),
                Some(vec![tree as u8; 900]),
                "{calls} calls"
            );
        }
        if !injected {
            assert!(calls > 10, "{calls} calls");
            break;
        }
    }
}
