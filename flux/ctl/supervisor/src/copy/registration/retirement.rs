//! The end of a copy's record: its retirement, the drain barrier and its deregistration.

use std::time::Duration;

use flux_client::internal::{lengthen, response_timeout, retire};
use flux_client::{BarrierOutcome, BarrierReport, Code};
use flux_plan::Dismissal;
use flux_records::deadline::DrainDeadline;
use flux_records::supervision::JOB_TIME_MAX;
use flux_session::output::caveats;
use tokio::time::{sleep, timeout};

use super::{CopyRegistration, Relation};

/// How long a stop waits for a registration call in flight. Abandoning it could leave a record without a process.
const REGISTRATION_WAIT: Duration = Duration::from_secs(2);

/// How long a stop waits for the registration of a copy that may be serving. A drain outlasts an outage for as long.
const SUCCESSOR_WAIT: Duration = Duration::from_secs(10);

/// The time that requests have at a dismissed copy whose slot is served meanwhile. A response that keeps sending may be the
/// reason for its silence, and the balancers' own timeouts end the requests that make no progress.
const DISMISSED_DRAIN_TIME: Duration = JOB_TIME_MAX;

/// The result of a drain.
pub(crate) enum Drained {
    /// The copy has never been registered, and no balancer knows its address.
    Unregistered,
    /// The barrier has waited for all participants but these. The number is that of the requests that the balancers have cut.
    Without(PassedOver, u32),
    /// A balancer may still have requests for the copy.
    Partly(Option<Cut>),
    /// The registry has failed, and the drain must be repeated. See [`Drain::awaits_registry`].
    NotYet,
}

/// The participants for which a drain has not waited.
#[derive(Default)]
pub(crate) struct PassedOver {
    /// The ids of the lost ones.
    pub lost: Vec<String>,
    /// The names of the stopped balancers.
    pub stopped: Vec<String>,
}

impl PassedOver {
    fn by(report: &BarrierReport) -> PassedOver {
        PassedOver {
            lost: report.lost.iter().map(|lost| lost.id.clone()).collect(),
            stopped: report.stopped.clone(),
        }
    }
}

/// The requests that a stop will cut, with a sentence about them.
pub(crate) enum Cut {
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
    /// Whether the balancers hold the service's new requests until the copy has been replaced.
    pub holds_requests: bool,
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

    pub async fn drain(
        &mut self,
        Drain { force, holds_requests, awaits_registry, dismissal, blocks_slot }: Drain,
    ) -> Drained {
        self.is_hung = dismissal == Some(Dismissal::Hung);
        // The copy may be serving, and the drain needs a record of its own.
        if matches!(self.relation, Relation::Predecessor | Relation::Lapsed) {
            let _ = timeout(SUCCESSOR_WAIT, Box::pin(self.register())).await; // a failure is reported below
        }
        self.settle().await;
        let registration = match &self.relation {
            Relation::None => return Drained::Unregistered,
            Relation::Predecessor | Relation::Lapsed => {
                return self.unconfirmed("the copy cannot register", awaits_registry);
            }
            Relation::Own(registration) => registration,
        };
        let (grace, drain) = (self.launch.flags.short_grace(), self.launch.flags.drain);
        self.log("draining");
        let progress = |report: &BarrierReport| self.progress(&report.to_string());
        let limit = if holds_requests { DrainDeadline::HELD_MAX } else { Duration::MAX };
        let times = (self.launch.flags.deadline(), limit);
        let client = &self.session.client;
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
        result.iter().flat_map(caveats).for_each(|caveat| self.log(&caveat));
        let id = &self.instance.id;
        let mut drained = match &result {
            Ok(report) if report.is_confirmed() => Drained::Without(PassedOver::by(report), report.cut),
            _ => Drained::Partly(None),
        };
        match result {
            Ok(report) if report.outcome == BarrierOutcome::TimedOut => {
                let remedy = match deadline == limit {
                    true => "--stop-first cannot hold new requests for longer",
                    false if holds_requests => "a longer --deadline would also hold new requests for longer",
                    false => "raise --deadline of `run` or `install` to avoid that",
                };
                let deadline = humantime::format_duration(deadline);
                self.log(&format!("warning: stopping although it is not drained after {deadline}: {report}"));
                let open: Vec<_> = report.unconfirmed.iter().map(ToString::to_string).collect();
                let open = if open.is_empty() { report.to_string() } else { open.join(", ") };
                let cut = Cut::Overdue(format!("cut the drain of {id} after {deadline} ({remedy}): {open}"));
                drained = Drained::Partly(Some(cut));
            }
            Ok(report) => self.log(&format!("drained: {report}")),
            // Another process has the id, so the registry cannot tell when the requests of this one end.
            Err(error) if matches!(error.code(), Code::NotFound | Code::Superseded) => {
                let wait = humantime::format_duration(grace);
                self.log(&format!("{error}; waiting {wait} (--grace) for requests in flight"));
                sleep(grace).await;
            }
            Err(error) => drained = self.unconfirmed(&error.to_string(), awaits_registry),
        }
        sleep(drain.saturating_sub(flux_client::DRAIN_MIN)).await;
        drained
    }

    /// Logs why the registry has not confirmed the drain, and returns the result.
    fn unconfirmed(&self, why: &str, awaits_registry: bool) -> Drained {
        if awaits_registry {
            self.progress(&format!("keeps running until it has a confirmed drain: {why}"));
            return Drained::NotYet;
        }
        self.log(&format!("warning: stopping without a confirmed drain: {why}"));
        let id = &self.instance.id;
        Drained::Partly(Some(Cut::Unknown(format!(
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
        if let Some(reg_rev) = self.reg_rev().filter(|_| self.is_hung) {
            // This gives the history the reason. The call below repeats it, and reports a failure.
            let client = self.session.client.because("replaced, because it hung");
            let _ = Box::pin(client.deregister(&self.instance.id, Some(reg_rev))).await;
        }
        if let Some(registration) = self.registration()
            && let Err(error) = registration.deregister().await
        {
            self.log(&format!("warning: cannot deregister, so the lease will expire instead: {error}"));
        }
    }
}
