//! What the commands, the supervisor and the host's tools of `registryctl` share.
//!
//! Each command runs with a [`Session`], and fails with a [`CliError`].

pub mod contexts;
mod error;
pub mod files;
pub mod flags;
pub mod host;
pub mod output;
pub mod registry;
mod session;
pub mod ssh;

pub use self::error::CliError;
pub use self::session::{Session, builder, client};
