//! The calls and comparisons of the registry's data that several packages need.

pub mod digests;
pub mod exposure;
pub mod host_list;
pub mod keys;
pub mod seal_keys;
