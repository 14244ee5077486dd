//! The list of the cluster's hosts.

use flux_client::Error;
use futures_util::future::LocalBoxFuture;
use proto::registry::v1 as wire;

use crate::{CliError, Session};

/// Returns each host's name, address, roles and services, for which the grant `read` is enough.
pub fn fetch_brief<'a>(session: &'a Session<'_>) -> LocalBoxFuture<'a, Result<Vec<wire::Host>, Error>> {
    Box::pin(async move {
        let request = wire::ListHostsRequest { brief: true, ..Default::default() };
        Ok(Box::pin(session.call(request)).await?.value.hosts)
    })
}

/// Returns the state of each host, or none if the registry cannot be asked.
pub fn states<'a>(session: &'a Session<'_>) -> LocalBoxFuture<'a, Vec<wire::HostStatus>> {
    Box::pin(async move {
        let request = wire::ListHostsRequest { brief: true, states: true };
        Box::pin(session.call(request)).await.map(|answer| answer.value.states).unwrap_or_default()
    })
}

/// Returns the host with this name or address.
pub fn find<'a>(hosts: &'a [wire::Host], name: &str) -> Result<&'a wire::Host, CliError> {
    let host = hosts.iter().find(|host| host.name.eq_ignore_ascii_case(name));
    host.or_else(|| hosts.iter().find(|host| host.address == name)).ok_or_else(|| CliError::NotFound {
        what: format!("there is no host {:?}", name.chars().take(48).collect::<String>()),
        hint: "`registryctl hosts` lists the hosts, and `registryctl hosts revoke ID` revokes an invitation"
            .to_owned(),
    })
}

/// Returns whether `role` is among the roles of `host`.
pub fn has_role(host: &wire::Host, role: &str) -> bool {
    host.roles.iter().any(|own| own == role)
}
