//! A service with its leader, one balancer and its hosts, on a fake clock.

mod drains;
mod judge;
mod lost;
mod migrations;
mod orders;
mod renewals;
mod stages;
mod states;
mod supervisor;
mod transitions;

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use flux_records::{Cause, Notice, participant::FEED_FEATURE, supervision::Profile};
use registry_catalog::{
    Catalog, Command, InstanceId, Outcome, Proposal, Provenance, ServiceName, Spec, Status, Traffic,
    tables::Table,
};

use super::*;
use crate::{
    barriers::{Acknowledgement, Extension, Obstacle, ObstacleKind, Tracker},
    traffic::{Batch, Counts, Recent, Sample, Tally, TrafficLog},
};

const TICK: Duration = Duration::from_millis(100);
const LOST_AFTER: Duration = Duration::from_secs(15);

struct World {
    catalog: Catalog,
    tracker: Tracker,
    engine: Engine,
    traffic: TrafficLog,
    now: Instant,
    seq: u64,
    /// The supervisors by name.
    hosts: BTreeMap<&'static str, Host>,
    /// Those that run the supervisor's plan, the status of their new instances, and what they have done, such as `a start v2`.
    supervisors: BTreeMap<&'static str, supervisor::Supervisor>,
    status: Status,
    events: Vec<String>,
    /// What the balancer reports.
    features: Vec<String>,
    selectors: Vec<(String, String)>,
    not_ready: BTreeMap<String, &'static str>,
    applies_settings: bool,
    is_connected: bool,
    notices: Vec<Notice>,
    /// The counts that the engine has not taken, and how many of them `traffic` has.
    samples: Vec<Sample>,
    recorded: usize,
    is_quiet: bool,
}

#[derive(Default)]
struct Host {
    copies: Vec<CopyReport>,
    /// The state in which a candidate stays, instead of becoming ready.
    stuck: Option<CopyState>,
    is_silent: bool,
}

fn web() -> ServiceName {
    ServiceName::new("web").expect("valid")
}

fn id(id: &str) -> InstanceId {
    InstanceId::new(id).expect("valid")
}

fn tally(failures: u64, attempts: u64) -> Tally {
    Tally { attempts, failures }
}

/// The profile of a [`Host`].
fn plain() -> Profile {
    Profile { copies: 1, ..Profile::default() }
}

/// A plan whose holds last a second.
fn plan() -> DeployPlan {
    DeployPlan { hold_ms: 1_000, ..DeployPlan::default() }
}

