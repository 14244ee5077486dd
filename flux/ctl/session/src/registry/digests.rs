//! The keyed digests by which `services` and `doctor` compare the hosts of a service.
//!
//! Each service has a key of its own. `install` derives it from the sealing key, which the registry does not have, and gives
//! it to the supervisor together with the digest of the flags.

use ring::hmac;

/// The unit's variable, whose value is a [`Setup`].
pub const VARIABLE: &str = "FLUX_DIGESTS";

/// What `install` tells the supervisor.
pub struct Setup {
    /// The service's key for digests.
    pub key: String,
    /// The digest of the flags that all hosts should have in common.
    pub flags: u32,
}

impl Setup {
    /// Reads the form that [`Setup::text`] returns.
    pub fn parse(text: &str) -> Option<Setup> {
        let (key, flags) = text.split_once(':')?;
        Some(Setup { key: key.to_owned(), flags: flags.parse().ok()? })
    }

    /// Returns the value of [`VARIABLE`], in the form `KEY:FLAGS`.
    pub fn text(&self) -> String {
        format!("{}:{}", self.key, self.flags)
    }

    /// Returns what a supervisor with these variables reports.
    pub fn with<'a>(&self, variables: impl Iterator<Item = (&'a str, &'a str)>) -> flux_records::Digests {
        let variables = digest(&self.key, "variables", variables.flat_map(|(name, value)| [name, value]));
        flux_records::Digests { key: digest(&self.key, "key", []), flags: self.flags, variables }
    }
}

/// Returns the key of `service` in a cluster that has this `secret`.
pub fn key(secret: &str, service: &str) -> String {
    hex::encode(sign(secret, "digest key", [service]))
}

/// Returns the first 32 bits of the HMAC of `purpose` and `words`.
pub fn digest<'a>(key: &str, purpose: &'a str, words: impl IntoIterator<Item = &'a str>) -> u32 {
    u32::from_be_bytes(*sign(key, purpose, words).as_ref().first_chunk().expect("a tag has 32 bytes"))
}

fn sign<'a>(key: &str, purpose: &'a str, words: impl IntoIterator<Item = &'a str>) -> hmac::Tag {
    let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()));
    for word in [purpose].into_iter().chain(words) {
        context.update(&(word.len() as u64).to_be_bytes());
        context.update(word.as_bytes());
    }
    context.sign()
}
