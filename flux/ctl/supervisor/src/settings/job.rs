//! What `--schedule` means for the other flags, and the times of a job's runs.

use std::time::Duration;

use flux_records::supervision::{JOB_TIME_MAX, RUN_TTLS};
use flux_session::CliError;

use super::flags::Run;

/// The variables that tell the program the number of its run, and the time that it stands for.
pub(crate) const RUN_VARIABLE: &str = "FLUX_RUN";
pub(crate) const TIME_VARIABLE: &str = "FLUX_RUN_TIME";

/// The default of `--ttl`. A longer one lets a run survive a longer outage, and delays the next run after the loss of a host.
const RUN_TTL: Duration = Duration::from_secs(60);
/// The longest time between the stop signal and SIGKILL.
const KILL_AFTER_MAX: Duration = Duration::from_secs(10);

/// When a run is stopped. Without the registry, it is killed at 11/12 of `ttl` at the latest.
#[derive(Clone, Copy)]
pub(crate) struct RunTimes {
    /// The silence after which the registry gives up the run, and may start the next.
    pub ttl: Duration,
    /// The time from the last renewal to the stop signal.
    pub lease: Duration,
    /// The time from the order to stop the copy to the stop signal.
    pub grace: Duration,
    /// The time from the stop signal to SIGKILL.
    pub kill_after: Duration,
}

impl Run {
    /// Returns whether the program has `--schedule`.
    pub fn is_job(&self) -> bool {
        self.schedule.is_some()
    }

    pub(crate) fn run_times(&self) -> RunTimes {
        let ttl = self.instance.ttl.unwrap_or(RUN_TTL);
        let kill_after = KILL_AFTER_MAX.min(ttl / 6);
        RunTimes { ttl, lease: ttl * 3 / 4, grace: self.grace.unwrap_or(JOB_TIME_MAX), kill_after }
    }

    /// Fails if a flag contradicts `--schedule`.
    pub(super) fn check_job(&self) -> Result<(), CliError> {
        let has_address =
            self.instance.id.is_some() || self.instance.url.is_some() || self.container_port.is_some();
        let conflicts = [
            (!self.is_worker(), "a port", "a job gets no requests; remove --port"),
            (
                has_address || self.internal || !self.routes.is_empty(),
                "--route, --internal, --id, --url or --container-port",
                "a job gets no requests; remove these flags",
            ),
            (self.copies > 1, "--copies", "a job has one run at a time; remove --copies"),
            (
                self.ready_after.is_some(),
                "--ready-after",
                "a job is ready without running; remove --ready-after",
            ),
            (
                self.instance.ttl.is_some_and(|ttl| !RUN_TTLS.contains(&ttl)),
                "this --ttl",
                "give a duration from 10s to 1h",
            ),
        ];
        match conflicts.into_iter().find(|(applies, ..)| *applies && self.is_job()) {
            Some((_, flags, hint)) => Err(CliError::Usage {
                what: format!("--schedule cannot be used with {flags}"),
                hint: hint.to_owned(),
            }),
            None => Ok(()),
        }
    }
}
