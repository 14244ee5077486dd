//! Runs `registryctl` as a process: sets up the runtime and signal handling, then runs the command.

use std::ffi::OsString;
use std::io::{self, Write};
use std::process::ExitCode;

use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::{LocalNodes, parse, start};

/// The exit code after a second signal. Shells use the same code for SIGINT.
const INTERRUPTED: i32 = 130;

/// Runs `registryctl` with `args`, which start with the program name.
pub fn main(args: Vec<OsString>) -> ExitCode {
    main_with_local_nodes(args, Vec::new)
}

/// Like [`main`], but a command calls `local_nodes` if no flag, variable or stored setting names a cluster.
pub fn main_with_local_nodes(args: Vec<OsString>, local_nodes: LocalNodes) -> ExitCode {
    let is_supervisor = parse(&args).is_ok_and(|args| args.command.is_supervisor());
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("registryctl: cannot start the runtime: {error}");
            return ExitCode::FAILURE;
        }
    };
    let code = runtime.block_on(async {
        let stop = CancellationToken::new();
        // A second signal must not kill a program that is still draining.
        match stop_on_signal(stop.clone(), is_supervisor) {
            Ok(task) => drop(tokio::spawn(task)),
            Err(error) => eprintln!("registryctl: cannot handle signals, so SIGINT and SIGTERM will end the command without cleanup: {error}"),
        }
        let mut err: Box<dyn Write> = Box::new(io::stderr());
        if is_supervisor {
            #[cfg(target_os = "linux")]
            flux_supervisor::take_over_process();
            // A log reader that stalls must not stop the heartbeats.
            err = Box::new(flux_runtime::Lines::new(io::stderr()));
        }
        start(args, local_nodes, &mut io::stdout(), &mut *err, stop).await
    });
    // Dropping the runtime would block on DNS lookups that the command has already abandoned.
    runtime.shutdown_background();
    ExitCode::from(code)
}

/// Installs the handlers. The task cancels `stop` on the first signal, and exits immediately on the second unless
/// `patient` is set.
fn stop_on_signal(stop: CancellationToken, patient: bool) -> io::Result<impl Future<Output = ()>> {
    let (mut int, mut term) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    Ok(async move {
        for _ in 0..2 {
            tokio::select! { _ = int.recv() => {}, _ = term.recv() => {} }
            stop.cancel();
        }
        if !patient {
            std::process::exit(INTERRUPTED);
        }
    })
}
