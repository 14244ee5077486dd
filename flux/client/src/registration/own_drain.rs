//! Tells the drains that a registration makes of its own instance from those of an operator.
//!
//! The history has no field for that. Every release has recorded the same two reasons, so they serve as codes.

pub use flux_records::released_texts::OWN_DRAIN_REASON;

use crate::{Change, EventKind, Status};

/// Returns whether `change` is an operator's drain of a registered instance.
pub fn is_operators_drain(change: &Change) -> bool {
    // A registration gives the name of the status as the reason when it sets one.
    let is_own = [OWN_DRAIN_REASON, Status::Draining.as_str()].contains(&change.why.as_str());
    let was_registered = change.previous.as_ref().is_some_and(|it| it.reg_rev == change.instance.reg_rev);
    change.kind == EventKind::Put && change.instance.status == Status::Draining && was_registered && !is_own
}
