//! The steps of `hosts float ADDRESS`. A repetition takes the same steps, and so repairs what does not run.

use std::net::{IpAddr, UdpSocket};
use std::time::{Duration, SystemTime};

use flux_commands::drains;
use flux_commands::floating::{self, Holders};
use flux_records::FloatingAddress;
use flux_records::floating::{Obstacle, STATUS_FILE};
use flux_session::host::layout::{Layout, failed};
use flux_session::registry::host_list;
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;
use tokio::time::{Instant, sleep};

use super::settings::{GUARD_UNIT, Settings, UNIT};
use super::{files, guard, interfaces, takeover, vrrp};
use crate::config::record::{BALANCER, Record};
use crate::remote::floating::network_warning;
use crate::servers::start;
use crate::system::changes::Changes;
use crate::system::units;

const PROGRAM: &str = "/usr/sbin/keepalived";

/// How long it may take until one host holds the address.
const HOLDER_WAIT: Duration = Duration::from_secs(30);
/// How long the guard and the balancer may take to answer.
const CHECK_WAIT: Duration = Duration::from_secs(10);
/// How long another machine gets to answer for the address.
const NEIGHBOUR_WAIT: Duration = Duration::from_millis(1500);
/// How long keepalived may take to apply a reload, and the guard and the balancer to report its result.
const RELOAD_TIME: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The flags of the command.
pub(super) struct Request<'a> {
    pub address: IpAddr,
    pub interface: Option<&'a str>,
    pub on_takeover: Option<&'a str>,
    pub is_forced: bool,
    pub warns_of_network: bool,
}

/// Returns the name of the host that holds the address. It is `None` below `--root`, where nothing starts.
pub(super) async fn run(
    session: &Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    record: &Record,
    request: &Request<'_>,
) -> Result<Option<String>, CliError> {
    let address = request.address;
    let hosts =
        host_list::fetch_brief(session).await.map_err(|error| failed("cannot list the hosts", &error))?;
    check(layout, record, address, &hosts)?;
    let reports = vrrp::read_reports(session, address).await?;
    let old = Settings::read(layout)?;
    let same = old.as_ref().filter(|it| it.address == address);
    let mut settings = next_settings(session, record, request, old.as_ref())?;
    if layout.is_system && same.is_none() {
        Box::pin(require_unused(&settings, &reports, request.is_forced)).await?;
    }
    settings.follow(record, &hosts, &reports);
    let (network, reason) = Box::pin(vrrp::choose(session, record, &settings, &reports)).await?;
    settings.network = Some(network);

    let was_running = layout.is_system && units::is_active(UNIT).await;
    changes.systemctl_on_failure(&[if was_running { "reload" } else { "stop" }, UNIT]);
    let is_changed = files::write(layout, changes, &settings, record)?;
    files::set_balancer_keys(session, layout, changes, Some(address)).await?;
    if !layout.is_system {
        return Ok(None);
    }
    let is_holder = was_running && same.is_some() && interfaces::has(address);
    // Only a holder can run the command, so a standby's failure is forgotten.
    if !is_holder || same.is_some_and(|old| old.on_takeover != settings.on_takeover) {
        takeover::forget_result();
    }
    start::reload_units().await?;
    Box::pin(start_guard(session, record, address)).await?;

    let other_holder = reports.holding().into_iter().find(|name| *name != record.name);
    let is_fit_standby = was_running && !is_changed && reports.candidates().contains(&*record.name);
    if !is_holder && !is_fit_standby {
        if let Some(holder) = other_holder {
            Box::pin(vrrp::await_advertisement(session, &settings, holder)).await?;
        }
        // A standby has nothing to lose, and only a restart ends some faults of keepalived.
        units::control(session, "stop", UNIT).await?;
        changes.systemctl_on_failure(&[if was_running { "start" } else { "stop" }, UNIT]);
    } else if is_holder && is_changed {
        let is_new_instance = same.is_some_and(|old| {
            old.network.unwrap_or_default() != network || old.network.is_none() && old.peers.is_empty()
        });
        Box::pin(reload_holder(session, &settings, is_new_instance && other_holder.is_none())).await?;
    }
    start::enable(session, changes, UNIT).await?;

    let holder = Box::pin(await_holder(session, layout, record, &settings)).await?;
    if let Some(reason) = reason.filter(|_| request.warns_of_network) {
        session.log(&network_warning(address, &reason));
    }
    if let Some(old) = old.filter(|old| old.address != address) {
        session.log(&format!("{address} has replaced {} as this host's floating address", old.address));
    }
    Ok(Some(holder))
}

