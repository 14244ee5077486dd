//! Reads the states of the services, which the leader derives. `services`, `doctor` and `logs` show them.

use std::collections::BTreeMap;

use flux_client::Error;
use flux_session::Session;
use proto::registry::v1::service_state::State;
use proto::registry::v1::{ListServiceStatesRequest, ServiceProblem, ServiceState};
use serde_json::{Value, json};

use crate::availability::await_reports;

/// The states by service.
pub(crate) type States = BTreeMap<String, ServiceState>;

/// Reads the state of `service`, or of each service if that is empty.
pub(crate) async fn read(session: &Session<'_>, service: &str) -> Result<States, Error> {
    let mut request = ListServiceStatesRequest { service: service.to_owned(), after: String::new() };
    let mut states = States::new();
    loop {
        let page = Box::pin(session.call(request.clone())).await?.value;
        states.extend(page.services.into_iter().map(|state| (state.service.clone(), state)));
        if page.next.is_empty() {
            return Ok(states);
        }
        request.after = page.next;
    }
}

/// Reads all states once a new leader has heard the reports, or has given up on them.
pub(crate) async fn read_known(session: &Session<'_>) -> Result<States, Error> {
    let is_known = |states: &States| {
        states.values().flat_map(|state| &state.problems).all(|problem| problem.state() != State::Unknown)
    };
    await_reports(session, async || read(session, "").await, is_known).await
}

/// Returns the name of a state, such as `failing`.
pub(crate) fn name(state: State) -> String {
    state.as_str_name().to_ascii_lowercase()
}

pub(crate) fn problem_to_json(problem: &ServiceProblem) -> Value {
    let ServiceProblem { message, remedy, hosts, instances, .. } = problem;
    json!({
        "cause": problem.cause().as_str_name().to_ascii_lowercase(), "state": name(problem.state()), "message": message,
        "remedy": remedy, "hosts": hosts, "instances": instances,
    })
}
