//! Chooses the address at which the other hosts reach each new one. Does no I/O.

use std::collections::BTreeSet;
use std::net::IpAddr;

use flux_session::CliError;
use ipnet::IpNet;

use crate::own_address::OwnAddress;
use crate::remote::protocol::Survey;

pub(super) fn parse(text: &str) -> Result<IpNet, &'static str> {
    text.trim()
        .parse::<IpNet>()
        .map(|network| network.trunc())
        .map_err(|_| "expected a network such as 10.0.0.0/16")
}

/// Returns the private networks on which every machine has an address. Those of IPv6 count only if there is none of IPv4.
pub(super) fn shared(machines: &[(String, Survey)]) -> Vec<IpNet> {
    let all = Vec::from_iter(machines.iter().map(|(_, survey)| candidates(survey, machines)));
    [true, false]
        .map(|is_v4| shared_by(&all, is_v4))
        .into_iter()
        .find(|found| !found.is_empty())
        .unwrap_or_default()
}

fn shared_by(all: &[Vec<OwnAddress>], is_v4: bool) -> Vec<IpNet> {
    let usable = all[0].iter().filter(|own| own.is_private && own.address.is_ipv4() == is_v4);
    let networks = usable.filter_map(|own| IpNet::new(own.address, own.prefix_length).ok());
    // A single address, as of an overlay network, is not a network that a lone host could share later.
    let networks = networks.filter(|network| network.prefix_len() < network.max_prefix_len());
    let is_shared =
        |network: &IpNet| all.iter().all(|own| own.iter().any(|own| network.contains(&own.address)));
    BTreeSet::from_iter(networks.map(|network| network.trunc()).filter(is_shared)).into_iter().collect()
}

/// Returns an address for each machine. A machine that has been set up keeps its own.
pub(super) fn choose(machines: &[(String, Survey)], wanted: Option<IpNet>) -> Result<Vec<IpAddr>, CliError> {
    let all = Vec::from_iter(machines.iter().map(|(_, survey)| candidates(survey, machines)));
    let kept = |index: usize| machines[index].1.member.as_ref().map(|member| member.address);
    // Fails with the index of a machine for which `pick` finds nothing.
    let pick_all = |pick: &dyn Fn(&[OwnAddress]) -> Option<IpAddr>| -> Result<Vec<IpAddr>, usize> {
        all.iter().enumerate().map(|(index, own)| kept(index).or_else(|| pick(own)).ok_or(index)).collect()
    };
    let within =
        |network: IpNet| pick_all(&|own| own.iter().map(|own| own.address).find(|own| network.contains(own)));
    let listing = |index: usize| {
        let own =
            Vec::from_iter(all[index].iter().map(|own| format!("{}/{}", own.address, own.prefix_length)));
        format!(
            "{} has {}",
            machines[index].0,
            if own.is_empty() { "none".to_owned() } else { own.join(", ") }
        )
    };
    if let Some(network) = wanted {
        return within(network).map_err(|index| CliError::Usage {
            what: format!("{} has no address of its own in {network}", machines[index].0),
            hint: format!("give another --network; {}", listing(index)),
        });
    }

    for is_v4 in [true, false] {
        let is_usable = |own: &&OwnAddress| own.is_private && own.address.is_ipv4() == is_v4;
        let shared = shared_by(&all, is_v4);
        // A private address beside the public one leads to the provider's gateway, as the anchor address of DigitalOcean does.
        let is_apart = |own: &&OwnAddress| is_usable(own) && !own.is_on_public_interface;
        // Some clouds give each machine a prefix of its own, or each zone a subnet.
        let chosen = match shared[..] {
            [network] => within(network),
            _ => pick_all(&|own| {
                only(own.iter().filter(is_usable)).or_else(|| only(own.iter().filter(is_apart)))
            }),
        };
        match chosen {
            Ok(addresses) => return Ok(addresses),
            Err(_) if shared.len() > 1 => break,
            Err(_) => {}
        }
    }
    if let [own] = &all[..]
        && let Some(address) =
            only(own.iter().filter(|own| own.address.is_ipv4())).or_else(|| only(own.iter()))
    {
        return Ok(vec![address]);
    }
    let flags = Vec::from_iter(shared(machines).iter().map(|network| format!("--network {network}")));
    let hint = if !flags.is_empty() {
        format!("give {}", flags.join(" or "))
    } else if all.iter().flatten().any(|own| own.is_private) {
        "give --network with a range that has one address of each host, such as 10.0.0.0/8".to_owned()
    } else {
        "give the hosts a private network, or use their public IPv4 addresses with --network 0.0.0.0/0"
            .to_owned()
    };
    Err(CliError::Usage {
        what: format!(
            "cannot tell on which private network the hosts reach each other: {}",
            Vec::from_iter((0..all.len()).map(listing)).join("; ")
        ),
        hint,
    })
}

