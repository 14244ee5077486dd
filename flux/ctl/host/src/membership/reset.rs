//! The `reset` command, which undoes `init` or `join`.
//!
//! The host's token is deleted once the host has left the cluster, and its record last. A repetition resumes from those.

use std::path::Path;
use std::time::SystemTime;
use std::{fs, io};

use clap::Args;
use flux_client::{Code, Member, Role};
use flux_commands::{cluster, hosts};
use flux_input::command;
use flux_session::host::layout::{self, BACKUP_KEY, Layout, failed};
use flux_session::output::{line, unix_ms};
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;
use serde_json::json;

use super::{recover, remove};
use crate::config::applied;
use crate::config::files::{INTERNAL_SOCKETS, PUBLIC_SOCKETS};
use crate::config::record::{NODE, Record};
use crate::firewall;
use crate::network::{address, refresh};
use crate::servers::{checks, start};
use crate::service::upkeep;
use crate::system::changes::Changes;
use crate::system::{confirm, failpoint, units};

/// What the host commands and the servers write. The user's own files beside these stay.
const DELETED: &[&str] = &[
    layout::NODE_STATE,
    layout::BALANCER_STATE,
    firewall::state::SETTINGS,
    firewall::state::STATE_DIRECTORY,
    firewall::state::RUNTIME_DIRECTORY,
    layout::CA_KEY,
    layout::NODE_KEY,
    layout::ROOT_TOKEN,
    layout::SEED,
    layout::HEARTBEAT_URL,
    layout::BALANCER_TOKEN,
    layout::ADMIN_TOKEN,
    layout::SEALING_KEY,
    layout::CA,
    INTERNAL_SOCKETS,
    "etc/systemd/system/flux-balancer.service.d/10-host.conf",
    PUBLIC_SOCKETS,
    applied::RECORD,
    applied::FILES,
    layout::BACKUP_RECIPIENTS,
    layout::RESTORE_PROGRESS,
    address::MARKER,
    recover::MARKER,
];

#[derive(Debug, Args)]
pub struct Reset {
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Go ahead even if this host cannot leave the cluster, or other hosts depend on its node.
    #[arg(long)]
    force: bool,
}

/// The host's place in its cluster.
enum Standing {
    Member { host: Box<wire::Host>, members: Vec<Member> },
    OnlyHost,
    Removed,
    Unknown,
}

pub(crate) async fn run(session: &mut Session<'_>, layout: &Layout, flags: &Reset) -> Result<(), CliError> {
    checks::system(layout)?;
    let mut changes = Changes::new(layout);
    let result = Box::pin(reset(session, layout, &mut changes, flags)).await;
    let state = changes.end(session, result).await?;
    match session.output.json {
        true => session.print(&line(&json!({"state": state}))),
        false => {
            session.print("This host belongs to no cluster, and is ready for `registryctl init` or `join`.\n")
        }
    }
}

async fn reset(
    session: &mut Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    flags: &Reset,
) -> Result<&'static str, CliError> {
    changes.lock(session).await?;
    let Some(record) = Record::read(layout)? else {
        return checks::no_installation(layout).map(|()| "unchanged");
    };
    let is_forced = flags.force || record.pending.is_some();
    let standing = match Box::pin(standing(session, layout, &record)).await {
        Ok(standing) => standing,
        Err(error) => cannot_leave(session, &record, error, is_forced).map(|()| Standing::Unknown)?,
    };
    let services = crate::config::service_files::installed(layout)?;
    describe(session, &record, &standing, &services);
    confirm::ask(session, &format!("Reset {}?", record.name), flags.yes).await?;

    changes.are_kept = true;
    if layout.has(crate::float::DIRECTORY) {
        Box::pin(crate::float::remove(session, layout, changes)).await?;
    }
    for name in &services {
        Box::pin(upkeep::discard(session, layout, changes, name)).await?;
    }
    stop(
        session,
        layout,
        &[
            "flux-refresh.timer",
            "flux-backup.timer",
            start::HEARTBEAT_TIMER,
            "flux-balancer.socket",
            "flux-balancer",
            firewall::SOCKET_UNIT,
            firewall::UNIT,
        ],
    )
    .await?;
    failpoint::reach("reset-stopped");
    if let Standing::Member { host, members } = &standing {
        // A repetition needs the other nodes' addresses, because a removed node serves no calls.
        let others = members.iter().filter(|member| member.id != record.node_id);
        let endpoints: Vec<&str> = others.map(|member| member.rest.as_str()).collect();
        refresh::update(layout, changes, &record, &[], &endpoints.join(","))?;
        match Box::pin(remove::remove(session, host, "it was reset", false)).await {
            Ok(_) => session.log(&format!("{} has left the cluster", record.name)),
            Err(error) => cannot_leave(session, &record, error, is_forced)?,
        }
    }
    failpoint::reach("reset-left");
    changes.remove(layout::HOST_TOKEN)?;
    stop(session, layout, &["flux-registry"]).await?;
    if layout.is_system {
        for unit in
            ["flux-internal@*.socket", "flux-prepare.socket", "flux-refresh.service", "flux-backup.service"]
        {
            units::control(session, "stop", unit).await?;
            let _ = units::systemctl(&["reset-failed", unit]).await; // fails if the unit is not loaded
        }
    }
    delete_files(session, layout, changes)?;
    failpoint::reach("reset-deleted");
    if layout.is_system {
        start::reload_units().await?;
    }
    changes.remove(layout::RECORD)?;
    Ok("reset")
}

