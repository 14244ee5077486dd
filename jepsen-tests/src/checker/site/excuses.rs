//! Finds the excuse for a request that has failed.

use std::ops::Range;

use super::drains::{has_guard_failed, is_drained_by_order};
use super::model::{
    PROPAGATION, SLACK, View, absences, caught_up, concluded, overlap, restartable, stops_first,
};
use super::verdicts::Excuse;
use crate::site_log::{
    Access, Action, Command, DRAIN_GRACE, Damage, Departure, Effect, Ending, Fault, Flaw, Host, HostState,
    Kind, LEASE, MAIL_HOSTS, PART_INTERVAL, Page, Process, RECONNECT_AFTER, REQUEST_TIMEOUT, Request, Role,
    SECOND, Service, Session, Setting, SiteLog, State,
};

/// The time until a crashed copy is replaced: the supervisor's longest delay, a slow start and a health check.
const REPLACEMENT: u64 = 20 * SECOND;
/// The time for which requests wait after a crash.
const CRASH_WAIT: u64 = 15 * SECOND;
/// The time until the substitute of a hung copy serves.
const SUBSTITUTION: u64 = 60 * SECOND;
/// The time until health checks have noticed that a link is cut, or that it works again.
const DETECTION: u64 = 20 * SECOND;
/// The time that a balancer may take from its last response to its exit, in which it leaves the roster and saves its state.
const EXIT: u64 = 4 * SECOND;
/// The time that a balancer gives a stream to close, before it aborts the stream.
const CLOSING: u64 = 5 * SECOND;
/// The last part of a drain, in which a busy TCP connection closes once its query has a response.
const LAST_QUERIES: u64 = 5 * SECOND;
/// The least time of a TCP connection that a copy gets during its drain.
const LATE_CONNECTION: u64 = 4 * SECOND;
/// The time by which a timer of the balancer may seem early, because it reads a coarse clock.
const TIMER_ERROR: u64 = SECOND / 10;
/// The time for which a pick waits for an instance, which is the SDK's default call timeout.
const PICK_TIMEOUT: u64 = 5 * SECOND;

