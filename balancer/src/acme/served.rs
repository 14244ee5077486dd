//! The certificates that this balancer serves: opened from rows, published to the listeners and cached on disk.
//!
//! A certificate is served until a usable one replaces it or it expires, even if the registry has lost it.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base64::prelude::{BASE64_STANDARD, Engine};
use flux_input::output::Replacement;
use flux_tls::rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use flux_tls::rustls::sign::CertifiedKey;
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::rows::{Record, name_of};
use super::seal::Keys;
use crate::net::tls::automatic::{Automatic, Issued};

/// The format version of the cache. A file with another version is ignored.
const VERSION: u32 = 1;

/// The certificates by id.
pub struct Served {
    automatic: Arc<Automatic>,
    /// The configured authority. Another's certificate is served only while a name has none from this one.
    authority: String,
    open: BTreeMap<String, (Record, Issued)>,
    /// The latest records that cannot be opened, with the reasons.
    closed: BTreeMap<String, (Record, String)>,
    /// Whether `open` has changed since the last [`Served::take_cache`].
    pub is_unsaved: bool,
}

/// The contents of the cache file. Its private keys are sealed.
#[derive(Default, Serialize, Deserialize)]
pub struct Cache {
    version: u32,
    pub certificates: BTreeMap<String, Record>,
}

impl Served {
    pub fn new(automatic: Arc<Automatic>, authority: String) -> Served {
        Served { automatic, authority, open: BTreeMap::new(), closed: BTreeMap::new(), is_unsaved: false }
    }

    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Returns when the certificate that is served for `id` expires.
    pub fn expiry(&self, id: &str) -> Option<u64> {
        self.open.get(id).map(|(record, _)| record.expires_ms)
    }

    /// Returns why the latest record of `id` is not served.
    pub fn problem(&self, id: &str) -> Option<&str> {
        self.closed.get(id).map(|(_, why)| why.as_str())
    }

    /// Serves `record`, if `keys` open it.
    pub fn install(&mut self, id: &str, record: Record, keys: &Keys, now_ms: u64) {
        let had_problem = self.closed.remove(id).is_some();
        // A restored backup may hold a certificate that has expired since.
        let is_outdated = |served: &Record| record.expires_ms < now_ms.min(served.expires_ms);
        if self.open.get(id).is_some_and(|(served, _)| *served == record || is_outdated(served)) {
            return;
        }
        match keys.open(id, &record.key).and_then(|key| certified_key(&record.chain, key)) {
            Ok(key) => {
                let expires = SystemTime::UNIX_EPOCH + Duration::from_millis(record.expires_ms);
                self.open.insert(id.to_owned(), (record, Issued { key: Arc::new(key), expires }));
                self.publish(name_of(id));
            }
            Err(why) => {
                let why = format!("the private key of {} {why}", name_of(id));
                if !had_problem {
                    warn!("{why}");
                }
                self.closed.insert(id.to_owned(), (record, why));
            }
        }
    }

    /// Tries the records that could not be opened with new `keys`.
    pub fn retry(&mut self, keys: &Keys, now_ms: u64) {
        for (id, (record, _)) in self.closed.clone() {
            self.install(&id, record, keys, now_ms);
        }
    }

    /// Drops the expired certificates whose rows are gone.
    pub fn prune(&mut self, has_row: impl Fn(&str) -> bool, now_ms: u64) {
        self.closed.retain(|id, _| has_row(id));
        let gone = self.open.extract_if(.., |id, (record, _)| record.expires_ms < now_ms && !has_row(id));
        for id in gone.map(|(id, _)| id).collect::<Vec<_>>() {
            self.publish(name_of(&id));
        }
    }

    fn publish(&mut self, name: &str) {
        let candidates = self.open.range(format!("{name}/")..).take_while(|(id, _)| name_of(id) == name);
        let best =
            candidates.max_by_key(|(id, (record, _))| (id.ends_with(&self.authority), record.expires_ms));
        self.automatic.set_certificate(name, best.map(|(_, (_, issued))| issued.clone()));
        self.is_unsaved = true;
    }

    /// Returns what to save.
    pub fn take_cache(&mut self) -> Cache {
        self.is_unsaved = false;
        let records = self.open.iter().map(|(id, (record, _))| (id.clone(), record.clone()));
        Cache { version: VERSION, certificates: records.collect() }
    }
}

/// Combines the chain of a [`Record`] with its opened key. The error follows a description of the key.
pub fn certified_key(chain: &[String], key: Vec<u8>) -> Result<CertifiedKey, String> {
    let chain = chain.iter().map(|text| BASE64_STANDARD.decode(text).map(CertificateDer::from));
    let chain =
        chain.collect::<Result<_, _>>().map_err(|error| format!("has a damaged certificate: {error}"))?;
    CertifiedKey::from_der(chain, PrivatePkcs8KeyDer::from(key).into(), &flux_tls::provider())
        .map_err(|error| format!("does not fit its certificate: {error}"))
}

impl Cache {
    /// Reads the file. It is empty if it does not exist or has another version.
    pub fn load(path: &Path) -> io::Result<Cache> {
        let cache: Cache = match std::fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Cache::default(),
            bytes => serde_json::from_slice(&bytes?)?,
        };
        Ok(if cache.version == VERSION { cache } else { Cache::default() })
    }

    /// Replaces the file atomically. Blocks.
    pub fn save(&self, path: &Path) -> io::Result<()> {
        Replacement::prepare(path, 0o600)?.commit(&serde_json::to_vec(self)?)
    }
}
