//! The handlers of SIGHUP and SIGUSR1.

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

/// Like [`on_hangup`], for both signals that log rotation sends: SIGHUP and SIGUSR1.
pub fn on_rotation(action: impl Fn()) -> io::Result<impl Future<Output = ()>> {
    let (mut hangup, mut user) = (signal(SignalKind::hangup())?, signal(SignalKind::user_defined1())?);
    Ok(async move {
        while tokio::select! { got = hangup.recv() => got, got = user.recv() => got }.is_some() {
            action();
        }
    })
}