/// An address that another machine has too is of a network within each of them.
fn candidates(survey: &Survey, machines: &[(String, Survey)]) -> Vec<OwnAddress> {
    let holders = |address: IpAddr| {
        machines
            .iter()
            .filter(|(_, other)| other.addresses.iter().any(|theirs| theirs.address == address))
            .count()
    };
    let is_candidate = |own: &&OwnAddress| match &survey.member {
        Some(member) => own.address == member.address,
        None => holders(own.address) == 1,
    };
    survey.addresses.iter().filter(is_candidate).copied().collect()
}

fn only<'a>(mut addresses: impl Iterator<Item = &'a OwnAddress>) -> Option<IpAddr> {
    addresses.next().filter(|_| addresses.next().is_none()).map(|own| own.address)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each machine is a list of addresses with their prefix lengths. A `+` marks one on the interface of the public address.
    fn chosen(machines: &[&str], wanted: Option<&str>) -> String {
        let address = |text: &str| {
            let network: IpNet = text.trim_start_matches('+').parse().unwrap();
            let is_private = !text.starts_with("203.") && !text.starts_with("2001:");
            OwnAddress {
                address: network.addr(),
                prefix_length: network.prefix_len(),
                is_private,
                is_on_public_interface: text.starts_with('+'),
            }
        };
        let survey =
            |text: &str| Survey { addresses: text.split(' ').map(address).collect(), ..Survey::default() };
        let machines =
            Vec::from_iter(machines.iter().zip('a'..).map(|(text, name)| (name.to_string(), survey(text))));
        match choose(&machines, wanted.map(|text| parse(text).unwrap())) {
            Ok(addresses) => Vec::from_iter(addresses.iter().map(IpAddr::to_string)).join(" "),
            Err(error) => {
                let (_, what, hint) = error.explain(&[]);
                format!("{what}; {hint}")
            }
        }
    }

    #[test]
    fn only_an_unambiguous_private_network_is_chosen_without_the_flag() {
        let two_networks = ["10.0.0.1/24 10.1.0.1/24", "10.1.0.2/24 10.0.0.2/24"];
        let public = ["203.0.113.1/24", "203.0.113.2/24"];
        for (machines, wanted, expected) in [
            (
                &["203.0.113.1/24 10.0.0.1/24 100.64.0.7/32", "100.64.0.9/32 10.0.0.2/24"][..],
                None,
                "10.0.0.1 10.0.0.2",
            ),
            (&["203.0.113.1/32 10.0.0.1/32", "10.0.0.2/32 2001:db8::2/64"], None, "10.0.0.1 10.0.0.2"),
            (&["10.0.1.5/24 172.17.0.1/16", "10.0.2.5/24 172.17.0.1/16"], None, "10.0.1.5 10.0.2.5"),
            (&["203.0.113.1/24 fd00::1/64", "203.0.113.2/24 fd00::2/64"], None, "fd00::1 fd00::2"),
            (&["203.0.113.1/24 2001:db8::1/64"], None, "203.0.113.1"),
            (&["203.0.113.1/24 10.0.0.1/32"], None, "10.0.0.1"),
            (&["203.0.113.1/24 +10.19.0.5/16 10.110.0.2/20"], None, "10.110.0.2"),
            (
                &["203.0.113.1/24 +10.19.0.5/16 10.110.0.2/20", "+10.20.0.6/16 10.120.0.2/20"],
                None,
                "10.110.0.2 10.120.0.2",
            ),
            (&two_networks, None, "cannot tell"),
            (&two_networks, Some("10.1.0.1/16"), "10.1.0.1 10.1.0.2"),
            (&two_networks, Some("10.2.0.0/16"), "a has no address"),
            (&public, None, "cannot tell"),
            (&public, Some("0.0.0.0/0"), "203.0.113.1 203.0.113.2"),
        ] {
            let result = chosen(machines, wanted);
            assert!(result.starts_with(expected), "{machines:?} {wanted:?}: {result}");
        }
        assert!(chosen(&two_networks, None).ends_with("give --network 10.0.0.0/24 or --network 10.1.0.0/24"));
    }
}
