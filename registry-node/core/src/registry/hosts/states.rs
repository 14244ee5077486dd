//! Which servers each host should run, and the state that the leader derives from that.

use proto::registry::v1::{self as pb, host_status::State};
use registry_catalog::Catalog;
use registry_deploys::host_states::{ExpectedHost, HostReport, Liveness};
use tokio::time::Instant;

use super::{
    nodes::Nodes,
    rows::{self, BALANCER, HOST, HostRow, INTERNAL},
};
use crate::{
    access::Need,
    leader::{Call, Response},
    registry::{Caller, Core, Error, Registry, unexpected},
};

/// Returns the hosts. One whose balancer has been removed lacks that role.
pub(super) fn listed(catalog: &Catalog) -> impl Iterator<Item = HostRow> {
    rows::all::<HostRow>(catalog, HOST).map(|mut row| {
        if row.is_balancer_removed && !is_on_roster(catalog, &row.host.name) {
            row.host.roles.retain(|role| role != BALANCER && role != INTERNAL);
        }
        row
    })
}

fn is_on_roster(catalog: &Catalog, name: &str) -> bool {
    catalog.roster().iter().any(|(_, participant)| participant.name == name && participant.service.is_none())
}

impl Core {
    pub(in crate::registry) fn has_host(&self, name: &str) -> bool {
        self.watchable.read(|catalog| rows::get::<HostRow>(catalog, &format!("{HOST}{name}")).is_some())
    }

    fn expected_hosts(&self) -> Vec<ExpectedHost> {
        let nodes = Nodes::of(self);
        let expect = |row: HostRow| ExpectedHost {
            node_id: nodes.has_member(&row).then_some(row.host.node_id),
            has_balancer: rows::has(&row.host.roles, BALANCER) || rows::has(&row.host.roles, INTERNAL),
            name: row.host.name,
            address: row.host.address,
        };
        self.watchable.read(|catalog| listed(catalog).map(expect).collect())
    }

    /// Asks the leader.
    pub(super) async fn host_states(&self) -> Result<Vec<pb::HostStatus>, Error> {
        let hosts = self.expected_hosts();
        if hosts.is_empty() {
            return Ok(Vec::new());
        }
        match self.ask_leader(Call::HostStates(hosts), Instant::now(), &mut false).await? {
            (_, Response::HostStates(reports)) => Ok(reports.into_iter().map(status).collect()),
            _ => Err(unexpected()),
        }
    }
}

impl Registry {
    /// Returns the states for the metrics. The list is empty unless this node is the leader.
    pub fn own_host_states(&self) -> Vec<HostReport> {
        let Ok(core) = self.authorize("metrics", Need::Monitor) else { return Vec::new() };
        core.deploys.coordinator.own_host_states(&core.expected_hosts()).unwrap_or_default()
    }

    /// Records whether the host `name` is still meant to have a balancer, after an operator has removed it or it has joined.
    pub(in crate::registry) async fn record_balancer_role(
        &self,
        core: &Core,
        name: &str,
        caller: &Caller,
    ) -> Result<(), Error> {
        let key = format!("{HOST}{name}");
        let decide = |catalog: &Catalog| {
            let is_balancer_removed = !is_on_roster(catalog, name);
            let outdated = rows::get::<HostRow>(catalog, &key)
                .filter(|(row, _)| row.is_balancer_removed != is_balancer_removed);
            let write = outdated.map(|(row, mod_rev)| {
                rows::put(key.as_str(), &HostRow { is_balancer_removed, ..row }, mod_rev)
            });
            Ok(((), Vec::from_iter(write)))
        };
        self.update_hosts(core, "set_balancer_role", caller, decide).await
    }
}

fn status(report: HostReport) -> pb::HostStatus {
    let mut status = pb::HostStatus::default();
    status.set_state(match report.state {
        Liveness::Unknown => State::Unspecified,
        Liveness::Up => State::Up,
        Liveness::Degraded => State::Degraded,
        Liveness::Down => State::Down,
        Liveness::Drained => State::Drained,
        Liveness::Off => State::Off,
    });
    status.name = report.name;
    status.silent = report.silent;
    status.addresses.extend(report.addresses);
    status.may_be_absent = report.may_be_absent;
    status
}
