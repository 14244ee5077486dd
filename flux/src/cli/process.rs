//! Runs `registryctl` as a process: sets up the runtime and signal handling, then runs the command.

use std::ffi::OsString;
use std::io;
use std::process::ExitCode;

use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use super::{Command, parse, run};

/// The exit code after a second signal. Shells use the same code for SIGINT.
const INTERRUPTED: i32 = 130;

/// Runs `registryctl` with `args`, which start with the program name.
pub fn main(args: Vec<OsString>) -> ExitCode {
    // A second signal must not kill a program that is still draining.
    let patient = parse(&args).is_ok_and(|args| matches!(args.command, Command::Run(_)));
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("registryctl: cannot start the runtime: {error}");
            return ExitCode::FAILURE;
        }
    };
    let code = runtime.block_on(async {
        let stop = CancellationToken::new();
        tokio::spawn(stop_on_signal(stop.clone(), patient));
        Box::pin(run(args, &mut io::stdout(), &mut io::stderr(), stop)).await
    });
    // Dropping the runtime would block on DNS lookups that the command has already abandoned.
    runtime.shutdown_background();
    ExitCode::from(code)
}

/// Cancels `stop` on the first signal, and exits immediately on the second unless `patient` is set.
async fn stop_on_signal(stop: CancellationToken, patient: bool) {
    let (Ok(mut int), Ok(mut term)) = (signal(SignalKind::interrupt()), signal(SignalKind::terminate()))
    else {
        return eprintln!("registryctl: failed to install signal handlers; graceful shutdown is unavailable");
    };
    for first in [true, false] {
        tokio::select! { _ = int.recv() => {}, _ = term.recv() => {} }
        if first {
            stop.cancel();
        }
    }
    if !patient {
        std::process::exit(INTERRUPTED);
    }
}
