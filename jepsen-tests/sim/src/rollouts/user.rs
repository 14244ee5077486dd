//! A user who deploys good and broken versions, restarts, promotes and rolls back, and checks each result.

use std::time::Duration;

use flux_records::calls::CallsChange;
use registry_catalog::{SettingsChange, Status, tables::Table};
use registry_core::registry::{Caller, Error, Registry};
use registry_deploys::{
    barriers::State,
    engine::{
        Deploy, DeployKind, DeployOutcome, DeployPlan, HostState, Phase, Placement, Request, ServiceDeploys,
        Versions,
    },
};
use tokio::time::{Instant, sleep};

use super::{
    balancer::EDGE,
    site::{CRASHES, FAILS, FIRST_VERSION, PRIMARY, Site, read, service},
};
use crate::{actor::Actor, params::LOST_AFTER};

/// The version that is deployed after the faults.
const LAST_VERSION: &str = "last";

struct User {
    actor: Actor,
    site: Site,
    /// The last deploy whose result has been checked.
    checked: u64,
    /// The term and the node of the leader before the next deploy began.
    leader: (u64, u64),
}

pub async fn run(actor: Actor, site: Site) {
    let mut user = User { actor, site, checked: 0, leader: (0, 0) };
    if user.site.lock().hosts[0].profile.stop_first {
        user.open_port().await;
    }
    // A deploy to a service without placements only records its version.
    while user.actor.checker().read(|catalog| catalog.placements(&service()).next().is_none()) {
        sleep(user.actor.up_to_ms(400)).await;
    }
    for number in 1.. {
        let rows = user.until_ended().await;
        if !user.site.has_faults() {
            break;
        }
        user.await_lost_edge().await;
        let request = user.choose(&rows.versions, number);
        user.change(request).await;
        sleep(user.actor.up_to_ms(100)).await;
    }
    user.until_placed().await;
    // In some runs, a host misses the last deploy, so that no later one can bring it up to date.
    let hosts = user.site.lock().hosts.len();
    let absent = (hosts > 1 && user.actor.rng.u32(..3) == 0).then(|| user.actor.rng.usize(..hosts));
    if let Some(host) = absent {
        user.site.lock().unmet = Some("P5: a supervisor cannot leave".to_owned());
        user.site.lock().hosts[host].is_stopped = true;
        while !user.site.lock().hosts[host].has_left {
            sleep(Duration::from_millis(50)).await;
        }
    }
    user.deploy_last().await;
    user.site.lock().hosts.iter_mut().for_each(|host| host.is_stopped = false);
    user.until_placed().await;
    user.site.lock().unmet = None;
}

impl User {
    /// Gives the service a TCP port that only the first host serves.
    async fn open_port(&mut self) {
        let calls =
            CallsChange { tcp_port: Some(5432), tcp_tag: Some(PRIMARY.to_owned()), ..CallsChange::default() };
        let change = SettingsChange { internal: Some(true), calls, ..SettingsChange::default() };
        let set = async |registry: Registry| {
            registry.set_settings(service(), change.clone(), Caller::default()).await
        };
        while self.actor.call("open port", Duration::ZERO, &set).await.is_none() {}
    }

    fn choose(&mut self, versions: &Versions, number: u32) -> Request {
        let (rng, has_edge) = (&mut self.actor.rng, self.site.lock().edge.is_some());
        let plan = DeployPlan {
            steps: vec![50, 100],
            hold_ms: rng.u32(50..300),
            manual: rng.u32(..8) == 0,
            start_timeout_ms: if rng.bool() { 3_000 } else { 10_000 },
            standby_ms: if rng.u32(..3) == 0 { rng.u32(200..2_000) } else { 0 },
            stop_first: rng.u32(..if has_edge { 3 } else { 6 }) == 0,
            ignores_lost: has_edge && rng.u32(..4) == 0,
            ..DeployPlan::default()
        };
        let (request_id, rollbacks) =
            (number.to_string(), if versions.orders.standby().is_some() { 2 } else { 6 });
        if versions.latest > 0 && rng.u32(..rollbacks) == 0 {
            return Request::RollBack { id: versions.latest, to: None };
        }
        let version = match rng.u32(..12) {
            0 | 1 => {
                let DeployPlan { start_timeout_ms, hold_ms, .. } = plan;
                let (plan, mut site) =
                    (DeployPlan { start_timeout_ms, hold_ms, ..DeployPlan::default() }, self.site.lock());
                // The restart may find that the image's tag has moved.
                let has_image = site.hosts[0].profile.image;
                *site.commands_left.entry(recorded(versions).to_owned()).or_default() += u32::from(has_image);
                return Request::Restart { plan, request_id, queued_ms: None };
            }
            2 => {
                let plan = DeployPlan { steps: vec![100], standby_ms: 0, ..plan };
                return self.deploy(recorded(versions).to_owned(), plan, request_id);
            }
            3 => format!("v{number}{CRASHES}"),
            4 | 5 => format!("v{number}{FAILS}"),
            _ => format!("v{number}"),
        };
        self.deploy(version, plan, request_id)
    }

