//! Describes whether each participant sends requests to an instance, and why not.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

use flux_records::{Cause, json_only};
use registry_catalog::{Catalog, Health, InstanceId, Record, ServiceName, Status};
use serde::{Deserialize, Serialize};

use super::{Entry, ObstacleKind, Report, State, Tracker, selectors::Selection, verdict::Reason};

/// The maximum number of instances in a [`RotationList`]. Each costs one look at every participant.
const INSTANCES_MAX: usize = 1_000;
/// The maximum number of versions in a [`RotationList`], which must fit in one message between nodes.
const VERSIONS_MAX: usize = 10_000;

/// The state of an instance at one participant. A later variant needs more attention.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RotationState {
    /// No route selects the instance.
    NotRouted,
    /// The participant sends requests to the instance.
    InRotation,
    /// The instance is not up and has no requests.
    Drained,
    /// The instance is healthy, but its version has no share of the traffic.
    Standby,
    /// The participant has not applied the instance's last change.
    Behind,
    /// The leader has no current report.
    Unknown,
    /// The instance is not up, but has or may still get requests.
    InUse,
    /// The instance is up but not healthy.
    NotReady,
}

/// The state of an instance at one participant, with the reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rotation {
    /// The participant's id.
    pub id: String,
    /// The participant's name.
    pub name: String,
    /// The state.
    pub state: RotationState,
    /// Empty if the instance is drained, or in rotation with its full share.
    pub reason: String,
    /// The same for programs.
    #[serde(default, with = "json_only")]
    pub cause: Cause,
}

/// The states of an instance at all participants that are not lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RotationSummary {
    /// The service.
    pub service: ServiceName,
    /// The version.
    pub version: String,
    /// `None` for the up instances of this version that have no summary of their own.
    pub instance: Option<InstanceId>,
    /// The number of participants that have it in rotation.
    pub in_rotation: u32,
    /// The number of participants that route to it, or may do so.
    pub total: u32,
    /// The state that most needs attention, unless all is normal.
    pub exception: Option<Rotation>,
}

/// The summaries of many instances. Its size depends on the number of exceptions, not of instances.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RotationList {
    /// One summary for each version that has an instance that is up.
    pub versions: Vec<RotationSummary>,
    /// The instances that are up but critical, or for which a participant reports an obstacle or is behind.
    pub instances: Vec<RotationSummary>,
    /// Whether a limit excluded summaries.
    pub more: bool,
}

/// An instance, or any instance of a version that is up, acknowledged and without obstacles.
#[derive(Clone, Copy)]
struct Subject<'a> {
    service: &'a ServiceName,
    version: &'a str,
    has_share: bool,
    record: Option<&'a Record>,
}

impl<'a> Subject<'a> {
    fn of(catalog: &Catalog, record: &'a Record) -> Self {
        let (service, version) = (record.service(), record.spec.version.as_str());
        let traffic = catalog.settings().get(service).map(|settings| &settings.traffic);
        let has_share = traffic
            .is_none_or(|shares| shares.is_empty() || shares.get(version).is_some_and(|share| *share > 0));
        Self { service, version, has_share, record: Some(record) }
    }

    fn selection(&self, report: &Report) -> Selection {
        let selectors = report.selectors.as_ref();
        selectors.map_or(Selection::AnyVersion, |all| all.select(self.service.as_str(), self.version))
    }

    fn revision(&self) -> u64 {
        self.record.map_or(1, |record| record.mod_rev)
    }

    fn state_at<'e>(&self, entry: &'e Entry) -> (RotationState, Reason<'e>) {
        let report = match &entry.report {
            _ if entry.state != State::Connected => return (RotationState::Unknown, Reason::Silent),
            None => return (RotationState::Unknown, Reason::NoReport),
            Some(report) => report,
        };
        let obstacle = self.record.and_then(|record| report.obstacles.get(&record.spec.id));
        let is_up = self.record.is_none_or(|record| record.spec.status == Status::Up);
        let is_critical = self.record.is_some_and(|record| record.spec.health() == Health::Critical);
        let (state, reason) = match (self.selection(report), obstacle) {
            (Selection::None, None) => {
                (RotationState::NotRouted, "no route selects this service and version")
            }
            _ if report.revision < self.revision() => {
                return (RotationState::Behind, Reason::Behind(report.revision));
            }
            (_, Some(it)) if it.kind == ObstacleKind::InUse => (RotationState::InUse, it.reason.as_str()),
            _ if !is_up => (RotationState::Drained, ""),
            _ if is_critical => (RotationState::NotReady, "one of the instance's checks is critical"),
            (_, Some(obstacle)) => return (RotationState::NotReady, Reason::Obstacle(obstacle)),
            (Selection::AnyVersion, None) if !self.has_share => (
                RotationState::Standby,
                "its version has no traffic share, so it gets requests only if the versions with a share fail",
            ),
            _ => (
                RotationState::InRotation,
                self.record.and_then(|record| entry.note(record)).unwrap_or_default(),
            ),
        };
        (state, Reason::Described(reason))
    }

    fn rotation_at(&self, id: &str, entry: &Entry, now: Instant) -> Rotation {
        let (state, reason) = self.state_at(entry);
        let (cause, reason) = (reason.cause(), reason.describe(entry, self.revision(), now));
        Rotation { id: id.to_owned(), name: entry.participant.name.clone(), state, reason, cause }
    }
}

