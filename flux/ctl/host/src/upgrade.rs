//! The `upgrade` command. It keeps no state: the running processes and the registry show what is left to do.

mod balancer;
mod node;
mod settings;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use flux_client::Client;
use flux_session::flags::values::duration;
use flux_session::host::layout::{self, Layout};
use flux_session::host::secret;
use flux_session::output::{line, table};
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};

use super::backup;
use super::config::migrate;
use super::config::record::{NODE, Record, is_name};
use super::firewall;
use super::servers::running::State;
use super::servers::turn::{self, Obstacle, Turns, wait};
use super::servers::{checks, libraries, start};
use super::service::restart::Restarts;
use super::service::upkeep;
use super::system::changes::Changes;

pub(super) const HELP: &str = "Examples:
  registryctl upgrade --on all --package flux_*.deb
  apt-get install ./flux_*.deb && registryctl upgrade

Without --on, run it on every host, at once or in any order. The hosts take turns, and a repetition skips what is done.
The programs of services keep running.";

#[derive(Debug, Args)]
pub struct Upgrade {
    /// How long each step may wait, for example for another node or for a deploy that waits for a worker's job, before the command exits with 4.
    #[arg(long, default_value = "15m", value_parser = duration)]
    deadline: Duration,
    /// Restart a service even if it is drained here, it fails on all other hosts, or the
    /// new program has refused to take it over.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    _on: crate::remote::On,
    /// With --on, first install this Debian package of flux on each host.
    #[arg(long = "package", value_name = "FILE", requires = "on")]
    _package: Option<PathBuf>,
}

pub(super) async fn run(session: &mut Session<'_>, layout: &Layout, flags: &Upgrade) -> Result<(), CliError> {
    if !layout.is_system {
        return Err(CliError::Usage {
            what: "`upgrade` restarts systemd units, and --root has none".to_owned(),
            hint: "see \"Upgrading by hand\" in /usr/share/doc/flux/docs/guides/upgrade.md".to_owned(),
        });
    }
    checks::system(layout)?;
    let (record, mut changes) = (Record::complete(layout)?, Changes::new(layout));
    session.stop.run_until_cancelled(changes.lock(session)).await.unwrap_or(Err(CliError::Interrupted))?;
    let (endpoints, mut sources) = layout.credentials()?.ok_or_else(|| layout.not_set_up())?;
    layout::connect(session, &endpoints, &layout.path(layout::CA), sources.token.take())?;
    // A closed terminal must not interrupt a restart.
    let _hangups = signal(SignalKind::hangup());
    settings::check(layout, &record).await?;
    start::reload_units().await?;
    Box::pin(migrate::record_address(session, layout, &mut changes, &record)).await?;
    Box::pin(upkeep::prepare_upgrade(session, layout)).await?;

    if record.has(NODE) {
        // The steps below would wait for the registry, which may have no other node.
        require_running(&[(node::UNIT.to_owned(), Box::pin(node::state(session, flags.deadline)).await?)])?;
    }
    Box::pin(firewall::trial::require_no_outside_callers(session, layout)).await?;
    Box::pin(firewall::enable(session, layout, &mut changes)).await?;
    let services = services(layout)?;
    let needs_token = !record.has(NODE) && !services.is_empty();
    let client = match needs_token {
        true => Box::pin(client_for_turns(session, layout, flags.deadline)).await?,
        false => record.has(NODE).then(|| session.client.clone()),
    };
    let turns = Turns { client, host: &record, limit: flags.deadline };
    let restarts = Restarts { layout, turns: &turns, force: flags.force };
    let units = Box::pin(upgrade_units(session, &restarts, &services)).await;
    if needs_token && turns.client.is_some() {
        let mut request = wire::RevokeServiceTokensRequest::default();
        request.service = turn::SERVICE.to_owned();
        // Its secret ends with this process, and the next upgrade revokes it too.
        let _ = Box::pin(session.call(request)).await;
    }
    // A supervisor of the earlier release may have started a copy since.
    let closed = Box::pin(firewall::close_running(layout)).await;
    let units = units?;
    closed?;
    let result = Box::pin(backup::enable(session, layout, &mut changes)).await;
    let result = result.and_then(|()| migrate::add_metrics_port(session, layout, &mut changes, &record));
    changes.end(session, result).await?;
    for (message, remedy) in libraries::outdated_units(layout).await {
        session.log(&format!("warning: {message}; {remedy}"));
    }
    report(session, &units)
}

