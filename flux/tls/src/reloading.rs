//! Keeps a configuration that is built from files, and builds it again when they change.

use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use arc_swap::ArcSwap;
use tracing::{info, warn};

use crate::Error;

/// How often files that failed to load are tried again although they did not change. A certificate can become valid,
/// and a read error can pass.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The inode, ctime (seconds and nanoseconds) and size of each file. The ctime also covers ownership and permissions,
/// which tools often set last.
type FileStamps = Vec<Option<(u64, i64, i64, u64)>>;

/// When the certificates that were loaded from a file stop being valid.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Expiry {
    /// The file.
    pub path: PathBuf,
    /// Whether the file is a CA bundle.
    pub is_ca: bool,
    /// The earliest expiry in the file.
    pub not_after: SystemTime,
}

impl Expiry {
    /// Returns the expiry in seconds since the Unix epoch, for a metric.
    pub fn timestamp(&self) -> u64 {
        self.not_after.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
    }
}

/// Describes how to build a configuration from files.
pub trait Settings {
    /// The configuration.
    type Config;

    /// Returns the files whose changes cause a reload.
    fn files(&self) -> Vec<PathBuf>;

    /// Reads the files.
    fn build(&self) -> Result<(Self::Config, Vec<Expiry>), Error>;
}

/// A configuration that follows its files. Share it in an `Arc`. It needs no background task.
pub struct Reloading<S: Settings> {
    current: ArcSwap<Loaded<S::Config>>,
    source: Mutex<Source<S>>,
}

struct Loaded<C> {
    config: Arc<C>,
    expiries: Vec<Expiry>,
}

struct Source<S> {
    settings: S,
    /// The file metadata before the last attempt, so that a file that changes during loading is loaded again.
    stamps: FileStamps,
    /// The error of the last attempt, and its time.
    failure: Option<(Error, Instant)>,
}

impl<S: Settings> Reloading<S> {
    /// Reads the files. Fails if one is unusable, or if a certificate is expired or not yet valid.
    pub fn load(settings: S) -> Result<Self, Error> {
        let stamps = stamps(&settings);
        let current = ArcSwap::new(build(&settings)?);
        Ok(Reloading { current, source: Mutex::new(Source { settings, stamps, failure: None }) })
    }

    /// Returns the configuration for a new connection, after [`Reloading::refresh`].
    pub fn config(&self) -> Arc<S::Config> {
        self.refresh();
        self.current.load().config.clone()
    }

    /// Returns the expiry times of the certificates in use, after [`Reloading::refresh`].
    pub fn expiries(&self) -> Vec<Expiry> {
        self.refresh();
        self.current.load().expiries.clone()
    }

    /// Reads the files again if one has changed, and logs the result. If they are unusable, the previous configuration
    /// stays in use. Costs one `stat` call for each file, which is little beside a handshake.
    pub fn refresh(&self) {
        let mut source = self.source.lock().unwrap_or_else(PoisonError::into_inner);
        let now = stamps(&source.settings);
        let is_due = source.failure.as_ref().is_some_and(|(_, at)| at.elapsed() >= RETRY_INTERVAL);
        if now == source.stamps && !is_due {
            return;
        }
        source.stamps = now;
        match build(&source.settings) {
            Ok(loaded) => {
                self.current.store(loaded);
                source.failure = None;
                info!(files = ?source.settings.files(), "reloaded the TLS files");
            }
            Err(error) => {
                if source.failure.as_ref().is_none_or(|(last, _)| *last != error) {
                    warn!(%error, "cannot reload the TLS files; the previous ones stay in use");
                }
                source.failure = Some((error, Instant::now()));
            }
        }
    }

    /// Returns why the files on disk are not in use, if they are not.
    pub fn failure(&self) -> Option<Error> {
        let source = self.source.lock().unwrap_or_else(PoisonError::into_inner);
        source.failure.as_ref().map(|(error, _)| error.clone())
    }

    /// Takes over the settings and the configuration of `other`.
    pub fn replace(&self, other: Self) {
        let mut source = self.source.lock().unwrap_or_else(PoisonError::into_inner);
        *source = other.source.into_inner().unwrap_or_else(PoisonError::into_inner);
        self.current.store(other.current.into_inner());
    }
}

impl<S: Settings> fmt::Debug for Reloading<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloading").field("expiries", &self.current.load().expiries).finish_non_exhaustive()
    }
}

fn build<S: Settings>(settings: &S) -> Result<Arc<Loaded<S::Config>>, Error> {
    let (config, expiries) = settings.build()?;
    Ok(Arc::new(Loaded { config: Arc::new(config), expiries }))
}

fn stamps(settings: &impl Settings) -> FileStamps {
    let stamp = |file| std::fs::metadata(file).ok().map(|m| (m.ino(), m.ctime(), m.ctime_nsec(), m.len()));
    settings.files().into_iter().map(stamp).collect()
}
