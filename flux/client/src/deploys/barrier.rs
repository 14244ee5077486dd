//! Waits for a deploy barrier, as a series of short calls that can each go to another node.

mod budget_wait;
mod in_use;
mod report;

use std::sync::Arc;
use std::time::Duration;

use flux_records::deadline::describe_cut;
use flux_records::{Notice, Topic};
use proto::registry::v1 as wire;
use tokio::time::{Instant, sleep};

use self::budget_wait::BudgetWait;
use self::in_use::InUseSince;
pub use self::report::{BarrierOutcome, BarrierReport, Budget, Unconfirmed};
use crate::deploys::notices::{notices, notices_request};
use crate::nodes::failover::{Dispatcher, final_error};
use crate::nodes::transport::call::Call;
use crate::{Code, Error};

/// The default deadline of a barrier: 30 s. It is twice the time after which the registry stops waiting for a silent
/// balancer.
pub const DEADLINE_DEFAULT: Duration = Duration::from_secs(30);

/// Caps the deadline, because adding `Duration::MAX` to an `Instant` would overflow.
pub(crate) const DEADLINE_MAX: Duration = Duration::from_secs(86_400);

/// How long one call waits on the node. A node responds as soon as the barrier holds, so this only sets how often
/// progress is reported and how soon a dead node is noticed.
pub(crate) const POLL_WAIT: Duration = Duration::from_millis(500);

/// A barrier fails once the registry has been unavailable for this long. An election takes about a second.
pub(crate) const OUTAGE_MAX: Duration = Duration::from_secs(10);

/// The least time allowed for a call, in addition to its wait, however close the deadline is.
const CALL_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// The pause after a call that failed or returned early.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// A wait until all balancers have confirmed a change. Nothing is sent before [`Barrier::wait`].
///
/// Created by [`Client::ready_barrier`](crate::Client::ready_barrier), [`Client::drain`](crate::Client::drain) and
/// [`Client::settings_barrier`](crate::Client::settings_barrier).
#[derive(Clone, Debug)]
#[must_use = "a barrier does nothing until `wait` is called"]
pub struct Barrier {
    dispatcher: Arc<Dispatcher>,
    subject: Subject,
    deadline: Duration,
    reg_rev: u64,
    force: bool,
    reachable_only: bool,
}

/// What a barrier waits for.
#[derive(Clone, Debug)]
pub(crate) enum Subject {
    Ready { id: String },
    Drained { id: String, why: String },
    Retired { id: String },
    Settings { revision: u64, why: String },
}

impl Barrier {
    pub(crate) fn new(dispatcher: Arc<Dispatcher>, subject: Subject) -> Barrier {
        Barrier {
            dispatcher,
            subject,
            deadline: DEADLINE_DEFAULT,
            reg_rev: 0,
            force: false,
            reachable_only: false,
        }
    }

    /// Sets how long to wait, at most one day. The default is [`DEADLINE_DEFAULT`].
    ///
    /// A drain gets this time to wait for `min_ready`, and again whenever another instance of the service becomes
    /// ready for the first time, within the first hour. It then gets the same time to wait for the balancers.
    /// It always lasts for the service's `min_drain`, even beyond the deadline.
    pub fn deadline(mut self, deadline: Duration) -> Barrier {
        self.deadline = deadline.min(DEADLINE_MAX);
        self
    }

    /// Restricts the barrier to one registration. See [`Instance::reg_rev`](crate::Instance::reg_rev). By default, a
    /// drain applies to the registration that exists when the wait starts.
    pub fn reg_rev(mut self, reg_rev: u64) -> Barrier {
        self.reg_rev = reg_rev;
        self
    }

    /// Makes a drain ignore the service's `min_ready`.
    pub fn force(mut self) -> Barrier {
        self.force = true;
        self
    }

    /// Makes a ready barrier wait only for the balancers that are connected to the registry.
    pub fn reachable_only(mut self) -> Barrier {
        self.reachable_only = true;
        self
    }

    /// Waits until the barrier holds or the deadline passes. Check [`BarrierReport::is_confirmed`] to tell which.
    ///
    /// # Errors
    ///
    /// - [`Code::NotFound`] if the instance is not registered.
    /// - [`Code::Superseded`] if another registration has taken its id.
    /// - The error of the last call, if the registry is unavailable for 10 s or at the deadline.
    pub async fn wait(self) -> Result<BarrierReport, Error> {
        self.wait_with_progress(|_| {}).await
    }

