//! The flags that several commands share, and the parsers of their values.

pub mod calls;
pub mod credentials;
pub mod global;
pub(crate) mod health;
pub mod instance;
pub mod routes;
pub mod values;

/// The heading of the flags that every command takes.
pub const GLOBAL_FLAGS: &str = "Global options";
