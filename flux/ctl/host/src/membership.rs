//! The commands that create a cluster, add hosts to it and remove them.
//!
//! `init` and `join` first write their secrets to the record, and derive every other file from those. A repetition after
//! a kill therefore writes the same files.

pub(crate) mod init;
pub(crate) mod invite;
pub(crate) mod join;
pub(crate) mod recover;
pub(crate) mod remove;
pub(crate) mod reset;
