//! The SIGHUP handler.

use std::io;

use tokio::signal::unix::{SignalKind, signal};

/// Installs a SIGHUP handler immediately, and returns a task that calls `action` for each SIGHUP.
pub fn on_hangup<F: Future<Output = ()>>(action: impl Fn() -> F) -> io::Result<impl Future<Output = ()>> {
    let mut hangup = signal(SignalKind::hangup())?;
    Ok(async move {
        while hangup.recv().await.is_some() {
            action().await;
        }
    })
}
