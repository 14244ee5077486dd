//! A token that is kept in a file and may be replaced while the process runs.

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tracing::{info, warn};

use super::{Bearer, checked};
use crate::Error;

/// The file is read again when the token is used and the last read is this old.
const REREAD_INTERVAL: Duration = Duration::from_millis(100);

/// The maximum size of a token file.
const FILE_BYTES_MAX: usize = 64 << 10;

/// A token in a file that may be rotated.
///
/// The token is the file's first line that is neither empty nor a `#` comment. White space around it and a byte order
/// mark are ignored. While the file is missing or invalid, the last token stays in use. A pipe is read only once.
pub struct TokenFile {
    path: PathBuf,
    is_regular: bool,
    state: Mutex<State>,
}

struct State {
    token: Arc<str>,
    bearer: Bearer,
    read_at: Instant,
    /// Whether the last read failed.
    is_failing: bool,
}

impl TokenFile {
    /// Reads the token in `path`.
    ///
    /// # Errors
    ///
    /// [`Code::InvalidArgument`](crate::Code::InvalidArgument) if the file cannot be read or holds no token. The message
    /// never quotes the file's contents.
    pub fn open(path: impl Into<PathBuf>) -> Result<TokenFile, Error> {
        let path = path.into();
        let token = read(&path)?;
        let state = State { bearer: Bearer::new(&token), token, read_at: Instant::now(), is_failing: false };
        Ok(TokenFile { is_regular: path.is_file(), path, state: Mutex::new(state) })
    }

    /// Returns the token, as the file held it at most 100 ms ago.
    pub fn current(&self) -> Arc<str> {
        Arc::clone(&self.fresh().token)
    }

    pub(super) fn bearer(&self) -> Bearer {
        self.fresh().bearer.clone()
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the file at once.
    pub(super) fn reread(&self) -> Result<Bearer, Error> {
        let mut state = self.lock();
        self.update(&mut state).map(|()| state.bearer.clone())
    }

    fn fresh(&self) -> MutexGuard<'_, State> {
        let mut state = self.lock();
        if state.read_at.elapsed() >= REREAD_INTERVAL {
            let _ = self.update(&mut state); // `update` logs a failure
        }
        state
    }

    fn update(&self, state: &mut State) -> Result<(), Error> {
        state.read_at = Instant::now();
        if !self.is_regular {
            return Ok(());
        }
        let result = read(&self.path);
        let was_failing = std::mem::replace(&mut state.is_failing, result.is_err());
        let token = result.inspect_err(|error| {
            if !was_failing {
                warn!(%error, "keeping the previous token");
            }
        })?;
        if token != state.token {
            info!(file = %self.path.display(), "loaded a new token");
            (state.bearer, state.token) = (Bearer::new(&token), token);
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for TokenFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenFile").field("path", &self.path).finish_non_exhaustive()
    }
}

fn read(path: &Path) -> Result<Arc<str>, Error> {
    let mut bytes = Vec::new();
    File::open(path).and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)).map_err(
        |error| {
            let fix = "check the path, and that this user may read the file";
            Error::invalid(format!(
                "cannot read the token file {}: {error}; {fix}",
                flux_tls::shown_path(path)
            ))
        },
    )?;
    let invalid = |flaw: String| {
        let fix = "the file must hold the secret from `registryctl token create` on one line";
        Error::invalid(format!("the token in {} {flaw}; {fix}", path.display()))
    };
    if bytes.len() > FILE_BYTES_MAX {
        return Err(invalid(format!("is larger than {} KiB", FILE_BYTES_MAX >> 10)));
    }
    let text = String::from_utf8_lossy(&bytes);
    let mut lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    let line = lines.find(|line| !line.is_empty() && !line.starts_with('#'));
    Ok(checked(line.unwrap_or_default()).map_err(invalid)?.into())
}
