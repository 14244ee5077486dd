//! Starts a deploy or a restart, or refuses it.

use std::collections::BTreeSet;

use flux_input::command;
use flux_records::supervision::TaskKind;
use registry_catalog::{
    Catalog, Provenance, Status,
    deploys::{DeployOutcome, Phase, Versions},
};

use super::{ServiceDeploys, flags::fit, stage};
use crate::engine::{
    fleet::Fleet,
    record::{Deploy, DeployKind, DeployPlan, HISTORY_MAX, clip},
    supervisors::SUPERVISOR_ID_KEY,
};

/// The maximum number of losing versions that may still have instances when a deploy starts.
const LOSERS_MAX: usize = 8;

impl ServiceDeploys {
    pub(super) fn draft(
        &self,
        fleet: Fleet<'_>,
        version: &str,
        plan: DeployPlan,
        cause: &Provenance,
    ) -> Deploy {
        let reported = || fleet.following().find_map(|it| it.report.state.image.clone());
        Deploy {
            id: self.versions.latest + 1,
            from: self.versions.current.clone(),
            to: version.to_owned(),
            plan,
            undoes: 0,
            request_id: String::new(),
            by: clip(cause.by.to_string()),
            why: clip(cause.why.to_string()),
            stages: vec![stage(Phase::Starting, 0, cause.at_ms)],
            skips_holds: false,
            awaits_promotion: false,
            outcome: None,
            reason: String::new(),
            baseline: Default::default(),
            notes: Vec::new(),
            hosts: Vec::new(),
            to_stop: Vec::new(),
            kind: DeployKind::Version,
            replaced: 0,
            workers: false,
            findings: Default::default(),
            ending: None,
            release: Default::default(),
            old_image: self.versions.orders.recorded.image.clone().or_else(reported),
            has_new_image: false,
            refused: 0,
            vanished: Vec::new(),
            identity: clip(cause.identity.to_string()),
            has_assigned_command: false,
        }
    }

    /// Describes what keeps another deploy from starting.
    pub(in crate::engine) fn obstacle(&self, fleet: Fleet<'_>) -> Option<String> {
        let service = &self.service;
        match (self.running(), &self.versions.orders.assigned) {
            (Some(Deploy { id, kind: DeployKind::Restart, .. }), _) => {
                Some(format!("restart {id} of {service}"))
            }
            (Some(Deploy { id, to, .. }), _) => Some(format!("deploy {id} of {service}, to {to},")),
            (None, Some(assigned)) if assigned.task.kind == TaskKind::BeforeDeploy => {
                Some(format!("--before-deploy on {}", assigned.host))
            }
            (None, Some(assigned)) => Some(format!("the restart on {}", assigned.host)),
            (None, None) => {
                Some(format!("the work of an earlier deploy on {}", self.running_command(fleet, 0)?.host))
            }
        }
    }

    pub(super) fn require_idle(&self, fleet: Fleet<'_>) -> Result<(), String> {
        let (service, Some(obstacle)) = (&self.service, self.obstacle(fleet)) else { return Ok(()) };
        Err(match self.running() {
            Some(_) => format!(
                "{obstacle} has not ended: wait with --queue or `{deploys}`, or end it with `{rollback}`",
                deploys = command!("registryctl deploys {} --wait", service),
                rollback = command!("registryctl rollback {}", service),
            ),
            None if self.running_command(fleet, 0).is_some() => format!(
                "{obstacle} has not ended: wait for it, as with --queue, or stop it with `{rollback}`",
                rollback = command!("registryctl rollback {} --abort-command", service),
            ),
            None => format!("{obstacle} has not ended: wait for it, as with --queue"),
        })
    }

    pub(super) fn restart(&mut self, fleet: Fleet<'_>, mut deploy: Deploy) -> Result<u64, String> {
        self.require_idle(fleet)?;
        if fleet.present().next().is_none() && !fleet.is_placed() {
            return Err(format!(
                "no `registryctl run` or `install` of {} is known: `registryctl services` lists the services",
                self.service
            ));
        }
        if deploy.to.is_empty() {
            let fixed = || fleet.present().next().map(|it| it.report.profile.version.clone());
            deploy.to = fleet.own_version().or_else(fixed).unwrap_or_default();
        }
        self.renew(fleet, Deploy { kind: DeployKind::Restart, ..deploy })
    }

    /// Starts a deploy that keeps the version.
    pub(super) fn renew(&mut self, fleet: Fleet<'_>, mut deploy: Deploy) -> Result<u64, String> {
        // After an election, only the placements tell how the hosts run the service.
        let present = fleet.present().map(|it| it.report.profile.clone());
        let all = present.chain(fleet.missing().into_iter().map(|it| it.1));
        let hosts: Vec<_> = all.filter(|it| deploy.kind == DeployKind::Restart || !it.fixed).collect();
        deploy.from = deploy.to.clone();
        deploy.workers = !hosts.is_empty() && hosts.iter().all(|it| it.worker);
        deploy.release.generation = deploy.stage().at_ms.max(self.last_generation() + 1);
        deploy.plan.stop_first |= hosts.iter().any(|it| it.stop_first);
        match deploy.unhonoured_flag(fleet) {
            // A deploy of the running version changes nothing unless the tag has moved, whatever its flags are.
            Some(why) if deploy.kind == DeployKind::Restart => Err(why),
            _ => Ok(self.add(deploy)),
        }
    }

