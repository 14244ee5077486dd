//! The `hosts address` command, which moves a host to another IP address.
//!
//! The other nodes seek a silent member at the address in its host's record, so the node keeps its id and its data.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use flux_client::internal::TokenSource;
use flux_records::Table;
use proto::registry::v1 as wire;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::changes::Changes;
use super::files::scalar;
use super::layout::{self, Layout, failed};
use super::record::{self, GRPC_PORT, NODE, PEER_PORT, REST_PORT, Record};
use super::service::upkeep;
use super::{checks, refresh, secret, units};
use crate::output::line;
use crate::{CliError, Session};

/// Lists the host's earlier addresses, until no service uses one.
pub(super) const MARKER: &str = "etc/flux/address.pending";

/// How long the cluster may take to record the address.
const RECORD_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
pub(crate) struct Address {
    /// The new address, which this host must already have.
    #[arg(value_name = "IP", value_parser = record::address)]
    address: IpAddr,
    /// A file with a token that has the grant `admin`. A host without a node needs it [default: the root token].
    #[arg(long, value_name = "FILE")]
    admin_token_file: Option<PathBuf>,
}

pub(super) async fn run(session: &mut Session<'_>, layout: &Layout, flags: &Address) -> Result<(), CliError> {
    checks::system(layout)?;
    let mut changes = Changes::new(layout);
    let result = Box::pin(change(session, layout, &mut changes, flags)).await;
    let Record { name, address, .. } = changes.end(session, result).await?;
    let is_complete = !layout.has(MARKER);
    let text = match (session.output.json, is_complete) {
        (true, _) => line(&json!({"name": name, "address": address, "complete": is_complete})),
        (false, true) => format!("{name} has the address {address}.\n"),
        (false, false) => format!("{name} is moving to {address}. Take the steps above to finish.\n"),
    };
    session.print(&text)
}

async fn change(
    session: &mut Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    flags: &Address,
) -> Result<Record, CliError> {
    changes.lock(session).await?;
    let old = Record::complete(layout)?;
    let new = Record { address: flags.address, ..old.clone() };
    let is_new = new.address != old.address;
    let mut endpoints = layout.endpoints()?;
    if new.has(NODE) && !endpoints.contains(&new.endpoint()) {
        endpoints.push(new.endpoint());
    }
    connect(session, layout, flags, &endpoints)?;
    if is_new {
        check(layout, &old, &new)?;
        let config = new.has(NODE).then(|| node_config(layout, &new)).transpose()?;
        match Box::pin(publish(session, layout, &new)).await {
            // The majority may depend on this node, whose old address may be gone.
            Err(CliError::TimedOut { .. }) if new.has(NODE) => {}
            result => result?,
        }
        changes.are_kept = true;
        let earlier = layout.read(MARKER)?.unwrap_or_default();
        changes.write(MARKER, &format!("{earlier}{}\n", old.address), 0o600, None)?;
        if let Some(config) = config {
            changes.edit(layout::NODE_CONFIG, &config)?;
            endpoints.retain(|endpoint| *endpoint != old.endpoint());
            refresh::update(layout, changes, &new, &[], &endpoints.join(","))?;
        }
        move_metrics(layout, changes, &old, &new)?;
        new.write(changes)?;
    } else if !layout.has(MARKER) {
        // An interrupted move may have published another address.
        Box::pin(publish(session, layout, &new)).await?;
        return Ok(new);
    }
    changes.are_kept = true;
    if layout.is_system && new.has(NODE) {
        units::control(session, "restart", "flux-registry").await?;
    } else if !layout.is_system && is_new {
        session
            .log("with --root, nothing is restarted; restart this host's processes, and repeat the command");
        return Ok(new);
    }
    connect(session, layout, flags, &endpoints)?;
    Box::pin(await_cluster(session, layout, &new)).await?;
    // A refresh may have written the old address back, or may be waiting for the lock to do so.
    if layout.is_system {
        units::control(session, "stop", "flux-refresh.service").await?;
    }
    refresh::update(layout, changes, &new, &[], &endpoints.join(","))?;
    Box::pin(restart_clients(session, layout, changes, &new)).await?;
    Ok(new)
}

