//! Injects an error into each call that writes the journal or the manifest, on real files. The store must reject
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
    super::{Directory, Error, Purged, Recovered, Slot, Store},
    append, entry, retry_open,
};
use crate::NoMetrics;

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
fn open(dir: &Path, failed: &Arc<AtomicBool>) -> Result<(Store, Recovered, JoinHandle<()>), Error> {
    let backend = Directory::open(dir).map_err(|source| Error::Io { dir: dir.into(), source })?;
    let failed = failed.clone();
    let on_failure = move |_: &io::Error| failed.store(true, Ordering::Release);
    let (store, found, work) =
        Store::in_task(backend, dir, &|_| Ok(()), Arc::new(NoMetrics), on_failure, || Duration::ZERO)?;
    Ok((store, found, tokio::spawn(work)))
}

/// Runs the workload until a call fails. Returns the number of acknowledged operations and whether the failure was
/// reported.
async fn live(dir: &Path) -> (usize, bool) {
    let failed = Arc::new(AtomicBool::new(false));
    let Ok((store, _, work)) = open(dir, &failed) else { return (0, true) };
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
async fn io_error_at_any_call_loses_no_acknowledged_write() {
    for calls in 0.. {
        let dir = tempfile::tempdir().expect("tempdir");
        SUCCEED.set(Some(calls));
        let (acknowledged, noticed) = live(dir.path()).await;
        let at = format!("after {calls} calls, in {:?}", WORKLOAD.get(acknowledged));
        if SUCCEED.replace(None).is_some() {
            assert!(acknowledged == WORKLOAD.len() && !noticed, "{at}: failure without an injected error");
            let first = dir.path().join("sled/journal/00000001");
            assert!(calls > 30 && !first.exists(), "{calls} calls: too few, or no segment was deleted");
            break;
        }
        assert!(noticed, "{at}: an error was ignored");
        let (store, found, work) = retry_open(|| open(dir.path(), &Arc::default()));
        let now = (found.vote, found.log.clone());
        let known = now == held(acknowledged) || now == held(acknowledged + 1);
        assert!(known && found.quarantine.is_none(), "{at}: {now:?} {:?}", found.quarantine);
        let read = store.read(found.log.clone()).await.expect("readable");
        assert_eq!(read, found.log.map(entry).collect::<Vec<_>>(), "{at}");
        drop(store);
        work.await.expect("writer task");
    }
}
