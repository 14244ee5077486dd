//! Registering instances, and watching and calling them.

pub(crate) mod channel;
pub(crate) mod discovery;
pub(crate) mod pipeline;
pub(crate) mod registration;
pub(crate) mod serve;
pub(crate) mod signal;
pub(crate) mod view;
pub(crate) mod watch;
pub(crate) mod withdrawn;
