//! The leader's memory of all deploys and supervisors during one term. It proposes the transitions that are due.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use flux_records::{Placement, supervision::Assignment};
use registry_catalog::{
    Catalog, Provenance, ServiceName,
    deploys::Phase,
    tables::{KEY_SEPARATOR, RowWrite, Table},
};

use super::{
    assignment::assign,
    exits::Exits,
    fleet::Fleet,
    hosts::{expect_supervisors, survey},
    placements::{self, Copies, Silences},
    queue::Queues,
    record::{DeployKind, HISTORY_MAX},
    running::{DeployView, Output, Progress, RunningDeploy},
    supervisors::{Supervisor, SupervisorReport, Supervisors, VANISHED_AFTER},
    transitions::{Request, RunningCommand, ServiceDeploys},
    upkeep,
};
use crate::{
    barriers::{State, Tracker},
    traffic::Recent,
};

/// The maximum number of services whose last failure keeps its output.
const OUTPUTS_MAX: usize = 1_000;
/// A longer gap between two calls means that the leader could not listen. The rest of it does not count as time.
const STALL: Duration = Duration::from_secs(1);
/// Outside a deploy, a supervisor is forgotten after this much silence.
const FORGET_AFTER: Duration = Duration::from_secs(10);
/// The maximum number of supervisors of all services.
const SUPERVISORS_MAX: usize = 100_000;
/// How long the leader holds a supervisor's call outside a deploy, and the least that it does during one.
const HOLD_IDLE: Duration = Duration::from_secs(2);
const HOLD_BUSY: Duration = Duration::from_millis(250);

/// A change to propose.
#[derive(Clone, Debug)]
pub struct Transition {
    /// Its name in logs.
    pub name: &'static str,
    /// The service's rows afterwards.
    pub rows: ServiceDeploys,
    /// The conditional writes that store them.
    pub writes: Vec<RowWrite>,
}

/// What follows from a supervisor's report.
#[derive(Clone, Debug)]
pub struct Heard {
    /// How long to hold its call.
    pub hold: Duration,
    /// A write to the table of placements, to propose before the response.
    pub placement: Option<RowWrite>,
}

/// Advances the deploys of all services.
#[derive(Debug, Default)]
pub struct Engine {
    /// The time for which this leader has been listening, as of `read_at`.
    clock: Duration,
    read_at: Option<Instant>,
    /// The revision of the Deploys table that `active` reflects.
    revision: u64,
    /// The services that may have a transition.
    active: BTreeMap<ServiceName, (ServiceDeploys, RunningDeploy)>,
    supervisors: BTreeMap<ServiceName, Supervisors>,
    supervisor_count: usize,
    swept: Duration,
    /// The services with a supervisor that has asked for its first start since the last tick.
    asking: BTreeSet<ServiceName>,
    /// Each with its time of arrival.
    outputs: BTreeMap<ServiceName, (Duration, Output)>,
    /// When this leader first saw each version that is on standby.
    standbys: BTreeMap<ServiceName, Duration>,
    silences: Silences,
    exits: Exits,
    queues: Queues,
}

impl Engine {
    fn read_clock(&mut self, now: Instant) -> Duration {
        let before = self.read_at.replace(now).unwrap_or(now);
        self.clock += now.saturating_duration_since(before).min(STALL);
        self.clock
    }

    /// Returns whether `service` has a deploy that has not ended, as of the last tick.
    pub fn is_running(&self, service: &ServiceName) -> bool {
        self.active.get(service).is_some_and(|(rows, _)| rows.running().is_some())
    }

    /// Returns the live state of a service's running deploy, as of the last tick.
    pub fn progress(&self, service: &ServiceName) -> Option<&Progress> {
        self.active.get(service).map(|(_, run)| &run.progress)
    }

    /// Returns the output of the last failure in a deploy of `service`.
    pub fn output(&self, service: &ServiceName) -> Option<&Output> {
        self.outputs.get(service).map(|(_, output)| output)
    }

