//! Adds internal listeners to this host's balancer, for the `hosts internal` command and for `install --uses`.
//!
//! The running balancer binds a new address itself. From its next start, systemd holds the socket.

use std::net::SocketAddr;
use std::time::Duration;

use clap::Args;
use flux_input::command;
use flux_session::host::internal_listener::{
    Bridge, NOT_LISTENING_REMEDY, URL_VARIABLE, is_listening, parse_url, url_in,
};
use flux_session::host::layout::{self, BALANCER_CONFIG, CLIENT_ENV, Layout};
use flux_session::output::line;
use flux_session::{CliError, Session};
use flux_supervisor::{Run, Words, engine_of};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{checks, start};
use crate::config::differences::parse;
use crate::config::files::{INTERNAL_SOCKETS, internal_entry, wants_socket};
use crate::config::record::{INTERNAL_PORT, Record};
use crate::system::changes::Changes;
use crate::system::units;

const UNIT: &str = "flux-balancer";

/// How long a reload may take to open a listener.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Args)]
pub struct Internal {
    /// The listener's port [default: 7090].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Also listen for the containers of this network, such as `bridge`. `install --image --uses` does that itself.
    #[arg(long, value_name = "NAME")]
    network: Option<String>,
    /// The container engine's command.
    #[arg(long, value_name = "PROGRAM", default_value = "docker", requires = "network")]
    engine: String,
}

pub(crate) async fn run(
    session: &mut Session<'_>,
    layout: &Layout,
    flags: &Internal,
) -> Result<(), CliError> {
    checks::system(layout)?;
    let mut changes = Changes::new(layout);
    let result = Box::pin(set_up(session, layout, &mut changes, flags)).await;
    let address = changes.end(session, result).await?;
    let url = format!("http://{address}");
    if layout.is_system && !is_listening(address) {
        let what = format!("the internal listener {url} is set up, but the balancer is stopped");
        return Err(CliError::Refused { what, hint: format!("run `systemctl start {UNIT}`") });
    }
    match session.output.json {
        true => session.print(&line(&json!({"url": url}))),
        false => session.print(&format!("the internal listener: {url}\n")),
    }
}

async fn set_up(
    session: &Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    flags: &Internal,
) -> Result<SocketAddr, CliError> {
    changes.lock(session).await?;
    let mut record = Record::complete(layout)?;
    if let Some(own) = record.internal_port.filter(|own| flags.port.is_some_and(|port| port != *own)) {
        let what = format!("this host's internal listener has port {own}, which its programs may be using");
        return Err(CliError::Refused { what, hint: "remove --port".to_owned() });
    }
    record.internal_port.get_or_insert(flags.port.unwrap_or(INTERNAL_PORT));
    let address = record.internal().ok_or_else(|| missing(&record))?;
    add(session, layout, changes, address, None).await?;
    let text = layout.read(CLIENT_ENV)?.unwrap_or_default();
    if url_in(&text).map(parse_url) != Some(Ok(address)) {
        changes.edit(CLIENT_ENV, &format!("{}\n{URL_VARIABLE}=http://{address}\n", text.trim_end()))?;
    }
    if flags.network.is_some() {
        let bridge = bridge(&flags.engine, flags.network.as_deref()).await?;
        add(session, layout, changes, (bridge.gateway, address.port()).into(), Some(&bridge.subnet)).await?;
    }
    record.write(changes)?;
    Ok(address)
}

/// Fails unless the program of `run` can reach an internal listener. Adds one for a container's network.
pub(crate) async fn provide(
    session: &Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    run: &Run,
    has_image: bool,
) -> Result<(), CliError> {
    let (record, text) = (Record::complete(layout)?, layout.read(CLIENT_ENV)?.unwrap_or_default());
    let address = parse_url(url_in(&text).ok_or_else(|| missing(&record))?).map_err(CliError::Other)?;
    if record.internal() != Some(address) {
        return Ok(());
    }
    if !has_listener(&layout.read(BALANCER_CONFIG)?.unwrap_or_default(), address) && !is_listening(address) {
        return Err(missing(&record));
    }
    if layout.is_system && !is_listening(address) {
        session.log(&format!("warning: --uses: nothing listens on {address}; {NOT_LISTENING_REMEDY}"));
    }
    if !has_image {
        return Ok(());
    }
    let words = Words::of(run, &run.instance.version)?;
    if words.has_host_network() {
        return Ok(());
    }
    match bridge(&engine_of(run).to_string_lossy(), words.network()).await {
        Ok(bridge) => {
            add(session, layout, changes, (bridge.gateway, address.port()).into(), Some(&bridge.subnet)).await
        }
        Err(error) if layout.is_system => Err(error),
        // The files of --root may be meant for another machine.
        Err(_) => {
            session.log("warning: the containers' network is unknown; add its listener with `registryctl hosts internal --network`");
            Ok(())
        }
    }
}

