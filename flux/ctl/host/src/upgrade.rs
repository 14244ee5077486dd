//! The `upgrade` command. It keeps no state: the running processes and the registry show what is left to do.

mod balancer;
mod node;
mod releases;
mod settings;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use flux_client::Client;
use flux_session::flags::values::duration;
use flux_session::host::layout::{self, Layout};
use flux_session::host::secret;
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;
use tokio::signal::unix::{SignalKind, signal};

pub(crate) use self::releases::require_no_later_node;
use super::backup;
use super::config::migrate;
use super::config::record::{NODE, Record, is_name};
use super::remote::upgrade::{Outcome, Stage, UnitOutcome};
use super::servers::running::State;
use super::servers::turn::{self, Obstacle, Turns, wait};
use super::servers::{checks, libraries, start};
use super::service::restart::{self, Restarts};
use super::service::upkeep;
use super::system::changes::Changes;
use super::{firewall, float};

pub(super) const HELP: &str = "Examples:
  registryctl upgrade --on all --package flux_*.deb
  apt-get install ./flux_*.deb && registryctl upgrade

All nodes go first, then the balancers, and then the supervisors. The programs of services keep running.
Without --on, run it on every host that has a node, and then on every host. The hosts take turns, and a repetition skips
what is done.";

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
    /// Do only this stage. --on gives it to the hosts.
    #[arg(long, hide = true, conflicts_with = "on")]
    stage: Option<Stage>,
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
    let services = services(layout)?;
    let is_due = |stage| flags.stage.is_none_or(|only| only == stage);
    if is_due(Stage::Checks) {
        Box::pin(prepare(session, layout, &mut changes, &record, &services, flags.deadline)).await?;
    }
    let client = record.has(NODE).then(|| session.client.clone());
    let (turns, mut units) = (Turns { client, host: &record, limit: flags.deadline }, Vec::new());
    if is_due(Stage::Nodes) && record.has(NODE) {
        units.push((node::UNIT.to_owned(), Box::pin(node::upgrade(session, &turns)).await?));
        require_running(&units)?;
    }
    if is_due(Stage::Balancers) || is_due(Stage::Supervisors) {
        let clients = client_units(&record, &services);
        let nodes = Box::pin(releases::awaited_nodes(session, &clients, flags.deadline)).await?;
        if !nodes.is_empty() {
            changes.end(session, Ok(())).await?;
            return stop_before_clients(session, &units, &nodes);
        }
    }
    if is_due(Stage::Balancers) && record.has_balancer() {
        units.push((balancer::UNIT.to_owned(), Box::pin(balancer::upgrade(session, flags.deadline)).await?));
        require_running(&units)?;
    }
    let mut result = Ok(());
    if is_due(Stage::Supervisors) {
        units.extend(Box::pin(upgrade_services(session, layout, turns, &services, flags.force)).await?);
        if record.has_balancer() {
            Box::pin(balancer::await_old(session, flags.deadline)).await?;
        }
        result = Box::pin(backup::enable(session, layout, &mut changes)).await;
        result = result.and_then(|()| migrate::add_metrics_port(session, layout, &mut changes, &record));
        for (message, remedy) in libraries::outdated_units(layout).await {
            session.log(&format!("warning: {message}; {remedy}"));
        }
    }
    changes.end(session, result).await?;
    report(session, &units)
}

/// Checks that the host can be upgraded, and gives it the files and the firewall of this release. It restarts nothing.
async fn prepare(
    session: &Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    record: &Record,
    services: &[String],
    limit: Duration,
) -> Result<(), CliError> {
    let mut units = client_units(record, services);
    units.extend(record.has(NODE).then(|| (node::UNIT.to_owned(), node::PROGRAM)));
    Box::pin(releases::require_previous(session, &units)).await?;
    settings::check(layout, record).await?;
    float::require_guard(layout)?;
    start::reload_units().await?;
    Box::pin(migrate::record_address(session, layout, changes, record)).await?;
    Box::pin(upkeep::prepare_upgrade(session, layout)).await?;
    if record.has(NODE) {
        // The steps below would wait for the registry, which may have no other node.
        require_running(&[(node::UNIT.to_owned(), Box::pin(node::state(session, limit)).await?)])?;
    }
    Box::pin(firewall::trial::require_no_outside_callers(session, layout)).await?;
    Box::pin(firewall::enable(session, layout, changes)).await
}

/// Returns the units that are clients of the registry, each with its program.
fn client_units(record: &Record, services: &[String]) -> Vec<(String, &'static str)> {
    let balancer = record.has_balancer().then(|| (balancer::UNIT.to_owned(), balancer::PROGRAM));
    balancer.into_iter().chain(services.iter().map(|name| (service_unit(name), restart::PROGRAM))).collect()
}

fn service_unit(name: &str) -> String {
    format!("flux-run@{name}.service")
}

/// Ends a run that finds other `nodes` on the previous release. It succeeds if it has upgraded this host's node.
fn stop_before_clients(
    session: &mut Session<'_>,
    units: &[(String, State)],
    nodes: &[String],
) -> Result<(), CliError> {
    let what =
        "this host's balancer and supervisors keep the old release until all nodes are upgraded".to_owned();
    let hint = format!("run `registryctl upgrade` on {}, and then here again", nodes.join(", "));
    if !units.iter().any(|(_, state)| *state == State::Restarted) {
        return Err(CliError::Refused { what, hint });
    }
    session.log(&format!("{what}; {hint}"));
    report(session, units)
}

async fn upgrade_services(
    session: &Session<'_>,
    layout: &Layout,
    mut turns: Turns<'_>,
    services: &[String],
    force: bool,
) -> Result<Vec<(String, State)>, CliError> {
    let needs_token = turns.client.is_none() && !services.is_empty();
    if needs_token {
        turns.client = Box::pin(client_for_turns(session, layout, turns.limit)).await?;
    }
    let units =
        Box::pin(replace_supervisors(session, &Restarts { layout, turns: &turns, force }, services)).await;
    if needs_token && turns.client.is_some() {
        let request =
            wire::RevokeServiceTokensRequest { service: turn::SERVICE.to_owned(), ..Default::default() };
        // Its secret ends with this process, and the next upgrade revokes it too.
        let _ = Box::pin(session.call(request)).await;
    }
    // A supervisor of the previous release may have started a copy since the firewall was enabled.
    let closed = Box::pin(firewall::close_running(layout)).await;
    let units = units?;
    closed?;
    Ok(units)
}

async fn replace_supervisors(
    session: &Session<'_>,
    restarts: &Restarts<'_>,
    services: &[String],
) -> Result<Vec<(String, State)>, CliError> {
    let mut units = Vec::new();
    for name in services {
        let state = match Box::pin(restarts.upgrade(session, name)).await {
            Err(refusal @ CliError::Refused { .. }) => {
                session.log_error(refusal);
                State::Outdated
            }
            result => result?,
        };
        units.push((service_unit(name), state));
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
    let row = |(unit, state): &(String, State)| UnitOutcome {
        unit: unit.clone(),
        state: state.as_str().to_owned(),
    };
    let text = Outcome { units: units.iter().map(row).collect() }.text(session.output.json);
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
