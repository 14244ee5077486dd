//! The attempts that a participant has counted, on their way to the leader.
//!
//! Counts are sent in numbered batches, one at a time. A batch is repeated unchanged until a leader accepts it, and the
//! leader ignores a number that it has seen, so a failed call neither loses counts nor doubles them.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use flux_records::observations::{Observations, Responses};
use proto::registry::v1 as wire;
use tokio::time::Instant;

/// Counts that could not be sent for this long are dropped, because they no longer describe the present.
const AGE_MAX: Duration = Duration::from_secs(30);

/// The registry's limit on the samples of a batch.
const SAMPLES_MAX: usize = 1_000;

/// A batch is closed at this estimated size in JSON, which is well below the registry's limit on a message.
const BATCH_BYTES_MAX: usize = 256 << 10;

/// The kind of request that an attempt belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// GET or HEAD without a body.
    Safe,
    /// Any other request.
    Other,
    /// A safe request that a deploy's new version has failed.
    Repeated,
    /// A request that is no evidence in a deploy.
    Exempt,
}

/// The instance that received some attempts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AttemptTarget {
    /// The instance's service.
    pub service: Arc<str>,
    /// Its version, or empty.
    pub version: Arc<str>,
    /// Its id.
    pub id: Arc<str>,
}

/// The attempts at one instance.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AttemptCounts {
    /// Attempts and failures, indexed by [`RequestKind`].
    tallies: [(u64, u64); 4],
    /// The lower bound in µs and the count of each bucket that is not empty, in ascending order.
    latency: Vec<(u32, u32)>,
    observations: Option<Box<Observations>>,
}

impl AttemptCounts {
    /// Counts an attempt, with the time to its response head or timeout.
    #[inline]
    pub fn attempt(&mut self, kind: RequestKind, latency: Option<Duration>) {
        self.tallies[kind as usize].0 += 1;
        if let Some(latency) = latency {
            // Keep the four leading bits, in steps of at least 32 µs. The registry is no more precise.
            let micros = u32::try_from(latency.as_micros()).unwrap_or(u32::MAX);
            let shift = (u32::BITS - micros.leading_zeros()).saturating_sub(4).max(5);
            self.add_latency(micros >> shift << shift, 1);
        }
    }

    /// Counts the failure of an attempt that has been counted.
    pub fn failure(&mut self, kind: RequestKind) {
        self.tallies[kind as usize].1 += 1;
    }

    /// Returns the observations for a deploy, to add to.
    pub fn observations(&mut self) -> &mut Observations {
        self.observations.get_or_insert_default()
    }

    /// Whether any attempt has failed or was cut.
    pub fn has_failures(&self) -> bool {
        self.tallies.iter().any(|tally| tally.1 > 0)
            || self.observations.as_ref().is_some_and(|it| it.cut > 0)
    }

    #[inline]
    fn add_latency(&mut self, bound: u32, count: u32) {
        match self.latency.binary_search_by_key(&bound, |bucket| bucket.0) {
            Ok(index) => self.latency[index].1 = self.latency[index].1.saturating_add(count),
            Err(index) => self.latency.insert(index, (bound, count)),
        }
    }

    fn merge(&mut self, other: &AttemptCounts) {
        for (own, other) in self.tallies.iter_mut().zip(other.tallies) {
            *own = (own.0 + other.0, own.1 + other.1);
        }
        other.latency.iter().for_each(|&(bound, count)| self.add_latency(bound, count));
        if let Some(observations) = &other.observations {
            *self.observations() += **observations;
        }
    }
}

/// The counts that no leader has accepted yet.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    open: BTreeMap<AttemptTarget, AttemptCounts>,
    /// The keys of `open` with the time of their first count, oldest first.
    order: VecDeque<(AttemptTarget, Instant)>,
    /// The batch that is being sent, and when it was closed.
    closed: Option<(wire::TrafficBatch, Instant)>,
    last_number: u64,
    /// Whether there is something new to send. A batch that has been tried waits for the next acknowledgement.
    pub(crate) is_due: bool,
}

