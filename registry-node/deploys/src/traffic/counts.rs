//! Counts of the attempts that balancers make at instances.

use std::{
    ops::{Add, AddAssign},
    time::Duration,
};

use flux_records::observations::Observations;
use registry_catalog::{InstanceId, ServiceName};
use serde::{Deserialize, Serialize};

/// The width of the narrowest bucket is 2 to this power, in µs.
const WIDTH_MIN_BITS: u32 = 5;
/// The leading bits of a latency that select its bucket. Four give eight buckets for each doubling.
const SIGNIFICANT_BITS: u32 = 4;

/// A number of attempts, and how many of them failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    /// All attempts, including the failed ones.
    pub attempts: u64,
    /// The attempts that ended in a 5xx, a gRPC server error, a timeout or a broken connection.
    pub failures: u64,
}

impl Tally {
    /// The least failure share of something that is failing.
    pub const FAILING_SHARE: f64 = 0.05;
    /// The least number of its failures, so that one error in a quiet minute raises no alarm.
    const FAILING_COUNT: u64 = 3;

    /// Returns whether at least 3 attempts and 5 % of them have failed.
    pub fn is_failing(self) -> bool {
        self.failures >= Tally::FAILING_COUNT && self.failure_share() >= Tally::FAILING_SHARE
    }

    pub(crate) fn has_only_failures(self) -> bool {
        self.failures > 0 && self.failures == self.attempts
    }

    /// Returns the failed fraction from 0 to 1, or 0 without attempts.
    pub fn failure_share(self) -> f64 {
        self.failures as f64 / self.attempts.max(1) as f64
    }
}

impl Add for Tally {
    type Output = Tally;

    fn add(self, other: Tally) -> Tally {
        Tally {
            attempts: self.attempts.saturating_add(other.attempts),
            failures: self.failures.saturating_add(other.failures),
        }
    }
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Tally) {
        *self = *self + other;
    }
}

/// A sparse histogram of latencies up to 71 minutes. Above 256 µs, a bucket is at most an eighth as wide as its lower
/// bound.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Histogram {
    /// The lower bound in µs and the count of each bucket that is not empty, in ascending order.
    buckets: Vec<(u32, u32)>,
}

impl Histogram {
    /// Adds `count` attempts that took `latency`.
    pub fn record(&mut self, latency: Duration, count: u64) {
        let micros = u32::try_from(latency.as_micros()).unwrap_or(u32::MAX);
        self.add(micros - micros % width(micros), u32::try_from(count).unwrap_or(u32::MAX));
    }

    fn add(&mut self, bound: u32, count: u32) {
        match self.buckets.binary_search_by_key(&bound, |bucket| bucket.0) {
            Ok(index) => self.buckets[index].1 = self.buckets[index].1.saturating_add(count),
            Err(index) if count > 0 => self.buckets.insert(index, (bound, count)),
            Err(_) => {}
        }
    }

    /// Adds the attempts of `other`.
    pub fn merge(&mut self, other: &Histogram) {
        other.buckets.iter().for_each(|&(bound, count)| self.add(bound, count));
    }

    /// Returns the number of attempts.
    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|bucket| u64::from(bucket.1)).sum()
    }

    /// Returns the middle of the bucket that holds quantile `q`, from 0 to 1, or `None` without attempts.
    pub fn quantile(&self, q: f64) -> Option<Duration> {
        let (rank, mut seen) = ((self.count() as f64 * q).ceil() as u64, 0);
        let &(bound, _) = self.buckets.iter().find(|bucket| {
            seen += u64::from(bucket.1);
            seen >= rank
        })?;
        Some(Duration::from_micros(u64::from(bound) + u64::from(width(bound) / 2)))
    }

    /// Returns the number of attempts that certainly took `limit` or longer.
    pub fn slower_than(&self, limit: Duration) -> u64 {
        let slow = self.buckets.iter().filter(|bucket| u128::from(bucket.0) >= limit.as_micros());
        slow.map(|bucket| u64::from(bucket.1)).sum()
    }
}

/// Returns the width of the bucket that holds `micros`.
fn width(micros: u32) -> u32 {
    1 << (u32::BITS - micros.leading_zeros()).saturating_sub(SIGNIFICANT_BITS).max(WIDTH_MIN_BITS)
}

/// The attempts of some period, by the kind of request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// GET and HEAD requests without a body, apart from those in `repeated` and `exempt`.
    pub safe: Tally,
    /// All other requests.
    pub other: Tally,
    /// Safe requests that a deploy's new version failed, and that were repeated on its old version.
    pub repeated: Tally,
    /// Requests that are no evidence in a deploy, such as those for the health path.
    pub exempt: Tally,
    /// The time to the response head or to a timeout.
    pub latency: Histogram,
    /// Present during a deploy. The encoding of this struct is frozen, so it travels as [`Batch::observations`].
    #[serde(skip)]
    pub observations: Option<Box<Observations>>,
}

impl Counts {
    /// Adds the attempts of `other`.
    pub fn merge(&mut self, other: &Counts) {
        self.safe += other.safe;
        self.other += other.other;
        self.repeated += other.repeated;
        self.exempt += other.exempt;
        self.latency.merge(&other.latency);
        if let Some(observations) = &other.observations {
            **self.observations.get_or_insert_default() += **observations;
        }
    }

    /// Returns the sum of all kinds.
    pub fn total(&self) -> Tally {
        self.safe + self.other + self.repeated + self.exempt
    }
}

/// The attempts at one instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    /// The instance's service.
    pub service: ServiceName,
    /// The instance's version, or empty.
    pub version: String,
    /// The instance, which may no longer be registered.
    pub instance: InstanceId,
    /// The attempts.
    pub counts: Counts,
}

/// The samples that a participant sends together. It repeats a batch, unchanged, until a leader accepts it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// Increases with each batch of a participant, starting at 1.
    pub number: u64,
    /// How long ago the participant closed the batch.
    pub age: Duration,
    /// The attempts since the previous batch.
    pub samples: Vec<Sample>,
}

impl Batch {
    /// Returns the observations, each with the index of its sample.
    pub fn observations(&self) -> Vec<(usize, Observations)> {
        let samples = self.samples.iter().enumerate();
        samples.filter_map(|(index, sample)| Some((index, *sample.counts.observations.as_deref()?))).collect()
    }

    /// Restores the result of [`Batch::observations`] after decoding.
    pub fn set_observations(&mut self, all: &[(usize, Observations)]) {
        for (index, observations) in all {
            if let Some(sample) = self.samples.get_mut(*index) {
                sample.counts.observations = Some(Box::new(*observations));
            }
        }
    }
}
