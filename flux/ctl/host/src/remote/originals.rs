//! Remembers on this machine which files of variables `install --on` has sent. `restart` can then warn of an edit that the hosts
//! lack, and `deploy --upload` leaves the files out.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use flux_session::Session;
use flux_session::files::{dotenv, user_files};
use flux_session::registry::digests;

/// The digest of each file's variables, by absolute path.
type Record = BTreeMap<PathBuf, u32>;

/// Records the files before the first host gets them, and with `are_sent` their contents after the last has them. A failure
/// costs only the warning.
pub(crate) async fn remember(session: &Session<'_>, service: &str, files: &[PathBuf], are_sent: bool) {
    let earlier = read(session, service).await.unwrap_or_default();
    let entry = |file: &PathBuf| {
        let (path, now) = (std::path::absolute(file).ok()?, digest(file)?);
        let sent = if are_sent { now } else { earlier.get(&path).copied().unwrap_or_default() };
        Some((path, sent))
    };
    let record: Record = files.iter().filter_map(entry).collect();
    if let (false, Some(directory), Some(name)) =
        (files.is_empty(), directory(), name(session, service).await)
    {
        let _ = DirBuilder::new().recursive(true).mode(0o700).create(&directory);
        let _ =
            user_files::write_file(&directory.join(name), &serde_json::to_vec(&record).unwrap_or_default());
    }
}

/// Returns the files of all services.
pub(super) fn files() -> Vec<PathBuf> {
    let entries = directory().and_then(|it| fs::read_dir(it).ok()).into_iter().flatten().flatten();
    let records =
        entries.filter_map(|entry| serde_json::from_slice::<Record>(&fs::read(entry.path()).ok()?).ok());
    records.flat_map(Record::into_keys).collect()
}

pub(crate) async fn warn_of_edits(session: &Session<'_>, service: &str) {
    for (file, sent) in read(session, service).await.unwrap_or_default() {
        if digest(&file).is_some_and(|now| now != sent) {
            session.log(&format!(
                "warning: {} has changed, but {service} keeps its copy until you repeat `apply`, or `install` with --on",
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
    Some(user_files::directory()?.join("installed"))
}

async fn name(session: &Session<'_>, service: &str) -> Option<String> {
    let cluster = Box::pin(session.client.members()).await.ok()?.cluster_id;
    Some(format!("{:08x}", digests::digest(&cluster, "file name", [service])))
}

/// Returns `None` for a pipe, which cannot be read again.
fn digest(file: &Path) -> Option<u32> {
    let variables = file.is_file().then(|| dotenv::read(file, &dotenv::ByName::new()).ok()).flatten()?;
    Some(digests::digest(
        "",
        "original",
        variables.values().flat_map(|variable| [variable.name.as_str(), &variable.value]),
    ))
}
