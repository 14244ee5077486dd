//! The `leases` commands.

use clap::Subcommand;
use flux_session::{CliError, Session};

use crate::repeat;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Expire the leases that the registry is holding back after many instances fell silent at once.
    ///
    /// Use this after confirming that the instances are gone, and not just cut off by a network failure. The registry
    /// still delays later mass expiries.
    Release,
}

pub(crate) async fn run(session: &mut Session<'_>, command: &Command) -> Result<(), CliError> {
    match command {
        Command::Release => {
            let answer = repeat::until_known(session, async |_| session.client.release_leases().await).await;
            let answer = answer.map_err(|error| CliError::call("cannot release leases", error))?;
            session.print(&session.output.released(&answer))
        }
    }
}