fn missing(record: &Record) -> CliError {
    let hint = match record.has_balancer() {
        true => "run `registryctl hosts internal`".to_owned(),
        false => format!(
            "it has no balancer: run `{remove}`, and join with `{invite}`",
            remove = command!("registryctl hosts remove {}", record.name),
            invite = command!("registryctl invite --roles {},internal", record.roles.join(",")),
        ),
    };
    CliError::Refused { what: "this host has no internal listener".to_owned(), hint }
}

async fn bridge(engine: &str, network: Option<&str>) -> Result<Bridge, CliError> {
    let inspect = async |name: &str| units::query(engine, &["network", "inspect", name]).await;
    let hint = format!("check that `{engine} network ls` lists it with the driver bridge");
    Bridge::find(network, inspect).await.map_err(|what| CliError::Refused { what, hint })
}

/// Adds a listener that admits `subnet`, unless the balancer has an internal one at `address`.
async fn add(
    session: &Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    address: SocketAddr,
    subnet: Option<&str>,
) -> Result<(), CliError> {
    let text = layout.read(BALANCER_CONFIG)?.unwrap_or_default();
    if !has_listener(&text, address) {
        if checks::bind(address).is_err_and(|error| error.kind() == std::io::ErrorKind::AddrInUse) {
            let hint = format!(
                "stop the program that `ss -ltnp 'sport = {}'` shows, or give --port",
                address.port()
            );
            return Err(CliError::Refused { what: format!("{address} is in use"), hint });
        }
        let entry = internal_entry(address, subnet);
        let edited = with_entry(&text, &entry).filter(|edited| has_listener(edited, address));
        let edited = edited.ok_or_else(|| CliError::Refused {
            what: format!("cannot add to the listeners in {}", layout.shown(BALANCER_CONFIG)),
            hint: format!("add `{entry}` there, and repeat the command"),
        })?;
        changes.systemctl_on_failure(&["daemon-reload"]);
        changes.edit(BALANCER_CONFIG, &edited)?;
        if let Some(subnet) = subnet {
            let (gateway, port) = (address.ip(), address.port());
            session.log(&format!(
                "containers call other services at {address}; a host firewall must allow that and their TCP ports, as with `ufw allow from {subnet} to {gateway} port {port} proto tcp`"
            ));
        }
        let sockets = layout.read(INTERNAL_SOCKETS)?.unwrap_or_else(|| "[Unit]\n".to_owned());
        changes.directory(&format!("{}/{UNIT}.service.d", layout::UNITS), 0o755, None, None)?;
        changes.write(INTERNAL_SOCKETS, &(sockets + &wants_socket(address)), 0o644, None)?;
        if layout.is_system {
            start::reload_units().await?;
        }
    }
    if layout.is_system && !is_listening(address) && units::is_active(UNIT).await {
        if let Err(error) = units::control(session, "reload", UNIT).await {
            // A reload also fails if it has opened the listener, and another edit needs a restart.
            if !is_listening(address) {
                return Err(error);
            }
        }
        let deadline = Instant::now() + OPEN_TIMEOUT;
        while !is_listening(address) {
            if Instant::now() >= deadline {
                session.log(&format!("restarting {UNIT}, whose process may be older than the package"));
                return units::control(session, "restart", UNIT).await;
            }
            sleep(POLL_INTERVAL).await;
        }
        // systemd cannot add a socket to a running service, and a restart now would cut the public's long requests.
        session.log(&format!(
            "the next restart of the balancer briefly refuses calls to {address}, and later ones do not; run \
             `systemctl restart {UNIT}` at a quiet time"
        ));
    }
    Ok(())
}

fn has_listener(text: &str, address: SocketAddr) -> bool {
    let (settings, address) = (parse(text), address.to_string());
    let mut all = settings["listeners"].as_array().into_iter().flatten();
    all.any(|one| one["address"] == address && one["internal"] == true)
}

/// Appends `entry` to the list `listeners`, if that has one line or more for each entry.
fn with_entry(text: &str, entry: &str) -> Option<String> {
    let mut lines: Vec<&str> = text.lines().collect();
    let key = lines.iter().position(|line| line.starts_with("listeners:"))?;
    let has_content = |at: &usize| !matches!(lines[*at].trim().chars().next(), None | Some('#'));
    let inside =
        (key + 1..lines.len()).filter(has_content).take_while(|at| lines[*at].starts_with([' ', '-']));
    let inside: Vec<usize> = inside.collect();
    let indent = lines[*inside.first()?].split('-').next().filter(|it| it.trim().is_empty())?;
    let added = format!("{indent}- {entry}");
    lines.insert(inside.last()? + 1, &added);
    let end = if text.contains("\r\n") { "\r\n" } else { "\n" };
    Some(lines.join(end) + end)
}
