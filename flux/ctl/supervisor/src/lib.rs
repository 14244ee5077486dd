//! The `run` command, which starts, replaces and stops any program without dropping a request.
//!
//! | Module | Job |
//! |---|---|
//! | `flags`, `launch`, `port` | What to start: the command line, and the directory, environment and instance of each copy |
//! | `release`, `running` | What is read once for the copies of a version, and their processes or containers |
//! | `variables`, `container`, `oom` | A release's variables, its image, and its rank when memory runs out |
//! | `prepare` | What root does for each release of an installed service |
//! | `calls`, `routes` | `--internal`, `--uses` and `--route` |
//! | `exec`, `lock` | One command in the place of a copy, or under a lock |
//! | `startup`, `event_loop` | The first version, and the loop that carries out the [plan](flux_plan) |
//! | `replica`, `work`, `context` | The life of one copy, the work before it, and what they share with the loop |
//! | `registration`, `slot`, `memory` | A copy's record in the registry, what its successor inherits, and what outlasts `run` |
//! | `checks`, `readiness` | How a new copy compares with an old one, and what systemd is told |
//! | `host_address` | The machine's address for the service, and the wait for it |
//! | `health`, `listener`, `address` | Whether a copy serves, and whether the listener on its port is its own |
//! | `child`, `family`, `processes`, `stop`, `sys` | The processes of a copy, and which of them get a signal |
//! | `machine`, `local`, `embedded` | What the loop needs from its host, this host, and the loop on another one |
//! | `capture` | The output of the copies |
//! | `handover`, `inheritance` | Replacing the supervisor itself while its copies keep running |
//! | `signals`, `terminal`, `control`, `reload` | Requests from outside: signals, the terminal and `registryctl reload` |

#![cfg(target_os = "linux")]

mod address;
mod calls;
mod capture;
mod checks;
mod child;
mod container;
mod context;
mod control;
pub mod embedded;
mod event_loop;
mod exec;
mod fallback;
mod family;
mod flags;
mod handover;
mod health;
mod host_address;
mod inheritance;
mod launch;
mod listener;
mod local;
mod lock;
mod machine;
mod memory;
mod oom;
mod port;
pub mod prepare;
mod processes;
mod readiness;
mod registration;
mod release;
mod reload;
mod replica;
mod routes;
mod running;
mod signals;
mod slot;
mod startup;
mod stop;
mod sys;
mod terminal;
mod variables;
mod work;

use std::convert::Infallible;
use std::ffi::OsString;
use std::rc::Rc;

use clap::{Args, FromArgMatches, Subcommand};
use flux_runtime::systemd;
use flux_session::flags::global::GlobalFlags;
use flux_session::{CliError, Session};
use futures_util::future::{LocalBoxFuture, OptionFuture};
use nix::sys::signal::Signal;
use tokio::sync::mpsc;

pub use self::calls::make_internal;
pub use self::capture::Secrets;
pub use self::checks::Responses;
pub use self::container::{
    Conflict, Containers, NO_VOLUME_WARNING, SharedVolume, Words, engine_of, shared_volumes, volume_prefix,
};
pub use self::control::{ask_for_handover, ignore_lost_balancers};
pub use self::exec::exec;
use self::family::Family;
pub use self::family::take_over_process;
use self::flags::HELP;
pub use self::flags::Run;
pub use self::handover::{Refusal as HandoverRefusal, check as check_handover};
pub use self::host_address::{
    ADDRESS_VARIABLE, Named, host_name, is_own, is_private, local_host, missing, named,
};
use self::inheritance::{Inheritance, Process};
use self::lock::{LOCK_HELP, Lock, lock};
pub use self::port::port_reference;
use self::readiness::Readiness;
pub use self::readiness::UnitStatus;
use self::reload::{Reload, reload};
use self::routes::add_missing;
use self::signals::Signals;
pub use self::variables::Variables;

/// How many requests for a replacement may wait for the one in progress.
const RELOADS_QUEUED_MAX: usize = 8;

#[derive(Debug, Subcommand)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub enum Command {
    /// Run a program as an instance, and start, replace and stop it without dropping a request.
    #[command(after_help = HELP)]
    Run(Box<Run>),
    /// Replace the program of one `registryctl run` on this host, and wait for the result. Exits with 1 if it fails.
    Reload(Reload),
    /// Run a command while holding a lock, so that it runs on one host at a time.
    #[command(after_help = LOCK_HELP)]
    Lock(Lock),
}

/// Parses the arguments that follow `registryctl run`. Global flags among them are checked, and then ignored.
pub fn parse_run(arguments: &[OsString]) -> Result<Run, clap::Error> {
    let program = Command::augment_subcommands(GlobalFlags::augment_args(clap::Command::new("registryctl")));
    let line = ["registryctl", "run"].map(OsString::from).into_iter().chain(arguments.iter().cloned());
    match Command::from_arg_matches(&program.try_get_matches_from(line)?)? {
        Command::Run(flags) => Ok(*flags),
        _ => unreachable!("the command is run"),
    }
}

/// Runs `command`. `run` and `lock` handle cancellation themselves, so the caller must poll them to their end.
pub fn run<'a>(
    session: &'a mut Session<'_>,
    command: &'a Command,
) -> LocalBoxFuture<'a, Result<(), CliError>> {
    Box::pin(async move {
        match command {
            Command::Run(flags) => Box::pin(run_program(session, flags)).await,
            Command::Reload(what) => reload(session, what).await,
            Command::Lock(flags) => Box::pin(lock(session, flags)).await,
        }
    })
}

