//! The `backup` command, and the restore of its files by `init` and `join`.
//!
//! | Module | Job |
//! |---|---|
//! | `archive` | The file format |
//! | `key` | The cluster's key, and reports to the registry |
//! | `collect`, `named` | What a backup holds |
//! | `daily` | The names and the number of daily backups, and their copy off the host |
//! | `restore`, `progress`, `settings` | A restore's steps, how far it has come, and the files at a new address |

#![allow(deprecated, reason = "the age of Debian 12 cannot read the post-quantum keys that replace X25519")]

mod archive;
mod collect;
mod daily;
pub(super) mod key;
mod named;
mod progress;
pub(super) mod restore;
mod settings;

use std::fs::File;
use std::path::{Path, PathBuf};

use age::x25519::Recipient;
use clap::Args;
use serde_json::json;

use self::progress::Progress;
use super::changes::Changes;
use super::layout::Layout;
use super::record::{NODE, Record};
use super::{checks, failpoint, start, units};
use crate::out_file::{OutFile, blocking};
use crate::output::line;
use crate::{CliError, Session};

pub(super) const HELP: &str = "Examples:
  registryctl backup
  registryctl backup host.tar.age

A backup has neither the applications' data nor their release files. flux-backup.timer makes one a day.
`init --restore` and `join --restore` read it, with the key that `init` has written to /etc/flux/registry/backup.key.";

#[derive(Debug, Args)]
pub(crate) struct Backup {
    /// Destination file, pipe, or - for standard output [default: a new file in /var/backups/flux, which is then
    /// passed to the copyCommand of /etc/flux/backup.yaml].
    file: Option<PathBuf>,
    /// Overwrite an existing file.
    #[arg(long, requires = "file")]
    force: bool,
}

pub(super) async fn run(session: &mut Session<'_>, layout: &Layout, flags: &Backup) -> Result<(), CliError> {
    checks::system(layout)?;
    let record = Record::complete(layout)?;
    let path = match &flags.file {
        Some(path) => Box::pin(save_to(session, layout, &record, path, flags.force)).await?,
        None => {
            let result = Box::pin(save_daily(session, layout, &record)).await;
            Box::pin(key::report(session, layout, &record, result.is_ok())).await;
            Some(result?)
        }
    };
    session.log("the backup has neither the applications' data nor their release files");
    let Some(path) = path.map(|path| path.display().to_string()) else { return Ok(()) };
    if session.output.json {
        return session
            .print(&line(&json!({"file": path, "host": record.name, "has_registry": record.has(NODE)})));
    }
    let registry = if record.has(NODE) { "the registry, and " } else { "" };
    session.print(&format!("saved {registry}the settings and services of {} to {path}\n", record.name))
}

/// Starts the daily backups on a host of an earlier release.
pub(super) async fn enable(
    session: &Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
) -> Result<(), CliError> {
    let record = Record::complete(layout)?;
    match record.has(NODE) {
        true => Box::pin(key::provide(session, layout, &record)).await?,
        false => Box::pin(key::try_fetch(session, layout)).await,
    }
    if layout.is_system && !units::is_active(start::BACKUP_TIMER).await {
        start::enable(session, changes, start::BACKUP_TIMER).await?;
        // It waits for the caller's lock.
        let started = units::systemctl(&["start", "--no-block", "flux-backup.service"]).await;
        started.map_err(|why| CliError::Other(format!("cannot start the first backup: {why}")))?;
    }
    Ok(())
}

/// Returns `path`, unless it stands for standard output.
async fn save_to(
    session: &mut Session<'_>,
    layout: &Layout,
    record: &Record,
    path: &Path,
    force: bool,
) -> Result<Option<PathBuf>, CliError> {
    let mut changes = Changes::new(layout);
    changes.lock(session).await?;
    let recipients = key::recipients(session, layout).await?;
    let encrypted = Box::pin(create(session, layout, record, recipients)).await?;
    // The reader of a pipe may be slow.
    drop(changes);
    let out = OutFile::prepare(path, force, 0o600).await?;
    if out.is_terminal() {
        return Err(CliError::Usage {
            what: "a backup is binary, so it is not written to a terminal".to_owned(),
            hint: "redirect the output, or give a file name, such as host.tar.age".to_owned(),
        });
    }
    let is_stdout = matches!(out, OutFile::Stdout);
    let written = out.copy(session, encrypted).await;
    written.map_err(|error| CliError::Other(format!("cannot write {}: {error}", path.display())))?;
    Ok((!is_stdout).then(|| path.to_owned()))
}

async fn save_daily(
    session: &mut Session<'_>,
    layout: &Layout,
    record: &Record,
) -> Result<PathBuf, CliError> {
    let mut changes = Changes::new(layout);
    changes.lock(session).await?;
    let recipients = key::recipients(session, layout).await?;
    let prefix = daily::prefix(&record.name, &recipients[0]);
    let encrypted = Box::pin(create(session, layout, record, recipients)).await?;
    let path = daily::store(layout, &mut changes, &prefix, encrypted)?;
    drop(changes);
    daily::copy_off_host(session, layout, &path).await?;
    Ok(path)
}

/// Returns a new backup in an unnamed file.
async fn create(
    session: &mut Session<'_>,
    layout: &Layout,
    record: &Record,
    recipients: Vec<Recipient>,
) -> Result<File, CliError> {
    // The backup of a half restored host could be taken for a complete one.
    Progress::require_finished(layout, record)?;
    let archive = Box::pin(collect::collect(session, layout, record)).await?;
    failpoint::reach("backup-collected");
    blocking(move || archive.encrypt(&recipients)).await.map_err(archive::no_room)
}
