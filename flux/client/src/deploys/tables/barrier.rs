//! Waits until the balancers serve a revision of a table, as a series of short calls that can each go to another node.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use proto::registry::v1 as wire;
use tokio::time::{Instant, sleep_until};

use super::Table;
use crate::deploys::barrier::{DEADLINE_MAX, OUTAGE_MAX, POLL_WAIT, RETRY_PAUSE};
use crate::nodes::failover::Dispatcher;
use crate::{BarrierReport, DEADLINE_DEFAULT, Error, Unconfirmed};

/// A wait until every balancer that follows a table serves a revision of it. Created by
/// [`Client::table_barrier`](crate::Client::table_barrier).
#[derive(Clone, Debug)]
#[must_use = "a barrier does nothing until `wait` is called"]
pub struct TableBarrier {
    dispatcher: Arc<Dispatcher>,
    request: wire::WaitTableRequest,
    deadline: Duration,
}

/// The state of a [`TableBarrier`]. Its `Display` form says what the barrier is waiting for, or why it failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableOutcome {
    /// It is not confirmed while a balancer has failed.
    pub report: BarrierReport,
    /// The balancers that cannot confirm.
    pub failed: Vec<Unconfirmed>,
}

impl TableBarrier {
    pub(super) fn new(dispatcher: Arc<Dispatcher>, table: Table, revision: u64) -> TableBarrier {
        let mut request = wire::WaitTableRequest::default();
        (request.table, request.table_revision) = (table.as_str().to_owned(), revision);
        TableBarrier { dispatcher, request, deadline: DEADLINE_DEFAULT }
    }

    /// Makes the problems of a row count. A service's name stands for all of its rows.
    pub fn key(mut self, key: impl Into<String>) -> TableBarrier {
        self.request.keys.push(key.into());
        self
    }

    /// Makes a lost balancer fail the barrier.
    pub fn strict(mut self) -> TableBarrier {
        self.request.strict = true;
        self
    }

    /// Sets how long to wait, at most one day. The default is [`DEADLINE_DEFAULT`].
    pub fn deadline(mut self, deadline: Duration) -> TableBarrier {
        self.deadline = deadline.min(DEADLINE_MAX);
        self
    }

    /// Waits until the barrier holds or fails, or the deadline passes. The error is that of the last call, if the
    /// registry is unavailable for 10 s or at the deadline.
    pub async fn wait(self) -> Result<TableOutcome, Error> {
        self.wait_with_progress(|_| {}).await
    }

    /// Like [`TableBarrier::wait`], and calls `progress` about twice a second meanwhile.
    pub async fn wait_with_progress(
        mut self,
        mut progress: impl FnMut(&BarrierReport),
    ) -> Result<TableOutcome, Error> {
        let (end, mut last_response) = (Instant::now() + self.deadline, Instant::now());
        loop {
            let sent_at = Instant::now();
            let wait = end.saturating_duration_since(sent_at).min(POLL_WAIT);
            self.request.deadline_ms = Some(wait.as_micros().div_ceil(1000) as u32);
            match self.dispatcher.call(self.request.clone()).await {
                Ok(answer) => {
                    let failed: Vec<_> = answer.value.failed.into_iter().map(Unconfirmed::from).collect();
                    let report = BarrierReport::from(answer.value.barrier.unwrap_or_default());
                    last_response = Instant::now();
                    if report.is_confirmed() || !failed.is_empty() || last_response >= end {
                        return Ok(TableOutcome { report, failed });
                    }
                    progress(&report);
                }
                Err(error)
                    if error.is_retryable() && Instant::now() < end.min(last_response + OUTAGE_MAX) => {}
                Err(error) => return Err(error),
            }
            sleep_until(sent_at + RETRY_PAUSE).await;
        }
    }
}

impl fmt::Display for TableOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.failed.is_empty() {
            return self.report.fmt(f);
        }
        let named: Vec<String> = self.failed.iter().map(Unconfirmed::to_string).collect();
        write!(f, "failed at {}", named.join(", "))
    }
}
