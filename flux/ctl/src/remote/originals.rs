//! Remembers on this machine which files of variables `install --on` has sent. `restart` can then warn of an edit that the hosts
//! lack, and `deploy --upload` leaves the files out.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use crate::{Session, contexts, digests, dotenv};

/// The digest of each file's variables, by absolute path.
type Record = BTreeMap<PathBuf, u32>;

/// A failure costs only the warning.
pub(super) async fn remember(session: &Session<'_>, service: &str, files: &[PathBuf]) {
    let record: Record =
        files.iter().filter_map(|file| Some((std::path::absolute(file).ok()?, digest(file)?))).collect();
    if let (false, Some(directory), Some(name)) =
        (files.is_empty(), directory(), name(session, service).await)
    {
        let _ = DirBuilder::new().recursive(true).mode(0o700).create(&directory);
        let _ = contexts::write_file(&directory.join(name), &serde_json::to_vec(&record).unwrap_or_default());
    }
}

pub(super) async fn files(session: &Session<'_>, service: &str) -> Vec<PathBuf> {
    read(session, service).await.unwrap_or_default().into_keys().collect()
}

pub(crate) async fn warn_of_edits(session: &Session<'_>, service: &str) {
    for (file, sent) in read(session, service).await.unwrap_or_default() {
        if digest(&file).is_some_and(|now| now != sent) {
            session.log(&format!(
                "warning: {} has changed, but {service} keeps its copy until you repeat `install` with --on",
                file.display()
            ));
        }
    }
}

async fn read(session: &Session<'_>, service: &str) -> Option<Record> {
    let directory = directory().filter(|it| it.is_dir())?;
    serde_json::from_slice(&fs::read(directory.join(name(session, service).await?)).ok()?).ok()
}

fn directory() -> Option<PathBuf> {
    Some(contexts::base_directory()?.join("installed"))
}

async fn name(session: &Session<'_>, service: &str) -> Option<String> {
    let cluster = Box::pin(session.client.members()).await.ok()?.cluster_id;
    Some(format!("{:08x}", digests::digest(&cluster, "file name", [service])))
}

/// Returns `None` for a pipe, which cannot be read again.
fn digest(file: &Path) -> Option<u32> {
    let variables = file.is_file().then(|| dotenv::read(file).ok()).flatten()?;
    let by_name: BTreeMap<_, _> = variables.iter().map(|it| (it.name.as_str(), it.value.as_str())).collect();
    Some(digests::digest("", "original", by_name.into_iter().flat_map(|(name, value)| [name, value])))
}
