//! Random secrets and their hashes.

use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom, SystemRandom};

use crate::CliError;

/// Returns bytes from the system's secure random number generator.
pub fn random() -> Result<[u8; 32], CliError> {
    let mut bytes = [0; 32];
    let failed = |_| CliError::Other("the system's random number generator failed".to_owned());
    SystemRandom::new().fill(&mut bytes).map_err(failed)?;
    Ok(bytes)
}

/// Returns a secret in the form of those that the registry makes.
pub fn token() -> Result<String, CliError> {
    Ok(format!("flux_{}", hex::encode(random()?)))
}

/// Returns the SHA-256 hash of `bytes`.
pub fn sha256(bytes: impl AsRef<[u8]>) -> [u8; 32] {
    digest(&SHA256, bytes.as_ref()).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// Returns the hash of a secret as the registry takes it.
pub fn hash(secret: &str) -> String {
    hex::encode(sha256(secret))
}
