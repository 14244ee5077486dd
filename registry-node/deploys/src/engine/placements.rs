//! Keeps the table of placements in step with the supervisors' reports, and compares it with what they run.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use failpoints::Bug;
use flux_records::{
    Placement, PlacementRow,
    supervision::{CopyReport, CopyState, Profile, SupervisorState, TaskKind, TaskState},
};
use registry_catalog::{
    Catalog, Record, ServiceName, Status,
    deploys::Versions,
    tables::{KEY_SEPARATOR, RowWrite, Table},
};

use super::{
    exits::{Exit, Exits},
    fleet::Fleet,
    record::clip,
    supervisors::{SUPERVISOR_ID_KEY, Supervisor, Supervisors, VANISHED_AFTER},
};
use crate::{barriers::Readiness, cause::Cause};

/// A placement that is not installed ends after this much silence.
const SILENCE_MAX: Duration = Duration::from_hours(1);
/// The interval between two searches for such placements, and the most that one search ends.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);
const EXPIRIES_MAX: usize = 256;
/// The maximum number of placements of one service, so that one token cannot fill the table.
const PER_SERVICE_MAX: usize = 10_000;

/// Returns the row that a supervisor asks for. One with a fixed version has none, unless it is installed or has a schedule.
fn wanted(supervisor: &Supervisor) -> Option<PlacementRow> {
    let profile = supervisor.report.profile.clone();
    (profile.installed || profile.job || !profile.fixed)
        .then(|| PlacementRow { profile, owner: supervisor.report.owner.clone() })
}

/// Returns the write that the last report of `supervisor` calls for.
pub(super) fn update(fleet: Fleet<'_>, supervisor: &Supervisor) -> Option<RowWrite> {
    let (report, new) = (&supervisor.report, wanted(supervisor)?);
    let key = PlacementRow::key(fleet.service.as_str(), &report.host);
    let row = fleet.catalog.table(Table::Placements).get(&key);
    let (old, mod_rev) = (row.map(|row| PlacementRow::decode(&row.value)), row.map_or(0, |row| row.mod_rev));
    // Several supervisors on one host share its placement.
    let mut sharing = fleet.present().filter(|it| it.report.host == report.host).filter_map(wanted);
    if report.leaving {
        let ends = !old?.profile.installed && !report.gave_up && sharing.next().is_none();
        return ends.then(|| RowWrite::delete(key).expecting(mod_rev));
    }
    let is_due = match old {
        None => fleet.catalog.placement_rows(fleet.service).nth(PER_SERVICE_MAX - 1).is_none(),
        Some(old) if old.profile.installed != new.profile.installed => new.profile.installed,
        Some(old) => old != new && !sharing.any(|it| it == old),
    };
    let write = is_due.then(|| RowWrite::put(key, new.encode()).expecting(mod_rev))?;
    fleet.catalog.check_rows(Table::Placements, std::slice::from_ref(&write)).is_ok().then_some(write)
}

/// Since when the placements that can expire have been silent, by key.
#[derive(Debug, Default)]
pub(super) struct Silences {
    since: BTreeMap<Arc<str>, Duration>,
    swept: Duration,
}

impl Silences {
    pub fn hear(&mut self, service: &ServiceName, host: &str) {
        self.since.remove(PlacementRow::key(service.as_str(), host).as_str());
    }

    /// Returns the writes that end the placements that have been silent for too long.
    pub fn sweep(
        &mut self,
        catalog: &Catalog,
        supervisors: &BTreeMap<ServiceName, Supervisors>,
        now: Duration,
    ) -> Vec<RowWrite> {
        if now < self.swept + SWEEP_INTERVAL {
            return Vec::new();
        }
        let mut heard = BTreeSet::new();
        for (service, supervisors) in supervisors {
            let present = supervisors.values().filter(|it| !it.is_absent(now));
            heard.extend(present.map(|it| (service.as_str(), it.report.host.as_str())));
        }
        let (known, mut writes) = (std::mem::take(&mut self.since), Vec::new());
        for (key, row) in catalog.table(Table::Placements).with_prefix("") {
            let is_heard = key.split_once(KEY_SEPARATOR).is_some_and(|names| heard.contains(&names));
            if is_heard || PlacementRow::decode(&row.value).profile.installed {
                continue;
            }
            let since = known.get(key).copied().unwrap_or(now);
            self.since.insert(key.clone(), since);
            if now >= since + SILENCE_MAX && writes.len() < EXPIRIES_MAX {
                writes.push(RowWrite::delete(key.clone()).expecting(row.mod_rev));
            }
        }
        self.swept = now;
        writes
    }
}

/// A placement, with what the state of its service depends on.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    pub placement: Placement,
    /// Whether the host has a row or a supervisor. Otherwise its supervisor has just exited, and nothing expects another.
    pub is_expected: bool,
    /// Whether a supervisor reports from there.
    pub has_supervisor: bool,
    /// Whether it has the service as a scheduled job.
    pub is_job: bool,
    /// The cause of the placement's problem, if it has one.
    pub cause: Option<Cause>,
    /// How often a program has exited there in the last ten minutes, and how the last one did.
    pub crashes: (u32, String),
    /// The last lines of the program, if its supervisor has exited.
    pub output: String,
    /// The instances that fail their health check.
    pub unhealthy: Vec<String>,
}

