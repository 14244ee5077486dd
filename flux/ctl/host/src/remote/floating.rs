//! The last step of `hosts float --on`, which moves VRRP to the visitors' network.
//!
//! The standbys stop keepalived first, so that the address never has two holders. The holder then changes its network, and
//! the standbys follow it.

use std::net::IpAddr;

use flux_commands::floating;
use flux_records::FloatingAddress;
use flux_records::floating::Network;
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;

use super::protocol::Request;
use super::ssh::{self, Scope};

/// Says what it risks that VRRP stays on the cluster's network, for `reason`.
pub(crate) fn network_warning(address: IpAddr, reason: &str) -> String {
    format!(
        "warning: VRRP stays on the cluster's network, because {reason}. A holder that loses only the visitors' network may \
         therefore keep the address. `registryctl hosts float {address} --on all` moves VRRP once that is possible"
    )
}

/// Does nothing unless the `hosts` have two networks, and run VRRP on the cluster's. `command` is the one that they have run.
pub(super) async fn move_vrrp(
    session: &Session<'_>,
    hosts: &[wire::Host],
    command: &Request,
) -> Result<(), CliError> {
    let all = floating::read(&session.client).await;
    let all = all.map_err(|error| CliError::call("cannot list the balancers", error))?;
    let is_due = |state: &FloatingAddress| {
        state.guard.is_some_and(|it| it.network == Network::Cluster && it.visitors_address.is_some())
    };
    let mut due = all
        .iter()
        .filter(|(_, it)| hosts.iter().any(|host| it.connected.get(&host.name).is_some_and(is_due)));
    let Some((&address, reports)) = due.next() else { return Ok(()) };
    if let Some((name, _)) = reports.all().find(|(name, _)| hosts.iter().all(|host| host.name != **name)) {
        session.log(&network_warning(address, &format!("--on omits {name}")));
        return Ok(());
    }

    let mut hosts = hosts.to_vec();
    hosts.sort_by_key(|host| !reports.holding().contains(&*host.name));
    let mut connections = Box::pin(ssh::connect_all(session, &hosts, Scope::Everything)).await?;
    for connection in &mut connections {
        if let Some(reason) = connection.ask::<Option<String>>(session, &Request::ProbeVrrp).await? {
            session.log(&network_warning(address, &reason));
            return Ok(());
        }
    }
    session.log("moving VRRP to the visitors' network");
    for standby in &mut connections[1..] {
        standby.ask::<()>(session, &Request::StopVrrp).await?;
    }
    // The standbys must start again even if the holder fails.
    let mut result = Ok(());
    for mut connection in connections {
        result = result.and(connection.ask::<String>(session, command).await.map(drop));
        connection.close(session).await;
    }
    result
}