fn connect(
    session: &mut Session<'_>,
    layout: &Layout,
    flags: &Address,
    endpoints: &[String],
) -> Result<(), CliError> {
    match &flags.admin_token_file {
        Some(file) => layout::connect(
            session,
            endpoints,
            &layout.path(layout::CA),
            Some(TokenSource::File(file.clone())),
        ),
        None if layout.has(layout::ROOT_TOKEN) => layout.connect_as_root(session, endpoints),
        None => Err(CliError::Usage {
            what: "only an administrator can change an address, and this host has no root token".to_owned(),
            hint: "run `registryctl token create NAME --grant admin` on a node, and give --admin-token-file"
                .to_owned(),
        }),
    }
}

fn check(layout: &Layout, old: &Record, new: &Record) -> Result<(), CliError> {
    if new.address.is_loopback() && !old.address.is_loopback() {
        let hint = "give this host's address on their network".to_owned();
        return Err(CliError::Usage { what: format!("other hosts cannot reach {}", new.address), hint });
    }
    // The balancer keeps its ports, and a repetition may find the node on the new ones.
    let mut moving = new.clone();
    moving.roles.retain(|role| role == NODE && !layout.has(MARKER));
    checks::ports(layout, &moving, false)
}

/// Returns the node's configuration with the address of `record`.
fn node_config(layout: &Layout, record: &Record) -> Result<String, CliError> {
    let refused = |key: &str, hint: &str| CliError::Refused {
        what: format!("cannot change `{key}` in {}", layout.shown(layout::NODE_CONFIG)),
        hint: format!("{hint}, and repeat the command"),
    };
    let mut text = layout.read(layout::NODE_CONFIG)?.unwrap_or_default();
    if text.lines().any(|line| line.starts_with("advertise:")) {
        return Err(refused("advertise", "remove that key"));
    }
    for (key, port) in [("rest", REST_PORT), ("grpc", GRPC_PORT), ("peer", PEER_PORT)] {
        text = refresh::with_line(&text, &format!("{key}: "), &scalar(&record.at(port).to_string()), false)
            .ok_or_else(|| refused(key, "write it on one line without a comment"))?;
    }
    Ok(text)
}

/// Moves the balancer's metrics listener, if it is on the old address.
fn move_metrics(
    layout: &Layout,
    changes: &mut Changes<'_>,
    old: &Record,
    new: &Record,
) -> Result<(), CliError> {
    let text = layout.read(layout::BALANCER_CONFIG)?.unwrap_or_default();
    let moved = |line: &str| {
        let value = line.strip_prefix("metrics:")?.split_whitespace().next()?;
        let address: SocketAddr = value.trim_matches(['"', '\'']).parse().ok()?;
        (address.ip() == old.address)
            .then(|| line.replacen(value, &scalar(&new.at(address.port()).to_string()), 1))
    };
    let edited: String =
        text.split_inclusive('\n').map(|line| moved(line).unwrap_or_else(|| line.to_owned())).collect();
    if edited != text {
        changes.edit(layout::BALANCER_CONFIG, &edited)?;
    }
    Ok(())
}

