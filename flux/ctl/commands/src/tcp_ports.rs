//! Checks that the balancers have opened a service's TCP port.

use flux_session::{CliError, Session};
use futures_util::future::LocalBoxFuture;
use proto::registry::v1::service_problem::Cause;

use crate::states;

/// Fails if a balancer that has confirmed the settings of `service` cannot open its port. `done` says what has succeeded.
pub fn require_open<'a>(
    session: &'a Session<'_>,
    service: &'a str,
    done: &'a str,
) -> LocalBoxFuture<'a, Result<(), CliError>> {
    Box::pin(async move {
        let states = states::read(session, service).await.map_err(|error| {
            CliError::call(format!("{done}, but the balancers' reports cannot be read"), error)
        })?;
        let problems = states.values().flat_map(|state| &state.problems);
        let closed = Vec::from_iter(problems.filter(|problem| problem.cause() == Cause::ClosedPort));
        let Some(first) = closed.first() else { return Ok(()) };
        let messages = Vec::from_iter(closed.iter().map(|problem| problem.message.as_str()));
        Err(CliError::TimedOut {
            what: format!("{done}, but {}", messages.join("; ")),
            hint: first.remedy.clone(),
        })
    })
}
