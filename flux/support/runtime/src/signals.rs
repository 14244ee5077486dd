//! The signals that ask a server to shut down, and those that must not end it.

use std::io;

use nix::libc;
use nix::sys::signal::SigSet;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Receives SIGTERM, SIGINT and SIGQUIT. Created by [`shutdown_signals`].
#[derive(Debug)]
pub struct ShutdownSignals {
    terminate: Signal,
    interrupt: Signal,
    quit: Signal,
}

/// Installs handlers for SIGTERM, SIGINT and SIGQUIT, which then no longer terminate the process. Must be called within
/// a tokio runtime.
pub fn shutdown_signals() -> io::Result<ShutdownSignals> {
    Ok(ShutdownSignals {
        terminate: signal(SignalKind::terminate())?,
        interrupt: signal(SignalKind::interrupt())?,
        quit: signal(SignalKind::quit())?,
    })
}

impl ShutdownSignals {
    /// Waits for the next signal and returns its name, such as `SIGTERM`. Cancel-safe.
    pub async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
            _ = self.quit.recv() => "SIGQUIT",
        }
    }
}

/// Keeps the signals that report no fault and ask for no shutdown from ending the process. They can still be handled.
/// Also unblocks all signals in this thread, because a process inherits its parent's mask. Must be called within a tokio
/// runtime.
pub fn survive_signals() -> io::Result<()> {
    use libc::{SIGALRM, SIGHUP, SIGIO, SIGPROF, SIGUSR1, SIGUSR2, SIGVTALRM, SIGXFSZ};
    // With SIGXFSZ handled, a write beyond the file size limit fails as on a full disk.
    for number in [SIGHUP, SIGUSR1, SIGUSR2, SIGALRM, SIGVTALRM, SIGPROF, SIGIO, SIGXFSZ] {
        // The handler stays installed. Unlike an ignored signal, it is not passed on to a child.
        drop(signal(SignalKind::from_raw(number))?);
    }
    #[cfg(target_os = "linux")]
    for number in (libc::SIGRTMIN()..=libc::SIGRTMAX()).chain([libc::SIGPWR]) {
        // Emulators and debuggers reserve some of these.
        let _ = signal(SignalKind::from_raw(number));
    }
    Ok(SigSet::empty().thread_set_mask()?)
}