    fn deploy(&self, version: String, plan: DeployPlan, request_id: String) -> Request {
        *self.site.lock().commands_left.entry(version.clone()).or_default() += 1;
        Request::Deploy { version, plan, request_id, queued_ms: None }
    }

    /// Returns whether the request is known to have been applied.
    async fn change(&mut self, request: Request) -> bool {
        self.actor.trace.note(&[18, self.actor.number], &format!("{request:?}"));
        let (began, leader) = (Instant::now(), self.actor.checker().latest_leader());
        let was_lost = matches!(request, Request::Deploy { .. }) && self.is_edge_lost().await;
        let change =
            async |registry: Registry| registry.change_deploys(service(), request, Caller::default()).await;
        let change = match self.actor.try_call("deploy", Duration::ZERO, change).await {
            Some(Ok(answer)) => answer.value,
            Some(Err(Error::LostBalancers { .. })) => {
                self.actor.checker().count(|counts| counts.lost_refusals += 1);
                return false;
            }
            _ => return false,
        };
        let stops_first = |it: &Deploy| {
            it.plan.stop_first && !it.plan.ignores_lost && !it.workers && it.kind == DeployKind::Version
        };
        if let Some(Deploy { id, .. }) = change.deploy.filter(|it| was_lost && change.changed && it.outcome.is_none() && stops_first(it))
            // In so short a time, it cannot have returned and been lost again.
            && self.is_edge_lost().await
            && began.elapsed() < LOST_AFTER
            && self.actor.checker().latest_leader() == leader
        {
            self.actor
                .checker()
                .violated(format!("P10: deploy {id} stops the old version first, but a balancer is lost"));
        }
        true
    }

    /// Waits before half of the requests, which would otherwise almost never meet a lost balancer.
    async fn await_lost_edge(&mut self) {
        let waits = self.site.lock().edge.is_some() && self.actor.rng.bool();
        while waits && self.site.has_faults() && !self.is_edge_lost().await {
            sleep(Duration::from_millis(200)).await;
        }
    }

    async fn is_edge_lost(&mut self) -> bool {
        if self.site.lock().edge.is_none() {
            return false;
        }
        let list = async |registry: Registry| registry.participants().await;
        let roster = self.actor.call("list participants", Duration::ZERO, list).await;
        roster.is_some_and(|roster| roster.value.iter().any(|it| it.id == EDGE && it.state == State::Lost))
    }

    /// Waits until no deploy is running, and checks the last. Meanwhile, it decides those that wait, and rolls back some others.
    async fn until_ended(&mut self) -> ServiceDeploys {
        loop {
            let (asked, leader) = (Instant::now(), self.actor.checker().latest_leader());
            let (rows, progress) = read(&mut self.actor, 1).await;
            let Some(deploy @ &Deploy { id, .. }) = rows.running() else {
                if let Some(deploy) = rows.deploys.first().filter(|deploy| deploy.id > self.checked) {
                    self.check_result(deploy, asked);
                }
                (self.checked, self.leader) = (rows.versions.latest, leader);
                return rows;
            };
            let (phase, waiting_for) = (deploy.stage().phase, progress.unwrap_or_default().waiting_for);
            let state = format!("deploy {id} is in the phase {phase:?}, and waits for {waiting_for:?}");
            self.actor.trace.note(&[18, self.actor.number], &state);
            self.site.lock().unmet = Some(format!("P4: {state}"));
            // Without a working old version to compare with, the judge takes minutes and then asks a person.
            let is_in_doubt = deploy.to.ends_with(FAILS) && matches!(phase, Phase::Trial | Phase::Steps);
            if deploy.awaits_promotion {
                self.change(Request::Promote { id }).await;
            } else if self.site.fault(&mut self.actor, if phase == Phase::Finishing { 15 } else { 80 })
                || (is_in_doubt && self.actor.rng.u32(..12) == 0)
            {
                self.change(Request::RollBack { id, to: None }).await;
            }
            sleep(self.actor.up_to_ms(200)).await;
        }
    }

