//! The end of a copy's record: its retirement, the drain barrier and its deregistration.

use std::time::Duration;

use failpoints::Bug;
use flux_client::internal::{has_moving_body, lengthen, response_timeout, retire, within};
use flux_client::{BarrierOutcome, BarrierReport, Code, Status, Unconfirmed};
use flux_plan::Dismissal;
use flux_records::Cause;
use flux_records::deadline::DrainDeadline;
use flux_records::supervision::JOB_TIME_MAX;
use flux_records::wait::{REPLACED_KEY, Succession};
use flux_session::output::caveats;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::{CopyRegistration, QUIET_TIME, Relation};
use crate::settings::flags::Port;

/// How long a stop waits for a registration call in flight. Abandoning it could leave a record without a process.
const REGISTRATION_WAIT: Duration = Duration::from_secs(2);

/// How long a stop waits for the registration of a copy that may be serving. A drain outlasts an outage for as long.
const SUCCESSOR_WAIT: Duration = Duration::from_secs(10);

/// The time that requests have at a dismissed copy whose slot is served meanwhile. A response that keeps sending may be the
/// reason for its silence, and the balancers' own timeouts end the requests that make no progress.
const DISMISSED_DRAIN_TIME: Duration = JOB_TIME_MAX;

/// How long a copy keeps serving while the registry cannot confirm its drain, and the pause between two attempts.
const REGISTRY_WAIT_MAX: Duration = Duration::from_hours(24);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The time by which a drain is extended at once, while a body keeps moving.
const EXTENSION_STEP: Duration = Duration::from_secs(5);

/// The result of one attempt at a drain.
enum Attempt {
    /// The copy may stop.
    Over(Option<Cut>),
    /// See [`Drain::awaits_registry`].
    NotYet,
}

/// The requests that a stop cuts, with their number or a sentence about them.
pub(crate) enum Cut {
    /// The balancers have ended them, in order to confirm the drain.
    ByBalancers(u32),
    /// They have outlasted the deadline.
    Overdue(String),
    /// The registry cannot say whether there are any.
    Unknown(String),
}

/// How a copy drains.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Drain {
    /// Whether it ignores `minReady`.
    pub force: bool,
    /// Whether another copy starts once it has stopped, so that requests may wait for that one.
    pub has_successor: bool,
    /// Whether the service's other copies stop at the same time.
    pub stops_all: bool,
    /// Whether the copy keeps serving for as long as the registry cannot confirm the drain.
    pub awaits_registry: bool,
    /// Set if no one has asked for the stop. The requests then have their whole response timeout, whatever the deadline is.
    pub dismissal: Option<Dismissal>,
    /// Whether no other copy can start in its slot before it has stopped.
    pub blocks_slot: bool,
}

impl CopyRegistration<'_, '_> {
    /// Waits briefly for a registration in progress, and then gives it up.
    async fn settle(&mut self) {
        if self.pending.is_some()
            && timeout(lengthen(&self.session.client, REGISTRATION_WAIT), self.register()).await.is_err()
        {
            self.pending = None;
        }
    }

