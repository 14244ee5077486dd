//! Counts the requests that the workers refuse for want of an instance or a slot, for the results of deploys.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The most services that are counted between two collections.
const SERVICES_MAX: usize = 1_000;

/// The counts by service, which all workers share.
#[derive(Debug, Default)]
pub struct Refusals(Mutex<BTreeMap<String, u64>>);

impl Refusals {
    /// Counts a request for `service`.
    pub fn count(&self, service: &str) {
        let mut counts = self.counts();
        if let Some(count) = counts.get_mut(service) {
            *count += 1;
        } else if counts.len() < SERVICES_MAX {
            counts.insert(service.to_owned(), 1);
        }
    }

    /// Removes and returns the counts.
    pub fn take(&self) -> BTreeMap<String, u64> {
        std::mem::take(&mut self.counts())
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        // The data is plain counters, so a poisoned lock is safe to use.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
