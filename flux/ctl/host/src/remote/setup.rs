//! `init --on`, which makes a cluster of several machines, or adds machines to one. It keeps no state: the machines show what
//! is left to do.
//!
//! | Module | Job |
//! |---|---|
//! | `plan` | Decides what each machine becomes, or refuses |
//! | `network` | Chooses the machines' addresses |
//! | `access` | Stores the context and the backup key |

mod access;
mod network;
mod plan;

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use clap::Args;
use flux_commands::doctor::{self, Doctor};
use flux_session::contexts::{self, Context};
use flux_session::{CliError, Session};
use ipnet::IpNet;

use self::plan::{Place, Step};
use super::package::Package;
use super::protocol::{OpenPorts, Request, SentInit, SetupStep, Survey};
use super::ssh::{Connection, SERVER, Scope};

// The flags of `init --on` that stay on this machine.
#[derive(Debug, Args)]
pub(crate) struct SetupFlags {
    /// With --on, install this Debian package of flux on the hosts that are not yet part of the cluster.
    #[arg(long, value_name = "FILE", requires = "on")]
    pub(super) package: Option<PathBuf>,
    /// With --on, the network on which the hosts reach each other, such as 10.0.0.0/16 [default: the private one that they
    /// share].
    #[arg(long, value_name = "CIDR", requires = "on", value_parser = network::parse)]
    network: Option<IpNet>,
    /// With --on, the roles of the hosts that join, with commas, as for `invite` [default: balancer and services, and node
    /// until the cluster has three].
    #[arg(long, value_delimiter = ',', requires = "on", value_parser = ["node", "balancer", "services", "internal"])]
    roles: Vec<String>,
}

/// The machines that the command has looked at. Both lists have the same order.
#[derive(Default)]
struct Machines {
    connections: Vec<Connection>,
    /// Each destination with what it has.
    surveys: Vec<(String, Survey)>,
}

/// Sets up the machines at `destinations` with the `words` of `init`. `name` is that of the context, if the user has given one.
pub(super) async fn run(
    session: &mut Session<'_>,
    destinations: &[String],
    flags: &SetupFlags,
    words: &[String],
    name: Option<&str>,
) -> Result<(), CliError> {
    let package = flags.package.as_deref().map(Package::open).transpose()?;
    let init = &SentInit { words: words.to_vec(), acme_ca_pem: read_acme_ca(words)? };
    // This fails now if there is no place for the context.
    let new_name = name.map_or_else(contexts::free_name, |name| Ok(name.to_owned()))?;
    let mut machines = Machines::default();
    for destination in parse_destinations(destinations)? {
        Box::pin(machines.look(session, &destination, package.as_ref())).await?;
    }
    let (context, places) = Box::pin(machines.prepare(session, flags, init, name, package.as_ref()))
        .await
        .map_err(|error| conclude(session, error, "no host was changed"))?;

    if places.iter().any(|place| place.step == Step::Found) && !contexts::all().is_empty() {
        session.log("this is a new cluster; to add hosts to an existing one, list one of its hosts too, or give its --context");
    }
    let entered = Box::pin(machines.enter(session, &places, flags, init)).await;
    let node =
        entered.map_err(|error| conclude(session, error, "repeat the command, which skips what is done"))?;
    let name = context.as_ref().map_or(new_name, |context| context.name.clone());
    Box::pin(access::store(session, &mut machines, &places, node, name, context)).await?;
    for connection in &mut machines.connections {
        connection.close(session).await;
    }
    doctor::run(session, &Doctor::default(), Vec::new()).await
}

/// Writes `error`, and then what it means for the hosts.
fn conclude(session: &Session<'_>, error: CliError, consequence: &str) -> CliError {
    let (code, _) = session.log_error(error);
    session.log(consequence);
    CliError::Exit(code)
}

/// Reads the file that `--acme-ca-file` names among the `words` of `init`. An absolute path that this machine lacks is one on the first
/// host.
fn read_acme_ca(words: &[String]) -> Result<Option<String>, CliError> {
    let separate = words.windows(2).find(|pair| pair[0] == "--acme-ca-file").map(|pair| pair[1].as_str());
    let given = separate.or_else(|| words.iter().find_map(|word| word.strip_prefix("--acme-ca-file=")));
    given.map(Path::new).filter(|path| path.is_relative() || path.exists()).map(acme_ca_pem).transpose()
}

/// Returns only the certificates of the file that `--acme-ca-file` names.
pub(crate) fn acme_ca_pem(path: &Path) -> Result<String, CliError> {
    let certificates = flux_tls::pem::certificates(path).map_err(|error| CliError::Usage {
        what: format!("invalid --acme-ca-file: {error}"),
        hint: String::new(),
    })?;
    Ok(certificates.iter().map(|der| flux_tls::pem::encode_certificate(der)).collect())
}

