//! Whether a unit runs the installed program. Files are compared, because different builds can have the same version.

use std::os::unix::fs::MetadataExt;
use std::time::{Duration, SystemTime};
use std::{fs, io};

use flux_session::{CliError, Session};
use nix::time::{ClockId, clock_gettime};

use super::libraries;
use super::turn::{Obstacle, wait};
use crate::system::{journal, units};

/// A unit or a program that has crashed this often keeps crashing.
pub(crate) const CRASHES_MAX: u32 = 3;
/// How long a unit that systemd has restarted must run to count as recovered.
const RECOVERY_TIME: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Stopped,
    /// It should run, but keeps crashing.
    Failing,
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
            State::Failing => "failing",
            State::Outdated => "outdated",
            State::Current => "unchanged",
            State::Upgraded => "upgraded",
            State::Restarted => "restarted",
        }
    }
}

/// Returns whether the process `pid` runs `/usr/bin/PROGRAM`.
pub(crate) fn has_installed_file(pid: &str, program: &str) -> io::Result<bool> {
    let identity = |path: String| fs::metadata(path).map(|file| (file.dev(), file.ino()));
    Ok(identity(format!("/proc/{pid}/exe"))? == identity(format!("/usr/bin/{program}"))?)
}

/// Returns whether the process `pid` runs `/usr/bin/PROGRAM`, with the installed libraries.
pub(crate) fn is_installed(pid: &str, program: &str) -> io::Result<bool> {
    Ok(has_installed_file(pid, program)? && libraries::replaced_file(pid).is_none())
}

/// Returns the state of `unit` once it is not starting, stopping or reloading, and has either recovered from a crash or
/// crashed again and again.
pub(crate) async fn state(
    session: &Session<'_>,
    unit: &str,
    program: &str,
    limit: Duration,
) -> Result<State, CliError> {
    let (since, first) = (SystemTime::now(), Crashes::read(unit).await.count);
    // `look` takes a unit between two attempts for a stopped one, so the crashes are read after it.
    let state = wait(session, limit, async || match (look(unit, program).await, Crashes::read(unit).await) {
        (_, crashes) if crashes.has_given_up || crashes.count + 1 >= first + CRASHES_MAX => {
            Ok(State::Failing)
        }
        (Ok(_), crashes) if crashes.is_recent => {
            Err(Obstacle::Wait(format!("{unit} to keep running after a crash")))
        }
        (state, _) => state,
    });
    let state = state.await?;
    if state == State::Failing {
        journal::show(session, unit, since - RECOVERY_TIME).await;
        session.log(&format!("{unit} keeps crashing; `journalctl -u {unit}` shows its whole log"));
    }
    Ok(state)
}

/// What systemd knows about the crashes of a unit since it was last started on request.
struct Crashes {
    count: u32,
    is_recent: bool,
    /// Whether the unit is enabled, has failed, and is not started again.
    has_given_up: bool,
}

impl Crashes {
    async fn read(unit: &str) -> Crashes {
        let names = "--property=ActiveState,NRestarts,UnitFileState,ActiveEnterTimestampMonotonic";
        let text = units::query("systemctl", &["show", names, unit]).await;
        let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
        let count = field("NRestarts=").parse().unwrap_or(0);
        let started = Duration::from_micros(field("ActiveEnterTimestampMonotonic=").parse().unwrap_or(0));
        let now = clock_gettime(ClockId::CLOCK_MONOTONIC).map_or(Duration::MAX, Duration::from);
        let is_young = count > 0 && field("ActiveState=") == "active" && now < started + RECOVERY_TIME;
        Crashes {
            count,
            // This includes the wait for the next attempt.
            is_recent: is_young || field("ActiveState=") == "activating",
            has_given_up: field("ActiveState=") == "failed" && field("UnitFileState=") == "enabled",
        }
    }
}

pub(crate) async fn look(unit: &str, program: &str) -> Result<State, Obstacle> {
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
pub(crate) async fn restart(session: &Session<'_>, unit: &str, program: &str) -> Result<(), CliError> {
    session.log(&format!("restarting {unit}"));
    units::control(session, "restart", unit).await?;
    match look(unit, program).await {
        Ok(State::Outdated) => Err(CliError::Other(format!(
            "{unit} does not start /usr/bin/{program}; see ExecStart in `systemctl cat {unit}`"
        ))),
        _ => Ok(()),
    }
}
