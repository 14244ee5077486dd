//! The entry point: loads the configuration, sets up logging and runs the balancer.
//!
//! There is one thread per worker. The calling thread becomes the control thread, which runs discovery, health checks,
//! the admin server and the signal handlers.

use std::path::Path;
use std::process::ExitCode;

use tracing::{error, warn};

use crate::config::{Args, Config, Loaded, Task};
use crate::preflight;

mod activation;
mod certificates;
pub mod embedded;
mod inherited;
mod listeners;
mod pid_file;
mod shutdown;
mod signals;
mod sockets;
mod startup;
mod state_dir;
mod systemd;
mod telemetry;
mod upgrade;
mod workers;

/// The exit code for an invalid configuration: `EX_CONFIG` in sysexits(3).
const EXIT_CONFIG: u8 = 78;

/// Runs the balancer until a signal stops it. Returns 0 after a clean shutdown, 78 for an invalid configuration, and
/// 1 for any other error.
pub fn main(args: Args) -> ExitCode {
    let loaded = match args.task() {
        Ok(Task::Run(loaded)) => loaded,
        Ok(Task::Checked(file, config)) => return check(&file, *config),
        Err(error) => return config_error(error),
    };
    let injected_bug = match failpoints::from_environment() {
        Ok(bug) => bug,
        Err(error) => return config_error(error),
    };
    flux_runtime::log_to_stderr(loaded.config.log_format);
    if let Some(bug) = injected_bug {
        error!(%bug, "A BUG IS INJECTED INTO THIS PROCESS: it is for tests only, and requests will fail");
    }
    let report = preflight::check(&loaded.config);
    for warning in loaded.config.warnings.iter().chain(&report.warnings) {
        warn!("{warning}");
    }
    // A missing file or address may appear later, so the exit code permits a restart.
    if let Some(cause) = report.errors.first() {
        error!("{cause}");
        return ExitCode::FAILURE;
    }
    run(&loaded).unwrap_or_else(|cause| {
        error!("{cause:#}");
        if cause.is::<activation::ActivationError>() {
            ExitCode::from(EXIT_CONFIG)
        } else {
            ExitCode::FAILURE
        }
    })
}

/// Completes `balancer check`: makes the checks of a start, then prints the effective configuration.
fn check(file: &Path, mut config: Config) -> ExitCode {
    let report = preflight::check(&config);
    if let Some(error) = report.errors.first() {
        return config_error(error);
    }
    config.warnings.extend(report.warnings);
    println!("{} is good\n{config}", file.display());
    for address in report.in_use {
        println!(
            "note      {address} is in use; a reload or socket activation can use it, but a second process cannot start"
        );
    }
    ExitCode::SUCCESS
}

fn config_error(error: impl std::fmt::Display) -> ExitCode {
    eprintln!("error: {error}");
    ExitCode::from(EXIT_CONFIG)
}

fn run(loaded: &Loaded) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let code = runtime.block_on(async { startup::start(loaded).await?.wait().await });
    // A DNS lookup or a disk write may still block a thread. Nothing depends on its result.
    runtime.shutdown_background();
    code
}
