//! Replaces this host's balancer in place. It needs no turn, because it never stops serving.

use std::fs;
use std::time::{Duration, SystemTime};

use flux_session::{CliError, Session};

use crate::servers::running::{self, State};
use crate::servers::turn::{Obstacle, wait};
use crate::system::{failpoint, journal, units};

pub(super) const UNIT: &str = "flux-balancer.service";
pub(super) const PROGRAM: &str = "balancer";

/// Twice the default of the balancer's `upgradeTimeout`.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// How long the old process usually needs: its idle HTTP connections last for `keepAliveTimeout`.
const EXIT_WAIT: Duration = Duration::from_secs(75);

pub(super) async fn upgrade(session: &Session<'_>, limit: Duration) -> Result<State, CliError> {
    let (state, since) = (running::state(session, UNIT, PROGRAM, limit).await?, SystemTime::now());
    if state != State::Outdated {
        return Ok(state);
    }
    session.log(&format!("replacing {UNIT} in place"));
    let sent = units::systemctl(&["kill", "--kill-whom=main", "--signal=USR2", UNIT]).await;
    sent.map_err(|why| CliError::Other(format!("cannot signal {UNIT}: {why}")))?;
    failpoint::reach("upgrade-balancer");
    let has_taken_over = async || -> Result<State, Obstacle> {
        match running::look(UNIT, PROGRAM).await? {
            State::Current => Ok(State::Upgraded),
            _ => Err(Obstacle::Wait("the new balancer to take over".to_owned())),
        }
    };
    match wait(session, limit.min(START_TIMEOUT), has_taken_over).await {
        Err(CliError::TimedOut { what, .. }) => {
            journal::show(session, UNIT, since).await;
            let hint = "correct what its log names, and repeat the command".to_owned();
            Err(CliError::TimedOut { what, hint })
        }
        result => result,
    }
}

/// Waits until the replaced processes have finished their connections, or names one that has lasting connections.
pub(super) async fn await_old(session: &Session<'_>, limit: Duration) -> Result<(), CliError> {
    let main = units::query("systemctl", &["show", "--value", "--property=MainPID", UNIT]).await;
    let read = |pid: &str, file: &str| fs::read(format!("/proc/{pid}/{file}")).ok();
    let is_old = |pid: &String| {
        running::is_installed(pid, PROGRAM).is_ok_and(|is_installed| !is_installed)
            && ["comm", "cgroup"].into_iter().all(|file| read(pid, file) == read(&main, file))
    };
    let find_old = || {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().into_string().ok()).find(is_old)
    };
    let have_exited = async || match find_old() {
        Some(pid) => {
            Err(Obstacle::Wait(format!("the old balancer, process {pid}, to finish its connections")))
        }
        None => Ok(()),
    };
    match wait(session, limit.min(EXIT_WAIT), have_exited).await {
        Err(CliError::TimedOut { .. }) => {}
        result => return result,
    }
    if let Some(pid) = find_old() {
        session.log(&format!(
            "the old balancer keeps its open connections until they end, for up to a day; `kill {pid}` ends them now"
        ));
    }
    Ok(())
}
