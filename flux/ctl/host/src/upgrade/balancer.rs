//! Replaces this host's balancer in place. It needs no turn, because it never stops serving.

use std::fs;
use std::time::Duration;

use flux_session::{CliError, Session};

use crate::servers::balancer::{HandOver, START_TIMEOUT, main_pid};
pub(super) use crate::servers::balancer::{PROGRAM, UNIT};
use crate::servers::running::{self, State};
use crate::servers::turn::{Obstacle, wait};
use crate::system::failpoint;

/// How long the old process usually needs: its idle HTTP connections last for `keepAliveTimeout`.
const EXIT_WAIT: Duration = Duration::from_secs(75);

pub(super) async fn upgrade(session: &Session<'_>, limit: Duration) -> Result<State, CliError> {
    let state = running::state(session, UNIT, PROGRAM, limit).await?;
    if state != State::Outdated {
        return Ok(state);
    }
    session.log(&format!("replacing {UNIT} in place"));
    let hand_over = HandOver::begin().await?;
    failpoint::reach("upgrade-balancer");
    hand_over.finish(session, limit.min(START_TIMEOUT)).await?;
    match running::state(session, UNIT, PROGRAM, limit).await? {
        State::Current => Ok(State::Upgraded),
        _ => Err(CliError::Other(format!(
            "{UNIT} does not run /usr/bin/{PROGRAM}; see ExecStart in `systemctl cat {UNIT}`"
        ))),
    }
}

/// Waits until the replaced processes have finished their connections, or names one that has lasting connections.
pub(super) async fn await_old(session: &Session<'_>, limit: Duration) -> Result<(), CliError> {
    let main = main_pid().await;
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
