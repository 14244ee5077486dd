//! The steps that `--restore` adds to `init` and `join`.

use std::io::Seek;
use std::path::PathBuf;

use clap::Args;
use flux_client::internal::TokenSource;
use flux_commands::snapshot::{self, BackupFile};
use flux_input::command;
use flux_session::files::out_file::blocking;
use flux_session::host::layout::{self, Layout};
use flux_session::output::time;
use flux_session::{CliError, Session};

use super::archive::{Archive, no_room};
use super::key;
use super::progress::{Progress, Step};
use super::settings::{Cluster, Move};
use crate::config::files::Files;
use crate::config::record::{NODE, Record, SERVICES};
use crate::config::shared::Shared;
use crate::servers::{checks, start};
use crate::service;
use crate::system::changes::Changes;
use crate::system::failpoint;

#[derive(Debug, Default, Args)]
pub(crate) struct RestoreFlags {
    /// Restore the host's settings and services from a file that `registryctl backup` has written. `init` also
    /// rebuilds the cluster from it.
    #[arg(long, value_name = "FILE", requires = "backup_key")]
    pub(crate) restore: Option<PathBuf>,
    /// The file with the private key of the backups.
    #[arg(long, value_name = "KEY", requires = "restore")]
    backup_key: Option<PathBuf>,
}

/// A backup that has been verified whole.
pub(crate) struct Restore {
    archive: Box<Archive>,
    name: String,
    /// Those of the private keys in `--backup-key`. A rotation puts the new key first.
    public_keys: Vec<String>,
}

impl RestoreFlags {
    pub async fn open(&self) -> Result<Option<Restore>, CliError> {
        let Some((path, key)) = self.restore.clone().zip(self.backup_key.clone()) else { return Ok(None) };
        let open = move || -> Result<_, CliError> {
            let keys = key::read_private(&key)?;
            let public_keys: Vec<String> = keys.iter().map(|key| key.to_public().to_string()).collect();
            Ok((Box::new(Archive::open(&path, &keys)?), public_keys))
        };
        let (archive, public_keys) = blocking(open).await?;
        let name = format!(
            "the backup of {} from {}",
            archive.manifest.host.name,
            time(archive.manifest.created_at_ms)
        );
        let restore = Restore { archive, name, public_keys };
        restore.snapshot()?;
        Ok(Some(restore))
    }
}

/// Fails unless the host is empty, or the command repeats the one that has set it up.
pub(crate) fn begin(
    layout: &Layout,
    changes: &mut Changes<'_>,
    restore: Option<&Restore>,
) -> Result<(), CliError> {
    match (Record::read(layout)?, restore) {
        (None, None) => changes.remove(layout::RESTORE_PROGRESS).map(drop),
        (None, Some(_)) => Ok(()),
        (Some(record), None) => Progress::require_finished(layout, &record),
        (Some(_), Some(restore)) if Progress::read(layout)?.is_some_and(|it| it.backup == restore.name) => {
            Ok(())
        }
        (Some(record), Some(_)) => Err(not_empty(layout, &record)),
    }
}

pub(crate) fn not_empty(layout: &Layout, record: &Record) -> CliError {
    CliError::Refused {
        what: format!("--restore needs an empty host, and this one is set up as {}", record.name),
        hint: checks::start_over(layout),
    }
}

/// Writes the files of a new host, and lays the saved ones over them. A repeated restore keeps the user's corrections.
pub(crate) fn write_files(
    session: &Session<'_>,
    changes: &mut Changes<'_>,
    files: &Files<'_>,
    restore: Option<&Restore>,
) -> Result<(), CliError> {
    let Files { layout, record, pending, .. } = *files;
    let Some(restore) = restore else { return files.write(changes) };
    if !is_next(layout, Step::Settings)? {
        return Ok(());
    }
    failpoint::reach("restore-record");
    files.write(changes)?;
    session.log(&format!("restoring {}", restore.name));
    for what in &restore.archive.manifest.omissions {
        session.log(&format!("warning: this backup is incomplete, and lacks {what}"));
    }
    if let Some(used_ms) = files.cluster.shared.as_ref().and_then(|shared| shared.rebuilt_from_ms)
        && restore.host().has(NODE)
        && restore.created_at_ms() > used_ms
    {
        session.log(&format!(
            "warning: this backup is newer than the one that rebuilt the cluster, from {}. Versions, routes, tokens and \
             key-value data that changed in between are not restored. If you need them, run `registryctl reset` on the \
             new hosts, which discards the changes since the rebuild, and give this backup to `init --restore`",
            time(used_ms)
        ));
    }
    let cluster = if pending.founding.is_some() {
        Cluster::New
    } else {
        Cluster::Running(files.cluster.shared.as_ref())
    };
    Move { archive: &restore.archive, layout, record, cluster }.write(session, changes)?;
    failpoint::reach("restore-settings");
    restore.advance(changes, if pending.founding.is_some() { Step::Registry } else { Step::Services })
}

