//! An error at every single call that writes the journal or the sidecar, on real files: the store takes nothing more, and
//! whatever it had acknowledged is there when it is opened again.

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
    append, entry, patiently,
};
use crate::NoMetrics;

thread_local! {
    /// So many calls of this thread succeed, and the next one fails; none does if this is none.
    static SUCCEED: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Comes after every such call, which has taken effect.
pub fn called() -> io::Result<()> {
    let left = SUCCEED.get();
    SUCCEED.set(left.and_then(|left| left.checked_sub(1)));
    if left == Some(0) { Err(io::Error::other("the disk is gone")) } else { Ok(()) }
}

/// What a store is asked for.
#[derive(Debug, Clone, Copy)]
enum Op {
    Vote(u8),
    /// The entries from here to there.
    Append(u64, u64),
    Purge(u64),
}

/// Enough for a second segment of the journal, and for the first one to go.
const LIFE: [Op; 8] = [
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

/// The vote and the log after the first so many of them.
fn held(count: usize) -> (Option<Vec<u8>>, Range<u64>) {
    let (mut vote, mut log) = (None, 0..0);
    for op in LIFE.into_iter().take(count) {
        match op {
            Op::Vote(number) => vote = Some(vec![number]),
            Op::Append(_, to) => log.end = to,
            Op::Purge(index) => log.start = index + 1,
        }
    }
    (vote, log)
}

/// Opens a directory, and lets a task of this thread work for it.
fn open(dir: &Path, failed: &Arc<AtomicBool>) -> Result<(Store, Recovered, JoinHandle<()>), Error> {
    let backend = Directory::open(dir).map_err(|source| Error::Io { dir: dir.into(), source })?;
    let failed = failed.clone();
    let on_failure = move |_: &io::Error| failed.store(true, Ordering::Release);
    let (store, found, work) =
        Store::in_task(backend, dir, &|_| Ok(()), Arc::new(NoMetrics), on_failure, || Duration::ZERO)?;
    Ok((store, found, tokio::spawn(work)))
}

/// Lives until a call fails. How much was acknowledged, and whether the failure was noticed.
async fn live(dir: &Path) -> (usize, bool) {
    let failed = Arc::new(AtomicBool::new(false));
    let Ok((store, _, work)) = open(dir, &failed) else { return (0, true) };
    let mut acknowledged = 0;
    for op in LIFE {
        if op.ask(&store).await.is_err() {
            store.put(Slot::Vote, vec![99]).await.expect_err("a vote was acknowledged after a failure");
            break;
        }
        acknowledged += 1;
    }
    drop(store);
    work.await.expect("it ends with its handles");
    (acknowledged, failed.load(Ordering::Acquire))
}

#[tokio::test(start_paused = true)]
async fn every_call_may_be_the_last() {
    for calls in 0.. {
        let dir = tempfile::tempdir().expect("a directory");
        SUCCEED.set(Some(calls));
        let (acknowledged, noticed) = live(dir.path()).await;
        let at = format!("after {calls} calls, in {:?}", LIFE.get(acknowledged));
        if SUCCEED.replace(None).is_some() {
            assert!(acknowledged == LIFE.len() && !noticed, "{at}: nothing has failed");
            let first = dir.path().join("sled/journal/00000001");
            assert!(calls > 30 && !first.exists(), "{calls} calls, and no segment was given back");
            break;
        }
        assert!(noticed, "{at}: an error was passed over");
        let (store, found, work) = patiently(|| open(dir.path(), &Arc::default()));
        let now = (found.vote, found.log.clone());
        let known = now == held(acknowledged) || now == held(acknowledged + 1);
        assert!(known && found.quarantine.is_none(), "{at}: {now:?} {:?}", found.quarantine);
        let read = store.read(found.log.clone()).await.expect("readable");
        assert_eq!(read, found.log.map(entry).collect::<Vec<_>>(), "{at}");
        drop(store);
        work.await.expect("it ends with its handles");
    }
}
