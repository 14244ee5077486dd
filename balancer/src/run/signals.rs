//! Signal handlers.

use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// The signals that start a graceful shutdown.
pub struct Signals {
    term: Signal,
    int: Signal,
}

impl Signals {
    pub fn new() -> io::Result<Signals> {
        Ok(Signals { term: signal(SignalKind::terminate())?, int: signal(SignalKind::interrupt())? })
    }

    /// Waits for a signal and returns its name.
    pub async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.term.recv() => "SIGTERM",
            _ = self.int.recv() => "SIGINT",
        }
    }
}

/// Installs a SIGHUP handler immediately, and returns a task that calls `action` for each SIGHUP.
pub fn on_hangup(action: impl Fn()) -> io::Result<impl Future<Output = ()>> {
    let mut hangup = signal(SignalKind::hangup())?;
    Ok(async move {
        while hangup.recv().await.is_some() {
            action();
        }
    })
}