impl Tracker {
    /// Returns the state of an instance at each participant that may use its service, in id order.
    pub fn rotation(&self, catalog: &Catalog, record: &Record, now: Instant) -> Vec<Rotation> {
        let subject = Subject::of(catalog, record);
        let entries = self.entries.iter().filter(|(_, entry)| entry.sends_to(subject.service));
        entries.map(|(id, entry)| subject.rotation_at(id, entry, now)).collect()
    }

    /// Summarises the instances of one service, or of all.
    pub fn list_rotation(
        &self,
        catalog: &Catalog,
        service: Option<&ServiceName>,
        now: Instant,
    ) -> RotationList {
        let connected = self.entries.values().filter(|entry| entry.state == State::Connected);
        let noted: BTreeSet<&str> = connected.clone().flat_map(Entry::noted).collect();
        let reports = connected.filter_map(|entry| entry.report.as_ref());
        let obstructed: BTreeSet<_> = reports.flat_map(|report| report.obstacles.keys()).collect();
        let (mut list, records) = (RotationList::default(), catalog.list(service));
        // For each version: the revision that all its participants have applied, and whether it is listed.
        let mut versions = BTreeMap::new();
        for record in &records {
            let subject = || Subject::of(catalog, record);
            let key = (record.service(), record.spec.version.as_str());
            let (applied, listed) = versions.entry(key).or_insert_with(|| (self.applied(&subject()), false));
            let is_up = record.spec.effective_status() == Status::Up;
            if is_up && !std::mem::replace(listed, true) {
                if list.versions.len() < VERSIONS_MAX {
                    list.versions.push(self.summary(&Subject { record: None, ..subject() }, now));
                } else {
                    list.more = true;
                }
            }
            let is_critical = !is_up && record.spec.status == Status::Up;
            if is_critical
                || record.mod_rev > *applied
                || obstructed.contains(&record.spec.id)
                || noted.contains(record.spec.id.as_str())
            {
                if list.instances.len() < INSTANCES_MAX {
                    list.instances.push(self.summary(&subject(), now));
                } else {
                    list.more = true;
                }
            }
        }
        list
    }

    /// Returns the lowest revision among the connected participants that have a catalog and route to the subject.
    fn applied(&self, subject: &Subject<'_>) -> u64 {
        let reports = self.connected(subject.service).filter_map(|entry| entry.report.as_ref());
        let routing =
            reports.filter(|report| report.revision > 0 && subject.selection(report) != Selection::None);
        routing.map(|report| report.revision).min().unwrap_or(u64::MAX)
    }

    fn summary(&self, subject: &Subject<'_>, now: Instant) -> RotationSummary {
        let (mut in_rotation, mut total, mut worst) = (0, 0, None);
        for (id, entry) in &self.entries {
            if entry.state == State::Lost || !entry.sends_to(subject.service) {
                continue;
            }
            let (state, reason) = subject.state_at(entry);
            let rank = (state, !matches!(reason, Reason::Described("")));
            in_rotation += u32::from(state == RotationState::InRotation);
            total += u32::from(state != RotationState::NotRouted);
            if worst.is_none_or(|(so_far, _, _)| rank > so_far) {
                worst = Some((rank, id, entry));
            }
        }
        let exception = worst.filter(|(rank, _, _)| {
            !matches!(rank, (RotationState::InRotation | RotationState::Drained, false))
        });
        RotationSummary {
            service: subject.service.clone(),
            version: subject.version.to_owned(),
            instance: subject.record.map(|record| record.spec.id.clone()),
            in_rotation,
            total,
            exception: exception.map(|(_, id, entry)| subject.rotation_at(id, entry, now)),
        }
    }
}