async fn run_program(session: &Session<'_>, flags: &Run) -> Result<(), CliError> {
    flags.check()?;
    warn_about_flags(session, flags);
    flags.instance.warn_about_spaces(session);
    let cannot_handle = |error| CliError::Other(format!("cannot handle signals: {error}"));
    let inheritance = handover::receive()?;
    let mut process = inheritance.as_ref().map_or_else(
        || Process { generation: 0, socket: None, is_under_nohup: sys::is_ignored(Signal::SIGHUP) },
        |it| it.process,
    );
    let family = Rc::new(Family::new(inheritance.as_deref()).map_err(cannot_handle)?);
    family.capture.keep_messages(session);
    let signals = Signals::install(family.owns_process(), process.is_under_nohup).map_err(cannot_handle)?;
    let (reloads, requests) = mpsc::channel(RELOADS_QUEUED_MAX);
    let socket = family.owns_process().then(|| control::Listeners::open(process.socket)).and_then(|socket| {
        socket
            .inspect_err(|error| {
                session.log(&format!("warning: `registryctl reload` is unavailable: {error}"))
            })
            .ok()
    });
    process.socket = socket.as_ref().and_then(control::Listeners::descriptor);
    let add_routes = match inheritance {
        Some(_) => None,
        None => Some(Box::pin(add_missing(session, &flags.instance.service, &flags.routes)).await?),
    };
    let supervise = supervise(session, &family, flags, (process, inheritance), requests);
    // These share the supervisor's task, so the watchdog falls silent if that task blocks.
    let services = async {
        tokio::join!(
            systemd::run_watchdog(|| std::future::ready(())),
            extend_stop_timeout(session),
            OptionFuture::from(add_routes),
            family.reap_orphans(),
            terminal::lend_on_demand(session, &family),
            signals.handle(session, &family, &reloads),
            control::serve(session, flags, socket, &reloads),
        );
        std::future::pending::<Infallible>().await
    };
    tokio::select! {
        biased;
        result = Box::pin(supervise) => result,
        never = Box::pin(services) => match never {},
    }
}

/// Runs the copies at this machine's address, and anew if that turns out to be the wrong one.
async fn supervise(
    session: &Session<'_>,
    family: &Rc<Family>,
    flags: &Run,
    (process, mut inheritance): (Process, Option<Box<Inheritance>>),
    mut requests: mpsc::Receiver<control::Request>,
) -> Result<(), CliError> {
    let mut readiness = Readiness::new(inheritance.is_some());
    let first = match &inheritance {
        Some(inheritance) => Some(Ok(inheritance.host.clone())),
        None => {
            let find = Box::pin(startup::host_name(session, flags, &mut readiness, &mut requests));
            session.stop.run_until_cancelled(find).await
        }
    };
    let Some(mut name) = first.transpose()? else { return Ok(()) };
    loop {
        let (stop, is_adopted, mut next) = (session.stop.child_token(), inheritance.is_some(), None);
        let start = event_loop::Start {
            machine: Rc::new(local::LocalMachine(family.clone())),
            process,
            inheritance: inheritance.take(),
            readiness: readiness.clone(),
            stop: stop.clone(),
        };
        let correct = async {
            let new = host_address::correction(&flags.instance, session.endpoints, &name).await;
            session.log(&format!("moving from {name} to {new}, from which this host reaches the registry"));
            next = Some(new);
            stop.cancel();
            std::future::pending::<Infallible>().await
        };
        let result = tokio::select! {
            biased;
            result = Box::pin(event_loop::run(session, family.clone(), flags, start, &name, &mut requests)) => result,
            never = Box::pin(family.capture.serve(session, &flags.instance.service, &name)) => match never {},
            never = Box::pin(correct), if !is_adopted => match never {},
        };
        match next.filter(|_| !session.stop.is_cancelled()) {
            Some(new) => name = new,
            None => {
                family.capture.flush(session, flags.grace).await;
                return result;
            }
        }
    }
}

/// Gives the warnings that [`run`] will give, for a user who does not see its log. `endpoints` are those that it will have.
pub fn preview<'a>(
    session: &'a Session<'_>,
    flags: &'a Run,
    variables: &'a Variables,
    endpoints: &'a [String],
) -> LocalBoxFuture<'a, Result<(), CliError>> {
    Box::pin(async move {
        warn_about_flags(session, flags);
        flags.version_warning().iter().for_each(|text| session.log(&format!("warning: {text}")));
        variables.warnings(flags).for_each(|text| session.log(&text));
        Box::pin(calls::preview(session, &flags.uses)).await;
        if flags.image.is_some() {
            container::preview(session, flags, variables, endpoints).await
        } else {
            Ok(())
        }
    })
}

fn warn_about_flags(session: &Session<'_>, flags: &Run) {
    let of_image = flags.image.iter().flat_map(|_| container::unused_flags(flags));
    flags.unused().into_iter().chain(of_image).for_each(|text| session.log(&format!("warning: {text}")));
    if let Some(volume) = shared_volumes(flags).first().filter(|_| flags.overlaps()) {
        session.log(&format!(
            "warning: during a deploy or restart, two copies write to {volume}; give --stop-first, or --overlap if two copies of the program may use the same files"
        ));
    }
}

/// Keeps systemd waiting during the stop. Each of its steps has a limit, but only the registry knows that of the drain.
async fn extend_stop_timeout(session: &Session<'_>) {
    session.stop.cancelled().await;
    systemd::stopping(systemd::EXTENSION);
    match systemd::keep_waiting().await {}
}
