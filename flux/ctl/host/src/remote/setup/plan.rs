//! Decides what `init --on` makes of each machine. It founds a cluster only if nothing knows of one. Does no I/O.

use std::net::IpAddr;

use flux_input::command;
use flux_session::CliError;
use flux_session::contexts::Context;
use flux_session::registry::host_list::has_role;
use ipnet::IpNet;
use proto::registry::v1 as wire;

use super::network;
use crate::remote::protocol::{Member, Survey};

/// The number of nodes up to which a new host gets one by default, as with `invite`.
const NODES: usize = 3;

/// What a machine is to be.
pub(super) struct Place {
    pub address: IpAddr,
    pub roles: Vec<String>,
    pub step: Step,
}

#[derive(PartialEq, Eq)]
pub(super) enum Step {
    /// It is a host of the cluster.
    Stay,
    Found,
    /// `unfinished` is the name under which the cluster has it from an interrupted `join`.
    Join {
        unfinished: Option<String>,
    },
}

impl Place {
    pub fn has(&self, role: &str) -> bool {
        self.roles.iter().any(|own| own == role)
    }
}

/// Returns the index of the machine that makes the invitations. One with a balancer can pass on that balancer's settings.
pub(super) fn inviting_node(machines: &[(String, Survey)]) -> Option<usize> {
    let lacks_balancer = |index: &usize| {
        !machines[*index].1.member.iter().any(|member| member.roles.iter().any(|role| role == "balancer"))
    };
    (0..machines.len()).filter(|index| machines[*index].1.hosts.is_some()).min_by_key(lacks_balancer)
}

fn cluster_hosts(machines: &[(String, Survey)]) -> Option<&[wire::Host]> {
    machines[inviting_node(machines)?].1.hosts.as_deref()
}

/// Returns a place for each of the `machines`, which have at most one cluster. `roles` and `network` are the flags.
pub(super) fn decide(
    machines: &[(String, Survey)],
    context: Option<&Context>,
    roles: &[String],
    network: Option<IpNet>,
) -> Result<Vec<Place>, CliError> {
    let founder = match cluster_hosts(machines) {
        Some(_) => None,
        None => Some(founder(machines, context)?),
    };
    let hosts = cluster_hosts(machines).unwrap_or_default();
    let mut nodes =
        hosts.iter().filter(|host| has_role(host, "node")).count() + usize::from(founder.is_some());
    let addresses = network::choose(machines, network)?;
    let mut places = Vec::new();
    for (index, ((destination, survey), address)) in machines.iter().zip(addresses).enumerate() {
        let is_listed =
            |member: &&Member| hosts.iter().any(|host| host.name == member.name && is_at(host, address));
        let step = match survey.member.as_ref().filter(is_listed) {
            Some(member) if member.is_complete => {
                places.push(Place { address, roles: member.roles.clone(), step: Step::Stay });
                continue;
            }
            Some(member) => {
                nodes -=
                    hosts.iter().filter(|host| host.name == member.name && has_role(host, "node")).count();
                Step::Join { unfinished: Some(member.name.clone()) }
            }
            None if founder == Some(index) => Step::Found,
            None => {
                // A replacement may have the destination of the old host, and another address.
                let stored = context.iter().flat_map(|context| &context.destinations);
                let former = stored.filter(|(_, stored)| *stored == destination).map(|(address, _)| *address);
                let mut old = former
                    .chain([address])
                    .filter_map(|address| hosts.iter().find(|host| is_at(host, address)));
                if let Some(old) = old.next() {
                    return Err(wiped(destination, old));
                }
                Step::Join { unfinished: None }
            }
        };
        let roles = match step {
            Step::Join { .. } if !roles.is_empty() => roles.to_vec(),
            Step::Join { .. } if nodes >= NODES => ["balancer", "services"].map(str::to_owned).into(),
            _ => ["node", "balancer", "services"].map(str::to_owned).into(),
        };
        let place = Place { address, roles, step };
        nodes += usize::from(place.has("node") && place.step != Step::Found);
        places.push(place);
    }
    Ok(places)
}

/// Returns the index of the machine that creates the cluster, or fails if there is a cluster that does not respond.
fn founder(machines: &[(String, Survey)], context: Option<&Context>) -> Result<usize, CliError> {
    let is_founding = |survey: &Survey| {
        survey.member.as_ref().is_some_and(|member| member.is_founder && !member.is_complete)
    };
    let remedy = "start a majority of its nodes, and add one of them to --on";
    if let Some((destination, _)) =
        machines.iter().find(|(_, survey)| survey.member.is_some() && !is_founding(survey))
    {
        return Err(CliError::TimedOut {
            what: format!("{destination} belongs to a cluster, but no node of that cluster responds"),
            hint: format!("{remedy}; to start over, run `registryctl reset --force` on {destination}"),
        });
    }
    if let Some(Context { name, .. }) = context {
        return Err(CliError::Refused {
            what: format!("the context {name} has a cluster, but no node of that cluster responds"),
            hint: format!(
                "{remedy}; for a new cluster, give --context with a new name, or first run `{logout}`",
                logout = command!("registryctl logout {}", name),
            ),
        });
    }
    Ok(machines.iter().position(|(_, survey)| is_founding(survey)).unwrap_or(0))
}

/// Fails if a new host would have the name of another host. `names` are those of the machines.
pub(super) fn check_names(
    machines: &[(String, Survey)],
    places: &[Place],
    names: &[String],
) -> Result<(), CliError> {
    for (index, name) in names.iter().enumerate() {
        if let Some(other) = names[..index].iter().position(|other| other.eq_ignore_ascii_case(name)) {
            return Err(CliError::Refused {
                what: format!(
                    "{} and {} have the same host name, {name}",
                    machines[other].0, machines[index].0
                ),
                hint: "give each its own with `hostnamectl set-hostname NAME`".to_owned(),
            });
        }
    }
    for (((destination, _), place), name) in machines.iter().zip(places).zip(names) {
        let hosts = cluster_hosts(machines).unwrap_or_default();
        if let Some(old) = hosts.iter().find(|host| host.name.eq_ignore_ascii_case(name))
            && place.step == (Step::Join { unfinished: None })
        {
            return Err(wiped(destination, old));
        }
    }
    Ok(())
}

fn is_at(host: &wire::Host, address: IpAddr) -> bool {
    host.address.parse() == Ok(address)
}

fn wiped(destination: &str, wire::Host { name, address, .. }: &wire::Host) -> CliError {
    CliError::Refused {
        what: format!(
            "{destination} would take the place of the host {name} at {address}, but lacks its files"
        ),
        hint: format!(
            "if that host is lost for good, run `{remove}` and repeat this command; otherwise give the new machine a host \
             name and an address of its own",
            remove = command!("registryctl hosts remove {}", name),
        ),
    }
}
