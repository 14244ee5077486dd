//! Derives one state for each service, with its causes, from what the leader hears of balancers and supervisors. The command
//! line, the web interface, the metrics and the heartbeat show it, and derive none of their own.
//!
//! `copies` has the rules for the supervisors' reports, `routes` those for what requests need, `requests` those for
//! their results, and `runs` those for scheduled jobs. The types travel between nodes as JSON.

mod copies;
mod requests;
mod routes;
mod runs;
mod setups;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

use flux_input::command;
use flux_records::{Pause, drain::TURN_SERVICE, wording::some_of};
use registry_catalog::{Catalog, ServiceName, deploys::Versions, tables::Table};
use serde::{Deserialize, Serialize};

pub use self::routes::{no_balancer, rejected_route, routes_are_off};
pub use crate::cause::Cause;
use crate::{
    barriers::{Balancers, Instances, Reported, Survey, Target, Tracker},
    engine::{Copies, Engine},
    jobs::{Job, RunState},
    traffic::{TrafficLog, pause_of},
};

/// The maximum number of problems of one service.
const PROBLEMS_MAX: usize = 100;
/// The maximum number of hosts, and of instances, that a problem lists.
const LISTED_MAX: usize = 50;

/// Whether a service or a route is well. A later variant takes precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum State {
    /// Nothing runs, and nothing needs the service.
    Idle,
    /// It is well.
    Ok,
    /// It serves, but something should be looked at.
    Warning,
    /// A new leader cannot know yet.
    Unknown,
    /// An operator has paused it.
    Paused,
    /// An operator has stopped it.
    Stopped,
    /// It serves, but lacks copies or cannot be deployed.
    Degraded,
    /// Its requests fail, or none of its copies works.
    Failing,
}

/// One reason why a service is not well.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// Its kind.
    pub cause: Cause,
    /// The state that it alone gives the service.
    pub state: State,
    /// Describes it, without the name of the service.
    pub message: String,
    /// What to do about it.
    pub remedy: String,
    /// The addresses of the hosts that it concerns.
    pub hosts: BTreeSet<String>,
    /// The instances that it concerns.
    pub instances: BTreeSet<String>,
    /// If it concerns only some routes, what they select.
    pub targets: BTreeSet<Target>,
    /// The last lines of a program whose supervisor has exited.
    pub output: String,
}

/// The state of one service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceState {
    /// The service.
    pub service: ServiceName,
    /// That of its first problem, if it has one.
    pub state: State,
    /// The worst come first, and among those a cause precedes its effects.
    pub problems: Vec<Problem>,
    /// Whether the heartbeat and the alerts ignore them.
    pub alerts_off: bool,
    /// Set if it is a scheduled job. It has only the last run that has started.
    pub job: Option<Job>,
}

/// What the leader knows.
#[derive(Clone, Copy)]
pub struct Knowledge<'a> {
    /// The catalog.
    pub catalog: &'a Catalog,
    /// The balancers.
    pub tracker: &'a Tracker,
    /// The supervisors.
    pub engine: &'a Engine,
    /// The requests.
    pub traffic: &'a TrafficLog,
    /// The present time.
    pub now: Instant,
    /// The same as a Unix time.
    pub now_ms: u64,
}

/// What it knows about one service.
struct Subject<'a> {
    known: Knowledge<'a>,
    service: &'a ServiceName,
    balancers: &'a Balancers<'a>,
    instances: Instances,
    reported: Reported<'a>,
    copies: Vec<Copies>,
    versions: Versions,
    pause: Option<Pause>,
}