/// Stores the address in the cluster's record of this host, and keeps the other fields, known or not.
async fn publish(session: &Session<'_>, layout: &Layout, record: &Record) -> Result<(), CliError> {
    let failure = |error: flux_client::Error| failed("cannot record the address", &error);
    let address = record.address.to_string();
    let hosts = session.call(wire::ListHostsRequest::default()).await.map_err(failure)?.value.hosts;
    if let Some(other) = hosts.iter().find(|host| host.address == address && host.name != record.name) {
        return Err(CliError::Refused {
            what: format!("the host {} has the address {address}", other.name),
            hint: "first move that host, or retire it with `registryctl hosts remove`".to_owned(),
        });
    }
    // Another host may have taken this one's name.
    let token = secret::hash(layout.read(layout::HOST_TOKEN)?.unwrap_or_default().trim());
    let own = |row: wire::TableRow| {
        let value: Value = serde_json::from_slice(&row.value).ok()?;
        (value["tokenSha256"] == token && value["host"].is_object()).then_some((row, value))
    };
    let mut read = wire::ReadRowsRequest::default();
    (read.table, read.prefix) = (Table::Hosts.as_str().to_owned(), format!("host/{}", record.name));
    let (mut row, mut value) = loop {
        let page = session.call(read.clone()).await.map_err(failure)?.value;
        if let Some(found) = page.rows.into_iter().find_map(own) {
            break found;
        } else if !page.more {
            let hint = "run `registryctl join` with a new invitation".to_owned();
            return Err(CliError::Refused { what: "the cluster has removed this host".to_owned(), hint });
        }
        read.cursor = page.cursor;
    };
    if value["host"]["address"] == address {
        return Ok(());
    }
    value["host"]["address"] = address.into();
    row.value = value.to_string().into();
    let mut write = wire::RestoreRowsRequest::default();
    (write.table, write.rows, write.replace) = (read.table, vec![row], true);
    let skipped = session.call(write).await.map_err(failure)?.value.skipped;
    skipped.first().map_or(Ok(()), |why| Err(CliError::Other(format!("cannot record the address: {why}"))))
}

/// Waits until the host's record and its node's membership have the address.
async fn await_cluster(session: &Session<'_>, layout: &Layout, record: &Record) -> Result<(), CliError> {
    let (deadline, peer) = (Instant::now() + RECORD_TIMEOUT, format!("//{}", record.at(PEER_PORT)));
    loop {
        let what = match Box::pin(publish(session, layout, record)).await {
            Err(CliError::TimedOut { what, .. }) => what,
            Ok(()) if record.has(NODE) => {
                let members = session.client.members().await.map(|answer| answer.value).unwrap_or_default();
                if members.iter().any(|member| member.id == record.node_id && member.peer.ends_with(&peer)) {
                    if members.len() == 1 {
                        session.log(&format!(
                            "the only node has moved, so other hosts and logins need {}",
                            record.endpoint()
                        ));
                    }
                    return Ok(());
                }
                format!("the leader has not found node {} at its new address", record.node_id)
            }
            result => return result,
        };
        if Instant::now() >= deadline {
            let hint = format!(
                "check that the other nodes reach {0}. If they have no majority or run an older release, add \
                 `peerOverride: \"{1}={0}\"` to their registry-node.yaml and restart them. Then repeat the command",
                record.at(PEER_PORT),
                record.node_id
            );
            return Err(CliError::TimedOut { what, hint });
        }
        session.console.progress(&format!("waiting: {what}"));
        sleep(POLL_INTERVAL).await;
    }
}

/// Restarts the balancer and the services, whose connections and registrations have an earlier address.
async fn restart_clients(
    session: &Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    record: &Record,
) -> Result<(), CliError> {
    let mut old: Vec<String> = layout.read(MARKER)?.unwrap_or_default().lines().map(str::to_owned).collect();
    old.retain(|address| *address != record.address.to_string());
    if record.has_balancer() {
        let config = layout.read(layout::BALANCER_CONFIG)?.unwrap_or_default();
        let is_named =
            |address: &&String| [":", "]:"].iter().any(|end| config.contains(&format!("{address}{end}")));
        if let Some(address) = old.iter().find(is_named) {
            session.log(&format!(
                "warning: balancer.yaml still names {address}; to move a listener, change it there and in flux-balancer.socket"
            ));
        }
        if layout.is_system {
            // It may have failed at a boot without the old address.
            let _ = units::systemctl(&["reset-failed", "flux-balancer"]).await; // fails if the unit is not loaded
            units::control(session, "restart", "flux-balancer").await?;
        }
    }
    let mut is_complete = true;
    for name in upkeep::installed(layout)? {
        is_complete &= Box::pin(upkeep::renumber(session, layout, &name, &old)).await?;
    }
    if is_complete {
        changes.remove(MARKER)?;
    }
    Ok(())
}
