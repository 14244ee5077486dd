//! What `hosts drain` works out by itself while the cluster has a node of 0.1.4. Such a leader does not say what would be
//! lost, and overwrites the statuses of the host's instances.

use std::collections::{BTreeMap, BTreeSet};

use flux_client::{Error, Instance, Placement, Status};
use flux_records::drain::HostDrain;
use flux_session::Session;

use crate::availability;

/// Notes in `drain` which instances stay in maintenance, and returns the services whose last copy it covers. `row` is what
/// an earlier drain of the host has left, and `others` are the drains of the other hosts.
pub(super) async fn prepare(
    session: &Session<'_>,
    drain: &mut HostDrain,
    row: Option<&HostDrain>,
    others: &BTreeMap<String, HostDrain>,
) -> Result<Vec<String>, Error> {
    let services = Box::pin(availability::read(session)).await?;
    let placements: Vec<Placement> = services.into_values().flat_map(|it| it.placements).collect();
    let instances = Box::pin(session.client.list(None)).await?.value;
    let is_operators =
        |it: &&Instance| row.is_none_or(|row| !row.holds(&it.service) || row.spared.contains(&it.id));
    let resting =
        instances.iter().filter(|it| it.status == Status::Maintenance && drain.covers(&it.service, &it.host));
    drain.spared = resting.filter(is_operators).map(|it| it.id.clone()).collect();
    Ok(last_copies(&instances, &placements, drain, others).into_iter().map(str::to_owned).collect())
}

/// Returns the services that have a working copy on the host of `own`, and none on a host that is in service.
fn last_copies<'a>(
    instances: &'a [Instance],
    placements: &'a [Placement],
    own: &HostDrain,
    others: &BTreeMap<String, HostDrain>,
) -> BTreeSet<&'a str> {
    let is_failing = |it: &Instance| {
        placements
            .iter()
            .any(|place| place.service == it.service && place.host == it.host && place.ready == 0)
    };
    // An earlier attempt may have put the host's own instances in maintenance.
    let is_in_use = |it: &Instance| {
        it.status == Status::Up
            || it.status == Status::Maintenance
                && own.covers(&it.service, &it.host)
                && !own.spared.contains(&it.id)
    };
    let servers = instances.iter().filter(|it| is_in_use(it) && !it.is_unhealthy() && !is_failing(it));
    let workers = placements.iter().filter(|it| it.worker && it.ready > 0);
    let copies = servers.map(|it| (&it.service, &it.host)).chain(workers.map(|it| (&it.service, &it.host)));
    let (mut here, mut elsewhere) = (BTreeSet::new(), BTreeSet::new());
    for (service, address) in copies {
        if own.covers(service, address) {
            here.insert(service.as_str());
        } else if !others.values().any(|drain| drain.covers(service, address)) {
            elsewhere.insert(service.as_str());
        }
    }
    &here - &elsewhere
}