impl<'a> Knowledge<'a> {
    /// Iterates in name order over the state of one service or of each, from after the name `after`.
    pub fn states(
        self,
        only: Option<&'a ServiceName>,
        after: &str,
    ) -> impl Iterator<Item = ServiceState> + use<'a> {
        let mut survey = Survey::new(self.tracker, self.catalog, only);
        let mut names = only.map_or_else(|| self.services(&survey), |service| [service.clone()].into());
        names.retain(|name| name.as_str() > after && name.as_str() != TURN_SERVICE);
        let mut used = BTreeMap::<ServiceName, State>::new();
        names.into_iter().map(move |service| {
            let mut state = self.own_state(&service, &mut survey);
            // Without a balancer, every service is failing.
            let lacks_balancer = state.problems.iter().any(|problem| problem.cause == Cause::NoBalancer);
            if !lacks_balancer && state.problems.iter().any(Problem::may_come_from_dependency) {
                let dependencies = self.engine.used_by(&service).into_iter().map(|name| {
                    let look = || {
                        self.own_state(&name, &mut Survey::new(self.tracker, self.catalog, Some(&name))).state
                    };
                    let state = *used.entry(name.clone()).or_insert_with(look);
                    (name, state)
                });
                state.blame_dependencies(&dependencies.collect::<Vec<_>>());
            }
            state
        })
    }

    fn services(&self, survey: &Survey<'_>) -> BTreeSet<ServiceName> {
        let catalog = self.catalog;
        let placed = catalog.table(Table::Placements).with_prefix("");
        let placed = placed.filter_map(|(key, _)| Table::Placements.service_of(key));
        let paused = catalog.table(Table::Pauses).with_prefix("").map(|(key, _)| &**key);
        let named = BTreeSet::from_iter(survey.services().chain(placed).chain(paused));
        let mut all = BTreeSet::from_iter(named.into_iter().filter_map(|name| ServiceName::new(name).ok()));
        all.extend(catalog.services().into_iter().map(|summary| summary.name));
        all.extend(catalog.settings().iter().map(|(service, _)| service.clone()));
        all.extend(self.engine.supervised_services().cloned());
        all
    }

    /// Returns the state of `service`, without regard to the services that it uses.
    fn own_state(self, service: &ServiceName, survey: &mut Survey<'_>) -> ServiceState {
        let (instances, reported) = survey.take(service);
        let subject = Subject {
            known: self,
            service,
            balancers: &survey.balancers,
            instances,
            reported,
            copies: self.engine.copies((self.catalog, self.tracker), service),
            versions: self.catalog.versions(service),
            pause: pause_of(self.catalog, service),
        };
        let mut problems = copies::problems(&subject);
        problems.extend(routes::problems(&subject));
        problems.extend(requests::problems(&subject));
        problems.extend(setups::problems(&subject));
        let mut job =
            Job::read(self.catalog, service).filter(|_| subject.copies.iter().any(|host| host.is_job));
        if let Some(job) = &mut job {
            problems.extend(runs::problems(&subject, job));
            job.runs.retain(|run| run.state != RunState::Waiting);
            job.runs.truncate(1);
        }
        problems.extend(subject.ignorance());
        problems.sort_by_key(Problem::rank);
        problems.truncate(PROBLEMS_MAX);
        let runs = subject.instances.has_usable || subject.copies.iter().any(|host| host.is_expected);
        ServiceState {
            service: service.clone(),
            state: problems.first().map_or(if runs { State::Ok } else { State::Idle }, |first| first.state),
            problems,
            alerts_off: self.catalog.settings().get(service).is_some_and(|settings| settings.alerts_off),
            job,
        }
    }
}

impl Subject<'_> {
    /// Returns what a new leader has yet to hear.
    fn ignorance(&self) -> Option<Problem> {
        let Knowledge { engine, traffic, .. } = self.known;
        let is_served = self.instances.has_usable && !matches!(self.balancers, Balancers::None);
        let lacks_counts = engine.is_new() && traffic.lacks_counts(self.service);
        let awaited = match self.copies.iter().find(|host| host.placement.unreported) {
            Some(host) => format!("the supervisor on {}", host.placement.host),
            None if is_served && (lacks_counts || *self.balancers == Balancers::Unreported) => {
                "the balancers".to_owned()
            }
            None => return None,
        };
        let message = format!("the new leader is waiting for {awaited} to report");
        Some(Problem::new(Cause::NewLeader, State::Unknown, message, "try again in 10 s".to_owned()))
    }

    /// Returns the address of the host of the instance `id`, if that is registered.
    fn address_of(&self, id: &str) -> Option<String> {
        let record = self.known.catalog.get(&registry_catalog::InstanceId::new(id).ok()?)?;
        Some(record.spec.address().to_owned())
    }

    /// Says where the output of the service's programs is.
    fn see_output(&self) -> String {
        match self.copies.is_empty() {
            true => format!(
                "read the logs of the instances that `{}` lists",
                command!("registryctl instances {}", self.service)
            ),
            false => format!("see `{}`", command!("registryctl logs {}", self.service)),
        }
    }
}

