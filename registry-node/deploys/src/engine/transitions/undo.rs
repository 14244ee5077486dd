//! Rolls back a running deploy, or returns to an earlier version.

use std::collections::BTreeSet;

use flux_input::command;
use registry_catalog::{Provenance, deploys::DeployOutcome};

use super::{ServiceDeploys, actor};
use crate::engine::{
    fleet::Fleet,
    record::{Deploy, DeployKind, DeployPlan, Ending},
};

impl Deploy {
    /// Returns why the old version may not work any more, so that a rollback must name it.
    pub(crate) fn danger_of_return(&self) -> Option<String> {
        match (self.kind, self.outcome, self.findings.lead) {
            (DeployKind::Restart | DeployKind::Refresh, ..) | (_, Some(DeployOutcome::RolledBack), _) => None,
            (_, _, Some(lead)) => Some(lead.describe(self)),
            (_, Some(DeployOutcome::Promoted), None) if self.has_assigned_command => {
                Some(format!("--stop-first has run a --before-deploy with which {} need not work", self.from))
            }
            _ => None,
        }
    }

    /// Returns whether it keeps the version, and a host may now run another image because of it.
    fn has_replaced_image(&self) -> bool {
        self.replaced > 0 && (self.kind == DeployKind::Refresh || self.has_new_image)
    }
}

impl ServiceDeploys {
    /// Returns the deploy that a rollback of `id` means. It looks past the restarts that have left the release as it was.
    fn subject(&self, id: u64) -> Result<&Deploy, String> {
        let (service, id) = (&self.service, self.find(id)?.id);
        let is_passed = |it: &Deploy| match it.kind {
            DeployKind::Version => false,
            // Repeating the rollback that ended a restart must change nothing.
            DeployKind::Restart => {
                it.outcome.is_some()
                    && (it.ending != Some(Ending::Requested) || it.id < id)
                    && !it.has_replaced_image()
                    && it.undoes == 0
            }
            DeployKind::Refresh => it.outcome == Some(DeployOutcome::Promoted) && it.replaced == 0,
        };
        let found = self.deploys.iter().find(|it| it.id <= id && !is_passed(it));
        found.ok_or_else(|| match self.versions.previous.as_str() {
            "" => format!("{service} has had no other version, so there is none to return to"),
            previous => format!(
                "the last deploys of {service} were restarts: name the version, as in --to {previous}"
            ),
        })
    }

    pub(super) fn undo(&mut self, fleet: Fleet<'_>, id: u64, cause: &Provenance) -> Result<u64, String> {
        let deploy = self.subject(id)?.clone();
        if let Some(later) = self.deploys.iter().find(|later| later.undoes == deploy.id) {
            return Ok(later.id);
        }
        if let Some(danger) = deploy.danger_of_return() {
            return Err(format!(
                "in deploy {}, {danger}: deploy a fix, or return to {} nevertheless with `{rollback}`",
                deploy.id,
                deploy.from,
                rollback = command!("registryctl rollback {} --to {}", self.service, deploy.from),
            ));
        }
        match (deploy.undoes > 0, deploy.outcome) {
            (false, Some(_)) if deploy.has_replaced_image() => self.revert(fleet, &deploy, cause),
            (true, Some(DeployOutcome::RolledBack)) if deploy.kind != DeployKind::Version => {
                self.revert(fleet, &deploy, cause)
            }
            // The return to the earlier version has failed, so try it again.
            (true, Some(DeployOutcome::RolledBack)) => self.start_return(fleet, &deploy, &deploy.to, cause),
            (true, _) | (false, Some(DeployOutcome::RolledBack)) => Ok(deploy.id),
            (false, None) => {
                self.roll_back_on_request(cause);
                Ok(deploy.id)
            }
            (false, Some(DeployOutcome::Promoted)) if deploy.from.is_empty() => Err(format!(
                "{} had no version before {}, so there is none to return to",
                self.service, deploy.to
            )),
            (false, Some(DeployOutcome::Promoted)) => self.start_return(fleet, &deploy, &deploy.from, cause),
        }
    }

    /// Starts a return to the images that `undone` has replaced under the same tag.
    fn revert(&mut self, fleet: Fleet<'_>, undone: &Deploy, cause: &Provenance) -> Result<u64, String> {
        if self.subject(0)?.id != undone.id {
            return Err(self.superseded(undone));
        }
        self.require_idle(fleet)?;
        let DeployPlan { start_timeout_ms, stop_first, .. } = undone.plan;
        let plan = DeployPlan { start_timeout_ms, stop_first, hold_ms: 0, ..DeployPlan::default() };
        let draft = self.draft(fleet, &undone.to, plan, cause);
        let mut deploy = Deploy { kind: undone.kind, undoes: undone.id, skips_holds: true, ..draft };
        // A return that has failed is tried again.
        deploy.release.image =
            if undone.undoes > 0 { &undone.release.image } else { &undone.old_image }.clone();
        deploy
            .note("the next restart or deploy pulls the tag again, so move it back or push a fix".to_owned());
        self.renew(fleet, deploy)
    }

