//! Checks a site test by what its users saw.
//!
//! ```text
//! served      Served, Whole    requests that failed or were cut, and responses that mislead
//! deliveries  Once, True       requests that reached the copies too often or too early
//! promoted    Promoted         good releases that were not promoted
//! kept        Kept             acknowledged keys that are missing
//! settings    True, Private    responses that contradict the operator's settings
//! releases    True, P3, P8     copies and responses that contradict the result of a deploy
//! budget      P2               drains that leave fewer copies than `minReady`
//! roster      True             results that name a balancer which has been replaced
//! settled     Settled          differences from the registry after the faults
//! diagnosed   Diagnosed        wrong results of `doctor`
//! excuses                      the reasons for which a request may fail
//! drains                       which drains are orders, and which copies inherit a status
//! model                        what a balancer can know at a given time
//! ```

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use super::{Report, coverage};
use crate::history::{CheckedCounts, History};
use crate::site_log::{
    Action, At, Client, Command, Effect, NEW_HOST, Preset, Role, SECOND, Service, SiteLog,
};

mod budget;
mod deliveries;
mod diagnosed;
mod drains;
mod excuses;
mod kept;
mod model;
mod promoted;
mod releases;
mod roster;
mod served;
mod settings;
mod settled;
#[cfg(test)]
mod tests;
mod verdicts;

pub(crate) use diagnosed::unfounded_problems;
pub(crate) use drains::{DEATH_NOTICED, has_min_ready};
pub(crate) use settled::{differences, may_be_drained, may_be_paused};
use verdicts::Verdicts;
pub use verdicts::{Excuse, Promotions};

/// The counts of a site test.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Tally {
    /// The commands that the operators ran.
    pub commands: u64,
    /// The commands that exited with 0.
    pub succeeded: u64,
    /// The requests of all clients.
    pub requests: u64,
    /// The failed requests that do not violate Served or Whole.
    pub excused: BTreeMap<Excuse, u64>,
    /// The deploys that Promoted has judged.
    pub promotions: Promotions,
    /// The seed, the site, and one line for each command and fault.
    pub story: Vec<String>,
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { commands, succeeded, requests, excused, .. } = self;
        let Promotions { good, judged, judged_among_faults } = self.promotions;
        write!(f, "{commands} commands ({succeeded} succeeded), ")?;
        write!(
            f,
            "{judged} of {good} good deploys judged ({judged_among_faults} during a fault), {requests} requests"
        )?;
        if !excused.is_empty() {
            let percent = 100.0 * excused.values().sum::<u64>() as f64 / *requests as f64;
            write!(f, ", {percent:.1} % excused: {excused:?}")?;
        }
        Ok(())
    }
}

/// The history of such a run contains only faults.
pub(crate) fn analyze(history: &History, log: &SiteLog) -> Report {
    let Verdicts { findings, excused, promotions } = check(log);
    let mut gates = coverage::missed(history, &[], 0, &CheckedCounts::default());
    gates.extend(missed(log));
    let tally = Tally {
        commands: log.commands.len() as u64,
        succeeded: log.commands.iter().filter(|command| command.has_succeeded()).count() as u64,
        requests: log.requests.len() as u64,
        excused,
        promotions,
        story: story(history.header.seed, log),
    };
    Report { site: Some(tally), ..Report::of_faults(history, findings, gates) }
}

fn check(log: &SiteLog) -> Verdicts {
    let mut verdicts = Verdicts::default();
    let harmed = served::check(log, &mut verdicts);
    deliveries::check(log, &mut verdicts);
    promoted::check(log, &mut verdicts);
    kept::check(log, &mut verdicts);
    settings::check(log, &mut verdicts);
    releases::check(log, &mut verdicts);
    budget::check(log, &mut verdicts);
    roster::check(log, &mut verdicts);
    settled::check(log, &mut verdicts);
    diagnosed::check(log, &harmed, &mut verdicts);
    verdicts
}

