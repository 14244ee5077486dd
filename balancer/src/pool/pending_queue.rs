//! Queues requests while all endpoints are at their request limit. One instance serves all workers.
//!
//! Each pool has a FIFO queue. A freed slot wakes the oldest request that can use it, which then picks again from the
//! latest pool. A request keeps its position until it gets a slot, and new requests queue behind it. Retries are the
//! exception: they exclude some endpoints, so later requests may overtake them.
//!
//! # Why not hand over the slot directly
//! The endpoint with the free slot may have just gone down or started to drain. Only the latest pool shows which
//! endpoints may get requests.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering, fence};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Instant;

/// The queues of waiting requests, one per pool.
#[derive(Debug, Default)]
pub struct PendingQueue {
    /// The number of waiting requests. It lets a finishing request skip the lock when the queues are empty.
    waiting: AtomicUsize,
    queues: Mutex<Queues>,
}

#[derive(Debug, Default)]
struct Queues {
    next: u64,
    /// Waiters by pool, then by order of arrival.
    pools: BTreeMap<u64, BTreeMap<u64, Waiter>>,
    /// The pools whose queue has not been empty since a pause released its requests, each with the end of their wait.
    backlogs: BTreeMap<u64, Instant>,
}

#[derive(Debug)]
struct Waiter {
    /// The endpoints that this request has already tried.
    tried: Vec<u64>,
    woken: Option<WakeReason>,
    waker: Option<Waker>,
}

/// The event that wakes a waiter.
#[derive(Clone, Copy, Debug)]
enum WakeReason {
    /// This endpoint has a free slot.
    Freed(u64),
    /// The available endpoints may have changed.
    Changed,
}

/// The queue is full.
#[derive(Debug, PartialEq, Eq)]
pub struct QueueFull;

impl PendingQueue {
    /// Returns the number of waiting requests in all pools.
    pub fn waiting(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }

    /// Whether `pool` has a waiting request that can use any of its endpoints.
    pub fn has_waiters(&self, pool: u64) -> bool {
        let waits = |queue: &BTreeMap<u64, Waiter>| queue.values().any(Waiter::accepts_any);
        self.waiting() > 0 && self.queues().pools.get(&pool).is_some_and(waits)
    }

    /// Returns until when the requests of `pool` may wait, if they are behind those that a pause has held.
    pub fn backlog_end(&self, pool: u64) -> Option<Instant> {
        self.queues().backlogs.get(&pool).copied()
    }

    /// Queues a request for an endpoint of `pool` that is not in `tried`. Fails if `size` requests are already waiting.
    ///
    /// The caller must pick again immediately, because a slot freed before this call wakes no waiter.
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
        // Pairs with the load in `slot_freed`: either the caller sees the free slot, or `slot_freed` sees this waiter.
        fence(Ordering::SeqCst);
        Ok(QueueTicket { pending_queue: self.clone(), pool, number })
    }

    /// Signals a free slot at the endpoint `key`. Its in-flight count must already be decremented with `SeqCst`.
    pub fn slot_freed(&self, key: u64) {
        if self.waiting.load(Ordering::SeqCst) > 0 {
            self.wake(WakeReason::Freed(key), None);
        }
    }

    /// Signals that pools or limits have changed.
    pub fn changed(&self) {
        if self.waiting.load(Ordering::SeqCst) > 0 {
            self.wake(WakeReason::Changed, None);
        }
    }

    /// Wakes the first sleeping waiter that can use the event, in `pool` or else in every queue.
    fn wake(&self, why: WakeReason, pool: Option<u64>) {
        let mut queues = self.queues();
        let concerned = queues.pools.iter_mut().filter(|(of, _)| pool.is_none_or(|pool| pool == **of));
        let mut wakers: Vec<Waker> = Vec::new();
        for (_, queue) in concerned {
            for waiter in queue.values_mut().filter(|w| w.woken.is_none() && w.can_use(why)) {
                waiter.woken = Some(why);
                wakers.extend(waiter.waker.take());
                // A retry may be unable to use the change, so also wake the next waiter.
                if matches!(why, WakeReason::Freed(_)) || waiter.accepts_any() {
                    break;
                }
            }
        }
        drop(queues);
        wakers.into_iter().for_each(Waker::wake);
    }

    fn queues(&self) -> MutexGuard<'_, Queues> {
        // The data is consistent after every statement, so a poisoned lock is safe to use.
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Waiter {
    /// Whether the request can use every endpoint, because it is not a retry.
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

/// A position in a queue. Dropping it leaves the queue.
#[derive(Debug)]
pub struct QueueTicket {
    pending_queue: Arc<PendingQueue>,
    pool: u64,
    number: u64,
}

impl QueueTicket {
    /// Returns `Ready` when the request should pick again.
    pub fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut queues = self.pending_queue.queues();
        let waiter = queues.pools.get_mut(&self.pool).and_then(|queue| queue.get_mut(&self.number));
        let waiter = waiter.expect("a waiter exists as long as its ticket");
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

    /// Sets [`PendingQueue::backlog_end`] for its pool, until the queue is empty.
    pub fn extend_backlog(&self, end: Instant) {
        self.pending_queue.queues().backlogs.insert(self.pool, end);
    }

    /// Whether no earlier waiter in the queue can use every endpoint.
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
                queues.backlogs.remove(&self.pool);
            }
        }
        drop(queues);
        self.pending_queue.waiting.fetch_sub(1, Ordering::SeqCst);
        // Always wake the next waiter. More slots may be free, this waiter may have left without using its wake-up, or
        // a slot may have been freed while all waiters were awake.
        self.pending_queue.wake(WakeReason::Changed, Some(self.pool));
    }
}

#[cfg(test)]
mod tests;
