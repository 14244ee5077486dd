//! The methods of [`Registration`] that wait for the balancers.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use super::{Command, DRAIN_MIN, Registration, ShutdownOptions, deadline, retirement};
use crate::deploys::barrier::Subject;
use crate::injected::injected_bug;
use crate::log::warn;
use crate::nodes::failover::cannot_serve;
use crate::{Barrier, BarrierOutcome, BarrierReport, Code, DEADLINE_DEFAULT, Error};

/// The pause before the ready barrier is tried again, while the instance is being registered again.
const REREGISTRATION_PAUSE: Duration = Duration::from_millis(200);

impl Registration {
    /// Waits up to 30 s until the instance is in rotation at every balancer that routes to it.
    ///
    /// For another deadline, use [`Client::ready_barrier`](crate::Client::ready_barrier).
    ///
    /// # Errors
    ///
    /// [`Code::Timeout`], with each unconfirmed balancer and its reason, or the errors of [`Barrier::wait`].
    pub async fn ready(&self) -> Result<BarrierReport, Error> {
        let (id, end) = (self.instance().id.clone(), Instant::now() + DEADLINE_DEFAULT);
        loop {
            let left = end.saturating_duration_since(Instant::now());
            match self.barrier(Subject::Ready { id: id.clone() }, left).wait().await {
                Ok(report) if report.is_confirmed() => return Ok(report),
                Ok(report) => {
                    let message = format!("{id} is not ready after {DEADLINE_DEFAULT:?}: {report}");
                    return Err(Error::new(Code::Timeout, message).no_effect(Some(true)));
                }
                Err(error)
                    if matches!(error.code(), Code::NotFound | Code::Superseded) && !left.is_zero() =>
                {
                    sleep(REREGISTRATION_PAUSE).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Takes the instance out of rotation for good, and waits until no balancer has a request for it. Then stop the
    /// server and call [`Registration::deregister`]. No change of its status puts it back.
    ///
    /// The drain first waits while it would leave fewer than the service's `min_ready` instances ready, and goes ahead
    /// if `deadline` passes. See [`Barrier::deadline`]. It always waits [`DRAIN_MIN`] for balancers that confirm nothing.
    /// It also lasts for the service's `min_drain`, even beyond `deadline`. `progress` is called about twice a second while the drain waits.
    ///
    /// Heartbeats continue. If the registry has lost the record, the instance registers again as retiring, because balancers
    /// may keep an instance whose lease has expired.
    ///
    /// # Errors
    ///
    /// The errors of [`Barrier::wait`]. Balancers may then still send requests.
    pub async fn drain(
        &self,
        deadline: Duration,
        progress: impl FnMut(&BarrierReport),
    ) -> Result<BarrierReport, Error> {
        self.retire(deadline, false, progress).await
    }

    /// Like [`Registration::drain`]. With `force`, it ignores `min_ready`.
    pub(crate) async fn retire(
        &self,
        deadline: Duration,
        force: bool,
        mut progress: impl FnMut(&BarrierReport),
    ) -> Result<BarrierReport, Error> {
        self.request(Command::Retire).await?;
        let id = self.instance().id.clone();
        // The status changed no later than the first response that was not about the budget.
        let mut draining_since = None;
        let mut observe = |report: &BarrierReport| {
            if report.outcome != BarrierOutcome::BudgetNotMet {
                draining_since.get_or_insert_with(Instant::now);
            }
            progress(report);
        };
        let mut result =
            retirement::wait(&self.dispatcher, self.instance(), deadline, force, &mut observe).await;
        if let Ok(unmet @ BarrierReport { outcome: BarrierOutcome::BudgetNotMet, .. }) = &result {
            let warning = format!("drained regardless of minReady after {deadline:?} of {unmet}");
            warn!(id, "{warning}");
            result = retirement::wait(&self.dispatcher, self.instance(), deadline, true, &mut observe).await;
            result.iter_mut().for_each(|report| report.warnings.push(warning.clone()));
        }
        let is_lost =
            result.as_ref().is_err_and(|error| matches!(error.code(), Code::NotFound | Code::Superseded));
        if is_lost && !injected_bug!(LapsedCopyNotDrained) {
            result = match self.request(Command::Reinstate).await {
                Ok(()) => {
                    retirement::wait(&self.dispatcher, self.instance(), deadline, true, &mut observe).await
                }
                // Another process has the id.
                Err(error) if error.code() == Code::Precondition => result,
                Err(error) => Err(error),
            };
        }
        if let Err(error) = &result
            && !cannot_serve(error)
        {
            // The caller gets the error of the drain.
            let _ = self.request(Command::Announce).await;
        }
        sleep_until(draining_since.unwrap_or_else(Instant::now) + DRAIN_MIN).await;
        result
    }

    /// Deregisters the instance at once, within a few seconds. Use it after [`Registration::drain`], or when the server
    /// has already stopped.
    ///
    /// # Errors
    ///
    /// As for [`Registration::shutdown`].
    pub async fn deregister(&self) -> Result<(), Error> {
        self.shutting_down.cancel();
        if !self.shutdown.is_completed() {
            let _ = self.commands.send(Command::Deregister).await; // the task may have ended
        }
        self.result().await
    }

    /// Does the work of [`Registration::shutdown`].
    pub(super) async fn drain_and_deregister(self, options: ShutdownOptions) {
        let instance = self.instance();
        let draining_since = OnceLock::new();
        let observe = |_: &BarrierReport| _ = draining_since.set(Instant::now());
        let drain = |time| self.retire(time, true, observe);
        match deadline::drain_within(&self.dispatcher, &instance.service, deadline::of(&instance), drain)
            .await
        {
            Ok(report) if report.is_confirmed() => {}
            Ok(report) => warn!(id = instance.id, "deregistering although the drain timed out: {report}"),
            Err(error) => warn!(id = instance.id, %error, "deregistering without a confirmed drain"),
        }
        // A drain that has reported no progress has lasted for the minimum time.
        let drained_for = draining_since.get().map_or(DRAIN_MIN, Instant::elapsed);
        sleep(options.drain.saturating_sub(drained_for)).await;
        let _ = self.commands.send(Command::Deregister).await; // the task may have ended
    }

    /// Calls [`Registration::drain`] and then [`Registration::deregister`]. Unlike [`Registration::shutdown`], it respects
    /// `min_ready`, takes the deadline as an argument, and returns the result of the drain.
    ///
    /// # Errors
    ///
    /// The first error of the two calls. The second is made even if the first fails.
    pub async fn shutdown_within(&self, deadline: Duration) -> Result<BarrierReport, Error> {
        let drained = self.drain(deadline, |_| {}).await;
        let deregistered = self.deregister().await;
        drained.and_then(|report| deregistered.map(|()| report))
    }

    fn barrier(&self, subject: Subject, deadline: Duration) -> Barrier {
        Barrier::new(Arc::clone(&self.dispatcher), subject).reg_rev(self.reg_rev()).deadline(deadline)
    }
}
