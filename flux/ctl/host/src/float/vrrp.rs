//! Chooses the network on which keepalived runs VRRP, and tests whether VRRP passes there.
//!
//! VRRP belongs on the visitors' network, because a host that is silent there is of no use to visitors. Two keepaliveds on
//! different networks would both take the address, so VRRP moves only while no other one runs, and it never moves back.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use flux_client::ParticipantState;
use flux_commands::floating::{self, Holders};
use flux_records::FloatingAddress;
use flux_records::floating::{Network, Obstacle};
use flux_session::host::layout::{Layout, failed};
use flux_session::registry::host_list::{fetch_brief, has_role};
use flux_session::{CliError, Session};
use futures_util::future::join_all;
use nix::libc::{ENOPROTOOPT, EPROTO};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::time::{Instant, sleep, timeout};

use super::settings::{self, Settings};
use crate::config::record::{BALANCER, Record};
use crate::system::changes::Changes;

/// The number of VRRP in the IP header.
const PROTOCOL: i32 = 112;
/// How long the holder may take to learn of this host. Its timer runs every minute.
const ADVERTISEMENT_WAIT: Duration = Duration::from_secs(90);

/// How often a peer is probed, and how long each probe waits.
const PROBES: u32 = 5;
const PROBE_INTERVAL: Duration = Duration::from_millis(400);

/// How long the registry may take to learn that keepalived has stopped.
const REPORT_WAIT: Duration = Duration::from_secs(15);

/// Returns the network for `settings`, which have the one that this host has used so far. With the cluster's network comes the
/// reason for it, if the visitors have another network.
pub(super) async fn choose(
    session: &Session<'_>,
    record: &Record,
    settings: &Settings,
    reports: &Holders,
) -> Result<(Network, Option<String>), CliError> {
    let others = || reports.all().filter(|(name, _)| **name != record.name).map(|(_, state)| state);
    let has_moved = |state: &FloatingAddress| state.guard.is_some_and(|it| it.network == Network::Visitors);
    if settings.network == Some(Network::Visitors) || others().any(has_moved) {
        return Ok((Network::Visitors, None));
    }
    if !settings.visitors_addresses.contains_key(&record.address) {
        return Ok((Network::Cluster, None));
    }
    let obstacle = if others().next().is_none() && !settings.peers.is_empty() {
        Some("the other hosts have not yet reported their addresses on the visitors' network".to_owned())
    } else if others().any(|state| state.obstacle() != Some(Obstacle::Stopped)) {
        Some("keepalived runs on other hosts".to_owned())
    } else {
        Box::pin(obstacle_to_move(session, record, settings, reports)).await?
    };
    Ok((if obstacle.is_some() { Network::Cluster } else { Network::Visitors }, obstacle))
}

/// Says why VRRP from this host would not reach every other host with the address on the visitors' network.
async fn obstacle_to_move(
    session: &Session<'_>,
    record: &Record,
    settings: &Settings,
    reports: &Holders,
) -> Result<Option<String>, CliError> {
    let Some(own) = settings.visitors_addresses.get(&record.address) else {
        return Ok(Some(format!("{} has no address of its own on that network", record.name)));
    };
    let hosts = fetch_brief(session).await.map_err(|error| failed("cannot list the hosts", &error))?;
    let roster = Box::pin(session.client.participants()).await;
    let roster = roster.map_err(|error| failed("cannot list the balancers", &error))?.value;
    let mut probes = Vec::new();
    for host in hosts.iter().filter(|host| has_role(host, BALANCER) && host.name != record.name) {
        let name = &host.name;
        // It may run keepalived, now or when it returns.
        if !roster.iter().any(|it| it.name == *name && it.state == ParticipantState::Connected) {
            return Ok(Some(format!("the balancer of {name} is not connected")));
        }
        let Some(state) = reports.connected.get(name) else { continue };
        let Some(peer) = state.guard.and_then(|it| it.visitors_address) else {
            return Ok(Some(format!("{name} reports no address of its own on that network")));
        };
        probes.push(async move {
            let is_reached = is_reached(*own, peer).await.unwrap_or(false);
            (!is_reached)
                .then(|| format!("VRRP (IP protocol 112) or ICMP does not pass between {own} and {peer}"))
        });
    }
    Ok(join_all(probes).await.into_iter().flatten().next())
}

