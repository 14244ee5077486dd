//! The module `command` on systems other than Linux, which has only the commands that work from another machine.

use clap::{Args, Subcommand};
use flux_commands::hosts;
use flux_session::{CliError, Session};
use futures_util::future::LocalBoxFuture;

use crate::remote::On;

#[derive(Debug, Subcommand)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub enum Command {
    /// List the hosts and the unused invitations.
    Hosts {
        #[command(subcommand)]
        command: Option<HostsCommand>,
    },
    /// Create a cluster of the machines in --on, or add them to it.
    Init(Afar),
    /// Print the flux.yaml of the cluster, or the `install` command of a service on the hosts in --on.
    Describe(Afar),
    /// Run a command with a service's user, directory, version and variables on the hosts in --on.
    Exec(Afar),
    /// Run a program as a systemd service of the hosts in --on.
    Install(Afar),
    /// Drain, stop and remove a service on the hosts in --on.
    Uninstall(Afar),
    /// Switch the hosts in --on to their installed package.
    Upgrade(Afar),
    /// Save the settings and services of the hosts in --on, and the registry, to encrypted files.
    Backup(Afar),
}

#[derive(Debug, Subcommand)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub enum HostsCommand {
    #[command(flatten)]
    InRegistry(hosts::Command),
    /// Let the balancers of the hosts in --on take a floating address whenever its holder fails.
    Float(Afar),
    /// Show the ports that the hosts in --on close to the public, or admit further networks to them.
    Firewall(Afar),
    /// Let the nodes in --on request a monitor's URL every minute, for as long as `doctor` finds no problem.
    Heartbeat(Afar),
}

#[derive(Debug, Args)]
pub struct Afar {
    #[command(flatten)]
    _on: On,
    /// The arguments that the command's --help lists on a host.
    #[arg(value_name = "ARGUMENTS", trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<String>,
}

impl Command {
    /// Returns whether the command is `describe` without a service.
    pub fn describes_site(&self) -> bool {
        matches!(self, Command::Describe(flags) if flags.words.is_empty())
    }
}

/// Parses the words that follow `registryctl`, for `over-ssh`. Returns `None` for a command that is not a [`Command`].
pub type Parser = fn(&[String]) -> Result<Option<Command>, clap::Error>;

/// Runs `command`.
pub fn run<'a>(
    session: &'a mut Session<'_>,
    command: &'a Command,
    _parser: Parser,
) -> LocalBoxFuture<'a, Result<(), CliError>> {
    Box::pin(async move {
        match command {
            Command::Hosts { command: None } => hosts::run(session, None).await,
            Command::Hosts { command: Some(HostsCommand::InRegistry(command)) } => {
                hosts::run(session, Some(command)).await
            }
            _ => Err(CliError::Usage {
                what: "this command changes a Linux host".to_owned(),
                hint: "add --on all, or name the hosts in --on".to_owned(),
            }),
        }
    })
}