    /// Checks P4 and P8 for the latest deploy, which had ended when a read was `asked`. Later copies may belong to the next.
    fn check_result(&self, deploy: &Deploy, asked: Instant) {
        let (checker, site) = (self.actor.checker(), self.site.lock());
        let Deploy { id, from, to, plan, outcome, reason, notes, .. } = deploy;
        self.actor
            .trace
            .note(&[18, self.actor.number], &format!("deploy {id}: {outcome:?} {reason:?} {notes:?}"));
        let is_promoted = *outcome == Some(DeployOutcome::Promoted);
        checker.count(|counts| {
            counts.deploys += 1;
            counts.judged += u64::from(reason.starts_with(&format!("{to} failed")));
            counts.restarts += u64::from(is_promoted && deploy.replaced > 0);
            counts.worker_deploys += u64::from(is_promoted && deploy.workers);
            counts.stops_first += u64::from(is_promoted && plan.stop_first);
            counts.standbys += u64::from(is_promoted && plan.standby_ms > 0);
        });
        if deploy.kind != DeployKind::Version {
            return;
        }
        let may_run = |version: &str| version == deploy.winner() || (plan.standby_ms > 0 && version == from);
        for host in site.hosts.iter().filter(|host| host.started_after < *id) {
            let name = &host.name;
            let is_reached =
                deploy.hosts.iter().any(|it| it.name == *name && it.state != HostState::Vanished)
                    && !notes.iter().any(|note| note.starts_with(&format!("{name} cannot run")));
            let is_kept = |version: &str| {
                notes.iter().any(|it| {
                    it.starts_with(&format!("{name} keeps")) && it.contains(&format!(" of {version} "))
                })
            };
            let mut others = host
                .processes
                .values()
                .filter(|it| it.started < asked && !may_run(&it.version) && !is_kept(&it.version));
            if let Some(other) = others.next().filter(|_| is_reached) {
                checker
                    .violated(format!("P4: deploy {id} has ended, but {name} still runs {}", other.version));
            }
        }
        // Counts are in the leader's memory, and those of a host that vanishes are discarded.
        let has_evidence = site.reported.contains(id)
            && self.leader == checker.latest_leader()
            && deploy.hosts.iter().all(|host| host.state != HostState::Vanished);
        if is_promoted && has_evidence && !deploy.skips_holds && !from.ends_with(FAILS) {
            checker.violated(format!("P8: deploy {id} has promoted {to}, which failed every request"));
        }
    }

    /// Waits until P5 holds.
    async fn until_placed(&mut self) {
        loop {
            // A request whose outcome was unknown may still start a deploy.
            let rows = self.until_ended().await;
            let Err(what) = self.check_placements(&rows.versions).await else { return };
            self.site.lock().unmet = Some(format!("P5: {what}"));
            sleep(self.actor.up_to_ms(400)).await;
        }
    }

    /// Checks P5 against the hosts' processes, the catalog and the leader's description.
    async fn check_placements(&mut self, versions: &Versions) -> Result<(), String> {
        let list = async |registry: Registry| registry.list_placements(Some(service()), String::new()).await;
        let listed = self.actor.call("list placements", Duration::ZERO, list).await;
        let (listed, version) =
            (listed.ok_or("the placements cannot be listed")?.value.0, recorded(versions));
        let (checker, site) = (self.actor.checker(), self.site.lock());
        for host in &site.hosts {
            let (name, copies) = (&host.name, host.profile.copies);
            if !checker.read(|catalog| catalog.placements(&service()).any(|(placed, _)| placed == name)) {
                return Err(format!("{name} has no placement"));
            }
            let running: Vec<&str> = host.processes.values().map(|it| &*it.version).collect();
            if running != vec![version; copies as usize] {
                return Err(format!("{name} runs {running:?} instead of {copies} of {version}"));
            }
            for id in host.processes.values().map(|it| &it.instance).filter(|_| !host.profile.worker) {
                if !checker.read(|catalog| catalog.get(id).is_some_and(|it| it.spec.status == Status::Up)) {
                    return Err(format!("{id} is not up"));
                }
            }
            let placement = listed.iter().find(|it| it.host == *name);
            let is_well =
                |it: &Placement| it.problem.is_empty() && it.ready == copies && it.version == version;
            if !placement.is_some_and(is_well) || host.failure.is_some() {
                return Err(format!(
                    "{name} reports the failure {:?}, and is listed as {placement:?}",
                    host.failure
                ));
            }
        }
        match checker.read(|catalog| catalog.table(Table::Pauses).get(service().as_str()).is_some()) {
            true => Err("the service is paused".to_owned()),
            false => Ok(()),
        }
    }

    /// Checks that the faults have left nothing that keeps a good version from being promoted (P8).
    async fn deploy_last(&mut self) {
        let plan = DeployPlan { steps: vec![100], hold_ms: 50, ..DeployPlan::default() };
        let request = self.deploy(LAST_VERSION.to_owned(), plan, LAST_VERSION.to_owned());
        self.site.lock().unmet = Some("P8: a deploy is refused".to_owned());
        while !self.change(request.clone()).await {}
        let rows = self.until_ended().await;
        if rows.versions.current != LAST_VERSION {
            let reason = &rows.deploys[0].reason;
            self.actor
                .checker()
                .violated(format!("P8: a good version was rolled back without a fault: {reason}"));
        }
    }
}

/// Returns the version that the hosts must run.
fn recorded(versions: &Versions) -> &str {
    if versions.current.is_empty() { FIRST_VERSION } else { &versions.current }
}
