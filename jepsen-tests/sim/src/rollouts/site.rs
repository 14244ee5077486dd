//! What really runs on the hosts, whatever the plan and the registry believe.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use flux_plan::Start;
use flux_records::follow::Profile;
use registry_catalog::{InstanceId, ServiceName};
use registry_core::registry::Registry;
use registry_deploys::engine::{Progress, ServiceDeploys};
use tokio::time::{Instant, sleep};

use crate::actor::Actor;

/// The hosts' `--version`.
pub const FIRST_VERSION: &str = "v0";
/// Ends the label of a version that exits at its start.
pub const CRASHES: &str = "-crashes";
/// Ends the label of a version that passes its checks, and then fails every request.
pub const FAILS: &str = "-fails";
/// The tag of the first host's copies. If they stop first, a TCP port selects it.
pub const PRIMARY: &str = "primary";
/// A host that gets a response this often cannot have vanished, however long its calls took.
const CONTACT_GAP_MAX: Duration = Duration::from_secs(4);

/// The state that the workload's tasks share. Cheap to clone.
#[derive(Clone)]
pub struct Site(Arc<Mutex<State>>);

#[derive(Default)]
pub struct State {
    pub hosts: Vec<Host>,
    /// The second balancer, if there is one.
    pub edge: Option<Edge>,
    /// Whether hosts are cut off and killed, and good versions fail.
    pub has_faults: bool,
    /// The violation, if the user waits in vain.
    pub unmet: Option<String>,
    /// How often `--before-deploy` may still run for each version, and the versions for which it has succeeded.
    pub commands_left: BTreeMap<String, u32>,
    pub prepared: BTreeSet<String>,
    /// The deploys whose leader has accepted a report of failures of the new version.
    pub reported: BTreeSet<u64>,
    /// Whether a copy of the first version has started. A deploy can come before that.
    has_started: bool,
}

#[derive(Default)]
pub struct Edge {
    /// The instances that it sends requests to.
    pub known: BTreeSet<InstanceId>,
    /// Set while it cannot reach the registry. The time also tells one outage from the next.
    pub cut_off_until: Option<Instant>,
}

pub struct Host {
    pub name: String,
    pub profile: Profile,
    /// By the id that the plan has given them.
    pub processes: BTreeMap<u64, Process>,
    /// The latest deploy when its supervisor started.
    pub started_after: u64,
    /// The failure that its supervisor reports.
    pub failure: Option<String>,
    /// Whether the user wants its supervisor stopped, and whether that has told the leader.
    pub is_stopped: bool,
    pub has_left: bool,
    pub cut_off_until: Instant,
    answered: Instant,
    /// Whether a deploy may ever have gone ahead without it.
    pub was_away: bool,
}

pub struct Process {
    pub instance: InstanceId,
    pub version: String,
    pub release: u64,
    pub started: Instant,
}

pub fn service() -> ServiceName {
    ServiceName::new("followed").expect("a valid name")
}

/// Reads the service's last `limit` deploys with a linearizable read.
pub async fn read(actor: &mut Actor, limit: usize) -> (ServiceDeploys, Option<Progress>) {
    loop {
        let list = async |registry: Registry| registry.list_deploys(Some(service()), limit).await;
        if let Some(mut answer) = actor.call("list deploys", Duration::ZERO, list).await {
            let none =
                ServiceDeploys { service: service(), versions: Default::default(), deploys: Vec::new() };
            return answer.value.services.pop().unwrap_or((none, None));
        }
    }
}