/// Returns whether a VRRP packet from `own` passes the firewalls to `peer`. No program listens for it there yet, so the peer's
/// kernel answers with "protocol unreachable". A firewall would give another answer, or none.
async fn is_reached(own: IpAddr, peer: IpAddr) -> io::Result<bool> {
    let socket = open(own)?;
    socket.bind(&SocketAddr::new(own, 0).into())?;
    socket.connect(&SocketAddr::new(peer, 0).into())?;
    for _ in 0..PROBES {
        socket.send(&[0; 8])?;
        sleep(PROBE_INTERVAL).await;
        if let Some(error) = socket.take_error()? {
            return Ok(matches!(error.raw_os_error(), Some(ENOPROTOOPT | EPROTO)));
        }
    }
    Ok(false)
}

fn open(address: IpAddr) -> io::Result<Socket> {
    let domain = if address.is_ipv4() { Domain::IPV4 } else { Domain::IPV6 };
    Socket::new(domain, Type::RAW.nonblocking(), Some(Protocol::from(PROTOCOL)))
}

/// Waits until the advertisements of `holder` arrive. Without them, this host would take the address too.
pub(super) async fn await_advertisement(
    session: &Session<'_>,
    settings: &Settings,
    holder: &str,
) -> Result<(), CliError> {
    let peers = Vec::from_iter(settings.peers.keys().filter_map(|peer| settings.vrrp_address(*peer)));
    let receive = async {
        let socket = tokio::net::UdpSocket::from_std(open(settings.address)?.into())?;
        while !peers.contains(&socket.recv_from(&mut [0; 64]).await?.1.ip()) {}
        io::Result::Ok(())
    };
    session
        .console
        .progress(&format!("waiting for VRRP from {holder}, which can take a minute if this host is new"));
    let network = if settings.network == Some(Network::Visitors) { " on the visitors' network" } else { "" };
    match timeout(ADVERTISEMENT_WAIT, receive).await {
        Ok(result) => result.map_err(|error| CliError::Other(format!("cannot listen for VRRP: {error}"))),
        Err(_) => Err(CliError::TimedOut {
            what: format!(
                "{holder} holds {}, but its VRRP advertisements do not reach this host",
                settings.address
            ),
            hint: format!(
                "let the firewalls pass IP protocol 112 between the hosts{network}, and repeat the command"
            ),
        }),
    }
}

/// Says why VRRP cannot move to the visitors' network, as far as this host can tell.
pub(crate) async fn probe(
    session: &Session<'_>,
    layout: &Layout,
    record: &Record,
) -> Result<Option<String>, CliError> {
    let settings = required(layout)?;
    let reports = read_reports(session, settings.address).await?;
    Box::pin(obstacle_to_move(session, record, &settings, &reports)).await
}

/// Stops the keepalived of a standby, and waits until the holder can see that.
pub(crate) async fn stand_down(
    session: &Session<'_>,
    layout: &Layout,
    record: &Record,
) -> Result<(), CliError> {
    let address = required(layout)?.address;
    let mut changes = Changes::new(layout);
    changes.lock(session).await?;
    settings::stop_keepalived(session).await?;
    let end = Instant::now() + REPORT_WAIT;
    while Instant::now() < end {
        let reports = read_reports(session, address).await.unwrap_or_default();
        if reports.connected.get(&record.name).and_then(FloatingAddress::obstacle) == Some(Obstacle::Stopped)
        {
            break;
        }
        sleep(PROBE_INTERVAL).await;
    }
    // Without the report, the holder leaves VRRP where it is.
    Ok(())
}

fn required(layout: &Layout) -> Result<Settings, CliError> {
    Settings::read(layout)?.ok_or_else(|| CliError::Other("this host has no floating address".to_owned()))
}

pub(super) async fn read_reports(session: &Session<'_>, address: IpAddr) -> Result<Holders, CliError> {
    let all = floating::read(&session.client).await;
    Ok(all.map_err(|error| failed("cannot list the balancers", &error))?.remove(&address).unwrap_or_default())
}
