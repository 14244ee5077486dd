//! A per-worker list of reusable values, which spares requests their allocations.

use std::cell::RefCell;

/// Maximum number of values in one list: a typical number of concurrent requests on a busy worker.
const CAPACITY: usize = 256;

/// Values that no request owns at the moment.
pub struct FreeList<T>(RefCell<Vec<Box<T>>>);

impl<T> Default for FreeList<T> {
    fn default() -> FreeList<T> {
        FreeList(RefCell::default())
    }
}

impl<T: Default> FreeList<T> {
    /// Takes a value, or creates one if the list is empty. A reused value still has its previous contents.
    pub fn take(&self) -> Box<T> {
        self.0.borrow_mut().pop().unwrap_or_default()
    }

    /// Returns `value` to the list, or drops it if the list is full.
    pub fn give_back(&self, value: Box<T>) {
        let mut values = self.0.borrow_mut();
        if values.len() < CAPACITY {
            values.push(value);
        }
    }
}