/// Asks the cluster about this host, and fails if the host cannot leave it.
async fn standing(session: &mut Session<'_>, layout: &Layout, record: &Record) -> Result<Standing, CliError> {
    if !layout.has(layout::HOST_TOKEN) {
        return Ok(Standing::Unknown);
    }
    layout.connect_as_root(session, &layout.endpoints()?)?;
    match session.client.services().await {
        Ok(_) => {}
        Err(error) if error.code() == Code::Unauthenticated && !record.has(NODE) => {
            return Ok(Standing::Removed);
        }
        Err(error) => return Err(failed("cannot reach the cluster", &error)),
    }
    let members = cluster::members(session).await?.value;
    if !layout.has(layout::ROOT_TOKEN) {
        let mut host = Box::<wire::Host>::default();
        host.name.clone_from(&record.name);
        return Ok(Standing::Member { host, members });
    }
    let hosts = hosts::fetch(session).await?.hosts;
    // Another host may have taken the name. An unfinished `join` has not recorded its node's id.
    let is_own = |host: &&wire::Host| {
        host.name == record.name
            && (host.node_id == record.node_id
                || (record.node_id == 0 && host.address == record.address.to_string()))
    };
    let Some(host) = hosts.iter().find(is_own) else { return Ok(Standing::Removed) };
    if let Some(node) = hosts::member(host, &members)
        && members.iter().any(|other| other.id != node.id && other.role != Role::Learner)
    {
        Box::pin(cluster::check_majority_without(session, node)).await.map_err(|error| match error {
            CliError::Refused { what, .. } => CliError::Refused {
                what,
                hint: "first start or remove the hosts of the other nodes".to_owned(),
            },
            other => other,
        })?;
    }
    if members.iter().any(|member| member.id != host.node_id) {
        Ok(Standing::Member { host: Box::new(host.clone()), members })
    } else if hosts.len() == 1 {
        Ok(Standing::OnlyHost)
    } else {
        Err(CliError::Refused {
            what: "this host has the cluster's only node, and other hosts depend on it".to_owned(),
            hint: "first reset or remove the others, or add a node with `registryctl invite`".to_owned(),
        })
    }
}

/// Reports why the host stays in the cluster's records, and fails unless the reset `is_forced`.
fn cannot_leave(
    session: &Session<'_>,
    record: &Record,
    error: CliError,
    is_forced: bool,
) -> Result<(), CliError> {
    let (code, _) = session.log_error(error);
    if !is_forced {
        session.log("--force resets this host without leaving the cluster");
        return Err(CliError::Exit(code));
    }
    session.log(&format!(
        "warning: if the cluster still lists this host, run `{remove}` on a node",
        remove = command!("registryctl hosts remove {}", record.name),
    ));
    Ok(())
}

fn describe(session: &Session<'_>, record: &Record, standing: &Standing, services: &[String]) {
    const LOSS: &str = "the cluster's routes, key-value data, tokens, certificates and CA are lost, unless you have a backup";
    session.log(
        "a reset deletes this host's private keys, tokens, registry data and configuration files, with your edits",
    );
    match standing {
        Standing::OnlyHost => session.log(&format!("this is the only host, so {LOSS}")),
        Standing::Unknown if record.has(NODE) => session.log(&format!("if this is the last node, {LOSS}")),
        Standing::Member { members, .. } if record.has(NODE) && members.len() == 3 => {
            session.log("two nodes remain, which tolerate no failure; add a host with `registryctl invite`");
        }
        _ => {}
    }
    if record.has_balancer() {
        session.log("its balancer stops, so first take it out of DNS");
    }
    if !services.is_empty() {
        session.log(&format!(
            "these services are uninstalled, and keep their variables and data: {}",
            services.join(", ")
        ));
    }
}

/// Stops units, also for later boots.
async fn stop(session: &Session<'_>, layout: &Layout, names: &[&str]) -> Result<(), CliError> {
    for unit in names.iter().filter(|_| layout.is_system) {
        let disabled = units::systemctl(&["disable", "--no-reload", *unit]).await;
        disabled.map_err(|why| CliError::Other(format!("cannot disable {unit}: {why}")))?;
        units::control(session, "stop", unit).await?;
        let _ = units::systemctl(&["reset-failed", *unit]).await; // fails if the unit is not loaded
    }
    Ok(())
}

fn delete_files(session: &Session<'_>, layout: &Layout, changes: &mut Changes<'_>) -> Result<(), CliError> {
    if layout.has(BACKUP_KEY) {
        let aside = format!("{BACKUP_KEY}.before-reset-{}", unix_ms(SystemTime::now()));
        changes.rename(BACKUP_KEY, &aside)?;
        session.log(&format!("the backups stay, and their key is now {}", layout.shown(&aside)));
    }
    for path in DELETED {
        delete(&layout.path(path))
            .map_err(|error| CliError::Other(format!("cannot delete {}: {error}", layout.shown(path))))?;
    }
    for name in layout.file_names(layout::BALANCER_SECRETS)?.iter().filter(|name| name.starts_with("acme-")) {
        changes.remove(&format!("{}/{name}", layout::BALANCER_SECRETS))?;
    }
    for (path, text) in checks::PACKAGED {
        // The target of a link is the user's.
        if layout.path(path).is_symlink() {
            changes.rename(path, &format!("{path}.before-reset"))?;
        }
        changes.write(path, text, 0o644, None)?;
    }
    Ok(())
}

/// Deletes a file, or the contents of a directory, which may be a mount point.
fn delete(path: &Path) -> io::Result<()> {
    if !path.is_dir() {
        return fs::remove_file(path)
            .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) });
    }
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        match entry.file_type()?.is_dir() {
            true => fs::remove_dir_all(entry.path())?,
            false => fs::remove_file(entry.path())?,
        }
    }
    Ok(())
}
