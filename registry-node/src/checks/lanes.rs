//! Limits the probes in progress, so that silent hosts do not delay the checks of the others.
//!
//! A probe needs a permit of one of three lanes, and each lane but the last limits how long it is held. A probe that takes
//! longer moves to the next lane. If that is full, the probe is abandoned without a result, and starts again when it has
//! a permit there. A check starts in the lane that its last probe needed.

#[cfg(test)]
mod tests;

use std::{pin::pin, time::Duration};

use tokio::{
    sync::Semaphore,
    time::{Instant, timeout_at},
};

/// The age up to which a probe may stay in each lane but the last.
const AGE_MAX: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(2)];

/// The permits of each lane.
const PERMITS: [usize; 3] = [128, 128, 256];

/// Maximum probes in progress. Each uses a file descriptor. Others wait, and that time does not count as their timeout.
pub const PROBES_MAX: usize = PERMITS[0] + PERMITS[1] + PERMITS[2];

pub struct Lanes([Semaphore; 3]);

/// The lane in which the next probe of a check starts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Lane(usize);

impl Lanes {
    pub fn new() -> Lanes {
        Lanes(PERMITS.map(Semaphore::new))
    }

    /// Runs `probe`, again if it had to be abandoned, and updates `lane`.
    pub async fn run<F: Future>(&self, lane: &mut Lane, probe: impl Fn() -> F) -> F::Output {
        'attempt: loop {
            let mut _permit = self.0[lane.0].acquire().await.expect("the semaphore is never closed");
            let (started, mut attempt) = (Instant::now(), pin!(probe()));
            let output = loop {
                let Some(age) = AGE_MAX.get(lane.0) else { break attempt.await };
                if let Ok(output) = timeout_at(started + *age, &mut attempt).await {
                    break output;
                }
                lane.0 += 1;
                let Ok(next) = self.0[lane.0].try_acquire() else { continue 'attempt };
                _permit = next;
            };
            // A check moves to a quicker lane only if it fits easily, so that it is not abandoned there.
            lane.0 = lane.0.min(AGE_MAX.iter().filter(|age| started.elapsed() > **age / 2).count());
            return output;
        }
    }
}
