//! The signals that ask a server to shut down.

use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Receives SIGTERM and SIGINT. Created by [`shutdown_signals`].
#[derive(Debug)]
pub struct ShutdownSignals {
    terminate: Signal,
    interrupt: Signal,
}

/// Installs handlers for SIGTERM and SIGINT, which then no longer terminate the process. Must be called within a tokio runtime.
pub fn shutdown_signals() -> io::Result<ShutdownSignals> {
    Ok(ShutdownSignals {
        terminate: signal(SignalKind::terminate())?,
        interrupt: signal(SignalKind::interrupt())?,
    })
}

impl ShutdownSignals {
    /// Waits for the next signal and returns its name, `SIGTERM` or `SIGINT`. Cancel-safe.
    pub async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}
