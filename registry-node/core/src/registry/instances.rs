//! The calls for instances: writes, reads, watches, and the lookups and checks of the adapters.

pub(super) mod checks;
pub(super) mod conflicts;
pub(super) mod expired;
pub(super) mod lookups;
pub(super) mod pages;
pub(super) mod pipeline;
pub(super) mod proposals;
pub(super) mod reads;
pub(super) mod watches;
pub(super) mod writes;
