//! Finds the balancers that cannot open a service's TCP port.

use flux_client::tables::notices;
use flux_client::{Client, Error, Settings};
use flux_input::command;
use flux_records::{Notice, Topic};
use flux_session::CliError;
use futures_util::future::LocalBoxFuture;
use proto::registry::v1::participant::State;

/// A TCP port that is closed at one balancer.
pub(crate) struct Unapplied {
    pub message: String,
    pub remedy: String,
}

/// Examines the services of `settings`.
pub(crate) async fn unapplied(client: &Client, settings: &Settings) -> Result<Vec<Unapplied>, Error> {
    if settings.services.values().all(|of| of.calls.tcp_port == 0) {
        return Ok(Vec::new());
    }
    let mut found = Vec::new();
    for report in Box::pin(client.reports_on(Topic::ClosedPorts, None)).await? {
        let is_balancer =
            |it: &proto::registry::v1::Participant| it.service.is_empty() && it.state() != State::Lost;
        let Some(name) =
            report.participant.as_ref().filter(|it| report.reported && is_balancer(it)).map(|it| &it.name)
        else {
            continue;
        };
        for notice in notices(&report) {
            let Notice::ClosedPort { service, reason } = notice else { continue };
            let Some(of) = settings.services.get(&service) else { continue };
            found.push(Unapplied {
                message: format!("the TCP port of {service} is closed at the balancer {name}: {reason}"),
                remedy: format!(
                    "on that host, stop the program that `ss -ltnp 'sport = {}'` shows, or choose another port with `{set}`",
                    of.calls.tcp_port,
                    set = command!("registryctl service set {} --tcp-port PORT", service),
                ),
            });
        }
    }
    Ok(found)
}

/// Fails if a balancer that has confirmed `settings` does not apply them. `done` says what has succeeded.
pub fn require_applied<'a>(
    client: &'a Client,
    settings: &'a Settings,
    done: &'a str,
) -> LocalBoxFuture<'a, Result<(), CliError>> {
    Box::pin(async move {
        let found = unapplied(client, settings).await;
        let found = found.map_err(|error| {
            CliError::call(format!("{done}, but the balancers' reports cannot be read"), error)
        })?;
        let Some(first) = found.first() else { return Ok(()) };
        let messages: Vec<&str> = found.iter().map(|it| it.message.as_str()).collect();
        Err(CliError::TimedOut {
            what: format!("{done}, but {}", messages.join("; ")),
            hint: first.remedy.clone(),
        })
    })
}
