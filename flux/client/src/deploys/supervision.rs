//! Follows the deploys of a service: learns which versions to run, and reports the state of their copies.

mod convert;

use std::sync::Arc;
use std::time::Duration;

use flux_records::supervision::{Assignment, CopyReport, Profile, SupervisorState, TEXT_BYTES_MAX};
use proto::registry::v1 as wire;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::Error;
use crate::nodes::backoff::{retry_pause, retry_timeout};
use crate::nodes::failover::Dispatcher;

/// The metadata key under which each instance of a supervisor has [`Supervision::id`].
pub const SUPERVISOR_ID_KEY: &str = flux_records::SUPERVISOR_ID_KEY;

/// The timeout of a call, beyond the time that the leader holds it. The leader waits for several such calls.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The least interval between two calls with the same report.
const CALL_GAP: Duration = Duration::from_millis(100);
/// The interval after an error that a retry is unlikely to fix.
const ERROR_GAP: Duration = Duration::from_secs(2);

/// A supervisor's exchange with the registry, which names the versions to run. Drop it to end the exchange. It is not part
/// of the stable API.
///
/// Run [`Assignment::version`], and then the candidate. Once a copy of the former is ready, drain and stop the copies of
/// all other versions. Register each copy with its version, and with [`Supervision::id`] under [`SUPERVISOR_ID_KEY`].
#[doc(hidden)]
#[derive(Debug)]
pub struct Supervision {
    id: String,
    report: watch::Sender<wire::FollowRequest>,
    assignment: watch::Receiver<Option<Assignment>>,
    error: watch::Receiver<Option<Error>>,
    /// Cancelled once the registry knows that the supervisor is leaving.
    left: CancellationToken,
    _task: AbortOnDropHandle<()>,
}

impl Supervision {
    pub(crate) fn begin(
        dispatcher: Arc<Dispatcher>,
        service: &str,
        host: &str,
        profile: Profile,
    ) -> Supervision {
        Supervision::resume(dispatcher, service, host, profile, format!("{:016x}", fastrand::u64(..)), 0)
    }

    /// Follows as `id`. The calls of a higher `generation` overtake those of a lower one.
    pub(crate) fn resume(
        dispatcher: Arc<Dispatcher>,
        service: &str,
        host: &str,
        profile: Profile,
        id: String,
        generation: u32,
    ) -> Supervision {
        dispatcher.start_member_refresh();
        let request = wire::FollowRequest {
            seq: u64::from(generation) << 40,
            service: service.to_owned(),
            id: id.clone(),
            host: clip(host),
            profile: Some(convert::profile(profile)),
            ..Default::default()
        };
        let (report, reports) = watch::channel(request);
        let ((assignments, assignment), (errors, error)) = (watch::channel(None), watch::channel(None));
        let left = CancellationToken::new();
        let task = tokio::spawn(follow(dispatcher, reports, assignments, errors, left.clone()));
        Supervision { id, report, assignment, error, left, _task: AbortOnDropHandle::new(task) }
    }

    /// Returns the id, which is unique to this supervisor.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the latest assignment, or `None` until the registry has responded.
    pub fn assignment(&self) -> Option<Assignment> {
        self.assignment.borrow().clone()
    }

    /// Waits for the first or the next assignment. Changes in quick succession may be merged. This method is cancel-safe.
    pub async fn next(&mut self) -> Assignment {
        loop {
            if self.assignment.changed().await.is_err() {
                // The task ends only when its runtime shuts down.
                return std::future::pending().await;
            }
            if let Some(assignment) = &*self.assignment.borrow_and_update() {
                return assignment.clone();
            }
        }
    }

    /// Returns why the last call failed, if it did. The supervisor keeps trying.
    pub fn error(&self) -> Option<Error> {
        self.error.borrow().clone()
    }

    /// Returns a receiver of [`Supervision::error`] that changes after each call.
    pub fn calls(&self) -> watch::Receiver<Option<Error>> {
        self.error.clone()
    }

    /// Reports all copies. Call it after each change of a copy and each new assignment: it also promises that no version
    /// will be started for an assignment before `acted_on`. Does not wait.
    pub fn report(&self, acted_on: &Assignment, copies: Vec<CopyReport>) {
        self.report_state(acted_on, SupervisorState { copies, ..SupervisorState::default() });
    }

    /// Like [`Supervision::report`], with all that a supervisor reports.
    pub fn report_state(&self, acted_on: &Assignment, report: SupervisorState) {
        self.change(|request| {
            (request.revision, request.deploy_id) = (acted_on.revision, acted_on.deploy_id);
            convert::set_report(request, report);
        });
    }

    /// Replaces the profile.
    pub fn set_profile(&self, profile: Profile) {
        self.change(|request| request.profile = Some(convert::profile(profile)));
    }

    fn change(&self, change: impl FnOnce(&mut wire::FollowRequest)) {
        self.report.send_if_modified(|request| {
            let before = request.clone();
            change(request);
            *request != before
        });
    }

    /// Reports that this process is stopping on request. Deploys then neither wait for it nor count its failures, and its
    /// placement ends. Does not wait.
    pub fn leave(&self) {
        self.report.send_modify(|request| request.leaving = true);
    }

    /// Like [`Supervision::leave`], for a stop that was not requested. The registry then reports the host as missing.
    pub fn give_up(&self) {
        self.report.send_modify(|request| (request.leaving, request.gave_up) = (true, true));
    }

    /// Waits, without a limit, until the registry has received [`Supervision::leave`]. A supervisor that is dropped before
    /// that seems to have vanished.
    pub async fn left(&self) {
        self.left.cancelled().await;
    }
}

fn clip(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

/// Calls the registry without end. A new report replaces the call that is waiting.
async fn follow(
    dispatcher: Arc<Dispatcher>,
    mut reports: watch::Receiver<wire::FollowRequest>,
    assignments: watch::Sender<Option<Assignment>>,
    errors: watch::Sender<Option<Error>>,
    left: CancellationToken,
) {
    let (mut seq, mut known, mut failures) = (reports.borrow().seq, None, 0u32);
    loop {
        let mut request = reports.borrow_and_update().clone();
        seq += 1;
        // No assignment has the highest revision, so the first response is not held, nor is the one that `left` waits for.
        let is_farewell = request.leaving && !left.is_cancelled();
        (request.seq, request.known_revision) = (seq, known.filter(|_| !is_farewell).unwrap_or(u64::MAX));
        let call = async {
            let (began, limit) = (Instant::now(), retry_timeout(CALL_TIMEOUT, failures));
            let result = dispatcher.call_with_timeout(request, limit).await.and_then(|answer| {
                known = Some(answer.value.revision);
                convert::assignment(answer.value)
            });
            failures = if result.is_ok() { 0 } else { failures.saturating_add(1) };
            let next = match &result {
                Ok(_) => began + CALL_GAP,
                Err(error) if error.is_retryable() => Instant::now() + retry_pause(failures),
                Err(_) => began + ERROR_GAP,
            };
            errors.send_replace(result.as_ref().err().cloned());
            if let Ok(new) = result {
                if is_farewell {
                    left.cancel();
                }
                assignments.send_if_modified(|old| old.replace(new.clone()) != Some(new));
            }
            sleep_until(next).await;
        };
        tokio::select! {
            biased;
            changed = reports.changed() => if changed.is_err() { return },
            () = call => {}
        }
    }
}