/// Fails unless this host or the backup has the program of `acme.dnsHook`.
pub(crate) fn check_dns_hook(
    layout: &Layout,
    restore: Option<&Restore>,
    program: &str,
) -> Result<(), CliError> {
    let name = program.trim_start_matches("./");
    let mut saved = restore.into_iter().flat_map(|it| it.archive.contents.keys());
    if saved.any(|path| layout.path(path).ends_with(name)) {
        Ok(())
    } else {
        checks::dns_hook(layout, program)
    }
}

impl Restore {
    /// Goes to the first step. The caller is about to write a record with new secrets.
    pub fn start_anew(&self, changes: &mut Changes<'_>) -> Result<(), CliError> {
        self.advance(changes, Step::Settings)
    }

    /// Returns the host that made the backup.
    pub fn host(&self) -> &Record {
        &self.archive.manifest.host
    }

    pub fn created_at_ms(&self) -> u64 {
        self.archive.manifest.created_at_ms
    }

    pub fn shared(&self) -> Option<Shared> {
        self.archive.manifest.shared.clone()
    }

    /// Returns the CA's certificate and key.
    pub fn authority(&self) -> Result<(String, String), CliError> {
        if self.host().has(NODE) && self.archive.snapshot.is_none() {
            return Err(CliError::Refused {
                what: format!("{} is incomplete, and has no registry", self.name),
                hint: "give `init` a complete backup of a node, and this one to `join --restore`".to_owned(),
            });
        }
        let both = self.archive.text(layout::CA).zip(self.archive.text(layout::CA_KEY));
        both.filter(|_| self.host().has(NODE)).ok_or_else(|| CliError::Refused {
            what: format!("{} has no registry, because that host was not a node", self.name),
            hint: "give `init` the backup of a node, and this one to `join --restore`".to_owned(),
        })
    }

    /// Writes and returns the public key of a rebuilt cluster. It is the backup's, unless the key file shows a later one.
    pub fn found_key(&self, changes: &mut Changes<'_>) -> Result<String, CliError> {
        let saved = self.saved_public_key();
        let public = if self.public_keys.contains(&saved) { self.public_keys[0].clone() } else { saved };
        if !public.is_empty() {
            changes.write(layout::BACKUP_RECIPIENTS, &format!("{public}\n"), 0o600, None)?;
        }
        Ok(public)
    }

    /// Warns if a host without a node was given the key that also opens the nodes' backups.
    pub fn warn_about_key(&self, session: &Session<'_>, record: &Record) {
        if !record.has(NODE) && self.public_keys.contains(&self.saved_public_key()) {
            session.log(
                "warning: --backup-key also opens the nodes' backups, so delete it from this host. `registryctl backup \
                 reencrypt` gives a backup a key of its own",
            );
        }
    }

    fn saved_public_key(&self) -> String {
        key::first_public(&self.archive.text(layout::BACKUP_RECIPIENTS).unwrap_or_default())
    }

    /// Fails if a host with the roles of `record` cannot take the services.
    pub fn check_roles(&self, record: &Record) -> Result<(), CliError> {
        if record.has(SERVICES) || self.archive.manifest.services.is_empty() {
            return Ok(());
        }
        Err(CliError::Refused {
            what: format!("{} has services, and the invitation lacks that role", self.name),
            hint: format!(
                "use `{invite}`",
                invite = command!("registryctl invite --roles {}", self.host().roles.join(",")),
            ),
        })
    }

