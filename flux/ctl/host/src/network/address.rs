//! The `hosts address` command, which moves a host to another IP address.
//!
//! The other nodes seek a silent member at the address in its host's record, so the node keeps its id and its data.

mod peers;
mod relay;
mod text;

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use flux_client::Member;
use flux_client::internal::TokenSource;
use flux_input::command;
use flux_records::Table;
use flux_session::host::layout::{self, Layout, failed};
use flux_session::host::secret;
use flux_session::output::line;
use flux_session::{CliError, Session};
use flux_supervisor::ADDRESS_VARIABLE;
use proto::registry::v1 as wire;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::refresh;
use crate::config::differences::parse;
use crate::config::lines;
use crate::config::record::{self, NODE, PEER_PORT, Record};
use crate::servers::{checks, start};
use crate::service::upkeep;
use crate::system::changes::Changes;
use crate::system::{failpoint, units};

/// Exists until the units have restarted, and lists the host's earlier addresses.
pub(crate) const MARKER: &str = "etc/flux/address.pending";

const SOCKET_DROP_INS: &str = "etc/systemd/system/flux-balancer.socket.d";

/// How long the cluster may take to record the address.
const RECORD_TIMEOUT: Duration = Duration::from_secs(60);
/// With --nodes, the user needs time to start the command on the other hosts.
const GROUP_TIMEOUT: Duration = Duration::from_mins(3);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
pub struct Address {
    /// The new address, which this host must already have.
    #[arg(value_name = "IP", value_parser = record::address, required_unless_present = "nodes")]
    address: Option<IpAddr>,
    /// The nodes' new addresses, if half of them or more move at once. Give it on every host.
    #[arg(long, value_name = "IP", value_parser = record::address, value_delimiter = ',')]
    nodes: Vec<IpAddr>,
    /// A file with a token that has the grant `admin`. A host without a node needs it to move [default: the root token].
    #[arg(long, value_name = "FILE")]
    admin_token_file: Option<PathBuf>,
}

pub(crate) async fn run(session: &mut Session<'_>, layout: &Layout, flags: &Address) -> Result<(), CliError> {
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
    let (record, restarts) = Box::pin(move_host(session, layout, changes, flags)).await?;
    if !restarts {
        return Ok(record);
    }
    failpoint::reach("address-recorded");
    let addresses = earlier(layout)?;
    // Forwarded clients come from this host's address, which a rule for anonymous access may trust.
    let has_rules = !parse(&layout.read(layout::NODE_CONFIG)?.unwrap_or_default())["anonymous"].is_null();
    let is_only_node = layout.endpoints()? == [record.endpoint()];
    let _relay = (is_only_node && !has_rules).then(|| relay::start(&addresses, record.address));
    let old: Vec<String> = addresses.iter().map(IpAddr::to_string).collect();
    if layout.is_system && record.has_balancer() {
        Box::pin(restart_balancer(session, layout, &record)).await?;
    }
    for name in crate::config::service_files::installed(layout)? {
        Box::pin(upkeep::renumber(session, layout, &name, &old)).await?;
    }
    changes.remove(MARKER)?;
    session.log(
        "update any DNS records with a former address, and repeat `registryctl prometheus` if you use it",
    );
    Ok(record)
}

/// Changes the files, the node and the cluster's records. Also returns whether the other units must restart now.
async fn move_host(
    session: &mut Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    flags: &Address,
) -> Result<(Record, bool), CliError> {
    changes.lock(session).await?;
    let old = Record::complete(layout)?;
    let new = Record { address: flags.address.unwrap_or(old.address), ..old.clone() };
    let endpoints = || -> Result<Vec<String>, CliError> {
        let mut all: Vec<String> = flags.nodes.iter().copied().map(peers::endpoint).collect();
        for url in layout.endpoints()? {
            if !all.contains(&url) {
                all.push(url);
            }
        }
        Ok(all)
    };
    connect(session, layout, flags, &endpoints()?)?;
    let marker = layout.read(MARKER)?;
    if new.address != old.address {
        check(layout, &old, &new)?;
        // With --nodes, the other hosts are moving too.
        if layout.is_system && flags.nodes.is_empty() {
            crate::firewall::moves::check(layout, old.address, new.address)?;
        }
        // The new address is listed too, in case the command is killed and then given a third.
        let listed = format!("{}{}\n{}\n", marker.unwrap_or_default(), old.address, new.address);
        changes.write(MARKER, &listed, 0o600, None)?;
        match Box::pin(publish(session, layout, &new)).await {
            // The majority may depend on a node that does not listen at its new address yet.
            Err(CliError::TimedOut { .. }) if new.has(NODE) || !flags.nodes.is_empty() => {}
            result => result?,
        }
    } else if marker.is_none() {
        if flags.nodes.is_empty() {
            Box::pin(await_cluster(session, layout, changes, flags, &new)).await?;
            return Ok((new, false));
        }
        changes.write(MARKER, "", 0o600, None)?;
    }
    changes.are_kept = true;
    failpoint::reach("address-published");
    Box::pin(crate::float::suspend(session, layout)).await?;
    move_files(session, layout, changes, &new)?;
    failpoint::reach("address-written");
    new.write(changes)?;
    if !layout.is_system && new.address != old.address {
        session
            .log("with --root, nothing is restarted; restart this host's processes, and repeat the command");
        return Ok((new, false));
    }
    if new.has(NODE) {
        restart(session, layout, "flux-registry").await?;
    }
    connect(session, layout, flags, &endpoints()?)?;
    let members = Box::pin(await_cluster(session, layout, changes, flags, &new)).await?;
    if members.len() == 1 && new.has(NODE) {
        session.log(&format!(
            "the only node has moved: run `{address}` on any other host, and repeat each login",
            address = command!("registryctl hosts address --nodes {}", new.address),
        ));
    }
    Ok((new, true))
}

