//! Finds the excuse for a request that has failed.

use std::ops::Range;

use super::model::{PROPAGATION, View, caught_up, concluded, overlap, stops_first};
use super::verdicts::Excuse;
use crate::site_log::{
    Access, Action, Command, DRAIN_GRACE, Damage, Effect, Ending, Fault, Flaw, Host, Kind, Page, Process,
    RECONNECT_AFTER, REQUEST_TIMEOUT, Request, Role, SECOND, Service, Session, Setting, SiteLog, State,
};

/// The tolerance for the order of two events that different processes observe.
const SLACK: u64 = 2 * SECOND;
/// The time until a crashed copy is replaced: the supervisor's longest delay, a slow start and a health check.
const REPLACEMENT: u64 = 20 * SECOND;
/// The time until health checks have noticed that a link is cut, or that it works again.
const DETECTION: u64 = 20 * SECOND;
/// The time that a balancer may take from its last response to its exit, in which it leaves the roster and saves its state.
const EXIT: u64 = 4 * SECOND;
/// The time that a balancer gives a stream to close, before it aborts the stream.
const CLOSING: u64 = 5 * SECOND;
/// The time by which a timer of the balancer may seem early, because it reads a coarse clock.
const TIMER_ERROR: u64 = SECOND / 10;
/// The time for which a pick waits for an instance, which is the SDK's default call timeout.
const PICK_TIMEOUT: u64 = 5 * SECOND;

pub(super) fn excuse(log: &SiteLog, request: &Request, service: Service) -> Option<Excuse> {
    let failure = Failure { log, request, service };
    match (request.status, request.session) {
        _ if request.via == Role::Caller => failure.excuse_for_call(),
        (Some(200), _) => failure.excuse_for_cut(),
        (Some(401), Some(session)) => failure.may_have_moved(session).then_some(Excuse::SessionMoved),
        _ => failure.excuse_for_error(),
    }
}

struct Failure<'a> {
    log: &'a SiteLog,
    request: &'a Request,
    service: Service,
}