/// What is known about one host.
#[derive(Default)]
struct PlacedHost<'a> {
    row: Option<Profile>,
    supervisors: Vec<&'a Supervisor>,
    exit: Option<&'a Exit>,
    /// Each instance that fails the balancers' health check, and the reason.
    unhealthy: Vec<(&'a Record, String)>,
}

/// Describes in name order the service's placements, and its supervisors that have none or have exited.
pub(super) fn describe(fleet: Fleet<'_>, exits: &Exits) -> Vec<Copies> {
    let mut hosts = BTreeMap::<&str, PlacedHost<'_>>::new();
    for (name, row) in fleet.catalog.placements(fleet.service) {
        hosts.entry(name).or_default().row = Some(row.profile);
    }
    for supervisor in fleet.present() {
        hosts.entry(&supervisor.report.host).or_default().supervisors.push(supervisor);
    }
    for (name, exit) in exits.of(fleet.service) {
        hosts.entry(name).or_default().exit = Some(exit);
    }
    if hosts.is_empty() {
        return Vec::new();
    }
    for record in fleet.catalog.members(fleet.service).filter(|it| it.spec.status == Status::Up) {
        let Readiness::Unhealthy(why) = fleet.tracker.readiness(record) else { continue };
        let supervisor = record.spec.metadata.get(SUPERVISOR_ID_KEY).and_then(|id| fleet.supervisors.get(id));
        let host = hosts.get_mut(supervisor.map_or(record.spec.address(), |it| it.report.host.as_str()));
        if let Some(host) = host.filter(|host| host.supervisors.iter().any(|it| it.owns(record))) {
            host.unhealthy.push((record, why));
        }
    }
    let versions = fleet.catalog.versions(fleet.service);
    hosts.into_iter().map(|(name, host)| host.describe(name, fleet, &versions)).collect()
}

