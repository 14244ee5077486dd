//! The problems on a request's way to an instance: a pause, the balancers, the routes and the health checks.

use std::collections::{BTreeMap, BTreeSet};

use flux_input::command;
use flux_records::wording::{count, some_of};
use flux_records::{ExpiredInstance, Notice, Pause, host_of_url};
use registry_catalog::{
    Health, Status,
    tables::{KEY_SEPARATOR, Table},
};

use super::{Cause, Problem, State, Subject};
use crate::barriers::{Balancers, Shortage};

pub(super) fn problems(subject: &Subject<'_>) -> Vec<Problem> {
    let mut problems = rejections(subject);
    problems
        .extend([expired(subject), failed_checks(subject), warning_checks(subject)].into_iter().flatten());
    problems.extend(balancers(subject));
    if let Some(pause) = &subject.pause {
        problems.push(paused(subject, pause));
        return problems;
    }
    // Requests wait during a deploy that stops the old copies first, and expired instances serve.
    if !subject.versions.orders.stops_old && subject.expired().next().is_none() {
        problems.extend(subject.instances.unserved.iter().map(|shortage| unserved(subject, shortage)));
    }
    problems
}

/// Returns the problem of everything that needs a balancer, while none is connected. `names` are the absent ones.
pub fn no_balancer(names: &[&str]) -> Problem {
    let (message, remedy) = match names {
        [] => ("no balancer is connected".to_owned(), "start a balancer with this registry's address"),
        _ => (
            format!(
                "no balancer is connected: the registry does not hear from {}",
                some_of(names.iter().copied())
            ),
            "start the balancers, or repair their link to the nodes; after `init`, see `systemctl status flux-balancer`; \
             if the site needs none, run `registryctl balancers remove NAME`",
        ),
    };
    Problem::new(Cause::NoBalancer, State::Failing, message, remedy.to_owned())
}

/// Returns the problem of a stored route that every balancer ignores.
pub fn routes_are_off() -> Problem {
    let remedy = "set registryRoutes: true in a balancer's configuration".to_owned();
    Problem::new(Cause::RejectedRoute, State::Warning, "no balancer takes stored routes".to_owned(), remedy)
}

fn paused(Subject { known, service, .. }: &Subject<'_>, pause: &Pause) -> Problem {
    let (state, message) = match pause {
        Pause::Stopped { message, .. } if message.is_empty() => (State::Stopped, pause.to_string()),
        Pause::Stopped { message, .. } => (State::Stopped, format!("{pause}: {message}")),
        Pause::Paused { .. } if known.traffic.failures(known.catalog, service, known.now).refused() > 0 => {
            (State::Failing, format!("{pause}, and then fail"))
        }
        Pause::Paused { .. } => (State::Paused, pause.to_string()),
    };
    let remedy = format!(
        "when the work on it has ended, run `{}`",
        command!("registryctl service resume {}", service)
    );
    Problem::new(Cause::Pause, state, format!("it is {message}"), remedy)
}

fn balancers(Subject { known, service, balancers, instances, .. }: &Subject<'_>) -> Option<Problem> {
    let has_stored_route =
        known.catalog.table(Table::Routes).with_prefix(&format!("{service}{KEY_SEPARATOR}")).next().is_some();
    match balancers {
        Balancers::None => has_stored_route.then(|| no_balancer(&[])),
        // Their files may have a route to any service.
        Balancers::Absent(names) => {
            (has_stored_route || instances.is_routed || instances.has_usable).then(|| no_balancer(names))
        }
        Balancers::Connected { takes_routes: false } => has_stored_route.then(routes_are_off),
        Balancers::Connected { takes_routes: true } | Balancers::Unreported => None,
    }
}

fn unserved(subject: &Subject<'_>, Shortage { problem, routes, targets, .. }: &Shortage) -> Problem {
    let service = subject.service;
    let others = if *routes > 1 { format!(" ({routes} routes are unserved)") } else { String::new() };
    let (cause, remedy) = if subject.instances.unhealthy.is_empty() {
        let remedy = format!(
            "see `{instances}`, and start the service or resume its host; if it is meant to be down, remove its routes, end \
             internal calls with `{set}`, or run `{stop}`",
            instances = command!("registryctl instances {}", service),
            set = command!("registryctl service set {} --internal=false", service),
            stop = command!("registryctl service stop {}", service),
        );
        (Cause::NoInstance, remedy)
    } else {
        (Cause::FailedCheck, check_remedy(subject))
    };
    let hosts = subject.copies.iter().map(|host| host.placement.host.clone());
    let found = Problem::new(cause, State::Failing, format!("{problem}{others}"), remedy).on_hosts(hosts);
    Problem { targets: targets.clone(), ..found }
}

fn check_remedy(subject: &Subject<'_>) -> String {
    format!(
        "{}; if the program works, correct the path or the port of its health check",
        subject.see_output()
    )
}

