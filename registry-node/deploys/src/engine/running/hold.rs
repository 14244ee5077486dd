//! Decides whether the evidence lets a deploy go on once a hold is over.

use std::time::Duration;

use flux_records::observations::Responses;
use registry_catalog::deploys::Phase;

use crate::engine::{
    judge::{Doubt, KINDS, Measured, OTHER, SAFE, SLOW_SHARE, WARM_UP, WarmUp},
    record::Deploy,
};

/// How much longer a hold may last.
const EXTENSION_MAX: Duration = Duration::from_secs(300);
/// The last step waits this many further holds for requests, and at least until one that hangs has been reported.
const FURTHER_HOLDS: u32 = 3;
const HANG_REPORTED_AFTER: Duration = Duration::from_secs(8);
/// The number of successes that show a kind of request to work.
const SUCCESSES_MIN: u64 = 3;
/// The same in the last step, for a version that has failed a request.
const SUCCESSES_AFTER_FAILURE: u64 = 10;

/// What follows a hold.
pub enum Verdict {
    Pass,
    /// The hold goes on, and waits for this.
    Extend(String),
    /// The deploy waits for a person or for more evidence, for this reason.
    Await(String),
}

/// A stage whose planned hold is over.
pub struct Hold<'a> {
    pub deploy: &'a Deploy,
    /// The counts of the stage.
    pub measured: &'a Measured,
    pub warm_up: &'a WarmUp,
    /// The kinds of request that an earlier leader doubted in this stage. Its counts are lost.
    pub inherited: [bool; 2],
    pub now: Duration,
    /// The time since the planned end.
    pub overtime: Duration,
}

impl Hold<'_> {
    /// Returns why the new version looks worse, if it does.
    pub fn doubt(&self) -> Option<Doubt> {
        let (Hold { deploy, measured, .. }, (from, to)) = (self, self.deploy.names());
        let of_kind = |kind: usize| {
            let evidence = if self.inherited[kind] && self.passed(kind) < SUCCESSES_MIN {
                format!("{to} looked worse than {from} before the registry's leader changed")
            } else if self.is_last() && self.since_timeout(kind).is_some_and(|(_, served)| served == 0) {
                format!("{to} did not respond in time to its first requests, and has served none since")
            } else {
                return None;
            };
            Some(Doubt { kind, evidence })
        };
        // A first version has nothing to be worse than.
        measured.doubt(deploy).or_else(|| KINDS.into_iter().find_map(of_kind)).filter(|_| !deploy.is_first())
    }

    /// `doubt` is the result of [`Hold::doubt`].
    pub fn decide(&self, doubt: Option<Doubt>) -> Verdict {
        let (deploy, plan, (_, to)) = (self.deploy, &self.deploy.plan, self.deploy.names());
        let may_extend = self.overtime < EXTENSION_MAX && !deploy.awaits_promotion;
        let requests = deploy.requests() + self.measured.totals().1.attempts;
        // The gate is the last step at which the old version has requests, unless there is no such step.
        let gate = plan.steps.iter().rev().nth(1).copied().unwrap_or(100);
        let at_gate = match deploy.is_renewal() && !deploy.is_direct() {
            true => deploy.stage().phase == Phase::Trial,
            false => (deploy.stage().phase, deploy.stage().share) == (Phase::Steps, gate),
        };
        if let Some(Doubt { evidence, .. }) = doubt {
            match may_extend {
                true => Verdict::Extend(format!("more requests, because {evidence}")),
                false => Verdict::Await(format!("it may be worse: {evidence}")),
            }
        } else if at_gate && requests < plan.min_requests.into() {
            Verdict::Await(format!(
                "{to} has had {requests} of the {} requests that it needs",
                plan.min_requests
            ))
        } else if at_gate && plan.manual {
            Verdict::Await("the deploy is manual".to_owned())
        } else if self.overtime >= EXTENSION_MAX || plan.hold_ms == 0 {
            Verdict::Pass
        } else if self.is_warming_up() {
            Verdict::Extend(format!("{to} to warm up"))
        } else if self.is_last()
            && (self.expects_requests(SAFE) || self.expects_requests(OTHER) || self.may_fail_again())
        {
            Verdict::Extend(format!("requests that show whether {to} works"))
        } else {
            Verdict::Pass
        }
    }

    /// Returns the requests of this stage that the new version has neither failed nor refused. Unlike its successes, older
    /// balancers report them too.
    fn passed(&self, kind: usize) -> u64 {
        let (new, responses) = (self.measured.new[kind], self.measured.observed.responses[kind]);
        new.attempts.saturating_sub(new.failures).saturating_sub(responses.refused)
    }

    fn is_last(&self) -> bool {
        (self.deploy.stage().phase, self.deploy.stage().share) == (Phase::Steps, 100)
    }

    /// Returns how long the hold waits for requests that may never come.
    fn patience(&self) -> Duration {
        (Duration::from_millis(self.deploy.plan.hold_ms.into()) * FURTHER_HOLDS).max(HANG_REPORTED_AFTER)
    }

    /// Returns the time since the last timeout that was excused, and the number of requests served after it.
    fn since_timeout(&self, kind: usize) -> Option<(Duration, u64)> {
        let (at, since) = self.warm_up.last_timeouts[kind]?;
        let has_visitors = served(self.measured.so_far(self.deploy, kind).0) > 0;
        Some((self.now - at, served(since) + if has_visitors { 0 } else { since.refused }))
    }

    /// Returns whether it is too early to tell a slow start from a slow version.
    fn is_warming_up(&self) -> bool {
        let Measured { cold_timed, timed, .. } = self.measured;
        let was_slow = cold_timed.failure_share() > SLOW_SHARE && timed.attempts < SUCCESSES_MIN;
        let mut timeouts = KINDS.into_iter().filter_map(|kind| self.since_timeout(kind));
        (was_slow && self.overtime < WARM_UP + self.patience())
            || timeouts
                .any(|(ago, served)| ago < if served < SUCCESSES_MIN { WARM_UP } else { HANG_REPORTED_AFTER })
    }

    /// Returns whether the new version has failed a request, and has served too few in this stage to outweigh that.
    fn may_fail_again(&self) -> bool {
        let Hold { deploy, measured, warm_up, .. } = self;
        let has_failed = measured.totals().1.failures > 0
            || deploy.stages.iter().any(|stage| stage.new.failures > 0)
            || warm_up.last_timeouts.iter().any(Option::is_some);
        let count = self.passed(SAFE).saturating_add(self.passed(OTHER));
        has_failed && count < SUCCESSES_AFTER_FAILURE && self.overtime < self.patience()
    }

    /// Returns whether the service has requests of `kind`, of which the new version has yet to serve a few.
    fn expects_requests(&self, kind: usize) -> bool {
        let ((old, new), observed) = (self.measured.so_far(self.deploy, kind), &self.measured.observed);
        let lacks =
            new.succeeded < old.succeeded.min(SUCCESSES_MIN) || served(new) < served(old).min(SUCCESSES_MIN);
        let Responses { refused, redirected, .. } = observed.responses[kind];
        // A busy scanner can crowd the visitors out of the sample.
        let is_crowded = observed.unserved > 0 && refused + redirected > 2 * observed.unserved;
        if new.succeeded == 0 && new.silent > 0 && old.silent == 0 {
            self.overtime < WARM_UP + self.patience()
        } else {
            lacks && (self.overtime < self.patience() || (kind == SAFE && new.succeeded == 0 && is_crowded))
        }
    }
}

fn served(responses: Responses) -> u64 {
    responses.succeeded + responses.redirected
}
