//! Tells the drains that are orders from those that have a guard, and finds the copies that inherit a status.
//!
//! An order may take the last copy of a service away. A guarded command must refuse that, so it excuses nothing.
//! The guarded commands are `hosts drain`, and `drain --wait` with a `minReady` above 0, both without `--force`.

use std::ops::Range;

use super::model::{
    PROPAGATION, Possible, RECOVERY, SLACK, View, arrived, caught_up, overlap, restartable, was_on_trial,
};
use crate::site_log::{
    Action, Command, Departure, Effect, Fault, Host, HostState, LEASE, NEW_HOST, Process, Role, SECOND,
    Service, Setting, SiteLog,
};

/// The time until the balancers have had a connection to a dead copy refused, and have reported that.
pub(crate) const DEATH_NOTICED: u64 = 4 * SECOND;

/// Returns whether the service's `minReady` is certain to be above 0 during the period.
pub(crate) fn has_min_ready(log: &SiteLog, service: Service, during: Range<u64>) -> bool {
    let count = |setting| if let Setting::MinReady(count) = setting { Some(count) } else { None };
    !View { log, service, observer: Role::Operator, during }.possible(0, count).values.contains(&0)
}

fn is_order(log: &SiteLog, command: &Command) -> bool {
    match command.action {
        _ if command.has("--force") => true,
        Action::SetHost(_, state) => state == HostState::Removed,
        Action::Set(service, _) => {
            !command.has("--wait") || !has_min_ready(log, service, command.during.clone())
        }
        _ => false,
    }
}

/// Returns whether all `hosts` may be out of service, and an order may have taken the last of them.
pub(super) fn is_drained_by_order(view: &View<'_>, hosts: &[Host]) -> bool {
    let log = view.log;
    let landed = |order: &Command| match order.has_succeeded() {
        true => order.during.end,
        false => caught_up(log, &[Role::Operator], order.during.end, SECOND),
    };
    let mut all_out = 0;
    let mut last_order = None;
    for host in hosts {
        let mut drains = view.drains(*host);
        // A guarded drain takes nothing away from a copy that an order has already taken out.
        for guarded in drains.clone().into_iter().filter(|drain| !is_order(log, drain)) {
            let during = guarded.during.start..guarded.during.start;
            drains.extend(View { during, observer: Role::Operator, ..*view }.drains(*host));
        }
        let starts = drains.iter().map(|drain| drain.during.start).chain(missing_since(view, *host));
        let Some(out) = starts.min() else { return false };
        all_out = all_out.max(out);
        last_order =
            last_order.max(drains.into_iter().filter(|drain| is_order(log, drain)).map(landed).max());
    }
    last_order.is_some_and(|order| all_out <= order)
}

/// If the host has yet to arrive, or is lost for good, returns the time since which it is missing.
fn missing_since(view: &View<'_>, host: Host) -> Option<u64> {
    if host == NEW_HOST && view.during.start < arrived(view.log, view.observer) {
        return Some(0);
    }
    let is_loss = |fault: &&Fault| {
        matches!(fault.effect, Effect::Leave { host: it, how, .. } if it == host && how != Departure::Drained)
            && fault.during.start <= view.during.end
    };
    view.log.faults.iter().find(is_loss).map(|fault| fault.during.start)
}

/// Returns whether a guarded command has drained the one of `hosts` that was serving, while the others' copies were dead.
pub(super) fn has_guard_failed(view: &View<'_>, hosts: &[Host]) -> bool {
    hosts.iter().any(|host| {
        let drains = view.drains(*host);
        !drains.iter().any(|drain| is_order(view.log, drain))
            && drains.iter().any(|drain| has_taken_last_copy(view, drain, *host, hosts))
    })
}

