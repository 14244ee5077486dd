//! What to start: the flags, and the directory, variables, address and routes that follow from them.

pub(crate) mod flags;
pub(crate) mod grace;
pub(crate) mod host_address;
pub(crate) mod job;
pub(crate) mod launch;
pub(crate) mod mounts;
pub(crate) mod overlap;
pub(crate) mod port;
pub mod prepare;
pub(crate) mod routes;
pub(crate) mod variables;
pub(crate) mod words;
