//! What the supervisor asks of Linux.

pub(crate) mod address;
pub(crate) mod alarm;
pub(crate) mod processes;
pub(crate) mod sys;
