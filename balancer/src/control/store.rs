//! Caches the state of the feed on disk, so that a balancer can restart and serve while the registry is down. An unreadable cache
//! is treated as absent.

mod migrate;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use flux_client::internal::Following;
use flux_input::output::Replacement;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::hosts::KnownAddresses;
use super::internal::{Calls, Marks};
use super::record::{Deploys, PreviousTraffic, Record, RequestLimits, Traffic};
use super::route_history::RoutedServices;
use super::state::SavedVacancy;
pub use super::withheld::RouteRows;
use super::withheld::Withheld;

/// The format version. A file with another version is ignored.
const VERSION: u32 = 1;

/// The permissions of the files. Routes and tags can hold credentials.
const MODE: u32 = 0o600;

/// The catalog is written in parts of this size, because a large one has tens of megabytes.
const BUFFER_BYTES: usize = 64 << 10;

/// The contents of the cache file.
#[derive(Serialize, Deserialize, Debug, PartialEq)]
pub struct Saved {
    version: u32,
    saved_at_ms: u64,
    /// Whether `protocol` is set only for instances that specify one.
    #[serde(default)]
    protocols_are_named: bool,
    /// The catalog's revision.
    pub revision: u64,
    /// All records.
    pub records: Vec<Arc<Record>>,
    /// The internal services.
    #[serde(default, skip_serializing_if = "Marks::is_empty")]
    pub internal: Marks,
    /// Their settings.
    #[serde(default, skip_serializing_if = "Calls::is_empty")]
    pub calls: Calls,
    /// Their records, which [`Store::load`] adds to `records`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    internal_records: Vec<Arc<Record>>,
    /// The traffic shares of the services that have any.
    #[serde(default, skip_serializing_if = "Traffic::is_empty")]
    pub traffic: Traffic,
    /// The previous shares of those services.
    #[serde(default, skip_serializing_if = "PreviousTraffic::is_empty")]
    pub previous_traffic: PreviousTraffic,
    /// The running deploys, so that failed requests are still repeated after a restart.
    #[serde(default, skip_serializing_if = "Deploys::is_empty")]
    pub deploys: Deploys,
    /// The services' request limits.
    #[serde(default, skip_serializing_if = "RequestLimits::is_empty")]
    pub request_limits: RequestLimits,
    /// The rows of the services that are paused or stopped.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pauses: BTreeMap<String, String>,
    /// The last addresses of the host names in `records`.
    #[serde(default, skip_serializing_if = "KnownAddresses::is_empty")]
    pub addresses: KnownAddresses,
    /// The stored routes. `None` only in the file of an earlier release, before [`Store::load`] has added them.
    #[serde(default)]
    pub routes: Option<RouteRows>,
    /// The cluster and the history position that this state is from.
    #[serde(default, skip_serializing_if = "is_unknown")]
    pub following: Following,
    /// The registry's routes that are not served, because a rollback has removed their protection.
    #[serde(default, skip_serializing_if = "Withheld::is_empty")]
    pub withheld_routes: Withheld,
    /// The services that the default pool leaves out, if there is one.
    #[serde(default, skip_serializing_if = "RoutedServices::is_empty")]
    pub routed: RoutedServices,
    /// When the lease expired, for those of `records` that are kept under `keepExpired`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub expired: BTreeMap<String, SystemTime>,
    /// The copies for whose successors requests wait.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub vacancies: Vec<SavedVacancy>,
}

fn is_unknown(following: &Following) -> bool {
    *following == Following::default()
}

impl Saved {
    /// Wraps `records` with the current time.
    pub fn new(revision: u64, records: Vec<Arc<Record>>) -> Saved {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let saved_at_ms = now.as_millis() as u64;
        Saved {
            version: VERSION,
            saved_at_ms,
            protocols_are_named: true,
            revision,
            records,
            internal: Marks::new(),
            calls: Calls::new(),
            internal_records: Vec::new(),
            traffic: Traffic::new(),
            previous_traffic: PreviousTraffic::new(),
            deploys: Deploys::new(),
            request_limits: RequestLimits::new(),
            pauses: BTreeMap::new(),
            addresses: KnownAddresses::new(),
            routes: Some(RouteRows::default()),
            following: Following::default(),
            withheld_routes: Withheld::default(),
            routed: RoutedServices::new(),
            expired: BTreeMap::new(),
            vacancies: Vec::new(),
        }
    }

