//! The commands that change the addresses and ports in a host's files.

pub(crate) mod address;
pub(crate) mod ports;
pub(crate) mod refresh;
