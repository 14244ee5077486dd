//! The values that the calls about instances take and return.

pub(crate) mod instance;
pub(crate) mod response;
pub(crate) mod update;
pub(crate) mod write_options;
