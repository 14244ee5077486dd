//! The key of a cluster's backups. A host asks the registry for the public key only once, so that a registry that is
//! compromised later cannot have the services' variables encrypted for another key.

use std::path::Path;
use std::str::FromStr;

use age::secrecy::ExposeSecret;
use age::x25519::{Identity, Recipient};
use flux_client::internal::{self, Sources, TokenSource};
use flux_input::file::{self, Streams};
use flux_session::host::layout::{self, BACKUP_KEY, BACKUP_RECIPIENTS, Layout, failed};
use flux_session::{CliError, Session, client};
use proto::registry::v1 as wire;

use super::archive::unreadable;
use crate::config::record::{NODE, Record};
use crate::system::changes::{Changes, write_file};

/// Writes the keys of a new cluster, and returns the public one. A private key is never replaced.
pub(crate) fn found(layout: &Layout, changes: &mut Changes<'_>) -> Result<String, CliError> {
    if !layout.has(BACKUP_KEY) {
        changes.directory(layout::NODE_SECRETS, 0o750, None, Some(layout::NODE_USER))?;
        changes.write(BACKUP_KEY, &generate(), 0o600, None)?;
    }
    let public = own_public(layout)?;
    changes.write(BACKUP_RECIPIENTS, &format!("{public}\n"), 0o600, None)?;
    Ok(public)
}

/// Gives a node that lacks it the cluster's key, and creates that if there is none. A later failure must not undo
/// this, because other hosts may already use the key.
pub(super) async fn provide(session: &Session<'_>, layout: &Layout, record: &Record) -> Result<(), CliError> {
    if layout.has(BACKUP_RECIPIENTS) {
        return Ok(());
    }
    let (endpoints, mut request) = ([record.endpoint()], wire::ReportBackupRequest::default());
    let mut public = call(session, layout, &endpoints, request.clone()).await?.public_key;
    let is_new = public.is_empty() && !layout.has(BACKUP_KEY);
    if is_new {
        write(layout, BACKUP_KEY, &generate(), 0o600)?;
    }
    if layout.has(BACKUP_KEY) {
        request.public_key = own_public(layout)?;
        public = call(session, layout, &endpoints, request.clone()).await?.public_key;
        if public == request.public_key {
            remind(session, layout);
        } else if is_new {
            Changes::new(layout).remove(BACKUP_KEY)?;
        } else {
            session.log(&format!(
                "warning: {} does not open this cluster's backups; another node has their key",
                layout.shown(BACKUP_KEY)
            ));
        }
    }
    store_public(layout, &public)
}

pub(crate) fn remind(session: &Session<'_>, layout: &Layout) {
    if layout.has(BACKUP_KEY) {
        session.log(&format!(
            "keep a copy of {} away from the hosts: no other host has it, and no backup opens without it",
            layout.shown(BACKUP_KEY)
        ));
    }
}

/// Obtains the public key if the cluster has one. Each backup tries again.
pub(crate) async fn try_fetch(session: &Session<'_>, layout: &Layout) {
    if let Err(error) = recipients(session, layout).await {
        session.log(&format!("warning: this host cannot make backups yet: {}", error.explain(&[]).1));
    }
}

/// Returns at least one public key.
pub(super) async fn recipients(session: &Session<'_>, layout: &Layout) -> Result<Vec<Recipient>, CliError> {
    if !layout.has(BACKUP_RECIPIENTS) {
        store_public(layout, &ask(session, layout).await?.public_key)?;
    }
    parse(&layout.read(BACKUP_RECIPIENTS)?.unwrap_or_default()).ok_or_else(|| CliError::Refused {
        what: format!(
            "{} is not a list of public keys that start with age1",
            layout.shown(BACKUP_RECIPIENTS)
        ),
        hint: "correct it, or delete it to use the cluster's key".to_owned(),
    })
}

