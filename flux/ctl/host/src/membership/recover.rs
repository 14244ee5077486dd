//! The `recover` command, which makes this host's node the only member of a new cluster.
//!
//! `registry-node recover` replaces the data atomically, and loses nothing more if it runs twice. A repetition therefore
//! starts again, unless the node already serves alone.

use std::process::Stdio;
use std::time::Duration;

use clap::Args;
use flux_client::Code;
use flux_commands::{cluster, hosts};
use flux_input::command;
use flux_session::host::layout::{self, Layout, failed};
use flux_session::output::line;
use flux_session::{CliError, Session};
use futures_util::future::join_all;
use proto::registry::v1 as wire;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

use super::remove;
use crate::config::files::JOIN_KEY;
use crate::config::record::{NODE, Record};
use crate::network::refresh;
use crate::servers::checks;
use crate::system::changes::Changes;
use crate::system::{confirm, failpoint, units};

/// Exists from the user's confirmation until the lost hosts are removed.
pub(crate) const MARKER: &str = "etc/flux/recover.pending";

const UNIT: &str = "flux-registry";
/// The exit code of `registry-node recover` without `--yes`.
const UNCONFIRMED: i32 = 64;
const REWRITE_TIMEOUT: Duration = Duration::from_mins(10);
const ELECTION_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub struct Recover {
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Keep the hosts of the lost nodes in the cluster, because their balancers or services still run.
    #[arg(long)]
    keep_hosts: bool,
}

enum Outcome {
    Unchanged,
    /// Below `--root`, the user starts the node.
    Stopped,
    Recovered {
        removed: Vec<String>,
    },
}

pub(crate) async fn run(session: &mut Session<'_>, layout: &Layout, flags: &Recover) -> Result<(), CliError> {
    checks::system(layout)?;
    let mut changes = Changes::new(layout);
    let result = Box::pin(recover(session, layout, &mut changes, flags)).await;
    let (state, removed, text) = match changes.end(session, result).await? {
        Outcome::Unchanged => {
            ("unchanged", Vec::new(), "This host already has the only node, and it works.\n")
        }
        Outcome::Stopped => (
            "stopped",
            Vec::new(),
            "With --root, nothing is started. Start the node, and repeat the command to finish.\n",
        ),
        Outcome::Recovered { removed } => (
            "recovered",
            removed,
            "This host now has the only node. To add two more, run `registryctl invite --max-uses 2`.\n",
        ),
    };
    match session.output.json {
        true => session.print(&line(&json!({"state": state, "removed": removed}))),
        false => session.print(text),
    }
}

async fn recover(
    session: &mut Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    flags: &Recover,
) -> Result<Outcome, CliError> {
    changes.lock(session).await?;
    let record = Record::complete(layout)?;
    if !record.has(NODE) || !layout.has(layout::NODE_DATA) {
        return Err(CliError::Refused {
            what: "this host has no node's data to recover from".to_owned(),
            hint: "run the command on a surviving node. If there is none, use `registryctl init --restore`"
                .to_owned(),
        });
    }
    layout.connect_as_root(session, &[record.endpoint()])?;
    let members = session.client.members().await.map(|answer| answer.value).unwrap_or_default();
    let works = !members.is_empty() && session.client.services().await.is_ok();
    if !works {
        let mut others = layout.endpoints()?;
        if members.is_empty() {
            others.extend(Box::pin(stored_endpoints(layout)).await);
        }
        others.extend(members.into_iter().map(|member| member.rest));
        others.retain(|endpoint| *endpoint != record.endpoint());
        Box::pin(check_silence(session, others)).await?;
        Box::pin(replace_data(session, layout, changes, flags)).await?;
    } else if members.iter().any(|member| member.id != record.node_id) {
        return Err(CliError::Refused {
            what: "the cluster has a working majority, and needs no recovery".to_owned(),
            hint: "to retire a lost host, run `registryctl hosts remove NAME`".to_owned(),
        });
    } else if !layout.has(MARKER) {
        return Ok(Outcome::Unchanged);
    }
    changes.are_kept = true;
    failpoint::reach("recover-rewritten");
    forget_other_nodes(layout, changes, &record)?;
    if layout.is_system {
        units::control(session, "start", UNIT).await?;
    } else if !works {
        return Ok(Outcome::Stopped);
    }
    // The earlier client may have learned the addresses of the lost nodes.
    layout.connect_as_root(session, &[record.endpoint()])?;
    Box::pin(await_election(session)).await?;
    failpoint::reach("recover-elected");
    let removed = Box::pin(remove_lost_hosts(session, flags.keep_hosts)).await?;
    changes.remove(MARKER)?;
    Ok(Outcome::Recovered { removed })
}

/// Returns the members in a stopped node's data, which may be newer than `client.env`. The plan reports unreadable data.
async fn stored_endpoints(layout: &Layout) -> Vec<String> {
    let mut command = offline(layout, "inspect");
    let output = command.args(["-o", "json"]).output();
    let Ok(Ok(output)) = timeout(REWRITE_TIMEOUT, output).await else { return Vec::new() };
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let members = report["members"].as_array().into_iter().flatten();
    members.filter_map(|member| member["rest"].as_str()).map(str::to_owned).collect()
}

fn offline(layout: &Layout, verb: &str) -> Command {
    let mut command = Command::new(if layout.is_system { "/usr/bin/registry-node" } else { "registry-node" });
    command.arg(verb).arg(layout.path(layout::NODE_DATA)).stdin(Stdio::null()).kill_on_drop(true);
    command
}