impl Site {
    /// Chooses the hosts and their flags.
    pub fn new(rng: &mut fastrand::Rng) -> Site {
        let profile = Profile {
            version: FIRST_VERSION.to_owned(),
            installed: rng.bool(),
            worker: rng.u32(..5) == 0,
            image: rng.u32(..3) == 0,
            before_deploy: rng.bool(),
            stop_first: rng.u32(..5) == 0,
            ..Profile::default()
        };
        let hosts = (1..=[1, 2, 3, 3][rng.usize(..4)]).map(|number| Host {
            name: format!("host-{number}"),
            profile: Profile { copies: [1, 1, 2][rng.usize(..3)], ..profile.clone() },
            processes: BTreeMap::new(),
            started_after: 0,
            failure: None,
            is_stopped: false,
            has_left: false,
            cut_off_until: Instant::now(),
            answered: Instant::now(),
            was_away: false,
        });
        let unmet = Some("P5: no host has a placement".to_owned());
        Site(Arc::new(Mutex::new(State {
            hosts: hosts.collect(),
            has_faults: true,
            unmet,
            ..State::default()
        })))
    }

    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("mutex poisoned")
    }

    pub fn has_faults(&self) -> bool {
        self.lock().has_faults
    }

    /// Returns true once in `times`, until the faults end.
    pub fn fault(&self, actor: &mut Actor, times: u32) -> bool {
        self.has_faults() && actor.rng.u32(..times) == 0
    }

    /// Waits until a host can reach the registry.
    pub async fn connected(&self, host: usize) {
        while self.has_faults() && Instant::now() < self.lock().hosts[host].cut_off_until {
            sleep(Duration::from_millis(100)).await;
        }
    }
}

impl State {
    /// Returns whether the process of an instance is running.
    pub fn runs(&self, instance: &InstanceId) -> bool {
        self.hosts.iter().flat_map(|host| host.processes.values()).any(|it| it.instance == *instance)
    }

    /// Returns the current outage of the edge balancer, and whether that balancer uses `instance`.
    pub fn edge_outage(&self, instance: &InstanceId) -> Option<(Instant, bool)> {
        let edge = self.edge.as_ref()?;
        Some((edge.cut_off_until?, edge.known.contains(instance)))
    }

    /// Checks P9 for a copy that has served, and that its supervisor stops without waiting for the edge balancer.
    pub fn release(&self, host: usize, instance: &InstanceId) -> Result<(), String> {
        let Host { name, processes, .. } = &self.hosts[host];
        let is_used = |id: &InstanceId| self.edge_outage(id).is_some_and(|(_, is_known)| is_known);
        if is_used(instance)
            && !processes.values().any(|it| it.instance != *instance && is_used(&it.instance))
        {
            return Err(format!(
                "P9: {name} stops {instance}, its last copy that a balancer without the registry knows"
            ));
        }
        Ok(())
    }

    /// Checks P6 for a run of `--before-deploy`. That of the first start is repeated until it is known to have succeeded.
    pub fn run_command(&mut self, host: usize, version: &str) -> Result<(), String> {
        match self.commands_left.get_mut(version) {
            _ if version == FIRST_VERSION && !self.has_started => {}
            Some(left @ 1..) => *left -= 1,
            _ => {
                return Err(format!(
                    "P6: {} runs --before-deploy for {version} again",
                    self.hosts[host].name
                ));
            }
        }
        Ok(())
    }

    /// Adds a process, and checks P6 and P7. `stops_old` is set for the candidate of a deploy that stops first.
    pub fn start(
        &mut self,
        host: usize,
        start: &Start,
        instance: InstanceId,
        stops_old: bool,
    ) -> Result<(), String> {
        let Start { id, release, version, .. } = start;
        let process =
            Process { instance, version: version.clone(), release: *release, started: Instant::now() };
        self.hosts[host].processes.insert(*id, process);
        self.has_started |= version == FIRST_VERSION;
        let Host { name, profile, processes, .. } = &self.hosts[host];
        // A rollback may return to a first version that a deploy has overtaken.
        if profile.before_deploy && !self.prepared.iter().any(|it| it == version || version == FIRST_VERSION)
        {
            return Err(format!("P6: {name} starts {version}, but --before-deploy has not succeeded"));
        }
        let own = processes.values().filter(|it| (profile.stop_first || stops_old) && it.release != *release);
        let reached =
            self.hosts.iter().filter(|it| stops_old && !it.is_away() && !self.hosts[host].is_away());
        let others = reached.flat_map(|it| it.processes.values()).filter(|it| it.version != *version);
        match own.chain(others).next() {
            Some(old) => {
                Err(format!("P7: {name} starts {version} while {} runs {}", old.instance, old.version))
            }
            None => Ok(()),
        }
    }
}

impl Host {
    /// Notes a response of the leader.
    pub fn answer(&mut self) {
        (self.was_away, self.answered) = (self.is_away(), Instant::now());
    }

    fn is_away(&self) -> bool {
        self.was_away || self.answered.elapsed() > CONTACT_GAP_MAX
    }
}
