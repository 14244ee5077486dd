//! Promoted: a deploy or restart of a good release succeeds, unless something disturbs it. A fault that spares its
//! hosts and copies may delay it, but must not roll it back.

use std::collections::BTreeSet;

use super::model::{RECOVERY, View, concluded, known_stopped, overlap};
use super::verdicts::Verdicts;
use crate::site_log::{
    Action, At, COMMAND_TIMEOUT, Command, Effect, Fault, Flaw, Process, Role, Service, SiteLog, State,
};

/// The exit code of a deploy that was rolled back.
const ROLLED_BACK: i32 = 7;

/// The worst that may happen to the deploy of a good release.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Disturbance {
    None,
    /// It is refused or late, or its command loses the registry.
    Delay,
    Rollback,
}

pub(super) fn check(log: &SiteLog, verdicts: &mut Verdicts) {
    for command in &log.commands {
        let (Action::Deploy(service) | Action::Restart(service)) = command.action else { continue };
        let during = &command.during;
        if !is_good(log, service, command) {
            continue;
        }
        let failure = match command.exit {
            Some(0) => None,
            // The operator has told the deploy to wait.
            Some(8) if command.has("--manual") || command.has("--min-requests") => continue,
            Some(6) if command.has("--standby") && log.layout.placement(service).stops_first => continue,
            // The plan has killed it.
            None if during.end - during.start < COMMAND_TIMEOUT => continue,
            None => Some("had not ended".to_owned()),
            Some(code) => Some(format!("exited with {code}: {}", command.message)),
        };
        verdicts.promotions.good += 1;
        match disturbance(log, service, command) {
            Disturbance::None => {}
            Disturbance::Delay if matches!(command.exit, Some(0 | ROLLED_BACK)) => {}
            Disturbance::Delay | Disturbance::Rollback => continue,
        }
        verdicts.promotions.judged += 1;
        verdicts.promotions.judged_among_faults +=
            u64::from(log.faults.iter().any(|fault| overlap(&fault.during, during)));
        if let Some(failure) = failure {
            let what = format!("{command} had a good release, but at {} it {failure}", At(during.end));
            verdicts.report("Promoted", command.exit.is_none().then(|| during.clone()), what);
        }
    }
}

/// Returns what `fault` can do to a deploy of `service`. `recent` has the faults of that time.
fn disturbance_by(log: &SiteLog, service: Service, fault: &Fault, recent: &[&Fault]) -> Disturbance {
    let nodes = BTreeSet::from_iter(
        recent.iter().flat_map(|fault| fault.effect.roles()).filter(|role| role.is_node()),
    );
    let has_quorum = nodes.len() * 2 < usize::from(log.layout.nodes);
    let is_needed = |role: &Role| match role {
        Role::Node(_) => !has_quorum,
        Role::Services(host) => log.copies.iter().any(|copy| copy.service == service && copy.host == *host),
        role => !role.uses_sdk(),
    };
    let affected = match &fault.effect {
        Effect::KillCopies(killed, _) if *killed == service => return Disturbance::Rollback,
        // A quorum may have lost writes, or the members change.
        Effect::Rewind { .. } | Effect::Leave { .. } | Effect::Join { .. } => return Disturbance::Rollback,
        // An upgrade must go unnoticed, and a fatal request counts by the copies that it crashes.
        Effect::Upgrade(_) | Effect::FatalRequest(..) | Effect::KillCopies(..) => Vec::new(),
        Effect::Links(_, links) => {
            let ends = links.iter().map(|(from, to)| [*from, *to]);
            ends.filter(|ends| ends.iter().all(is_needed)).flatten().collect()
        }
        effect => effect.roles().into_iter().filter(is_needed).collect(),
    };
    let by_role = |role| match role {
        Role::Services(_) => Disturbance::Rollback,
        _ => Disturbance::Delay,
    };
    affected.into_iter().map(by_role).max().unwrap_or(Disturbance::None)
}

fn is_good(log: &SiteLog, service: Service, command: &Command) -> bool {
    let variables = log.edits.iter().rfind(|edit| edit.service == service && edit.at <= command.during.start);
    let mut versions = command.words.iter().chain(command.deploy.as_ref().map(|deploy| &deploy.to));
    !versions.any(|version| Flaw::breaks(version)) && variables.is_none_or(|edit| !edit.crashes)
}

fn disturbance(log: &SiteLog, service: Service, command: &Command) -> Disturbance {
    let during = &command.during;
    // The faults have ended, and the operator has undone every pause, drain and broken release.
    if log.settled.is_some_and(|settled| settled <= during.start) {
        return Disturbance::None;
    }
    let recently = during.start.saturating_sub(RECOVERY)..during.end;
    let hosts = log.hosts_at(during.start);
    let crashes = |it: &Process| {
        it.service == service && it.has_crashed && it.ended.is_some_and(|ended| recently.contains(&ended))
    };
    let is_in_the_way = |it: &Command| {
        // A deploy that this command finds running is concluded by this command or a later one.
        it != command
            && it.replaces(service)
            && it.during.start < during.end
            && concluded(log, service, it) > during.start
    };
    if log.copies.iter().any(crashes) || log.commands.iter().any(is_in_the_way) {
        return Disturbance::Rollback;
    }

    let view = View { log, service, observer: Role::Operator, during: during.clone() };
    // The operator may have taken out the only copy on trial.
    if hosts.iter().flat_map(|host| view.instance_drains(*host)).any(|drain| overlap(&drain.during, during)) {
        return Disturbance::Rollback;
    }
    let has_order = view.states().values.iter().any(|state| *state != State::Running)
        || hosts.iter().any(|host| view.may_be_drained(*host));
    let by_orders = if has_order { Disturbance::Delay } else { Disturbance::None };

    // A stopped balancer delays and refuses nothing, provided that another one is left.
    let is_harmless_stop = |fault: &Fault| hosts.len() > 1 && known_stopped(log, fault, during).is_some();
    let recent = Vec::from_iter(log.faults.iter().filter(|fault| overlap(&fault.during, &recently)));
    let faults = recent.iter().filter(|fault| !is_harmless_stop(fault));
    match faults.map(|fault| disturbance_by(log, service, fault, &recent)).fold(by_orders, Ord::max) {
        // Only the default timeout is longer than a command may run.
        Disturbance::Delay if command.has("--start-timeout") => Disturbance::Rollback,
        worst => worst,
    }
}