impl Outbox {
    pub(crate) fn add(&mut self, target: AttemptTarget, counts: &AttemptCounts, now: Instant) {
        self.expire(now);
        if !self.open.contains_key(&target) {
            self.order.push_back((target.clone(), now));
        }
        self.open.entry(target).or_default().merge(counts);
        self.is_due = true;
    }

    fn expire(&mut self, now: Instant) {
        self.closed.take_if(|(_, at)| *at + AGE_MAX < now);
        let old = self.order.partition_point(|(_, at)| *at + AGE_MAX < now);
        for (target, _) in self.order.drain(..old) {
            self.open.remove(&target);
        }
    }

    /// Returns the batch to send. It stays the same until [`Outbox::finish`] is called.
    pub(crate) fn batch(&mut self, now: Instant) -> Option<wire::TrafficBatch> {
        self.expire(now);
        self.is_due = false;
        if self.closed.is_none() && !self.order.is_empty() {
            self.closed = Some((self.close(), now));
        }
        let (mut batch, at) = self.closed.clone()?;
        batch.age_ms = now.duration_since(at).as_millis() as u32;
        Some(batch)
    }

    /// Ends the last result of [`Outbox::batch`].
    pub(crate) fn finish(&mut self) {
        self.closed = None;
        self.is_due = !self.order.is_empty();
    }

    fn close(&mut self) -> wire::TrafficBatch {
        self.last_number += 1;
        let (mut batch, mut bytes) = (wire::TrafficBatch::default(), 0);
        batch.number = self.last_number;
        while batch.samples.len() < SAMPLES_MAX
            && bytes < BATCH_BYTES_MAX
            && let Some((target, _)) = self.order.pop_front()
        {
            let counts = self.open.remove(&target).unwrap_or_default();
            bytes += 200 + target.service.len() + target.version.len() + target.id.len();
            bytes += 32 * counts.latency.len() + 300 * usize::from(counts.observations.is_some());
            batch.samples.push(sample(&target, counts));
        }
        batch
    }
}

fn sample(target: &AttemptTarget, counts: AttemptCounts) -> wire::TrafficSample {
    let tally = |(attempts, failures): (u64, u64)| {
        let mut tally = wire::AttemptTally::default();
        // A response can break after its head was counted in an earlier batch.
        (tally.attempts, tally.failures) = (attempts.max(failures), failures);
        (tally.attempts > 0).then_some(tally)
    };
    let bucket = |(micros, count)| {
        let mut bucket = wire::LatencyBucket::default();
        (bucket.micros, bucket.count) = (micros, count);
        bucket
    };
    let mut sample = wire::TrafficSample {
        service: target.service.to_string(),
        version: target.version.to_string(),
        instance_id: target.id.to_string(),
        ..Default::default()
    };
    [sample.safe, sample.other, sample.repeats, sample.exempt] = counts.tallies.map(tally);
    sample.latency = counts.latency.into_iter().map(bucket).collect();
    sample.observations = counts.observations.as_deref().map(observations);
    sample
}

fn observations(
    &Observations { responses, served, lost, unserved, missing_images, cut }: &Observations,
) -> wire::TrafficObservations {
    let narrow = |count: u64| u32::try_from(count).unwrap_or(u32::MAX);
    let mut all = wire::TrafficObservations::default();
    [all.safe, all.other] =
        responses.map(|Responses { succeeded, redirected, refused, silent, timed_out }| {
            let mut it = wire::ObservedResponses::default();
            [it.succeeded, it.redirected, it.refused, it.silent, it.timed_out] =
                [succeeded, redirected, refused, silent, timed_out].map(narrow);
            Some(it)
        });
    [all.served, all.lost, all.unserved, all.missing_images, all.cut] =
        [served, lost, unserved, missing_images, cut].map(narrow);
    all
}
