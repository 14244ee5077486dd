//! Access to the operating system: changes that can be undone, systemd, other programs and the terminal.

pub(crate) mod changes;
pub(crate) mod confirm;
pub(crate) mod failpoint;
pub(crate) mod journal;
pub(crate) mod query;
pub(crate) mod unit_syntax;
pub(crate) mod units;