/// Describes the instances that fail a check, or that a balancer has ejected, unless the problem of their host says so.
fn failed_checks(subject: &Subject<'_>) -> Option<Problem> {
    let avoided = subject.reported.avoided.iter();
    let mut reasons = BTreeMap::from_iter(
        avoided.map(|(id, (balancer, why))| (id.as_str(), format!("at {balancer}: {why}"))),
    );
    let unhealthy = subject.instances.unhealthy.iter();
    reasons.extend(unhealthy.map(|(record, why)| (record.spec.id.as_str(), format!("everywhere: {why}"))));
    for id in subject.copies.iter().filter(|host| host.cause.is_some()).flat_map(|host| &host.unhealthy) {
        reasons.remove(id.as_str());
    }
    let (first, why) = reasons.first_key_value()?;
    let message = match reasons.len() {
        1 => format!("{first} is out of rotation {why}"),
        all => format!("{all} instances are out of rotation, such as {first} {why}"),
    };
    let state = if subject.instances.has_usable { State::Warning } else { State::Failing };
    let problem = Problem::new(Cause::FailedCheck, state, message, check_remedy(subject));
    let hosts = reasons.keys().filter_map(|id| subject.address_of(id));
    Some(problem.on_hosts(hosts).of_instances(reasons.keys().map(ToString::to_string)))
}

/// Describes the instances that are up although a check of Consul's API warns.
fn warning_checks(subject: &Subject<'_>) -> Option<Problem> {
    let members = subject.known.catalog.members(subject.service);
    let warning =
        members.filter(|record| record.spec.status == Status::Up && record.spec.health() == Health::Warning);
    let ids = Vec::from_iter(warning.map(|record| record.spec.id.as_str()));
    let remedy = format!("`{}` shows the output of the check", command!("registryctl get {}", ids.first()?));
    let message =
        format!("a check warns at {}: {}", count(ids.len(), "instance"), some_of(ids.iter().copied()));
    Some(
        Problem::new(Cause::FailedCheck, State::Warning, message, remedy)
            .of_instances(ids.into_iter().map(str::to_owned)),
    )
}

impl Subject<'_> {
    /// Iterates over the instances that are served although their leases have expired, once for each balancer.
    pub(super) fn expired(&self) -> impl Iterator<Item = &ExpiredInstance> {
        self.reported.notices.iter().filter_map(|(_, notice)| match notice {
            Notice::Expired(instance) => Some(instance),
            _ => None,
        })
    }
}

fn expired(subject: &Subject<'_>) -> Option<Problem> {
    let ids = BTreeSet::from_iter(subject.expired().map(|instance| instance.id.as_str()));
    let remedy = format!(
        "the balancers drop them once `keepExpired` has passed, so check that their supervisors run, reach the registry and \
         have a valid token; `{}` takes one out of service now",
        command!("registryctl deregister {}", ids.first()?),
    );
    let message = format!(
        "{} expired and still serving: {}",
        count(ids.len(), "instance"),
        some_of(ids.iter().copied())
    );
    let hosts = subject.expired().map(|instance| host_of_url(&instance.url).to_owned());
    Some(Problem::new(Cause::Expired, State::Degraded, message, remedy).on_hosts(hosts))
}

/// Describes the routes and the TCP port that a balancer does not serve.
fn rejections(Subject { known, service, reported, .. }: &Subject<'_>) -> Vec<Problem> {
    // The names of the balancers, by the route and the reason.
    let mut routes = BTreeMap::<(State, &str, &str), Vec<&str>>::new();
    let mut problems = Vec::new();
    for &(balancer, key, reason) in &reported.failed_routes {
        let name = known.catalog.held_route(key).map_or(key, |held| held.name);
        routes.entry((State::Failing, name, reason)).or_default().push(balancer);
    }
    for &(balancer, notice) in &reported.notices {
        match notice {
            Notice::Route { name, rejection: Some(reason), .. } => {
                routes.entry((State::Warning, name, reason)).or_default().push(balancer);
            }
            Notice::ClosedPort { reason, .. } => {
                let port =
                    known.catalog.settings().get(service).map_or(0, |settings| settings.calls.tcp_port);
                let message = format!("its TCP port is closed at the balancer {balancer}: {reason}");
                let remedy = format!(
                    "on that host, stop the program that `ss -ltnp 'sport = {port}'` shows, or choose another port with `{set}`",
                    set = command!("registryctl service set {} --tcp-port PORT", service),
                );
                problems.push(Problem::new(Cause::ClosedPort, State::Failing, message, remedy));
            }
            _ => {}
        }
    }
    problems.extend(
        routes
            .into_iter()
            .map(|((state, name, reason), balancers)| rejected_route(state, name, &balancers, reason)),
    );
    problems
}

/// Returns the problem of the route `name`, which `balancers` do not serve. `state` is failing if it is a stored route.
pub fn rejected_route(state: State, name: &str, balancers: &[&str], reason: &str) -> Problem {
    let remedy = match state {
        State::Failing => {
            "correct that balancer's configuration, such as `policies` in balancer.yaml, or change the route"
        }
        _ => "correct the instance's tags, or that balancer's configuration",
    };
    let message = format!("the route {name} has failed at {}: {reason}", some_of(balancers.iter().copied()));
    Problem::new(Cause::RejectedRoute, state, message, remedy.to_owned())
}
