//! Saves the stored routes in the background.

use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::super::store::{RouteRows, Store};
use super::super::{SAVE_PAUSE_FACTOR, SAVE_RETRY_DELAY};

/// The task that writes the latest routes.
pub struct Cache {
    rows: watch::Sender<RouteRows>,
    hurry: CancellationToken,
    task: JoinHandle<()>,
}

impl Cache {
    pub fn start(store: Store) -> Cache {
        let ((rows, latest), hurry) = (watch::channel(RouteRows::default()), CancellationToken::new());
        Cache { rows, task: tokio::spawn(run(store, latest, hurry.clone())), hurry }
    }

    pub fn save(&self, rows: &RouteRows) {
        self.rows.send_replace(rows.clone());
    }

    /// Writes what is unsaved, without a pause.
    pub async fn finish(self) {
        self.hurry.cancel();
        drop(self.rows);
        let _ = self.task.await;
    }
}

async fn run(store: Store, mut latest: watch::Receiver<RouteRows>, hurry: CancellationToken) {
    while latest.changed().await.is_ok() {
        let (store, rows) = (store.clone(), latest.borrow_and_update().clone());
        let pause = match tokio::task::spawn_blocking(move || save(&store, &rows)).await {
            Ok(Some(encoding)) => (encoding * SAVE_PAUSE_FACTOR).min(SAVE_RETRY_DELAY),
            _ if hurry.is_cancelled() => return,
            _ => {
                latest.mark_changed();
                SAVE_RETRY_DELAY
            }
        };
        hurry.run_until_cancelled(tokio::time::sleep(pause)).await;
    }
}

/// Returns the time that encoding took, or `None` on failure. The wait for the disk is left out, so that a small table
/// is saved again at once.
fn save(store: &Store, rows: &RouteRows) -> Option<Duration> {
    let begun = Instant::now();
    let bytes = Store::encode_routes(rows);
    let encoding = begun.elapsed();
    if let Err(error) = store.save_routes(&bytes) {
        warn!(%error, "cannot save the stored routes; they will be outdated after a restart without a registry");
        return None;
    }
    Some(encoding)
}
