//! The `reload` command, which asks a `run` on this machine for a replacement and waits for the result.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::time::Duration;

use clap::Args;
use flux_plan::Waiver;
use flux_records::LostBalancers;
use flux_session::{CliError, Session};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::time::timeout;

use crate::event_loop::control::{self, Replacement};
use crate::settings::launch::working_directory;
use crate::system::processes::Process;

const EXPLAIN_AFTER: Duration = Duration::from_secs(20);

#[derive(Debug, Args)]
pub struct Reload {
    /// The process id of `registryctl run`. In a systemd unit, $MAINPID.
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(i32::MAX)))]
    pid: u32,
    /// Replace `registryctl` itself with the file that it was started from, as after an upgrade. The program keeps running.
    #[arg(long, conflicts_with_all = ["arguments", "ignore_lost_balancers", "allow_status_change"])]
    supervisor: bool,
    #[command(flatten)]
    waivers: WaiverFlags,
    /// New arguments for `registryctl run`, beginning with the service's name. Later copies then also get the
    /// environment and the working directory of this command. The registry's address and credentials do not change.
    #[arg(last = true, value_name = "ARGUMENTS")]
    arguments: Vec<OsString>,
}

// The flags that `reload` and `install` share.
#[derive(Clone, Debug, Default, Args)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub struct WaiverFlags {
    /// Replace the copies although no balancer is connected.
    #[arg(long)]
    ignore_lost_balancers: bool,
    /// Accept that the new copies respond with 400 to 499 where the old ones succeed, as after adding a login.
    #[arg(long)]
    allow_status_change: bool,
}

impl WaiverFlags {
    /// Lists the waivers that the flags give.
    pub fn given(&self) -> Vec<Waiver> {
        let lost = self.ignore_lost_balancers.then_some(Waiver::LostBalancers);
        lost.into_iter().chain(self.allow_status_change.then_some(Waiver::StatusChange)).collect()
    }
}

pub(crate) async fn reload(session: &Session<'_>, what: &Reload) -> Result<(), CliError> {
    let pid = what.pid;
    let order = (!what.arguments.is_empty()).then(|| Replacement {
        arguments: what.arguments.clone(),
        directory: working_directory().map(Into::into),
        environment: std::env::vars_os().collect(),
    });
    control::waive(pid, &what.waivers.given()).await;
    let result = match what.supervisor {
        true => control::ask_for_handover(pid).await.map(|outcome| outcome.map_err(|why| why.to_string())),
        false => Box::pin(call(session, pid, order)).await,
    };
    match result {
        Ok(Err(what)) if what.ends_with(LostBalancers::REMEDY) => {
            Err(CliError::TimedOut { what, hint: String::new() })
        }
        Ok(outcome) => outcome.map(|text| session.log(&text)).map_err(CliError::Other),
        // Its sandbox may forbid the socket.
        Err(error) if error.kind() == ErrorKind::ConnectionRefused && is_run(pid) => {
            if what.supervisor {
                return Err(CliError::Other(format!("process {pid} takes no requests; restart it")));
            }
            kill(Pid::from_raw(pid.cast_signed()), Signal::SIGHUP)
                .map_err(|error| CliError::Other(format!("cannot send SIGHUP to process {pid}: {error}")))?;
            session.log(&format!(
                "warning: process {pid} takes no requests, so it got SIGHUP and only its log has the result; restart it"
            ));
            Ok(())
        }
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => Err(CliError::NotFound {
            what: format!("process {pid} is not a `registryctl run`"),
            hint: "give the id of registryctl, not that of its program".to_owned(),
        }),
        Err(error) if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => {
            Err(CliError::Other(format!("process {pid} exited during the reload; its log has the reason")))
        }
        Err(error) => Err(CliError::Other(format!("cannot reload process {pid}: {error}"))),
    }
}

/// Asks for the reload, and explains a long wait.
async fn call(
    session: &Session<'_>,
    pid: u32,
    order: Option<Replacement>,
) -> std::io::Result<Result<String, String>> {
    let mut call = Box::pin(control::call(pid, order));
    if let Ok(result) = timeout(EXPLAIN_AFTER, &mut call).await {
        return result;
    }
    session.log(&format!("still waiting for process {pid}: its new copies may be slow, or a deploy or its --before-deploy has not ended"));
    call.await
}

/// Returns whether `pid` is a `registryctl run` that handles SIGHUP.
fn is_run(pid: u32) -> bool {
    let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let process = Process::read(Pid::from_raw(pid.cast_signed()));
    process.is_some_and(|process| process.name == "registryctl" && process.handles(Signal::SIGHUP))
        && line.split(|byte| *byte == 0).any(|word| word == b"run")
}
