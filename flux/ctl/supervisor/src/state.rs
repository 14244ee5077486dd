//! What outlasts the supervisor's program: the files in its state directory, and the state that a handover passes on.

pub(crate) mod fallback;
pub(crate) mod files;
pub(crate) mod inheritance;
pub(crate) mod migrate;
pub(crate) mod slot;
