//! Served: a request of an allowed client fails only for a reason that [`Excuse`] lists.

use std::collections::BTreeMap;
use std::ops::Range;

use super::model::{PROPAGATION, View, caught_up, concluded, overlap, separates, stops_first};
use super::verdicts::{Excuse, Verdicts};
use crate::site_log::{
    Access, Action, At, Client, Command, Damage, Effect, Fault, Flaw, Host, Page, Process, REQUEST_TIMEOUT,
    Request, Role, SECOND, Service, Setting, SiteLog, State,
};

/// The tolerance for the order of two events that different processes observe.
const SLACK: u64 = 2 * SECOND;
/// The time until a crashed copy is replaced: the supervisor's longest delay, a slow start and a health check.
const REPLACEMENT: u64 = 20 * SECOND;
/// The time until health checks have noticed that a link is cut, or that it works again.
const DETECTION: u64 = 20 * SECOND;
/// Failures that are closer together than this are reported as one violation.
const GAP: u64 = 5 * SECOND;

/// Reports the violations, and returns the failed requests that the operator has not ordered to fail.
pub(super) fn check<'a>(log: &'a SiteLog, verdicts: &mut Verdicts) -> Vec<&'a Request> {
    let mut harmed = Vec::new();
    let mut unexcused: BTreeMap<(Host, Service), Vec<&Request>> = BTreeMap::new();
    for request in log.requests.iter().filter(|it| it.client != Client::Outsider && !it.is_served()) {
        let Some(service) = request.page.service() else { continue };
        let failure = Failure { log, request, service };
        let excuse = failure.excuse();
        if excuse != Some(Excuse::Ordered) {
            harmed.push(request);
        }
        match excuse {
            Some(excuse) => *verdicts.excused.entry(excuse).or_default() += 1,
            None => unexcused.entry((request.balancer, service)).or_default().push(request),
        }
    }
    for ((balancer, service), mut requests) in unexcused {
        requests.sort_by_key(|request| request.during.start);
        for run in requests.chunk_by(|one, next| next.during.start < one.during.start + GAP) {
            let (first, end) = (run[0], run.iter().map(|it| it.during.end).max().unwrap_or_default());
            let what = format!(
                "{} failed {} requests for {service} between {} and {}, the first with {} {}",
                Role::Balancer(balancer),
                run.len(),
                At(first.during.start),
                At(end),
                first.status.map_or("no response:".to_owned(), |status| status.to_string()),
                first.error
            );
            verdicts.report("Served", Some(first.during.start.saturating_sub(SECOND)..end), what);
        }
    }
    harmed
}

struct Failure<'a> {
    log: &'a SiteLog,
    request: &'a Request,
    service: Service,
}

