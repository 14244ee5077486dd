//! Gives each route one state, from its states at the balancers and the state of its service.

use std::collections::{BTreeMap, BTreeSet};

use proto::registry::v1::{self as pb, route_state::State as AtBalancer};
use registry_catalog::ServiceName;
use registry_core::registry::{Error, Registry};
use registry_deploys::{
    barriers::{Target, stored_targets},
    service_states::{Cause, Problem, ServiceState, State, no_balancer, rejected_route, routes_are_off},
};

use crate::api::calls::availability;

/// The states of services, by name. It is `None` while nodes of an earlier release keep the leader from deriving them.
pub type States = Option<BTreeMap<String, ServiceState>>;

/// Reads the state of one service, or of each.
pub async fn read(registry: &Registry, service: Option<&ServiceName>) -> Result<States, Error> {
    let (mut states, mut after) = (BTreeMap::new(), String::new());
    loop {
        let (page, next) = match Box::pin(registry.service_states(service.cloned(), after)).await {
            Err(Error::NeedsLevel { .. }) => return Ok(None),
            answer => answer?.value,
        };
        states.extend(page.into_iter().map(|state| (state.service.to_string(), state)));
        if next.is_empty() {
            return Ok(Some(states));
        }
        after = next;
    }
}

/// Sets the state and the problem of `route`.
pub fn add(route: &mut pb::RouteEntry, states: &States) {
    let problem = problem(route, states);
    route.set_state(availability::state(problem.as_ref().map_or(State::Ok, |problem| problem.state)));
    route.problem =
        problem.map(|problem| availability::problem(Problem { output: String::new(), ..problem }));
}

fn problem(route: &pb::RouteEntry, states: &States) -> Option<Problem> {
    let with = |state| route.balancers.iter().filter(move |at| at.state() == state);
    let is_stored = !route.definition.is_empty();
    if let Some(first) = with(AtBalancer::Failed).next() {
        let names = Vec::from_iter(with(AtBalancer::Failed).map(|at| at.name.as_str()));
        let state = if is_stored { State::Failing } else { State::Warning };
        return Some(rejected_route(state, &route.name, &names, &first.reason));
    }
    let unknown = |message: &str| {
        Problem::new(Cause::NewLeader, State::Unknown, message.to_owned(), "try again in 10 s".to_owned())
    };
    if with(AtBalancer::Served).next().is_none() {
        return Some(if let Some(at) = with(AtBalancer::Pending).next() {
            let why = if at.reason.is_empty() { "it has not applied the route yet" } else { &at.reason };
            Problem {
                cause: Cause::RejectedRoute,
                ..unknown(&format!("the route is pending at {}: {why}", at.name))
            }
        } else if with(AtBalancer::Off).next().is_some() {
            routes_are_off()
        } else {
            no_balancer(&Vec::from_iter(route.balancers.iter().map(|at| at.name.as_str())))
        });
    }
    let Some(states) = states else { return Some(unknown("some nodes have yet to be upgraded")) };
    let targets = if is_stored {
        stored_targets(route.definition.as_bytes())
    } else {
        BTreeSet::from([Target::default()])
    };
    // A route that redirects, or responds by itself, needs no instance.
    states.get(&route.service).filter(|_| !targets.is_empty())?.problem_of_route(&targets).cloned()
}