/// Returns the addresses in the marker.
fn earlier(layout: &Layout) -> Result<Vec<IpAddr>, CliError> {
    Ok(layout.read(MARKER)?.unwrap_or_default().lines().filter_map(|line| line.parse().ok()).collect())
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
        None if flags.address.is_none() && earlier(layout)?.is_empty() => layout.connect(session, endpoints),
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
    let advertised = parse(&layout.read(layout::NODE_CONFIG)?.unwrap_or_default())["advertise"].clone();
    if advertised
        .as_str()
        .is_some_and(|name| ![old.address, new.address].iter().any(|own| own.to_string() == name))
    {
        return Err(CliError::Refused {
            what: format!("{} advertises the node as {advertised}", layout.shown(layout::NODE_CONFIG)),
            hint: "remove the key advertise, and repeat the command".to_owned(),
        });
    }
    // The balancer keeps its ports, and a repetition may find the node on the new ones.
    // Consul's API may since have been set to listen on all addresses.
    let mut moving = Record { consul: None, ..new.clone() };
    moving.roles.retain(|role| role == NODE && !layout.has(MARKER));
    checks::ports(layout, &moving, false).map_err(|error| match error {
        CliError::Usage { what, .. } => {
            CliError::Usage { what, hint: "first add it to the host's network configuration".to_owned() }
        }
        other => other,
    })
}

/// Replaces the earlier addresses in the servers' files and in the services' flags.
fn move_files(
    session: &Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    record: &Record,
) -> Result<(), CliError> {
    let (old, new) = (earlier(layout)?, record.address);
    if old.is_empty() {
        return Ok(());
    }
    let consul_port = record.consul.map(|consul| consul.port);
    let moved = |text: &str, is_yaml: bool| {
        old.iter().fold(text.to_owned(), |text, old| text::moved(&text, *old, new, consul_port, is_yaml))
    };
    let servers = [layout::NODE_CONFIG, layout::BALANCER_CONFIG].map(|path| (path.to_owned(), true));
    for (path, is_yaml) in
        servers.into_iter().chain(socket_files(layout)?.into_iter().map(|path| (path, false)))
    {
        if let Some(text) = layout.read(&path)? {
            changes.edit(&path, &moved(&text, is_yaml))?;
        }
    }
    let client = moved(&layout.read(layout::CLIENT_ENV)?.unwrap_or_default(), false);
    let set = lines::with_line(&client, &format!("{ADDRESS_VARIABLE}="), &new.to_string(), true);
    changes.edit(layout::CLIENT_ENV, &set.unwrap_or(client))?;
    for name in crate::config::service_files::installed(layout)? {
        let paths = [layout::SERVICES, layout::VARIABLES].map(|directory| format!("{directory}/{name}.env"));
        let flags =
            |line: &str| if line.starts_with("OPTIONS=") { moved(line, false) } else { line.to_owned() };
        let text: String =
            layout.read(&paths[0])?.unwrap_or_default().split_inclusive('\n').map(flags).collect();
        changes.edit(&paths[0], &text)?;
        // The program at an address in a command or a variable, such as a database, may not have moved yet.
        for path in paths {
            if layout.read(&path)?.is_some_and(|text| moved(&text, false) != text) {
                session.log(&format!(
                    "warning: {} still names the old address; to change that, repeat `{install}`",
                    layout.shown(&path),
                    install = command!("registryctl install {}", name),
                ));
            }
        }
    }
    if record.has_balancer() && !new.is_loopback() && old.iter().any(IpAddr::is_loopback) {
        session.log(
            "warning: the balancer's listeners stay on loopback; see balancer.yaml and flux-balancer.socket",
        );
    }
    Ok(())
}

