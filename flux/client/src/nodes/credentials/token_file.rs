//! A token that is kept in a file and may be replaced while the process runs.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use flux_input::token;
use flux_input::watch::{Source, Watched};

use super::{Bearer, checked};
use crate::Error;
use crate::log::{info, warn};

/// How long a denied request waits for the file to be checked. Only a stalled disk takes this long.
const CHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// How often the file is checked for [`TokenFile::current`].
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The same for a client, which also checks it after each denial.
const POLL_INTERVAL_FOR_CALLS: Duration = Duration::from_secs(10);

/// A token in a file that may be rotated.
///
/// The token is the file's first line that is neither empty nor a `#` comment. White space around it and a byte order
/// mark are ignored, and the file may be in UTF-16. While the file is missing or invalid, the last token stays in use. A
/// pipe is read only once, and `-` is standard input.
///
/// A background thread follows the file, so only [`TokenFile::open`] can block.
pub struct TokenFile {
    path: PathBuf,
    watched: Watched<TokenPath>,
}

struct TokenPath(PathBuf);

impl TokenFile {
    /// Reads the token in `path`.
    ///
    /// # Errors
    ///
    /// [`Code::InvalidArgument`](crate::Code::InvalidArgument) if the file cannot be read or holds no token. The message
    /// never quotes the file's contents.
    pub fn open(path: impl Into<PathBuf>) -> Result<TokenFile, Error> {
        TokenFile::polled(path.into(), POLL_INTERVAL)
    }

    /// Like [`TokenFile::open`], for a caller that uses [`TokenFile::check`] after a denial.
    pub(super) fn open_for_calls(path: &Path) -> Result<TokenFile, Error> {
        TokenFile::polled(path.to_owned(), POLL_INTERVAL_FOR_CALLS)
    }

    fn polled(path: PathBuf, interval: Duration) -> Result<TokenFile, Error> {
        Ok(TokenFile { watched: Watched::load(TokenPath(path.clone()), interval)?, path })
    }

    /// Returns the token. A change to the file takes effect within 100 ms.
    pub fn current(&self) -> Arc<str> {
        Arc::clone(&self.watched.get().0)
    }

    pub(super) fn bearer(&self) -> Bearer {
        self.watched.get().1.clone()
    }

    /// Says where the token is from, or why the file is not in use.
    pub(super) fn origin(&self) -> String {
        let from = || format!("the token is from {}", self.path.display());
        self.watched.failure().map_or_else(from, |error| error.to_string())
    }

    /// Waits until the file has been checked for a change.
    pub(super) async fn check(&self) {
        self.watched.check(CHECK_TIMEOUT).await;
    }
}

impl fmt::Debug for TokenFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenFile").field("path", &self.path).finish_non_exhaustive()
    }
}

impl Source for TokenPath {
    type Value = (Arc<str>, Bearer);
    type Error = Error;

    fn files(&self) -> Vec<PathBuf> {
        vec![self.0.clone()]
    }

    fn load(&self) -> Result<Self::Value, Error> {
        read(&self.0).map(|token| (Arc::clone(&token), Bearer::new(&token)))
    }

    fn report(&self, previous: &Self::Value, result: Result<&Self::Value, &Error>) {
        match result {
            Ok(new) if new == previous => {}
            Ok(_) => info!(file = %self.0.display(), "loaded a new token"),
            Err(error) => warn!(%error, "keeping the previous token"),
        }
    }
}

fn read(path: &Path) -> Result<Arc<str>, Error> {
    let lines = token::read(path).map_err(|error| {
        let fix = "check the path, and that this user may read the file";
        Error::invalid(format!("cannot read the token file {}: {error}; {fix}", flux_tls::shown_path(path)))
    })?;
    let invalid = |flaw: String| {
        let fix = "the file must hold the secret from `registryctl token create` on one line";
        Error::invalid(format!("the token in {} {flaw}; {fix}", path.display()))
    };
    Ok(checked(lines.first().map_or(Err(token::Flaw::Empty), token::Line::token)).map_err(invalid)?.into())
}
