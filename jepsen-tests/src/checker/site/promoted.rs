//! Promoted: a deploy or restart of a good release succeeds, unless something disturbs it.

use std::collections::BTreeSet;

use super::model::{RECOVERY, View, concluded, known_stopped, overlap};
use super::verdicts::Verdicts;
use crate::site_log::{
    Action, At, COMMAND_TIMEOUT, Command, Effect, Fault, Flaw, Process, Role, Service, SiteLog, State,
};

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
        if is_disturbed(log, service, command) {
            continue;
        }
        verdicts.promotions.judged += 1;
        verdicts.promotions.judged_among_faults +=
            u64::from(log.faults.iter().any(|fault| fault.during.start < during.end));
        if let Some(failure) = failure {
            let what = format!("nothing disturbed {command}, but at {} it {failure}", At(during.end));
            verdicts.report("Promoted", command.exit.is_none().then(|| during.clone()), what);
        }
    }
}

/// Returns whether `fault` can keep a deploy of `service` from succeeding. `recent` has the faults of that time.
fn can_disturb(log: &SiteLog, service: Service, fault: &Fault, recent: &[&Fault]) -> bool {
    let nodes = BTreeSet::from_iter(
        recent.iter().flat_map(|fault| fault.effect.roles()).filter(|role| role.is_node()),
    );
    let has_quorum = nodes.len() * 2 < usize::from(log.layout.nodes);
    let is_needed = |role: &Role| match role {
        Role::Node(_) => !has_quorum,
        Role::Services(host) => log.copies.iter().any(|copy| copy.service == service && copy.host == *host),
        role => !role.uses_sdk(),
    };
    match &fault.effect {
        // An upgrade must go unnoticed, and a fatal request counts by the copies that it crashes.
        Effect::Upgrade(_) | Effect::FatalRequest(..) => false,
        Effect::KillCopies(killed, _) => *killed == service,
        Effect::Links(_, links) => links.iter().any(|(from, to)| is_needed(from) && is_needed(to)),
        // A quorum may have lost writes, or the members change.
        Effect::Rewind { .. } | Effect::Leave { .. } | Effect::Join { .. } => true,
        effect => effect.roles().iter().any(is_needed),
    }
}

fn is_good(log: &SiteLog, service: Service, command: &Command) -> bool {
    let variables = log.edits.iter().rfind(|edit| edit.service == service && edit.at <= command.during.start);
    let mut versions = command.words.iter().chain(command.deploy.as_ref().map(|deploy| &deploy.to));
    !versions.any(|version| Flaw::breaks(version)) && variables.is_none_or(|edit| !edit.crashes)
}

fn is_disturbed(log: &SiteLog, service: Service, command: &Command) -> bool {
    let during = &command.during;
    let settled = log.settled.filter(|settled| *settled <= during.start);
    let recently = settled.unwrap_or(during.start.saturating_sub(RECOVERY))..during.end;
    let hosts = log.hosts_at(during.start);
    // A stopped balancer delays and refuses nothing, provided that another one is left.
    let is_harmless_stop = |it: &Fault| hosts.len() > 1 && known_stopped(log, it, during).is_some();
    let recent = Vec::from_iter(log.faults.iter().filter(|fault| overlap(&fault.during, &recently)));
    let is_fault = |fault: &&Fault| can_disturb(log, service, fault, &recent) && !is_harmless_stop(fault);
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
    let view = View { log, service, observer: Role::Operator, during: during.clone() };
    recent.iter().any(is_fault)
        || log.copies.iter().any(crashes)
        || log.commands.iter().any(is_in_the_way)
        || view.states().values.iter().any(|state| *state != State::Running)
        || hosts.iter().any(|host| view.may_be_drained(*host))
}
