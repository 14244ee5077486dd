//! The daily backups. Each has a name of its own, so that it replaces no other, here or where it is copied to.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use age::x25519::Recipient;
use flux_commands::doctor::HostFinding;
use flux_config::yaml;
use flux_input::output::Replacement;
use flux_session::host::layout::{BACKUP_CONFIG, BACKUPS, Layout};
use flux_session::{CliError, Session};
use serde::Deserialize;
use tokio::process::Command;

use crate::config::record::{NODE, Record};
use crate::config::service_files::installed;
use crate::remote::backup::{ENDING, INCOMPLETE, file_name};
use crate::system::changes::Changes;
use crate::system::failpoint;
use crate::yaml_json::to_json;

/// The first backup of this many days is kept, so that repeated backups do not displace those of earlier days.
const DAYS_KEPT: usize = 7;
/// This many of the newest backups are kept too.
const NEWEST_KEPT: usize = 7;
/// The time in a file's name, with 0 for each digit. It has no colon, which `scp` and `tar` take for the end of a host name.
const TIME_PATTERN: &str = "0000-00-00T000000.000Z";
const COPY_TIMEOUT: Duration = Duration::from_mins(30);

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Settings {
    copy_command: String,
}

impl Settings {
    /// Returns `None` for a file that sets nothing.
    fn parse(text: &str) -> Result<Option<Settings>, String> {
        let root = yaml::parse(text).map_err(|problem| problem.message)?;
        serde_json::from_value(root.as_ref().map(to_json).unwrap_or_default())
            .map_err(|error| error.to_string())
    }
}

/// Reports what would be lost together with this host and its backups.
pub(crate) async fn examine(session: &Session<'_>, layout: &Layout) -> Option<HostFinding> {
    let settings = Settings::parse(&layout.read(BACKUP_CONFIG).ok()?.unwrap_or_default());
    if !layout.has(BACKUPS) || settings.is_ok_and(|settings| settings.is_some()) {
        return None;
    }
    let (members, placements) =
        tokio::join!(Box::pin(session.client.members()), Box::pin(session.client.placements(None)));
    let (members, placements) = (members.ok()?.value, placements.ok()?.value);
    let is_only_node = members.len() == 1 && Record::complete(layout).is_ok_and(|record| record.has(NODE));
    let mut services = installed(layout).unwrap_or_default();
    services.retain(|name| placements.iter().filter(|placement| placement.service == *name).count() <= 1);
    let what = match &services[..] {
        _ if is_only_node => "the registry".to_owned(),
        [] => return None,
        names => format!("the flags and variables of {}", names.join(", ")),
    };
    Some(HostFinding::warning(
        format!("only this host has {what}, and its backups are not copied elsewhere"),
        format!("set copyCommand in {}, and keep the backup key off the host", layout.shown(BACKUP_CONFIG)),
    ))
}

/// Returns the start of the files' names. It has the end of the key, so that a new cluster leaves a former one's backups.
pub(super) fn prefix(host: &str, key: &Recipient) -> String {
    let key = key.to_string();
    format!("{host}-{}-", &key[key.len() - 6..])
}

/// A stored backup.
pub(super) struct Stored {
    pub path: PathBuf,
    /// Whether no other backup of its kind, complete or incomplete, has the same date.
    pub is_first_of_day: bool,
}

/// Stores a backup, and then deletes those that are no longer kept. An incomplete one displaces only other incomplete ones.
pub(super) fn store(
    layout: &Layout,
    changes: &mut Changes<'_>,
    prefix: &str,
    mut backup: File,
    is_complete: bool,
) -> Result<Stored, CliError> {
    changes.directory(BACKUPS, 0o700, None, None)?;
    let directory = layout.path(BACKUPS);
    let ending = if is_complete { ENDING.to_owned() } else { format!("{INCOMPLETE}{ENDING}") };
    let path = directory.join(file_name(prefix, is_complete));
    let written = Replacement::prepare_exclusive(&path, 0o600).and_then(|mut new| {
        io::copy(&mut backup, new.file())?;
        failpoint::reach("backup-written");
        new.commit(&[])
    });
    written.map_err(|error| {
        CliError::Other(format!(
            "cannot write {}: {error}; the earlier backups are unchanged",
            path.display()
        ))
    })?;
    failpoint::reach("backup-stored");
    let is_first_of_day = prune(&directory, prefix, &ending, &path).map_err(|error| {
        CliError::Other(format!("cannot delete old backups in {}: {error}", directory.display()))
    })?;
    Ok(Stored { path, is_first_of_day })
}

