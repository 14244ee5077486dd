//! Follows files that change while a process runs.
//!
//! [`Files`] detects changes, a [`Poller`] looks for them on its own thread, and [`Watched`] combines the two. A stalled
//! mount therefore delays only the reload of its own files.
//!
//! # Why not inotify
//! Polling keeps working when a file is renamed or a symbolic link is swapped, as editors and Kubernetes do, and on
//! network file systems. A user also has only 128 instances of inotify. A value whose users can wait is therefore checked
//! when it is needed, with [`Watched::check`], and rarely otherwise.

mod files;
mod poller;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::{ArcSwap, ArcSwapOption};
use tokio::sync::oneshot;

pub use self::files::Files;
pub use self::poller::Poller;

/// How often files that failed to load are tried again although they did not change. A certificate can become valid,
/// and a read error can pass.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Describes how to load a value from files.
pub trait Source: Send + 'static {
    /// What the files contain.
    type Value: Send + Sync + 'static;
    /// Why they are unusable.
    type Error: Clone + PartialEq + Send + Sync + 'static;

    /// Returns the files whose changes cause a reload.
    fn files(&self) -> Vec<PathBuf>;

    /// Reads the files.
    fn load(&self) -> Result<Self::Value, Self::Error>;

    /// Logs the result of a reload. An error is reported once, however often it recurs.
    fn report(&self, previous: &Self::Value, result: Result<&Self::Value, &Self::Error>);
}

/// A value that follows its files. While they are unusable, the previous value stays in use. Only [`Watched::load`] does
/// I/O on the calling thread.
pub struct Watched<S: Source> {
    state: Arc<State<S>>,
    poller: Poller,
}

struct State<S: Source> {
    value: ArcSwap<S::Value>,
    failure: ArcSwapOption<S::Error>,
}

impl<S: Source> Watched<S> {
    /// Loads the value, and checks the files every `interval` until the result is dropped.
    pub fn load(source: S, interval: Duration) -> Result<Self, S::Error> {
        // First, so that a file that changes during loading is loaded again.
        let mut files = Files::new(source.files());
        let state: Arc<State<S>> =
            Arc::new(State { value: ArcSwap::from_pointee(source.load()?), failure: ArcSwapOption::empty() });
        let (shared, mut loaded_at) = (Arc::clone(&state), Instant::now());
        let poller = Poller::start(interval, move || {
            if files.have_changed()
                || shared.failure.load().is_some() && loaded_at.elapsed() >= RETRY_INTERVAL
            {
                shared.reload(&source);
                loaded_at = Instant::now();
            }
        });
        Ok(Watched { state, poller })
    }

    /// Returns the last value that could be loaded.
    pub fn get(&self) -> Arc<S::Value> {
        self.state.value.load_full()
    }

    /// Returns why the files on disk are not in use, if they are not.
    pub fn failure(&self) -> Option<S::Error> {
        self.state.failure.load().as_deref().cloned()
    }

    /// Checks the files at once, and waits for that for at most `limit`. Only a stalled disk takes long.
    pub async fn check(&self, limit: Duration) {
        let (done, checked) = oneshot::channel();
        self.poller.poll_then(move || done.send(()).unwrap_or_default());
        let _ = tokio::time::timeout(limit, checked).await;
    }
}

impl<S: Source> State<S> {
    fn reload(&self, source: &S) {
        let previous = self.value.load_full();
        match source.load() {
            Ok(value) => {
                source.report(&previous, Ok(&value));
                self.value.store(Arc::new(value));
                self.failure.store(None);
            }
            Err(error) if self.failure.load().as_deref() == Some(&error) => {}
            Err(error) => {
                source.report(&previous, Err(&error));
                self.failure.store(Some(Arc::new(error)));
            }
        }
    }
}
