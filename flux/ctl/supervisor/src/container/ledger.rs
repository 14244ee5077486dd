//! The file `SERVICE.images`, which says what has served on this host, and what the supervisor has pulled and may remove.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use flux_input::file::{self, Streams};
use flux_input::output::Replacement;
use flux_session::{CliError, Session};
use serde::{Deserialize, Serialize};

use super::data::Storage;
use super::engine::Engine;
use crate::settings::launch::Launch;
use crate::state::files;

/// How many versions keep their images.
const VERSIONS_KEPT: usize = 3;

/// How many pulls are remembered. The list grows only while deploys fail or the engine refuses to remove images.
const PULLS_MAX: usize = 1_000;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub version: String,
    pub name: String,
    pub id: String,
}

/// Both lists start with the latest.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ledger {
    pub served: Vec<Entry>,
    pub pulled: Vec<Entry>,
    /// The last deploy that has replaced an image under the same tag, and that image.
    pub replaced: Option<(u64, Entry)>,
    /// The id of the image that a restart or a moved tag has last tried. Unless it has served, it was rejected.
    #[serde(default)]
    pub tried: String,
    /// The digest and the id of each served image that has a digest. Once its tag has moved, some engines no longer find an
    /// image by its digest.
    #[serde(default)]
    pub digests: Vec<(String, String)>,
    /// The volumes that the last served release had to itself. `None` in a file of release 0.1.4.
    #[serde(default)]
    pub volumes: Option<Vec<String>>,
    /// Where the last served release kept its data. `None` in a file of release 0.1.5.
    #[serde(default)]
    pub storage: Option<Storage>,
}

impl Ledger {
    /// Stores `change`, and returns the result. After a failure, it logs a warning and returns an empty ledger.
    pub async fn update(
        session: &Session<'_>,
        launch: &Launch,
        change: impl FnOnce(&mut Ledger) + Send + 'static,
    ) -> Ledger {
        let Some(path) = files::path(launch, "images") else { return Ledger::default() };
        let file = path.clone();
        let updated = tokio::task::spawn_blocking(move || update(&file, change)).await;
        updated.unwrap_or_else(|error| Err(error.into())).unwrap_or_else(|error| {
            session.log(&format!("warning: cannot write {}: {error}; see --state-dir", path.display()));
            Ledger::default()
        })
    }

    pub async fn read(launch: &Launch) -> Ledger {
        let Some(path) = files::path(launch, "images") else { return Ledger::default() };
        tokio::task::spawn_blocking(move || read(&path)).await.unwrap_or_default()
    }

    /// Returns where the last served release kept its data.
    pub async fn last_storage(engine: &Engine) -> Result<Storage, CliError> {
        match Ledger::read(&engine.launch).await.storage {
            Some(storage) => Ok(storage),
            None => Box::pin(Storage::of_containers(engine)).await,
        }
    }

    /// `refresh` is the deploy of the running version that has brought the image, if one has.
    pub fn add_served(&mut self, entry: Entry, refresh: Option<u64>) {
        let before = self.served.first().filter(|it| it.version == entry.version && it.id != entry.id);
        let kept = self.replaced.take().filter(|(_, it)| it.version == entry.version);
        self.replaced = refresh.zip(before.cloned()).or(kept);
        self.served.retain(|it| (&it.version, &it.name) != (&entry.version, &entry.name));
        self.served.insert(0, entry);
        self.served.truncate(VERSIONS_KEPT);
    }

    /// Notes the digest of the served image `id`, and forgets those of the images that are no longer kept.
    pub fn add_digest(&mut self, digest: Option<String>, id: &str) {
        let kept =
            Vec::from_iter(self.served.iter().chain(self.replaced.iter().map(|it| &it.1)).map(|it| &it.id));
        self.digests.retain(|(known, id)| kept.contains(&id) && Some(known) != digest.as_ref());
        self.digests.extend(digest.map(|digest| (digest, id.to_owned())));
    }

    pub fn has_served_with(&self, volume: &str) -> bool {
        self.volumes.as_ref().map_or(!self.served.is_empty(), |volumes| volumes.iter().any(|it| it == volume))
    }

    pub fn has_pulled(&self, name: &str, id: &str) -> bool {
        self.pulled.iter().any(|it| it.name == name && it.id == id)
    }

    pub fn add_pulled(&mut self, entry: Entry) {
        self.pulled.retain(|it| *it != entry);
        self.pulled.insert(0, entry);
        self.pulled.truncate(PULLS_MAX);
    }
}

/// A damaged file counts as empty, so no image is removed because of it.
fn read(path: &Path) -> Ledger {
    file::read(path, 1, Streams::Refuse)
        .ok()
        .and_then(|bytes| serde_json::from_slice(&bytes).ok())
        .unwrap_or_default()
}

fn update(path: &Path, change: impl FnOnce(&mut Ledger)) -> io::Result<Ledger> {
    let directory = path.parent().unwrap_or(path);
    fs::create_dir_all(directory)?;
    // `exec` writes the file too. Where there are no locks, as on NFS, an entry may be lost.
    let _lock = File::open(directory).inspect(|directory| _ = directory.lock());
    let old = read(path);
    let mut new = old.clone();
    change(&mut new);
    if new != old {
        Replacement::prepare(path, 0o644)?.commit(&serde_json::to_vec(&new)?)?;
    }
    Ok(new)
}
