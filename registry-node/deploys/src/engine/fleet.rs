//! The supervisors of one service: those that report to the leader, and those that its placements expect.

use std::{collections::BTreeSet, time::Duration};

use flux_records::supervision::{CopyState, Profile, Task, TaskKind, TaskReport};
use registry_catalog::{
    Catalog, ServiceName, Status,
    deploys::{AssignedTask, Versions},
    tables::Table,
};

use super::supervisors::{SUPERVISOR_ID_KEY, Supervisor, Supervisors, VANISHED_AFTER};
use crate::barriers::{Readiness, Tracker};

#[derive(Clone, Copy)]
pub(super) struct Fleet<'a> {
    pub catalog: &'a Catalog,
    pub tracker: &'a Tracker,
    pub service: &'a ServiceName,
    pub supervisors: &'a Supervisors,
    /// The engine's clock.
    pub now: Duration,
}

impl<'a> Fleet<'a> {
    /// Iterates over the supervisors that report.
    pub fn present(self) -> impl Iterator<Item = &'a Supervisor> {
        self.supervisors.values().filter(move |it| it.report.seq > 0 && !it.is_absent(self.now))
    }

    /// Iterates over those of them that change their version.
    pub fn following(self) -> impl Iterator<Item = &'a Supervisor> {
        self.present().filter(|it| !it.report.profile.fixed)
    }

    /// Returns the placements from which no supervisor reports.
    pub fn missing(self) -> Vec<(&'a str, Profile)> {
        let heard: BTreeSet<&str> = self.present().map(|it| it.report.host.as_str()).collect();
        let missing = self.catalog.placements(self.service).filter(|(host, _)| !heard.contains(host));
        missing.map(|(host, row)| (host, row.profile)).collect()
    }

    /// Returns whether a host should run the service's versions.
    pub fn is_placed(self) -> bool {
        self.following().next().is_some() || self.catalog.placements(self.service).next().is_some()
    }

    /// Returns the profiles of the supervisors, and of those that are missing.
    pub fn profiles(self) -> Vec<Profile> {
        let present = self.following().map(|it| it.report.profile.clone());
        present.chain(self.missing().into_iter().map(|it| it.1).filter(|it| !it.fixed)).collect()
    }

    /// Returns a host that has neither reported since `time` nor vanished.
    pub fn unheard_since(self, time: Duration) -> Option<&'a str> {
        let mut known = self.supervisors.values().filter(|it| !it.is_absent(self.now));
        if let Some(supervisor) = known.find(|it| it.report.seq == 0 || it.heard < time) {
            return Some(&supervisor.report.host);
        }
        // A new leader gives the others as long as it takes to vanish.
        let missing = if self.now < VANISHED_AFTER { self.missing() } else { Vec::new() };
        missing
            .into_iter()
            .map(|it| it.0)
            .find(|host| self.supervisors.values().all(|it| it.report.host != *host))
    }

    /// Returns whether the supervisor `id` has stopped or vanished.
    pub fn is_gone(self, id: &str) -> bool {
        self.supervisors.get(id).map_or(self.now >= VANISHED_AFTER, |it| it.is_absent(self.now))
    }

    /// Returns the version that the hosts run, or try to run, by themselves.
    pub fn own_version(self) -> Option<String> {
        let copies = || self.following().flat_map(|it| &it.report.copies);
        let ready = copies().filter(|it| it.state == CopyState::Ready).map(|it| it.version.clone());
        let instances = self.catalog.members(self.service);
        let followed = instances.filter(|it| it.spec.metadata.get(SUPERVISOR_ID_KEY).is_some());
        ready
            .chain(self.profiles().into_iter().map(|it| it.version))
            .chain(copies().map(|it| it.version.clone()))
            .chain(followed.map(|it| it.spec.version.to_string()))
            .find(|version| flux_records::check_version(version).is_ok())
    }

    /// Returns whether `version` has a working copy. One that an operator has taken out counts.
    pub fn serves(self, version: &str) -> bool {
        let instances = self.catalog.members(self.service);
        let mut up =
            instances.filter(|it| it.spec.version == version && it.spec.status == Status::Up).peekable();
        if up.peek().is_none() {
            return self.present().any(|it| it.copy(version, CopyState::Ready).is_some());
        }
        up.any(|it| !matches!(self.tracker.readiness(it), Readiness::Unhealthy(_)))
    }

    /// Returns the version for which `--before-deploy` must run before `supervisor` may start.
    pub fn unprepared(self, versions: &Versions, supervisor: &Supervisor) -> Option<String> {
        if !supervisor.awaits_first_start() {
            return None;
        }
        let profile = &supervisor.report.profile;
        let is_own = profile.fixed || versions.current.is_empty();
        let version = if is_own { &profile.version } else { &versions.current };
        let is_running = self.catalog.members(self.service).any(|it| it.spec.version == *version)
            || self.present().any(|it| it.copy(version, CopyState::Ready).is_some());
        let has_version = profile.fixed || !version.is_empty();
        (has_version && !is_running && versions.orders.prepared.as_ref() != Some(version))
            .then(|| version.clone())
    }

    /// Creates a task for `supervisor`, or for all supervisors.
    pub fn assign_task(
        self,
        kind: TaskKind,
        version: &str,
        supervisor: Option<&Supervisor>,
        deploy_id: u64,
    ) -> AssignedTask {
        let id = self.catalog.table(Table::Deploys).revision() + 1;
        AssignedTask {
            task: Task { id, kind, version: version.to_owned() },
            supervisor: supervisor.map(|it| it.report.id.clone()),
            host: supervisor.map(|it| it.report.host.clone()).unwrap_or_default(),
            deploy_id,
        }
    }

    /// Returns what the holder of `assigned` has reported about it.
    pub fn progress(self, assigned: &AssignedTask) -> Option<&'a TaskReport> {
        self.supervisors.get(assigned.supervisor.as_ref()?)?.task(assigned.task.id)
    }

    /// Returns whether the holder of `assigned` will not report its end.
    pub fn is_abandoned(self, assigned: &AssignedTask) -> bool {
        assigned.supervisor.as_ref().is_none_or(|id| self.is_gone(id))
    }
}
