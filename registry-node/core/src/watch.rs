//! Watches: the history of recent events and the cursors that read it.

mod store;
mod topic;

pub use registry_catalog::history::{Batch, History, Slice};

pub use self::{
    store::{Changes, InstanceHistory, Recent, TooManyResets, Update, Waiter, WatchableStore, Watcher},
    topic::{Shared, Snapshot},
};
