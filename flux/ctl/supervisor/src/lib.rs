//! The `run` command, which starts, replaces and stops any program without dropping a request.
//!
//! Each module imports only those below it in this table.
//!
//! | Module | Subject |
//! |---|---|
//! | `commands`, `embedded` | `run`, `exec`, `lock` and `reload`, and the supervisor on a simulated machine |
//! | `event_loop` | The loop that carries out the [plan](flux_plan), its reloads, and its handover to another program |
//! | `copy` | The life of one copy, from its start to its deregistration |
//! | `release` | What is read once for the copies of a version |
//! | `container` | Images, containers and volumes |
//! | `process` | The processes of a copy |
//! | `capture` | The output of the copies |
//! | `state` | The slots, the state directory, and what a handover passes on |
//! | `settings` | The flags, and what follows from them |
//! | `system` | System calls, `/proc` and free ports |

#![cfg(target_os = "linux")]

mod capture;
mod commands;
mod container;
mod copy;
pub mod embedded;
mod event_loop;
mod process;
mod release;
mod settings;
mod state;
mod system;

use std::ffi::OsString;

use clap::{Args, FromArgMatches, Subcommand};
use flux_session::flags::global::GlobalFlags;
use flux_session::{CliError, Session};
use futures_util::future::LocalBoxFuture;

pub use self::capture::Secrets;
pub use self::commands::exec::exec;
use self::commands::lock::{LOCK_HELP, Lock, lock};
pub use self::commands::reload::WaiverFlags;
use self::commands::reload::{Reload, reload};
pub use self::commands::run::preview;
use self::commands::run::run_program;
pub use self::container::{Conflict, Containers, engine_of, volume_prefix};
pub use self::copy::checks::Responses;
pub use self::event_loop::control::{ask_for_handover, waive};
pub use self::event_loop::handover::{Refusal as HandoverRefusal, check as check_handover};
pub use self::event_loop::readiness::UnitStatus;
pub use self::process::family::take_over_process;
pub use self::process::firewall;
pub use self::release::calls::{make_internal, preview as preview_calls};
use self::settings::flags::HELP;
pub use self::settings::flags::Run;
pub use self::settings::host_address::{
    ADDRESS_VARIABLE, Named, host_name, is_own, local_host, missing, named,
};
pub use self::settings::launch::{KEPT_VARIABLE, KeptLaunch};
pub use self::settings::mounts::{SharedVolume, shared_volumes};
pub use self::settings::port::port_reference;
pub use self::settings::prepare;
pub use self::settings::variables::Variables;
pub use self::settings::words::Words;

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
