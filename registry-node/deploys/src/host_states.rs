//! Derives one state for each host, from what the leader hears of its node, its balancer and its supervisors. The types travel
//! between nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use flux_records::{KEY_SEPARATOR, PlacementRow, drain::HostDrain};
use registry_catalog::{Catalog, tables::Table};
use serde::{Deserialize, Serialize};

use crate::{
    barriers::Tracker,
    engine::{Engine, VANISHED_AFTER},
};

/// How long a drained host may be absent, as for a reboot, before that is a problem.
const ABSENCE_MAX: Duration = Duration::from_mins(30);

/// The number of services that [`HostReport::silent`] names.
const NAMED_MAX: usize = 3;

/// A host, and the servers that it should run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ExpectedHost {
    /// Its name, which is also that of its balancer.
    pub name: String,
    /// Its address.
    pub address: String,
    /// The id of its node, if that is a member.
    pub node_id: Option<u64>,
    /// Whether it should run a balancer.
    pub has_balancer: bool,
}

/// The state of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Liveness {
    /// It runs nothing that reports, or the leader is new.
    Unknown,
    /// All of its programs report.
    Up,
    /// Some of them are silent.
    Degraded,
    /// All of them are silent.
    Down,
    /// It is drained, and is not known to be off.
    Drained,
    /// It is drained, and all of its programs are silent.
    Off,
}

/// What the leader knows about one host.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HostReport {
    /// Its name.
    pub name: String,
    /// Its state.
    pub state: Liveness,
    /// Names the programs that are silent, or is empty.
    pub silent: String,
    /// Its address, and those of its placements.
    pub addresses: BTreeSet<String>,
    /// Whether it is drained, and the drain or its absence began less than 30 minutes ago.
    pub may_be_absent: bool,
}

/// What the leader has heard.
pub struct Hearing<'a> {
    /// The catalog.
    pub catalog: &'a Catalog,
    /// The balancers.
    pub tracker: &'a Tracker,
    /// The supervisors.
    pub engine: &'a Engine,
    /// The time since each node last responded to this leader, if it ever has.
    pub nodes: &'a BTreeMap<u64, Duration>,
    /// The present time.
    pub now: Instant,
    /// The same as a Unix time.
    pub now_ms: u64,
}

impl<'a> Hearing<'a> {
    /// Describes `hosts`, in their order.
    pub fn describe(&self, hosts: &[ExpectedHost]) -> Vec<HostReport> {
        let balancers = self.tracker.heard_balancers(VANISHED_AFTER, self.now);
        let supervisors = self.engine.heard_supervisors();
        let describe = |(host, placements): (&ExpectedHost, Vec<(&str, &str)>)| {
            let hears_node =
                host.node_id.map(|id| self.nodes.get(&id).is_some_and(|silence| *silence < VANISHED_AFTER));
            let hears_balancer = host.has_balancer.then(|| balancers.contains(host.name.as_str()));
            let lacking = placements.iter().filter(|placement| !supervisors.contains(placement));
            let lacking = Vec::from_iter(lacking.map(|(service, _)| *service));
            let is_heard =
                [hears_node, hears_balancer].contains(&Some(true)) || lacking.len() < placements.len();

            let mut silent = Vec::new();
            if !self.engine.is_new() {
                silent.extend((hears_node == Some(false)).then(|| "its node".to_owned()));
                silent.extend((hears_balancer == Some(false)).then(|| "its balancer".to_owned()));
                silent.extend(name_supervisors(&lacking));
            }
            let drain = self.drain(host);
            let state = match (is_heard, silent.is_empty()) {
                (false, false) if drain.is_some() => Liveness::Off,
                _ if drain.is_some() => Liveness::Drained,
                (false, false) => Liveness::Down,
                (false, true) => Liveness::Unknown,
                (true, false) => Liveness::Degraded,
                (true, true) => Liveness::Up,
            };
            let addresses = placements.iter().map(|(_, address)| *address).chain([host.address.as_str()]);
            HostReport {
                name: host.name.clone(),
                state,
                silent: match silent.split_last() {
                    Some((last, others)) if !others.is_empty() => format!("{} and {last}", others.join(", ")),
                    _ => silent.concat(),
                },
                addresses: addresses.map(str::to_owned).collect(),
                may_be_absent: drain.is_some_and(|drain| self.absence(host, &drain) < ABSENCE_MAX),
            }
        };
        hosts.iter().zip(self.placements(hosts)).map(describe).collect()
    }

    /// Returns the service and the address of each host's placements.
    fn placements(&self, hosts: &[ExpectedHost]) -> Vec<Vec<(&'a str, &'a str)>> {
        let by_name = BTreeMap::from_iter(hosts.iter().map(|host| host.name.as_str()).zip(0usize..));
        let by_address = BTreeMap::from_iter(hosts.iter().map(|host| host.address.as_str()).zip(0usize..));
        let mut placements = vec![Vec::new(); hosts.len()];
        for (key, row) in self.catalog.table(Table::Placements).with_prefix("") {
            let Some((service, address)) = key.split_once(KEY_SEPARATOR) else { continue };
            let by_token = || by_name.get(PlacementRow::decode(&row.value).host_name(service)?).copied();
            if let Some(index) = by_address.get(address).copied().or_else(by_token) {
                placements[index].push((service, address));
            }
        }
        placements
    }

    fn drain(&self, host: &ExpectedHost) -> Option<HostDrain> {
        let row = self.catalog.table(Table::Pauses).get(&HostDrain::key(&host.name))?;
        Some(HostDrain::decode(&row.value)).filter(HostDrain::is_drained)
    }

    /// Returns the time since the drain, or since the host's balancer last stopped or started if that is later. Both are
    /// replicated, so an election does not start the time again.
    fn absence(&self, host: &ExpectedHost, drain: &HostDrain) -> Duration {
        let own = self.catalog.roster().iter().filter(|(_, participant)| participant.name == host.name);
        let changes = own.filter_map(|(_, balancer)| Some(balancer.presence.as_ref()?.since.at_ms));
        Duration::from_millis(self.now_ms.saturating_sub(changes.fold(drain.at_ms, u64::max)))
    }
}

fn name_supervisors(services: &[&str]) -> Option<String> {
    Some(match services.len() {
        0 => return None,
        1 => format!("the supervisor of {}", services[0]),
        2..=NAMED_MAX => format!("the supervisors of {}", services.join(", ")),
        count => format!("{count} supervisors"),
    })
}