impl Failure<'_> {
    /// For a request of the caller. Once it has picked a copy, only that copy can explain a failure.
    fn excuse_for_call(&self) -> Option<Excuse> {
        match self.log.copy_of(self.request) {
            _ if self.is_from_broken_release() => Some(Excuse::BrokenRelease),
            Some(copy) if self.is_open_at_crash_of(copy) => Some(Excuse::PickCrashed),
            Some(copy) => self.follows_crash_of(copy).then_some(Excuse::CopyCrashed),
            None if self.request.lasted() < PICK_TIMEOUT => None,
            None if self.may_all_be_drained() || self.is_held_by_deploy(&self.request.during) => {
                Some(Excuse::Ordered)
            }
            None => self.log.copies.iter().any(|it| self.follows_crash_of(it)).then_some(Excuse::CopyCrashed),
        }
    }

    fn is_from_broken_release(&self) -> bool {
        self.request.copy.is_some_and(|copy| Flaw::of(&self.log.copies[copy].version) == Some(Flaw::Fails))
    }

    fn may_all_be_drained(&self) -> bool {
        self.log.layout.hosts_of(self.service).all(|host| self.view().may_be_drained(host))
    }

    /// For a request that got an error or no response.
    fn excuse_for_error(&self) -> Option<Excuse> {
        let commands = || self.log.commands.iter();
        if self.is_from_broken_release() {
            Some(Excuse::BrokenRelease)
        } else if self.is_ordered() {
            Some(Excuse::Ordered)
        } else if self.log.faults.iter().any(|fault| self.follows_crash_of_balancer(fault)) {
            Some(Excuse::BalancerCrashed)
        } else if self.log.faults.iter().any(|fault| self.meets_closed_listener(fault)) {
            Some(Excuse::BalancerRestarted)
        } else if self.is_past_deadline() {
            Some(Excuse::PastDeadline)
        } else if self.log.faults.iter().any(|fault| self.meets_faulty_link(fault)) {
            Some(Excuse::CopyUnreachable)
        } else if self.log.copies.iter().any(|copy| self.follows_crash_of(copy)) {
            Some(Excuse::CopyCrashed)
        } else {
            commands().any(|command| self.is_ignored_by(command)).then_some(Excuse::BalancerIgnored)
        }
    }

    /// For a response that had begun. Only what happened to its own copy, link or balancer can explain its end.
    fn excuse_for_cut(&self) -> Option<Excuse> {
        let copy = self.log.copy_of(self.request)?;
        let during = &self.request.during;
        let kills_balancer = |it: &Fault| it.effect.kills(self.request.via) && overlap(&it.during, during);
        if self.log.faults.iter().any(kills_balancer) {
            Some(Excuse::BalancerCrashed)
        } else if self.is_open_at_crash_of(copy) {
            Some(Excuse::CopyCrashed)
        } else if self.request.kind.reconnects() && self.may_have_to_reconnect(copy) {
            Some(Excuse::Reconnects)
        } else if !self.request.kind.reconnects() && self.is_past_deadline() {
            Some(Excuse::PastDeadline)
        } else if self.has_faulty_link(copy.host, during) {
            Some(Excuse::CopyUnreachable)
        } else if self.request.ending == Ending::TimedOut && self.is_ordered() {
            Some(Excuse::Ordered)
        } else {
            self.log.commands.iter().any(|it| self.is_ignored_by(it)).then_some(Excuse::BalancerIgnored)
        }
    }

    fn restarts(&self) -> impl Iterator<Item = &Range<u64>> {
        self.log.faults.iter().filter(|fault| self.is_restart(fault)).map(|fault| &fault.during)
    }

    /// Returns whether the balancer may see `copy` as draining or removed at some moment of the period.
    fn may_drain(&self, copy: &Process, during: &Range<u64>) -> bool {
        let view = View { during: during.clone(), ..self.view() };
        // A command that found the registry unavailable counts only if a copy has started or ended since.
        let may_have_begun = |command: &Command| {
            let since = command.during.start..during.end + self.log.layout.deadline_s * SECOND + SLACK;
            let has_changed = |it: &Process| {
                since.contains(&it.started) || it.ended.is_some_and(|ended| since.contains(&ended))
            };
            match command.exit {
                Some(4) => self.log.copies.iter().any(|it| it.service == self.service && has_changed(it)),
                _ => !command.was_refused(),
            }
        };
        let replaces = |it: &Command| {
            it.replaces(self.service) && may_have_begun(it) && overlap(&self.period_of(it), during)
        };
        // The lease may expire, or the host may catch up with a deploy that it has missed.
        let services = Role::Services(copy.host);
        let cuts_off = |it: &Fault| {
            let known = caught_up(self.log, &[self.request.via, services], it.during.end, 0);
            it.effect.separates(services) && overlap(&(it.during.start..known), during)
        };
        view.may_be_drained(copy.host)
            || self.log.commands.iter().any(replaces)
            || self.log.faults.iter().any(cuts_off)
    }

    /// Returns whether the request has had `time` since its copy may have begun to drain, or its service to pause.
    fn has_outlasted(&self, copy: &Process, time: u64) -> bool {
        let Range { start, end } = self.request.during;
        // The drain must have lasted from then until the balancer began to close the request.
        let may_drain_at = |time: u64| {
            let during = start.max(time.saturating_sub(SLACK))..time;
            let states = View { during: during.clone(), ..self.view() }.states();
            states.values.iter().any(|it| *it != State::Running) || self.may_drain(copy, &during)
        };
        self.request.lasted() >= time && may_drain_at(end - time) && may_drain_at(end - time.min(CLOSING))
    }

    fn may_have_to_reconnect(&self, copy: &Process) -> bool {
        let end = self.request.during.end;
        let lately = end.saturating_sub(SLACK)..end;
        // If a deploy stops first, the time for which a connection was idle before the drain counts too.
        let query = self.log.deliveries_of(self.request).last();
        let has_idled = self.request.kind == Kind::IdleConnection
            && query.is_some_and(|query| end + TIMER_ERROR >= query.at + RECONNECT_AFTER);
        has_idled && self.is_held_by_deploy(&lately) && self.may_drain(copy, &lately)
            || self.restarts().any(|restart| overlap(restart, &self.request.during))
            || self.has_outlasted(copy, RECONNECT_AFTER - TIMER_ERROR)
    }

    /// Returns whether the request was still open when its balancer or its copy had waited for as long as it must.
    fn is_past_deadline(&self) -> bool {
        let during = &self.request.during;
        // A drain begins a moment before the balancer sends its last request.
        let deadline = self.log.layout.deadline_s * SECOND - SECOND;
        let outlasts = |restart: &Range<u64>| {
            during.start < restart.start + SLACK && during.end >= restart.start + DRAIN_GRACE
        };
        self.restarts().any(outlasts)
            || self.log.copy_of(self.request).is_some_and(|copy| self.has_outlasted(copy, deadline))
    }

    fn may_have_moved(&self, session: Session) -> bool {
        let copy = &self.log.copies[session.copy];
        let during = session.began..self.request.during.end;
        let has_crashed = restartable(self.log, copy).is_some() && !copy.runs_at(during.end + SLACK);
        has_crashed || self.may_drain(copy, &during) || self.has_faulty_link(copy.host, &during)
    }

    fn has_faulty_link(&self, host: Host, during: &Range<u64>) -> bool {
        let mut faults = self.log.faults.iter().filter(|fault| self.damages_link(fault, host));
        faults.any(|fault| overlap(&(fault.during.start..fault.during.end + DETECTION), during))
    }

    fn damages_link(&self, fault: &Fault, host: Host) -> bool {
        let Effect::Links(_, links) = &fault.effect else { return false };
        let services = Role::Services(host);
        links.contains(&(self.request.via, services)) || links.contains(&(services, self.request.via))
    }

    /// A balancer that restarts accepts no connection while it finishes its requests, and until it has started again.
    /// It must not prolong that time for clients that reconnect.
    fn meets_closed_listener(&self, fault: &Fault) -> bool {
        let is_refused = self.request.status.is_none() && self.log.copy_of(self.request).is_none();
        if !self.is_restart(fault) || !is_refused || !self.is_before_return(fault) {
            return false;
        }
        let Range { start, end } = fault.during;
        let awaited = self.log.requests.iter().filter(|it| {
            let is_stream = it.kind.reconnects() && it.status.is_some();
            it.via == self.request.via && it.during.start < start + SECOND && !is_stream
        });
        let finished = awaited.map(|it| it.during.end).fold(start, u64::max);
        self.request.during.start < finished + EXIT || self.request.during.end >= end
    }

    fn is_restart(&self, fault: &Fault) -> bool {
        matches!(fault.effect, Effect::Restart(host) if Role::Balancer(host) == self.request.via)
    }

    fn view(&self) -> View<'_> {
        View {
            log: self.log,
            service: self.service,
            observer: self.request.via,
            during: self.request.during.clone(),
        }
    }

    fn is_ordered(&self) -> bool {
        let view = self.view();
        // A TCP port can only refuse or close the connection, and so can a balancer that does not read an upload.
        let may_lack_status = self.request.kind.is_tcp() || self.request.kind == Kind::Upload;
        let is_closed = may_lack_status && self.request.status.is_none();
        let got = |status| {
            self.log.copy_of(self.request).is_none() && is_closed || self.request.status == Some(status)
        };
        let is_refused_by = |state: &State| match state {
            State::Running => false,
            State::Paused { max_hold_s } => {
                self.request.lasted() >= (max_hold_s * SECOND).min(REQUEST_TIMEOUT)
            }
            State::Stopped => got(503),
        };
        let lacks_route = |setting| match (self.request.page, setting) {
            (Page::Guarded(Service::Pay), Setting::Access(access)) => Some(access == Access::NoRoute),
            (Page::Internal, Setting::Internal(is_internal)) => Some(!is_internal),
            _ => None,
        };
        let has_no_route_at_first = self.request.page == Page::Guarded(Service::Pay);
        view.states().values.iter().any(is_refused_by)
            || got(404) && view.possible(has_no_route_at_first, lacks_route).values.contains(&true)
            || got(503) && self.may_all_be_drained()
            || self.request.lasted() >= REQUEST_TIMEOUT && self.is_held_by_deploy(&self.request.during)
    }

    /// The period from the start of a replacement until the balancer must know its end.
    fn period_of(&self, command: &Command) -> Range<u64> {
        let end = concluded(self.log, self.service, command);
        command.during.start..caught_up(self.log, &[self.request.via], end, PROPAGATION)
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
            let until_back =
                fault.during.start..caught_up(self.log, &[self.request.via], fault.during.end, 0);
            fault.effect.separates(self.request.via) && overlap(&until_back, &self.request.during)
        };
        overrides
            && !command.was_refused()
            && overlap(&self.period_of(command), &self.request.during)
            && self.log.faults.iter().any(is_cut_off)
    }

    /// The responses of the service through the same balancer, with the copies that made them.
    fn responses(&self) -> impl Iterator<Item = (&Request, &Process)> {
        let same = self.log.requests.iter().filter(|it| it.via == self.request.via && it.is_served());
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
        fault.effect.kills(self.request.via) && self.is_before_return(fault)
    }

    /// Returns whether the request met a balancer that `fault` had stopped, and that had not served the service since.
    fn is_before_return(&self, fault: &Fault) -> bool {
        let Range { start, end } = fault.during;
        overlap(&(start..caught_up(self.log, &[self.request.via], end, 0)), &self.request.during)
            && !self.responses().any(|(it, _)| {
                it.during.start > start && it.during.end < self.request.during.start && it.during.end > end
            })
    }

    fn meets_faulty_link(&self, fault: &Fault) -> bool {
        let Effect::Links(damage, _) = &fault.effect else { return false };
        let is_faulty = |host: Host| self.damages_link(fault, host);
        let Range { start, end } = fault.during;
        // Health checks can pass on a link that is slow or loses only large packets.
        let is_detected = *damage == Damage::Cut && self.request.during.start > start + DETECTION;
        self.log.layout.hosts_of(self.service).any(is_faulty)
            && overlap(&(start..end + DETECTION), &self.request.during)
            && !(is_detected && self.has_in_rotation(|copy| !is_faulty(copy.host)))
    }

    fn is_open_at_crash_of(&self, copy: &Process) -> bool {
        let is_open =
            |crashed: u64| overlap(&(crashed.saturating_sub(SLACK)..crashed + SLACK), &self.request.during);
        copy.service == self.service
            && copy.ended.is_some_and(is_open)
            && restartable(self.log, copy).is_some()
    }

    fn follows_crash_of(&self, copy: &Process) -> bool {
        let Some(crashed) = copy.ended.filter(|_| copy.service == self.service) else { return false };
        let Some(restartable) = restartable(self.log, copy) else { return false };
        if self.is_open_at_crash_of(copy) {
            if !self.request.kind.is_idempotent() {
                // The copy may have crashed before it could report the request.
                return self.log.copy_of(self.request).is_none_or(|it| it == copy);
            }
            // A request is repeated only once, and only within its version.
            let was_repeated_here = self.log.deliveries_of(self.request).len() > 1
                && self.log.copy_of(self.request) == Some(copy);
            return was_repeated_here
                || self.log.copies.iter().any(|it| it != copy && self.is_open_at_crash_of(it))
                || !self.has_in_rotation(|it| it.version == copy.version && it != copy);
        }
        let known =
            caught_up(self.log, &[self.request.via, Role::Services(copy.host)], restartable, REPLACEMENT);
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
