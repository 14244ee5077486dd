//! Time limits, coarse and cheap: one clock per worker looks at all of them now and then.
//!
//! A request passes through half a dozen limits and reaches none of them. A timer of the runtime for each would have
//! to be entered and taken out again each time; here setting one is writing a number. Nor is the time asked for each
//! time: what a limit counts from is as coarse as the clock that looks at it.

use std::cell::RefCell;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use crate::clock;

/// How often the clock looks, and so how late a limit may be noticed.
const TICK: Duration = Duration::from_millis(50);

/// Tasks that are woken before others have a turn. The limits of thousands of slow clients may end with one tick, and closing a
/// connection costs as much as a request.
const DUE_AT_ONCE: usize = 8;

/// For how long that may go on, and so how much later limits are noticed then. A worker that is overloaded must be rid of them.
const CROWD_WITHIN: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests;

/// All limits of one worker.
#[derive(Default)]
pub struct Deadlines {
    slots: RefCell<Vec<Slot>>,
    /// Slots that nobody has.
    free: RefCell<Vec<usize>>,
}

#[derive(Default)]
struct Slot {
    at: Option<Instant>,
    waker: Option<Waker>,
}

impl Deadlines {
    /// A limit that is not set.
    pub fn add(self: &Rc<Self>) -> Deadline {
        let slot = self.free.borrow_mut().pop().unwrap_or_else(|| {
            self.slots.borrow_mut().push(Slot::default());
            self.slots.borrow().len() - 1
        });
        Deadline { home: self.clone(), slot }
    }

    /// Wakes whoever waits beyond its limit, now and then, for ever.
    pub async fn run(&self) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let (now, begun) = (clock::refresh(), tokio::time::Instant::now());
            for some in self.wakers(|slot| slot.at.is_some_and(|at| at <= now)).chunks(DUE_AT_ONCE) {
                some.iter().for_each(Waker::wake_by_ref);
                if begun.elapsed() < CROWD_WITHIN {
                    tokio::task::yield_now().await;
                }
            }
        }
    }

    /// Wakes everybody: something has changed that all have to look at.
    pub fn wake_all(&self) {
        self.wakers(|_| true).into_iter().for_each(Waker::wake);
    }

    fn wakers(&self, due: impl Fn(&Slot) -> bool) -> Vec<Waker> {
        self.slots.borrow().iter().filter(|s| due(s)).filter_map(|s| s.waker.clone()).collect()
    }
}

/// One task's limit. A task waits for one thing at a time; the latest limit replaces the one before.
pub struct Deadline {
    home: Rc<Deadlines>,
    slot: usize,
}

impl Deadline {
    /// Ready once `at` is past by a tick, since it may count from a tick too early; until then the task is woken no later
    /// than another tick after it, unless a crowd is.
    pub fn poll(&self, cx: &mut Context<'_>, at: Instant) -> Poll<()> {
        let at = at + TICK;
        if at <= clock::now() {
            return Poll::Ready(());
        }
        let mut slots = self.home.slots.borrow_mut();
        let slot = &mut slots[self.slot];
        slot.at = Some(at);
        if !slot.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            slot.waker = Some(cx.waker().clone());
        }
        Poll::Pending
    }

    /// Nothing is waited for any more.
    pub fn clear(&self) {
        self.home.slots.borrow_mut()[self.slot].at = None;
    }
}

impl Drop for Deadline {
    fn drop(&mut self) {
        self.home.slots.borrow_mut()[self.slot] = Slot::default();
        self.home.free.borrow_mut().push(self.slot);
    }
}
