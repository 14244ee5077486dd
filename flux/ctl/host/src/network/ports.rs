//! The `hosts ports` command, which moves this host's balancer to other ports.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use clap::Args;
use flux_session::host::layout::{self, Layout};
use flux_session::output::line;
use flux_session::{CliError, Session};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::config::record::{BALANCER, Record};
use crate::servers::{checks, start};
use crate::system::changes::Changes;
use crate::system::units;

const UNIT: &str = "flux-balancer";
const SOCKET_UNIT: &str = "flux-balancer.socket";

/// How long a server that is stopping may take to close a port.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub struct Ports {
    /// The new port for HTTP.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    http_port: Option<u16>,
    /// The new port for HTTPS.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    https_port: Option<u16>,
}

pub(crate) async fn run(session: &mut Session<'_>, layout: &Layout, flags: &Ports) -> Result<(), CliError> {
    checks::system(layout)?;
    let mut changes = Changes::new(layout);
    let result = Box::pin(change(session, layout, &mut changes, flags)).await;
    let ports = BTreeSet::from_iter(changes.end(session, result).await?.iter().map(SocketAddr::port));
    if session.output.json {
        return session.print(&line(&json!({"ports": ports})));
    }
    let ports = Vec::from_iter(ports.iter().map(u16::to_string));
    session.print(&format!("the balancer's ports: {}\n", ports.join(", ")))
}

/// Returns the new addresses of the socket unit.
async fn change(
    session: &Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    flags: &Ports,
) -> Result<Vec<SocketAddr>, CliError> {
    changes.lock(session).await?;
    let mut record = Record::complete(layout)?;
    if !record.has(BALANCER) {
        let hint = "run the command on a host with that role".to_owned();
        return Err(CliError::Refused { what: "this host has no balancer".to_owned(), hint });
    }
    let old = [record.http_port, record.https_port];
    let new = [flags.http_port.unwrap_or(old[0]), flags.https_port.unwrap_or(old[1])];
    if new[0] == new[1] || new[0] == old[1] || new[1] == old[0] {
        let hint = "give another --http-port or --https-port".to_owned();
        return Err(CliError::Usage { what: "a port would serve both HTTP and HTTPS".to_owned(), hint });
    }
    let moves = Vec::from_iter(old.into_iter().zip(new).filter(|(old, new)| old != new));
    let socket_file = format!("{}/{SOCKET_UNIT}.d/10-host.conf", layout::UNITS);
    let config = with_ports(layout, layout::BALANCER_CONFIG, "address:", &moves)?;
    let sockets = with_ports(layout, &socket_file, "ListenStream=", &moves)?;
    let addresses =
        Vec::from_iter(sockets.lines().filter_map(|line| Some(address_in(line, "ListenStream=")?.1)));
    if moves.is_empty() {
        return Ok(addresses);
    }
    if layout.is_system {
        // After an interrupted command, the unit may have the new ports already.
        let own = units::query("systemctl", &["show", "--value", "--property=Listen", SOCKET_UNIT]).await;
        for address in addresses.iter().filter(|address| !own.contains(&format!(":{} ", address.port()))) {
            await_release(*address).await?;
        }
        changes.systemctl_on_failure(&["restart", SOCKET_UNIT, UNIT]);
        changes.systemctl_on_failure(&["daemon-reload"]);
        let stopped = units::systemctl(&["stop", SOCKET_UNIT, UNIT]).await;
        stopped.map_err(|why| CliError::Other(format!("cannot stop {UNIT}: {why}")))?;
    }
    changes.edit(layout::BALANCER_CONFIG, &config)?;
    changes.edit(&socket_file, &sockets)?;
    if layout.is_system {
        start::reload_units().await?;
        units::control(session, "start", UNIT).await?;
    }
    [record.http_port, record.https_port] = new;
    record.write(changes)?;
    Box::pin(crate::float::update(session, layout, changes, &record, None)).await?;
    Ok(addresses)
}

/// Returns the text of the file at `path`, with the ports of the addresses after `key` changed by `moves`.
fn with_ports(layout: &Layout, path: &str, key: &str, moves: &[(u16, u16)]) -> Result<String, CliError> {
    let mut text = layout.read(path)?.unwrap_or_default();
    for &(old, new) in moves {
        let change = |line: &str| match address_in(line, key) {
            Some((written, at)) if at.port() == old => {
                line.replacen(written, &format!("{}{new}", written.trim_end_matches(char::is_numeric)), 1)
            }
            _ => line.to_owned(),
        };
        text = text.split_inclusive('\n').map(change).collect();
        if !text.lines().any(|line| address_in(line, key).is_some_and(|(_, at)| at.port() == new)) {
            return Err(CliError::Refused {
                what: format!("{} has no listener on port {old}", layout.shown(path)),
                hint: format!("change the listeners and {SOCKET_UNIT} by hand"),
            });
        }
    }
    Ok(text)
}

/// Returns the address that follows `key` in `line`, as it is written and parsed. A socket unit may give only a port.
fn address_in<'a>(line: &'a str, key: &str) -> Option<(&'a str, SocketAddr)> {
    let (_, rest) = line.split('#').next()?.split_once(key)?;
    let written =
        rest.split(|c: char| c.is_whitespace() || "\"',}".contains(c)).find(|word| !word.is_empty())?;
    let any = written.parse::<u16>().ok().map(|port| SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)));
    Some((written, written.parse().ok().or(any)?))
}

async fn await_release(address: SocketAddr) -> Result<(), CliError> {
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    while checks::bind(address).is_err_and(|error| error.kind() == std::io::ErrorKind::AddrInUse) {
        if Instant::now() >= deadline {
            return Err(CliError::Refused {
                what: format!("port {} is in use", address.port()),
                hint: format!("stop the program that `ss -ltnp 'sport = {}'` shows", address.port()),
            });
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
