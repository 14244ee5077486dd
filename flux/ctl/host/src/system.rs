//! Access to the operating system: changes that can be undone, systemd, other programs and the terminal.

#[cfg(target_os = "linux")]
pub(crate) mod changes;
#[cfg(target_os = "linux")]
pub(crate) mod confirm;
pub(crate) mod failpoint;
#[cfg(target_os = "linux")]
pub(crate) mod journal;
#[cfg(target_os = "linux")]
pub(crate) mod query;
#[cfg(target_os = "linux")]
pub(crate) mod unit_syntax;
#[cfg(target_os = "linux")]
pub(crate) mod units;