/// Deletes old files with this `ending`, and returns whether `newest` is the first of its day.
fn prune(directory: &Path, prefix: &str, ending: &str, newest: &Path) -> io::Result<bool> {
    let all = list(directory, prefix, ending)?;
    let days = all.chunk_by(|a, b| a.0 == b.0).rev().take(DAYS_KEPT);
    let daily: Vec<&(String, PathBuf)> = days.map(|day| &day[0]).collect();
    for file in all.iter().rev().skip(NEWEST_KEPT) {
        // The new file does not sort last if the clock was set back.
        if file.1 != newest && !daily.contains(&file) {
            fs::remove_file(&file.1)?;
        }
    }
    if ending == ENDING && daily.len() == DAYS_KEPT {
        let incomplete = list(directory, prefix, &format!("{INCOMPLETE}{ENDING}"))?;
        let mut outdated = incomplete.iter().filter(|(day, _)| daily.iter().all(|kept| *day < kept.0));
        outdated.try_for_each(|(_, path)| fs::remove_file(path))?;
    }
    Ok(daily.iter().any(|file| file.1 == newest))
}

/// Returns the date and the path of each file with this `ending`, the oldest first. It deletes those that a kill has left.
fn list(directory: &Path, prefix: &str, ending: &str) -> io::Result<Vec<(String, PathBuf)>> {
    let mut all = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let parts = name.strip_prefix(prefix).and_then(|rest| rest.split_once(ending));
        match parts.filter(|(time, _)| time.replace(|c: char| c.is_ascii_digit(), "0") == TIME_PATTERN) {
            Some((time, "")) => all.push((format!("{time:.10}"), path)),
            Some((_, ".partial")) => fs::remove_file(path)?,
            _ => {}
        }
    }
    all.sort();
    Ok(all)
}

/// Runs `copyCommand`, if it is set.
pub(super) async fn copy_off_host(
    session: &Session<'_>,
    layout: &Layout,
    path: &Path,
) -> Result<(), CliError> {
    let failed = |why: String| {
        CliError::Other(format!(
            "{} is saved, but not copied: {}: {why}",
            path.display(),
            layout.shown(BACKUP_CONFIG)
        ))
    };
    let Some(settings) = Settings::parse(&layout.read(BACKUP_CONFIG)?.unwrap_or_default()).map_err(failed)?
    else {
        session.log(&format!(
            "the backup stays on this host only; to copy it, set copyCommand in {}",
            layout.shown(BACKUP_CONFIG)
        ));
        return Ok(());
    };
    if settings.copy_command.trim().is_empty() {
        return Err(failed("copyCommand is empty".to_owned()));
    }
    if !["$1", "${1", "$@", BACKUPS].into_iter().any(|word| settings.copy_command.contains(word)) {
        session.log("warning: copyCommand does not use \"$1\", the backup's file, so it may copy nothing");
    }
    let mut command = Command::new("sh");
    command.args(["-ec", settings.copy_command.as_str(), "copyCommand"]).arg(path);
    let status = command.stdin(Stdio::null()).stdout(io::stderr()).kill_on_drop(true).status();
    match tokio::time::timeout(COPY_TIMEOUT, status).await {
        Ok(Ok(status)) if status.success() => {
            session.log("copyCommand succeeded");
            Ok(())
        }
        Ok(Ok(status)) => Err(failed(format!("copyCommand ended with {status}"))),
        Ok(Err(error)) => Err(failed(format!("cannot run copyCommand: {error}"))),
        Err(_) => {
            Err(failed(format!("copyCommand did not end within {} minutes", COPY_TIMEOUT.as_secs() / 60)))
        }
    }
}