impl Failure<'_> {
    fn excuse(&self) -> Option<Excuse> {
        let copy = self.request.copy.map(|copy| &self.log.copies[copy]);
        let commands = || self.log.commands.iter();
        if copy.is_some_and(|copy| Flaw::of(&copy.version) == Some(Flaw::Fails)) {
            Some(Excuse::BrokenRelease)
        } else if self.is_ordered() {
            Some(Excuse::Ordered)
        } else if self.log.faults.iter().any(|fault| self.follows_crash_of_balancer(fault)) {
            Some(Excuse::BalancerCrashed)
        } else if self.log.faults.iter().any(|fault| self.meets_faulty_link(fault)) {
            Some(Excuse::CopyUnreachable)
        } else if self.log.copies.iter().any(|copy| self.follows_crash_of(copy)) {
            Some(Excuse::CopyCrashed)
        } else {
            commands().any(|command| self.is_ignored_by(command)).then_some(Excuse::BalancerIgnored)
        }
    }

    fn balancer(&self) -> Role {
        Role::Balancer(self.request.balancer)
    }

    fn view(&self) -> View<'_> {
        View {
            log: self.log,
            service: self.service,
            observer: self.balancer(),
            during: self.request.during.clone(),
        }
    }

    fn waited(&self) -> u64 {
        self.request.during.end - self.request.during.start
    }

    fn is_ordered(&self) -> bool {
        let (view, status) = (self.view(), self.request.status);
        let is_refused_by = |state: &State| match state {
            State::Running => false,
            State::Paused { max_hold_s } => self.waited() >= (max_hold_s * SECOND).min(REQUEST_TIMEOUT),
            State::Stopped => status == Some(503),
        };
        let lacks_route = |setting| match (self.request.page, setting) {
            (Page::Guarded(Service::Pay), Setting::Access(access)) => Some(access == Access::NoRoute),
            (Page::Internal, Setting::Internal(is_internal)) => Some(!is_internal),
            _ => None,
        };
        let has_no_route_at_first = self.request.page == Page::Guarded(Service::Pay);
        view.states().values.iter().any(is_refused_by)
            || status == Some(404) && view.possible(has_no_route_at_first, lacks_route).values.contains(&true)
            || status == Some(503)
                && (1..=self.log.layout.placement(self.service).hosts).all(|it| view.may_be_drained(it))
            || self.waited() >= REQUEST_TIMEOUT && self.is_held_by_deploy(&self.request.during)
    }

    /// The period from the start of a replacement until the balancer must know its end.
    fn period_of(&self, command: &Command) -> Range<u64> {
        let end = concluded(self.log, self.service, command);
        command.during.start..caught_up(self.log, &[self.balancer()], end, PROPAGATION)
    }

    fn is_held_by_deploy(&self, during: &Range<u64>) -> bool {
        let mut holding = self.log.commands.iter().filter(|it| stops_first(self.log, self.service, it));
        holding.any(|command| overlap(&self.period_of(command), during))
    }

    /// Copies that can overlap must be kept for a lost balancer in any case. A rollback is never refused for one.
    fn is_ignored_by(&self, command: &Command) -> bool {
        let overrides = stops_first(self.log, self.service, command)
            && (command.has("--ignore-lost-balancers") || command.action == Action::Rollback(self.service));
        let is_cut_off = |fault: &Fault| {
            let until_back = fault.during.start..caught_up(self.log, &[self.balancer()], fault.during.end, 0);
            separates(&fault.effect, self.balancer()) && overlap(&until_back, &self.request.during)
        };
        overrides
            && !command.was_refused()
            && overlap(&self.period_of(command), &self.request.during)
            && self.log.faults.iter().any(is_cut_off)
    }

    /// The responses of the service through the same balancer, with the copies that made them.
    fn responses(&self) -> impl Iterator<Item = (&Request, &Process)> {
        let same =
            self.log.requests.iter().filter(|it| it.balancer == self.request.balancer && it.is_served());
        let with_copy = same.filter_map(|request| Some((request, &self.log.copies[request.copy?])));
        with_copy.filter(|(_, copy)| copy.service == self.service)
    }

    /// Returns whether the balancer used one of these copies both shortly before and shortly after the request, and no
    /// operator has drained it in between.
    fn has_in_rotation(&self, is_such: impl Fn(&Process) -> bool) -> bool {
        let Range { start, end } = self.request.during;
        let is_such = |copy: &Process| is_such(copy) && !self.view().may_be_drained(copy.host);
        let used = |period: Range<u64>| -> Vec<Option<usize>> {
            let within =
                self.responses().filter(|(it, copy)| period.contains(&it.during.start) && is_such(copy));
            within.map(|(request, _)| request.copy).collect()
        };
        let (before, after) = (used(start.saturating_sub(SLACK)..start), used(end..end + SLACK));
        before.iter().any(|copy| after.contains(copy))
    }

    fn follows_crash_of_balancer(&self, fault: &Fault) -> bool {
        let Range { start, end } = fault.during;
        fault.effect.kills(self.balancer())
            && overlap(&(start..caught_up(self.log, &[self.balancer()], end, 0)), &self.request.during)
            && !self.responses().any(|(it, _)| {
                it.during.start > start && it.during.end < self.request.during.start && it.during.end > end
            })
    }

    fn meets_faulty_link(&self, fault: &Fault) -> bool {
        let Effect::Links(damage, links) = &fault.effect else { return false };
        let is_faulty = |host: Host| {
            let (balancer, services) = (self.balancer(), Role::Services(host));
            links.contains(&(balancer, services)) || links.contains(&(services, balancer))
        };
        let Range { start, end } = fault.during;
        // Health checks can pass on a link that is slow or loses only large packets.
        let is_detected = *damage == Damage::Cut && self.request.during.start > start + DETECTION;
        (1..=self.log.layout.placement(self.service).hosts).any(is_faulty)
            && overlap(&(start..end + DETECTION), &self.request.during)
            && !(is_detected && self.has_in_rotation(|copy| !is_faulty(copy.host)))
    }

    fn follows_crash_of(&self, copy: &Process) -> bool {
        let Some(crashed) = copy.ended.filter(|_| copy.service == self.service) else { return false };
        let Some(restartable) = restartable(self.log, copy) else { return false };
        let is_in_flight = overlap(&(crashed.saturating_sub(SLACK)..crashed + SLACK), &self.request.during);
        if is_in_flight {
            // A request is retried only within its version.
            return self.request.is_post
                || !self.has_in_rotation(|it| it.version == copy.version && it != copy);
        }
        let known =
            caught_up(self.log, &[self.balancer(), Role::Services(copy.host)], restartable, REPLACEMENT);
        // On the same port, the crashed copy's record can reach the replacement before its registration and its first check.
        let is_known = |it: &Process, at: u64| it.port != copy.port || at > it.started + SLACK;
        let is_replacement = |(response, it): (&Request, &Process)| {
            let Range { start, end } = response.during;
            it.host == copy.host
                && it.started > crashed
                && is_known(it, start)
                && end < self.request.during.start
        };
        overlap(&(crashed..known), &self.request.during)
            && !self.responses().any(is_replacement)
            && !self.has_in_rotation(|it| is_known(it, self.request.during.start))
    }
}

/// If `copy` has crashed or was killed by a fault, returns the time from which a supervisor can replace it.
pub(super) fn restartable(log: &SiteLog, copy: &Process) -> Option<u64> {
    let ended = copy.ended?;
    let kills = |fault: &&Fault| {
        let hits = fault.effect.kills(Role::Services(copy.host))
            || fault.effect == Effect::KillCopies(copy.service, copy.host);
        hits && (fault.during.start..fault.during.end + SLACK).contains(&ended)
    };
    log.faults.iter().find(kills).map(|fault| fault.during.end).or(copy.has_crashed.then_some(ended))
}
