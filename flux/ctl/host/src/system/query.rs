//! Runs a program for its output, in its own process group, so that the terminal's signals do not end it.

use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;
use tokio::time::timeout;

/// The limit for a query. systemd itself limits how long a unit takes to start, reload and stop.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns a program's output, which is empty if it cannot be run.
pub(crate) async fn query(program: &str, args: &[&str]) -> String {
    let mut command = Command::new(program);
    match timeout(
        QUERY_TIMEOUT,
        command.args(args).stdin(Stdio::null()).process_group(0).kill_on_drop(true).output(),
    )
    .await
    {
        Ok(Ok(output)) => String::from_utf8_lossy(&output.stdout).trim().to_owned(),
        _ => String::new(),
    }
}
