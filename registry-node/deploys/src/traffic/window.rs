//! Counts by time. The last minute keeps its histograms, and older steps are reduced to points.

use std::{collections::VecDeque, time::Duration};

use serde::{Deserialize, Serialize};

use super::counts::{Counts, Tally};

/// The resolution of the history.
pub const STEP: Duration = Duration::from_secs(5);
/// The period that summaries cover, apart from the step in progress.
pub const WINDOW: Duration = Duration::from_secs(60);
/// The length of the history.
pub const HISTORY: Duration = Duration::from_secs(15 * 60);

/// Returns the first step of a period of `length` that ends when step `now` begins.
pub(super) fn first_step(now: u32, length: Duration) -> u32 {
    now.saturating_sub((length.as_secs() / STEP.as_secs()) as u32)
}

/// The counts of the steps in the last [`WINDOW`] that had traffic, oldest first.
#[derive(Debug, Default)]
pub(super) struct Window(VecDeque<(u32, Counts)>);

impl Window {
    pub fn add(&mut self, step: u32, counts: &Counts) {
        match self.0.binary_search_by_key(&step, |entry| entry.0) {
            Ok(index) => self.0[index].1.merge(counts),
            Err(index) => self.0.insert(index, (step, counts.clone())),
        }
    }

    /// Passes the steps that are too old in step `now` to `expired`. Returns whether any are left.
    pub fn advance(&mut self, now: u32, mut expired: impl FnMut(u32, &Counts)) -> bool {
        let old = self.0.partition_point(|entry| entry.0 < first_step(now, WINDOW));
        self.0.drain(..old).for_each(|(step, counts)| expired(step, &counts));
        !self.0.is_empty()
    }

    fn current(&self, now: u32) -> impl Iterator<Item = &Counts> {
        self.0.iter().filter(move |entry| entry.0 >= first_step(now, WINDOW)).map(|entry| &entry.1)
    }

    /// Like [`Window::sum`], without the cost of merging histograms.
    pub fn total(&self, now: u32) -> Tally {
        self.current(now).fold(Tally::default(), |sum, counts| sum + counts.total())
    }

    pub fn has_success(&self, now: u32, period: Duration) -> bool {
        let recent = self.0.iter().filter(|(step, _)| *step >= first_step(now, period));
        recent.map(|(_, counts)| counts.total()).any(|total| total.attempts > total.failures)
    }

    pub fn sum(&self, now: u32) -> Counts {
        let mut sum = Counts::default();
        self.current(now).for_each(|counts| sum.merge(counts));
        sum
    }
}

/// The traffic of one version in one [`STEP`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    /// The number of steps from the start of the record to the start of this one.
    pub step: u32,
    /// The attempts.
    pub tally: Tally,
    /// The 95th percentile of the latency.
    pub p95: Option<Duration>,
}

impl Point {
    fn new(step: u32, counts: &Counts) -> Point {
        Point { step, tally: counts.total(), p95: counts.latency.quantile(0.95) }
    }
}

/// The steps in the last [`HISTORY`] that had traffic.
#[derive(Debug, Default)]
pub(super) struct History {
    pub recent: Window,
    older: VecDeque<Point>,
}

impl History {
    /// Drops the steps that are too old in step `now`. Returns whether any are left.
    pub fn advance(&mut self, now: u32) -> bool {
        let has_recent =
            self.recent.advance(now, |step, counts| self.older.push_back(Point::new(step, counts)));
        let old = self.older.partition_point(|point| point.step < first_step(now, HISTORY));
        self.older.drain(..old);
        has_recent || !self.older.is_empty()
    }

    /// Iterates over the steps, each with its attempts.
    pub fn tallies(&self) -> impl Iterator<Item = (u32, Tally)> {
        let recent = self.recent.0.iter().map(|(step, counts)| (*step, counts.total()));
        self.older.iter().map(|point| (point.step, point.tally)).chain(recent)
    }

    pub fn points(&self) -> Vec<Point> {
        let recent = self.recent.0.iter().map(|(step, counts)| Point::new(*step, counts));
        self.older.iter().copied().chain(recent).collect()
    }
}
