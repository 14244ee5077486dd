//! Who waits for a free slot where endpoints take only so many requests at a time. One for all workers.
//!
//! A queue for each pool, first come first served: a slot that becomes free wakes whoever waits longest and can use it,
//! and that one picks again from the latest pool. It keeps its place until it has got a slot, and whoever comes while
//! others wait queues behind them; so nobody is overtaken. But for a request that is tried again: it can use fewer endpoints
//! than others, and must not keep them from what it cannot use.
//!
//! # Why not hand over the slot itself
//! The endpoint that became free may just have gone down or begun to drain, and the request would be sent there all
//! the same. Only the latest pool says who takes requests.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering, fence};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

/// See the file's head.
#[derive(Debug, Default)]
pub struct PendingQueue {
    /// How many wait, so that a request that ends looks no further if nobody does.
    waiting: AtomicUsize,
    queues: Mutex<Queues>,
}

#[derive(Debug, Default)]
struct Queues {
    next: u64,
    /// By pool, then by when they came.
    pools: BTreeMap<u64, BTreeMap<u64, Waiter>>,
}

#[derive(Debug)]
struct Waiter {
    /// Endpoints that have failed it already.
    tried: Vec<u64>,
    woken: Option<WakeReason>,
    waker: Option<Waker>,
}

/// Why a waiter should look again.
#[derive(Clone, Copy, Debug)]
enum WakeReason {
    /// This endpoint has a free slot.
    Freed(u64),
    /// There are other endpoints than before.
    Changed,
}

/// The queue is full.
#[derive(Debug, PartialEq, Eq)]
pub struct QueueFull;

impl PendingQueue {
    /// How many wait, for whatever pool.
    pub fn waiting(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }

    /// Whether anybody waits who can use every endpoint of `pool`.
    pub fn has_waiters(&self, pool: u64) -> bool {
        let waits = |queue: &BTreeMap<u64, Waiter>| queue.values().any(Waiter::accepts_any);
        self.waiting() > 0 && self.queues().pools.get(&pool).is_some_and(waits)
    }

    /// Queues up for an endpoint of `pool` that is not among `tried`, unless `size` are waiting for one. Pick again
    /// right after: a slot that became free before this was not waited for.
    pub fn enqueue(
        self: &Arc<PendingQueue>,
        pool: u64,
        tried: &[u64],
        size: usize,
    ) -> Result<QueueTicket, QueueFull> {
        let mut queues = self.queues();
        let length = queues.pools.get(&pool).map_or(0, BTreeMap::len);
        if length >= size {
            return Err(QueueFull);
        }
        let number = queues.next;
        queues.next += 1;
        let waiter = Waiter { tried: tried.to_vec(), woken: None, waker: None };
        queues.pools.entry(pool).or_default().insert(number, waiter);
        self.waiting.fetch_add(1, Ordering::SeqCst);
        // With its counterpart in `slot_freed`: either we see the slot that became free, or that sees us.
        fence(Ordering::SeqCst);
        Ok(QueueTicket { pending_queue: self.clone(), pool, number })
    }

    /// The endpoint `key` has a free slot. Its count must have fallen by a `SeqCst` operation before.
    pub fn slot_freed(&self, key: u64) {
        if self.waiting.load(Ordering::SeqCst) > 0 {
            self.wake(WakeReason::Freed(key), None);
        }
    }

    /// Pools or limits have changed.
    pub fn changed(&self) {
        if self.waiting.load(Ordering::SeqCst) > 0 {
            self.wake(WakeReason::Changed, None);
        }
    }

    /// Wakes the first of each queue, or of the one of `pool`, whom `why` concerns and who is not awake.
    fn wake(&self, why: WakeReason, pool: Option<u64>) {
        let mut queues = self.queues();
        let concerned = queues.pools.iter_mut().filter(|(of, _)| pool.is_none_or(|pool| pool == **of));
        let mut wakers: Vec<Waker> = Vec::new();
        for (_, queue) in concerned {
            for waiter in queue.values_mut().filter(|w| w.woken.is_none() && w.can_use(why)) {
                waiter.woken = Some(why);
                wakers.extend(waiter.waker.take());
                // One who may find that what has changed is of no use to it is not the last to be told.
                if matches!(why, WakeReason::Freed(_)) || waiter.accepts_any() {
                    break;
                }
            }
        }
        drop(queues);
        wakers.into_iter().for_each(Waker::wake);
    }

    fn queues(&self) -> MutexGuard<'_, Queues> {
        // What it guards is whole after every statement, so a panic elsewhere does not spoil it.
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Waiter {
    /// Whether it can use every endpoint.
    fn accepts_any(&self) -> bool {
        self.tried.is_empty()
    }

    fn can_use(&self, why: WakeReason) -> bool {
        match why {
            WakeReason::Freed(key) => !self.tried.contains(&key),
            WakeReason::Changed => true,
        }
    }
}

/// A place in a queue. Dropping it gives the place up.
#[derive(Debug)]
pub struct QueueTicket {
    pending_queue: Arc<PendingQueue>,
    pool: u64,
    number: u64,
}

impl QueueTicket {
    /// Ready when it is worth picking again.
    pub fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut queues = self.pending_queue.queues();
        let waiter = queues.pools.get_mut(&self.pool).and_then(|queue| queue.get_mut(&self.number));
        let waiter = waiter.expect("a ticket's waiter goes with the ticket");
        match waiter.woken.take() {
            Some(_) => Poll::Ready(()),
            None => {
                if !waiter.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
                    waiter.waker = Some(cx.waker().clone());
                }
                Poll::Pending
            }
        }
    }

    /// Whether nobody of its queue came before it who can use every endpoint.
    pub fn is_first(&self) -> bool {
        let queues = self.pending_queue.queues();
        let before = queues.pools.get(&self.pool).into_iter().flat_map(|queue| queue.range(..self.number));
        !before.map(|(_, waiter)| waiter).any(Waiter::accepts_any)
    }
}