impl World {
    /// Creates a service whose supervisors run `v1`.
    fn new(hosts: &[&'static str]) -> World {
        let (catalog, now) = (Catalog::default(), Instant::now());
        let mut world = World {
            tracker: Tracker::new(&catalog, LOST_AFTER, now, 0),
            traffic: TrafficLog::new(&catalog, now, 0),
            catalog,
            engine: Engine::default(),
            now,
            seq: 0,
            hosts: hosts.iter().map(|name| (*name, Host::default())).collect(),
            supervisors: BTreeMap::new(),
            status: Status::Up,
            events: Vec::new(),
            features: vec![FEED_FEATURE.to_owned()],
            selectors: vec![("web".to_owned(), String::new())],
            not_ready: BTreeMap::new(),
            applies_settings: true,
            is_connected: true,
            notices: Vec::new(),
            samples: Vec::new(),
            recorded: 0,
            is_quiet: false,
        };
        world.apply(Command::SetFeatureLevel { level: registry_catalog::FEATURE_LEVEL });
        world.join_balancer("lb");
        world.pass(2 * TICK);
        world
    }

    fn apply(&mut self, command: Command) -> Outcome {
        let outcome = self.catalog.apply(7, &Proposal::new(command, Arc::default())).outcome;
        self.tracker.sync(&self.catalog, self.now);
        outcome
    }

    fn join_balancer(&mut self, name: &str) {
        let (id, name) = (name.to_owned(), name.to_owned());
        self.apply(Command::JoinAt { id, name, place: registry_catalog::Place::Host });
    }

    /// Registers the instance `HOST-VERSION`.
    fn register(&mut self, host: &str, version: &str) {
        let mut spec = Spec::new(id(&format!("{host}-{version}")), web(), format!("http://{host}:80"));
        spec.version = version.into();
        if self.hosts.contains_key(host) {
            spec.metadata = [(SUPERVISOR_ID_KEY, host)].into_iter().collect();
        }
        self.apply(Command::Register { spec: spec.into(), expected: None });
    }

    fn deregister(&mut self, instance: &str) {
        self.apply(Command::Deregister { id: id(instance), reg_rev: None });
    }

    fn change_leader(&mut self) {
        (self.tracker, self.engine) =
            (Tracker::new(&self.catalog, LOST_AFTER, self.now, 0), Engine::default());
        self.traffic = TrafficLog::new(&self.catalog, self.now, 0);
    }

    /// Returns the id of the deploy that the request concerns, and whether it changed anything.
    fn request(&mut self, request: Request) -> Result<(u64, bool), String> {
        let cause = Provenance { by: "ops".into(), ..Provenance::default() };
        let state = (&self.catalog, &self.tracker);
        let (id, Transition { rows, writes, .. }) = self.engine.request(state, &web(), &request, &cause)?;
        self.engine.objection(state, &rows).map_or(Ok(()), Err)?;
        let changed = !writes.is_empty();
        if changed {
            let outcome = self.apply(Command::WriteRows { table: Table::Deploys, writes });
            assert!(matches!(outcome, Outcome::RowsWritten(_)), "{outcome:?}");
        }
        Ok((id, changed))
    }

    fn deploy(&mut self, version: &str, plan: DeployPlan) -> Result<(u64, bool), String> {
        self.request(Request::Deploy {
            version: version.to_owned(),
            plan,
            request_id: String::new(),
            queued_ms: None,
        })
    }

    fn latest(&self) -> Deploy {
        ServiceDeploys::read(&self.catalog, &web(), 1).deploys.remove(0)
    }

    fn shares(&self) -> Traffic {
        self.catalog.settings().get(&web()).map(|settings| settings.traffic.clone()).unwrap_or_default()
    }

    fn instances(&self) -> Vec<&str> {
        self.catalog.records().map(|record| record.spec.id.as_str()).collect()
    }

    /// Reports safe requests at the instance `HOST-VERSION`.
    fn count(&mut self, instance: &str, safe: Tally) {
        let version = instance.rsplit('-').next().unwrap().to_owned();
        let counts = Counts { safe, ..Counts::default() };
        self.samples.push(Sample { service: web(), version, instance: id(instance), counts });
    }

    fn pass(&mut self, time: Duration) {
        (0..time.as_millis() / TICK.as_millis()).for_each(|_| self.tick());
    }

    /// Ticks until the latest deploy has reached this stage.
    fn reach(&mut self, phase: Phase, share: u32) {
        for _ in 0..1_000 {
            let stage = self.latest().stage();
            if (stage.phase, stage.share) == (phase, share) {
                return;
            }
            self.tick();
        }
        panic!("did not reach {phase:?} at {share}: {:?}, {:?}", self.latest(), self.engine.progress(&web()));
    }

    fn tick(&mut self) {
        (self.now, self.seq) = (self.now + TICK, self.seq + 1);
        let awake = self.hosts.iter().filter(|(_, host)| !host.is_silent);
        awake.map(|(name, _)| *name).collect::<Vec<_>>().into_iter().for_each(|name| self.follow(name));
        self.supervise();
        if self.is_connected {
            self.acknowledge();
        }
        self.tracker.tick(self.now);
        let refused = self.tracker.take_refusals().into_values().sum();
        if refused > 0 {
            self.traffic.record_refusals(&self.catalog, &web(), refused, self.now);
        }
        let unseen = self.samples[std::mem::replace(&mut self.recorded, self.samples.len())..].to_vec();
        self.traffic.record("lb", Batch { number: self.seq, age: Duration::ZERO, samples: unseen }, self.now);
        self.traffic.tick(self.now);
        let recent = |_: &ServiceName| Recent {
            refused,
            samples: self.samples.drain(..std::mem::take(&mut self.recorded)).collect(),
            is_quiet: self.is_quiet,
        };
        for Transition { writes, .. } in
            self.engine.tick((&self.catalog, &self.tracker), recent, (self.now, self.seq))
        {
            let outcome = self.apply(Command::WriteRows { table: Table::Deploys, writes });
            assert!(matches!(outcome, Outcome::RowsWritten(_)), "{outcome:?}");
        }
        for write in self.engine.expired_placements(&self.catalog) {
            self.apply(Command::WriteRows { table: Table::Placements, writes: vec![write] });
        }
    }

    fn hear(&mut self, report: &SupervisorReport) {
        let heard = self.engine.hear((&self.catalog, &self.tracker), &web(), report, self.now);
        if let Some(write) = heard.expect("there are few supervisors").placement {
            self.apply(Command::WriteRows { table: Table::Placements, writes: vec![write] });
        }
    }

    fn assignment(&self, id: &str) -> Option<Assignment> {
        self.engine.assignment((&self.catalog, &self.tracker), &web(), id)
    }

    /// Returns the assignment of a supervisor, which first calls if the leader does not know it.
    fn ask(&mut self, name: &str) -> Assignment {
        if self.assignment(name).is_none() {
            self.hear(&SupervisorReport::new(
                name,
                name,
                1,
                &Assignment::default(),
                plain(),
                Default::default(),
            ));
        }
        self.assignment(name).unwrap()
    }

    /// Makes a supervisor act on its assignment and report. A copy takes one tick to stop.
    fn follow(&mut self, name: &'static str) {
        let Assignment { version, candidate, deploy_id, revision, .. } = self.ask(name);
        let version = if version.is_empty() { "v1".to_owned() } else { version };
        let (mut copies, stuck) = (self.hosts[name].copies.clone(), self.hosts[name].stuck);
        for stopped in copies.extract_if(.., |copy| copy.state == CopyState::Stopping).collect::<Vec<_>>() {
            self.deregister(&format!("{name}-{}", stopped.version));
        }
        let wanted = [Some((version, None)), candidate.map(|candidate| (candidate, stuck))];
        for copy in &mut copies {
            if copy.state != CopyState::Failed && wanted.iter().flatten().all(|(it, _)| *it != copy.version) {
                copy.state = CopyState::Stopping;
            }
        }
        for (version, stuck) in wanted.into_iter().flatten() {
            if copies.iter().all(|copy| copy.version != version) {
                if stuck.is_none() {
                    self.register(name, &version);
                }
                let detail = if stuck == Some(CopyState::Failed) { "exited with 3" } else { "" }.to_owned();
                copies.push(CopyReport::new(&version, stuck.unwrap_or(CopyState::Ready)).detail(detail));
            }
        }
        let (id, host, seq) = (name.to_owned(), name.to_owned(), self.seq);
        let report = SupervisorReport {
            id,
            host,
            seq,
            revision,
            deploy_id,
            copies: copies.clone(),
            profile: plain(),
            ..Default::default()
        };
        self.hear(&report);
        self.hosts.get_mut(name).unwrap().copies = copies;
    }

    fn acknowledge(&mut self) {
        let obstacle = |reason: &str| {
            let cause =
                if reason.starts_with("health check") { Cause::FailedCheck } else { Cause::Unchecked };
            Obstacle { kind: ObstacleKind::NotReady, reason: reason.to_owned(), cause }
        };
        let ack = Acknowledgement {
            id: "lb".into(),
            revision: self.catalog.revision(),
            settings_revision: if self.applies_settings { self.catalog.settings().revision() } else { 0 },
            seq: self.seq,
            obstacles: self.not_ready.iter().map(|(name, reason)| (id(name), obstacle(reason))).collect(),
            selectors: Some(self.selectors.iter().cloned().collect()),
            ..Acknowledgement::default()
        };
        let tables = vec![(Table::Pauses, self.catalog.table(Table::Pauses).revision())];
        let (extension, catalog, now) = (
            Extension {
                features: self.features.clone(),
                tables,
                notices: self.notices.clone(),
                ..Extension::default()
            },
            &self.catalog,
            self.now,
        );
        let acknowledge = |tracker: &mut Tracker| tracker.acknowledge(catalog, &ack, now);
        self.tracker.acknowledge_with(catalog, &ack, Some(&extension), acknowledge).expect("valid");
    }
}

fn shares(shares: &[(&str, u32)]) -> Traffic {
    shares.iter().map(|(version, share)| ((*version).to_owned(), *share)).collect()
}