/// Returns a message for each coverage requirement that the run missed. A healthy run has several times as much.
fn missed(log: &SiteLog) -> Vec<String> {
    let seconds = ((log.turmoil.end - log.turmoil.start) / SECOND) as usize;
    let commands = || log.commands.iter().filter(|command| command.during.start >= log.turmoil.start);
    let deploys = commands().filter(|command| command.deploy.is_some()).count();
    let settings = commands()
        .filter(|it| matches!(it.action, Action::Set(..) | Action::SetHost(..)) && it.has_succeeded())
        .count();
    let refused = log.requests.iter().filter(|it| it.client == Client::Outsider && it.copy.is_none()).count();
    let mut counts = vec![
        ("commands ran".to_owned(), commands().count(), seconds / 15),
        (
            "deploys ended".to_owned(),
            deploys,
            Service::SUPERVISED.len() * (1 + log.settled.iter().count()) + seconds / 120,
        ),
        ("settings were changed".to_owned(), settings, seconds / 100),
        ("requests of outsiders were refused".to_owned(), refused, seconds / 4),
        ("writes were acknowledged".to_owned(), log.writes.iter().filter(|it| it.is_acknowledged).count(), 1),
        (
            "runs of doctor ended".to_owned(),
            log.diagnoses.iter().filter(|it| it.exit.is_some()).count(),
            1 + seconds / 40,
        ),
        ("surveys followed the faults".to_owned(), log.survey.iter().count(), 1),
    ];
    for via in (1..=log.layout.hosts).map(Role::Balancer).chain([Role::Caller]) {
        let services: &[Service] = if via == Role::Caller { &Service::CALLED } else { &Service::ALL };
        for &service in services {
            let of_both =
                log.requests.iter().filter(|it| it.via == via && it.page.service() == Some(service));
            let served = of_both.filter(|request| request.is_served()).count();
            counts.push((format!("requests for {service} were served by {via}"), served, seconds / 8));
        }
    }
    if log.all_hosts().contains(&NEW_HOST) {
        let via = Role::Balancer(NEW_HOST);
        let served = log.requests.iter().filter(|it| it.via == via && it.is_served()).count();
        counts.push((format!("requests were served by {via}"), served, 1));
    }
    for kind in &log.layout.traffic {
        // Deploys may cut all of the longest requests, so a response that has begun is enough.
        let begun = log.requests.iter().filter(|it| it.kind == *kind && it.status == Some(200));
        let reported = begun.filter(|request| !log.deliveries_of(request).is_empty()).count();
        counts.push((format!("requests of the kind {kind:?} got a copy's response"), reported, 1));
    }
    match log.layout.preset {
        Some(Preset::Proxy) => {
            let served = log.requests.iter().filter(|it| it.is_on_kept_connection && it.is_served()).count();
            counts.push(("requests were served on kept connections".to_owned(), served, 100 * seconds));
        }
        Some(Preset::Deploys) => {
            let drains = budget::confirmed_drains(log).count();
            counts.push(("drains were confirmed".to_owned(), drains, 1 + seconds / 20));
        }
        None => {}
    }
    let too_few = counts.into_iter().filter(|(_, count, min)| count < min);
    let mut missed: Vec<String> =
        too_few.map(|(what, count, min)| format!("{count} {what}, under {min}")).collect();
    // A rewind makes the revision invalid that a command is waiting for.
    let meets_rewind = |command: &Command| {
        let mut rewinds = log.faults.iter().filter(|fault| matches!(fault.effect, Effect::Rewind { .. }));
        rewinds.any(|fault| model::overlap(&fault.during, &command.during))
    };
    let invalid = log.commands.iter().filter(|command| command.exit == Some(2) && !meets_rewind(command));
    missed.extend(
        invalid.map(|command| format!("the arguments of {command} are invalid: {}", command.message)),
    );
    missed
}

/// Lists the commands and faults in the order in which they began.
fn story(seed: u64, log: &SiteLog) -> Vec<String> {
    let mut lines: Vec<(u64, String)> = Vec::new();
    for fault in &log.faults {
        let copied = match fault.effect {
            Effect::Rewind { copied, .. } => format!(" to the data of {}", At(copied)),
            _ => String::new(),
        };
        lines.push((
            fault.during.start,
            format!("FAULT {}{copied}, until {}", fault.effect, At(fault.during.end)),
        ));
    }
    for command in log.commands.iter().filter(|command| command.during.start >= log.turmoil.start) {
        let end = command.exit.map_or("was killed".to_owned(), |code| format!("exited with {code}"));
        let line = format!("{command} {end} at {} {}", At(command.during.end), command.message);
        lines.push((command.during.start, line.trim_end().to_owned()));
    }
    for edit in log.edits.iter().filter(|edit| edit.generation > 0) {
        let crashes = if edit.crashes { ", which make it crash" } else { "" };
        lines.push((edit.at, format!("{} gets the variables {}{crashes}", edit.service, edit.generation)));
    }
    lines.sort();
    let lines = lines.into_iter().map(|(at, line)| format!("{:>8}  {line}", At(at).to_string()));
    std::iter::once(format!("seed {seed}: {}", log.layout)).chain(lines).collect()
}
