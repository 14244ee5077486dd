//! What the supervisor must know before its first copy: the host's name and the version.

use flux_client::internal::within;
use flux_client::{Assignment, Code, Error, Supervision};
use flux_session::{CliError, Session};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use crate::event_loop::control::Request;
use crate::event_loop::readiness::{Readiness, UnitStatus};
use crate::settings::flags::Run;
use crate::settings::host_address::{self, NETWORK_PAUSE};
use crate::state::files::Remembered;

/// Returns the name under which the supervisor reports, once this machine has the service's address. Without
/// `--restart always`, the wait ends after `--start-timeout`. It refuses the `requests` that arrive meanwhile.
pub(crate) async fn host_name(
    session: &Session<'_>,
    flags: &Run,
    readiness: &mut Readiness,
    requests: &mut mpsc::Receiver<Request>,
) -> Result<String, CliError> {
    let end = Instant::now() + flags.first_start_timeout();
    loop {
        let awaited = Box::pin(host_address::awaited(flags, &session.endpoints)).await;
        let text = match (awaited, host_address::host_name(&flags.instance, &session.endpoints).await) {
            (None, Some(name)) => return Ok(name),
            (Some(what), _) if !flags.restarts() && Instant::now() >= end => {
                let hint = "see --start-timeout".to_owned();
                return Err(CliError::TimedOut { what: format!("gave up waiting for {what}"), hint });
            }
            (Some(what), _) => format!("waiting for {what}"),
            (None, None) => {
                let what =
                    "the instance has no address, because the registry's has no route or does not resolve";
                if !flags.restarts() {
                    return Err(CliError::Usage { what: what.to_owned(), hint: "give --host".to_owned() });
                }
                format!("{what}; waiting for the network, or give --host")
            }
        };
        session.console.progress(&text);
        readiness.announce(UnitStatus::NotReady(text.clone()));
        tokio::select! {
            () = sleep(NETWORK_PAUSE) => {}
            Some(request) = requests.recv() => request.reply.send(Err(format!("the service is still {text}"))),
        }
    }
}

/// Returns the version to start with, and the assignment if it was waited for and came. The recorded version is preferred.
/// With none recorded, `--version` comes next, and without a registry, the last that ran.
pub(crate) async fn first_version(
    session: &Session<'_>,
    flags: &Run,
    remembered: &Remembered,
    supervision: &mut Supervision,
    readiness: &mut Readiness,
) -> Result<(String, Option<Assignment>), CliError> {
    let given = flags.first_version("").to_owned();
    let needs_orders = flags.before_deploy.is_some() && !remembered.has_served();
    if !flags.follow && flags.before_deploy.is_none() {
        return Ok((given, None));
    }
    loop {
        let answer = within(&session.client, session.timeout, supervision.next()).await;
        let choices: [&str; 3] = match &answer {
            Some(assignment) if flags.follow => [&assignment.version, &given, &remembered.version],
            _ => ["", &remembered.version, &given],
        };
        let version = choices.into_iter().find(|version| !version.is_empty()).unwrap_or_default().to_owned();
        match (&answer, refusal(supervision)) {
            (Some(_), _) => {}
            (None, _) if !needs_orders && !flags.follow => {}
            (None, _) if !needs_orders && !version.is_empty() => {
                session.log(&format!("warning: starting {version} without the registry's version"));
            }
            (None, Some(error)) if needs_orders => {
                return Err(CliError::call("cannot use --before-deploy", error));
            }
            (None, Some(error)) => return Err(CliError::call("cannot follow deploys", error)),
            (None, None) => {
                let text = match needs_orders {
                    true => "waiting for the registry, which chooses the host for --before-deploy",
                    false => "waiting for the registry, because no version has run here; see --version",
                };
                session.console.progress(text);
                readiness.announce(UnitStatus::NotReady(text.to_owned()));
                continue;
            }
        }
        return Ok((version, answer));
    }
}

/// Returns the registry's last error, if waiting will not end it.
pub(crate) fn refusal(supervision: &Supervision) -> Option<Error> {
    supervision.error().filter(|error| error.code() == Code::InvalidArgument || error.is_access_error())
}