/// Fails if another node runs. It may have later writes, or may have been recovered already.
async fn check_silence(session: &Session<'_>, mut endpoints: Vec<String>) -> Result<(), CliError> {
    endpoints.sort();
    endpoints.dedup();
    let probes = endpoints.iter().map(async |endpoint| {
        let answer = session.client_at(endpoint, session.timeout).ok()?.status().await;
        let has_responded = answer.map_or_else(|error| error.code() == Code::Unauthenticated, |_| true);
        has_responded.then_some(endpoint.as_str())
    });
    let running: Vec<&str> = join_all(probes).await.into_iter().flatten().collect();
    if running.is_empty() {
        return Ok(());
    }
    Err(CliError::Refused {
        what: format!("other nodes still run, at {}", running.join(", ")),
        hint: format!(
            "`registryctl cluster status` shows whether they have a leader. If starting every surviving node gives no \
             majority, stop {UNIT} on each, and recover the one for which `registry-node inspect /{}` shows the latest entry",
            layout::NODE_DATA
        ),
    })
}

/// Shows what may be lost, asks, and leaves the node stopped with the data of a new cluster.
async fn replace_data(
    session: &Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    flags: &Recover,
) -> Result<(), CliError> {
    let was_active = layout.is_system && units::is_active(UNIT).await;
    let plan = run_offline(session, layout, false).await;
    // The node runs during the question, so that an interrupt leaves the host as it was.
    if was_active && (plan.is_err() || !flags.yes) {
        units::control(session, "start", UNIT).await?;
    }
    plan?
        .lines()
        .filter(|text| !text.is_empty() && !text.contains("--yes"))
        .for_each(|text| session.log(text));
    if !flags.keep_hosts {
        session.log(
            "- The other nodes' hosts are removed, with their tokens and instances. --keep-hosts keeps them.",
        );
    }
    confirm::ask(session, "Are the other nodes permanently lost?", flags.yes).await?;
    if was_active && !flags.yes && session.client.services().await.is_ok() {
        let what = "the cluster has regained its majority, so nothing was changed".to_owned();
        return Err(CliError::Refused { what, hint: String::new() });
    }
    let rewrite = async {
        changes.write(MARKER, "", 0o600, None)?;
        // An error can also follow the replacement.
        changes.are_kept = true;
        failpoint::reach("recover-confirmed");
        run_offline(session, layout, true).await.map(drop)
    };
    let result = Box::pin(rewrite).await;
    if result.is_err() && was_active {
        let _ = units::systemctl(&["start", "--no-block", UNIT]).await; // the first error is the cause
    }
    result
}

/// Stops the node, and returns the output of `registry-node recover`.
async fn run_offline(session: &Session<'_>, layout: &Layout, applies: bool) -> Result<String, CliError> {
    if layout.is_system {
        units::control(session, "stop", UNIT).await?;
    }
    let mut command = offline(layout, "recover");
    let why = match timeout(REWRITE_TIMEOUT, command.args(applies.then_some("--yes")).output()).await {
        Ok(Ok(output)) => {
            // A directory that is in use gives the same code as a plan, but no output.
            let expected = if applies { 0 } else { UNCONFIRMED };
            if output.status.code() == Some(expected) && !output.stdout.is_empty() {
                return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
            }
            format!("{} ({})", String::from_utf8_lossy(&output.stderr).trim(), output.status)
        }
        Ok(Err(error)) => format!("cannot run registry-node: {error}"),
        Err(_) => format!("registry-node has not finished within {} s", REWRITE_TIMEOUT.as_secs()),
    };
    Err(CliError::Other(format!("cannot recover the node: {why}")))
}

fn forget_other_nodes(layout: &Layout, changes: &mut Changes<'_>, record: &Record) -> Result<(), CliError> {
    let text = layout.read(layout::NODE_CONFIG)?.unwrap_or_default();
    let kept: String = text.split_inclusive('\n').filter(|line| !line.starts_with(JOIN_KEY)).collect();
    changes.edit(layout::NODE_CONFIG, &kept)?;
    refresh::update(layout, changes, record, &[], &record.endpoint())
}

async fn await_election(session: &Session<'_>) -> Result<(), CliError> {
    let deadline = Instant::now() + ELECTION_TIMEOUT;
    while let Err(error) = session.client.services().await {
        if Instant::now() >= deadline {
            return Err(failed("the recovered node does not serve", &error));
        }
        session.console.progress("waiting for the recovered node");
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Removes the hosts whose nodes are no members, unless it `keeps` them, and returns the names of those that it removed.
async fn remove_lost_hosts(session: &mut Session<'_>, keeps: bool) -> Result<Vec<String>, CliError> {
    let wire::ListHostsResponse { hosts, mut invitations, .. } = hosts::fetch(session).await?;
    let members = cluster::members(session).await?.value;
    let mut removed = Vec::new();
    for host in hosts.into_iter().filter(|host| host.node_id != 0 && hosts::member(host, &members).is_none())
    {
        if keeps {
            session.log(&format!(
                "{} stays without a node; `{remove}` retires it",
                host.name,
                remove = command!("registryctl hosts remove {}", host.name),
            ));
            continue;
        }
        let revoked = Box::pin(remove::remove(session, &host, "its node was lost", false)).await?;
        invitations.retain(|one| !revoked.revoked_invitations.contains(&one.id));
        session.log(&format!(
            "removed {}; take it out of DNS, and run `registryctl reset --force` on it if it returns",
            host.name
        ));
        remove::name_secrets(session, &host);
        Box::pin(remove::name_remains(session, &host, invitations.iter().collect())).await;
        removed.push(host.name);
    }
    Ok(removed)
}
