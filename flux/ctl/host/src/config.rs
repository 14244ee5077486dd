//! The contents of a host's files, and the invitation from which a new host derives them.

pub(crate) mod applied;
pub(crate) mod differences;
pub(crate) mod files;
pub(crate) mod invitation;
pub(crate) mod lines;
pub(crate) mod migrate;
pub(crate) mod record;
pub(crate) mod sections;
pub(crate) mod service_files;
pub(crate) mod shared;
#[cfg(test)]
mod tests;
