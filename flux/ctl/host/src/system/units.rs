//! Runs `systemctl` in its own process group, so that the terminal's signals do not end it.

use std::process::Stdio;
use std::time::{Duration, SystemTime};

use flux_session::{CliError, Session};
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use super::journal;
pub(crate) use super::query::query;

/// How long a command waits for an earlier reload, which may wait ten minutes for a worker's job.
const RELOAD_TIMEOUT: Duration = Duration::from_mins(15);
/// The interval between progress messages.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);
/// The complaint if `systemctl` prints none.
const NO_REASON: &str = "it failed";

/// Runs `systemctl`, and returns its complaint if it fails.
pub(crate) async fn systemctl(args: &[impl AsRef<std::ffi::OsStr>]) -> Result<(), String> {
    let mut command = Command::new("systemctl");
    let output = command
        .args(["--quiet", "--no-ask-password"])
        .args(args)
        .stdin(Stdio::null())
        .process_group(0)
        .kill_on_drop(true)
        .output();
    match output.await {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => {
            Err(String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or(NO_REASON).to_owned())
        }
        Err(error) => Err(format!("cannot run systemctl: {error}")),
    }
}

/// Runs `systemctl VERB UNIT`, with the unit's status or last line as progress, and its log after a failure.
pub(crate) async fn control(session: &Session<'_>, verb: &str, unit: &str) -> Result<(), CliError> {
    let since = SystemTime::now();
    let progress = async {
        loop {
            sleep(PROGRESS_INTERVAL).await;
            let status = status_text(unit).await;
            let status = match status.is_empty() || verb == "reload" {
                true => journal::last_lines(unit, since, 1).await.concat(),
                false => status,
            };
            session
                .console
                .progress(format!("waiting for {unit} to {verb}: {status}").trim_end_matches(": "));
        }
    };
    let args = [verb, unit];
    let result = tokio::select! {
        result = systemctl(&args) => result,
        never = progress => never,
    };
    let Err(why) = result else { return Ok(()) };
    journal::show(session, unit, since).await;
    let status = status_text(unit).await;
    let why = if why == NO_REASON && status.contains("failed") { status } else { why };
    Err(CliError::Other(format!("cannot {verb} {unit}: {why}; `journalctl -u {unit}` shows its whole log")))
}

pub(crate) async fn status_text(unit: &str) -> String {
    query("systemctl", &["show", "--value", "--property=StatusText", unit]).await
}

/// Waits for the end of a reload, which another would only join, and returns the unit's `ActiveState`.
pub(crate) async fn settled_state(session: &Session<'_>, unit: &str) -> Result<String, CliError> {
    let deadline = Instant::now() + RELOAD_TIMEOUT;
    loop {
        let state = query("systemctl", &["show", "--value", "--property=ActiveState", unit]).await;
        if state != "reloading" {
            return Ok(state);
        } else if Instant::now() >= deadline {
            let hint = "repeat the command when that has ended".to_owned();
            return Err(CliError::TimedOut { what: format!("{unit} is still reloading"), hint });
        }
        session.console.progress(&format!("waiting for an earlier reload of {unit}"));
        sleep(Duration::from_secs(1)).await;
    }
}

pub(crate) async fn is_active(unit: &str) -> bool {
    systemctl(&["is-active", unit]).await.is_ok()
}
