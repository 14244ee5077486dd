//! Finds the addresses and names under which a host's instances are registered. The registry compares them as text.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use flux_client::tables::Table;
use flux_client::{Client, Error};
use flux_records::wording::some_of;
use flux_records::{KEY_SEPARATOR, PlacementRow};
use flux_session::Session;
use futures_util::{StreamExt, stream};
use proto::registry::v1 as wire;
use tokio::net::lookup_host;
use tokio::time::{Instant, timeout_at};

use crate::drains;

/// The time for all lookups together. The remaining names count as unresolved.
const LOOKUPS_TIMEOUT: Duration = Duration::from_secs(5);
const LOOKUPS_AT_ONCE: usize = 16;

/// The name of the host that has each address.
type Owners<'a> = BTreeMap<String, &'a str>;

/// Returns those of `host`, and warns of the instances whose host is unknown.
pub(super) async fn of_host(
    session: &Session<'_>,
    hosts: &[wire::Host],
    host: &wire::Host,
) -> Result<BTreeSet<String>, Error> {
    let mut own = BTreeSet::new();
    let mut owners = Owners::new();
    for (address, owner) in known_addresses(&session.client, hosts).await? {
        // Several hosts may have given their services the same address.
        own.extend((owner == host.name).then(|| address.clone()));
        owners.insert(address, owner);
    }

    let instances = Box::pin(session.client.list(None)).await?.value;
    let mut unknown = BTreeSet::from_iter(instances.iter().map(drains::address));
    // A program that is down now may register under the host's name during the drain.
    own.extend((!unknown.contains(host.name.as_str())).then(|| host.name.clone()));
    unknown.retain(|address| !owners.contains_key(*address));
    let end = Instant::now() + LOOKUPS_TIMEOUT;
    let lookups = stream::iter(unknown.clone()).map(|name| async move { (name, resolve(name, end).await) });
    for (name, resolved) in lookups.buffered(LOOKUPS_AT_ONCE).collect::<Vec<_>>().await {
        if let Some(owner) = owner_of(name, &resolved, &owners) {
            unknown.remove(name);
            own.extend((owner == host.name).then(|| name.to_owned()));
        }
    }

    let strays =
        Vec::from_iter(instances.iter().filter(|instance| unknown.contains(drains::address(instance))));
    if !strays.is_empty() {
        session.log(&format!(
            "warning: these instances belong to no known host, and stay in service: {}; if one runs on {}, run \
             `registryctl drain ID --wait` before you stop the host",
            some_of(strays.iter().map(|it| std::fmt::from_fn(|out| write!(out, "{} at {}", it.id, it.url)))),
            host.name
        ));
    }
    Ok(own)
}

/// Returns the hosts' own addresses, and those that their services have from `--host` or `--url`, each with its host's name.
async fn known_addresses<'a>(
    client: &Client,
    hosts: &'a [wire::Host],
) -> Result<Vec<(String, &'a str)>, Error> {
    let placements = Box::pin(client.read_table(Table::Placements, "")).await?.rows;
    let of_services = placements.iter().filter_map(|(key, row)| {
        let (service, address) = key.split_once(KEY_SEPARATOR)?;
        let row = PlacementRow::decode(&row.as_ref()?.value);
        let name = row.host_name(service)?;
        Some((address.to_owned(), hosts.iter().find(|host| host.name == name)?.name.as_str()))
    });
    Ok(of_services.chain(hosts.iter().map(|host| (host.address.clone(), host.name.as_str()))).collect())
}

async fn resolve(name: &str, end: Instant) -> Vec<IpAddr> {
    if Instant::now() >= end {
        return Vec::new();
    }
    match timeout_at(end, lookup_host((name, 0))).await {
        Ok(Ok(addresses)) => addresses.map(|address| address.ip()).collect(),
        _ => Vec::new(),
    }
}

/// Returns the only host to which `name` has `resolved`, or else the host that has this name.
fn owner_of<'a>(name: &str, resolved: &[IpAddr], owners: &Owners<'a>) -> Option<&'a str> {
    let reached = BTreeSet::from_iter(resolved.iter().filter_map(|ip| owners.get(&ip.to_string()).copied()));
    if !reached.is_empty() {
        return reached.first().copied().filter(|_| reached.len() == 1);
    }
    // Debian resolves the machine's own name to 127.0.1.1. Any other longer name may be another machine's.
    let is_local = !resolved.is_empty() && resolved.iter().all(IpAddr::is_loopback);
    let label = name.split('.').next().filter(|_| is_local).unwrap_or(name);
    owners.values().copied().find(|host| host.eq_ignore_ascii_case(name) || host.eq_ignore_ascii_case(label))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_belongs_to_the_one_host_that_it_identifies() {
        let owners = Owners::from([("10.0.0.1".to_owned(), "db"), ("10.0.0.2".to_owned(), "web")]);
        for (name, resolved, expected) in [
            ("DB", "", Some("db")),
            ("db", "203.0.113.1", Some("db")),
            ("db.lan", "127.0.1.1", Some("db")),
            ("shop.lan", "10.0.0.2 fd00::2", Some("web")),
            ("db.lan", "10.0.0.2", Some("web")),
            ("db.example.com", "203.0.113.1", None),
            ("db.example.com", "", None),
            ("all.lan", "10.0.0.1 10.0.0.2", None),
            ("localhost", "127.0.0.1", None),
        ] {
            let resolved = Vec::from_iter(resolved.split_whitespace().map(|ip| ip.parse().unwrap()));
            assert_eq!(owner_of(name, &resolved, &owners), expected, "{name}");
        }
    }
}
