//! Cheap, coarse timeouts. One task per worker checks all deadlines periodically, and sleeps while none is set.
//!
//! A typical request sets about six deadlines and reaches none. A runtime timer would have to be registered and removed
//! for each, whereas setting a deadline here is one store. Deadlines also start from the cached clock, which is as
//! coarse as the check.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use crate::clock;

/// Interval between checks, which is the resolution of deadlines.
const TICK: Duration = Duration::from_millis(50);

/// Number of tasks woken before yielding. Thousands of slow clients may time out in one tick, and closing a connection
/// costs as much as a request.
const WAKE_BATCH: usize = 8;

/// How long one tick keeps yielding, which bounds the extra delay. After that an overloaded worker wakes all expired
/// tasks at once.
const YIELD_TIME_MAX: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests;

/// The deadlines of one worker.
#[derive(Default)]
pub struct Deadlines {
    slots: RefCell<Vec<Slot>>,
    /// Indexes of unused slots.
    free: RefCell<Vec<usize>>,
    /// Wakes [`Deadlines::run`] while it sleeps.
    sleeper: Cell<Option<Waker>>,
}

#[derive(Default)]
struct Slot {
    at: Option<Instant>,
    waker: Option<Waker>,
}

impl Deadlines {
    /// Allocates a deadline that is not set yet.
    pub fn add(self: &Rc<Self>) -> Deadline {
        let slot = self.free.borrow_mut().pop().unwrap_or_else(|| {
            self.slots.borrow_mut().push(Slot::default());
            self.slots.borrow().len() - 1
        });
        Deadline { deadlines: self.clone(), slot }
    }

    /// Wakes the tasks with expired deadlines on every tick. Never returns.
    pub async fn run(&self) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            poll_fn(|cx| self.poll_any_set(cx)).await;
            ticks.tick().await;
            let (now, begun) = (clock::refresh(), tokio::time::Instant::now());
            for some in self.wakers(|slot| slot.at.is_some_and(|at| at <= now)).chunks(WAKE_BATCH) {
                some.iter().for_each(Waker::wake_by_ref);
                if begun.elapsed() < YIELD_TIME_MAX {
                    tokio::task::yield_now().await;
                }
            }
        }
    }

    /// Ready if a deadline is set. Nothing refreshes the clock until then, so it is not cached meanwhile.
    fn poll_any_set(&self, cx: &Context<'_>) -> Poll<()> {
        let is_any_set = self.slots.borrow().iter().any(|slot| slot.at.is_some());
        clock::set_cached(is_any_set);
        if is_any_set {
            return Poll::Ready(());
        }
        self.sleeper.set(Some(cx.waker().clone()));
        Poll::Pending
    }

    /// Wakes all tasks, so that they notice a change in shared state.
    pub fn wake_all(&self) {
        self.wakers(|_| true).into_iter().for_each(Waker::wake);
    }

    fn wakers(&self, due: impl Fn(&Slot) -> bool) -> Vec<Waker> {
        self.slots.borrow().iter().filter(|s| due(s)).filter_map(|s| s.waker.clone()).collect()
    }
}

/// The deadline of one task. A task waits for one thing at a time, so each new deadline replaces the previous one.
pub struct Deadline {
    deadlines: Rc<Deadlines>,
    slot: usize,
}

impl Deadline {
    /// Returns `Ready` one tick after `at`, because `at` may be based on a clock that was one tick stale. The task is
    /// woken within one more tick, unless many deadlines expire together.
    pub fn poll(&self, cx: &mut Context<'_>, at: Instant) -> Poll<()> {
        let at = at + TICK;
        if at <= clock::now() {
            return Poll::Ready(());
        }
        if let Some(sleeper) = self.deadlines.sleeper.take() {
            sleeper.wake();
        }
        let mut slots = self.deadlines.slots.borrow_mut();
        let slot = &mut slots[self.slot];
        slot.at = Some(at);
        if !slot.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            slot.waker = Some(cx.waker().clone());
        }
        Poll::Pending
    }

    /// Cancels the deadline.
    pub fn clear(&self) {
        self.deadlines.slots.borrow_mut()[self.slot].at = None;
    }
}

impl Drop for Deadline {
    fn drop(&mut self) {
        self.deadlines.slots.borrow_mut()[self.slot] = Slot::default();
        self.deadlines.free.borrow_mut().push(self.slot);
    }
}
