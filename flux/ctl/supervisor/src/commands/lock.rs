//! The `lock` command, which runs a command only for as long as it holds a lock.
//!
//! If this process is stopped with SIGSTOP, the kernel continues it after 90% of the TTL, and it then kills the command. If
//! this process is killed, so are the command's processes. One survives if this process may not signal it, or if it has
//! replaced both its environment and its process group within the last 100 ms.
//!
//! A waiter that has crashed keeps its place in the queue until its session expires. It can therefore still get the lock,
//! and its `--min-hold` then applies.

use std::ffi::OsString;
use std::future::pending;
use std::io;
use std::io::IsTerminal;
use std::rc::Rc;
use std::time::{Duration, Instant};

use clap::Args;
use flux_client::{Acquisition, Code, Error, LockGuard};
use flux_session::flags::credentials::IDENTITY_VARIABLES;
use flux_session::flags::values::duration;
use flux_session::registry::keys::{failed, warn_of_slash};
use flux_session::{CliError, Session};
use futures_util::FutureExt;
use nix::sys::signal::Signal::{SIGHUP, SIGKILL, SIGTERM};
use tokio::sync::mpsc;
use tokio::time::{sleep, sleep_until, timeout_at};

use crate::commands::signals::Signals;
use crate::process::child::{Child, Program, Stopped, exit_code};
use crate::process::family::Family;
use crate::process::terminal;
use crate::settings::grace::Grace;
use crate::system::alarm::Alarm;
use crate::system::sys;

pub(crate) const LOCK_HELP: &str = "Examples:
  registryctl lock locks/migrate -- ./manage.py migrate
  registryctl lock locks/import --no-wait -- ./import-orders

The command gets the lock's name in FLUX_LOCK and its fencing number in FLUX_LOCK_FENCE. The command is stopped if the lock may have been lost, or if registryctl dies. A frozen host cannot stop it in time, and only the fencing number protects against that.

The exit code is the command's, or 6 if the lock is unavailable, or 4 if it was lost.";

/// A shorter wait for the lock is not reported.
const QUIET_WAIT: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub struct Lock {
    /// The lock's name, which is a key.
    name: String,
    /// Exit with 6 at once if the lock is held. With --min-hold, only a terminal gets a message about that.
    #[arg(long, conflicts_with = "max_wait")]
    no_wait: bool,
    /// Exit with 6 if the lock is still held after this time [default: no limit].
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    max_wait: Option<Duration>,
    /// Keep the lock unavailable for at least this long after acquiring it, even if the command ends earlier.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    min_hold: Option<Duration>,
    /// How long the registry keeps the lock after this host falls silent. The command survives an outage of almost half this time.
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = duration)]
    ttl: Duration,
    /// The time between SIGTERM and SIGKILL, if the lock lasts that long.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    grace: Duration,
    /// The program and its arguments.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

pub(crate) async fn lock(session: &Session<'_>, flags: &Lock) -> Result<(), CliError> {
    let cannot_handle = |error| CliError::Other(format!("cannot handle signals: {error}"));
    let (family, is_under_nohup) =
        (Rc::new(Family::new(None).map_err(cannot_handle)?), sys::is_ignored(SIGHUP));
    let signals = Signals::install(family.owns_process(), is_under_nohup).map_err(cannot_handle)?;
    let (hangups, mut received) = mpsc::channel(1);
    let pass_on_hangups = async {
        while received.recv().await.is_some() {
            if !is_under_nohup && !family.forward(SIGHUP) {
                session.stop.cancel();
            }
        }
    };
    let services = async {
        tokio::join!(
            family.reap_orphans(),
            terminal::lend_on_demand(session, &family),
            signals.handle(session, &family, &hangups),
            pass_on_hangups,
        );
        pending::<!>().await
    };
    tokio::select! {
        biased;
        result = Box::pin(hold(session, flags, &family)) => result,
        never = Box::pin(services) => match never {},
    }
}

async fn hold(session: &Session<'_>, flags: &Lock, family: &Rc<Family>) -> Result<(), CliError> {
    let guard = Box::pin(acquire(session, flags)).await?;
    let run = async {
        let child = start(session, flags, family, &guard)?;
        let result = tokio::select! {
            biased;
            result = supervise(session, flags, &child, &guard) => result,
            never = child.report_groups() => match never {},
        };
        drop(child);
        Ok::<_, CliError>(match result {
            Ok(()) => Box::pin(confirm(session, flags, &guard)).await,
            failure => failure,
        })
    };
    // The order sets the timer before the command starts.
    let ran = tokio::select! {
        biased;
        never = resume_at_deadline(&guard, flags.ttl) => match never {},
        ran = Box::pin(run) => ran,
    };
    let (result, released) = match ran {
        Ok(result) => (result, guard.release().await),
        Err(error) => (Err(error), guard.release_now().await),
    };
    if let Err(error) = released {
        session.log(&format!("warning: cannot release the lock, which will expire instead: {error}"));
    }
    result
}

