//! Logs the access errors of a background task once, however often it retries.

use crate::log::{debug, error, info};
use crate::{Code, Error};

/// The codes of the access errors that a task has logged since its last success.
#[derive(Debug, Default)]
pub(crate) struct AccessFailures {
    logged: Vec<Code>,
}

impl AccessFailures {
    /// Logs an access error, unless one with its code has been logged. `task` names what failed.
    pub(crate) fn log(&mut self, task: &str, error: &Error) {
        if self.logged.contains(&error.code()) {
            return debug!(task, %error, "still no access to the registry");
        }
        self.logged.push(error.code());
        error!(task, %error, "no access to the registry, retrying until the credentials are fixed");
    }

    /// Records a success. Returns whether it follows an access error.
    pub(crate) fn clear(&mut self, task: &str) -> bool {
        let had_failed = !self.logged.is_empty();
        if had_failed {
            self.logged.clear();
            info!(task, "access to the registry is restored");
        }
        had_failed
    }
}
