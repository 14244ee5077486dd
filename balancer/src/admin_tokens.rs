//! The tokens of the admin API, from a file that may be replaced at any time.

use std::hint::black_box;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use sha2::{Digest, Sha256};
use tracing::{info, warn};

use crate::input_file::{self, Streams};

/// The minimum length of a token. Failed attempts are not rate-limited, so a token must be too long to guess.
const TOKEN_BYTES_MIN: usize = 16;

/// Maximum size of the file.
const FILE_MEBIBYTES_MAX: u64 = 1;

/// How long the contents of the file are used before a request reads it again.
const REREAD_INTERVAL: Duration = Duration::from_millis(100);

type Hash = [u8; 32];

/// The valid tokens.
pub struct AdminTokens {
    path: PathBuf,
    state: Mutex<State>,
}

struct State {
    hashes: Vec<Hash>,
    read_at: Instant,
    /// The error of the last read, which has been logged.
    failure: Option<String>,
}

impl AdminTokens {
    /// Reads the file. The error names the key, the file and the remedy, but never a token.
    pub fn load(path: &Path) -> Result<AdminTokens, String> {
        let state = State { hashes: read(path)?, read_at: Instant::now(), failure: None };
        Ok(AdminTokens { path: path.to_owned(), state: Mutex::new(state) })
    }

    /// Whether `token` is in the file. The time taken does not depend on how much of it is right. If the file has become
    /// unusable, its previous tokens stay valid.
    pub fn accepts(&self, token: &[u8]) -> bool {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.read_at.elapsed() >= REREAD_INTERVAL {
            state.update(read(&self.path));
        }
        let given: Hash = Sha256::digest(token).into();
        let difference =
            |hash: &Hash| hash.iter().zip(given).fold(0, |bits, (a, b)| black_box(bits | (a ^ b)));
        state.hashes.iter().filter(|hash| difference(hash) == 0).count() > 0
    }
}

impl State {
    fn update(&mut self, read: Result<Vec<Hash>, String>) {
        self.read_at = Instant::now();
        match read {
            Ok(hashes) => {
                if hashes != self.hashes {
                    info!(count = hashes.len(), "admin tokens reloaded");
                }
                (self.hashes, self.failure) = (hashes, None);
            }
            Err(error) => {
                if self.failure.as_ref() != Some(&error) {
                    warn!(error, "cannot reload the admin tokens; the previous ones stay valid");
                }
                self.failure = Some(error);
            }
        }
    }
}

/// Returns the hash of each token. Blank lines and lines that start with `#` are ignored.
fn read(path: &Path) -> Result<Vec<Hash>, String> {
    const REMEDY: &str = "write one token per line, such as the output of: openssl rand -hex 32";
    let fail = |why: String| format!("adminTokenFile: cannot use \"{}\": {why}", flux_tls::shown_path(path));
    let text = input_file::read(path, FILE_MEBIBYTES_MAX, Streams::Refuse)
        .and_then(|bytes| input_file::text(&bytes));
    let text = text.map_err(|error| fail(error.to_string()))?;
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim).zip(1..);
    let mut hashes: Vec<Hash> = Vec::new();
    for (token, number) in lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#')) {
        if token.len() < TOKEN_BYTES_MIN || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            let rule = format!("at least {TOKEN_BYTES_MIN} ASCII characters without spaces");
            return Err(fail(format!("line {number} is not a token of {rule}; {REMEDY}")));
        }
        hashes.push(Sha256::digest(token).into());
    }
    match hashes.is_empty() {
        true => Err(fail(format!("it has no token; {REMEDY}"))),
        false => Ok(hashes),
    }
}
