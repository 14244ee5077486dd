//! Checks the results of deploys, restarts and rollbacks against the copies that ran and responded.
//!
//! - True: after exit code 0, only the winning version runs and responds, with the current variables. The hosts and
//!   balancers that the result names are exempt.
//! - True: the result names a stopped balancer.
//! - P3: a host stops its old version only after the new one is recorded.
//! - P8: without faults, a version that fails every request is not promoted once it has been judged.

use super::model::{arrived, known_stopped, may_be_out_of_service, overlap, restartable};
use super::verdicts::Verdicts;
use crate::site_log::{
    At, Command, Deploy, Effect, Flaw, Host, NEW_HOST, Process, Role, SECOND, Service, SiteLog,
};

/// The time that the harness may take to notice that a copy has ended. Every drain lasts longer.
const NOTICE: u64 = SECOND / 4;
/// The time that a supervisor and the registry may take to notice that a copy has crashed.
const REPORT: u64 = SECOND;

pub(super) fn check(log: &SiteLog, verdicts: &mut Verdicts) {
    for service in Service::SUPERVISED {
        for command in log.commands.iter().filter(|it| it.replaces(service) && it.has_succeeded()) {
            let Some(deploy) = &command.deploy else { continue };
            let claim = Claim { log, service, command, deploy };
            if claim.holds_until() > command.during.end {
                claim.check_hosts(verdicts);
                claim.check_leftovers(verdicts);
                claim.check_stopped_balancers(verdicts);
                claim.check_responses(verdicts);
                claim.check_promotion(verdicts);
            }
        }
    }
}

/// What a command has claimed by exiting with 0.
struct Claim<'a> {
    log: &'a SiteLog,
    service: Service,
    command: &'a Command,
    deploy: &'a Deploy,
}

