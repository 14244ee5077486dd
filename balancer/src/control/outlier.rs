//! Outlier detection: decides from failed requests whether an endpoint should be ejected. The caller passes the time.
//!
//! A sliding window of one-second buckets counts failures and requests. Both the number and the rate of failures
//! matter: five failures in twenty requests make an outlier, five in fifty thousand do not. The caller enforces the
//! limit on ejected endpoints, because only it sees the whole pool.

use std::time::{Duration, Instant};

/// When an endpoint is ejected, and for how long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The window's length, in whole seconds.
    pub window: Duration,
    /// Minimum failures within the window. `None` disables ejection by window.
    pub failures_min: Option<u32>,
    /// Minimum failure rate within the window, in percent.
    pub share_min_percent: u32,
    /// Consecutive failures that eject an endpoint regardless of the rate. `None` disables this rule.
    pub consecutive_max: Option<u32>,
    /// Whether the strategy `adaptive` ejects an endpoint that fails more than its peers.
    pub compares: bool,
    /// The duration of the first ejection. Each further ejection lasts this much longer.
    pub base: Duration,
    /// The maximum duration of an ejection. The duration returns to `base` once twice this time has passed since the
    /// last ejection began.
    pub max: Duration,
    /// Maximum percentage of a pool that may be ejected at once.
    pub ejected_max_percent: u32,
}

impl Default for Policy {
    fn default() -> Policy {
        Policy {
            window: Duration::from_secs(10),
            failures_min: Some(5),
            share_min_percent: 1,
            consecutive_max: None,
            compares: true,
            base: Duration::from_secs(5),
            max: Duration::from_secs(60),
            ejected_max_percent: 50,
        }
    }
}

impl Policy {
    /// Returns how many of `endpoints` may be ejected at once: the configured share, at least one, but never all.
    pub fn ejected_max(&self, endpoints: usize) -> usize {
        let share = endpoints * self.ejected_max_percent as usize / 100;
        share.max(1).min(endpoints.saturating_sub(1))
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Bucket {
    failures: u32,
    requests: u32,
}

/// The failure window and ejection history of one endpoint.
#[derive(Clone, Debug)]
pub struct Outlier {
    /// The time of second 0.
    epoch: Instant,
    /// The current second, whose bucket is `buckets[second % buckets.len()]`. The other buckets hold the preceding
    /// seconds.
    second: u64,
    /// One for each second of the window, or none before the first request.
    buckets: Box<[Bucket]>,
    window_seconds: u32,
    ejections: u32,
    ejected_until: Option<Instant>,
    last_ejected: Option<Instant>,
}

impl Outlier {
    /// Creates an empty window that starts at `now`.
    pub fn new(policy: &Policy, now: Instant) -> Outlier {
        Outlier {
            epoch: now,
            second: 0,
            buckets: Box::default(),
            window_seconds: policy.window.as_secs().max(1) as u32,
            ejections: 0,
            ejected_until: None,
            last_ejected: None,
        }
    }

    /// Counts requests, failed ones included.
    pub fn requests(&mut self, n: u64, now: Instant) {
        self.advance(now);
        let bucket = self.bucket();
        bucket.requests = u32::try_from(u64::from(bucket.requests) + n).unwrap_or(u32::MAX);
    }

    /// Counts a failure.
    pub fn failure(&mut self, now: Instant) {
        self.advance(now);
        self.bucket().failures += 1;
    }

    /// Returns the number of failures in the window.
    pub fn failures(&self) -> u32 {
        self.buckets.iter().map(|b| b.failures).sum()
    }

    /// Whether the window, as last updated, exceeds the thresholds of `policy`.
    pub fn should_eject(&self, policy: &Policy) -> bool {
        let failures = self.failures();
        let requests: u64 = self.buckets.iter().map(|b| u64::from(b.requests)).sum();
        policy.failures_min.is_some_and(|min| failures >= min)
            && u64::from(failures) * 100 >= requests * u64::from(policy.share_min_percent)
    }

    /// Starts an ejection at `now` and returns its end.
    pub fn eject(&mut self, policy: &Policy, now: Instant) -> Instant {
        let forgiven = self.last_ejected.is_some_and(|t| now.saturating_duration_since(t) > policy.max * 2);
        self.ejections = if forgiven { 1 } else { self.ejections.saturating_add(1) };
        let until = now + (policy.base * self.ejections.min(1000)).min(policy.max);
        self.last_ejected = Some(now);
        self.ejected_until = Some(until);
        until
    }

    /// Returns the end of the current ejection, if any.
    pub fn ejected_until(&self) -> Option<Instant> {
        self.ejected_until
    }

    /// Ends an ejection that is over by `now`. Returns whether one ended.
    pub fn readmit(&mut self, now: Instant) -> bool {
        self.ejected_until.is_some_and(|until| until <= now) && self.uneject()
    }

    /// Ends an ejection immediately, and returns whether there was one. Clears the window, so that earlier failures and
    /// those of requests that were still in flight cannot cause a second ejection.
    pub fn uneject(&mut self) -> bool {
        self.buckets.fill(Bucket::default());
        self.ejected_until.take().is_some()
    }

    fn bucket(&mut self) -> &mut Bucket {
        if self.buckets.is_empty() {
            self.buckets = vec![Bucket::default(); self.window_seconds as usize].into();
        }
        let n = self.buckets.len() as u64;
        &mut self.buckets[(self.second % n) as usize]
    }

    fn advance(&mut self, now: Instant) {
        let second = now.saturating_duration_since(self.epoch).as_secs();
        let n = self.buckets.len();
        for stale in (self.second + 1..=second).rev().take(n) {
            self.buckets[(stale % n as u64) as usize] = Bucket::default();
        }
        self.second = self.second.max(second);
    }
}

#[cfg(test)]
mod tests;
