//! The metadata that ties a supervised copy to its slot, and that marks a retiring instance. The catalog acts on it from
//! feature level 10, so a change needs a new level.
//!
//! A supervisor has one *slot* for each of its `--copies`. A copy, its trial copy and their successors share a slot.

use std::fmt;

/// The key under which a supervisor registers a copy with its [`SlotLabel`].
pub const CLAIM_KEY: &str = "flux.claim";

/// The key to which the catalog moves that label. A registration that has it is therefore not the supervisor's.
pub const SLOT_KEY: &str = "flux.slot";

/// The key under which the catalog stores an order that binds only one copy.
pub const ORDER_KEY: &str = "flux.order";

/// The key that marks a retiring instance. The catalog sets its value to a revision since which the instance has not been up.
pub const RETIRING_KEY: &str = "flux.retiring";

/// The key under which the catalog stores why a copy fails its supervisor's health check.
pub const FAILING_KEY: &str = "flux.failing";

/// The registry's limit on the metadata keys of an instance.
pub const METADATA_KEYS_MAX: usize = 64;

/// Identifies a slot, together with the instance's service and host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotLabel<'a> {
    /// A random number. A maintenance and a weight last for as long as the supervisor keeps it.
    pub supervisor: u32,
    /// The slot's number, from 0.
    pub slot: u32,
    /// A random number that changes after each requested stop, which ends a drain.
    pub run: u32,
    /// The name of the status that the supervisor's flags give. It applies while there is no order, like `weight`.
    pub status: &'a str,
    /// The weight that the flags give.
    pub weight: u32,
}

impl SlotLabel<'_> {
    /// Reads the displayed form.
    pub fn parse(text: &str) -> Option<SlotLabel<'_>> {
        let mut fields = text.split('/');
        Some(SlotLabel {
            supervisor: u32::from_str_radix(fields.next()?, 16).ok()?,
            slot: fields.next()?.parse().ok()?,
            run: u32::from_str_radix(fields.next()?, 16).ok()?,
            status: fields.next()?,
            weight: fields.next()?.parse().ok()?,
        })
    }
}

impl fmt::Display for SlotLabel<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SlotLabel { supervisor, slot, run, status, weight } = self;
        write!(out, "{supervisor:08x}/{slot}/{run:08x}/{status}/{weight}")
    }
}