impl Claim<'_> {
    fn report(&self, verdicts: &mut Verdicts, what: String) {
        let what = format!("at {}, {} exited with 0, but {what}", At(self.command.during.end), self.command);
        verdicts.report("True", None, what);
    }

    /// The next return to older data, which may undo the command.
    fn next_rewind(&self) -> u64 {
        let rewinds = self.log.faults.iter().filter(|fault| matches!(fault.effect, Effect::Rewind { .. }));
        let mut later =
            rewinds.filter(|fault| fault.during.end > self.deploy.began.min(self.command.during.start));
        later.next().map_or(u64::MAX, |fault| fault.during.start)
    }

    fn holds_until(&self) -> u64 {
        let later = self.log.commands.iter().filter(|it| it.during.start > self.command.during.start);
        let next =
            later.filter(|it| it.replaces(self.service) && !it.was_refused()).map(|it| it.during.start).min();
        next.unwrap_or(u64::MAX).min(self.next_rewind())
    }

    /// Returns whether the command only repeats the result of a deploy that had ended before.
    fn is_repetition(&self) -> bool {
        let mut earlier = self.log.commands.iter().filter(|it| it.during.start < self.command.during.start);
        self.deploy.began < self.command.during.start
            && earlier.any(|it| it.deploy.as_ref().is_some_and(|deploy| deploy.began == self.deploy.began))
    }

    fn unnamed_hosts(&self) -> impl Iterator<Item = Host> {
        self.hosts().into_iter().filter(|host| !self.command.named.contains(&Role::Services(*host)))
    }

    /// The hosts that ran the service during the whole deploy.
    fn hosts(&self) -> Vec<Host> {
        let mut hosts = self.log.hosts_running(self.service, self.command.during.end);
        hosts.retain(|host| *host != NEW_HOST || arrived(self.log, Role::Operator) < self.deploy.began);
        hosts
    }

    fn copies(&self, host: Host) -> impl Iterator<Item = &Process> {
        self.log.copies.iter().filter(move |copy| copy.service == self.service && copy.host == host)
    }

    fn is_completed_restart(&self) -> bool {
        self.deploy.is_restart && self.deploy.promoted.is_some()
    }

    fn check_hosts(&self, verdicts: &mut Verdicts) {
        let ((winner, loser), end) = (self.deploy.winner_and_loser(), self.command.during.end);
        if self.is_repetition() || winner == loser && !self.is_completed_restart() {
            return;
        }
        for host in self.unnamed_hosts() {
            let is_new = |copy: &&Process| {
                let has_run = copy.started <= end && copy.ended.is_none_or(|ended| ended > self.deploy.began);
                has_run
                    && copy.version == winner
                    && (!self.deploy.is_restart || copy.started > self.deploy.began)
            };
            let new: Vec<&Process> = self.copies(host).filter(is_new).collect();
            if self.deploy.promoted.is_some() && new.is_empty() {
                self.report(verdicts, format!("{} had started no copy of {winner}", Role::Services(host)));
            }
            // The end of a deploy does not wait for the crash of a broken release, but its promotion does.
            let has_crashed = |copy: &&&Process| {
                let is_early = copy
                    .ended
                    .zip(self.deploy.promoted)
                    .is_some_and(|(ended, verdict)| ended + REPORT < verdict);
                copy.has_crashed && is_early && !self.is_disturbed()
            };
            if let Some(copy) = new.iter().find(has_crashed).filter(|_| !self.is_rollback()) {
                self.report(verdicts, format!("{copy} had crashed at {}", At(copy.ended.unwrap_or(end))));
            }
        }
    }

    /// Before the first fault, a result has no reason to name a host, so every host must have stopped the loser.
    fn check_leftovers(&self, verdicts: &mut Verdicts) {
        let ((winner, loser), end) = (self.deploy.winner_and_loser(), self.command.during.end);
        if winner == loser || self.deploy.has_standby || self.is_repetition() {
            return;
        }
        let follows_fault = self.log.faults.iter().any(|it| !it.effect.is_of_sdk() && it.during.start < end);
        let hosts = self.hosts();
        let is_exempt = |host: Host| {
            !hosts.contains(&host) || follows_fault && self.command.named.contains(&Role::Services(host))
        };
        let is_left = |copy: &&Process| {
            let is_loser = copy.service == self.service && copy.version == loser;
            let is_running = copy.runs_at(end) && copy.runs_at(end + NOTICE);
            is_loser && is_running && !is_exempt(copy.host)
        };
        if let Some(copy) = self.log.copies.iter().find(is_left) {
            let what =
                format!("at {}, {} exited with 0, but {copy} was still running", At(end), self.command);
            verdicts.report("True", Some(self.command.during.clone()), what);
        }
    }

    fn check_stopped_balancers(&self, verdicts: &mut Verdicts) {
        if self.deploy.promoted.is_none() || self.is_repetition() {
            return;
        }
        let during = self.deploy.began..self.command.during.end;
        for host in self.log.faults.iter().filter_map(|fault| known_stopped(self.log, fault, &during)) {
            let balancer = Role::Balancer(host);
            if !self.command.named.contains(&balancer)
                && !may_be_out_of_service(self.log, host, during.clone())
            {
                self.report(verdicts, format!("did not name {balancer}, which was stopped"));
            }
        }
    }

    /// A rollback is not judged.
    fn is_rollback(&self) -> bool {
        self.command.is("rollback")
    }

    /// Returns whether a fault may have kept news of the new copies from the leader.
    fn is_disturbed(&self) -> bool {
        let during = self.deploy.began.saturating_sub(10 * SECOND)..self.command.during.end;
        self.log.faults.iter().any(|it| !it.effect.is_of_sdk() && overlap(&it.during, &during))
    }

    fn check_responses(&self, verdicts: &mut Verdicts) {
        let (winner, _) = self.deploy.winner_and_loser();
        let edits =
            self.log.edits.iter().filter(|edit| edit.service == self.service && edit.at < self.deploy.began);
        let generation = edits.map(|edit| edit.generation).max().unwrap_or_default();
        let (until, rewind) = (self.holds_until(), self.next_rewind());
        let hosts: Vec<Host> = self.unnamed_hosts().collect();
        for request in self.log.requests.iter().filter(|it| it.during.start > self.command.during.end) {
            let Some(copy) = request.copy.map(|copy| &self.log.copies[copy]) else { continue };
            let via = request.via;
            if copy.service != self.service
                || !hosts.contains(&copy.host)
                || self.command.named.contains(&via)
            {
                continue;
            }
            let what = || format!("{copy} responded through {via} at {}", At(request.during.start));
            let is_old =
                copy.version != winner || self.is_completed_restart() && copy.started < self.deploy.began;
            if request.during.end < until && is_old && !self.is_repetition() {
                return self.report(verdicts, what());
            }
            // No later command may bring back the variables that a restart has replaced.
            if request.during.end < rewind && self.is_completed_restart() && copy.generation < generation {
                return self.report(verdicts, format!("{} with the variables {}", what(), copy.generation));
            }
        }
    }

    fn check_promotion(&self, verdicts: &mut Verdicts) {
        let Deploy { from, to, began, promoted, .. } = self.deploy;
        let Some(promoted) = promoted.filter(|_| from != to && !self.is_repetition()) else { return };
        let is_obvious = Flaw::of(to) == Some(Flaw::Fails) && !Flaw::breaks(from) && self.deploy.is_judged;
        if is_obvious && !self.is_disturbed() && self.command.is("deploy") {
            let what =
                format!("at {}, {} promoted {to}, which fails every request", At(promoted), self.command);
            verdicts.report("P8", None, what);
        }
        if self.deploy.stops_first || self.log.layout.placement(self.service).stops_first {
            return;
        }
        for host in self.unnamed_hosts() {
            let old = self
                .copies(host)
                .filter(|copy| copy.version == *from && copy.ended.is_none_or(|it| it > *began));
            let Some(last) = old.max_by_key(|copy| copy.ended.unwrap_or(u64::MAX)) else { continue };
            if let Some(ended) =
                last.ended.filter(|it| *it < promoted && restartable(self.log, last).is_none())
            {
                let what = format!(
                    "at {}, {last} was stopped, but {to} was recorded at {}",
                    At(ended),
                    At(promoted)
                );
                verdicts.report("P3", None, what);
            }
        }
    }
}
