//! Parks all but one of sled's I/O threads while the log is busy.
//!
//! Each flush gives one write to a pool of seven threads, and wakes them all. That takes more CPU time than the write.
//! The pool has no settings, but the thread that completes a `flush_async` calls the future's waker, and this one sleeps.
//!
//! One thread is not always enough: sled may wait for a truncation that is queued behind a write, while holding a lock
//! that this write needs. The parked threads therefore return to the pool whenever flushes stop.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
        mpsc,
    },
    task::{Context, Wake, Waker},
    thread,
    time::{Duration, Instant},
};

/// The size of sled's pool, which all databases of a process share.
const THREADS: usize = 7;
/// Flushes count as a series if they are less than this far apart.
const SERIES_GAP: Duration = Duration::from_millis(10);
/// One thread is parked after this many flushes of a series. An attempt wakes the threads as a flush does, and may fail.
const FLUSHES_PER_ATTEMPT: u32 = 4;
/// A parked thread returns once it has slept this long without a flush.
const SLEEP: Duration = Duration::from_millis(50);

static POOL: Pool = Pool::new(THREADS - 1);

/// The current series of flushes of one database.
#[derive(Default)]
pub(super) struct Series {
    last: Option<Instant>,
    length: u32,
}

impl Series {
    /// Notes a flush that wrote something. `db` must have nothing left to write, and no other writer.
    pub fn flushed(&mut self, db: &sled::Db) {
        POOL.flushes.fetch_add(1, Relaxed);
        let now = Instant::now();
        let continues = self.last.replace(now).is_some_and(|last| now - last < SERIES_GAP);
        self.length = if continues { self.length + 1 } else { 1 };
        if self.length == FLUSHES_PER_ATTEMPT {
            self.length = 0;
            POOL.park_one(db);
        }
    }
}

struct Pool {
    parked_max: usize,
    parked: AtomicUsize,
    flushes: AtomicU64,
}

impl Pool {
    const fn new(parked_max: usize) -> Pool {
        Pool { parked_max, parked: AtomicUsize::new(0), flushes: AtomicU64::new(0) }
    }

    /// Parks no thread if the flush completes before its future is polled.
    fn park_one(&'static self, db: &sled::Db) {
        let reserve = |parked| (parked < self.parked_max).then_some(parked + 1);
        if self.parked.fetch_update(Relaxed, Relaxed, reserve).is_err() {
            return;
        }
        let (flushed, done) = mpsc::channel();
        let waker = Waker::from(Arc::new(Sleeper { pool: self, flushed }));
        let mut flush = pin!(db.flush_async());
        let is_pending = flush.as_mut().poll(&mut Context::from_waker(&waker)).is_pending();
        drop(waker);
        if is_pending {
            // A flush that ran later could write the reference to a blob before that is synced.
            let _ = done.recv();
        }
    }
}

/// Holds one place among the parked threads until it is dropped.
struct Sleeper {
    pool: &'static Pool,
    flushed: mpsc::Sender<()>,
}

impl Wake for Sleeper {
    #[expect(clippy::disallowed_methods, reason = "blocking the thread is the purpose")]
    fn wake(self: Arc<Self>) {
        let _ = self.flushed.send(());
        let mut seen = None;
        while seen.replace(self.pool.flushes.load(Relaxed)) != seen {
            thread::sleep(SLEEP);
        }
    }
}

impl Drop for Sleeper {
    fn drop(&mut self) {
        self.pool.parked.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[expect(clippy::disallowed_methods, reason = "these tests have no runtime")]
    fn eventually(mut step: impl FnMut() -> bool) {
        let deadline = Instant::now() + Duration::from_secs(30);
        while !step() {
            assert!(Instant::now() < deadline, "timed out");
            thread::sleep(Duration::from_millis(1));
        }
    }

    #[test]
    fn threads_stay_parked_only_while_flushes_complete() {
        static POOL: Pool = Pool::new(2);
        let db = sled::Config::new().temporary(true).flush_every_ms(None).open().expect("created");
        eventually(|| {
            db.insert("key", &fastrand::u64(..).to_be_bytes()).and_then(|_| db.flush()).expect("written");
            POOL.flushes.fetch_add(1, Relaxed);
            POOL.park_one(&db);
            POOL.parked.load(Relaxed) == 2
        });
        eventually(|| POOL.parked.load(Relaxed) == 0);
    }

    #[test]
    fn flush_completes_although_every_thread_is_parked() {
        static POOL: Pool = Pool::new(usize::MAX);
        let db = sled::Config::new().temporary(true).flush_every_ms(None).open().expect("created");
        db.flush().expect("flushed");
        (0..2 * THREADS).for_each(|_| POOL.park_one(&db));
        db.insert("key", "value").expect("written");
        assert!(db.flush().expect("flushed") > 0);
    }
}
