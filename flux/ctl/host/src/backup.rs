//! The `backup` command, and the restore of its files by `init` and `join`.
//!
//! | Module | Job |
//! |---|---|
//! | `archive` | The file format |
//! | `key`, `rotation` | The cluster's key, reports to the registry, and the commands that change keys |
//! | `collect`, `named` | What a backup holds |
//! | `daily` | The names and the number of daily backups, and their copy off the host |
//! | `restore`, `progress`, `settings` | A restore's steps, how far it has come, and the files at a new address |
//! | `rights`, `access` | What keeps a restored host from getting more rights, or admitting more clients |

#![allow(deprecated, reason = "the age of Debian 12 cannot read the post-quantum keys that replace X25519")]

mod access;
mod archive;
mod collect;
pub(super) mod daily;
pub(super) mod key;
mod named;
mod progress;
pub(super) mod restore;
pub(super) mod rights;
mod rotation;
mod settings;

use std::fs::File;
use std::path::PathBuf;

use age::x25519::Recipient;
use clap::Args;
use flux_session::files::out_file::blocking;
use flux_session::host::layout::Layout;
use flux_session::{CliError, Session};

use self::progress::Progress;
use super::config::record::{NODE, Record};
use super::remote::backup::Report;
use super::remote::{self, On};
use super::servers::{checks, start};
use super::system::changes::Changes;
use super::system::{failpoint, units};

pub(super) const HELP: &str = "Examples:
  registryctl backup
  registryctl backup host.tar.age
  registryctl backup backups/ --on all
  registryctl backup rotate-key

A backup has neither the applications' data nor their release files. flux-backup.timer makes one a day.
If a part cannot be saved, the command saves the rest, names that part and exits with 1.
`init --restore` and `join --restore` read it, with the key that `init` has written to /etc/flux/registry/backup.key.";

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Backup {
    #[command(subcommand)]
    command: Option<rotation::Command>,
    /// Destination file, pipe, or - for standard output [default: a new file in /var/backups/flux, which is then
    /// passed to the copyCommand of /etc/flux/backup.yaml]. With --on, it is on this computer, and is a directory unless its name
    /// ends with .age.
    file: Option<PathBuf>,
    /// Overwrite an existing file.
    #[arg(long, requires = "file")]
    force: bool,
    #[command(flatten)]
    _on: On,
}

/// A new backup in an unnamed file.
struct Created {
    encrypted: File,
    report: Report,
}

pub(super) async fn run(session: &mut Session<'_>, layout: &Layout, flags: &Backup) -> Result<(), CliError> {
    if let Some(command) = &flags.command {
        return Box::pin(rotation::run(session, layout, command)).await;
    }
    checks::system(layout)?;
    let record = Record::complete(layout)?;
    let (path, report) = match &flags.file {
        Some(path) => {
            let (encrypted, report) = Box::pin(create_now(session, layout)).await?;
            (Box::pin(remote::backup::write(session, path, flags.force, encrypted, &report)).await?, report)
        }
        None => {
            let result = Box::pin(save_daily(session, layout, &record)).await;
            let succeeded = result.as_ref().is_ok_and(|(_, report)| report.is_success());
            Box::pin(key::report(session, layout, &record, succeeded)).await;
            result.map(|(path, report)| (Some(path), report))?
        }
    };
    session.log("the backup has neither the applications' data nor their release files");
    if let Some(path) = path {
        session.print(&report.text(&record.name, &path, session.output.json))?;
    }
    if report.is_success() { Ok(()) } else { Err(CliError::Exit(1)) }
}

/// Starts the daily backups, unless the host has them.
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

/// Returns an extra backup in an unnamed file. The host is unlocked again, because the reader of that file may be slow.
pub(super) async fn create_now(
    session: &mut Session<'_>,
    layout: &Layout,
) -> Result<(File, Report), CliError> {
    let (record, mut changes) = (Record::complete(layout)?, Changes::new(layout));
    changes.lock(session).await?;
    let recipients = key::recipients(session, layout).await?;
    let Created { encrypted, report } = Box::pin(create(session, layout, &record, recipients)).await?;
    Ok((encrypted, report))
}

async fn save_daily(
    session: &mut Session<'_>,
    layout: &Layout,
    record: &Record,
) -> Result<(PathBuf, Report), CliError> {
    let mut changes = Changes::new(layout);
    changes.lock(session).await?;
    let recipients = key::recipients(session, layout).await?;
    let prefix = daily::prefix(&record.name, &recipients[0]);
    let Created { encrypted, report } = Box::pin(create(session, layout, record, recipients)).await?;
    let is_complete = report.omissions.is_empty();
    let stored = daily::store(layout, &mut changes, &prefix, encrypted, is_complete)?;
    drop(changes);
    if report.has_retired_key {
        session.log("the backup stays on this host, because the retired key may have leaked");
    } else if is_complete || stored.is_first_of_day {
        daily::copy_off_host(session, layout, &stored.path).await?;
    } else {
        // The unit repeats a failed backup every 15 minutes, which would flood the destination.
        session
            .log("the backup stays on this host, because only the first incomplete one of a day is copied");
    }
    Ok((stored.path, report))
}

/// Makes a backup, and logs what is wrong with it.
async fn create(
    session: &mut Session<'_>,
    layout: &Layout,
    record: &Record,
    recipients: Vec<Recipient>,
) -> Result<Created, CliError> {
    // The backup of a half restored host could be taken for a complete one.
    Progress::require_finished(layout, record)?;
    let cluster = key::ask(session, layout).await;
    let is_retired =
        |key: &Recipient| cluster.as_ref().is_ok_and(|it| it.retired_keys.contains(&key.to_string()));
    let has_retired_key = recipients.iter().any(is_retired);
    if has_retired_key {
        session.log(
            "this host still uses a backup key that was rotated; run `registryctl backup use-key` with the first key in \
             /etc/flux/backup.pub of the node that rotated it",
        );
    }
    let archive = Box::pin(collect::collect(session, layout, record, cluster.map(|it| it.host))).await?;
    let omissions = archive.manifest.omissions.clone();
    omissions.iter().for_each(|what| session.log(&format!("the backup is incomplete, and lacks {what}")));
    let report = Report { has_registry: archive.snapshot.is_some(), omissions, has_retired_key };
    failpoint::reach("backup-collected");
    let encrypted = blocking(move || archive.encrypt(&recipients)).await.map_err(archive::no_room)?;
    Ok(Created { encrypted, report })
}