pub(super) fn excuse(log: &SiteLog, request: &Request, service: Service) -> Option<Excuse> {
    let failure = Failure { log, request, service };
    match (request.status, request.session) {
        _ if request.ending == Ending::Foreign => {
            may_reach_reused_port(log, request).then_some(Excuse::PortReused)
        }
        _ if log.copies.iter().any(|copy| failure.follows_hang_of(copy)) => Some(Excuse::CopyHung),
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
            Some(copy) if self.precedes_notice_of_crash(copy) => Some(Excuse::PickCrashed),
            _ if self.log.faults.iter().any(|fault| self.has_picked_port_at_end_of_reuse(fault)) => {
                Some(Excuse::PortReused)
            }
            _ if self.is_call_refused_by_order() => Some(Excuse::Ordered),
            Some(copy) if self.has_timed_out_waiting_for(copy) => Some(Excuse::Ordered),
            Some(copy) => self.follows_crash_of(copy).then_some(Excuse::CopyCrashed),
            None if self.request.lasted() < PICK_TIMEOUT => None,
            None if self.may_all_be_drained() => Some(Excuse::Ordered),
            None if self.is_held_by_deploy(&self.request.during) => Some(Excuse::Ordered),
            None => self.follows_crash().then_some(Excuse::CopyCrashed),
        }
    }

    /// The caller learns of a crash when the first of the calls that were open then fails. A pause delays that.
    fn precedes_notice_of_crash(&self, copy: &Process) -> bool {
        let is_witness = |request: &&Request| {
            request.via == Role::Caller
                && !request.is_served()
                && self.log.copy_of(request) == Some(copy)
                && Failure { request, ..*self }.is_open_at_crash_of(copy)
        };
        let noticed = || self.log.requests.iter().filter(is_witness).map(|it| it.during.end).min();
        self.is_open_at_crash_of(copy) || noticed().is_some_and(|at| self.request.during.start < at)
    }

    /// Returns whether the service may have been stopped, or paused for longer than the call could wait.
    fn is_call_refused_by_order(&self) -> bool {
        self.view().states().values.iter().any(|state| match state {
            State::Running => false,
            State::Paused { max_hold_s } => {
                self.request.lasted() >= (max_hold_s * SECOND).min(REQUEST_TIMEOUT)
            }
            State::Stopped => self.log.copy_of(self.request).is_none(),
        })
    }

    /// Returns whether a deploy that stops first has held the pick, so that too little time was left for `copy` to respond.
    fn has_timed_out_waiting_for(&self, copy: &Process) -> bool {
        let during = &self.request.during;
        self.request.lasted() >= REQUEST_TIMEOUT
            && copy.started > during.start
            && self.is_held_by_deploy(during)
    }

    fn is_from_broken_release(&self) -> bool {
        self.request.copy.is_some_and(|copy| Flaw::of(&self.log.copies[copy].version) == Some(Flaw::Fails))
    }

    fn may_serve(&self, host: Host) -> bool {
        self.log.layout.may_serve(self.service, self.request.kind, host)
    }

    /// The hosts whose copies may get such a request at some time of the run.
    fn hosts(&self) -> Vec<Host> {
        self.log.all_hosts().into_iter().chain(MAIL_HOSTS).filter(|host| self.may_serve(*host)).collect()
    }

    fn may_all_be_drained(&self) -> bool {
        is_drained_by_order(&self.view(), &self.hosts())
    }

    /// A crash is not the cause if a guarded drain has taken the copy that was left.
    fn follows_crash(&self) -> bool {
        let mut crashed = self.log.copies.iter().filter(|copy| self.follows_crash_of(copy)).peekable();
        crashed.peek().is_some()
            && (crashed.any(|copy| self.is_open_at_crash_of(copy))
                || !has_guard_failed(&self.view(), &self.hosts()))
    }

    /// The program at a dead copy's port drops its requests when the fault ends.
    fn is_open_at_end_of_reuse(&self, fault: &Fault) -> bool {
        matches!(fault.effect, Effect::ReusePorts(_))
            && self.request.during.end + SLACK > fault.during.end
            && self.log.copy_of(self.request).is_none()
            && may_reach_reused_port(self.log, self.request)
    }

    /// The same for a call whose pick is one of the dead copies.
    fn has_picked_port_at_end_of_reuse(&self, fault: &Fault) -> bool {
        let Effect::ReusePorts(host) = fault.effect else { return false };
        let is_dead = |copy: &Process| copy.host == host && !copy.runs_at(self.request.during.start);
        // The call may use a connection to that program, whose end the caller has yet to notice.
        let Range { start, end } = self.request.during;
        let connected = Request { during: start.saturating_sub(SLACK)..end, ..self.request.clone() };
        self.log.copy_of(self.request).is_some_and(is_dead)
            && overlap(&(fault.during.end.saturating_sub(SLACK)..fault.during.end), &connected.during)
            && may_reach_reused_port(self.log, &connected)
    }

    /// Returns whether the copies on `host` may have lost their leases, while the balancer cannot keep them.
    fn may_have_dropped(&self, host: Host) -> bool {
        let services = Role::Services(host);
        let via = self.request.via;
        self.log.faults.iter().any(|fault| {
            let start = fault.during.start;
            let expired = match fault.effect {
                Effect::Links(..)
                | Effect::Freeze(_)
                | Effect::ExpiredToken(_)
                | Effect::Leave { how: Departure::CutOff, .. }
                    if fault.effect.roles().contains(&services) && fault.effect.separates(services) =>
                {
                    start + LEASE / 2
                }
                _ if fault.effect.rewinds_node() => start,
                _ => return false,
            };
            let is_fresh_start = |it: &Fault| {
                matches!(it.effect, Effect::Wipe { .. } | Effect::Join { .. })
                    && it.effect.roles().contains(&via)
                    && overlap(&it.during, &(start..self.request.during.end))
            };
            let registered = caught_up(self.log, &[via, services], fault.during.end, 0);
            // A copy that was down during its last TTL, or fails a check afterwards, is not kept.
            let was_down = |it: &Fault| {
                matches!(it.effect, Effect::Links(Damage::Cut, _))
                    && self.damages_link(it, host)
                    && overlap(&it.during, &(start..self.request.during.end))
            };
            overlap(&(expired..registered), &self.request.during)
                && (self.log.layout.is_primary(self.service, host)
                    || self.log.faults.iter().any(|it| is_fresh_start(it) || was_down(it)))
        })
    }

    /// For a request that got an error or no response.
    fn excuse_for_error(&self) -> Option<Excuse> {
        if self.is_from_broken_release() {
            Some(Excuse::BrokenRelease)
        } else if self.is_ordered() || self.has_timed_out_in_hold() {
            Some(Excuse::Ordered)
        } else if self.log.faults.iter().any(|fault| self.follows_crash_of_balancer(fault)) {
            Some(Excuse::BalancerCrashed)
        } else if self.log.faults.iter().any(|fault| self.meets_closed_listener(fault)) {
            Some(Excuse::BalancerRestarted)
        } else if self.is_past_deadline() {
            Some(Excuse::PastDeadline)
        } else if self.log.faults.iter().any(|fault| self.meets_faulty_link(fault)) {
            Some(Excuse::CopyUnreachable)
        } else if self.hosts().into_iter().any(|host| self.may_have_dropped(host))
            && !self.has_in_rotation(|_| true)
        {
            Some(Excuse::LeaseExpired)
        } else if self.follows_crash() {
            Some(Excuse::CopyCrashed)
        } else if self.log.faults.iter().any(|fault| self.is_open_at_end_of_reuse(fault)) {
            Some(Excuse::PortReused)
        } else {
            self.follows_missed_drain().then_some(Excuse::DrainMissed)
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
        } else if !self.request.kind.reconnects() && self.is_past_deadline()
            || self.is_closed_between_queries(copy)
        {
            Some(Excuse::PastDeadline)
        } else if self.has_faulty_link(copy.host, during) {
            Some(Excuse::CopyUnreachable)
        } else if self.request.kind.is_tcp() && self.may_have_dropped(copy.host) {
            // The balancer closes the connections of an instance that no longer has the tag.
            Some(Excuse::LeaseExpired)
        } else if self.request.ending == Ending::TimedOut
            && (self.has_timed_out_in_hold() || self.is_ordered())
        {
            Some(Excuse::Ordered)
        } else {
            self.follows_missed_drain().then_some(Excuse::DrainMissed)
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

    /// Returns whether a busy TCP connection has ended between two queries, in the last seconds of a drain. If the copy
    /// stops first, the connection may be younger than that drain.
    fn is_closed_between_queries(&self, copy: &Process) -> bool {
        let end = self.request.during.end;
        let time = self.log.layout.deadline_s * SECOND - LAST_QUERIES - TIMER_ERROR;
        let drained_by = end.saturating_sub(time);
        let has_come_late = self.request.lasted() + TIMER_ERROR >= LATE_CONNECTION
            && self.is_held_by_deploy(&(end.saturating_sub(SLACK)..end))
            && self.may_drain(copy, &(drained_by.saturating_sub(SLACK)..drained_by));
        let query = self.log.deliveries_of(self.request).last();
        self.request.kind == Kind::BusyConnection
            && query.is_some_and(|query| end + TIMER_ERROR >= query.at + PART_INTERVAL.as_nanos() as u64)
            && (self.has_outlasted(copy, time) || has_come_late)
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
        let is_refused = !self.request.is_on_kept_connection
            && self.request.status.is_none()
            && self.log.copy_of(self.request).is_none();
        if !self.is_restart(fault) || !is_refused || !self.is_before_return(fault) {
            return false;
        }
        if matches!(fault.effect, Effect::Stop { .. }) {
            return true;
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
        fault.effect.stops_gracefully(self.request.via)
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
    }

    /// The period from the start of a replacement until the balancer must know its end.
    fn period_of(&self, command: &Command) -> Range<u64> {
        let end = concluded(self.log, self.service, command);
        command.during.start..caught_up(self.log, &[self.request.via], end, PROPAGATION)
    }

    fn has_timed_out_in_hold(&self) -> bool {
        self.request.lasted() >= REQUEST_TIMEOUT && self.is_held_by_deploy(&self.request.during)
    }

    /// If the service's only host loses the registry meanwhile, the hold lasts until that host can register its copy.
    fn is_held_by_deploy(&self, during: &Range<u64>) -> bool {
        let mut holding = self.log.commands.iter().filter(|it| stops_first(self.log, self.service, it));
        holding.any(|command| {
            let mut period = self.period_of(command);
            if let [host] = self.hosts()[..] {
                period.end =
                    period.end.max(caught_up(self.log, &[Role::Services(host)], command.during.end, 0));
            }
            // A registry that returns to data from the time of the deploy carries out the rest of it again.
            let running = command.during.start..concluded(self.log, self.service, command);
            for fault in self.log.faults.iter().filter(|it| it.effect.rewinds_node()) {
                let Effect::Rewind { copied, .. } = fault.effect else { continue };
                let resumed = caught_up(self.log, &[self.request.via], fault.during.end, 0);
                let end = resumed + self.log.layout.deadline_s * SECOND;
                if running.contains(&copied) {
                    period.end = period.end.max(end);
                } else if self.is_replaced_in(command, copied..fault.during.start)
                    && overlap(&(fault.during.end..end), during)
                {
                    // The hosts return to the version of this deploy, and stop first as it did.
                    return true;
                }
            }
            overlap(&period, during)
        })
    }

    /// Returns whether the next deploy after `command` has recorded another version within `period`.
    fn is_replaced_in(&self, command: &Command, period: Range<u64>) -> bool {
        let Some(recorded) = command.deploy.as_ref().and_then(|deploy| deploy.promoted) else { return false };
        let deploys = self.log.commands.iter().filter(|other| other.replaces(self.service));
        let promotions =
            deploys.filter_map(|other| other.deploy.as_ref().filter(|deploy| !deploy.is_restart)?.promoted);
        recorded < period.start
            && promotions.filter(|at| *at > recorded).min().is_some_and(|at| period.contains(&at))
    }

    /// A copy whose drain the balancer has missed ends as if it had crashed. Its port then leads to the next copy.
    fn follows_missed_drain(&self) -> bool {
        let (via, during) = (self.request.via, &self.request.during);
        let is_unaware_at = |time: u64| {
            let is_cut_off = |fault: &Fault| {
                let until_back = fault.during.start..caught_up(self.log, &[via], fault.during.end, 0);
                fault.effect.separates(via) && until_back.contains(&time) && overlap(&until_back, during)
            };
            self.log.faults.iter().any(is_cut_off)
                || absences(self.log, via).any(|absence| absence.contains(&time) && overlap(&absence, during))
        };
        let mut copies =
            self.log.copies.iter().filter(|it| it.service == self.service && self.may_serve(it.host));
        copies.any(|copy| {
            let Some(ended) = copy.ended.filter(|ended| is_unaware_at(*ended)) else { return false };
            let is_open = overlap(&(ended.saturating_sub(SLACK)..ended + SLACK), during)
                && self.log.copy_of(self.request).is_none_or(|receiver| receiver == copy);
            is_open
                || self.has_waited_since(ended) && self.is_held_by_deploy(during)
                || self.is_closed_on_return(copy)
        })
    }

    /// A balancer that reaches the registry again closes the TCP connections of a primary that has been deregistered meanwhile.
    fn is_closed_on_return(&self, copy: &Process) -> bool {
        let Request { via, kind, ending, during, .. } = self.request;
        let still_separates =
            |fault: &Fault| fault.effect.separates(*via) && fault.during.contains(&during.end);
        kind.is_tcp()
            && *ending == Ending::Broken
            && self.log.layout.is_primary(self.service, copy.host)
            && !self.log.faults.iter().any(still_separates)
    }

    /// Returns whether the request has failed only after the time for which requests wait for the successor of a crashed copy.
    fn has_waited_since(&self, crashed: u64) -> bool {
        self.request.during.end + SLACK >= crashed + CRASH_WAIT || self.request.lasted() >= REQUEST_TIMEOUT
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
        let is_such = |copy: &Process| {
            is_such(copy) && self.may_serve(copy.host) && !self.view().may_be_drained(copy.host)
        };
        // The copy of a buffered upload is picked only at its end.
        let picked_at = |it: &Request| match self.log.deliveries_of(it).first() {
            Some(delivery) if it.kind == Kind::Upload => delivery.at,
            _ => it.during.start,
        };
        let used = |period: Range<u64>| -> Vec<Option<usize>> {
            let within =
                self.responses().filter(|(it, copy)| period.contains(&picked_at(it)) && is_such(copy));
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
        // A balancer without state can serve the routes of its file before it has the stored ones.
        let lacks_route = matches!(fault.effect, Effect::Wipe { .. }) && self.request.status == Some(404);
        let mut responses = self.responses().filter(|(it, _)| !lacks_route || it.page == self.request.page);
        overlap(&(start..caught_up(self.log, &[self.request.via], end, 0)), &self.request.during)
            && !responses.any(|(it, _)| {
                it.during.start > start && it.during.end < self.request.during.start && it.during.end > end
            })
    }

    fn meets_faulty_link(&self, fault: &Fault) -> bool {
        let Effect::Links(damage, _) = &fault.effect else { return false };
        let is_faulty = |host: Host| self.damages_link(fault, host);
        let Range { start, end } = fault.during;
        // Health checks can pass on a link that is slow or loses only large packets.
        let is_detected = *damage == Damage::Cut && self.request.during.start > start + DETECTION;
        self.hosts().into_iter().any(is_faulty)
            && overlap(&(start..end + DETECTION), &self.request.during)
            && !(is_detected && self.has_in_rotation(|copy| !is_faulty(copy.host)))
    }

    /// Returns the time that faults add at `time` to a round trip between the balancer or caller and the registry.
    fn round_trip_delay(&self, time: u64) -> u64 {
        let in_the_way = self
            .log
            .faults
            .iter()
            .filter(|it| it.effect.separates(self.request.via) && it.during.contains(&time));
        let delay = |fault: &Fault| match fault.effect {
            Effect::Links(Damage::Delay { ms }, _) => 2 * ms * SECOND / 1000,
            _ => 0,
        };
        in_the_way.map(delay).sum()
    }

    fn follows_hang_of(&self, copy: &Process) -> bool {
        let Some(hung) = copy.hung.filter(|_| copy.service == self.service) else { return false };
        let is_other =
            |other: &Process| other != copy && other.service == self.service && other.runs_at(hung);
        let has_choice = self.log.copies.iter().any(is_other);
        overlap(&(hung..hung + if has_choice { DETECTION } else { SUBSTITUTION }), &self.request.during)
            && self.log.copy_of(self.request).is_none_or(|receiver| receiver == copy)
    }

    fn is_open_at_crash_of(&self, copy: &Process) -> bool {
        let is_open =
            |crashed: u64| overlap(&(crashed.saturating_sub(SLACK)..crashed + SLACK), &self.request.during);
        copy.service == self.service
            && copy.ended.is_some_and(is_open)
            && restartable(self.log, copy).is_some()
    }

    /// Returns the period from a crash until a supervisor can replace `copy`. The only host that may serve can also be killed
    /// after a deploy has stopped that copy, and before its successor starts.
    fn outage_after(&self, copy: &Process) -> Option<Range<u64>> {
        let ended = copy.ended?;
        if let Some(restartable) = restartable(self.log, copy) {
            return Some(ended..restartable);
        }
        let has_successor_at = |time: u64| {
            let mut same =
                self.log.copies.iter().filter(|it| it.service == copy.service && it.host == copy.host);
            same.any(|it| it.started <= time && it.ended.is_none_or(|end| end > ended))
        };
        let kill = self.log.faults.iter().find(|fault| {
            fault.effect.kills(Role::Services(copy.host))
                && fault.during.start > ended
                && !has_successor_at(fault.during.start)
        })?;
        (self.hosts() == [copy.host]).then(|| kill.during.clone())
    }

    fn follows_crash_of(&self, copy: &Process) -> bool {
        if copy.service != self.service || !self.may_serve(copy.host) {
            return false;
        }
        let Some(Range { start: crashed, end: restartable }) = self.outage_after(copy) else { return false };
        // On the same port, the crashed copy's record can reach the replacement before its registration and its first check.
        // That record expires if the host cannot register the replacement.
        let registrable = caught_up(self.log, &[Role::Services(copy.host)], crashed, 0);
        // Over a slow link, the removal of that record and the new registration arrive late, one after the other.
        let lag = SLACK + self.round_trip_delay(crashed);
        let has_crashed_too = |old: &&Process| {
            old.host == copy.host
                && self.outage_after(old).is_some_and(|it| it.start.abs_diff(crashed) < SLACK)
        };
        let ports = Vec::from_iter(self.log.copies.iter().filter(has_crashed_too).map(|old| old.port));
        let is_known =
            |it: &Process, at: u64| !ports.contains(&it.port) || at > registrable.max(it.started + lag);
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
                || !self.has_in_rotation(|it| {
                    it.version == copy.version && it != copy && is_known(it, self.request.during.start)
                });
        }
        let known =
            caught_up(self.log, &[self.request.via, Role::Services(copy.host)], restartable, REPLACEMENT);
        let is_replacement = |(response, it): (&Request, &Process)| {
            let Range { start, end } = response.during;
            it.host == copy.host
                && it.started > crashed
                && is_known(it, start)
                && end < self.request.during.start
        };
        // The successor of a drained copy is drained too.
        let must_wait = self.request.via != Role::Caller && !self.view().may_be_drained(copy.host);
        overlap(&(crashed..known), &self.request.during)
            && (!must_wait || self.has_waited_since(crashed))
            && !self.responses().any(is_replacement)
            && !self.has_in_rotation(|it| is_known(it, self.request.during.start))
    }
}

/// Returns whether the balancer or caller may still take the program at a dead copy's port for that copy.
///
/// It drops the copy when the lease ends, provided that it has had a connection refused in the last TTL.
pub(super) fn may_reach_reused_port(log: &SiteLog, request: &Request) -> bool {
    log.faults.iter().any(|fault| {
        let Effect::ReusePorts(host) = fault.effect else { return false };
        let crashed = fault.during.start;
        let expired = crashed + LEASE + PROPAGATION;
        let is_delayed = caught_up(log, &[request.via], crashed, LEASE + PROPAGATION) > expired;
        let forgets = |it: &Fault| {
            matches!(it.effect, Effect::Upgrade(host) if Role::Balancer(host) == request.via)
                && overlap(&it.during, &(crashed..expired))
        };
        let renews = |command: &Command| {
            let may_renew = match command.action {
                Action::Restore { .. } => true,
                Action::Set(_, Setting::Status { host: it, is_up, .. }) => it == host && is_up,
                // The host's node hands the leadership over.
                Action::SetHost(_, HostState::Drained) => {
                    log.layout.nodes > 1 && command.during.start < expired
                }
                _ => false,
            };
            may_renew && !command.was_refused() && overlap(&command.during, &(crashed..request.during.end))
        };
        overlap(&fault.during, &request.during)
            && (request.during.start < expired
                || is_delayed
                || log.faults.iter().any(forgets)
                || log.commands.iter().any(renews))
    })
}