    /// Like [`Barrier::wait`], and calls `progress` about twice a second while the barrier does not hold.
    pub async fn wait_with_progress(
        mut self,
        mut progress: impl FnMut(&BarrierReport),
    ) -> Result<BarrierReport, Error> {
        self.pin_registration().await?;
        let (mut end, mut last_response) = (Instant::now() + self.deadline, Instant::now());
        let mut budget_wait = BudgetWait::new(last_response);
        let mut in_use = InUseSince::default();
        let mut may_have_drained = false;
        // Only a drain that has waited for requests can have cut any, so most drains need no further call.
        let mut has_waited = false;
        // The last report that waited for `min_drain`, and when that time ends.
        let mut min_drain: Option<(BarrierReport, Instant)> = None;
        loop {
            let sent_at = Instant::now();
            match Box::pin(self.poll(end.saturating_duration_since(sent_at))).await {
                Ok(report) if report.is_confirmed() && has_waited => {
                    return Ok(Box::pin(self.add_cuts(report)).await);
                }
                Ok(report) if report.is_confirmed() => return Ok(report),
                Ok(report) => {
                    has_waited = true;
                    last_response = Instant::now();
                    may_have_drained = report.outcome != BarrierOutcome::BudgetNotMet;
                    if budget_wait.restarts_deadline(
                        report.budget.as_ref().map(|budget| &budget.ready[..]),
                        last_response,
                    ) {
                        end = last_response + self.deadline;
                    }
                    min_drain = report.min_drain_left().map(|left| (report.clone(), last_response + left));
                    end = min_drain.as_ref().map_or(end, |(_, until)| end.max(*until));
                    let time_left = in_use.time_left(&report, self.deadline, last_response);
                    if last_response >= end {
                        return Ok(BarrierReport { time_left, ..report });
                    }
                    progress(&report);
                }
                Err(error) => {
                    may_have_drained |= !error.had_no_effect();
                    // Clients keep their cached lists whatever happens to the registry or the registration.
                    if let Some((report, _)) = min_drain.as_ref().filter(|(_, until)| Instant::now() < *until)
                        && error.code() != Code::Precondition
                    {
                        progress(report);
                        sleep(POLL_WAIT).await;
                    } else if !self.is_outage(&error) || Instant::now() >= end.min(last_response + OUTAGE_MAX)
                    {
                        let changes_nothing =
                            !matches!(self.subject, Subject::Drained { .. } | Subject::Retired { .. });
                        return Err(final_error(error, changes_nothing, may_have_drained));
                    }
                }
            }
            sleep(RETRY_PAUSE.saturating_sub(sent_at.elapsed())).await;
        }
    }

    /// Adds what the balancers have cut to the `report` of a confirmed drain. A failure to ask does not fail the drain.
    async fn add_cuts(&self, mut report: BarrierReport) -> BarrierReport {
        let (Subject::Drained { id, .. } | Subject::Retired { id }) = &self.subject else { return report };
        let request = notices_request(Topic::Drains, None);
        let Ok(answer) = self.dispatcher.call_with_timeout(request, CALL_TIMEOUT_MIN).await else {
            return report;
        };
        let counts = answer.value.reports.iter().flat_map(notices).filter_map(|notice| match notice {
            Notice::Cut { id: instance, count, .. } if instance == *id => Some(count),
            _ => None,
        });
        report.cut = counts.fold(0, u32::saturating_add);
        if report.cut > 0 {
            report.warnings.push(format!("the balancers {}", describe_cut(report.cut)));
        }
        report
    }

    /// Returns whether `error` counts as an outage of the registry. A retirement outlasts an access error, as the lease does.
    fn is_outage(&self, error: &Error) -> bool {
        error.is_retryable() || (error.is_access_error() && matches!(self.subject, Subject::Retired { .. }))
    }

    /// Looks up the fencing token for a drain. Without it, a later call could drain the instance's successor.
    async fn pin_registration(&mut self) -> Result<(), Error> {
        if let (Subject::Drained { id, .. }, 0) = (&self.subject, self.reg_rev) {
            let request = wire::GetRequest { id: id.clone(), ..Default::default() };
            let answer = match self.dispatcher.call(request.clone()).await {
                // If balancers still serve an expired instance, its drain gives it a record again.
                Err(error) if error.code() == Code::NotFound => {
                    Box::pin(self.poll(Duration::ZERO)).await?;
                    self.dispatcher.call(request).await?
                }
                answer => answer?,
            };
            self.reg_rev = answer.instance(|reply| reply.instance)?.value.reg_rev;
        }
        Ok(())
    }

    /// Makes one call. `left` is the time until the deadline.
    async fn poll(&self, left: Duration) -> Result<BarrierReport, Error> {
        let deadline_ms = Some(left.min(POLL_WAIT).as_micros().div_ceil(1000) as u32);
        let Barrier { reg_rev, force, reachable_only, .. } = *self;
        let by = self.dispatcher.name.clone();
        match self.subject.clone() {
            Subject::Ready { id } => {
                self.call(wire::WaitReadyRequest { id, reg_rev, deadline_ms, reachable_only, by }, left).await
            }
            Subject::Drained { id, why } => {
                self.call(wire::DrainRequest { id, reg_rev, deadline_ms, force, by, why }, left).await
            }
            Subject::Retired { id } => {
                let mut request = self.dispatcher.retire(&id, reg_rev);
                request.deadline_ms = deadline_ms;
                request.force = force;
                self.call(request, left).await
            }
            Subject::Settings { revision, why } => {
                self.call(
                    wire::WaitSettingsRequest { settings_revision: revision, deadline_ms, by, why },
                    left,
                )
                .await
            }
        }
    }

    async fn call(
        &self,
        request: impl Call<Reply = wire::BarrierResponse>,
        left: Duration,
    ) -> Result<BarrierReport, Error> {
        let limit = left.min(self.dispatcher.limit).max(CALL_TIMEOUT_MIN);
        Ok(self.dispatcher.call_with_timeout(request, limit).await?.value.into())
    }
}