impl ServiceState {
    /// Points to the services in `--uses`, because a restart or a rollback of this one does not repair those.
    fn blame_dependencies(&mut self, used: &[(ServiceName, State)]) {
        let unwell =
            used.iter().filter(|(_, state)| matches!(state, State::Paused | State::Stopped | State::Failing));
        let Some((name, state)) = unwell.max_by_key(|(_, state)| *state) else {
            let failed = self.problems.iter_mut().filter(|problem| problem.cause == Cause::FailedRequests);
            for problem in failed.filter(|_| !used.is_empty()) {
                let names = some_of(used.iter().map(|(name, _)| name.as_str()));
                problem.remedy += &format!("; it uses {names}, whose fault a health check may miss");
            }
            return;
        };
        let effects =
            Vec::from_iter(self.problems.extract_if(.., |problem| problem.may_come_from_dependency()));
        let Some(first) = effects.first() else { return };
        let message = format!("it uses {name}, which is {}; {}", state.name(), first.message);
        let remedy = match state {
            State::Failing => format!("repair {name} first, as `registryctl doctor` describes"),
            _ => format!(
                "when the work on {name} has ended, run `{}`",
                command!("registryctl service resume {}", name)
            ),
        };
        let instances = effects.iter().flat_map(|effect| effect.instances.iter().cloned());
        self.problems
            .push(Problem::new(Cause::Dependency, first.state, message, remedy).of_instances(instances));
        self.problems.sort_by_key(Problem::rank);
    }

    /// Removes the programs' last lines.
    pub fn omit_output(&mut self) {
        self.problems.iter_mut().for_each(|problem| problem.output = String::new());
    }

    /// Returns the problem of a route to this service that selects `targets`, if its requests are affected.
    pub fn problem_of_route(&self, targets: &BTreeSet<Target>) -> Option<&Problem> {
        self.problems.iter().find(|problem| match problem.cause {
            Cause::RejectedRoute | Cause::ClosedPort => false,
            _ if !problem.targets.is_empty() => problem.targets == *targets,
            _ => !matches!(problem.state, State::Warning | State::Degraded),
        })
    }
}

impl Problem {
    /// Creates a problem of the service as a whole.
    pub fn new(cause: Cause, state: State, message: String, remedy: String) -> Problem {
        Problem {
            cause,
            state,
            message,
            remedy,
            hosts: BTreeSet::new(),
            instances: BTreeSet::new(),
            targets: BTreeSet::new(),
            output: String::new(),
        }
    }

    fn on_hosts(self, hosts: impl IntoIterator<Item = String>) -> Problem {
        Problem { hosts: hosts.into_iter().take(LISTED_MAX).collect(), ..self }
    }

    fn of_instances(self, ids: impl IntoIterator<Item = String>) -> Problem {
        Problem { instances: ids.into_iter().take(LISTED_MAX).collect(), ..self }
    }

    fn rank(&self) -> (std::cmp::Reverse<State>, Cause) {
        (std::cmp::Reverse(self.state), self.cause)
    }

    fn may_come_from_dependency(&self) -> bool {
        matches!(self.cause, Cause::FailedCheck | Cause::Overload | Cause::FailedRequests)
    }
}

impl State {
    /// Returns the name in messages and metrics.
    pub fn name(self) -> &'static str {
        match self {
            State::Idle => "idle",
            State::Ok => "ok",
            State::Warning => "warning",
            State::Unknown => "unknown",
            State::Paused => "paused",
            State::Stopped => "stopped",
            State::Degraded => "degraded",
            State::Failing => "failing",
        }
    }
}
