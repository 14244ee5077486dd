//! Promoted: a deploy or restart of a good release succeeds, unless something disturbs it.

use super::model::{RECOVERY, View, concluded, known_stopped, overlap};
use super::verdicts::Verdicts;
use crate::site_log::{
    Action, At, COMMAND_TIMEOUT, Command, Effect, Fault, Flaw, Process, Role, Service, SiteLog, State,
};

pub(super) fn check(log: &SiteLog, verdicts: &mut Verdicts) {
    for command in &log.commands {
        let (Action::Deploy(service) | Action::Restart(service)) = command.action else { continue };
        let during = &command.during;
        let outcome = match command.exit {
            Some(0) => continue,
            // The operator has told the deploy to wait.
            Some(8) if command.has("--manual") || command.has("--min-requests") => continue,
            Some(6) if command.has("--standby") && log.layout.placement(service).stops_first => continue,
            // The plan has killed it.
            None if during.end - during.start < COMMAND_TIMEOUT => continue,
            None => "had not ended".to_owned(),
            Some(code) => format!("exited with {code}: {}", command.message),
        };
        if is_good(log, service, command) && !is_disturbed(log, service, command) {
            let what = format!("nothing disturbed {command}, but at {} it {outcome}", At(during.end));
            verdicts.report("Promoted", command.exit.is_none().then(|| during.clone()), what);
        }
    }
}

fn is_good(log: &SiteLog, service: Service, command: &Command) -> bool {
    let variables = log.edits.iter().rfind(|edit| edit.service == service && edit.at <= command.during.start);
    let mut versions = command.words.iter().chain(command.deploy.as_ref().map(|deploy| &deploy.to));
    !versions.any(|version| Flaw::breaks(version)) && variables.is_none_or(|edit| !edit.crashes)
}

fn is_disturbed(log: &SiteLog, service: Service, command: &Command) -> bool {
    let during = &command.during;
    let recently = during.start.saturating_sub(RECOVERY)..during.end;
    let hosts = log.hosts_at(during.start);
    // A stopped balancer delays and refuses nothing, provided that another one is left.
    let is_harmless_stop = |it: &Fault| hosts.len() > 1 && known_stopped(log, it, during).is_some();
    // An upgrade must go unnoticed, and a fatal request counts by the copies that it crashes.
    let is_fault = |it: &Fault| {
        !matches!(it.effect, Effect::Upgrade(_) | Effect::FatalRequest(..))
            && !it.effect.is_of_sdk()
            && !is_harmless_stop(it)
            && overlap(&it.during, &recently)
    };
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
    log.faults.iter().any(is_fault)
        || log.copies.iter().any(crashes)
        || log.commands.iter().any(is_in_the_way)
        || view.states().values.iter().any(|state| *state != State::Running)
        || hosts.iter().any(|host| view.may_be_drained(*host))
}
