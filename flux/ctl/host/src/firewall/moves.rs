//! Refuses a change of address after which the firewalls would drop the connections between the hosts.
//!
//! A firewall admits each host at its recorded address, but the kernel chooses the source of a connection by its routes.

use std::collections::BTreeSet;
use std::net::IpAddr;

use flux_client::internal::source_address;
use flux_input::command;
use flux_input::network::is_private;
use flux_session::CliError;
use flux_session::host::layout::Layout;
use ipnet::IpNet;

use super::state::{self, Cluster};

/// A connection between hosts that a firewall would drop.
#[derive(Debug, PartialEq, Eq)]
enum Obstacle {
    /// This host connects to another from this address.
    OwnSource(IpAddr),
    /// The host that has this private address would connect from a public one, which the registry does not know.
    SourceOf(IpAddr),
}

/// Checks the move of this host from `old` to `new`. The networks that it admits are taken to be those of all hosts.
pub(crate) fn check(layout: &Layout, old: IpAddr, new: IpAddr) -> Result<(), CliError> {
    let mut others = state::load::<Cluster>(layout, state::CLUSTER).hosts;
    others.retain(|host| ![old, new].contains(host));
    let source = |host| source_address((host, 1).into());
    let (what, networks) = match find_obstacle(new, &others, &state::allowed(layout)?, source) {
        None => return Ok(()),
        Some(Obstacle::OwnSource(source)) => (
            format!("this host connects to other hosts from {source}, which their firewalls would not admit"),
            source.to_string(),
        ),
        Some(Obstacle::SourceOf(host)) => (
            format!(
                "the host at {host} would connect to {new} from a public address, which the firewall does not admit"
            ),
            "PUBLIC_ADDRESSES".to_owned(),
        ),
    };
    let allow = command!("registryctl hosts firewall --allow {} --on all", networks);
    let hint = format!("run `{allow}`, and repeat the command; use --remove once the move is complete");
    Err(CliError::Refused { what, hint })
}

fn find_obstacle(
    new: IpAddr,
    others: &BTreeSet<IpAddr>,
    allowed: &BTreeSet<IpNet>,
    source: impl Fn(IpAddr) -> Option<IpAddr>,
) -> Option<Obstacle> {
    let is_admitted = |address: &IpAddr| {
        *address == new || is_private(*address) || allowed.iter().any(|network| network.contains(address))
    };
    if let Some(source) = others.iter().copied().filter_map(source).find(|source| !is_admitted(source)) {
        return Some(Obstacle::OwnSource(source));
    }
    let private_host = others.iter().copied().find(|host| is_private(*host));
    private_host.filter(|_| !is_private(new) && allowed.is_empty()).map(Obstacle::SourceOf)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn move_is_refused_only_if_a_host_would_connect_from_an_unknown_public_address() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let own_source = Some(Obstacle::OwnSource(ip("198.18.0.2")));
        // The new address, another host, the source of the connections to it, and the admitted network.
        for (new, other, source, allowed, expected) in [
            ("10.0.0.22", "10.0.0.1", "10.0.0.2", None, &None),
            ("198.18.0.22", "198.18.0.1", "198.18.0.22", None, &None),
            ("198.18.0.22", "198.18.0.1", "198.18.0.2", None, &own_source),
            ("198.18.0.22", "198.18.0.1", "198.18.0.2", Some("198.18.0.0/24"), &None),
            ("10.0.0.2", "198.18.0.1", "198.18.0.2", Some("203.0.113.0/24"), &own_source),
            ("198.18.0.2", "10.0.0.1", "10.0.0.2", None, &Some(Obstacle::SourceOf(ip("10.0.0.1")))),
            ("198.18.0.2", "10.0.0.1", "10.0.0.2", Some("198.18.0.0/24"), &None),
        ] {
            let allowed = BTreeSet::from_iter(allowed.map(|network: &str| network.parse().unwrap()));
            let found = find_obstacle(ip(new), &[ip(other)].into(), &allowed, |_| Some(ip(source)));
            assert_eq!(&found, expected, "{new} beside {other}");
        }
    }
}
