//! V4, V5: compares the acquisitions of each lock with each other, and with the writes under it.

use crate::Violation;
use crate::event::{Event, Hold};

pub(crate) fn check(events: &[Event], found: &mut Vec<Violation>) {
    let (mut holds, mut writes, mut wrong_speed) = (Vec::new(), Vec::new(), Vec::new());
    for event in events {
        match event {
            Event::Hold(hold) => holds.push(hold),
            Event::FencedWrite { lock, fence, invoked } => writes.push((lock, *fence, *invoked)),
            Event::WrongClockSpeed(during) => wrong_speed.push(during),
            _ => {}
        }
    }
    holds.sort_by_key(|hold| hold.acquired);
    let is_reliable = |hold: &Hold| {
        let acquired = hold.acquired;
        acquired <= hold.until && !wrong_speed.iter().any(|it| it.start <= hold.until && acquired <= it.end)
    };
    for (at, &later) in holds.iter().enumerate() {
        let mut earlier = holds[..at].iter().rev().filter(|hold| hold.lock == later.lock);
        // A late response may carry an old number, but then the client does not rely on the lock.
        let precedes =
            |hold: &Hold| hold.acquired < later.invoked || is_reliable(later) && hold.acquired < later.until;
        let is_not_lower =
            |hold: &&&Hold| hold.fence == later.fence || hold.fence > later.fence && precedes(hold);
        if let Some(hold) = earlier.clone().find(is_not_lower) {
            found.push(("V4", format!("the fencing number did not rise from {hold:?} to {later:?}")));
        }
        if let Some(hold) =
            earlier.find(|hold| later.acquired < hold.until && hold.fence < later.fence && is_reliable(hold))
        {
            found.push(("V5", format!("two clients held a lock at once: {hold:?} and {later:?}")));
        }
    }
    for (lock, fence, invoked) in writes {
        if let Some(hold) =
            holds.iter().find(|hold| hold.lock == *lock && hold.fence > fence && hold.acquired < invoked)
        {
            found
                .push(("V4", format!("a write with the fencing number {fence} was accepted after {hold:?}")));
        }
    }
}
