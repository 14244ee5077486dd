//! What a part of the site can know at a given time, and which settings may then be in force there.
//!
//! The model follows causes instead of tight deadlines: a change need not arrive while a fault may be in its way.

use std::ops::Range;

use crate::site_log::{
    Action, Command, Effect, Fault, Host, HostState, NEVER, NEW_HOST, Process, Role, SECOND, Service,
    Setting, SiteLog, State, Survey,
};

/// The tolerance for the order of two events that different processes observe.
pub(super) const SLACK: u64 = 2 * SECOND;
/// The time for a change to reach a balancer while nothing is wrong. It takes milliseconds on an idle machine.
pub(super) const PROPAGATION: u64 = 5 * SECOND;
/// The silence after which the registry takes a balancer for lost.
const LOST_AFTER: u64 = 15 * SECOND;
/// The time after a fault for an election, for TCP's retransmissions and for the pauses between a client's attempts.
pub(super) const RECOVERY: u64 = 20 * SECOND;

pub(super) fn overlap(one: &Range<u64>, other: &Range<u64>) -> bool {
    one.start <= other.end && other.start <= one.end
}

/// Returns the time by which news of the time `since` must have passed between `roles` and the registry. Without
/// faults, that takes `usual`.
pub(super) fn caught_up(log: &SiteLog, roles: &[Role], since: u64, usual: u64) -> u64 {
    caught_up_after(log.faults.iter(), roles, since, usual)
}

fn caught_up_after<'a>(
    faults: impl Iterator<Item = &'a Fault>,
    roles: &[Role],
    since: u64,
    usual: u64,
) -> u64 {
    let in_the_way = faults.filter(|fault| roles.iter().any(|role| fault.effect.separates(*role)));
    in_the_way.fold(since + usual, |time, fault| match fault.during.start <= time {
        true => time.max(fault.during.end + RECOVERY),
        false => time,
    })
}

/// The periods in which `balancer` is stopped, or may not have reached the registry since. Nothing waits for it then.
pub(super) fn absences(log: &SiteLog, balancer: Role) -> impl Iterator<Item = Range<u64>> {
    log.faults.iter().filter(move |it| it.effect.stops_gracefully(balancer)).map(move |stop| {
        let others = log.faults.iter().filter(|fault| *fault != stop);
        stop.during.start..caught_up_after(others, &[balancer], stop.during.end, PROPAGATION)
    })
}

/// If `fault` keeps a balancer down for the whole period, and the registry must know that, returns the balancer's host.
pub(super) fn known_down(log: &SiteLog, fault: &Fault, during: &Range<u64>) -> Option<Host> {
    let (host, since) = match fault.effect {
        Effect::Stop { host, exited } => (host, exited),
        // It was killed, and `doctor` only warns of a silent balancer until the registry takes it for lost.
        Effect::Wipe { host, .. } => (host, fault.during.start + LOST_AFTER),
        _ => return None,
    };
    let is_down = since + PROPAGATION <= during.start && during.end <= fault.during.end;
    (is_down && is_only_fault(log, fault, host, during.end)).then_some(host)
}

/// Returns whether nothing but `fault` has separated the balancer of `host` from the registry, from before its start
/// until the time `end`.
pub(super) fn is_only_fault(log: &SiteLog, fault: &Fault, host: Host, end: u64) -> bool {
    let period = fault.during.start.saturating_sub(RECOVERY)..end;
    let mut others = log.faults.iter().filter(|it| *it != fault);
    !others.any(|it| it.effect.separates(Role::Balancer(host)) && overlap(&it.during, &period))
}

/// Like [`known_down`], but only for a balancer that has stopped gracefully.
pub(super) fn known_stopped(log: &SiteLog, fault: &Fault, during: &Range<u64>) -> Option<Host> {
    if matches!(fault.effect, Effect::Stop { .. }) { known_down(log, fault, during) } else { None }
}

/// The time by which the registry and `observer` must know the copies of the new host.
pub(super) fn arrived(log: &SiteLog, observer: Role) -> u64 {
    let join = log.faults.iter().find(|fault| matches!(fault.effect, Effect::Join { .. }));
    join.map_or(NEVER, |join| caught_up(log, &[observer, Role::Services(NEW_HOST)], join.during.end, 0))
}