    fn fleet<'a>(
        &'a self,
        (catalog, tracker): (&'a Catalog, &'a Tracker),
        service: &'a ServiceName,
    ) -> Fleet<'a> {
        static NONE: Supervisors = Supervisors::new();
        Fleet {
            catalog,
            tracker,
            service,
            supervisors: self.supervisors.get(service).unwrap_or(&NONE),
            now: self.clock,
        }
    }

    /// Records a supervisor's report. Returns `None` if there are too many supervisors.
    pub fn hear(
        &mut self,
        (catalog, tracker): (&Catalog, &Tracker),
        service: &ServiceName,
        report: &SupervisorReport,
        now: Instant,
    ) -> Option<Heard> {
        let (now, is_running) = (self.read_clock(now), self.is_running(service));
        if !self.supervisors.get(service).is_some_and(|supervisors| supervisors.contains_key(&report.id)) {
            if self.supervisor_count >= SUPERVISORS_MAX {
                return None;
            }
            self.supervisor_count += 1;
        }
        let supervisors = self.supervisors.entry(service.clone()).or_default();
        let supervisor =
            supervisors.entry(report.id.clone()).or_insert_with(|| Supervisor::expected("", now));
        supervisor.hear(report, now);
        let asks = supervisor.awaits_first_start();
        // The supervisors of a deploy make at most 1,000 calls a second, until they reach the idle interval.
        let busy = Duration::from_millis(supervisors.len() as u64).clamp(HOLD_BUSY, HOLD_IDLE);
        if asks {
            self.asking.insert(service.clone());
        }
        self.silences.hear(service, &report.host);
        self.exits.hear(service, report, now);
        if !report.state.output.is_empty()
            && report.deploy_id > 0
            && report.deploy_id == catalog.versions(service).latest
        {
            self.keep_output(service, report);
        }
        let fleet = self.fleet((catalog, tracker), service);
        let is_busy = is_running || report.deploy_id > 0;
        let placement = placements::update(fleet, &fleet.supervisors[&report.id]);
        Some(Heard { hold: if is_busy { busy } else { HOLD_IDLE }, placement })
    }

    /// Returns the number of supervisors of all services.
    pub fn supervisor_count(&self) -> usize {
        self.supervisor_count
    }

    /// Keeps the output of the first host that fails in a deploy.
    fn keep_output(&mut self, service: &ServiceName, report: &SupervisorReport) {
        let SupervisorReport { deploy_id, host, state, .. } = report;
        if self.output(service).is_some_and(|kept| kept.deploy_id == *deploy_id && kept.host != *host) {
            return;
        }
        let output = Output { deploy_id: *deploy_id, host: host.clone(), text: state.output.clone() };
        self.outputs.insert(service.clone(), (self.clock, output));
        if self.outputs.len() > OUTPUTS_MAX {
            let oldest = self.outputs.values().map(|(at, _)| *at).min();
            self.outputs.retain(|_, (at, _)| Some(*at) != oldest);
        }
    }

    /// Returns what the supervisor `id` must do, if the leader has heard from it.
    pub fn assignment(
        &self,
        state: (&Catalog, &Tracker),
        service: &ServiceName,
        id: &str,
    ) -> Option<Assignment> {
        let fleet = self.fleet(state, service);
        Some(assign(fleet, fleet.supervisors.get(id)?))
    }

    /// Iterates by service and host over the placements of one service or of all, from after the key `after`.
    pub fn placements<'a>(
        &'a self,
        state: (&'a Catalog, &'a Tracker),
        service: Option<&ServiceName>,
        after: &'a str,
    ) -> impl Iterator<Item = Placement> + use<'a> {
        let mut services: BTreeSet<ServiceName> = service.into_iter().cloned().collect();
        if service.is_none() {
            let keys = state.0.table(Table::Placements).after(after).map(|(key, _)| key);
            services.extend(keys.filter_map(|key| ServiceName::new(Table::Placements.service_of(key)?).ok()));
            services.extend(self.supervisors.keys().cloned());
        }
        let after = after.split_once(KEY_SEPARATOR).unwrap_or((after, ""));
        let services = services.into_iter().filter(move |service| service.as_str() >= after.0);
        let all = services.flat_map(move |service| self.copies(state, &service));
        let placed = all.filter(|copies| copies.is_expected).map(|copies| copies.placement);
        placed.filter(move |it| (it.service.as_str(), it.host.as_str()) > after)
    }

    /// Describes the copies of `service` on each host.
    pub(crate) fn copies(&self, state: (&Catalog, &Tracker), service: &ServiceName) -> Vec<Copies> {
        placements::describe(self.fleet(state, service), &self.exits)
    }

    /// Iterates over the services that have a supervisor, or have just lost one. It may repeat a name.
    pub(crate) fn supervised_services(&self) -> impl Iterator<Item = &ServiceName> {
        self.supervisors.keys().chain(self.exits.services())
    }

    /// Returns the services in the `--uses` of the supervisors of `service`.
    pub(crate) fn used_by(&self, service: &ServiceName) -> BTreeSet<ServiceName> {
        let supervisors = self.supervisors.get(service).into_iter().flat_map(Supervisors::values);
        let names = supervisors.flat_map(|supervisor| &supervisor.report.state.uses);
        names.filter_map(|name| ServiceName::new(name).ok()).filter(|name| name != service).collect()
    }

    /// Returns the service and the host of each supervisor that reports.
    pub(crate) fn heard_supervisors(&self) -> BTreeSet<(&str, &str)> {
        let mut heard = BTreeSet::new();
        for (service, supervisors) in &self.supervisors {
            let present = supervisors
                .values()
                .filter(|supervisor| supervisor.report.seq > 0 && !supervisor.is_absent(self.clock));
            heard.extend(present.map(|supervisor| (service.as_str(), supervisor.report.host.as_str())));
        }
        heard
    }

    /// Returns whether this leader is so new that a program which runs may not have reported yet.
    pub(crate) fn is_new(&self) -> bool {
        self.clock < VANISHED_AFTER
    }

    /// Returns the writes that end the placements that have been silent for too long, as of the last tick.
    pub fn expired_placements(&mut self, catalog: &Catalog) -> Vec<RowWrite> {
        self.silences.sweep(catalog, &self.supervisors, self.clock)
    }

    /// Returns what a request that queues must wait for. It keeps its place until [`Engine::dequeue`].
    pub fn queue(
        &mut self,
        state: (&Catalog, &Tracker),
        service: &ServiceName,
        request: &Request,
    ) -> Result<Option<String>, String> {
        let Some((request_id, waited_ms)) = request.ticket() else { return Ok(None) };
        let (rows, fleet) = (ServiceDeploys::read(state.0, service, HISTORY_MAX), self.fleet(state, service));
        if rows.answer(fleet, request).is_some() {
            return Ok(None);
        }
        let obstacle = rows.obstacle(fleet).map(|text| text.trim_end_matches(',').to_owned());
        let ahead = self.queues.enter(service, request_id, waited_ms, self.clock)?;
        Ok(obstacle.or_else(|| (ahead > 0).then(|| "a deploy that was queued earlier".to_owned())))
    }

    /// Gives up the place of a request that has been applied or refused.
    pub fn dequeue(&mut self, service: &ServiceName, request: &Request) {
        request.ticket().into_iter().for_each(|(request_id, _)| self.queues.leave(service, request_id));
    }

    /// Applies a user's request to the rows in `catalog`. Returns the id of the deploy that it concerns or 0, and the
    /// rows afterwards. Their `writes` are empty if nothing changes.
    pub fn request(
        &self,
        (catalog, tracker): (&Catalog, &Tracker),
        service: &ServiceName,
        request: &Request,
        cause: &Provenance,
    ) -> Result<(u64, Transition), String> {
        ServiceDeploys::check(catalog, service).map_err(|error| error.to_string())?;
        let before = ServiceDeploys::read(catalog, service, HISTORY_MAX);
        let mut rows = before.clone();
        let id = rows.request(self.fleet((catalog, tracker), service), request, cause)?;
        if rows.versions.latest > before.versions.latest
            && let Some(reason) =
                unfit(tracker, &rows).or_else(|| outdated(self.fleet((catalog, tracker), service), &rows))
        {
            return Err(reason);
        }
        // A rollback keeps the counts of the stage that it ends.
        let ends_stage =
            before.running().is_some_and(|deploy| deploy.stages.len() < rows.latest().stages.len());
        if let Some((_, run)) = self.active.get(service).filter(|_| ends_stage) {
            let deploy = rows.latest();
            let next = deploy.stages.pop();
            run.close_stage(deploy);
            deploy.stages.extend(next);
        }
        let writes = if rows == before { Vec::new() } else { rows.writes(catalog) };
        Ok((id, Transition { name: "request", rows, writes }))
    }

    /// Returns the `--before-deploy` of `task` if it is still running. With 0, it returns any such command of `service`.
    pub fn running_command(
        &self,
        state: (&Catalog, &Tracker),
        service: &ServiceName,
        task: u64,
    ) -> Option<RunningCommand> {
        ServiceDeploys::read(state.0, service, 0).running_command(self.fleet(state, service), task)
    }

    /// Returns why the deploy that a request has added to `rows` must not start while balancers are silent.
    pub fn objection(&self, state: (&Catalog, &Tracker), rows: &ServiceDeploys) -> Option<String> {
        let deploy = rows.running().filter(|it| it.id > state.0.versions(&rows.service).latest)?;
        self.fleet(state, &rows.service).objection(deploy, &[State::Unreachable, State::Lost])
    }

    /// Returns the transitions that are due. Call it several times a second. `recent` describes the requests of a
    /// service that has a running deploy.
    pub fn tick(
        &mut self,
        (catalog, tracker): (&Catalog, &Tracker),
        mut recent: impl FnMut(&ServiceName) -> Recent,
        (instant, at_ms): (Instant, u64),
    ) -> Vec<Transition> {
        let now = self.read_clock(instant);
        self.sync(catalog);
        self.forget_supervisors(catalog, now);
        self.queues.expire(now);
        let (mut transitions, standbys) = (Vec::new(), std::mem::take(&mut self.standbys));
        for (service, (rows, run)) in &mut self.active {
            let supervisors = self.supervisors.entry(service.clone()).or_default();
            if rows.running().is_some() {
                expect_supervisors(catalog, service, supervisors, now);
            }
            let fleet = Fleet { catalog, tracker, service, supervisors, now };
            let since = standbys.get(service).copied().unwrap_or(now);
            self.standbys.extend(rows.versions.orders.standby().map(|_| (service.clone(), since)));
            let next = upkeep::step(rows, fleet, now - since).or_else(|| {
                let hosts = survey(fleet, &rows.versions, rows.running()?);
                let recent = recent(service);
                let view =
                    DeployView { fleet, hosts: &hosts, is_quiet: recent.is_quiet, now, instant, at_ms };
                run.step(rows, &view, &recent, unfit(tracker, rows))
            });
            transitions.extend(next.map(|(name, rows)| Transition {
                name,
                writes: rows.writes(catalog),
                rows,
            }));
        }
        transitions
    }

    /// Returns whether no service needs a tick soon.
    pub fn is_idle(&self) -> bool {
        self.active.values().all(|(rows, _)| rows.running().is_none())
    }

    /// Reads the rows of the services that have changed, or whose supervisors ask for something.
    fn sync(&mut self, catalog: &Catalog) {
        let (table, asking) = (catalog.table(Table::Deploys), std::mem::take(&mut self.asking));
        let known = std::mem::replace(&mut self.revision, table.revision());
        let mut due = asking.clone();
        if known != self.revision {
            // The key of a deploy has a tab, so it is not a name.
            let keys =
                table.written_after(known).map(|(_, key)| key).filter(|key| !key.contains(KEY_SEPARATOR));
            due.extend(keys.filter_map(|key| ServiceName::new(&**key).ok()));
            due.extend(self.active.keys().cloned());
        }
        for service in due {
            let run = self.active.remove(&service).map(|(_, run)| run).unwrap_or_default();
            if asking.contains(&service) || catalog.versions(&service).is_active() {
                self.active.insert(service.clone(), (ServiceDeploys::read(catalog, &service, 1), run));
            }
        }
    }

    fn forget_supervisors(&mut self, catalog: &Catalog, now: Duration) {
        if now < self.swept + STALL {
            return;
        }
        let mut supervisors = std::mem::take(&mut self.supervisors);
        supervisors.retain(|service, supervisors| {
            // A running deploy remembers the supervisors that have vanished, to name them and not to expect them again.
            let is_running = self.is_running(service);
            supervisors.retain(|_, supervisor| is_running || supervisor.silence(now) < FORGET_AFTER);
            !supervisors.is_empty()
        });
        (self.supervisor_count, self.swept) = (supervisors.values().map(Supervisors::len).sum(), now);
        let reports = |service: &ServiceName, host: &str| {
            let mut known = supervisors.get(service).into_iter().flat_map(Supervisors::values);
            known.any(|supervisor| supervisor.report.host == host && !supervisor.is_absent(now))
        };
        self.exits.expire(catalog, reports, now);
        self.supervisors = supervisors;
    }
}