    /// Adds the internal services before a save.
    pub fn set_internal(&mut self, services: Marks) {
        self.internal_records
            .extend(self.records.extract_if(.., |record| services.contains_key(&record.service)));
        self.internal = services;
    }

    /// How long ago it was saved, by the wall clock.
    pub fn age(&self) -> Duration {
        let saved = SystemTime::UNIX_EPOCH + Duration::from_millis(self.saved_at_ms);
        SystemTime::now().duration_since(saved).unwrap_or_default()
    }
}

/// Returns the path in `dir` at which the balancer `name` caches `contents`.
pub fn state_file(dir: &Path, contents: &str, name: &str) -> PathBuf {
    let safe = |c: char| if c.is_ascii_alphanumeric() || c == '-' { c } else { '_' };
    dir.join(format!("{contents}-{}.json", name.chars().map(safe).collect::<String>()))
}

/// The location of the cache files.
#[derive(Clone, Debug)]
pub struct Store {
    path: PathBuf,
    /// The file in which earlier releases have kept the routes.
    routes_path: PathBuf,
    identity_path: PathBuf,
    closed: CancellationToken,
}

impl Store {
    /// Opens the cache of the balancer `name` in the existing directory `dir`.
    pub fn open(dir: &Path, name: &str) -> Store {
        let store = Store {
            path: state_file(dir, "endpoints", name),
            routes_path: state_file(dir, "routes", name),
            identity_path: state_file(dir, "identity", name),
            closed: CancellationToken::new(),
        };
        migrate::make_private(&store.path, MODE);
        migrate::make_private(&store.routes_path, MODE);
        store
    }

    /// Returns the random number by which the registry recognises this balancer at another address. The first call stores it.
    pub fn identity(&self) -> u32 {
        let stored =
            std::fs::read(&self.identity_path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        stored.unwrap_or_else(|| {
            let identity = fastrand::u32(..);
            if let Err(error) = self.replace(&self.identity_path, |file| writeln!(file, "{identity}")) {
                tracing::warn!(%error, file = %self.identity_path.display(), "cannot store the balancer's identity");
            }
            identity
        })
    }

    /// Makes all saves do nothing once `closed` is cancelled.
    pub fn until(self, closed: CancellationToken) -> Store {
        Store { closed, ..self }
    }

    /// Reads the cache. Returns `None` if it does not exist or has another version.
    pub fn load(&self) -> io::Result<Option<Saved>> {
        let mut saved: Saved = match std::fs::read(&self.path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            other => serde_json::from_slice(&other?)?,
        };
        migrate::take_over_routes(&mut saved.routes, &self.routes_path);
        saved.records.append(&mut saved.internal_records);
        if !saved.protocols_are_named {
            migrate::clear_default_protocols(&mut saved.records);
        }
        migrate::drop_gaps(&mut saved.pauses);
        Ok((saved.version == VERSION).then_some(saved))
    }

    /// Replaces the cache atomically: a crash leaves either the old or the new file. Blocks.
    pub fn save(&self, saved: &Saved) -> io::Result<()> {
        self.replace(&self.path, |file| {
            let mut buffered = BufWriter::with_capacity(BUFFER_BYTES, file);
            serde_json::to_writer(&mut buffered, saved)?;
            buffered.flush()
        })
    }

    fn replace(&self, path: &Path, write: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<()> {
        if self.closed.is_cancelled() {
            return Ok(());
        }
        // During an upgrade, two processes save through the same temporary file. Some file systems have no locks.
        let lock = File::options().append(true).create(true).mode(MODE).open(path.with_extension("lock"))?;
        let _ = lock.lock();
        let mut replacement = Replacement::prepare_exclusive(path, MODE)?;
        write(replacement.file())?;
        replacement.commit(&[])
    }
}

#[cfg(test)]
mod tests;