fn parse_destinations(given: &[String]) -> Result<Vec<String>, CliError> {
    let mut all = Vec::new();
    for text in given {
        let parsed = match flux_session::ssh::destination(text) {
            Ok(word) if word == "all" => Err("name each machine as `ssh` takes it, such as root@203.0.113.1"),
            parsed => parsed,
        };
        let destination = parsed.map_err(|hint| CliError::Usage {
            what: format!("`init --on` cannot use {text:?}"),
            hint: hint.to_owned(),
        })?;
        if !all.contains(&destination) {
            all.push(destination);
        }
    }
    Ok(all)
}

impl Machines {
    async fn ask<T: serde::de::DeserializeOwned>(
        &mut self,
        session: &Session<'_>,
        index: usize,
        step: SetupStep,
    ) -> Result<T, CliError> {
        Box::pin(self.connections[index].ask(session, &Request::Setup(step))).await
    }

    /// Connects to a machine, and adds it.
    async fn look(
        &mut self,
        session: &Session<'_>,
        destination: &str,
        package: Option<&Package<'_>>,
    ) -> Result<(), CliError> {
        let mut connection = match package {
            Some(package) => package.connect(session, destination, destination).await?,
            None => Connection::open(session, destination, destination, SERVER, Scope::Setup).await?,
        };
        let survey = connection.ask(session, &Request::Setup(SetupStep::Look)).await?;
        connection.is_greeted = true;
        self.connections.push(connection);
        self.surveys.push((destination.to_owned(), survey));
        Ok(())
    }

    /// Makes every check, and returns the cluster's context if it has one, and each machine's place.
    async fn prepare(
        &mut self,
        session: &Session<'_>,
        flags: &SetupFlags,
        init: &SentInit,
        name: Option<&str>,
        package: Option<&Package<'_>>,
    ) -> Result<(Option<Context>, Vec<Place>), CliError> {
        let (context, listed) = (access::context_of(&self.surveys, name)?, self.surveys.len());
        if let Some(context) = &context {
            Box::pin(self.find_node(session, context, package)).await;
        }
        let network = match flags.network {
            None => Box::pin(self.find_network(session)).await?,
            given => given,
        };
        let places = plan::decide(&self.surveys, context.as_ref(), &flags.roles, network)?;
        let mut names = Vec::new();
        for (index, Place { address, roles, step }) in places.iter().enumerate() {
            let check = SetupStep::Check {
                init: init.clone(),
                address: *address,
                roles: roles.clone(),
                is_listed: index < listed,
                is_founder: *step == Step::Found,
            };
            names.push(self.ask(session, index, check).await?);
            if package.is_some() && *step != Step::Stay {
                self.connections[index].ask::<()>(session, &Request::CheckPackage).await?;
            }
        }
        plan::check_names(&self.surveys, &places, &names)?;
        Box::pin(self.check_firewalls(session, &places)).await?;
        for (((destination, _), place), name) in self.surveys.iter().zip(&places).zip(names) {
            let action = match place.step {
                Step::Stay => "is already",
                Step::Found => "creates the cluster as",
                Step::Join { .. } => "joins as",
            };
            session.log(&format!(
                "{destination} {action} {name} at {}, with the roles {}",
                place.address,
                place.roles.join(", ")
            ));
        }
        Ok((context, places))
    }

    /// Adds a node of the context's cluster, unless one of the machines is a node that responds.
    async fn find_node(&mut self, session: &Session<'_>, context: &Context, package: Option<&Package<'_>>) {
        for destination in context.destinations.values() {
            if self.surveys.iter().any(|(_, survey)| survey.hosts.is_some()) {
                return;
            }
            if self.surveys.iter().any(|(known, _)| known == destination) {
                continue;
            }
            let mut other = Machines::default();
            // The plan reports it if no node is found.
            if other.look(session, destination, package).await.is_ok()
                && other.surveys[0].1.hosts.is_some()
                && access::has_cluster(context, &other.surveys[0].1)
            {
                self.connections.append(&mut other.connections);
                self.surveys.append(&mut other.surveys);
            }
        }
    }

    /// If the machines seem to share several networks, returns the only one on which they reach each other.
    async fn find_network(&mut self, session: &Session<'_>) -> Result<Option<IpNet>, CliError> {
        let mut networks = network::shared(&self.surveys);
        if networks.len() < 2 {
            return Ok(None);
        }
        for candidate in std::mem::take(&mut networks) {
            let addresses = network::choose(&self.surveys, Some(candidate))?;
            match self.first_failed_connection(session, &addresses).await? {
                Some(why) => session.log(&format!("{candidate} does not connect the hosts: {why}")),
                None => networks.push(candidate),
            }
        }
        Ok(networks.first().copied().filter(|_| networks.len() == 1))
    }

