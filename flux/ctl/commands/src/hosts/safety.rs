//! What the site would lose without one host.

use std::collections::{BTreeMap, BTreeSet};

use flux_client::{Instance, Placement, Role, Status};
use flux_records::drain::{FEATURE, HostDrain};
use flux_session::registry::host_list::has_role;
use flux_session::{CliError, Session};
use futures_util::future::join_all;
use proto::registry::v1 as wire;

use super::{call_failed, member};
use crate::{availability, floating};

/// Describes each loss. `own` is the drain of `host`, and `others` are those of the other drained hosts.
pub(super) async fn losses(
    session: &Session<'_>,
    hosts: &[wire::Host],
    host: &wire::Host,
    own: &HostDrain,
    others: &BTreeMap<String, HostDrain>,
) -> Result<Vec<String>, CliError> {
    let (client, failed) =
        (&session.client, |error| call_failed(&format!("cannot drain {}", host.name), error));
    let remaining: Vec<_> =
        hosts.iter().filter(|it| it.name != host.name && !others.contains_key(&it.name)).collect();
    let services = Box::pin(availability::read(session)).await.map_err(failed)?;
    let placements: Vec<Placement> = services.into_values().flat_map(|it| it.placements).collect();
    let instances = Box::pin(client.list(None)).await.map_err(failed)?.value;
    let last = last_copies(&instances, &placements, own, others);
    let mut losses = Vec::from_iter(last.iter().map(|service| {
        format!(
            "{} has the last ready copy of {service}, which is unreachable while the host is drained",
            host.name
        )
    }));

    let members = Box::pin(client.members()).await.map_err(failed)?.value;
    let voters: Vec<_> = members.iter().filter(|it| it.role != Role::Learner).collect();
    if member(host, &members).is_some_and(|node| node.role != Role::Learner) {
        let usable = voters.iter().filter(|it| it.name != host.name && !others.contains_key(&it.name));
        let probes = usable.map(|node| async {
            let Ok(client) = client.for_member(node, session.timeout) else { return false };
            Box::pin(client.status()).await.is_ok_and(|status| status.value.ready)
        });
        let ready = join_all(probes).await.into_iter().filter(|is_ready| *is_ready).count();
        if ready * 2 <= voters.len() {
            losses.push(format!(
                "the registry would have {ready} of {} voters, which is no majority",
                voters.len()
            ));
        }
    }

    let reports = Box::pin(client.reports(None, "")).await.map_err(failed)?;
    let connected = |name: &str| {
        let is_it =
            |it: &wire::Participant| it.name == name && it.state() == wire::participant::State::Connected;
        reports.iter().find(|report| report.participant.as_ref().is_some_and(is_it))
    };
    if let Some(report) = connected(&host.name).filter(|_| has_role(host, "balancer")) {
        if report.reported && !report.features.iter().any(|it| it == FEATURE) {
            losses.push(format!(
                "the balancer of {} is of an earlier release, and would stay in service",
                host.name
            ));
        }
        if !remaining.iter().any(|other| has_role(other, "balancer") && connected(&other.name).is_some()) {
            losses.push(format!("{} has the last balancer", host.name));
        }
    }
    for (address, holders) in floating::read(client).await.map_err(failed)? {
        if holders.candidates.contains(&host.name)
            && !remaining.iter().any(|it| holders.candidates.contains(&it.name))
        {
            losses.push(format!("no other host can take the address {address}"));
        }
    }
    Ok(losses)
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