fn socket_files(layout: &Layout) -> Result<Vec<String>, CliError> {
    Ok(layout.file_names(SOCKET_DROP_INS)?.iter().map(|name| format!("{SOCKET_DROP_INS}/{name}")).collect())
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

/// Waits until the cluster has recorded the new addresses, writes its nodes to this host's files, and returns them.
async fn await_cluster(
    session: &Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    flags: &Address,
    record: &Record,
) -> Result<Vec<Member>, CliError> {
    let deadline = Instant::now() + if flags.nodes.is_empty() { RECORD_TIMEOUT } else { GROUP_TIMEOUT };
    let own = record.has(NODE).then(|| (record.node_id, record.at(PEER_PORT)));
    let mut others = Vec::new();
    loop {
        for peer in Box::pin(peers::find(session, &flags.nodes)).await {
            if own.is_some_and(|own| own != peer) && !others.contains(&peer) {
                others.push(peer);
            }
        }
        let (what, needs_peers) = match Box::pin(current_members(session, layout, flags, record)).await {
            Err(CliError::TimedOut { what, .. }) => (what, true),
            Err(error) => return Err(error),
            Ok(members) => match own.iter().chain(&others).find(|peer| !peers::is_recorded(peer, &members)) {
                Some((id, address)) => (format!("the leader has not found node {id} at {address}"), false),
                None if own.is_some() && peers::set(layout, changes, &[])? => {
                    restart(session, layout, "flux-registry").await?;
                    continue;
                }
                None => {
                    let endpoints: Vec<&str> = members.iter().map(|member| member.rest.as_str()).collect();
                    refresh::update(layout, changes, record, &members, &endpoints.join(","))?;
                    return Ok(members);
                }
            },
        };
        if needs_peers && !others.is_empty() && peers::set(layout, changes, &others)? {
            restart(session, layout, "flux-registry").await?;
        }
        if Instant::now() >= deadline {
            let hint = format!(
                "check that the nodes run this release and reach each other's port {PEER_PORT}, and repeat the command. If \
                 half of them or more have moved, run it on every host, with their new addresses in --nodes"
            );
            return Err(CliError::TimedOut { what, hint });
        }
        session.console.progress(&format!("waiting for the other nodes: {what}"));
        sleep(POLL_INTERVAL).await;
    }
}

/// Records the host's address if the session may, and returns the members according to a node that has a leader.
async fn current_members(
    session: &Session<'_>,
    layout: &Layout,
    flags: &Address,
    record: &Record,
) -> Result<Vec<Member>, CliError> {
    let failure = |error: flux_client::Error| failed("cannot list the nodes", &error);
    if record.has(NODE) || flags.admin_token_file.is_some() {
        Box::pin(publish(session, layout, record)).await?;
    } else {
        session.client.services().await.map_err(failure)?;
    }
    let members = session.client.members().await.map_err(failure)?.value;
    let is_given =
        |member: &Member| flags.nodes.iter().any(|address| member.rest == peers::endpoint(*address));
    if !flags.nodes.is_empty() && !members.iter().any(is_given) {
        let what = "the cluster has recorded no node at an address of --nodes".to_owned();
        return Err(CliError::TimedOut { what, hint: String::new() });
    }
    Ok(members)
}

async fn restart_balancer(session: &Session<'_>, layout: &Layout, record: &Record) -> Result<(), CliError> {
    let mut has_moved_socket = false;
    for path in socket_files(layout)? {
        has_moved_socket |=
            layout.read(&path)?.is_some_and(|text| text.contains(&record.address.to_string()));
    }
    // Otherwise the socket stays open, and holds the connections that arrive during the restart.
    if has_moved_socket {
        start::reload_units().await?;
        units::control(session, "stop", "flux-balancer").await?;
        restart(session, layout, "flux-balancer.socket").await?;
    }
    restart(session, layout, "flux-balancer").await
}

async fn restart(session: &Session<'_>, layout: &Layout, unit: &str) -> Result<(), CliError> {
    if !layout.is_system {
        return Ok(());
    }
    // It may have failed at a boot without the old address.
    let _ = units::systemctl(&["reset-failed", unit]).await; // fails if the unit is not loaded
    units::control(session, "restart", unit).await
}
