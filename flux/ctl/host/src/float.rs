//! The `hosts float` command, which sets up keepalived for a floating address. `files` writes its configuration.

mod files;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use clap::Args;
use flux_commands::doctor::HostFinding;
use flux_commands::floating;
use flux_session::host::layout::{BALANCER_CONFIG, Layout, failed};
use flux_session::output::{line, unix_ms};
use flux_session::registry::host_list;
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;
use serde_json::json;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

pub(super) use self::files::DIRECTORY;
use self::files::{READY_SCRIPT, Settings};
use super::config::differences::parse;
use super::config::record::{self, BALANCER, Record};
use super::config::{lines, new_settings};
use super::servers::{checks, start};
use super::system::changes::Changes;
use super::system::units;
use crate::remote::On;

pub(super) const HELP: &str = "Examples:
  registryctl hosts float 10.0.0.100 --on all
  registryctl hosts float 203.0.113.7 --on-takeover 'hcloud floating-ip assign shop \"$(hostname)\"'

Run it on each host that has a balancer, and point DNS at the address. The hosts need the package keepalived, and must let
VRRP (IP protocol 112) pass between them. The address moves when its holder's balancer is not ready, and stays there.";

pub(super) const UNIT: &str = "flux-float.service";
const PROGRAM: &str = "/usr/sbin/keepalived";
/// Exists while keepalived is stopped because of the host's token. The unit writes it too.
const REJECTED_MARKER: &str = "etc/flux/float/rejected";
const ADDRESS_KEY: &str = "floatingAddress: ";

/// The number of VRRP in the IP header.
const VRRP: i32 = 112;
/// How long the holder may take to learn of this host. Its timer runs every minute.
const ADVERTISEMENT_WAIT: Duration = Duration::from_secs(90);
/// How long it may take until one host holds the address.
const HOLDER_WAIT: Duration = Duration::from_secs(30);
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
pub struct Float {
    /// The IP address that visitors use. It must not be any machine's own.
    #[arg(value_parser = record::address, required_unless_present = "remove")]
    address: Option<IpAddr>,
    /// The network interface that gets the address [default: the one whose subnet has it, or else that of the default
    /// route].
    #[arg(long, value_name = "NAME")]
    interface: Option<String>,
    /// A shell command that runs as root whenever this host takes the address, for a cloud that routes it by API. It is
    /// tried five times.
    #[arg(long, value_name = "COMMAND")]
    on_takeover: Option<String>,
    /// Give up the address, and stop keepalived on this host.
    #[arg(long, conflicts_with_all = ["address", "interface", "on_takeover"])]
    remove: bool,
    #[command(flatten)]
    _on: On,
}

pub(super) async fn run(session: &mut Session<'_>, layout: &Layout, flags: &Float) -> Result<(), CliError> {
    checks::system(layout)?;
    let (record, mut changes) = (Record::complete(layout)?, Changes::new(layout));
    layout.connect(session, &layout.endpoints()?)?;
    changes.lock(session).await?;
    let result = match flags.address {
        Some(address) => Box::pin(add(session, layout, &mut changes, &record, address, flags)).await,
        None => Box::pin(remove(session, layout, &mut changes)).await.map(|()| None),
    };
    let holder = changes.end(session, result).await?;
    session.print(&match (flags.address, &holder) {
        _ if session.output.json => line(&json!({"address": flags.address, "holder": holder})),
        (None, _) => "this host has no floating address\n".to_owned(),
        (Some(address), None) => format!("keepalived is set up for {address}, but was not started\n"),
        (Some(address), Some(name)) if *name == record.name => format!("this host holds {address}\n"),
        (Some(address), Some(name)) => format!("{name} holds {address}, and this host can take it\n"),
    })
}

/// Returns the name of the host that holds the address.
async fn add(
    session: &Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    record: &Record,
    address: IpAddr,
    flags: &Float,
) -> Result<Option<String>, CliError> {
    let hosts =
        host_list::fetch_brief(session).await.map_err(|error| failed("cannot list the hosts", &error))?;
    check(layout, record, address, &hosts)?;
    let old = Settings::read(layout)?;
    let earlier = old.as_ref().filter(|it| it.address == address).map(|it| it.interface.as_str());
    if earlier.is_none() && layout.is_system && flux_supervisor::is_own(address) {
        let hint = "remove it from the host's network settings, because keepalived adds it".to_owned();
        return Err(CliError::Refused {
            what: format!("{address} is already an address of this host"),
            hint,
        });
    }
    let mut settings = Settings {
        address,
        interface: files::choose_interface(address, flags.interface.as_deref().or(earlier), record.address)?,
        on_takeover: flags.on_takeover.clone(),
        peers: old.as_ref().map(|it| it.peers.clone()).unwrap_or_default(),
    };
    settings.follow(record, &hosts);
    let was_running = layout.is_system && units::is_active(UNIT).await;
    changes.systemctl_on_failure(&[if was_running { "reload" } else { "stop" }, UNIT]);
    let is_changed = settings.write(layout, changes, record)?;
    set_balancer_keys(session, layout, changes, Some(address)).await?;
    if !layout.is_system {
        return Ok(None);
    }
    check_readiness_url(layout).await?;
    if !was_running || old.is_none_or(|old| old.address != address) {
        Box::pin(await_advertisement(session, record, address, &settings.peers)).await?;
    }
    if was_running && is_changed {
        units::control(session, "reload", UNIT).await?;
    }
    start::reload_units().await?;
    start::enable(session, changes, UNIT).await?;
    Box::pin(await_holder(session, record, address)).await.map(Some)
}