async fn acquire(session: &Session<'_>, flags: &Lock) -> Result<LockGuard, CliError> {
    let name = &flags.name;
    warn_of_slash(session, name);
    let lock = session.client.lock(name).ttl(flags.ttl).min_hold(flags.min_hold.unwrap_or_default());
    let report = async {
        sleep(QUIET_WAIT).await;
        session.log(&format!("waiting for the lock {name:?}; `registryctl kv locks` shows its holder"));
        pending::<()>().await;
    };
    let give_up = async {
        tokio::select! {
            () = session.stop.cancelled() => {}
            () = sleep(flags.max_wait.unwrap_or_default()), if flags.max_wait.is_some() => {}
            () = report => {}
        }
    };
    let result = if flags.no_wait { lock.try_acquire().await } else { lock.acquire_until(give_up).await };
    match result {
        Ok(Acquisition::Acquired(guard)) => Ok(guard),
        _ if session.stop.is_cancelled() => Err(interrupted(session)),
        // A scheduled job is skipped on all hosts but one, and cron would mail each message.
        Ok(Acquisition::Unavailable(_))
            if flags.no_wait && flags.min_hold.is_some() && !io::stderr().is_terminal() =>
        {
            Err(CliError::Exit(6))
        }
        Ok(Acquisition::Unavailable(why)) => Err(CliError::Refused {
            what: format!("the lock {name:?} is unavailable: {why}"),
            hint: String::new(),
        }),
        Ok(_) => Err(CliError::Other(format!("the lock {name:?} was not acquired"))),
        Err(error) if error.code() == Code::LeaseLost => {
            Err(lost(flags, "before the command started", &error))
        }
        Err(error) => Err(failed(format!("cannot acquire the lock {name:?}"), error)),
    }
}

/// Fails if the registry has taken the lock away since the last renewal. Without a response, the lease decides.
async fn confirm(session: &Session<'_>, flags: &Lock, guard: &LockGuard) -> Result<(), CliError> {
    let check = session.client.keys().transaction().check_fence(&flags.name, guard.fence()).commit();
    match timeout_at(guard.deadline().into(), check).await {
        Ok(Ok(answer)) if answer.value.is_err() => Err(CliError::TimedOut {
            what: format!(
                "lost the lock {:?} while the command ran: the session was ended, or its key was deleted",
                flags.name
            ),
            hint: String::new(),
        }),
        _ => Ok(()),
    }
}

fn interrupted(session: &Session<'_>) -> CliError {
    session.log("interrupted; the command was not started");
    CliError::Exit(130)
}

fn lost(flags: &Lock, when: &str, error: &Error) -> CliError {
    CliError::TimedOut {
        what: format!("lost the lock {:?} {when}: {error}", flags.name),
        hint: "if the registry was out of reach, a longer --ttl allows for a longer outage".to_owned(),
    }
}

fn start(
    session: &Session<'_>,
    flags: &Lock,
    family: &Rc<Family>,
    guard: &LockGuard,
) -> Result<Child, CliError> {
    if session.stop.is_cancelled() {
        return Err(interrupted(session));
    }
    let mut variables: Vec<(&str, OsString)> =
        vec![("FLUX_LOCK", flags.name.clone().into()), ("FLUX_LOCK_FENCE", guard.fence().to_string().into())];
    // Unlike a service, the command acts for the same user, and may call `registryctl` itself.
    variables.extend(IDENTITY_VARIABLES.into_iter().filter_map(|name| Some((name, std::env::var_os(name)?))));
    let environment: Vec<_> = std::env::vars_os().collect();
    let program = Program {
        command: &flags.command,
        directory: None,
        environment: &environment,
        variables,
        removal: Vec::new(),
        capture: None,
    };
    Child::spawn(family, program).map_err(|error| CliError::NotStarted {
        what: format!(
            "cannot start {:?}: {error}; check the command after `--`, and use `sh -c` for shell syntax",
            flags.command[0]
        ),
        is_missing: error.kind() == io::ErrorKind::NotFound,
    })
}

/// Has the kernel continue this process at the lock's deadline, so that it ends the command even after a SIGSTOP.
async fn resume_at_deadline(guard: &LockGuard, ttl: Duration) -> ! {
    let mut alarm = Alarm::new();
    loop {
        alarm.set(guard.deadline().saturating_duration_since(Instant::now()));
        sleep(ttl / 50).await;
    }
}

/// Returns once all processes of the command have exited, including those that it left in the background.
async fn supervise(
    session: &Session<'_>,
    flags: &Lock,
    child: &Child,
    guard: &LockGuard,
) -> Result<(), CliError> {
    let (exited, doubt) = tokio::select! {
        biased;
        status = child.wait() => (Some(status), None),
        error = guard.in_doubt(flags.ttl / 5) => (None, Some(error)),
        () = session.stop.cancelled() => (None, None),
    };
    if doubt.is_some() {
        session.log("stopping the command, because the lock is in doubt");
    } else if exited.is_some() && !child.processes().is_empty() {
        session.log("stopping the processes that the command has left behind");
    }
    let deadline = async {
        guard.lost().await;
        sleep_until(guard.deadline().into()).await;
    };
    let stopped = tokio::select! {
        biased;
        () = deadline => child.stop(SIGKILL, Grace::Fixed(Duration::ZERO), Vec::new).await,
        stopped = child.stop(SIGTERM, Grace::Fixed(flags.grace), Vec::new) => stopped,
    };
    // After a pause of this process, the command may have finished without the lock.
    if let Some(error) = doubt.or_else(|| guard.lost().now_or_never()) {
        return Err(lost(flags, "while the command ran", &error));
    }
    let code = match (exited, stopped) {
        (Some(status), _) | (None, Stopped::Exited(status)) => exit_code(status),
        (None, Stopped::Killed(_)) => 128 + SIGKILL as u8,
    };
    if code == 0 { Ok(()) } else { Err(CliError::Exit(code)) }
}
