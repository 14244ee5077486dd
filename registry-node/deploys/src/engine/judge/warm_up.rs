//! Keeps the slowness of a new copy's first requests apart from its failures.

use std::{collections::BTreeMap, mem::take, time::Duration};

use flux_records::observations::Responses;
use registry_catalog::InstanceId;

use super::measured::{KINDS, Measured};
use crate::traffic::Tally;

/// How long a copy may be slow. It counts from its first request, because many programs load their code only then.
pub const WARM_UP: Duration = Duration::from_secs(30);

/// The new copies of one deploy.
#[derive(Debug, Default)]
pub struct WarmUp {
    first_requests: BTreeMap<InstanceId, Duration>,
    /// For each kind of request, the time of the last timeout that was excused, and the responses after it.
    pub last_timeouts: [Option<(Duration, Responses)>; 2],
}

impl WarmUp {
    /// Returns the counts of `instance`, with its slowness set apart while it warms up.
    pub fn excuse(&mut self, instance: &InstanceId, mut measured: Measured, now: Duration) -> Measured {
        if measured.totals().1.attempts == 0 && measured.observed.responses == [Responses::default(); 2] {
            return measured;
        }
        let is_cold = now < *self.first_requests.entry(instance.clone()).or_insert(now) + WARM_UP;
        for (last, responses) in self.last_timeouts.iter_mut().zip(measured.observed.responses) {
            if is_cold && responses.timed_out > 0 {
                *last = Some((now, Responses::default()));
            } else if let Some((_, since)) = last {
                *since += responses;
            }
        }
        if is_cold {
            for kind in KINDS {
                let (responses, new) = (&mut measured.observed.responses[kind], measured.new[kind]);
                let (timed_out, silent) =
                    (take(&mut responses.timed_out).min(new.failures), take(&mut responses.silent));
                measured.cold[kind] = Responses { timed_out, silent, ..Responses::default() };
                measured.new[kind] = Tally {
                    attempts: new.attempts.saturating_sub(timed_out),
                    failures: new.failures - timed_out,
                };
            }
            measured.cold_timed = take(&mut measured.timed);
        }
        measured
    }
}
