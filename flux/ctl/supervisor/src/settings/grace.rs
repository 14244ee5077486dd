//! How long a program has between the stop signal and SIGKILL.

use std::time::Duration;

use flux_records::supervision::{JOB_TIME_MAX, SAVE_TIME_MAX};

use super::flags::Run;

/// The time of a program that has neither a job to finish nor data to save. Docker has the same default.
pub(crate) const SHORT_GRACE: Duration = Duration::from_secs(10);

/// The rule that ends the wait for a program that has got the stop signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Grace {
    /// The program has exactly this time.
    Fixed(Duration),
    /// A worker may be finishing a job.
    Job,
    /// A program that cannot run twice may be saving its data. It has [`SHORT_GRACE`] after its last write to disk.
    Save,
}

impl Grace {
    pub fn longest(self) -> Duration {
        match self {
            Grace::Fixed(time) => time,
            Grace::Job => JOB_TIME_MAX,
            Grace::Save => SAVE_TIME_MAX,
        }
    }

    /// Returns the time that the program has in any case.
    pub fn shortest(self) -> Duration {
        match self {
            Grace::Fixed(time) => time,
            Grace::Job | Grace::Save => SHORT_GRACE,
        }
    }
}

impl Run {
    /// Returns the rule for a copy. `is_exclusive` is set if its image or a deploy keeps it from running twice.
    pub(crate) fn grace(&self, is_exclusive: bool) -> Grace {
        match self.grace {
            // A run has had its `--grace` before the signal.
            _ if self.is_job() => Grace::Fixed(self.run_times().kill_after),
            Some(time) => Grace::Fixed(time),
            None if self.is_worker() => Grace::Job,
            None if is_exclusive || !self.overlaps() => Grace::Save,
            None => Grace::Fixed(SHORT_GRACE),
        }
    }

    /// Returns `--grace` for anything other than a running copy.
    pub(crate) fn short_grace(&self) -> Duration {
        self.grace.unwrap_or(SHORT_GRACE)
    }
}
