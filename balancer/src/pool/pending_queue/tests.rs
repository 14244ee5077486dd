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

    /// Polls the ticket, which registers the waker if it is pending.
    fn is_ready(&mut self) -> bool {
        let waker = Waker::from(self.flag.clone());
        self.ticket.poll(&mut Context::from_waker(&waker)).is_ready()
    }

    fn times_woken(&self) -> u32 {
        self.flag.0.load(Ordering::SeqCst)
    }
}

#[test]
fn each_freed_slot_wakes_the_oldest_waiter() {
    let pending_queue = Arc::new(PendingQueue::default());
    let mut all: Vec<TestWaiter> = (0..3).map(|_| TestWaiter::on(&pending_queue, 1, &[])).collect();
    pending_queue.slot_freed(7);
    pending_queue.slot_freed(7);
    assert_eq!(all.iter().map(TestWaiter::times_woken).collect::<Vec<_>>(), [1, 1, 0]);
    assert_eq!(all.iter_mut().map(TestWaiter::is_ready).collect::<Vec<_>>(), [true, true, false]);
    drop(all.remove(0));
    assert!(pending_queue.has_waiters(1) && !pending_queue.has_waiters(2));
    assert_eq!(pending_queue.waiting(), 2);
    // The next waiter is woken in case there is another slot. It finds none and keeps its position.
    assert!(all[0].is_ready() && !all[0].is_ready());
    pending_queue.slot_freed(7);
    assert!(all[0].is_ready() && !all[1].is_ready());
}

/// The retry waits for a full endpoint while another endpoint is idle.
#[test]
fn waiting_retry_does_not_block_other_requests() {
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
fn each_pool_has_its_own_bounded_queue() {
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
fn freed_slot_skips_waiters_that_tried_its_endpoint() {
    let pending_queue = Arc::new(PendingQueue::default());
    let (mut first, mut second) =
        (TestWaiter::on(&pending_queue, 1, &[7]), TestWaiter::on(&pending_queue, 1, &[]));
    pending_queue.slot_freed(7);
    assert!(!first.is_ready() && second.is_ready());
    pending_queue.slot_freed(8);
    assert!(first.is_ready());
}

#[test]
fn wake_up_passes_on_when_a_waiter_leaves() {
    let pending_queue = Arc::new(PendingQueue::default());
    let (first, mut second) =
        (TestWaiter::on(&pending_queue, 1, &[]), TestWaiter::on(&pending_queue, 1, &[]));
    pending_queue.slot_freed(7);
    drop(first);
    assert!(second.is_ready());
}

#[test]
fn pool_change_wakes_waiters_one_by_one() {
    let pending_queue = Arc::new(PendingQueue::default());
    let (mut first, mut second) =
        (TestWaiter::on(&pending_queue, 1, &[]), TestWaiter::on(&pending_queue, 1, &[]));
    let mut third = TestWaiter::on(&pending_queue, 1, &[]);
    pending_queue.changed();
    assert!(first.is_ready() && !second.is_ready());
    drop(first);
    assert!(second.is_ready());
    // The second waiter finds no slot, so the third is not woken.
    assert!(!third.is_ready() && !second.is_ready());
}
