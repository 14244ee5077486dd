//! The commands `run`, `exec`, `lock` and `reload`, and the signals that they handle.

pub(crate) mod exec;
pub(crate) mod lock;
pub(crate) mod reload;
pub(crate) mod run;
pub(crate) mod signals;