    /// Returns the first deploy that a return from `undone` reverts. Failed attempts before it may have reached some hosts.
    pub(in crate::engine) fn first_reverted(&self, undone: u64) -> u64 {
        let earlier = self
            .deploys
            .iter()
            .filter(|it| it.id <= undone && (it.kind != DeployKind::Restart || it.has_new_image));
        let mut earlier = earlier.skip_while(|it| it.undoes > 0 || it.replaced == 0);
        let last = earlier.next();
        let attempts = earlier.take_while(|it| {
            it.kind == DeployKind::Refresh && it.undoes == 0 && it.outcome == Some(DeployOutcome::RolledBack)
        });
        attempts.last().or(last).map_or(undone, |it| it.id)
    }

    fn superseded(&self, undone: &Deploy) -> String {
        let (service, latest) = (&self.service, self.versions.latest);
        format!("deploy {} of {service} cannot be undone, because deploy {latest} followed it", undone.id)
    }

    pub(super) fn return_to(
        &mut self,
        fleet: Fleet<'_>,
        id: u64,
        version: &str,
        cause: &Provenance,
    ) -> Result<u64, String> {
        let (deploy, latest) = (self.find(id)?.clone(), self.find(0)?.clone());
        if latest.undoes > 0 && latest.to == version && latest.outcome != Some(DeployOutcome::RolledBack) {
            return Ok(latest.id);
        }
        if self.running().is_some() && latest.id == deploy.id && latest.from == version {
            if latest.outcome.is_none() {
                self.roll_back_on_request(cause);
            }
            if latest.outcome != Some(DeployOutcome::Promoted) {
                return Ok(latest.id);
            }
        }
        let promoted = self.deploys.iter().filter(|it| it.outcome == Some(DeployOutcome::Promoted));
        let known = promoted.map(|it| &*it.to).chain(self.deploys.iter().map(|it| &*it.from));
        let known: BTreeSet<&str> =
            known.chain([&*self.versions.previous]).filter(|version| !version.is_empty()).collect();
        if !known.contains(version) {
            let (service, names) = (&self.service, known.into_iter().collect::<Vec<_>>().join(", "));
            return Err(format!(
                "{version} is not an earlier version of {service} ({names}): deploy it with `{deploy}`",
                deploy = command!("registryctl deploy {} {}", service, version),
            ));
        }
        self.start_return(fleet, &deploy, version, cause)
    }

    fn start_return(
        &mut self,
        fleet: Fleet<'_>,
        undone: &Deploy,
        version: &str,
        cause: &Provenance,
    ) -> Result<u64, String> {
        if self.deploys.iter().any(|later| later.id > undone.id && later.kind == DeployKind::Version) {
            return Err(self.superseded(undone));
        }
        // Copies that drain or are on standby have no share, so the supervisors can take them back without a barrier.
        let mut has_copies = self.versions.orders.standby() == Some(version);
        if self.running().is_some_and(|running| running.outcome == Some(DeployOutcome::Promoted)) {
            has_copies |= self.latest().from == version;
            self.latest().note(format!("a rollback by {} followed before it had finished", actor(cause)));
            self.end(fleet.catalog, cause.at_ms);
        }
        if self.running().is_some_and(|running| running.outcome.is_some()) {
            let service = &self.service;
            return Err(format!(
                "deploy {} of {service} is stopping its losing version: roll back once `{deploys}` returns",
                undone.id,
                deploys = command!("registryctl deploys {} --wait", service),
            ));
        }
        let plan = DeployPlan { steps: vec![100], hold_ms: 0, pin: false, ..DeployPlan::default() };
        let last = self.deploys.iter().find(|it| it.kind == DeployKind::Version);
        let stop_first = last.is_some_and(|it| it.plan.stop_first);
        let plan = DeployPlan { start_timeout_ms: undone.plan.start_timeout_ms, stop_first, ..plan };
        let mut deploy = self.draft(fleet, version, plan, cause);
        let replaced = self.deploys.iter().find(|it| it.from == version && it.winner() != version);
        deploy.release.image = replaced.and_then(|it| it.old_image.clone());
        let id = self.start(fleet, Deploy { undoes: undone.id, skips_holds: true, ..deploy })?;
        self.versions.has_candidate = has_copies && self.running().is_some_and(|it| !it.plan.stop_first);
        Ok(id)
    }
}
