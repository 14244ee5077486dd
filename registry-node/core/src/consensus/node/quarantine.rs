//! The quarantine state of a node whose database was corrupt. The node does not vote, campaign or serve requests, and
//! reports the reason. It still accepts entries and snapshots from a leader, and returns to service once it cannot be
//! missing anything that it had acknowledged as durable.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, Ordering},
};

use registry_storage as storage;

use crate::consensus::error::Error;

/// Whether this node is in quarantine, and why. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Quarantine(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// Read on every call, so not behind the lock.
    on: AtomicBool,
    why: Mutex<String>,
}

impl Quarantine {
    /// Creates the state from the quarantine record recovered at startup.
    pub fn found(quarantine: Option<&storage::Quarantine>) -> Self {
        let this = Self::default();
        if let Some(found) = quarantine {
            this.begin(format!(
                "the database was damaged and set aside ({}); waiting for a leader to repair this node, until the log holds \
                 all entries below index {} again",
                found.why, found.floor
            ));
        }
        this
    }

    pub fn begin(&self, why: String) {
        *self.0.why.lock().expect("the lock is not poisoned") = why;
        self.0.on.store(true, Ordering::Release);
    }

    pub fn end(&self) {
        self.0.on.store(false, Ordering::Release);
    }

    /// Returns whether this node is in quarantine.
    pub fn is_on(&self) -> bool {
        self.0.on.load(Ordering::Acquire)
    }

    /// Returns the reason if this node is in quarantine.
    pub fn reason(&self) -> Option<String> {
        self.check().err().map(|error| error.to_string())
    }

    /// Fails if this node is in quarantine. The error gives the reason and the condition for leaving it.
    pub fn check(&self) -> Result<(), Error> {
        match self.is_on() {
            false => Ok(()),
            true => {
                let why = self.0.why.lock().expect("the lock is not poisoned");
                Err(Error::NotReady { why: format!("the node is in quarantine: {why}") })
            }
        }
    }
}
