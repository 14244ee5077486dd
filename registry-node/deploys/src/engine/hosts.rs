//! The hosts of a deploy at one moment: their instances, as the balancers see them, and their supervisors' reports.

use std::{collections::BTreeMap, time::Duration};

use flux_records::supervision::CopyReport;
use registry_catalog::{Catalog, Record, ServiceName, Status, deploys::Versions};

use super::{
    fleet::Fleet,
    record::{Deploy, DeployKind, HostState, HostStatus, clip},
    sides::Side,
    supervisors::{CopyState, SUPERVISOR_ID_KEY, Supervisor, Supervisors},
};
use crate::barriers::Readiness;

/// The most copies without a serving instance that count on one host.
const REPORTED_MAX: u32 = 256;

/// Identifies a host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum HostKey {
    /// A `run --follow`, by its id.
    Supervisor(String),
    /// The instances that other tools have started at one address.
    Address(String),
}

impl HostKey {
    pub fn of(record: &Record) -> HostKey {
        match record.spec.metadata.get(SUPERVISOR_ID_KEY) {
            Some(id) => HostKey::Supervisor(id.to_owned()),
            None => HostKey::Address(record.spec.address().to_owned()),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct HostView<'a> {
    pub name: &'a str,
    pub supervisor: Option<&'a Supervisor>,
    /// Whether the leader has stopped hearing from its supervisor.
    pub has_vanished: bool,
    /// Whether its supervisor has yet to act on the current assignment.
    pub is_behind: bool,
    /// The version that may keep running after the deploy.
    standby: Option<&'a str>,
    /// All its instances.
    pub records: Vec<&'a Record>,
    /// The state of each instance of the old version whose status is up, or of each ready worker.
    pub old: Vec<Readiness>,
    pub new: Vec<Readiness>,
}

pub(super) type Hosts<'a> = BTreeMap<HostKey, HostView<'a>>;

/// Adds the supervisors that are known only from their instances.
pub(super) fn expect_supervisors(
    catalog: &Catalog,
    service: &ServiceName,
    supervisors: &mut Supervisors,
    now: Duration,
) {
    for record in catalog.members(service) {
        if let Some(id) =
            record.spec.metadata.get(SUPERVISOR_ID_KEY).filter(|id| !supervisors.contains_key(*id))
        {
            supervisors.insert(id.to_owned(), Supervisor::expected(record.spec.address(), now));
        }
    }
}

/// Groups the instances and supervisors of a service by host.
pub(super) fn survey<'a>(fleet: Fleet<'a>, versions: &'a Versions, deploy: &Deploy) -> Hosts<'a> {
    let Fleet { catalog, tracker, service, supervisors, now } = fleet;
    let (revision, standby) = (catalog.versions_revision(service), versions.orders.standby());
    let mut hosts = Hosts::new();
    for (id, supervisor) in supervisors.iter().filter(|(_, it)| fleet.takes_part(versions, deploy, it)) {
        let (name, has_vanished) = (supervisor.report.host.as_str(), supervisor.has_vanished(now));
        // A higher revision is from a history that a rollback has lost.
        let is_behind = supervisor.report.revision != revision;
        let host = HostView {
            name,
            supervisor: Some(supervisor),
            has_vanished,
            is_behind,
            standby,
            ..HostView::default()
        };
        hosts.insert(HostKey::Supervisor(id.clone()), host);
    }
    // The instances of a supervisor with a fixed version do not name it.
    let fixed = supervisors.iter().filter(|(_, it)| it.report.profile.fixed && !it.is_absent(now));
    let fixed: BTreeMap<&str, &String> =
        fixed.filter(|_| deploy.kind == DeployKind::Restart).map(|(id, it)| (&*it.report.host, id)).collect();
    for record in catalog.members(service) {
        let key = match HostKey::of(record) {
            HostKey::Address(host) if fixed.contains_key(&*host) => {
                HostKey::Supervisor(fixed[&*host].clone())
            }
            key => key,
        };
        // A renewal does not replace the instances of other tools.
        if deploy.kind != DeployKind::Version && !hosts.contains_key(&key) {
            continue;
        }
        let host = hosts
            .entry(key)
            .or_insert_with(|| HostView { name: record.spec.address(), ..HostView::default() });
        host.records.push(record);
        match deploy.side_of_record(record).filter(|_| record.spec.status == Status::Up) {
            Some(Side::Old) => host.old.push(tracker.readiness(record)),
            Some(Side::New) => host.new.push(tracker.readiness(record)),
            None => {}
        }
    }
    // Workers have no instances. If an operator has taken out every instance, or those of the only host
    // that a renewal tries, the reports are all there is too. A new copy that is out cannot replace an old one that serves.
    let is_all_out = hosts.values().all(|host| host.old.is_empty() && host.new.is_empty())
        && tracker.expired_instances(service, None).is_empty();
    for host in hosts.values_mut() {
        if let Some(supervisor) = host.supervisor
            && (supervisor.report.profile.worker
                || ((is_all_out || deploy.is_renewal()) && host.old.is_empty() && host.is_taken_out(deploy)))
        {
            let ready = |side| {
                vec![Readiness::Ready; supervisor.ready_copies_of(deploy, side).min(REPORTED_MAX) as usize]
            };
            (host.old, host.new) = (ready(Side::Old), ready(Side::New));
        }
    }
    hosts
}

/// Returns whether one of the instances may be working. An ejection alone does not count against it.
pub(super) fn any_healthy(instances: &[Readiness]) -> bool {
    instances.iter().any(|readiness| !matches!(readiness, Readiness::Unhealthy(_)))
}

impl HostView<'_> {
    /// Returns whether the deploy neither waits for this host nor believes its failures.
    pub fn is_absent(&self) -> bool {
        self.has_vanished || self.supervisor.is_some_and(|supervisor| supervisor.report.leaving)
    }

    /// Returns whether its supervisor has a ready copy of the new release that is drained or in maintenance.
    pub fn is_taken_out(&self, deploy: &Deploy) -> bool {
        self.supervisor.is_some_and(|it| it.ready_copies_of(deploy, Side::New) > 0)
            && self.has_new_out(deploy)
    }

    /// Returns whether an instance of the new release is draining or in maintenance.
    pub fn has_new_out(&self, deploy: &Deploy) -> bool {
        self.records
            .iter()
            .any(|it| deploy.side_of_record(it) == Some(Side::New) && it.spec.status != Status::Up)
    }

    /// Returns the evidence if its supervisor cannot run the new version.
    pub fn failure(&self, deploy: &Deploy) -> Option<String> {
        Some(format!("{}: {}", self.name, self.supervisor?.failure(deploy)?))
    }

    /// Returns the host's state.
    pub fn status(&self, deploy: &Deploy) -> HostStatus {
        let (state, detail) = match (self.supervisor, deploy.winner_and_loser()) {
            (Some(supervisor), _) if supervisor.report.leaving => (HostState::Vanished, "it was stopped"),
            _ if self.has_vanished => (HostState::Vanished, "it stopped reporting"),
            (Some(supervisor), None) => starting(supervisor, deploy),
            (Some(_), Some(_)) if self.is_behind => (HostState::Stopping, ""),
            (Some(supervisor), Some(sides)) => stopping(supervisor, deploy, sides, self.standby),
            (None, None) => match self.new.iter().find_map(Readiness::reason) {
                Some(reason) => (HostState::Starting, reason),
                None if self.new.is_empty() => (HostState::Waiting, ""),
                None => (HostState::Ready, ""),
            },
            (None, Some((_, loser)))
                if self.records.iter().any(|it| deploy.side_of_record(it) == Some(loser)) =>
            {
                (HostState::Stopping, "another tool must stop the losing version")
            }
            (None, Some(_)) => (HostState::Done, ""),
        };
        let (name, detail) = (clip(self.name.to_owned()), detail.to_owned());
        HostStatus { name, follows: self.supervisor.is_some(), state, detail }
    }

    /// Returns whether the deploy must wait for this host's copy of the new version. A supervisor that has not reported to
    /// this leader counts only if an old instance of it is up.
    pub fn is_awaited(&self, deploy: &Deploy) -> bool {
        match self.supervisor {
            _ if self.is_absent() => false,
            Some(supervisor) => {
                let takes_part = supervisor.report.seq > 0 || !self.old.is_empty();
                takes_part && starting(supervisor, deploy).0 != HostState::Ready
            }
            None => self.new.iter().any(|readiness| *readiness != Readiness::Ready),
        }
    }
}

/// Returns the state of a supervisor in an undecided deploy.
fn starting<'a>(supervisor: &'a Supervisor, deploy: &Deploy) -> (HostState, &'a str) {
    let states = [
        (CopyState::Failed, HostState::Failed),
        (CopyState::Ready, HostState::Ready),
        (CopyState::Starting, HostState::Starting),
    ];
    let find = |(copy, host)| Some((host, supervisor.copy_of(deploy, Side::New, copy)?.detail.as_str()));
    let is_complete = supervisor.ready_copies_of(deploy, Side::New) >= supervisor.wanted_copies();
    let found = states
        .into_iter()
        .filter(|it| is_complete || it.0 != CopyState::Ready)
        .find_map(find)
        .filter(|_| supervisor.report.deploy_id == deploy.id);
    found.unwrap_or((HostState::Waiting, ""))
}

/// Returns the state of a supervisor in a decided deploy.
fn stopping<'a>(
    supervisor: &'a Supervisor,
    deploy: &Deploy,
    (winner, loser): (Side, Side),
    standby: Option<&str>,
) -> (HostState, &'a str) {
    // A supervisor that has missed an earlier deploy may run a third version.
    let may_stay = |it: &CopyReport| deploy.side_of_copy(it) == Some(winner) || Some(&*it.version) == standby;
    let others = || supervisor.report.copies.iter().filter(|it| !may_stay(it));
    let failed = |side| supervisor.copy_of(deploy, side, CopyState::Failed);
    match (failed(winner), failed(loser)) {
        _ if others().any(|it| it.state == CopyState::Stopping) => (HostState::Stopping, ""),
        (Some(failed), _) => (HostState::Failed, &failed.detail),
        _ if others().any(|it| it.state != CopyState::Failed) => (HostState::Stopping, ""),
        (_, Some(failed)) if loser == Side::New => (HostState::Failed, &failed.detail),
        _ => (HostState::Done, ""),
    }
}