fn has_taken_last_copy(view: &View<'_>, drain: &Command, host: Host, hosts: &[Host]) -> bool {
    let log = view.log;
    let began = drain.during.start;
    let deciding = began.saturating_sub(DEATH_NOTICED)..drain.during.end.min(view.during.end);
    let is_counterexample = |copy: &Process| {
        let life = copy.started..copy.ended.unwrap_or(u64::MAX);
        match copy.host == host {
            true => {
                // A copy that has crashed since its last response was no longer serving.
                overlap(&life, &(began.saturating_sub(SLACK)..view.during.end + SLACK))
                    && has_crashed_by(log, copy, view.during.end + SLACK)
            }
            false => hosts.contains(&copy.host) && overlap(&life, &deciding),
        }
    };
    let misleads = |fault: &Fault| {
        let Range { start, end } = fault.during;
        match fault.effect {
            // The other program passes the health checks of the dead copies until their leases end.
            Effect::ReusePorts(_) => overlap(&(start..start + LEASE + PROPAGATION), &drain.during),
            _ => {
                let separates =
                    log.all_hosts().into_iter().any(|it| fault.effect.separates(Role::Balancer(it)));
                separates && overlap(&(start..end + RECOVERY), &deciding)
            }
        }
    };
    let mut recent =
        log.requests.iter().filter(|it| (began.saturating_sub(SLACK)..began).contains(&it.during.start));
    let is_own = |copy: &Process| copy.service == view.service && copy.host == host;
    !log.copies.iter().filter(|copy| copy.service == view.service).any(is_counterexample)
        && !log.faults.iter().any(misleads)
        && recent.any(|request| request.is_served() && log.copy_of(request).is_some_and(is_own))
}

fn has_crashed_by(log: &SiteLog, copy: &Process, time: u64) -> bool {
    !copy.runs_at(time) && restartable(log, copy).is_some()
}

/// A copy whose status has passed to a later copy.
#[derive(Clone, Copy)]
pub(super) struct Ancestor {
    port: u16,
    /// The status passes on if it was set before this time.
    handover: u64,
}

/// Returns the ancestors of each copy, as far back as the records leave no doubt.
pub(super) fn ancestors(log: &SiteLog) -> Vec<Vec<Ancestor>> {
    let mut all: Vec<Vec<Ancestor>> = Vec::new();
    for (index, copy) in log.copies.iter().enumerate() {
        let mut own = Vec::new();
        if let Some((parent, ancestor)) = parent(log, &log.copies[..index], copy) {
            own.clone_from(&all[parent]);
            own.push(ancestor);
        }
        all.push(own);
    }
    all
}

/// Finds the one of the `earlier` copies that `copy` has replaced.
fn parent(log: &SiteLog, earlier: &[Process], copy: &Process) -> Option<(usize, Ancestor)> {
    if log.layout.copies_per_host(copy.service) > 1 {
        return None;
    }
    let siblings =
        || earlier.iter().enumerate().filter(|(_, it)| it.service == copy.service && it.host == copy.host);
    let end_of = |it: &Process| it.ended.map_or(copy.started, |ended| ended.min(copy.started));
    let (index, parent) = siblings().max_by_key(|(_, it)| end_of(it))?;
    let is_rival = |other: &Process| {
        let has_crashed_beside = end_of(other) > parent.started && has_crashed_by(log, other, copy.started);
        has_crashed_beside
            || other.runs_at(copy.started)
            || !parent.runs_at(copy.started) && end_of(other) + SLACK > end_of(parent)
    };
    let loses_state = |fault: &Fault| {
        let hits = match fault.effect {
            Effect::Rewind { .. } | Effect::HungDisk(_) | Effect::FullDisk(_) => {
                fault.effect.roles().contains(&Role::Services(copy.host))
            }
            _ => false,
        };
        hits && overlap(&fault.during, &(parent.started..copy.started))
    };
    if siblings().any(|(other, it)| other != index && is_rival(it)) || log.faults.iter().any(loses_state) {
        return None;
    }
    // The parent may be on standby later, and an order then binds only that copy.
    let handover = if was_on_trial(log, parent, parent.started..copy.started) { 0 } else { copy.started };
    Some((index, Ancestor { port: parent.port, handover }))
}

/// Returns whether `copy` may be up, as far as the commands for its ancestors decide that.
pub(super) fn inherited<'a>(view: &View<'a>, copy: &Process, ancestors: &[Ancestor]) -> Possible<'a, bool> {
    let is_up = |command: &Command| {
        let Action::Set(service, Setting::Status { host, port, is_up }) = command.action else { return None };
        let passes_on = |it: &Ancestor| it.port == port && command.during.end < it.handover;
        let counts =
            service == copy.service && host == copy.host && (is_up || ancestors.iter().any(passes_on));
        counts.then_some(is_up)
    };
    view.written(|_| true, true, is_up)
}