/// Returns why the balancers cannot honour the running deploy of `rows`, if they cannot.
fn unfit(tracker: &Tracker, rows: &ServiceDeploys) -> Option<String> {
    let (service, deploy) = (&rows.service, rows.running()?);
    if deploy.kind != DeployKind::Version
        || deploy.workers
        || deploy.from.is_empty()
        || matches!(deploy.stage().phase, Phase::Finishing | Phase::RollingBack)
    {
        return None;
    }
    let (balancer, version) = tracker.route_to_version(service)?;
    Some(format!(
        "a route of balancer {balancer} names version {version} of {service}, so shares do not apply to it: remove the \
         version from the route"
    ))
}

/// Returns why the new deploy of `rows` must wait for the end of an upgrade, if it must. A rollback never does.
fn outdated(fleet: Fleet<'_>, rows: &ServiceDeploys) -> Option<String> {
    rows.running().filter(|deploy| deploy.undoes == 0)?;
    let balancer = fleet.tracker.outdated_balancer().map(|name| format!("balancer {name}"));
    let supervisor = fleet.present().find(|supervisor| supervisor.report.state.is_outdated);
    let program = balancer.or(supervisor.map(|it| format!("the supervisor on {}", it.report.host)))?;
    Some(format!("{program} is too old to take part in deploys: upgrade it"))
}
