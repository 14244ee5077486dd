//! Makes this host's running balancer use another file or program, without failing a request.

use std::cell::Cell;
use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStringExt;
use std::time::{Duration, SystemTime};

use flux_session::host::layout::Layout;
use flux_session::{CliError, Session};
use tokio::time::Instant;

use super::running::{self, State};
use super::turn::{Obstacle, wait};
use crate::system::{failpoint, journal, units};

pub(crate) const UNIT: &str = "flux-balancer.service";
pub(crate) const PROGRAM: &str = "balancer";

/// Twice the default of the balancer's `upgradeTimeout`.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(60);
/// A hand-over has failed if the old process has no child for this long. It may save its state before it starts one.
const CHILDLESS_TIMEOUT: Duration = Duration::from_secs(5);
/// The first one may be that of a command that was killed, with the file of that command.
const HAND_OVERS_MAX: usize = 2;

/// The replacement of the running process by a new one, which inherits its sockets.
pub(crate) struct HandOver {
    old_pid: String,
    since: SystemTime,
}

impl HandOver {
    pub(crate) async fn begin() -> Result<HandOver, CliError> {
        let hand_over = HandOver { old_pid: main_pid().await, since: SystemTime::now() };
        let sent = units::systemctl(&["kill", "--kill-whom=main", "--signal=USR2", UNIT]).await;
        sent.map(|()| hand_over).map_err(|why| CliError::Other(format!("cannot signal {UNIT}: {why}")))
    }

    /// Waits until the new process serves. After a failure, the old one still does.
    pub(crate) async fn finish(self, session: &Session<'_>, limit: Duration) -> Result<(), CliError> {
        let hint = || "correct what its log names, and repeat the command".to_owned();
        let child_seen = Cell::new(Instant::now());
        let has_taken_over = async || {
            if has_child(&self.old_pid) {
                child_seen.set(Instant::now());
            }
            if ![self.old_pid.as_str(), "0", ""].contains(&main_pid().await.as_str()) {
                Ok(())
            } else if child_seen.get().elapsed() < CHILDLESS_TIMEOUT {
                Err(Obstacle::Wait("the new balancer to take over".to_owned()))
            } else {
                let what = "the new balancer has not taken over".to_owned();
                Err(Obstacle::Fatal(CliError::TimedOut { what, hint: hint() }))
            }
        };
        match wait(session, limit, has_taken_over).await {
            Err(CliError::TimedOut { what, .. }) => {
                journal::show(session, UNIT, self.since).await;
                Err(CliError::TimedOut { what, hint: hint() })
            }
            result => result,
        }
    }
}

/// Returns once the balancer uses all of its file: after a reload, or else after a hand-over.
pub(crate) async fn take_over_file(session: &Session<'_>, layout: &Layout) -> Result<(), CliError> {
    if !layout.is_system {
        return Ok(());
    }
    if wait(session, START_TIMEOUT, async || running::look(UNIT, PROGRAM).await).await? == State::Stopped {
        session.log(&format!("{UNIT} is not running, and will read the settings when it starts"));
        return Ok(());
    }
    for _ in 0..HAND_OVERS_MAX {
        // A reload that cannot apply every key still gives the others to the connections that stay with the old process.
        if units::systemctl(&["reload", UNIT]).await.is_ok() {
            return Ok(());
        }
        failpoint::reach("balancer-reload");
        session.log(&format!("replacing {UNIT} in place"));
        let hand_over = HandOver::begin().await?;
        failpoint::reach("balancer-hand-over");
        hand_over.finish(session, START_TIMEOUT).await?;
    }
    units::control(session, "reload", UNIT).await
}

/// Fails if a hand-over would also change the balancer's release, which must not come before that of the nodes.
pub(crate) async fn require_installed_program(layout: &Layout) -> Result<(), CliError> {
    if layout.is_system && running::has_installed_file(&main_pid().await, PROGRAM).is_ok_and(|has| !has) {
        return Err(CliError::Refused {
            what: "the running balancer is not that of the installed package".to_owned(),
            hint: "finish the upgrade with `registryctl upgrade --on all`, and repeat the command".to_owned(),
        });
    }
    Ok(())
}

/// Returns the variables of the running balancer, which its successor inherits.
pub(crate) async fn environment() -> Vec<(OsString, OsString)> {
    let bytes = fs::read(format!("/proc/{}/environ", main_pid().await)).unwrap_or_default();
    let variable = |assignment: &[u8]| {
        let at = assignment.iter().position(|&byte| byte == b'=')?;
        Some((
            OsString::from_vec(assignment[..at].to_vec()),
            OsString::from_vec(assignment[at + 1..].to_vec()),
        ))
    };
    bytes.split(|&byte| byte == 0).filter_map(variable).collect()
}

/// Returns `0` if the balancer is stopped, and nothing if systemd does not answer.
pub(crate) async fn main_pid() -> String {
    units::query("systemctl", &["show", "--value", "--property=MainPID", UNIT]).await
}

fn has_child(pid: &str) -> bool {
    let line = format!("\nPPid:\t{pid}\n");
    let mut processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    processes
        .any(|entry| fs::read_to_string(entry.path().join("status")).is_ok_and(|text| text.contains(&line)))
}
