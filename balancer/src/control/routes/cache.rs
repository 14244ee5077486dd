//! Saves the stored routes in the background.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::super::saving::SAVE_RETRY_DELAY;
use super::super::store::{RouteRows, Store};

/// The pause after a save, for each byte. It limits the writes to 1 MB a second, and a small table is saved again at once.
const PAUSE_PER_BYTE: Duration = Duration::from_micros(1);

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
            Ok(Some(bytes)) => PAUSE_PER_BYTE.saturating_mul(bytes as u32).min(SAVE_RETRY_DELAY),
            _ if hurry.is_cancelled() => return,
            _ => {
                latest.mark_changed();
                SAVE_RETRY_DELAY
            }
        };
        hurry.run_until_cancelled(tokio::time::sleep(pause)).await;
    }
}

/// Returns the size of the file, or `None` on failure.
fn save(store: &Store, rows: &RouteRows) -> Option<usize> {
    let bytes = Store::encode_routes(rows);
    if let Err(error) = store.save_routes(&bytes) {
        warn!(%error, "cannot save the stored routes; they will be outdated after a restart without a registry");
        return None;
    }
    Some(bytes.len())
}
