//! What the budget needs for the SDKs and supervisors of 0.1.5 and earlier, which have neither slots nor retirement.

use flux_records::{FOLLOWER_KEY, GENERATION_KEY, SUPERVISOR_KEY, released_texts::OWN_DRAIN_REASON};
use registry_catalog::{Catalog, Record};

use super::DrainKind;

impl DrainKind {
    /// Reads the reason of a `Drain` call. The result matters only for an instance without a slot.
    pub fn of_reason(why: &str) -> DrainKind {
        if why == OWN_DRAIN_REASON { DrainKind::OlderOwner } else { DrainKind::Operator }
    }
}

/// Returns whether the supervisor of `record` passes an operator's drain on to the copies that are replacing it.
pub(super) fn passes_drains_on(catalog: &Catalog, record: &Record) -> bool {
    !catalog.has_slot(&record.spec)
        && [SUPERVISOR_KEY, FOLLOWER_KEY].iter().all(|key| record.spec.metadata.get(key).is_some())
        && catalog.counts_for_budget(record.service())(record)
}

/// Returns whether `new` is a later copy of another release under the supervisor of `old`.
pub(super) fn may_replace(new: &Record, old: &Record) -> bool {
    let shares = |key| new.spec.metadata.get(key) == old.spec.metadata.get(key);
    let is_same_release = new.spec.version == old.spec.version && shares(GENERATION_KEY);
    new.reg_rev > old.reg_rev && shares(FOLLOWER_KEY) && !is_same_release
}