/// Returns whether `host` may be drained or removed at some moment of the period.
pub(super) fn may_be_out_of_service(log: &SiteLog, host: Host, during: Range<u64>) -> bool {
    // The state of a host is the same for every service.
    let view = View { log, service: Service::Web, observer: Role::Operator, during };
    view.host_states(host).values.iter().any(|state| *state != HostState::InService)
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

/// Returns the time at which the replacement that `command` began is known to have ended.
pub(super) fn concluded(log: &SiteLog, service: Service, command: &Command) -> u64 {
    if command.was_refused() {
        return command.during.end;
    }
    let mut later =
        log.commands.iter().filter(|it| it.replaces(service) && it.during.start >= command.during.start);
    let end = later.find(|it| it.deploy.is_some()).map(|it| it.during.end);
    let end = end.into_iter().chain(log.settled.filter(|settled| command.during.start < *settled)).min();
    let is_idle =
        |survey: &&Survey| survey.services.iter().any(|it| it.service == service && !it.is_deploying);
    end.or(log.survey.as_ref().filter(is_idle).map(|survey| survey.at)).unwrap_or(NEVER)
}

/// Returns whether a replacement has started `copy`, was still running at the start of the period, and had promoted nothing
/// by its end. Such a copy passes on only the status that it has inherited.
pub(super) fn was_on_trial(log: &SiteLog, copy: &Process, during: Range<u64>) -> bool {
    let mut replacements = log.commands.iter().filter(|it| it.replaces(copy.service));
    let mut promotions = replacements.clone().filter_map(|it| it.deploy.as_ref()?.promoted);
    replacements.any(|it| {
        let trial = it.during.start..concluded(log, copy.service, it);
        // A copy of the old version can restart during a deploy.
        let is_its_copy = it.action != Action::Deploy(copy.service) || it.words.contains(&copy.version);
        is_its_copy && trial.contains(&copy.started) && during.start < trial.end
    }) && !promotions.any(|at| (copy.started..during.end).contains(&at))
}

/// Returns whether the last promotion before `time` has put `copy` on standby.
fn was_on_standby(log: &SiteLog, copy: &Process, time: u64) -> bool {
    let replacements = log.commands.iter().filter(|it| it.replaces(copy.service));
    let deploys = replacements.filter_map(|it| it.deploy.as_ref());
    let last = deploys.filter(|it| it.promoted.is_some_and(|at| at < time)).max_by_key(|it| it.promoted);
    last.is_some_and(|it| it.has_standby && it.from == copy.version && it.to != copy.version)
}

/// Returns whether `command` may stop the old copies before the new ones start.
pub(super) fn stops_first(log: &SiteLog, service: Service, command: &Command) -> bool {
    let inherits = || {
        let mut earlier = log.commands.iter().filter(|it| it.during.start < command.during.start);
        earlier.any(|it| it.replaces(service) && it.has("--stop-first"))
    };
    command.replaces(service)
        && (log.layout.placement(service).stops_first
            || command.has("--stop-first")
            || command.deploy.as_ref().map_or_else(
                || command.action == Action::Rollback(service) && inherits(),
                |deploy| deploy.stops_first,
            ))
}

/// The settings of one service, as one role may see them at some moment of a period.
#[derive(Clone)]
pub(super) struct View<'a> {
    pub log: &'a SiteLog,
    pub service: Service,
    /// A balancer, or the operator for the registry itself.
    pub observer: Role,
    pub during: Range<u64>,
}

/// The values that a setting may have.
pub(super) struct Possible<'a, T> {
    pub values: Vec<T>,
    /// The last command whose effect must hold.
    pub basis: Option<&'a Command>,
}

