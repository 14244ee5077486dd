//! The commands of this package, and the function that runs each.

use clap::Subcommand;
use flux_commands::doctor::HostFinding;
use flux_commands::hosts;
use flux_session::host::layout::Layout;
use flux_session::{CliError, Session};
use futures_util::future::LocalBoxFuture;

use crate::config::{differences, migrate};
use crate::membership::{init, invite, join, recover, remove, reset};
use crate::network::{address, ports, refresh};
use crate::servers::{internal, libraries, reloaded};
use crate::{backup, firewall, float, heartbeat, remote_server, service, upgrade};

#[derive(Debug, Subcommand)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub enum Command {
    /// Create a cluster on this host, with a registry node and a balancer, and print the command that adds more
    /// hosts. With --on, set up several hosts from this machine.
    #[command(after_help = init::HELP)]
    Init(Box<init::Init>),
    /// Create an invitation, and print the `join` command that uses it.
    #[command(after_help = invite::HELP)]
    Invite(Box<invite::Invite>),
    /// Add this host to a cluster, with an invitation from `init` or `invite`.
    Join(Box<join::Join>),
    /// Rebuild the registry from this host's node after a majority of the nodes is gone for good, and lose the writes
    /// that this node has missed.
    Recover(recover::Recover),
    /// Undo `init` or `join`: uninstall the services, leave the cluster, and delete this host's keys and registry data.
    Reset(reset::Reset),
    /// Save this host's settings and services, and on a node the registry and the CA, to an encrypted file.
    #[command(after_help = backup::HELP)]
    Backup(backup::Backup),
    /// List the hosts and the unused invitations.
    Hosts {
        #[command(subcommand)]
        command: Option<HostsCommand>,
    },
    /// Run a program as a systemd service of this host, and wait until it is ready.
    #[command(after_help = service::install::HELP)]
    Install(Box<service::install::Install>),
    /// Print the flux.yaml of the cluster without the variables, or the `install` command of one service.
    #[command(after_help = service::describe::HELP)]
    Describe(service::describe::Describe),
    /// Drain and stop a service of this host, revoke its token and remove its unit. Its variables and data stay.
    Uninstall(service::uninstall::Uninstall),
    /// Run a command on this host with a service's user, directory, version and variables, or in its image.
    #[command(after_help = service::exec::HELP)]
    Exec(service::exec::Exec),
    /// Switch this host's node, balancer and services to the installed package. The hosts take turns.
    #[command(after_help = upgrade::HELP)]
    Upgrade(upgrade::Upgrade),
    /// Serve `--on` and `--upload` on standard input.
    #[command(hide = true)]
    OverSsh(remote_server::OverSsh),
}

#[derive(Debug, Subcommand)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub enum HostsCommand {
    #[command(flatten)]
    InRegistry(hosts::Command),
    /// Let this host's balancer take a floating address whenever its holder fails.
    #[command(after_help = float::HELP)]
    Float(float::Float),
    /// Show the ports of services that this host closes to the public, or admit further networks to them.
    #[command(after_help = firewall::command::HELP)]
    Firewall(firewall::command::Firewall),
    /// Let this node request a monitor's URL every minute, for as long as `doctor` finds no problem.
    #[command(after_help = heartbeat::HELP)]
    Heartbeat(heartbeat::Heartbeat),
    /// Retire a host, dead or alive: remove its node, balancer and instances, and revoke its tokens and invitations.
    Remove(remove::Remove),
    /// Revoke an invitation. Exits with 3 if there is no such invitation.
    Revoke {
        /// The id that `registryctl hosts` shows, or the invitation itself.
        id: String,
    },
    /// Write the current addresses of the nodes to this host's files. A timer does this every minute.
    Refresh,
    /// Move this host to another IP address, or tell it the new addresses of the nodes. This restarts its node,
    /// balancer and services.
    Address(address::Address),
    /// Move this host's balancer to other ports, and restart it. It stops listening on the old ones.
    Ports(ports::Ports),
    /// Tell keepalived whether this host should have its floating address.
    #[command(hide = true)]
    Guard(float::guard::Guard),
    /// Serve one connection of flux-prepare.socket on standard input.
    #[command(hide = true)]
    Prepare,
    /// Fail if the server with this process id has not applied its whole configuration.
    #[command(hide = true)]
    Reloaded {
        /// The unit's main process.
        pid: u32,
    },
    /// Add an internal listener to this host's balancer, through which its services call other services.
    Internal(internal::Internal),
}

impl Command {
    /// Returns whether the command is `describe` without a service.
    pub fn describes_site(&self) -> bool {
        matches!(self, Command::Describe(flags) if flags.service.is_none())
    }

    /// Returns whether the command handles cancellation itself.
    pub fn handles_stop(&self) -> bool {
        matches!(self, Command::Exec(_) | Command::Install(_) | Command::OverSsh(_) | Command::Upgrade(_))
    }

