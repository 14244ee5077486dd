//! Keeps public addresses outside the cluster from the automatic ports of copies, and from the ports of internal services.
//!
//! | Module | Job |
//! |---|---|
//! | `command` | `hosts firewall`, which admits further networks |
//! | `server` | `flux-firewall.service`, which supervisors tell of each port before a program listens there |
//! | `trial` | Finding the callers that an upgrade would shut out |
//! | `moves` | Refusing a change of address with which the hosts would shut each other out |
//! | `ports` | Which ports are closed, and for how long |
//! | `table` | The nftables table |
//! | `state` | The files |

pub(crate) mod command;
pub(crate) mod moves;
mod ports;
pub(crate) mod server;
pub(crate) mod state;
mod table;
pub(crate) mod trial;

use std::ops::RangeInclusive;
use std::time::Duration;

use flux_commands::doctor::HostFinding;
use flux_input::network::is_private;
use flux_session::host::layout::{self, Layout};
use flux_session::{CliError, Session};
use flux_supervisor::firewall::{self, CopyPort, Request};
use tokio::time::sleep;

use self::state::{Cluster, Status};
use crate::config::record::Record;
use crate::servers::start;
use crate::service;
use crate::system::changes::Changes;
use crate::system::units;

pub(crate) const UNIT: &str = "flux-firewall.service";
/// Stopping it deletes the table.
pub(crate) const SOCKET_UNIT: &str = "flux-firewall.socket";

/// How long a host may take to read the list of hosts, and to apply it.
const APPLY_TIME: Duration = Duration::from_secs(2);

/// The step of `init` and `join`. A new host with a public address also waits until the other hosts have admitted it.
pub(crate) async fn set_up(
    session: &mut Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    record: &Record,
) -> Result<(), CliError> {
    if !layout.is_system {
        return Ok(());
    }
    layout.connect(session, &layout.endpoints()?)?;
    start::reload_units().await?;
    enable(session, layout, changes).await?;
    if record.is_joining() && !is_private(record.address) {
        session.console.progress("waiting for the firewalls of the other hosts to admit this one");
        let cluster = Box::pin(Cluster::fetch(&session.client)).await.unwrap_or_default();
        sleep(cluster.poll_interval() + APPLY_TIME).await;
    }
    Ok(())
}

/// Starts the firewall now and at every boot, and closes the ports of the copies that run.
pub(crate) async fn enable(
    session: &Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
) -> Result<(), CliError> {
    changes.remove_on_failure(state::STATE_DIRECTORY);
    // Without the list of hosts, closing the port of a running copy would shut out their balancers.
    if !running_ports(layout).await.is_empty() && !units::is_active(UNIT).await {
        changes.directory(state::STATE_DIRECTORY, 0o755, None, None)?;
        state::save(layout, state::CLUSTER, &Cluster::require(session).await?)?;
    }
    start::enable(session, changes, SOCKET_UNIT).await?;
    start::enable(session, changes, UNIT).await?;
    if let Some(why) = close_running(layout).await? {
        session.log(&format!("warning: the ports of services are open to the public: {why}"));
    }
    Ok(())
}

/// Tells the firewall of the copies that started without it. Returns why their ports stay open.
pub(crate) async fn close_running(layout: &Layout) -> Result<Option<String>, CliError> {
    let request = Request { starting: None, running: running_ports(layout).await };
    Ok(firewall::call(&request).await?.and_then(|response| response.warning))
}

/// Returns the ports on which copies listen. Any user can claim a port, so only the kernel's ephemeral ones count as automatic.
async fn running_ports(layout: &Layout) -> Vec<CopyPort> {
    let (mut ports, automatic) = (service::ports::running(layout).await, ephemeral_ports(layout));
    for port in firewall::claimed_ports() {
        if automatic.contains(&port) && ports.iter().all(|fixed| fixed.port != port) {
            ports.push(CopyPort { port, service: String::new(), is_private: true });
        }
    }
    let listeners = firewall::listeners_by_port();
    ports.retain(|copy| listeners.contains_key(&copy.port));
    ports
}

fn ephemeral_ports(layout: &Layout) -> RangeInclusive<u16> {
    let read = || {
        let text = layout.read("proc/sys/net/ipv4/ip_local_port_range").ok()??;
        let (first, last) = text.trim().split_once('\t')?;
        Some(first.parse().ok()?..=last.parse().ok()?)
    };
    read().unwrap_or(32_768..=60_999)
}

/// Returns what `doctor` reports: a problem if this host has a public address, and a port is not closed to it.
pub(crate) async fn examine(layout: &Layout) -> Option<HostFinding> {
    if !layout.is_system || !layout.has(layout::RECORD) {
        return None;
    }
    let address = table::public_address()?;
    let problem = |why: &str, remedy: &str| {
        let message = format!("the public can connect to the ports of services at {address}, because {why}");
        Some(HostFinding::problem(message, remedy.to_owned()))
    };
    if !units::is_active(UNIT).await {
        return problem(&format!("{UNIT} does not run"), "run `registryctl upgrade`, which starts it");
    }
    let running = running_ports(layout).await;
    let status: Status = state::load(layout, state::STATUS);
    if let Some(why) = &status.failure {
        return problem(
            why,
            "run `apt-get install nftables`; if it is installed, see `journalctl -u flux-firewall`",
        );
    }
    let open = running.iter().find(|copy| copy.is_private && !status.ports.knows(copy.port))?;
    problem(
        &format!("the copy on port {} started without the firewall", open.port),
        "run `registryctl upgrade`, which closes its port",
    )
}