fn check(layout: &Layout, record: &Record, address: IpAddr, hosts: &[wire::Host]) -> Result<(), CliError> {
    let refused = |what: String, hint: &str| Err(CliError::Refused { what, hint: hint.to_owned() });
    if !record.has(BALANCER) {
        refused("this host has no balancer".to_owned(), "run the command on a host with that role")
    } else if layout.is_system && !std::path::Path::new(PROGRAM).exists() {
        refused(
            "keepalived is not installed".to_owned(),
            "run `apt-get install keepalived`, and repeat the command",
        )
    } else if let Some(host) = hosts.iter().find(|host| host.address.parse() == Ok(address)) {
        refused(
            format!("{address} is the address of the host {}", host.name),
            "give an address that no machine has",
        )
    } else if address.is_ipv4() != record.address.is_ipv4() {
        let what =
            format!("{address} is not of the same IP version as this host's address {}", record.address);
        refused(what, "VRRP moves only addresses of the version that the hosts use among themselves")
    } else {
        Ok(())
    }
}

/// Gives the balancer the readiness URL and the address to report on, or takes the address away.
async fn set_balancer_keys(
    session: &Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    address: Option<IpAddr>,
) -> Result<(), CliError> {
    let old = layout.read(BALANCER_CONFIG)?.unwrap_or_default();
    let mut text: String =
        old.split_inclusive('\n').filter(|line| !line.starts_with(ADDRESS_KEY.trim_end())).collect();
    if let Some(address) = address {
        text = match lines::with_line(&text, "readinessUrl: ", "true", false) {
            Some(edited) => edited,
            None if parse(&text)["readinessUrl"] == true => text,
            None => new_settings::with_line(&text, "readinessUrl: true"),
        };
        text = new_settings::with_line(&text, &format!("{ADDRESS_KEY}\"{address}\""));
    }
    if parse(&text) == parse(&old) {
        return Ok(());
    }
    changes.systemctl_on_failure(&["reload", "flux-balancer"]);
    changes.edit(BALANCER_CONFIG, &text)?;
    match layout.is_system && units::is_active("flux-balancer").await {
        true => units::control(session, "reload", "flux-balancer").await,
        false => Ok(()),
    }
}

/// Fails if keepalived's check would get neither 200 nor 503.
async fn check_readiness_url(layout: &Layout) -> Result<(), CliError> {
    let status =
        timeout(CHECK_TIMEOUT, Command::new(layout.path(READY_SCRIPT)).kill_on_drop(true).status()).await;
    if status.is_ok_and(|status| status.is_ok_and(|status| matches!(status.code(), Some(0 | 1)))) {
        return Ok(());
    }
    Err(CliError::Refused {
        what: "this host's balancer does not answer /.well-known/flux/ready on its HTTP port".to_owned(),
        hint: "start it, or run `registryctl upgrade`; the listener must accept plain HTTP from this host"
            .to_owned(),
    })
}

/// Waits until the holder's advertisements arrive, if there is a holder. Without them, this host would take the address too.
async fn await_advertisement(
    session: &Session<'_>,
    record: &Record,
    address: IpAddr,
    peers: &BTreeMap<IpAddr, u64>,
) -> Result<(), CliError> {
    let mut all =
        floating::read(&session.client).await.map_err(|error| failed("cannot list the balancers", &error))?;
    let holding = all.remove(&address).unwrap_or_default().holding;
    let Some(holder) = holding.iter().find(|name| **name != record.name) else { return Ok(()) };
    let receive = async {
        let domain = if address.is_ipv4() { Domain::IPV4 } else { Domain::IPV6 };
        let socket = Socket::new(domain, Type::RAW.nonblocking(), Some(Protocol::from(VRRP)))?;
        let socket = tokio::net::UdpSocket::from_std(socket.into())?;
        while !peers.contains_key(&socket.recv_from(&mut [0; 64]).await?.1.ip()) {}
        std::io::Result::Ok(())
    };
    session
        .console
        .progress(&format!("waiting for VRRP from {holder}, which learns of a new host within a minute"));
    match timeout(ADVERTISEMENT_WAIT, receive).await {
        Ok(result) => result.map_err(|error| CliError::Other(format!("cannot listen for VRRP: {error}"))),
        Err(_) => Err(CliError::TimedOut {
            what: format!("{holder} holds {address}, but its VRRP advertisements do not reach this host"),
            hint: "let the firewalls pass IP protocol 112 between the hosts, and repeat the command"
                .to_owned(),
        }),
    }
}