/// Combines the flags with the `old` settings. The peers and the network are still those of the old settings.
fn next_settings(
    session: &Session<'_>,
    record: &Record,
    request: &Request<'_>,
    old: Option<&Settings>,
) -> Result<Settings, CliError> {
    let same = old.filter(|it| it.address == request.address);
    let given = request.interface.or(same.map(|it| it.interface.as_str()));
    let interface = interfaces::choose(request.address, given, record.address)?;
    let on_takeover = match request.on_takeover {
        Some(command) if command.trim().is_empty() => None,
        Some(command) => Some(command.to_owned()),
        None => old.and_then(|it| it.on_takeover.clone()),
    };
    if request.on_takeover.is_none() && on_takeover.is_some() {
        session.log("keeping the earlier --on-takeover, which `--on-takeover ''` removes");
    }
    let same_interface = same.filter(|it| it.interface == interface);
    Ok(Settings {
        address: request.address,
        on_takeover,
        peers: old.map(|it| it.peers.clone()).unwrap_or_default(),
        network: same_interface.and_then(|it| it.network),
        visitors_addresses: same_interface.map(|it| it.visitors_addresses.clone()).unwrap_or_default(),
        witnesses: std::collections::BTreeSet::new(),
        interface,
    })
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

/// Fails if a machine has the address, and it is not a host that floats it.
async fn require_unused(settings: &Settings, reports: &Holders, is_forced: bool) -> Result<(), CliError> {
    let Settings { address, interface, .. } = settings;
    if interfaces::has(*address) {
        return Err(CliError::Refused {
            what: format!("{address} is already an address of this host"),
            hint: "remove it from the host's network settings, because keepalived adds it".to_owned(),
        });
    }
    // A cloud that routes the address by API answers for it itself.
    if is_forced || settings.on_takeover.is_some() || reports.all().next().is_some() {
        return Ok(());
    }
    let neighbour = async |verb: &str| {
        units::query("ip", &["neighbour", verb, "to", &address.to_string(), "dev", interface]).await
    };
    neighbour("flush").await;
    // The kernel asks for the machine before it sends the datagram, which goes to the discard port.
    let any = if address.is_ipv4() { "0.0.0.0" } else { "::" };
    let _ = UdpSocket::bind((any, 0)).and_then(|socket| socket.send_to(&[], (*address, 9)));
    sleep(NEIGHBOUR_WAIT).await;
    match neighbour("show").await.split_whitespace().skip_while(|word| *word != "lladdr").nth(1) {
        Some(hardware) => Err(CliError::Refused {
            what: format!("another machine has {address}: {hardware} answers for it on {interface}"),
            hint: "give an unused address, or remove it from that machine; --force takes it all the same"
                .to_owned(),
        }),
        None => Ok(()),
    }
}

/// Starts the guard, and waits for its first verdict. Until then, keepalived would give up the address.
async fn start_guard(session: &Session<'_>, record: &Record, address: IpAddr) -> Result<(), CliError> {
    let since = SystemTime::now();
    units::control(session, "restart", GUARD_UNIT).await?;
    let end = Instant::now() + CHECK_WAIT;
    loop {
        let has_verdict =
            std::fs::metadata(STATUS_FILE).and_then(|it| it.modified()).is_ok_and(|at| at > since);
        let is_answered =
            guard::checks::own_balancer(record, address).await.is_some_and(|it| it.reply.is_some());
        if has_verdict && is_answered {
            return Ok(());
        }
        if Instant::now() >= end {
            return Err(match is_answered {
                true => CliError::Other(format!("{GUARD_UNIT} gives no verdict; see `journalctl -u {GUARD_UNIT}`")),
                false => CliError::Refused {
                    what: "this host's balancer does not answer the guard's check on its HTTP port".to_owned(),
                    hint: "start it, or run `registryctl upgrade`; the listener must accept plain HTTP from this host"
                        .to_owned(),
                },
            });
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Reloads the keepalived of the holder. With `is_new_instance`, keepalived drops the address and takes it again after 4 s.
/// The loopback interface has the address meanwhile, so that visitors notice nothing.
async fn reload_holder(
    session: &Session<'_>,
    settings: &Settings,
    is_new_instance: bool,
) -> Result<(), CliError> {
    if !is_new_instance {
        return units::control(session, "reload", UNIT).await;
    }
    let address = settings.address.to_string();
    // The kernel removes it if this command is killed.
    let lifetime = HOLDER_WAIT.as_secs().to_string();
    units::query(
        "ip",
        &["address", "add", &address, "dev", "lo", "valid_lft", &lifetime, "preferred_lft", "0"],
    )
    .await;
    let reloaded = units::control(session, "reload", UNIT).await;
    sleep(RELOAD_TIME).await;
    let end = Instant::now() + CHECK_WAIT;
    while Instant::now() < end && !interfaces::has_on(&settings.interface, settings.address) {
        sleep(POLL_INTERVAL).await;
    }
    units::query("ip", &["address", "flush", "dev", "lo", "to", &address]).await;
    reloaded
}

/// Waits until one host holds the address, and this host holds it or can take it. Returns the holder's name.
async fn await_holder(
    session: &Session<'_>,
    layout: &Layout,
    record: &Record,
    settings: &Settings,
) -> Result<String, CliError> {
    let address = settings.address;
    let is_drained = drains::drained(&session.client).await.contains_key(&record.name);
    let is_set_up =
        |own: &FloatingAddress| own.can_take || is_drained && own.obstacle() == Some(Obstacle::Unready);
    sleep(RELOAD_TIME).await;
    let mut end = Instant::now() + HOLDER_WAIT;
    loop {
        if settings.on_takeover.is_some() && interfaces::has(address) && takeover::last_exit_code() != Some(0)
        {
            Box::pin(takeover::complete(session, layout)).await?;
            end = Instant::now() + HOLDER_WAIT;
        }
        let reports = vrrp::read_reports(session, address).await.unwrap_or_default();
        let own = reports.connected.get(&record.name).filter(|it| it.guard.is_some());
        let what = match (own, &Vec::from_iter(reports.holding())[..]) {
            (None, _) => "this host's balancer does not report to the registry".to_owned(),
            (Some(own), _) if !is_set_up(own) => {
                format!("this host cannot take {address}: {}", floating::cause(own))
            }
            // The address may have arrived since the look at --on-takeover.
            (_, [name])
                if *name == record.name
                    && settings.on_takeover.is_some()
                    && takeover::last_exit_code() != Some(0) =>
            {
                "--on-takeover has not ended".to_owned()
            }
            (Some(own), [name]) => {
                if is_drained {
                    session.log(
                        "warning: this host is drained, so it takes the address only after `hosts resume`",
                    );
                }
                if own.guard.is_some_and(|it| it.is_cut_off) {
                    session.log(&format!(
                        "warning: this host reaches too few of the other hosts at port {}; if they run, let the firewalls \
                         pass HTTP between the hosts on each network",
                        record.http_port
                    ));
                }
                return Ok((*name).to_owned());
            }
            (_, []) => format!("no host has taken {address}"),
            (_, names) => format!("several hosts hold {address}: {}", names.join(", ")),
        };
        if Instant::now() >= end {
            let hint = "see `journalctl -u flux-float` and `registryctl doctor`".to_owned();
            return Err(CliError::TimedOut { what, hint });
        }
        session.console.progress(&format!("waiting for a host to take {address}"));
        sleep(POLL_INTERVAL).await;
    }
}
