//! Following changes: the ring of recent events and the cursors that read it.

mod hub;
mod topic;

pub use registry_catalog::history::{Batch, History, Slice};

pub use self::{
    hub::{Changes, Crowded, Effect, Hub, Past, Update, Watcher},
    topic::{Shared, Snapshot},
};
