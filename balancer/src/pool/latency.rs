//! The response time of an endpoint as a peak EWMA: a moving average that rises immediately and decays slowly.
//!
//! This follows Finagle's `PeakEwma` (`com.twitter.finagle.loadbalancer.p2c`). A sample above the average replaces it.
//! A sample below lowers it according to the elapsed time. Without samples the average decays, so that an unused
//! endpoint is eventually tried again.
//!
//! Plain peak EWMA favours an endpoint that fails fast. A failed attempt therefore counts as a multiple of the average,
//! and at least as [`FAILED_MIN`]. The penalty is relative because normal latency differs between services.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The time after which a sample has 1/e of its weight. This is Finagle's default.
const DECAY: Duration = Duration::from_secs(10);

/// A failed attempt counts as this multiple of the average.
const FAILED_FACTOR: f32 = 4.0;

/// The minimum duration that a failed attempt counts as.
const FAILED_MIN: Duration = Duration::from_millis(10);

/// The cap on the average, so that an endpoint recovers from a series of failures within about a minute.
const MAX: Duration = Duration::from_secs(10);

/// The lock-free average of one endpoint. Of two concurrent observations, one may be lost.
#[derive(Debug, Default)]
pub struct Latency {
    /// The time of the last observation in ms, which may wrap, and the average in µs as `f32` bits. Zero means no
    /// observation.
    packed: AtomicU64,
}

impl Latency {
    /// Returns the average at `now_ms`, in µs, or `None` if nothing has been observed.
    pub fn read(&self, now_ms: u32) -> Option<f32> {
        unpack(self.packed.load(Ordering::Relaxed)).map(|(at, average)| average * decay_since(at, now_ms))
    }

    /// Returns this average and `other`, scaled by a common factor. Both decay at the same rate, so only the time
    /// between their updates matters.
    pub fn relative_to(&self, other: &Latency, now_ms: u32) -> (Option<f32>, Option<f32>) {
        match [self, other].map(|latency| unpack(latency.packed.load(Ordering::Relaxed))) {
            [Some((at, average)), Some((other_at, other))] => (
                Some(average * decay_factor(elapsed_ms(at, now_ms) - elapsed_ms(other_at, now_ms))),
                Some(other),
            ),
            [one, other] => (one.map(|(_, average)| average), other.map(|(_, average)| average)),
        }
    }

    /// Records an attempt that got its response after `took`.
    pub fn observe(&self, took: Duration, now_ms: u32) {
        self.update(now_ms, |average| peak(average, took));
    }

    /// Records an attempt that failed or got an error response after `took`.
    pub fn observe_failure(&self, took: Duration, now_ms: u32) {
        self.update(now_ms, |average| {
            let penalty = (average.unwrap_or(0.0) * FAILED_FACTOR).max(micros(FAILED_MIN));
            Observed::AtLeast(penalty.max(micros(took)))
        });
    }

    /// Records an attempt that was abandoned after `took`, which is only a lower bound of its duration.
    ///
    /// It counts only if it exceeds the average, so that a stalled endpoint loses its good average. For an endpoint
    /// without an average it counts as at least [`FAILED_MIN`], so that the endpoint does not appear fast.
    pub fn observe_abandoned(&self, took: Duration, now_ms: u32) {
        match self.read(now_ms) {
            Some(average) if micros(took) <= average => {}
            Some(_) => self.observe(took, now_ms),
            None => self.observe(took.max(FAILED_MIN), now_ms),
        }
    }

    fn update(&self, now_ms: u32, observed: impl Fn(Option<f32>) -> Observed) {
        let before = unpack(self.packed.load(Ordering::Relaxed));
        let keeps = before.map_or(0.0, |(at, _)| decay_since(at, now_ms));
        let average = before.map(|(_, average)| average);
        let after = match (observed(average.map(|a| a * keeps)), average) {
            (Observed::AtLeast(value), _) => value,
            (Observed::Toward(value), Some(average)) => average * keeps + value * (1.0 - keeps),
            (Observed::Toward(value), None) => value,
        };
        self.packed.store(pack(now_ms, after.clamp(1.0, micros(MAX))), Ordering::Relaxed);
    }
}

enum Observed {
    /// Replaces the average.
    AtLeast(f32),
    /// Moves the average towards this value, according to the elapsed time.
    Toward(f32),
}

fn peak(average: Option<f32>, took: Duration) -> Observed {
    let took = micros(took);
    if average.is_none_or(|average| took >= average) {
        Observed::AtLeast(took)
    } else {
        Observed::Toward(took)
    }
}

/// Returns the weight at `now_ms` of a sample from `at`.
fn decay_since(at: u32, now_ms: u32) -> f32 {
    decay_factor(elapsed_ms(at, now_ms))
}

/// Returns 0 if another thread has stored a later time.
fn elapsed_ms(at: u32, now_ms: u32) -> f32 {
    (now_ms.wrapping_sub(at) as i32).max(0) as f32
}

fn decay_factor(ms: f32) -> f32 {
    (ms * (-1.0 / DECAY.as_millis() as f32)).exp()
}

fn micros(time: Duration) -> f32 {
    time.as_secs_f32() * 1e6
}

fn pack(at: u32, average: f32) -> u64 {
    u64::from(at) << 32 | u64::from(average.to_bits())
}

fn unpack(packed: u64) -> Option<(u32, f32)> {
    (packed != 0).then(|| ((packed >> 32) as u32, f32::from_bits(packed as u32)))
}

#[cfg(test)]
mod tests;
