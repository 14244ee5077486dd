//! The `hosts resume` command.

use std::time::Duration;

use clap::Args;
use flux_client::internal::is_retiring;
use flux_client::tables::{RowWrite, Table};
use flux_client::{Code, Deploy, DeployHostState, DeployOutcome, ParticipantState, Status};
use flux_input::command;
use flux_records::drain::{DrainState, HostDrain};
use flux_session::flags::instance::Reason;
use flux_session::flags::values::duration;
use flux_session::output::line;
use flux_session::registry::host_list::{find, has_role};
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;
use serde_json::json;
use tokio::time::Instant;

use super::drain::{Look, Wait};
use super::{call_failed, fetch, member};
use crate::drains::{self, Rows};
use crate::{floating, peer_view};

/// The longest wait for keepalived. It starts after the balancer, and first checks the host's token.
const CANDIDATE_WAIT: Duration = Duration::from_secs(20);

#[derive(Debug, Args)]
pub struct Resume {
    /// The host's name or address.
    name: String,
    /// How long to wait before exiting with 4. The host is in service even then.
    #[arg(long, default_value = "6m", value_parser = duration)]
    deadline: Duration,
    #[command(flatten)]
    reason: Reason,
}

pub(super) async fn run(session: &mut Session<'_>, flags: &Resume) -> Result<(), CliError> {
    let hosts = fetch(session).await?.hosts;
    let host = find(&hosts, &flags.name)?;
    let failed = |error| call_failed(&format!("cannot resume {}", host.name), error);
    let mut rows = Rows::read(&session.client).await.map_err(failed)?;
    let row = rows.by_host.remove(&host.name);
    if let Some((drain, mod_rev)) = row.clone().filter(|(drain, _)| drain.is_drained()) {
        let resumed = HostDrain { state: DrainState::Resuming, ..drain };
        let write = RowWrite::put(HostDrain::key(&host.name), resumed.encode()).expecting(mod_rev);
        let client = flags.reason.apply(&session.client);
        rows.revision =
            Box::pin(client.write_rows(Table::Pauses, vec![write])).await.map_err(failed)?.revision;
    } else if row.is_none() {
        session.log(&format!("{} is not drained", host.name));
    }
    let addresses = [host.address.clone()].into();
    let drain = row.map_or(HostDrain { addresses, ..HostDrain::default() }, |it| it.0);
    Box::pin(name_missed_releases(session, host, &drain)).await;
    let wait = Wait {
        session,
        state: format!("{} is resumed, but not ready", host.name),
        end: Instant::now() + flags.deadline,
    };
    wait.until(async || Box::pin(servers(wait.session, host)).await).await?;
    let report = Box::pin(wait.for_balancers(&host.name, rows.revision)).await?;
    flux_session::output::caveats(&report).for_each(|caveat| wait.session.log(&caveat));
    let resting =
        wait.until(async || Box::pin(services(wait.session, host, &drain, wait.left())).await).await?;
    Box::pin(await_candidate(session, host, wait.left().min(CANDIDATE_WAIT))).await;
    if !resting.is_empty() {
        session.log(&format!(
            "an operator has drained these or put them in maintenance, which `registryctl up ID` ends: {}",
            resting.join(", ")
        ));
    }
    let text = format!("{} is in service\n", host.name);
    session.print(&if session.output.json {
        line(&json!({"name": host.name, "state": "in service"}))
    } else {
        text
    })
}

