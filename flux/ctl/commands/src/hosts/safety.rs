//! What the site would lose without one host.

use std::collections::BTreeMap;

use flux_client::{ParticipantState, Role};
use flux_records::drain::HostDrain;
use flux_session::registry::host_list::has_role;
use flux_session::{CliError, Session};
use futures_util::future::join_all;
use proto::registry::v1 as wire;
use wire::loss::Need;

use super::{call_failed, member};
use crate::drains::Rows;
use crate::{floating, losses, peer_view};

/// Why a host should not be drained, and what to do first.
pub(super) struct Objection {
    pub what: String,
    pub remedy: &'static str,
}

const OTHER_HOST: &str = "resume, repair or add another host";
const SWITCHOVER: &str =
    "let an instance on another host take that traffic, as a switchover does for a database's primary";

/// Lists what the site would lose if `host` got the row `own`.
pub(super) async fn objections(
    session: &Session<'_>,
    hosts: &[wire::Host],
    host: &wire::Host,
    own: &HostDrain,
    rows: &Rows,
) -> Result<Vec<Objection>, CliError> {
    let failed = |error| call_failed(&format!("cannot drain {}", host.name), error);
    let mut others = rows.drained();
    others.remove(&host.name);
    let last_copy = |service: &str| Objection {
        what: format!(
            "{} has the last ready copy of {service}, which is unreachable while the host is drained",
            host.name
        ),
        remedy: OTHER_HOST,
    };
    let mut objections = Vec::new();
    let losses = losses::read(session, None, own.addresses.clone()).await.map_err(failed)?;
    let is_lost = |service: &str| losses.iter().any(|it| it.service == service && it.need() == Need::Service);
    for loss in &losses {
        let remedy = match loss.need() {
            // A scheduler runs only once, so each drain of its host would need --force, which waives every other check.
            Need::Jobs => {
                session.log(&format!(
                    "warning: {} has the last worker of {}, whose jobs wait while the host is stopped",
                    host.name, loss.service
                ));
                continue;
            }
            Need::Service => {
                objections.push(last_copy(&loss.service));
                continue;
            }
            _ if is_lost(&loss.service) => continue,
            Need::Route => SWITCHOVER,
            Need::HeldRequests => "wait for the end of the deploy or restart",
            _ => OTHER_HOST,
        };
        objections.push(Objection { what: format!("{}: {}", loss.service, loss.problem), remedy });
    }
    let servers = Box::pin(server_losses(session, hosts, host, &others)).await?;
    objections.extend(servers.into_iter().map(|what| Objection { what, remedy: OTHER_HOST }));
    Ok(objections)
}

/// Describes what the registry and the entry of the site would lose. `others` are the drains of the other hosts.
async fn server_losses(
    session: &Session<'_>,
    hosts: &[wire::Host],
    host: &wire::Host,
    others: &BTreeMap<String, HostDrain>,
) -> Result<Vec<String>, CliError> {
    let client = &session.client;
    let failed = |error| call_failed(&format!("cannot drain {}", host.name), error);
    let remaining: Vec<_> =
        hosts.iter().filter(|it| it.name != host.name && !others.contains_key(&it.name)).collect();
    let mut losses = Vec::new();
    let answer = Box::pin(client.members()).await.map_err(failed)?;
    let (cluster_id, members) = (answer.cluster_id, answer.value);
    let voters: Vec<_> = members.iter().filter(|it| it.role != Role::Learner).collect();
    if member(host, &members).is_some_and(|node| node.role != Role::Learner) {
        let usable = voters.iter().filter(|it| it.name != host.name && !others.contains_key(&it.name));
        let probes = usable.map(|node| Box::pin(peer_view::is_ready(session, &cluster_id, node)));
        let ready = join_all(probes).await.into_iter().filter(|is_ready| *is_ready).count();
        if ready * 2 <= voters.len() {
            losses.push(format!(
                "the registry would have {ready} of {} voters, which is no majority",
                voters.len()
            ));
        }
    }

    let roster = Box::pin(client.participants()).await.map_err(failed)?.value;
    let is_connected = |name: &str| {
        roster.iter().any(|balancer| balancer.name == name && balancer.state == ParticipantState::Connected)
    };
    let has_balancer = |host: &wire::Host| has_role(host, "balancer") && is_connected(&host.name);
    if has_balancer(host) && !remaining.iter().any(|other| has_balancer(other)) {
        losses.push(format!("{} has the last balancer", host.name));
    }
    for (address, holders) in floating::read(client).await.map_err(failed)? {
        let candidates = holders.candidates();
        let is_needed = candidates.contains(&*host.name) || holders.holding().contains(&*host.name);
        if is_needed && !remaining.iter().any(|it| candidates.contains(&*it.name)) {
            losses.push(format!("no other host can take the address {address}"));
        }
    }
    Ok(losses)
}
