//! Encrypts private keys before they leave the balancer, with keys that only balancers have.
//!
//! A sealed value is the key's id, a dot, and in base64 a nonce and the AES-256-GCM ciphertext. The key of its row is
//! authenticated with it, so a value cannot be moved to another name.

use std::path::PathBuf;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use flux_client::certificates::seal_key_of;
use flux_input::file::{self, Streams};
use flux_input::watch::Source;
use flux_tls::seal_keys;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use tracing::{info, warn};

#[cfg(test)]
mod tests;

/// The keys of `sealKeyFile`, in order of preference. Never empty.
pub struct Keys(Vec<Key>);

struct Key {
    id: String,
    cipher: LessSafeKey,
    ticket_secret: [u8; 32],
}

/// Opens values with any key, and seals them with one that every balancer has.
pub struct Sealer {
    pub keys: Arc<Keys>,
    index: usize,
    /// Whether every balancer has this key first, so that older values are to be sealed with it too.
    pub is_agreed: bool,
}

impl Key {
    fn new(text: &str) -> Key {
        let derive = |purpose| seal_keys::derive(text, purpose);
        let cipher = UnboundKey::new(&AES_256_GCM, &derive("flux seal")).expect("the key has 32 bytes");
        Key {
            id: seal_keys::id(text),
            cipher: LessSafeKey::new(cipher),
            ticket_secret: derive("flux session tickets"),
        }
    }
}

/// Returns bytes from the kernel's generator.
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("the kernel supplies random bytes");
    bytes
}

impl Keys {
    pub fn ids(&self) -> Vec<&str> {
        self.0.iter().map(|key| key.id.as_str()).collect()
    }

    pub fn has(&self, id: &str) -> bool {
        self.0.iter().any(|key| key.id == id)
    }

    pub fn ticket_secrets(&self) -> Vec<[u8; 32]> {
        self.0.iter().map(|key| key.ticket_secret).collect()
    }

    /// Decrypts a value that was sealed for `row`. The error follows a description of the value.
    pub fn open(&self, row: &str, sealed: &str) -> Result<Vec<u8>, String> {
        let id = seal_key_of(sealed);
        let key = self.0.iter().find(|key| key.id == id).ok_or_else(|| lacks(id))?;
        let open = || {
            let mut bytes = BASE64_STANDARD.decode(sealed.split_once('.')?.1).ok()?;
            let (nonce, body) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
            let plain = key.cipher.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(row), body);
            Some(plain.ok()?.to_vec())
        };
        open().ok_or_else(|| "is damaged; order a new certificate with `registryctl certs renew`".to_owned())
    }
}

/// Says that a value needs the key `id`.
pub fn lacks(id: &str) -> String {
    format!(
        "is sealed with the key {id}, which acme.sealKeyFile lacks; add that key, or if it is lost, run \
         `registryctl certs renew --all`"
    )
}

impl Sealer {
    /// Chooses the first of `keys` that all `balancers` have. Each balancer is given by the ids of its keys.
    pub fn new(keys: Arc<Keys>, balancers: &[Vec<&str>]) -> Sealer {
        let common = keys.ids().iter().position(|id| balancers.iter().all(|ids| ids.contains(id)));
        let is_agreed = balancers.iter().all(|ids| ids.first() == keys.ids().first());
        Sealer { keys, index: common.unwrap_or(0), is_agreed }
    }

    /// Returns the id of the key that seals.
    pub fn id(&self) -> &str {
        &self.keys.0[self.index].id
    }

    /// Whether a value under the key `id` can and should be sealed again.
    pub fn replaces(&self, id: &str) -> bool {
        self.is_agreed && id != self.id() && self.keys.has(id)
    }

    pub fn seal(&self, row: &str, plain: &[u8]) -> String {
        let (key, nonce, mut body) = (&self.keys.0[self.index], random::<NONCE_LEN>(), plain.to_vec());
        key.cipher
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(row), &mut body)
            .expect("the value is short");
        format!("{}.{}", key.id, BASE64_STANDARD.encode([&nonce[..], &body].concat()))
    }
}

/// The path of `sealKeyFile`.
pub struct KeyFile(pub PathBuf);

impl Source for KeyFile {
    type Value = Keys;
    type Error = String;

    fn files(&self) -> Vec<PathBuf> {
        vec![self.0.clone()]
    }

    fn load(&self) -> Result<Keys, String> {
        let keys = file::read(&self.0, 1, Streams::Allow).and_then(|bytes| file::text(&bytes));
        let keys = keys.map_err(|error| error.to_string()).and_then(|contents| parse(&contents));
        keys.map_err(|why| {
            let remedy = "write one key per line, such as the output of: openssl rand -hex 32";
            format!("acme.sealKeyFile: cannot use \"{}\": {why}; {remedy}", flux_tls::shown_path(&self.0))
        })
    }

    fn report(&self, previous: &Keys, result: Result<&Keys, &String>) {
        match result {
            Ok(keys) if keys.ids() == previous.ids() => {}
            Ok(keys) => info!(ids = keys.ids().join(","), "sealing keys reloaded"),
            Err(error) => warn!(error, "cannot reload the sealing keys; keeping the previous ones"),
        }
    }
}

fn parse(contents: &str) -> Result<Keys, String> {
    let texts = seal_keys::parse(contents)?;
    for text in texts.iter().filter(|text| seal_keys::is_prose(text) && !seal_keys::is_prose(&texts[0])) {
        warn!(
            id = seal_keys::id(text),
            "acme.sealKeyFile has a line of text, which yields to its random keys; remove the line once `registryctl certs` does not list this id"
        );
    }
    Ok(Keys(texts.iter().map(|text| Key::new(text)).collect()))
}
