//! The entry point: loads the configuration, sets up logging and runs the balancer.
//!
//! There is one thread per worker. The calling thread becomes the control thread, which runs discovery, health checks,
//! the admin server and the signal handlers.

use std::io::IsTerminal;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Mutex;

use flux_runtime::Lines;
use tracing::{error, warn};

use crate::config::{Args, Config, Loaded, Task};
use crate::net;

mod listeners;
mod shutdown;
mod signals;
mod startup;
mod telemetry;
mod workers;

/// The exit code for an invalid configuration: `EX_CONFIG` in sysexits(3).
const EXIT_CONFIG: u8 = 78;

/// Runs the balancer until a signal stops it. Returns 0 after a clean shutdown, 78 for an invalid configuration, and
/// 1 for any other error.
pub fn main(args: Args) -> ExitCode {
    let loaded = match args.task() {
        Ok(Task::Run(loaded)) => loaded,
        Ok(Task::Checked(file, config)) => return check(&file, &config),
        Err(error) => return config_error(error),
    };
    let injected_bug = match failpoints::from_environment() {
        Ok(bug) => bug,
        Err(error) => return config_error(error),
    };
    init_logging();
    if let Some(bug) = injected_bug {
        error!(%bug, "A BUG IS INJECTED INTO THIS PROCESS: it is for tests only, and requests will fail");
    }
    for warning in &loaded.config.warnings {
        warn!("{warning}");
    }
    run(&loaded).unwrap_or_else(|cause| {
        error!("{cause:#}");
        ExitCode::FAILURE
    })
}

/// Completes `balancer check`: loads the certificates, then prints the effective configuration.
fn check(file: &Path, config: &Config) -> ExitCode {
    if let Err(error) = config.listeners.iter().try_for_each(net::listeners::check) {
        return config_error(format_args!("{:#}", anyhow::Error::from(error)));
    }
    println!("{} is good\n{config}", file.display());
    ExitCode::SUCCESS
}

fn config_error(error: impl std::fmt::Display) -> ExitCode {
    eprintln!("error: {error}");
    ExitCode::from(EXIT_CONFIG)
}

fn init_logging() {
    let _ = tracing_subscriber::fmt()
        .with_writer(Mutex::new(Lines::new(std::io::stderr())))
        .with_ansi(std::io::stderr().is_terminal())
        .with_max_level(tracing::Level::INFO)
        .try_init();
    flux_runtime::log_panics();
}

fn run(loaded: &Loaded) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let code = runtime.block_on(async { startup::start(loaded).await?.wait().await });
    // A DNS lookup or a disk write may still block a thread. Nothing depends on its result.
    runtime.shutdown_background();
    code
}
