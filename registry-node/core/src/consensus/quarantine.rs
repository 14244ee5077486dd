//! A node whose database was damaged takes no part: it grants no vote, does not campaign and serves nothing, and
//! says why. It takes entries and snapshots from a leader like any other, and comes back once nothing that it had
//! ever called durable can be missing.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, Ordering},
};

use registry_storage as storage;

use super::error::Error;

/// Whether this node takes part, and if not, why. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Quarantine(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// Read on every call, so not behind the lock.
    on: AtomicBool,
    why: Mutex<String>,
}

impl Quarantine {
    /// As it was found at start.
    pub fn found(quarantine: Option<&storage::Quarantine>) -> Self {
        let this = Self::default();
        if let Some(found) = quarantine {
            this.begin(format!(
                "its database was damaged and set aside ({}); it waits until a leader has repaired it: until its log holds \
                 all entries below index {} again",
                found.why, found.floor
            ));
        }
        this
    }

    pub fn begin(&self, why: String) {
        *self.0.why.lock().expect("no panic while it is held") = why;
        self.0.on.store(true, Ordering::Release);
    }

    pub fn end(&self) {
        self.0.on.store(false, Ordering::Release);
    }

    /// Whether this node is kept from taking part.
    pub fn is_on(&self) -> bool {
        self.0.on.load(Ordering::Acquire)
    }

    /// Fails, and says why and what is waited for, if this node must not take part.
    pub fn check(&self) -> Result<(), Error> {
        match self.is_on() {
            false => Ok(()),
            true => {
                let why = self.0.why.lock().expect("no panic while it is held");
                Err(Error::NotReady { why: format!("it is in quarantine: {why}") })
            }
        }
    }
}
