//! The processes of a copy, and which of them get a signal.

pub(crate) mod child;
pub(crate) mod family;
pub mod firewall;
pub(crate) mod grace;
pub(crate) mod listener;
pub(crate) mod oom;
pub(crate) mod relay;
pub(crate) mod stop;
pub(crate) mod terminal;
