//! Checks what the clients of keys and locks observed, for both the simulation and the fault tests. It does no I/O, and
//! shares no code with the servers.
//!
//! ```text
//! workload           generates the calls and their values
//! event              the records of a run
//! registers   V1     each key is linearizable, by the search in `wgl`
//! changes     V2 V3  lists and watches have every known change
//! locks       V4 V5  fencing numbers rise, and holders do not overlap
//! ```

mod changes;
mod event;
mod locks;
mod registers;
#[cfg(test)]
mod tests;
pub mod wgl;
pub mod workload;

pub use event::{Call, Change, Event, Hold, Outcome, Request, Tally, Update};

/// The id of a violated invariant, and a description.
pub type Violation = (&'static str, String);

/// Returns the violations in `events`. The updates of each watcher must be in the order of their arrival.
pub fn check(events: &[Event]) -> Vec<Violation> {
    let mut found = Vec::new();
    registers::check(events, &mut found);
    changes::check(events, &mut found);
    locks::check(events, &mut found);
    found
}