    /// Returns once the copy may stop. After `released` is cancelled, it no longer awaits the registry.
    pub async fn drain(&mut self, drain: Drain, released: &CancellationToken) -> Option<Cut> {
        if drain.dismissal == Some(Dismissal::Hung) {
            self.cause_of_end = Some("replaced, because it hung".to_owned());
        }
        if drain.has_successor && !failpoints::is(Bug::SuccessorNotAnnounced) {
            self.announce_successor().await;
        }
        let end = Instant::now() + REGISTRY_WAIT_MAX;
        loop {
            let may_wait =
                !released.is_cancelled() && Instant::now() < end && !failpoints::is(Bug::DrainNotAwaited);
            let awaits_registry = drain.awaits_registry && may_wait;
            match Box::pin(self.try_drain(Drain { awaits_registry, ..drain }, released)).await {
                Attempt::Over(cut) => return cut,
                Attempt::NotYet => sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Registers the copy again, with the mark that makes requests wait after its drain.
    async fn announce_successor(&mut self) {
        self.settle().await;
        if !matches!(self.relation, Relation::None) {
            self.instance.metadata.insert(REPLACED_KEY.to_owned(), "true".to_owned());
            self.begin_registration();
        }
    }

    /// Returns whether the service has no other instance that is up. Without a response, it is assumed to have one.
    async fn is_only_instance(&self) -> bool {
        let client = &self.session.client;
        let answer = within(client, QUIET_TIME, Box::pin(client.list(Some(&self.instance.service)))).await;
        let Some(Ok(instances)) = answer else { return false };
        instances.value.iter().all(|other| other.id == self.instance.id || other.status != Status::Up)
    }

    async fn try_drain(&mut self, how: Drain, released: &CancellationToken) -> Attempt {
        let Drain { awaits_registry, dismissal, blocks_slot, .. } = how;
        // The copy may be serving, and the drain needs a record of its own.
        if matches!(self.relation, Relation::Predecessor | Relation::Lapsed) {
            let _ = timeout(SUCCESSOR_WAIT, Box::pin(self.register())).await; // a failure is reported below
        }
        self.settle().await;
        let registration = match &self.relation {
            Relation::None => return Attempt::Over(None),
            Relation::Predecessor | Relation::Lapsed => {
                return self.unconfirmed("the copy cannot register", awaits_registry);
            }
            Relation::Own(registration) => registration,
        };
        let holds_requests = how.has_successor && (how.stops_all || Box::pin(self.is_only_instance()).await);
        // No other instance can become ready before the successor does.
        let force = how.force || holds_requests;
        let (grace, drain) = (self.launch.flags.short_grace(), self.launch.flags.drain);
        self.log("draining");
        let progress = |report: &BarrierReport| self.progress(&report.to_string());
        let succession = Succession::of(&self.instance.metadata).filter(|_| holds_requests);
        let limit = succession.map_or(Duration::MAX, Succession::drain_limit);
        let times = (self.launch.flags.deadline(), limit);
        let (client, began) = (&self.session.client, Instant::now());
        let (mut result, mut deadline) =
            Box::pin(retire(client, registration, times, force, &progress)).await;
        if dismissal.is_some()
            && result.as_ref().is_ok_and(|report| report.outcome == BarrierOutcome::TimedOut)
        {
            // The balancers report only the timeouts that exceed the default deadline.
            let least = if blocks_slot { DrainDeadline::default().duration() } else { DISMISSED_DRAIN_TIME };
            let longest = Box::pin(response_timeout(client, &self.instance.service)).await.max(least);
            if longest > deadline {
                let rest = DrainDeadline(Some(longest - deadline));
                result = Box::pin(retire(client, registration, (rest, limit), force, &progress)).await.0;
                deadline = longest;
            }
        }
        // A deploy or restart has time, unless the user has set a deadline.
        let is_replacement = || awaits_registry && dismissal.is_none() && !released.is_cancelled();
        let longest = times.0.of_moving(DrainDeadline::EXTENDED_MAX).min(limit);
        while is_replacement()
            && deadline < longest
            && result.as_ref().is_ok_and(|report| report.outcome == BarrierOutcome::TimedOut)
            && Box::pin(has_moving_body(client, &self.instance)).await
        {
            let step = EXTENSION_STEP.min(longest - deadline);
            let times = (DrainDeadline(Some(step)), step);
            result = Box::pin(retire(client, registration, times, true, &progress)).await.0;
            deadline += step;
        }
        result.iter().flat_map(caveats).for_each(|caveat| self.log(&caveat));
        let id = &self.instance.id;
        // The next copy takes a fixed port itself.
        if let Ok(report) = &result
            && self.launch.flags.port() == Some(Port::Auto)
        {
            self.slot.set_relay(self.instance.port, &report.unaware);
        }
        let mut attempt = Attempt::Over(None);
        match result {
            // A silent balancer soon returns, or is lost and no longer waited for.
            Ok(report) if awaits_registry && report.unconfirmed.iter().any(is_silent) => {
                return Attempt::NotYet;
            }
            Ok(report) if report.outcome == BarrierOutcome::TimedOut => {
                let remedy = match deadline == limit {
                    true => "new requests cannot wait for longer; see --wait-time",
                    false if holds_requests => "a longer --deadline would also hold new requests for longer",
                    false => "raise --deadline of `run` or `install` to avoid that",
                };
                let deadline = humantime::format_duration(deadline);
                self.log(&format!("warning: stopping although it is not drained after {deadline}: {report}"));
                let open: Vec<_> = report.unconfirmed.iter().map(ToString::to_string).collect();
                let open = if open.is_empty() { report.to_string() } else { open.join(", ") };
                let cut = Cut::Overdue(format!("cut the drain of {id} after {deadline} ({remedy}): {open}"));
                attempt = Attempt::Over(Some(cut));
            }
            Ok(report) => {
                self.log(&format!("drained: {report}"));
                if is_replacement() && !how.has_successor && began.elapsed() < report.cache_time {
                    let time = humantime::format_duration(report.cache_time);
                    self.log(&format!("the drain lasts {time}, so that the caches of those clients expire"));
                    released.run_until_cancelled(sleep_until(began + report.cache_time)).await;
                }
                attempt = Attempt::Over((report.cut > 0).then_some(Cut::ByBalancers(report.cut)));
            }
            // Another process has the id, so the registry cannot tell when the requests of this one end.
            Err(error) if matches!(error.code(), Code::NotFound | Code::Superseded) => {
                let wait = humantime::format_duration(grace);
                self.log(&format!("{error}; waiting {wait} (--grace) for requests in flight"));
                sleep(grace).await;
            }
            Err(error) => attempt = self.unconfirmed(&error.to_string(), awaits_registry),
        }
        sleep(drain.saturating_sub(flux_client::DRAIN_MIN)).await;
        attempt
    }

    /// Logs why the registry has not confirmed the drain, and returns the result.
    fn unconfirmed(&self, why: &str, awaits_registry: bool) -> Attempt {
        if awaits_registry {
            self.progress(&format!("keeps running until it has a confirmed drain: {why}"));
            return Attempt::NotYet;
        }
        self.log(&format!("warning: stopping without a confirmed drain: {why}"));
        let id = &self.instance.id;
        Attempt::Over(Some(Cut::Unknown(format!(
            "may have cut requests at {id}, because its drain was not confirmed"
        ))))
    }

    /// Deregisters before the program stops. The balancers then know that its exit does not complete a response whose
    /// only end is the close of its connection.
    pub async fn announce_cut(&mut self) {
        self.deregister().await;
        self.relation = Relation::None;
        // The drain barrier needs a record, so it cannot confirm that the balancers have seen the removal.
        sleep(flux_client::DRAIN_MIN).await;
    }

    pub async fn deregister(&mut self) {
        self.settle().await;
        if let Some((reg_rev, cause)) = self.reg_rev().zip(self.cause_of_end.as_deref()) {
            // This gives the history the reason. The call below repeats it, and reports a failure.
            let client = self.session.client.because(cause);
            let _ = Box::pin(client.deregister(&self.instance.id, Some(reg_rev))).await;
        }
        if let Some(registration) = self.registration()
            && let Err(error) = registration.deregister().await
        {
            self.log(&format!("warning: cannot deregister, so the lease will expire instead: {error}"));
        }
    }
}

fn is_silent(participant: &Unconfirmed) -> bool {
    matches!(participant.cause, Cause::Unreachable | Cause::NoReport)
}
