//! The counts of attempts, failures and latency that workers keep for the registry.
//!
//! Each worker has its own map, whose lock is contended only while the counts are collected. A map holds only the
//! endpoints that have had an attempt since then, so idle services cost nothing.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use flux_client::attempts::{AttemptCounts, AttemptTarget, RequestKind};
use flux_records::observations::{Observations, Responses};
use foldhash::fast::RandomState;
use tokio::sync::Notify;

use crate::pool::Endpoint;

/// One worker's counts, by endpoint key.
type Rows = HashMap<u64, (AttemptTarget, AttemptCounts), RandomState>;

/// What an attempt means to the judge of a deploy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It is only counted: its service is not being deployed, or it is a repetition.
    Plain,
    /// Its response is observed too.
    Judged,
    /// It is at the old version, and the new one could not have received it.
    Exempt,
    /// It says nothing about either version, and is not timed.
    Ignored,
}

/// What becomes of an attempt that does not fail. [`Responses`] defines the cases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Observed {
    /// The endpoint has served it.
    Succeeded,
    /// The endpoint has sent the client elsewhere.
    Redirected,
    /// The endpoint blames the client.
    Refused,
    /// The endpoint may still respond.
    Silent,
}

/// The counts of all workers.
#[derive(Default)]
pub struct AttemptCounters {
    workers: Mutex<Vec<Arc<Mutex<Rows>>>>,
    failed: Notify,
}

impl AttemptCounters {
    /// Adds a worker.
    pub fn local(self: &Arc<Self>) -> LocalCounters {
        let rows = Arc::<Mutex<Rows>>::default();
        lock(&self.workers).push(rows.clone());
        LocalCounters { rows, all: self.clone() }
    }

    /// Waits for a failure. It may also return for one that has already been taken.
    pub async fn failed(&self) {
        self.failed.notified().await;
    }

    /// Removes and returns all counts.
    pub fn take_all(&self) -> Vec<(AttemptTarget, AttemptCounts)> {
        lock(&self.workers).iter().flat_map(|rows| std::mem::take(&mut *lock(rows)).into_values()).collect()
    }

    /// Removes and returns the counts of the services with a failure. Their successes are included, so that the failure
    /// share is right at any moment.
    pub fn take_failing(&self) -> Vec<(AttemptTarget, AttemptCounts)> {
        let (workers, mut services, mut taken) = (lock(&self.workers), HashSet::new(), Vec::new());
        for rows in workers.iter() {
            let rows = lock(rows);
            services
                .extend(rows.values().filter(|row| row.1.has_failures()).map(|row| row.0.service.clone()));
        }
        for rows in workers.iter() {
            taken.extend(
                lock(rows).extract_if(|_, row| services.contains(&row.0.service)).map(|(_, row)| row),
            );
        }
        taken
    }
}

/// The counts of one worker.
pub struct LocalCounters {
    rows: Arc<Mutex<Rows>>,
    all: Arc<AttemptCounters>,
}

impl LocalCounters {
    /// Counts an attempt at `endpoint`, with the time to its response head or timeout.
    pub fn attempt(&self, endpoint: &Endpoint, kind: RequestKind, latency: Option<Duration>, failed: bool) {
        self.update(endpoint, |counts| {
            counts.attempt(kind, latency);
            if failed {
                self.add_failure(counts, kind);
            }
        });
    }

    /// Counts the failure of an attempt that was counted as a success when its response began.
    pub fn late_failure(&self, endpoint: &Endpoint, kind: RequestKind) {
        self.update(endpoint, |counts| self.add_failure(counts, kind));
    }

    /// Counts a judged attempt's timeout together with its failure, so that one report has both. `latency` is `None` if the
    /// attempt has been counted.
    pub fn timeout(&self, endpoint: &Endpoint, kind: RequestKind, latency: Option<Duration>) {
        self.update(endpoint, |counts| {
            if latency.is_some() {
                counts.attempt(kind, latency);
            }
            self.add_failure(counts, kind);
            responses(counts.observations(), kind).timed_out += 1;
        });
    }

    /// Counts what has become of a judged attempt.
    pub fn response(&self, endpoint: &Endpoint, kind: RequestKind, observed: Observed) {
        self.observe(endpoint, |observations| {
            let responses = responses(observations, kind);
            match observed {
                Observed::Succeeded => responses.succeeded += 1,
                Observed::Redirected => responses.redirected += 1,
                Observed::Refused => responses.refused += 1,
                Observed::Silent => responses.silent += 1,
            }
        });
    }

    /// Adds to the observations of `endpoint`.
    pub fn observe(&self, endpoint: &Endpoint, change: impl FnOnce(&mut Observations)) {
        self.update(endpoint, |counts| change(counts.observations()));
    }

    /// Counts a call that a drain has cut. It is reported at once, because the deploy is about to end.
    pub fn cut(&self, endpoint: &Endpoint) {
        endpoint.record_cut();
        self.observe(endpoint, |observations| observations.cut += 1);
        self.all.failed.notify_one();
    }

    fn add_failure(&self, counts: &mut AttemptCounts, kind: RequestKind) {
        if !counts.has_failures() {
            self.all.failed.notify_one();
        }
        counts.failure(kind);
    }

    fn update(&self, endpoint: &Endpoint, change: impl FnOnce(&mut AttemptCounts)) {
        let new = || {
            let (service, id) = (endpoint.service.clone(), endpoint.id.clone());
            (AttemptTarget { service, version: endpoint.version(), id }, AttemptCounts::default())
        };
        change(&mut lock(&self.rows).entry(endpoint.key).or_insert_with(new).1);
    }
}

fn responses(observations: &mut Observations, kind: RequestKind) -> &mut Responses {
    &mut observations.responses[usize::from(kind == RequestKind::Other)]
}

/// The data is plain counters, so a poisoned lock is safe to use.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
