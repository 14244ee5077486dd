//! Whether a unit runs the installed program. Files are compared, because different builds can have the same version.

use std::os::unix::fs::MetadataExt;
use std::time::Duration;
use std::{fs, io};

use super::turn::{Obstacle, wait};
use super::units;
use crate::{CliError, Session};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Stopped,
    Outdated,
    Current,
    /// It was outdated, and was replaced in place.
    Upgraded,
    Restarted,
}

impl State {
    pub fn as_str(self) -> &'static str {
        match self {
            State::Stopped => "not running",
            State::Outdated => "outdated",
            State::Current => "unchanged",
            State::Upgraded => "upgraded",
            State::Restarted => "restarted",
        }
    }
}

/// Returns whether the process `pid` runs `/usr/bin/PROGRAM`.
pub(super) fn is_installed(pid: &str, program: &str) -> io::Result<bool> {
    let identity = |path: String| fs::metadata(path).map(|file| (file.dev(), file.ino()));
    Ok(identity(format!("/proc/{pid}/exe"))? == identity(format!("/usr/bin/{program}"))?)
}

/// Returns the state of `unit` once it is not starting, stopping or reloading.
pub(super) async fn state(
    session: &Session<'_>,
    unit: &str,
    program: &str,
    limit: Duration,
) -> Result<State, CliError> {
    wait(session, limit, async || look(unit, program).await).await
}

pub(super) async fn look(unit: &str, program: &str) -> Result<State, Obstacle> {
    let text =
        units::query("systemctl", &["show", "--property=ActiveState,SubState,MainPID,Job", unit]).await;
    let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
    match (field("ActiveState="), field("SubState="), field("Job=")) {
        ("inactive" | "failed", _, "") | (_, "auto-restart", _) => Ok(State::Stopped),
        ("active", _, "") => match is_installed(field("MainPID="), program) {
            Ok(true) => Ok(State::Current),
            Ok(false) => Ok(State::Outdated),
            Err(error) => Err(Obstacle::Wait(format!("the program of {unit} to be readable: {error}"))),
        },
        ("", ..) => Err(Obstacle::Wait(format!("systemctl to show {unit}"))),
        _ => Err(Obstacle::Wait(format!("{unit} to finish starting, stopping or reloading"))),
    }
}

/// Restarts `unit`, and fails if it then runs another program than the installed one.
pub(super) async fn restart(session: &Session<'_>, unit: &str, program: &str) -> Result<(), CliError> {
    session.log(&format!("restarting {unit}"));
    units::control(session, "restart", unit).await?;
    match look(unit, program).await {
        Ok(State::Outdated) => Err(CliError::Other(format!(
            "{unit} does not start /usr/bin/{program}; see ExecStart in `systemctl cat {unit}`"
        ))),
        _ => Ok(()),
    }
}