    /// Starts the node alone and fills it. A balancer would order the certificates that are about to come back.
    pub async fn fill_registry(
        &self,
        session: &mut Session<'_>,
        layout: &Layout,
        changes: &mut Changes<'_>,
        record: &Record,
    ) -> Result<(), CliError> {
        if !is_next(layout, Step::Registry)? {
            return Ok(());
        }
        if !layout.is_system && !layout.has(layout::NODE_DATA) {
            session.log("with --root, start only the node, and repeat this command to restore the registry and the services");
            return Ok(());
        }
        let node = Record { roles: vec![NODE.to_owned()], ..record.clone() };
        Box::pin(start::start(session, layout, changes, &node)).await?;
        let token = TokenSource::File(layout.path(layout::ROOT_TOKEN));
        layout::connect(session, &[record.endpoint()], &layout.path(layout::CA), Some(token))?;
        if let Some(mut file) = self.snapshot()? {
            Box::pin(snapshot::rebuild(session, &mut file)).await?;
        }
        failpoint::reach("restore-registry");
        session.log("users' tokens are valid again, so revoke any that you revoked after the backup; the root token is new");
        if self.archive.manifest.shared.is_none() {
            session.log("warning: the backup has no settings of a public balancer, so this one serves only plain HTTP; `join --restore` brings HTTPS back on the former balancers");
        }
        self.advance(changes, Step::Services)
    }

    /// Installs the services on a host that is set up. One that fails does not hold up the others, and nothing is undone.
    pub async fn install_services(&self, session: &mut Session<'_>, layout: &Layout) -> Result<(), CliError> {
        let changes = &mut Changes::new(layout);
        changes.lock(session).await?;
        if !is_next(layout, Step::Services)? && !is_next(layout, Step::Start)? {
            return Ok(());
        }
        if is_next(layout, Step::Services)? {
            self.restore_recipients(session, layout, changes)?;
        }
        let mut failed = Vec::new();
        for saved in &self.archive.manifest.services {
            if let Err(error) = Box::pin(service::restore::reinstall(session, layout, changes, saved)).await {
                session.log_error(error);
                failed.push(saved.name.as_str());
            }
        }
        session.log("the backup has neither the applications' data nor their release files");
        if !failed.is_empty() {
            // Their units keep trying, so the user may never need to repeat the command.
            if failed.iter().all(|name| layout.has(&format!("{}/{name}.token", layout::SERVICES))) {
                self.advance(changes, Step::Start)?;
            }
            return Err(CliError::Other(format!(
                "this host is set up, but these services do not run: {}; bring back their files or uninstall them, and repeat the command",
                failed.join(", ")
            )));
        }
        self.advance(changes, Step::Done)
    }

    /// Brings back the user's further public keys, unless the cluster's key has changed since the backup.
    fn restore_recipients(
        &self,
        session: &Session<'_>,
        layout: &Layout,
        changes: &mut Changes<'_>,
    ) -> Result<(), CliError> {
        let saved = self.archive.text(layout::BACKUP_RECIPIENTS).unwrap_or_default();
        let Some(own) = layout.read(layout::BACKUP_RECIPIENTS)? else { return Ok(()) };
        if key::first_public(&own) == key::first_public(&saved) {
            return changes.write(layout::BACKUP_RECIPIENTS, &saved, 0o600, None).map(drop);
        }
        session.log(&format!(
            "later backups use only the key {}, which differs from the one in the backup",
            key::first_public(&own)
        ));
        Ok(())
    }

    fn snapshot(&self) -> Result<Option<BackupFile>, CliError> {
        let Some(file) = &self.archive.snapshot else { return Ok(None) };
        let mut file = file.try_clone().map_err(no_room)?;
        file.rewind().map_err(no_room)?;
        BackupFile::verify(&self.name, file).map(Some)
    }

    fn advance(&self, changes: &mut Changes<'_>, next: Step) -> Result<(), CliError> {
        Progress { backup: self.name.clone(), next }.write(changes)
    }
}

fn is_next(layout: &Layout, step: Step) -> Result<bool, CliError> {
    Ok(Progress::read(layout)?.is_some_and(|it| it.next == step))
}