/// Names the versions that were deployed without the host, and that it does not run yet. If the registry cannot be
/// read, the waits that follow say so.
async fn name_missed_releases(session: &Session<'_>, host: &wire::Host, drain: &HostDrain) {
    let placements =
        Box::pin(session.client.placements(None)).await.map(|answer| answer.value).unwrap_or_default();
    for placement in
        placements.iter().filter(|own| drain.covers(&own.service, &own.host) && !own.problem.is_empty())
    {
        let service = &placement.service;
        let history = Box::pin(session.client.deploys(Some(service)))
            .await
            .map(|answer| answer.value)
            .unwrap_or_default();
        let mut deploys = history.iter().flat_map(|service| &service.deploys);
        let last = deploys.find(|deploy| {
            deploy.outcome == Some(DeployOutcome::Promoted) && deploy.from_version != deploy.to_version
        });
        let is_missed = |deploy: &&Deploy| {
            !deploy
                .hosts
                .iter()
                .any(|other| other.name == placement.host && other.state == DeployHostState::Done)
        };
        if let Some(Deploy { to_version: version, .. }) = last.filter(is_missed) {
            session.log(&format!(
                "{} has missed the deploy of {service} {version}; if it lacks the files, run `{deploy}` again",
                host.name,
                deploy = command!("registryctl deploy {} {} --upload DIRECTORY", service, version),
            ));
        }
    }
}

/// Waits until the host can take its floating address, which the drain of the next host requires.
async fn await_candidate(session: &Session<'_>, host: &wire::Host, limit: Duration) {
    let wait =
        Wait { session, state: format!("warning: {} is in service", host.name), end: Instant::now() + limit };
    let look = async || {
        let all = floating::read(&session.client).await?;
        let mut own = all.values().filter_map(|holders| holders.connected.get(&host.name));
        Ok(match own.find(|state| state.guard.is_some() && !state.can_take) {
            Some(state) => {
                Err(format!("it to be able to take {}: {}", state.address, floating::cause(state)))
            }
            None => Ok(()),
        })
    };
    if let Err(error) = wait.until(look).await {
        session.log(&error.explain(&[]).1);
    }
}

/// Looks whether the host's node and balancer run.
async fn servers(session: &Session<'_>, host: &wire::Host) -> Look<()> {
    let members = Box::pin(session.client.members()).await?;
    if let Some(node) = member(host, &members.value)
        && !Box::pin(peer_view::is_ready(session, &members.cluster_id, node)).await
    {
        return Ok(Err(format!("the node of {}", host.name)));
    }
    let roster = Box::pin(session.client.participants()).await?.value;
    let is_connected =
        roster.iter().any(|it| it.name == host.name && it.state == ParticipantState::Connected);
    let has_balancer = has_role(host, "balancer") || has_role(host, "internal");
    Ok(if has_balancer && !is_connected { Err(format!("the balancer of {}", host.name)) } else { Ok(()) })
}

/// Looks whether the balancers send requests to the host's services. Returns the instances that stay out of rotation.
async fn services(
    session: &Session<'_>,
    host: &wire::Host,
    drain: &HostDrain,
    left: Duration,
) -> Look<Vec<String>> {
    let placements = Box::pin(session.client.placements(None)).await?.value;
    let mut own = placements.iter().filter(|it| drain.covers(&it.service, &it.host));
    if let Some(late) = own.find(|it| it.unreported || !it.problem.is_empty()) {
        return Ok(Err(format!("{}: {}", late.service, late.problem).trim_end_matches(": ").to_owned()));
    }
    match Rows::read(&session.client).await?.by_host.remove(&host.name).map(|it| it.0.state) {
        Some(DrainState::Awaiting(services)) => {
            return Ok(Err(Vec::from_iter(services).join(", ") + " to register"));
        }
        Some(_) => return Ok(Err("the leader to end the drain".to_owned())),
        None => {}
    }
    let mut instances = Box::pin(session.client.list(None)).await?.value;
    instances.retain(|it| drains::covers(drain, it));
    for instance in instances.iter().filter(|it| it.status == Status::Up && !it.is_unhealthy()) {
        let barrier = session.client.ready_barrier(&instance.id).deadline(left.min(session.timeout));
        match Box::pin(barrier.wait()).await {
            Ok(report) if !report.is_confirmed() => return Ok(Err(format!("{}: {report}", instance.id))),
            Err(error) if error.code() != Code::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(Ok(instances
        .into_iter()
        // A supervisor's own drain needs no `up`.
        .filter(|instance| {
            instance.status == Status::Maintenance
                || (instance.status == Status::Draining && !is_retiring(instance))
        })
        .filter(|instance| !instance.is_unhealthy())
        .map(|it| it.id)
        .collect()))
}
