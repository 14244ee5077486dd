//! Waits for the worker threads without blocking the control thread.

use std::thread::JoinHandle;

use tokio_util::sync::CancellationToken;
use tracing::error;

/// The worker threads. A separate thread joins them and logs their failures.
pub struct Workers {
    exited: CancellationToken,
}

impl Workers {
    pub fn new(threads: Vec<JoinHandle<std::io::Result<()>>>) -> Workers {
        let exited = CancellationToken::new();
        let guard = exited.clone().drop_guard();
        std::thread::spawn(move || {
            let _guard = guard;
            for thread in threads {
                match thread.join() {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) => error!(%error, "a worker failed"),
                    Err(_) => error!("a worker panicked"),
                }
            }
        });
        Workers { exited }
    }

    /// Returns once all workers have exited.
    pub async fn exited(&self) {
        self.exited.cancelled().await;
    }
}