async fn await_holder(session: &Session<'_>, record: &Record, address: IpAddr) -> Result<String, CliError> {
    let end = Instant::now() + HOLDER_WAIT;
    loop {
        let holders =
            floating::read(&session.client).await.unwrap_or_default().remove(&address).unwrap_or_default();
        let names = Vec::from_iter(holders.holding);
        let what = match &names[..] {
            _ if !units::is_active(UNIT).await => "keepalived does not run".to_owned(),
            [name] if holders.candidates.contains(&record.name) => return Ok(name.clone()),
            [] | [_] => format!("no host has taken {address}"),
            _ => format!("several hosts hold {address}: {}", names.join(", ")),
        };
        if Instant::now() >= end {
            return Err(CliError::TimedOut {
                what,
                hint: "see `journalctl -u flux-float` and `registryctl doctor`".to_owned(),
            });
        }
        session.console.progress(&format!("waiting for a host to take {address}"));
        sleep(POLL_INTERVAL).await;
    }
}

pub(super) async fn remove(
    session: &Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
) -> Result<(), CliError> {
    if layout.is_system && layout.has(DIRECTORY) {
        changes.are_kept = true;
        units::control(session, "disable", UNIT).await?;
        units::control(session, "stop", UNIT).await?;
    }
    for name in layout.file_names(DIRECTORY)? {
        changes.remove(&format!("{DIRECTORY}/{name}"))?;
    }
    let _ = std::fs::remove_dir(layout.path(DIRECTORY)); // it may not exist
    set_balancer_keys(session, layout, changes, None).await
}

/// Applies the current `hosts` and the host's `record`, if it has a floating address. The caller holds the lock.
pub(super) async fn update(
    layout: &Layout,
    changes: &mut Changes<'_>,
    record: &Record,
    hosts: Option<&[wire::Host]>,
) -> Result<(), CliError> {
    let Some(mut settings) = Settings::read(layout)? else { return Ok(()) };
    hosts.iter().for_each(|hosts| settings.follow(record, hosts));
    if settings.write(layout, changes, record)? && layout.is_system {
        let reloaded = units::systemctl(&["try-reload-or-restart", UNIT]).await;
        reloaded.map_err(|why| CliError::Other(format!("cannot reload {UNIT}: {why}")))?;
    }
    Ok(())
}

/// Stops keepalived on a host that the cluster has removed, because the others are about to stop telling it that they hold the
/// address. Starts it again if the host's token is accepted after all.
pub(super) async fn follow_membership(session: &Session<'_>, layout: &Layout, is_member: bool) {
    if !layout.is_system || !layout.has(DIRECTORY) {
        return;
    }
    // The next run repeats a step that fails.
    if !is_member && units::is_active(UNIT).await {
        session.log("stopping keepalived, because the cluster does not accept this host's token");
        let _ = std::fs::write(layout.path(REJECTED_MARKER), "");
        let _ = units::systemctl(&["stop", UNIT]).await;
    } else if is_member && std::fs::remove_file(layout.path(REJECTED_MARKER)).is_ok() {
        let _ = units::systemctl(&["start", "--no-block", UNIT]).await;
    }
}

/// Turns keepalived off on a host that is moving to an address which its peers do not know yet.
pub(super) async fn suspend(session: &Session<'_>, layout: &Layout) -> Result<(), CliError> {
    if let Some(settings) = Settings::read(layout)?.filter(|_| layout.is_system) {
        units::control(session, "disable", UNIT).await?;
        units::control(session, "stop", UNIT).await?;
        session.log(&format!(
            "stopped keepalived; afterwards, repeat `registryctl hosts float {}` here",
            settings.address
        ));
    }
    Ok(())
}

/// Returns what `doctor` reports about keepalived on this host.
pub(super) async fn examine(layout: &Layout) -> Option<HostFinding> {
    let address = parse(&layout.read(BALANCER_CONFIG).ok()??)["floatingAddress"].as_str()?.to_owned();
    (layout.is_system && !units::is_active(UNIT).await).then(|| {
        HostFinding::problem(
            format!("keepalived does not run here, so this host cannot take the floating address {address}"),
            format!("run `registryctl hosts float {address}`, or with --remove"),
        )
    })
}

impl Settings {
    /// Makes the other hosts with a balancer the peers. One that has left stays a peer until it has noticed that.
    fn follow(&mut self, record: &Record, hosts: &[wire::Host]) {
        const RETENTION_MS: u64 = 180_000;
        let now_ms = unix_ms(SystemTime::now());
        let others =
            hosts.iter().filter(|host| host_list::has_role(host, BALANCER) && host.name != record.name);
        let addresses = others.filter_map(|host| host.address.parse::<IpAddr>().ok());
        let current: Vec<_> = addresses.filter(|it| it.is_ipv4() == record.address.is_ipv4()).collect();
        self.peers.retain(|peer, left_at_ms| {
            *left_at_ms = if *left_at_ms == 0 { now_ms } else { *left_at_ms };
            now_ms.abs_diff(*left_at_ms) < RETENTION_MS && *peer != record.address
        });
        self.peers.extend(current.into_iter().map(|peer| (peer, 0)));
    }
}
