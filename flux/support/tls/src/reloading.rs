//! Keeps a configuration that is built from files, and builds it again when they change.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwap;
use flux_input::watch::{Source, Watched};
use tracing::{info, warn};

use crate::Error;

/// How long a handshake waits for the files to be checked. Only a stalled disk takes this long.
const CHECK_TIMEOUT: Duration = Duration::from_millis(200);

/// How often the files are checked for [`Reloading::config`], and how often if only handshakes use them.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const POLL_INTERVAL_FOR_HANDSHAKES: Duration = Duration::from_secs(30);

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
pub trait Settings: Send + 'static {
    /// The configuration.
    type Config: Send + Sync + 'static;

    /// Returns the files whose changes cause a reload.
    fn files(&self) -> Vec<PathBuf>;

    /// Reads the files.
    fn build(&self) -> Result<(Self::Config, Vec<Expiry>), Error>;
}

/// A configuration that follows its files. Share it in an `Arc`. Its own thread checks the files, so only
/// [`Reloading::load`] can block.
pub struct Reloading<S: Settings>(ArcSwap<Watched<TlsSource<S>>>);

struct TlsSource<S>(S);

impl<S: Settings> Source for TlsSource<S> {
    type Value = (Arc<S::Config>, Vec<Expiry>);
    type Error = Error;

    fn files(&self) -> Vec<PathBuf> {
        self.0.files()
    }

    fn load(&self) -> Result<Self::Value, Error> {
        self.0.build().map(|(config, expiries)| (Arc::new(config), expiries))
    }

    fn report(&self, _: &Self::Value, result: Result<&Self::Value, &Error>) {
        match result {
            Ok(_) => info!(files = ?self.0.files(), "reloaded the TLS files"),
            Err(error) => warn!(%error, "cannot reload the TLS files; the previous ones stay in use"),
        }
    }
}

impl<S: Settings> Reloading<S> {
    /// Reads the files. Fails if one is unusable, or if a certificate is expired or not yet valid.
    pub fn load(settings: S) -> Result<Self, Error> {
        Self::polled(settings, POLL_INTERVAL)
    }

    /// Like [`Reloading::load`], for a caller that uses only [`Reloading::fresh_config`]. It leaves an idle process asleep.
    pub fn load_for_handshakes(settings: S) -> Result<Self, Error> {
        Self::polled(settings, POLL_INTERVAL_FOR_HANDSHAKES)
    }

    fn polled(settings: S, interval: Duration) -> Result<Self, Error> {
        Ok(Reloading(ArcSwap::from_pointee(Watched::load(TlsSource(settings), interval)?)))
    }

    /// Returns the configuration in use. The files are checked four times a second.
    pub fn config(&self) -> Arc<S::Config> {
        self.0.load().get().0.clone()
    }

    /// Returns the configuration for a new connection, once the files have been checked or 200 ms have passed.
    pub async fn fresh_config(&self) -> Arc<S::Config> {
        self.0.load_full().check(CHECK_TIMEOUT).await;
        self.config()
    }

    /// Returns the expiry times of the certificates in use.
    pub fn expiries(&self) -> Vec<Expiry> {
        self.0.load().get().1.clone()
    }

    /// Returns why the files on disk are not in use, if they are not.
    pub fn failure(&self) -> Option<Error> {
        self.0.load().failure()
    }

    /// Takes over the settings and the configuration of `other`.
    pub fn replace(&self, other: Self) {
        self.0.store(other.0.into_inner());
    }
}

impl<S: Settings> fmt::Debug for Reloading<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloading").field("expiries", &self.expiries()).finish_non_exhaustive()
    }
}