impl<'a> View<'a> {
    pub fn states(&self) -> Possible<'a, State> {
        self.possible(State::Running, |it| if let Setting::State(state) = it { Some(state) } else { None })
    }

    pub fn limits(&self) -> Possible<'a, u32> {
        self.possible(0, |it| if let Setting::Limit(limit) = it { Some(limit) } else { None })
    }

    /// No restore changes the state of a host.
    pub fn host_states(&self, host: Host) -> Possible<'a, HostState> {
        let state = |command: &Command| match command.action {
            Action::SetHost(it, state) if it == host => Some(state),
            _ => None,
        };
        self.written(|_| false, HostState::InService, state)
    }

    /// The `drain` and `maintenance` commands that may keep an instance on `host` out of rotation. An `up` for a copy on
    /// trial or on standby does not end the drain of its slot.
    pub fn instance_drains(&self, host: Host) -> Vec<&'a Command> {
        let drains = |of_trial: bool| {
            let drain = |command: &'a Command| match command.action {
                Action::Set(service, Setting::Status { host: it, port, is_up })
                    if service == self.service && it == host =>
                {
                    let counts = (of_trial && is_up) || self.binds_only_copy(command, host, port) == of_trial;
                    counts.then_some((!is_up).then_some(command))
                }
                _ => None,
            };
            self.written(|_| true, None, drain).values.into_iter().flatten()
        };
        drains(false).chain(drains(true)).collect()
    }

    /// Returns whether `order` may have reached a copy on standby, or one on trial whose release was not recorded.
    fn binds_only_copy(&self, order: &Command, host: Host, port: u16) -> bool {
        let is_target = |it: &&Process| {
            (it.service, it.host, it.port) == (self.service, host, port) && it.started <= order.during.end
        };
        let copy = self.log.copies.iter().rfind(is_target);
        copy.is_some_and(|it| {
            was_on_trial(self.log, it, order.during.start..it.ended.unwrap_or(NEVER))
                || was_on_standby(self.log, it, order.during.end)
        })
    }

    /// The same, and the commands that may keep the whole host out of service.
    pub fn drains(&self, host: Host) -> Vec<&'a Command> {
        let drain = |command: &'a Command| match command.action {
            Action::SetHost(it, state) if it == host => {
                Some((state != HostState::InService).then_some(command))
            }
            _ => None,
        };
        let of_host = self.written(|_| false, None, drain).values.into_iter().flatten();
        of_host.chain(self.instance_drains(host)).collect()
    }

    /// Returns whether a command may keep an instance on `host` out of rotation.
    pub fn may_be_drained(&self, host: Host) -> bool {
        !self.drains(host).is_empty()
    }

    /// Returns the values of the setting that `pick` selects. A restore may bring back an older one.
    pub fn possible<T: Copy>(&self, initial: T, pick: impl Fn(Setting) -> Option<T>) -> Possible<'a, T> {
        self.possible_after(|_| true, initial, pick)
    }

    /// Like [`Self::possible`], but only the restores that `counts` accepts may change the setting.
    pub fn possible_after<T: Copy>(
        &self,
        counts: impl Fn(&Command) -> bool,
        initial: T,
        pick: impl Fn(Setting) -> Option<T>,
    ) -> Possible<'a, T> {
        self.written(counts, initial, |command| match command.action {
            Action::Set(service, setting) if service == self.service => pick(setting),
            _ => None,
        })
    }

    /// Like [`Self::possible_after`], but `value_of` returns the value that a command writes.
    pub fn written<T: Copy>(
        &self,
        counts: impl Fn(&Command) -> bool,
        initial: T,
        value_of: impl Fn(&'a Command) -> Option<T>,
    ) -> Possible<'a, T> {
        let accepted = self.log.commands.iter().filter(|command| !command.was_refused());
        let writes: Vec<(T, &Command)> =
            accepted.filter_map(|command| Some((value_of(command)?, command))).collect();
        let in_force =
            |at: u64| writes.iter().rposition(|(_, it)| it.has_succeeded() && self.applied(it) <= at);
        let mut last = in_force(self.during.start);
        for (saved, returned) in self.returns(counts).into_iter().rev() {
            if last.is_none_or(|last| writes[last].1.during.start <= returned) {
                last = last.min(in_force(saved));
            }
        }
        let basis = last.map(|last| writes[last].1);
        // The request of a command that was killed or timed out may still be on its way.
        let may_be_late = |command: &Command| {
            let landed = caught_up(self.log, &[Role::Operator], command.during.end, SECOND);
            !command.has_succeeded() && basis.is_some_and(|basis| basis.during.start < landed)
        };
        let others = writes.iter().enumerate().filter(|(index, (_, command))| {
            command.during.start <= self.during.end && (Some(*index) > last || may_be_late(command))
        });
        let first = last.map_or(initial, |last| writes[last].0);
        Possible {
            values: std::iter::once(first).chain(others.map(|(_, (value, _))| *value)).collect(),
            basis,
        }
    }

    /// The time from which the effect of a successful command must hold at the observer.
    fn applied(&self, command: &Command) -> u64 {
        let is_confirmed = command.has("--wait") && !command.named.contains(&self.observer);
        match is_confirmed || self.observer == Role::Operator {
            true => command.during.end,
            false => caught_up(self.log, &[self.observer], command.during.end, PROPAGATION),
        }
    }

    /// Lists the returns to older data that concern the observer, oldest first. Each is the time of the data, and the
    /// time after which a command is safe from the return.
    fn returns(&self, counts: impl Fn(&Command) -> bool) -> Vec<(u64, u64)> {
        let mut returns = Vec::new();
        for fault in self.log.faults.iter().filter(|fault| fault.during.start <= self.during.end) {
            let Effect::Rewind { roles, copied } = &fault.effect else { continue };
            let is_registry =
                roles.iter().filter(|role| role.is_node()).count() > usize::from(self.log.layout.nodes / 2);
            let is_behind = roles.contains(&self.observer)
                && self.during.start < caught_up(self.log, &[self.observer], fault.during.end, PROPAGATION);
            if is_registry || is_behind {
                returns.push((*copied, fault.during.end));
            }
        }
        for command in self.log.commands.iter().filter(|it| it.during.start <= self.during.end && counts(it))
        {
            if let Action::Restore { saved } = command.action {
                returns.push((saved, command.during.end));
            }
        }
        returns.sort_by_key(|(_, returned)| *returned);
        returns
    }
}
