//! Tells the copies of a deploy's old release from those of its new one, and which hosts take part.
//!
//! The two releases of a deploy differ in their versions, and those of a renewal in their generations.

use flux_records::{
    GENERATION_KEY,
    supervision::{CopyReport, CopyState},
};
use registry_catalog::{
    Record,
    deploys::{DeployOutcome, Turn, Versions},
};

use super::{
    fleet::Fleet,
    record::{Deploy, DeployKind},
    supervisors::Supervisor,
};

/// One of the two releases of a deploy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Old,
    New,
}

impl Deploy {
    /// Returns `None` for a third version.
    pub(super) fn side(&self, version: &str, generation: u64) -> Option<Side> {
        match self.is_renewal() {
            true if generation == self.release.generation => Some(Side::New),
            true => Some(Side::Old),
            false if version == self.to => Some(Side::New),
            false => (version == self.from).then_some(Side::Old),
        }
    }

    pub(super) fn side_of_copy(&self, copy: &CopyReport) -> Option<Side> {
        self.side(&copy.version, copy.generation)
    }

    pub(super) fn side_of_record(&self, record: &Record) -> Option<Side> {
        let generation = record.spec.metadata.get(GENERATION_KEY).and_then(|it| it.parse().ok());
        self.side(&record.spec.version, generation.unwrap_or(0))
    }

    /// Returns the release that stays and the one that stops, once the deploy is decided.
    pub(super) fn winner_and_loser(&self) -> Option<(Side, Side)> {
        self.outcome.map(|outcome| match outcome {
            DeployOutcome::Promoted => (Side::New, Side::Old),
            DeployOutcome::RolledBack => (Side::Old, Side::New),
        })
    }

    /// Names a release in a message.
    pub(super) fn name(&self, side: Side) -> &str {
        match (side, self.kind) {
            (Side::Old, DeployKind::Version) => &self.from,
            (Side::New, DeployKind::Version) => &self.to,
            (Side::Old, _) => "the old release",
            (Side::New, _) => "the new release",
        }
    }

    /// Names the old and the new release.
    pub(super) fn names(&self) -> (&str, &str) {
        (self.name(Side::Old), self.name(Side::New))
    }

    /// Returns whether it concerns a supervisor like `supervisor`. One with a fixed version takes part only in restarts.
    pub(super) fn concerns(&self, supervisor: &Supervisor) -> bool {
        self.kind == DeployKind::Restart || !supervisor.report.profile.fixed
    }
}

impl Supervisor {
    /// Returns its copy of one release of `deploy` in `state`.
    pub fn copy_of(&self, deploy: &Deploy, side: Side, state: CopyState) -> Option<&CopyReport> {
        self.report.copies.iter().find(|copy| copy.state == state && deploy.side_of_copy(copy) == Some(side))
    }

    pub fn ready_copies_of(&self, deploy: &Deploy, side: Side) -> u32 {
        self.copy_of(deploy, side, CopyState::Ready).map_or(0, CopyReport::count)
    }

    /// Returns the evidence if the new release has failed in `deploy`, and the supervisor has outlived that.
    pub fn failure(&self, deploy: &Deploy) -> Option<&str> {
        let is_believed = self.report.deploy_id == deploy.id && self.has_outlived_failures();
        self.copy_of(deploy, Side::New, CopyState::Failed).filter(|_| is_believed).map(|copy| &*copy.detail)
    }

    /// Returns its place among hosts that take turns.
    pub fn turn(&self) -> Turn {
        let (host, supervisor) = (self.report.host.clone(), self.report.id.clone());
        Turn { lacks_command: !self.report.profile.before_deploy, host, supervisor }
    }
}

impl<'a> Fleet<'a> {
    /// Returns whether `supervisor` takes part in `deploy`. A renewal leaves out the hosts that have yet to start at all.
    pub fn takes_part(self, versions: &Versions, deploy: &Deploy, supervisor: &Supervisor) -> bool {
        deploy.concerns(supervisor)
            && (deploy.kind == DeployKind::Version || self.unprepared(versions, supervisor).is_none())
    }
}
