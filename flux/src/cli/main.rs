//! The `registryctl` binary. It sets up the runtime and signal handling, then calls `flux::cli::run`.

use std::io;
use std::process::ExitCode;

use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// The exit code after a second signal. Shells use the same code for SIGINT.
const INTERRUPTED: i32 = 130;

fn main() -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("registryctl: cannot start the runtime: {error}");
            return ExitCode::FAILURE;
        }
    };
    let code = runtime.block_on(async {
        let stop = CancellationToken::new();
        tokio::spawn(stop_on_signal(stop.clone()));
        flux::cli::run(std::env::args_os(), &mut io::stdout(), &mut io::stderr(), stop).await
    });
    // Dropping the runtime would block on DNS lookups that the command has already abandoned.
    runtime.shutdown_background();
    ExitCode::from(code)
}

/// Cancels `stop` on the first signal, and exits immediately on the second, unless that would kill a program that is
/// still draining.
async fn stop_on_signal(stop: CancellationToken) {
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
    if !flux::cli::supervises_a_program(std::env::args_os()) {
        std::process::exit(INTERRUPTED);
    }
}
