//! Checks the servers' files with the new programs, before an upgrade changes anything.

use std::time::Duration;

use flux_input::command;
use flux_session::CliError;
use flux_session::host::layout::{BALANCER_CONFIG, Layout, NODE_CONFIG};
use tokio::process::Command;
use tokio::time::timeout;

use super::{balancer, node};
use crate::config::record::{NODE, Record};

const CHECK_TIMEOUT: Duration = Duration::from_secs(60);

/// Fails if a new server would not start with its file. The error has the messages of both servers.
pub(super) async fn check(layout: &Layout, record: &Record) -> Result<(), CliError> {
    let servers = [
        (record.has(NODE), node::PROGRAM, NODE_CONFIG),
        (record.has_balancer(), balancer::PROGRAM, BALANCER_CONFIG),
    ];
    let mut failures = Vec::new();
    for (_, program, file) in servers.into_iter().filter(|(is_present, ..)| *is_present) {
        let (file, mut command) = (layout.shown(file), Command::new(format!("/usr/bin/{program}")));
        command.arg("check").arg(&file).env_clear().current_dir("/").kill_on_drop(true);
        let why = match timeout(CHECK_TIMEOUT, command.output()).await.unwrap_or_else(|late| Err(late.into()))
        {
            Ok(output) if output.status.success() => continue,
            Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
            Err(error) => error.to_string(),
        };
        failures.push(format!("`{}` fails: {why}", command!("{} check {}", program, file)));
    }
    if failures.is_empty() {
        return Ok(());
    }
    Err(CliError::Refused {
        what: failures.join("; "),
        hint: "correct the file, and repeat the command; nothing was restarted".to_owned(),
    })
}