    fn last_generation(&self) -> u64 {
        self.deploys
            .iter()
            .map(|it| it.release.generation)
            .fold(self.versions.orders.recorded.generation, u64::max)
    }

    pub(super) fn start(&mut self, fleet: Fleet<'_>, mut deploy: Deploy) -> Result<u64, String> {
        let (service, catalog) = (&self.service, fleet.catalog);
        self.require_idle(fleet)?;
        let has_shares = catalog.settings().get(service).is_some_and(|settings| !settings.traffic.is_empty());
        if has_shares && self.versions.shares().is_none() {
            return Err(format!(
                "the shares of {service} are set by hand: stop the versions that you no longer need, and remove the shares \
                 with `{set}`",
                set = command!("registryctl service set {} --traffic none", service),
            ));
        }
        // A version that is only starting, or in maintenance, is replaced with the same care as one that is up.
        let current = &self.versions.current;
        let is_placed = fleet.is_placed();
        let serving = match self.serving_version(catalog, &deploy.to)? {
            Some(version) => Some(version),
            // Hosts that wait for their first version have the empty one.
            None if current.is_empty() => fleet.own_version().or(is_placed.then(String::new)),
            None => (is_placed || catalog.members(service).any(|it| it.spec.version == *current))
                .then(|| current.clone()),
        };
        let is_running = serving.as_ref().is_none_or(|version| *version == deploy.to);
        let needs_hosts = || fleet.profiles().iter().any(|it| it.image) || !fleet.serves(&deploy.to);
        let refreshes = is_running && is_placed && deploy.undoes == 0 && needs_hosts();
        if is_running && !refreshes && *current == deploy.to {
            return Ok(0);
        }
        self.versions.losers.retain(|(version, _)| *version != deploy.to);
        self.forget_losers(catalog);
        if self.versions.losers.len() >= LOSERS_MAX {
            return Err(format!(
                "{LOSERS_MAX} earlier versions of {} still have instances: stop them",
                self.service
            ));
        }
        let at_ms = deploy.stage().at_ms;
        if refreshes {
            self.record(&deploy.to);
            return self.renew(fleet, Deploy { kind: DeployKind::Refresh, ..deploy });
        } else if is_running {
            deploy.note(match serving {
                Some(version) => {
                    format!("the instances already run {version}, so the version was only recorded")
                }
                None => "no instance is up, so the version was only recorded".to_owned(),
            });
            deploy.outcome = Some(DeployOutcome::Promoted);
            deploy.stages = vec![stage(Phase::Done, 100, at_ms)];
            fleet.note_unreplaced(&mut deploy);
            self.record(&deploy.to);
        } else if let Some(version) = serving {
            self.record(&version);
            deploy.from = version;
            fit(&mut deploy, fleet)?;
            self.versions.orders.end_standby();
        }
        Ok(self.add(deploy))
    }

    pub(super) fn add(&mut self, deploy: Deploy) -> u64 {
        let id = deploy.id;
        self.versions.latest = id;
        self.deploys.insert(0, deploy);
        self.deploys.truncate(HISTORY_MAX);
        self.update_routing();
        id
    }

    /// Returns the version that serves the requests, if an instance is up.
    fn serving_version(&self, catalog: &Catalog, new: &str) -> Result<Option<String>, String> {
        let (service, Versions { current, losers, .. }) = (&self.service, &self.versions);
        let up = catalog.members(service).filter(|record| record.spec.status == Status::Up);
        let mut versions = BTreeSet::new();
        for record in up {
            let version = record.spec.version.as_str();
            if version.is_empty() || version.len() > registry_catalog::NAME_BYTES_MAX {
                return Err(format!(
                    "instance {} of {service} has no version, or one that is too long: register it with one, as with \
                     `registryctl run --version`",
                    record.spec.id
                ));
            }
            if losers.iter().all(|(loser, _)| loser != version) {
                // A supervisor that has missed a deploy keeps its copy until it can run the recorded version.
                let follows = record.spec.metadata.get(SUPERVISOR_ID_KEY).is_some() && !current.is_empty();
                versions.insert(if follows { current.as_str() } else { version });
            }
        }
        // Another tool may have started the new version already.
        if versions.contains(current.as_str()) && new != current {
            versions.remove(new);
        }
        if versions.len() > 1 {
            let names = versions.into_iter().take(LOSERS_MAX).collect::<Vec<_>>().join(", ");
            return Err(format!(
                "the instances of {service} have different versions ({names}): stop all but one version, and start the \
                 new one after the deploy has begun"
            ));
        }
        Ok(versions.first().map(|version| (*version).to_owned()))
    }
}