/// Returns at least one private key.
pub(super) fn read_private(path: &Path) -> Result<Vec<Identity>, CliError> {
    if path.to_string_lossy().contains("AGE-SECRET-KEY-") {
        let hint = "give the name of a file that has the key, or - for standard input".to_owned();
        return Err(CliError::Usage { what: "--backup-key does not take the key itself".to_owned(), hint });
    }
    let text = file::read(path, 1, Streams::AllowSlow).and_then(|bytes| file::ascii_text(&bytes));
    parse(&text.map_err(|error| unreadable(path, &error))?).ok_or_else(|| CliError::Refused {
        what: format!("{} is not a backup key", path.display()),
        hint: format!("give a copy of /{BACKUP_KEY}, which has a line that starts with AGE-SECRET-KEY-1"),
    })
}

/// Tells the registry the result of a daily backup, for `doctor` and the alerts. A node adds its key, for new hosts.
pub(super) async fn report(session: &Session<'_>, layout: &Layout, record: &Record, succeeded: bool) {
    let mut request = wire::ReportBackupRequest { succeeded: Some(succeeded), ..Default::default() };
    if succeeded && record.has(NODE) {
        request.public_key = first_public(&layout.read(BACKUP_RECIPIENTS).ok().flatten().unwrap_or_default());
    }
    let sent = async { call(session, layout, &layout.endpoints()?, request).await };
    if let Err(error) = sent.await {
        session.log(&format!("warning: the result is not recorded: {}", error.explain(&[]).1));
    }
}

/// Returns the cluster's public keys, and what it knows of this host.
pub(super) async fn ask(
    session: &Session<'_>,
    layout: &Layout,
) -> Result<wire::ReportBackupResponse, CliError> {
    call(session, layout, &layout.endpoints()?, wire::ReportBackupRequest::default()).await
}

pub(super) async fn call(
    session: &Session<'_>,
    layout: &Layout,
    endpoints: &[String],
    request: wire::ReportBackupRequest,
) -> Result<wire::ReportBackupResponse, CliError> {
    let token = Some(TokenSource::File(layout.path(layout::HOST_TOKEN)));
    let sources = Sources { token, ca_file: Some(layout.path(layout::CA)), ..Sources::default() };
    let answer = async { internal::call(&client(endpoints, &sources, session.timeouts())?, request).await };
    let what = "cannot ask the registry about backups";
    Ok(Box::pin(answer).await.map_err(|error| failed(what, &error))?.value)
}

fn store_public(layout: &Layout, public: &str) -> Result<(), CliError> {
    if public.is_empty() {
        let hint = "run `registryctl upgrade` on a node".to_owned();
        return Err(CliError::Refused { what: "the cluster has no backup key".to_owned(), hint });
    }
    write(layout, BACKUP_RECIPIENTS, &format!("{public}\n"), 0o600)
}

pub(super) fn own_public(layout: &Layout) -> Result<String, CliError> {
    Ok(read_private(&layout.path(BACKUP_KEY))?[0].to_public().to_string())
}

/// Returns the first key in the text of `backup.pub`, or nothing.
pub(super) fn first_public(text: &str) -> String {
    parse::<Recipient>(text).map(|keys| keys[0].to_string()).unwrap_or_default()
}

/// Returns the text of a file with a new private key.
pub(super) fn generate() -> String {
    let key = Identity::generate();
    format!("# public key: {}\n{}\n", key.to_public(), key.to_string().expose_secret())
}

/// Returns `None` if there is no key, or an invalid one.
pub(super) fn parse<T: FromStr>(text: &str) -> Option<Vec<T>> {
    let lines =
        text.split(['\n', '\r']).map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| line.parse().ok()).collect::<Option<Vec<T>>>().filter(|keys| !keys.is_empty())
}

pub(super) fn write(layout: &Layout, path: &str, text: &str, mode: u32) -> Result<(), CliError> {
    write_file(&layout.path(path), text.as_bytes(), mode, None)
        .map_err(|error| CliError::Other(format!("cannot write {}: {error}", layout.shown(path))))
}
