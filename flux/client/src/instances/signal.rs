//! Waits for a shutdown signal.

use tokio::signal::unix::{SignalKind, signal};

/// Waits for a shutdown signal: SIGTERM, or SIGINT (Ctrl-C).
///
/// Once this future has been polled, those signals no longer terminate the process. A second signal is ignored unless
/// the function is called again.
#[doc(alias = "shutdown_signal", alias = "ctrl_c", alias = "SIGTERM")]
pub async fn asked_to_end() {
    let (Ok(mut term), Ok(mut int)) = (signal(SignalKind::terminate()), signal(SignalKind::interrupt()))
    else {
        // Without handlers, the signals keep their default action and terminate the process.
        return std::future::pending().await;
    };
    tokio::select! { _ = term.recv() => {}, _ = int.recv() => {} }
}
