//! Assigns idempotency keys to the writes of a pipeline.
//!
//! The registry deduplicates only the most recent sequence numbers of each client id, which limits the writes that one
//! id can have in flight. A pipeline therefore has several ids, each with its own window. It uses the later ones only
//! when the earlier ones are full.

use std::collections::BTreeSet;

#[cfg(test)]
mod tests;

/// The size of the registry's deduplication window per client id.
const WINDOW_SIZE: u64 = 32;

/// Client ids per pipeline, which allows 512 writes in flight. The registry tracks 1,024 client ids.
const WINDOW_COUNT: usize = 16;

/// The sequence windows of one pipeline.
#[derive(Debug)]
pub struct SequenceWindows {
    identity: String,
    windows: Vec<Window>,
}

#[derive(Debug)]
struct Window {
    next: u64,
    /// The sequence numbers of unfinished writes.
    open: BTreeSet<u64>,
}

/// Identifies a sequence number in one window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SequenceSlot {
    window: usize,
    number: u64,
}

impl SequenceWindows {
    /// `identity` must be unique. It is the prefix of each window's client id.
    pub fn new(identity: String) -> SequenceWindows {
        let window = || Window { next: 1, open: BTreeSet::new() };
        SequenceWindows { identity, windows: std::iter::repeat_with(window).take(WINDOW_COUNT).collect() }
    }

    /// Returns whether a sequence number is available.
    pub fn has_capacity(&self) -> bool {
        self.windows.iter().any(Window::has_capacity)
    }

    /// Stores a new idempotency key in a request's `client` and `seq`. Panics unless `has_capacity` is true.
    pub fn assign(&mut self, client: &mut String, seq: &mut u64) -> SequenceSlot {
        let window =
            self.windows.iter().position(Window::has_capacity).expect("the caller checked has_capacity");
        let number = self.windows[window].next;
        self.windows[window].next += 1;
        self.windows[window].open.insert(number);
        (*client, *seq) = (format!("{}.{window}", self.identity), number);
        SequenceSlot { window, number }
    }

    /// Releases the sequence number of a write that will not be sent again.
    pub fn release(&mut self, slot: SequenceSlot) {
        self.windows[slot.window].open.remove(&slot.number);
    }
}

impl Window {
    fn has_capacity(&self) -> bool {
        self.open.first().is_none_or(|oldest| self.next - oldest < WINDOW_SIZE)
    }
}
