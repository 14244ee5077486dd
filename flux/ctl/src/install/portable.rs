//! The module `install` on systems other than Linux: the parts that contexts need, and the commands that work from afar.

mod layout;
mod pin;
mod secret;

use clap::{Args, Subcommand};

pub(crate) use self::layout::Layout;
pub(crate) use self::pin::{fetch_ca, parse_hash};
use crate::commands::hosts;
use crate::remote::On;
use crate::{CliError, Session};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the hosts and the unused invitations.
    Hosts {
        #[command(subcommand)]
        command: Option<HostsCommand>,
    },
    /// Run a program as a systemd service of the hosts in --on.
    Install(Afar),
    /// Drain, stop and remove a service on the hosts in --on.
    Uninstall(Afar),
    /// Switch the hosts in --on to their installed package.
    Upgrade(Afar),
}

#[derive(Debug, Subcommand)]
pub(crate) enum HostsCommand {
    #[command(flatten)]
    InRegistry(hosts::Command),
    /// Let the balancers of the hosts in --on take a floating address whenever its holder fails.
    Float(Afar),
}

#[derive(Debug, Args)]
pub(crate) struct Afar {
    #[command(flatten)]
    _on: On,
    /// The arguments that the command's --help lists on a host.
    #[arg(value_name = "ARGUMENTS", trailing_var_arg = true, allow_hyphen_values = true)]
    _words: Vec<String>,
}

/// Parses the words that follow `registryctl`, for `over-ssh`. Returns `None` for a command that is not a [`Command`].
pub(crate) type Parser = fn(&[String]) -> Result<Option<Command>, clap::Error>;

/// Runs `command`.
pub(crate) async fn run(
    session: &mut Session<'_>,
    command: &Command,
    _parser: Parser,
) -> Result<(), CliError> {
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
}
