//! `rollback --abort-command`.

use std::time::Duration;

use flux_input::command;
use flux_session::output::console::printable;
use flux_session::output::line;
use flux_session::{CliError, Session};
use proto::registry::v1::AbortCommandRequest;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::flags::RollBack;

/// How long the command may take to end. Its supervisor kills it after `--grace`.
const END_WAIT: Duration = Duration::from_mins(5);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Has the running `--before-deploy` stopped, and waits for its end. Returns its host, or `None` if none was running.
pub(super) async fn command(session: &Session<'_>, what: &RollBack) -> Result<Option<String>, CliError> {
    let (service, end) = (&what.service, Instant::now() + END_WAIT);
    let (mut request, mut stopped_on) = (AbortCommandRequest::default(), None);
    request.service.clone_from(service);
    (request.by, request.why) = (session.actor(), what.reason.why.clone());
    loop {
        let answer = session.call(request.clone()).await;
        let response = answer
            .map_err(|error| CliError::call(format!("cannot stop the command of {service}"), error))?
            .value;
        if response.task == 0 {
            session.console.end_progress();
            return Ok(stopped_on);
        }
        let host = &response.host;
        if Instant::now() >= end {
            return Err(CliError::TimedOut {
                what: format!("--before-deploy of {service} has not ended on {host}"),
                hint: format!(
                    "see `{logs}`, or kill the command on that host",
                    logs = command!("registryctl logs {} --host {}", service, host),
                ),
            });
        }
        session.console.progress(&format!("{service}: stopping --before-deploy on {host}"));
        (request.task, stopped_on) = (response.task, Some(response.host));
        sleep(POLL_INTERVAL).await;
    }
}

/// `host` is where the command was stopped, if one was running.
pub(super) fn report(session: &mut Session<'_>, service: &str, host: Option<&str>) -> Result<(), CliError> {
    let (outcome, what) = match host {
        Some(host) => {
            ("command_aborted", format!("stopped --before-deploy on {host}, and its work may be half done"))
        }
        None => ("unchanged", "no --before-deploy is running".to_owned()),
    };
    let text = format!("{service}: {what}; the version is unchanged");
    session.print(&match session.output.json {
        true => line(&json!({ "service": service, "outcome": outcome, "host": host })),
        false => format!("{}\n", printable(&text)),
    })
}