async fn upgrade_units(
    session: &Session<'_>,
    restarts: &Restarts<'_>,
    services: &[String],
) -> Result<Vec<(String, State)>, CliError> {
    let (turns, mut units) = (restarts.turns, Vec::new());
    if turns.host.has(NODE) {
        units.push((node::UNIT.to_owned(), Box::pin(node::upgrade(session, turns)).await?));
        require_running(&units)?;
    }
    if turns.host.has_balancer() {
        units.push((balancer::UNIT.to_owned(), Box::pin(balancer::upgrade(session, turns.limit)).await?));
        require_running(&units)?;
    }
    for name in services {
        let state = match Box::pin(restarts.upgrade(session, name)).await {
            Err(refusal @ CliError::Refused { .. }) => {
                session.log_error(refusal);
                State::Outdated
            }
            result => result?,
        };
        units.push((format!("flux-run@{name}.service"), state));
    }
    if turns.host.has_balancer() {
        Box::pin(balancer::await_old(session, turns.limit)).await?;
    }
    Ok(units)
}

fn require_running(units: &[(String, State)]) -> Result<(), CliError> {
    let failing: Vec<&str> =
        units.iter().filter(|(_, state)| *state == State::Failing).map(|(unit, _)| &**unit).collect();
    if failing.is_empty() {
        return Ok(());
    }
    Err(CliError::Other(format!(
        "not everything on this host runs: repair or disable {}, and repeat the command before you upgrade another host",
        failing.join(", ")
    )))
}

/// Returns the names of the services that have a unit, also of those that were set up by hand.
fn services(layout: &Layout) -> Result<Vec<String>, CliError> {
    let files = layout.file_names(layout::SERVICES)?;
    let names = files.iter().filter_map(|file| file.strip_suffix(".token"));
    Ok(names.filter(|name| is_name(name)).map(str::to_owned).collect())
}

/// A host's own token cannot register, but can obtain one that does, unless the host is limited to some services.
async fn client_for_turns(
    session: &Session<'_>,
    layout: &Layout,
    limit: Duration,
) -> Result<Option<Client>, CliError> {
    let (token, mut request) = (secret::token()?, wire::AddServiceTokenRequest::default());
    (request.service, request.token_sha256) = (turn::SERVICE.to_owned(), secret::hash(&token));
    match wait(session, limit, async || session.call(request.clone()).await.map_err(Obstacle::from)).await {
        Ok(_) => layout.client(session, &token).map(Some),
        Err(CliError::Refused { hint, .. }) if hint.is_empty() => Ok(None),
        Err(error) => Err(error),
    }
}

fn report(session: &mut Session<'_>, units: &[(String, State)]) -> Result<(), CliError> {
    let text = if session.output.json {
        let units: Vec<_> =
            units.iter().map(|(unit, state)| json!({"unit": unit, "state": state.as_str()})).collect();
        line(&json!({ "units": units }))
    } else {
        let rows: Vec<_> =
            units.iter().map(|(unit, state)| vec![unit.clone(), state.as_str().to_owned()]).collect();
        table(&["UNIT", "STATE"], rows)
    };
    session.console.end_progress();
    session.print(&text)?;
    if units.iter().any(|(_, state)| *state == State::Outdated) {
        return Err(CliError::Refused {
            what: "some services still run under the old program".to_owned(),
            hint: "follow the messages above, and repeat the command".to_owned(),
        });
    }
    require_running(units)
}
