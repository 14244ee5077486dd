//! The calls by which the copy of a job gets one run from the registry, keeps it and reports its end.

use std::cell::Cell;
use std::time::Duration;

use failpoints::Bug;
use flux_client::Error;
use flux_session::Session;
use proto::registry::v1::claim_run_request::Step;
use proto::registry::v1::job_run::State;
use proto::registry::v1::{ClaimRunRequest, ClaimRunResponse, JobRun};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::copy::context::{Context, Duty};
use crate::release::Release;
use crate::settings::job::RunTimes;
use crate::system::alarm::Alarm;

/// The interval between two calls, and so the longest delay of a run that a user asks for.
const CALL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a failed call, and between two looks at whether the copy may ask.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

pub(super) struct Claim<'a, 's> {
    session: &'a Session<'s>,
    duty: &'a Duty,
    times: RunTimes,
    request: ClaimRunRequest,
    /// When the last successful call began. The registry counts the TTL from a later time.
    renewed: Cell<Instant>,
    /// Whether the last call has failed. Only the first of a series is logged.
    is_failing: Cell<bool>,
}

impl<'a, 's> Claim<'a, 's> {
    pub fn new(context: &Context<'a, 's>, release: &Release, duty: &'a Duty) -> Claim<'a, 's> {
        let flags = &release.launch.flags;
        let times = flags.run_times();
        let request = ClaimRunRequest {
            service: flags.instance.service.clone(),
            claim: format!("{:032x}", fastrand::u128(..)),
            host: context.host.to_owned(),
            version: release.version.clone(),
            fixed: !flags.follow,
            schedule: flags.schedule.iter().map(ToString::to_string).collect(),
            ttl_ms: times.ttl.as_millis().try_into().unwrap_or(u32::MAX),
            ..ClaimRunRequest::default()
        };
        let (renewed, is_failing) = (Cell::new(Instant::now()), Cell::new(false));
        Claim { session: context.session, duty, times, request, renewed, is_failing }
    }

    /// Waits until the registry has given this claim a run, which may have been lost since. Returns `None` if the claim must
    /// be withdrawn. It is cancel-safe.
    pub async fn ask(&self) -> Option<JobRun> {
        loop {
            if !self.duty.may_ask.get() {
                if self.duty.has_claim.get() {
                    return None;
                }
                sleep(RETRY_PAUSE).await;
                continue;
            }
            self.duty.has_claim.set(true);
            let pause = match self.call(Step::Ask, "").await {
                Ok(ClaimRunResponse { run: Some(run), .. }) => return Some(run),
                Ok(ClaimRunResponse { due_in_ms, .. }) => {
                    self.duty.has_claim.set(false);
                    if due_in_ms == 0 { CALL_INTERVAL } else { Duration::from_millis(due_in_ms) }
                }
                Err(_) => CALL_INTERVAL,
            };
            sleep(pause.min(CALL_INTERVAL)).await;
        }
    }

    /// Returns whether the run may still be started.
    pub fn is_fresh(&self) -> bool {
        self.renewed.get().elapsed() < self.times.lease / 2
    }

    /// Renews the claim until the run must be stopped, and returns why.
    pub async fn keep(&self) -> &'static str {
        let mut alarm = Alarm::new();
        loop {
            let deadline = self.renewed.get() + self.times.lease;
            alarm.set(deadline.saturating_duration_since(Instant::now()));
            let renew = async {
                sleep_until(self.renewed.get() + CALL_INTERVAL).await;
                self.call_until_success(Step::Renew, "").await
            };
            match timeout_at(deadline, renew).await {
                Ok(reply) if reply.run.as_ref().is_some_and(|run| run.state() == State::Running) => {}
                Ok(_) => return "was stopped, because the registry had given it up",
                Err(_) if failpoints::is(Bug::RunOutlivesClaim) => std::future::pending().await,
                Err(_) => return "was stopped, because its host could not reach the registry (--ttl)",
            }
        }
    }

    /// Reports the last step, however long the registry is down. It is cancel-safe.
    pub async fn end(&self, step: Step, detail: &str) {
        self.call_until_success(step, detail).await;
        self.duty.has_claim.set(false);
    }

    async fn call_until_success(&self, step: Step, detail: &str) -> ClaimRunResponse {
        loop {
            match self.call(step, detail).await {
                Ok(reply) => return reply,
                Err(error) => sleep(if error.is_retryable() { RETRY_PAUSE } else { CALL_INTERVAL }).await,
            }
        }
    }

    async fn call(&self, step: Step, detail: &str) -> Result<ClaimRunResponse, Error> {
        let request =
            ClaimRunRequest { step: step.into(), detail: detail.to_owned(), ..self.request.clone() };
        let began = Instant::now();
        let result = Box::pin(self.session.call(request)).await;
        match (&result, self.is_failing.replace(result.is_err())) {
            (Ok(_), _) => self.renewed.set(began),
            (Err(error), false) => {
                self.session.log(&format!("warning: cannot ask for runs or report them, retrying: {error}"));
            }
            (Err(_), true) => {}
        }
        result.map(|answer| answer.value)
    }
}