    /// Returns whether the command acts as this host, whatever the flags, the variables and the context say.
    pub fn uses_own_credentials(&self) -> bool {
        !matches!(
            self,
            Command::Invite(_)
                | Command::Describe(service::describe::Describe { service: None, .. })
                | Command::Uninstall(service::uninstall::Uninstall { host: Some(_), .. })
                | Command::Hosts {
                    command: None
                        | Some(
                            HostsCommand::Remove(_)
                                | HostsCommand::Revoke { .. }
                                | HostsCommand::InRegistry(_)
                        )
                }
        )
    }
}

/// Returns what `doctor` reports about this host.
pub fn examine<'a>(session: &'a Session<'_>) -> LocalBoxFuture<'a, Result<Vec<HostFinding>, CliError>> {
    Box::pin(async move {
        let layout = &Layout::new(session.root)?;
        let outdated = differences::faults(layout).into_iter().chain(migrate::wide_metrics_route(layout));
        let outdated =
            outdated.chain(libraries::outdated_units(layout).await).chain(heartbeat::examine(layout).await);
        let of_host = outdated.map(|(message, remedy)| HostFinding::warning(message, remedy));
        let of_host = of_host.chain(Box::pin(float::examine(layout)).await);
        let of_host = of_host.chain(Box::pin(firewall::examine(layout)).await);
        let of_host = of_host.chain(Box::pin(backup::daily::examine(session, layout)).await);
        Ok(of_host.chain(Box::pin(service::findings::examine(layout)).await).collect())
    })
}

/// Parses the words that follow `registryctl`, for `over-ssh`. Returns `None` for a command that is not a [`Command`].
pub type Parser = fn(&[String]) -> Result<Option<Command>, clap::Error>;

/// Runs `command`.
pub fn run<'a>(
    session: &'a mut Session<'_>,
    command: &'a Command,
    parser: Parser,
) -> LocalBoxFuture<'a, Result<(), CliError>> {
    Box::pin(async move {
        let layout = &Layout::new(session.root)?;
        match command {
            Command::Init(flags) => Box::pin(init::run(session, layout, flags)).await,
            Command::Invite(flags) => Box::pin(invite::run(session, layout, flags)).await,
            Command::Backup(flags) => Box::pin(backup::run(session, layout, flags)).await,
            Command::Join(flags) => Box::pin(join::run(session, layout, flags)).await,
            Command::Recover(flags) => Box::pin(recover::run(session, layout, flags)).await,
            Command::Reset(flags) => Box::pin(reset::run(session, layout, flags)).await,
            Command::Hosts { command: Some(HostsCommand::Address(flags)) } => {
                Box::pin(address::run(session, layout, flags)).await
            }
            Command::Hosts { command: None } => hosts::run(session, None).await,
            Command::Hosts { command: Some(HostsCommand::InRegistry(command)) } => {
                hosts::run(session, Some(command)).await
            }
            Command::Hosts { command: Some(HostsCommand::Float(flags)) } => {
                Box::pin(float::run(session, layout, flags)).await
            }
            Command::Hosts { command: Some(HostsCommand::Firewall(flags)) } => match flags.serve {
                true => Box::pin(firewall::server::run(session, layout)).await,
                false => Box::pin(firewall::command::run(session, layout, flags)).await,
            },
            Command::Hosts { command: Some(HostsCommand::Heartbeat(flags)) } => {
                Box::pin(heartbeat::run(session, layout, flags)).await
            }
            Command::Hosts { command: Some(HostsCommand::Guard(flags)) } => match flags.check_token {
                true => Box::pin(float::check_token(session, layout)).await,
                false => Box::pin(float::guard::run(session, layout)).await,
            },
            Command::OverSsh(flags) => Box::pin(remote_server::run(session, layout, flags, parser)).await,
            Command::Hosts { command: Some(HostsCommand::Remove(flags)) } => {
                Box::pin(remove::run(session, flags)).await
            }
            Command::Hosts { command: Some(HostsCommand::Revoke { id }) } => {
                Box::pin(invite::revoke(session, id)).await
            }
            Command::Hosts { command: Some(HostsCommand::Refresh) } => {
                Box::pin(refresh::run(session, layout)).await
            }
            Command::Hosts { command: Some(HostsCommand::Ports(flags)) } => {
                Box::pin(ports::run(session, layout, flags)).await
            }
            Command::Hosts { command: Some(HostsCommand::Prepare) } => {
                Box::pin(service::prepare::run(layout)).await
            }
            Command::Hosts { command: Some(HostsCommand::Internal(flags)) } => {
                Box::pin(internal::run(session, layout, flags)).await
            }
            Command::Hosts { command: Some(HostsCommand::Reloaded { pid }) } => reloaded::run(*pid).await,
            Command::Install(flags) => Box::pin(service::install::run(session, layout, flags)).await,
            Command::Describe(flags) => Box::pin(service::describe::run(session, layout, flags)).await,
            Command::Uninstall(flags) => Box::pin(service::uninstall::run(session, layout, flags)).await,
            Command::Upgrade(flags) => Box::pin(upgrade::run(session, layout, flags)).await,
            Command::Exec(flags) => Box::pin(service::exec::run(session, layout, flags)).await,
        }
    })
}
