//! The tokens of the admin API, from a file that may be replaced at any time.

use std::hint::black_box;
use std::path::{Path, PathBuf};
use std::time::Duration;

use flux_input::token;
use flux_input::watch::{Source, Watched};
use sha2::{Digest, Sha256};
use tracing::{info, warn};

/// The minimum length of a token. Failed attempts are not rate-limited, so a token must be too long to guess.
const TOKEN_BYTES_MIN: usize = 16;

/// How long a request waits for the file to be checked.
const CHECK_TIMEOUT: Duration = Duration::from_millis(200);
/// How often the file is checked without a request, so that the log shows a mistake in it.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

type Hash = [u8; 32];

/// The valid tokens.
pub struct AdminTokens(Watched<TokenPath>);

struct TokenPath(PathBuf);

impl AdminTokens {
    /// Reads the file. The error names the key, the file and the remedy, but never a token.
    pub fn load(path: &Path) -> Result<AdminTokens, String> {
        Watched::load(TokenPath(path.to_owned()), POLL_INTERVAL).map(AdminTokens)
    }

    /// Whether `token` is in the file now. The time taken does not depend on how much of it is right. If the file has become
    /// unusable, its previous tokens stay valid.
    pub async fn accepts(&self, token: &[u8]) -> bool {
        self.0.check(CHECK_TIMEOUT).await;
        let given: Hash = Sha256::digest(token).into();
        let difference =
            |hash: &Hash| hash.iter().zip(given).fold(0, |bits, (a, b)| black_box(bits | (a ^ b)));
        self.0.get().iter().filter(|hash| difference(hash) == 0).count() > 0
    }
}

impl Source for TokenPath {
    type Value = Vec<Hash>;
    type Error = String;

    fn files(&self) -> Vec<PathBuf> {
        vec![self.0.clone()]
    }

    fn load(&self) -> Result<Vec<Hash>, String> {
        read(&self.0)
    }

    fn report(&self, previous: &Vec<Hash>, result: Result<&Vec<Hash>, &String>) {
        match result {
            Ok(hashes) if hashes == previous => {}
            Ok(hashes) => info!(count = hashes.len(), "admin tokens reloaded"),
            Err(error) => warn!(error, "cannot reload the admin tokens; the previous ones stay valid"),
        }
    }
}

/// Returns the hash of each token.
fn read(path: &Path) -> Result<Vec<Hash>, String> {
    const REMEDY: &str = "write one token per line, such as the output of: openssl rand -hex 32";
    let fail = |why: String| format!("adminTokenFile: cannot use \"{}\": {why}", flux_tls::shown_path(path));
    let mut hashes: Vec<Hash> = Vec::new();
    for line in token::read(path).map_err(|error| fail(error.to_string()))? {
        let Some(token) = line.token().ok().filter(|token| token.len() >= TOKEN_BYTES_MIN) else {
            let rule = format!("at least {TOKEN_BYTES_MIN} ASCII characters without spaces");
            return Err(fail(format!("line {} is not a token of {rule}; {REMEDY}", line.number)));
        };
        hashes.push(Sha256::digest(token).into());
    }
    match hashes.is_empty() {
        true => Err(fail(format!("it has no token; {REMEDY}"))),
        false => Ok(hashes),
    }
}
