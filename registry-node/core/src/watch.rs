//! Watches: the history of recent events and the cursors that read it.

mod fanout;
mod key_history;
mod key_origins;
mod key_topics;
mod store;
mod topic;

pub use registry_catalog::history::{Batch, History, Slice};

pub(crate) use self::store::{Revisions, Step, StepWatcher};
pub use self::{
    key_history::{KeyChanges, KeySelector},
    store::{Changes, InstanceHistory, Recent, TooManyResets, Update, Waiter, WatchableStore, Watcher},
    topic::{Shared, Snapshot},
};
pub(crate) use self::{key_origins::KeyOrigins, key_topics::KeyTopic};
