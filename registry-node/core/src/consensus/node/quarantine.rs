//! The quarantine state of a node whose database was corrupt or rolled back. The node does not vote, campaign or serve
//! requests, and reports the reason. It still accepts entries and snapshots from a leader, and returns to service once it
//! cannot be missing anything that it had acknowledged as durable.

use std::sync::{
    Arc, Mutex, MutexGuard,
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
    cause: Mutex<Cause>,
}

#[derive(Debug, Default)]
struct Cause {
    why: String,
    is_rollback: bool,
}

impl Quarantine {
    /// Creates the state from the quarantine record recovered at startup.
    pub fn found(quarantine: Option<&storage::Quarantine>) -> Self {
        let this = Self::default();
        match quarantine {
            Some(found) if found.is_rollback() => { this.begin_rollback(found); }
            Some(found) => this.begin(format!(
                "the database was damaged and set aside ({}); waiting for a leader to repair this node, until the log holds \
                 all entries below index {} again",
                found.why, found.floor
            )),
            None => {}
        }
        this
    }

    /// Begins a quarantine because the database is damaged or wrong.
    pub fn begin(&self, why: String) {
        let mut cause = self.cause();
        *cause = Cause { why, is_rollback: false };
        self.0.on.store(true, Ordering::Release);
    }

    /// Begins a quarantine because the directory was rolled back. Returns false if the node is in quarantine already.
    pub fn begin_rollback(&self, found: &storage::Quarantine) -> bool {
        let mut cause = self.cause();
        if self.is_on() {
            return false;
        }
        let why = format!(
            "{}; waiting for the leader to repair this node, for which the other voters must be running",
            found.why
        );
        *cause = Cause { why, is_rollback: true };
        self.0.on.store(true, Ordering::Release);
        true
    }

    /// Returns whether this node is in quarantine with all of its votes intact, so that any leader may repair it.
    pub fn is_for_damage(&self) -> bool {
        let cause = self.cause();
        self.is_on() && !cause.is_rollback
    }

    fn cause(&self) -> MutexGuard<'_, Cause> {
        self.0.cause.lock().expect("the lock is not poisoned")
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
                let why = &self.cause().why;
                Err(Error::NotReady { why: format!("the node is in quarantine: {why}") })
            }
        }
    }
}
