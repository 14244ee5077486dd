//! The calls about the cluster as a whole: administration, backups and history positions.

pub(super) mod admin;
pub(super) mod backup;
pub(super) mod histories;