    /// Connects from each machine to the `addresses` of the others, and describes the first failure.
    async fn first_failed_connection(
        &mut self,
        session: &Session<'_>,
        addresses: &[IpAddr],
    ) -> Result<Option<String>, CliError> {
        let mut listeners = Vec::new();
        for (index, &address) in addresses.iter().enumerate() {
            // This role has no fixed port, so the later checks find those free.
            let listen = SetupStep::Listen { address, roles: vec!["services".to_owned()] };
            let ports: OpenPorts = self.ask(session, index, listen).await?;
            listeners.extend(ports.for_balancers.map(|port| SocketAddr::new(address, port)));
        }
        for (index, &own) in addresses.iter().enumerate() {
            let targets = listeners.iter().copied().filter(|target| target.ip() != own).collect();
            let failure: Option<(SocketAddr, String)> =
                self.ask(session, index, SetupStep::Reach { targets }).await?;
            if let Some((target, why)) = failure {
                return Ok(Some(format!("{} cannot reach {target}: {why}", self.surveys[index].0)));
            }
        }
        Ok(None)
    }

    /// Tests the connections from and to each new host.
    async fn check_firewalls(&mut self, session: &Session<'_>, places: &[Place]) -> Result<(), CliError> {
        let mut open: Vec<OpenPorts> = Vec::new();
        for (index, Place { address, roles, .. }) in places.iter().enumerate() {
            open.push(
                self.ask(session, index, SetupStep::Listen { address: *address, roles: roles.clone() })
                    .await?,
            );
        }
        for (index, from) in places.iter().enumerate() {
            let mut targets = Vec::new();
            for (to, ports) in places.iter().zip(&open) {
                if to.address == from.address || (from.step == Step::Stay && to.step == Step::Stay) {
                    continue;
                }
                let of_nodes = ports.for_nodes.iter().filter(|_| from.has("node"));
                let of_services =
                    ports.for_balancers.iter().filter(|_| from.has("balancer") || from.has("internal"));
                let ports = ports.for_hosts.iter().chain(of_nodes).chain(of_services);
                targets.extend(ports.map(|port| SocketAddr::new(to.address, *port)));
            }
            let failure: Option<(SocketAddr, String)> =
                self.ask(session, index, SetupStep::Reach { targets }).await?;
            let Some((target, why)) = failure else { continue };
            let other = places.iter().position(|place| place.address == target.ip()).unwrap_or(index);
            let (from, to, port) = (&self.surveys[index].0, &self.surveys[other].0, target.port());
            let ports = match open[other].for_balancers == Some(port) {
                true => "the TCP ports 32768 to 60999, on which services listen,".to_owned(),
                false => format!("TCP port {port}"),
            };
            return Err(CliError::Refused {
                what: format!("{from} cannot reach port {port} of {to} at {}: {why}", target.ip()),
                hint: format!(
                    "open {ports} between the hosts, or choose another --network; /usr/share/doc/flux/docs/guides/install.md lists all ports"
                ),
            });
        }
        Ok(())
    }

    /// Installs the package on the new hosts, and takes them into the cluster. Returns the index of a node.
    async fn enter(
        &mut self,
        session: &Session<'_>,
        places: &[Place],
        flags: &SetupFlags,
        init: &SentInit,
    ) -> Result<usize, CliError> {
        let mut new = Vec::from_iter((0..places.len()).filter(|index| places[*index].step != Step::Stay));
        new.sort_by_key(|index| places[*index].step != Step::Found);
        for (connection, place) in self.connections.iter_mut().zip(places).filter(|_| flags.package.is_some())
        {
            if place.step != Step::Stay {
                connection.ask::<()>(session, &Request::InstallPackage).await?;
            }
            connection.ask::<()>(session, &Request::InstallRecommended).await?;
        }
        let node = plan::inviting_node(&self.surveys).unwrap_or_else(|| new[0]);
        for index in new {
            let Place { address, step, .. } = &places[index];
            let mut invitation = None;
            if let Step::Join { unfinished } = step {
                if let Some(name) = unfinished.clone() {
                    self.ask::<()>(session, node, SetupStep::Remove { name }).await?;
                }
                invitation =
                    Some(self.ask(session, node, SetupStep::Invite { roles: flags.roles.clone() }).await?);
            }
            self.ask::<()>(
                session,
                index,
                SetupStep::Enter { init: init.clone(), address: *address, invitation },
            )
            .await?;
        }
        Ok(node)
    }
}
