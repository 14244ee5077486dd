//! `exec --on`. Unlike the other commands, it gives the hosts' command this process's input, output and terminal.

use std::io::{self, IsTerminal};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use flux_input::command;
use flux_session::ssh::SSH_FAILED;
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;

use super::protocol::Execution;
use super::ssh::{self, SERVER};

/// Runs the `words` of an `exec` on `host`.
pub(super) async fn run(session: &Session<'_>, host: &wire::Host, words: &[String]) -> Result<(), CliError> {
    let execution =
        Execution { name: host.name.clone(), address: host.address.clone(), words: words.to_vec() };
    // The encoding keeps the words from the login shell.
    let argument = URL_SAFE_NO_PAD.encode(serde_json::to_vec(&execution).expect("the words are valid JSON"));
    let destination = ssh::destination(session, host).await;
    let mut command = flux_session::ssh::command(&destination).await;
    // A terminal on the host would mix standard error into a redirected output.
    command.arg(if io::stdin().is_terminal() && io::stdout().is_terminal() { "-t" } else { "-T" });
    command.args(["--", &destination]).args(SERVER.split(' ')).arg(format!("--exec={argument}"));
    let status =
        command.status().await.map_err(|error| CliError::Other(flux_session::ssh::not_started(&error)))?;
    match status.code().unwrap_or(SSH_FAILED) {
        0 => Ok(()),
        SSH_FAILED => {
            session.log(&format!(
                "`{ssh}` has failed, or the command has exited with {SSH_FAILED}",
                ssh = command!("ssh {}", destination),
            ));
            Err(CliError::Exit(u8::MAX))
        }
        code => Err(CliError::Exit(u8::try_from(code).unwrap_or(1))),
    }
}
