//! The commands that replace the cluster's backup key, and that give one backup a key of its own.

use std::path::{Path, PathBuf};

use age::x25519::{Identity, Recipient};
use clap::Subcommand;
use flux_input::command;
use flux_session::files::out_file::{OutFile, blocking};
use flux_session::host::layout::{self, BACKUP_KEY, BACKUP_RECIPIENTS, Layout};
use flux_session::output::line;
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;
use serde_json::json;

use super::archive::{Archive, no_room};
use super::key;
use crate::config::record::{NODE, Record};
use crate::remote::On;
use crate::servers::checks;
use crate::system::changes::Changes;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Replace the cluster's backup key. Run it on one node, and then `backup use-key` on every other host.
    RotateKey,
    /// Encrypt this host's later backups for the key that `backup rotate-key` has printed.
    UseKey {
        /// The public key, which starts with age1.
        #[arg(value_parser = public_key)]
        public_key: String,
        #[command(flatten)]
        _on: On,
    },
    /// Copy a backup, and encrypt the copy for a new key, so that the host that restores it does not need the cluster's key.
    Reencrypt {
        /// A file of `registryctl backup`.
        file: PathBuf,
        /// The copy. Its private key is written to COPY.key.
        copy: PathBuf,
        /// The file with the private key of the backups.
        #[arg(long, value_name = "KEY")]
        backup_key: PathBuf,
    },
}

pub(super) async fn run(
    session: &mut Session<'_>,
    layout: &Layout,
    command: &Command,
) -> Result<(), CliError> {
    let given = match command {
        Command::Reencrypt { file, copy, backup_key } => {
            return reencrypt(session, file, copy, backup_key).await;
        }
        Command::UseKey { public_key, .. } => Some(public_key),
        Command::RotateKey => None,
    };
    checks::system(layout)?;
    let record = Record::complete(layout)?;
    let mut changes = Changes::new(layout);
    changes.lock(session).await?;
    let cluster = match given {
        Some(_) => key::ask(session, layout).await?,
        None => Box::pin(rotate(session, layout, &mut changes, &record)).await?,
    };
    let public = &cluster.public_key;
    // The user repeats the key, so that a compromised registry cannot choose it.
    if given.is_some_and(|given| given != public) {
        return Err(CliError::Refused {
            what: "that is not the cluster's present backup key".to_owned(),
            hint: "give the key that the last `registryctl backup rotate-key` has printed".to_owned(),
        });
    }
    let old = layout.read(BACKUP_RECIPIENTS)?.unwrap_or_default();
    let stays =
        |line: &&str| line.trim() != public && !cluster.retired_keys.iter().any(|key| key == line.trim());
    let others: String = old.lines().filter(stays).flat_map(|line| [line, "\n"]).collect();
    key::write(layout, BACKUP_RECIPIENTS, &format!("{public}\n{others}"), 0o600)?;
    if key::parse::<Recipient>(&others).is_some() {
        session.log(&format!(
            "warning: the other keys in {} also open this host's backups",
            layout.shown(BACKUP_RECIPIENTS)
        ));
    }
    session.log("earlier backups still need the old key, so keep it; run `registryctl backup` to make one for the new key");
    if session.output.json {
        return session.print(&line(&json!({"public_key": public})));
    }
    session.print(&match given {
        Some(_) => format!("The backups of {} now use the key {public}.\n", record.name),
        None => format!("Run this on every other host:\n\n  registryctl backup use-key {public}\n"),
    })
}

/// Makes a new key the cluster's. The private key is stored first, so that no backup is made for a key that is lost.
async fn rotate(
    session: &Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    record: &Record,
) -> Result<wire::ReportBackupResponse, CliError> {
    if !record.has(NODE) {
        let what = "only a host with a node can rotate the backup key".to_owned();
        return Err(CliError::Refused { what, hint: "run the command on a node".to_owned() });
    }
    changes.directory(layout::NODE_SECRETS, 0o750, None, Some(layout::NODE_USER))?;
    let older = layout.read(BACKUP_KEY)?.unwrap_or_default();
    key::write(layout, BACKUP_KEY, &(key::generate() + &older), 0o600)?;
    let request = wire::ReportBackupRequest {
        public_key: key::own_public(layout)?,
        rotates: true,
        ..Default::default()
    };
    let cluster = key::call(session, layout, &layout.endpoints()?, request.clone()).await?;
    if cluster.public_key != request.public_key {
        let what = "the registry has not stored the new backup key".to_owned();
        return Err(CliError::Refused { what, hint: "repeat the command".to_owned() });
    }
    key::remind(session, layout);
    Ok(cluster)
}

async fn reencrypt(
    session: &mut Session<'_>,
    file: &Path,
    copy: &Path,
    old_key: &Path,
) -> Result<(), CliError> {
    let key_path = copy.with_added_extension("key");
    let copy_out = OutFile::prepare(copy, false, 0o600).await?;
    if !matches!(copy_out, OutFile::File(_)) {
        let what = "the copy must be a regular file, because its key is written beside it".to_owned();
        return Err(CliError::Usage { what, hint: "give a file name, such as host.tar.age".to_owned() });
    }
    let key_out = OutFile::prepare(&key_path, false, 0o600).await?;
    let private = key::generate();
    let public = key::parse::<Identity>(&private).expect("a new key is valid")[0].to_public();
    let (file, old_key) = (file.to_owned(), old_key.to_owned());
    let encrypted = blocking(move || {
        let archive = Archive::open(&file, &key::read_private(&old_key)?)?;
        let host = archive.manifest.host.clone();
        Ok((archive.encrypt(&[public]).map_err(no_room)?, host))
    });
    let (encrypted, host) = encrypted.await?;
    session.log(&format!("this is the backup of {}, with the roles {}", host.name, host.roles.join(", ")));
    if host.has(NODE) {
        session.log("warning: a node's backup contains the CA's key, so give the copy only to a host that will be a node");
    }
    let failed = |path: &Path, error: std::io::Error| {
        CliError::Other(format!("cannot write {}: {error}", path.display()))
    };
    key_out.write(session, private.into_bytes()).await.map_err(|error| failed(&key_path, error))?;
    copy_out.copy(session, encrypted).await.map_err(|error| failed(copy, error))?;
    let [copy, key_path] = [copy, key_path.as_path()].map(|path| path.display().to_string());
    if session.output.json {
        return session.print(&line(&json!({"file": copy, "key_file": key_path})));
    }
    session.print(&format!(
        "Copy both files to the new host, and give these flags to `registryctl join`:\n\n  {}\n",
        command!("--restore {} --backup-key {}", copy, key_path)
    ))
}

fn public_key(text: &str) -> Result<String, &'static str> {
    let key = text.trim().parse::<Recipient>();
    key.map(|key| key.to_string()).map_err(|_| "expected a public key that starts with age1")
}