impl Drop for QueueTicket {
    fn drop(&mut self) {
        let mut queues = self.pending_queue.queues();
        if let Some(queue) = queues.pools.get_mut(&self.pool) {
            queue.remove(&self.number);
            if queue.is_empty() {
                queues.pools.remove(&self.pool);
            }
        }
        drop(queues);
        self.pending_queue.waiting.fetch_sub(1, Ordering::SeqCst);
        // It has got a slot, and where there was room for one, there may be for the next; or it was called and does not
        // come; and a slot that became free while all were awake called nobody.
        self.pending_queue.wake(WakeReason::Changed, Some(self.pool));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU32;
    use std::task::Wake;

    use super::*;

    #[derive(Default)]
    struct Flag(AtomicU32);

    impl Wake for Flag {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    struct TestWaiter {
        ticket: QueueTicket,
        flag: Arc<Flag>,
    }

    impl TestWaiter {
        fn on(pending_queue: &Arc<PendingQueue>, pool: u64, tried: &[u64]) -> TestWaiter {
            let mut waits =
                TestWaiter { ticket: pending_queue.enqueue(pool, tried, 9).unwrap(), flag: Arc::default() };
            assert!(!waits.is_ready());
            waits
        }

        /// Whether it is its turn; asks again if not.
        fn is_ready(&mut self) -> bool {
            let waker = Waker::from(self.flag.clone());
            self.ticket.poll(&mut Context::from_waker(&waker)).is_ready()
        }

        fn times_woken(&self) -> u32 {
            self.flag.0.load(Ordering::SeqCst)
        }
    }

    #[test]
    fn a_slot_calls_whoever_waits_longest_and_each_slot_another() {
        let pending_queue = Arc::new(PendingQueue::default());
        let mut all: Vec<TestWaiter> = (0..3).map(|_| TestWaiter::on(&pending_queue, 1, &[])).collect();
        pending_queue.slot_freed(7);
        pending_queue.slot_freed(7);
        assert_eq!(all.iter().map(TestWaiter::times_woken).collect::<Vec<_>>(), [1, 1, 0]);
        assert_eq!(all.iter_mut().map(TestWaiter::is_ready).collect::<Vec<_>>(), [true, true, false]);
        drop(all.remove(0));
        assert!(pending_queue.has_waiters(1) && !pending_queue.has_waiters(2));
        assert_eq!(pending_queue.waiting(), 2);
        // There may be room for another; it finds none, and keeps its place.
        assert!(all[0].is_ready() && !all[0].is_ready());
        pending_queue.slot_freed(7);
        assert!(all[0].is_ready() && !all[1].is_ready());
    }

    /// It waits for one that is full, while another is idle.
    #[test]
    fn one_that_is_tried_again_holds_nobody_up() {
        let pending_queue = Arc::new(PendingQueue::default());
        let mut again = TestWaiter::on(&pending_queue, 1, &[7]);
        assert!(!pending_queue.has_waiters(1));
        let mut other = TestWaiter::on(&pending_queue, 1, &[]);
        assert!(pending_queue.has_waiters(1) && other.ticket.is_first());
        pending_queue.changed();
        assert!(again.is_ready() && other.is_ready());
        let with_queue = TestWaiter::on(&pending_queue, 1, &[]);
        assert!(!with_queue.ticket.is_first());
    }

    #[test]
    fn a_queue_is_bounded_and_each_pool_has_its_own() {
        let pending_queue = Arc::new(PendingQueue::default());
        let one = pending_queue.enqueue(1, &[], 1).unwrap();
        assert_eq!(pending_queue.enqueue(1, &[], 1).err(), Some(QueueFull));
        assert_eq!(pending_queue.enqueue(2, &[], 0).err(), Some(QueueFull));
        let mut other = TestWaiter::on(&pending_queue, 2, &[]);
        drop(one);
        pending_queue.slot_freed(7);
        assert!(other.is_ready());
        drop(other);
        assert_eq!(pending_queue.waiting(), 0);
        assert!(pending_queue.enqueue(1, &[], 1).is_ok());
    }

    #[test]
    fn a_slot_passes_over_whom_its_endpoint_has_failed() {
        let pending_queue = Arc::new(PendingQueue::default());
        let (mut first, mut second) =
            (TestWaiter::on(&pending_queue, 1, &[7]), TestWaiter::on(&pending_queue, 1, &[]));
        pending_queue.slot_freed(7);
        assert!(!first.is_ready() && second.is_ready());
        pending_queue.slot_freed(8);
        assert!(first.is_ready());
    }

    #[test]
    fn the_call_of_one_who_has_left_goes_to_the_next() {
        let pending_queue = Arc::new(PendingQueue::default());
        let (first, mut second) =
            (TestWaiter::on(&pending_queue, 1, &[]), TestWaiter::on(&pending_queue, 1, &[]));
        pending_queue.slot_freed(7);
        drop(first);
        assert!(second.is_ready());
    }

    #[test]
    fn a_change_calls_one_after_the_other_for_as_long_as_there_is_room() {
        let pending_queue = Arc::new(PendingQueue::default());
        let (mut first, mut second) =
            (TestWaiter::on(&pending_queue, 1, &[]), TestWaiter::on(&pending_queue, 1, &[]));
        let mut third = TestWaiter::on(&pending_queue, 1, &[]);
        pending_queue.changed();
        assert!(first.is_ready() && !second.is_ready());
        drop(first);
        assert!(second.is_ready());
        // No more room.
        assert!(!third.is_ready() && !second.is_ready());
    }
}