impl PlacedHost<'_> {
    fn describe(&self, name: &str, fleet: Fleet<'_>, versions: &Versions) -> Copies {
        let reported = self.supervisors.first().map(|supervisor| &supervisor.report.profile);
        let profile = reported.or(self.row.as_ref()).cloned().unwrap_or_default();
        let recorded = Some(versions.current.as_str()).filter(|it| !profile.fixed && !it.is_empty());
        let mut placement = Placement::default();
        (placement.service, placement.host) = (fleet.service.to_string(), name.to_owned());
        (placement.installed, placement.worker) =
            (self.row.as_ref().is_some_and(|it| it.installed), profile.worker);
        (placement.version, placement.copies) =
            (recorded.unwrap_or(&profile.version).to_owned(), profile.copies);
        if self.supervisors.is_empty() {
            return Copies { is_job: profile.job, ..self.describe_absent(placement, fleet) };
        }
        self.add_reports(&mut placement, fleet, versions);
        let (cause, problem) = self.count_copies(&mut placement, fleet, versions, recorded).unzip();
        placement.problem = clip(problem.unwrap_or_default());
        Copies {
            is_expected: true,
            has_supervisor: true,
            is_job: profile.job,
            cause,
            crashes: self.crashes(placement.restarts),
            output: String::new(),
            unhealthy: self.unhealthy.iter().map(|(record, _)| record.spec.id.to_string()).collect(),
            placement,
        }
    }

    fn describe_absent(&self, mut placement: Placement, fleet: Fleet<'_>) -> Copies {
        let mut copies = Copies { is_expected: self.row.is_some(), ..Copies::default() };
        let has_left =
            fleet.supervisors.values().any(|it| it.report.host == placement.host && it.report.leaving);
        if let Some(exit) = self.exit {
            placement.problem = clip(format!("{}, and its supervisor has exited", exit.detail));
            copies.cause = Some(Cause::Crash);
            copies.output.clone_from(&exit.output);
        } else if fleet.now >= VANISHED_AFTER || has_left {
            placement.problem = "its supervisor is stopped or unreachable".to_owned();
            copies.cause = Some(Cause::MissingCopy);
        }
        placement.unreported = copies.cause.is_none();
        placement.off = !placement.unreported && fleet.catalog.is_drained_address(&placement.host);
        Copies { placement, ..copies }
    }

    /// Adds what the supervisors say about themselves and their tasks.
    fn add_reports(&self, placement: &mut Placement, fleet: Fleet<'_>, versions: &Versions) {
        placement.is_between_copies =
            versions.orders.stops_old || self.supervisors.iter().any(|it| it.report.state.is_between_copies);
        placement.restarts = self.sum(|state| state.restarts);
        placement.hung_copies = self.sum(|state| state.hung_copies);
        placement.digests = self.supervisors.iter().find_map(|it| it.report.state.digests);
        let assigned = versions.orders.assigned.as_ref();
        let Some(command) =
            assigned.filter(|it| it.host == placement.host && it.task.kind == TaskKind::BeforeDeploy)
        else {
            return;
        };
        let is_deploying = versions.running.is_some() || versions.orders.is_renewing;
        placement.blocks_deploys = command.deploy_id > 0 && !is_deploying;
        placement.runs_command = fleet.progress(command).is_none_or(|task| task.state == TaskState::Running);
    }

    fn sum(&self, count: impl Fn(&SupervisorState) -> u32) -> u32 {
        self.supervisors.iter().map(|supervisor| count(&supervisor.report.state)).fold(0, u32::saturating_add)
    }

    fn copies(&self, state: CopyState) -> impl Iterator<Item = &CopyReport> {
        self.supervisors.iter().flat_map(|it| &it.report.copies).filter(move |it| it.state == state)
    }

    fn crashes(&self, restarts: u32) -> (u32, String) {
        let mut details = self.supervisors.iter().map(|supervisor| &supervisor.report.state.last_crash);
        match self.exit {
            // Another tool keeps starting the supervisor. After one exit, that may be a person who has repaired the cause.
            Some(exit) if restarts == 0 && exit.times.len() > 1 => {
                (exit.times.len() as u32, exit.detail.clone())
            }
            _ => (restarts, details.find(|detail| !detail.is_empty()).cloned().unwrap_or_default()),
        }
    }

    /// Sets the version and the numbers of copies, and returns why some are missing. `recorded` is the version to run.
    fn count_copies(
        &self,
        placement: &mut Placement,
        fleet: Fleet<'_>,
        versions: &Versions,
        recorded: Option<&str>,
    ) -> Option<(Cause, String)> {
        let is_fixed = self.supervisors[0].report.profile.fixed;
        // The copies of a replaced version are no substitute for those of the recorded one.
        let is_replaced = |version: &str| {
            versions.orders.standby() == Some(version) || versions.losers.iter().any(|it| it.0 == version)
        };
        let ready = || self.copies(CopyState::Ready).filter(|it| is_fixed || !is_replaced(&it.version));
        if let Some(best) = ready().min_by_key(|it| it.version != placement.version) {
            placement.version.clone_from(&best.version);
        }
        let counts = |version: &str| recorded.is_none() || version == placement.version;
        let unhealthy: Vec<_> =
            self.unhealthy.iter().filter(|(record, _)| counts(&record.spec.version)).collect();
        let count =
            ready().filter(|it| counts(&it.version)).map(|it| it.count()).fold(0, u32::saturating_add);
        let count = if failpoints::is(Bug::ReadyCopiesNotCounted) { 0 } else { count };
        // A frozen copy may fail its health check too.
        let frozen = self.sum(|state| state.frozen_copies);
        placement.ready = count.saturating_sub(frozen.max(unhealthy.len() as u32));
        placement.copies = self.supervisors.iter().map(|it| it.wanted_copies()).fold(0, u32::saturating_add);

        let is_outdated = versions.running.is_none() && recorded.is_some_and(|it| it != placement.version);
        // A host that has missed a renewal serves with its earlier copies while the new ones fail.
        let is_behind = placement.ready > 0
            && self.supervisors.iter().any(|it| {
                it.report.deploy_id == 0 && it.copy(&placement.version, CopyState::Failed).is_some()
            });
        if placement.is_between_copies || (placement.ready >= placement.copies && !is_outdated && !is_behind)
        {
            return None;
        }
        let waiting = self.supervisors.iter().find(|it| fleet.unprepared(versions, it).is_some());
        let (cause, why) = if let Some(failed) = self.copies(CopyState::Failed).next() {
            (Cause::Crash, failed.detail.clone())
        } else if frozen > 0 {
            (Cause::Hang, "a signal has stopped its process".to_owned())
        } else if let Some((_, why)) = unhealthy.first() {
            (Cause::FailedCheck, why.clone())
        } else if let Some(starting) = self.copies(CopyState::Starting).next().filter(|_| waiting.is_none()) {
            (Cause::MissingCopy, format!("starting: {}", starting.detail).trim_end_matches(": ").to_owned())
        } else if let Some(supervisor) = waiting {
            let failed = supervisor.report.state.task.as_ref().filter(|it| it.state == TaskState::Failed);
            (
                Cause::MissingCopy,
                failed.map_or("waiting for --before-deploy".to_owned(), |it| it.detail.clone()),
            )
        } else if placement.version.is_empty() && !is_fixed {
            (Cause::MissingCopy, "no version has been deployed".to_owned())
        } else {
            (Cause::MissingCopy, String::new())
        };
        let why = if why.is_empty() { "a copy is not running".to_owned() } else { why };
        let problem = if is_outdated {
            format!("runs {} instead of {}: {why}", placement.version, versions.current)
        } else if is_behind && placement.ready >= placement.copies {
            format!("runs an earlier release of {}: {why}", placement.version)
        } else {
            why
        };
        Some((cause, problem))
    }
}
