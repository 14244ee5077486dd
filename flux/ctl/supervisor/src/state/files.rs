//! The files with the last version and generation, the slots and the TCP ports of used services, for the next start of the supervisor.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use flux_client::check_version;
use flux_input::file::{self, Streams};
use flux_input::output::Replacement;
use flux_session::{CliError, Session};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::digest::{SHA256, digest};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use crate::settings::launch::Launch;
use crate::state::slot::Saved;
use crate::system::address::Claim;

/// The bytes of a service's name that are escaped in that of a file.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Remembered {
    /// The last version that a supervisor has served, or empty.
    pub version: String,
    /// The last recorded generation that a supervisor has known.
    pub generation: u64,
    pub slots: Vec<Saved>,
}

impl Remembered {
    pub fn has_served(&self) -> bool {
        !self.version.is_empty() || self.slots.iter().any(|slot| slot.port.is_some())
    }
}

pub(crate) struct Memory {
    version_file: Option<PathBuf>,
    generation_file: Option<PathBuf>,
    slots_file: Option<PathBuf>,
    /// Keeps a second supervisor with the same directory from inheriting the slots of this one.
    _claim: Option<Claim>,
    /// What was last read or written.
    pub stored: Remembered,
}

impl Memory {
    /// Reads the files. One that cannot be used counts as missing, with a warning.
    pub fn open(session: &Session<'_>, launch: &Launch) -> Memory {
        let flags = &launch.flags;
        let version_file = path(launch, "version").filter(|_| flags.follow);
        if flags.follow && version_file.is_none() {
            session.log(
                "warning: the version is not remembered for a start without a registry; give --state-dir",
            );
        }
        let generation_file = path(launch, "generation").filter(|_| flags.follow);
        let is_used =
            flags.follow || flags.restarts() || flags.before_deploy.is_some() || flags.state_dir.is_some();
        let mut slots_file = path(launch, "slots").filter(|_| is_used);
        let claim = slots_file.as_deref().map(claim);
        slots_file
            .take_if(|_| matches!(&claim, Some(Err(error)) if error.kind() == io::ErrorKind::AddrInUse));
        let stored = Remembered {
            version: read_or_warn(session, version_file.as_deref(), || last_version(launch)),
            generation: read_or_warn(session, generation_file.as_deref(), || {
                read(launch, "generation")?.parse().map_err(io::Error::other)
            }),
            slots: read_or_warn(session, slots_file.as_deref(), || {
                Ok(serde_json::from_str(&read(launch, "slots")?)?)
            }),
        };
        Memory { version_file, generation_file, slots_file, _claim: claim.and_then(Result::ok), stored }
    }

    /// Stores each change durably, until the sender is dropped. A failure is logged.
    pub async fn keep(mut self, session: &Session<'_>, mut changes: watch::Receiver<Remembered>) {
        while changes.changed().await.is_ok() {
            let next = changes.borrow_and_update().clone();
            if let Some(path) = self.version_file.as_ref().filter(|_| next.version != self.stored.version) {
                write(session, path, &next.version).await;
            }
            if let Some(path) =
                self.generation_file.as_ref().filter(|_| next.generation != self.stored.generation)
            {
                write(session, path, &next.generation.to_string()).await;
            }
            if let Some(path) = self.slots_file.as_ref().filter(|_| next.slots != self.stored.slots) {
                write(session, path, &serde_json::to_string(&next.slots).expect("it has no map")).await;
            }
            self.stored = next;
        }
    }
}

/// Returns the last version that a supervisor has served.
pub(crate) fn last_version(launch: &Launch) -> io::Result<String> {
    let version = read(launch, "version")?;
    check_version(&version).map(|()| version).map_err(io::Error::other)
}

/// Returns the TCP port that each service of `--uses` last had.
pub(crate) fn last_used_ports(launch: &Launch) -> BTreeMap<String, u16> {
    read(launch, "uses").ok().and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default()
}

/// Stores the result of the next [`last_used_ports`].
pub(crate) async fn keep_used_ports(session: &Session<'_>, launch: &Launch, ports: &BTreeMap<String, u16>) {
    if let Some(path) = path(launch, "uses") {
        write(session, &path, &serde_json::to_string(ports).expect("its keys are strings")).await;
    }
}

/// Reads a JSON file by which the service finds its data. A damaged one is an error, because the service would otherwise start
/// empty. `contents` describes it.
pub(crate) fn read_lasting<T: DeserializeOwned + Default>(
    launch: &Launch,
    ending: &str,
    contents: &str,
) -> Result<T, CliError> {
    match read(launch, ending).and_then(|text| Ok(serde_json::from_str(&text)?)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        result => result.map_err(|error| {
            let path = path(launch, ending).unwrap_or_default();
            CliError::Other(format!("cannot read {}, which has {contents}: {error}", path.display()))
        }),
    }
}

/// Stores the result of the next [`read_lasting`].
pub(crate) fn write_lasting(
    launch: &Launch,
    ending: &str,
    contents: &str,
    value: &impl Serialize,
) -> Result<(), CliError> {
    let write = || {
        let path = path(launch, ending).ok_or_else(|| io::Error::other("there is no state directory"))?;
        fs::create_dir_all(path.parent().unwrap_or(&path))?;
        Replacement::prepare(&path, 0o644)?.commit(&serde_json::to_vec(value)?)
    };
    write().map_err(|error| CliError::Other(format!("cannot record {contents}: {error}; see --state-dir")))
}

/// Returns the names of the variables that have last served, if the service has had an `--env-file`.
pub(crate) fn last_variable_names(launch: &Launch) -> Option<Vec<String>> {
    serde_json::from_str(&read(launch, "names").ok()?).ok()
}

/// Stores the result of the next [`last_variable_names`].
pub(crate) async fn keep_variable_names(session: &Session<'_>, launch: &Launch, names: Vec<String>) {
    let is_due = last_variable_names(launch).map_or(!launch.flags.env_file.is_empty(), |last| last != names);
    if let Some(path) = path(launch, "names").filter(|_| is_due) {
        write(session, &path, &serde_json::to_string(&names).expect("they are strings")).await;
    }
}

/// Returns the path of one of the service's files in the state directory.
pub(crate) fn path(launch: &Launch, ending: &str) -> Option<PathBuf> {
    let name = format!("{}.{ending}", utf8_percent_encode(&launch.flags.instance.service, ESCAPED));
    Some(launch.state_directory()?.join(name))
}

fn claim(path: &Path) -> io::Result<Claim> {
    let hash = digest(&SHA256, std::path::absolute(path)?.as_os_str().as_encoded_bytes());
    Claim::new(&format!("registryctl-slots/{}", hex::encode(hash)))
}

fn read(launch: &Launch, ending: &str) -> io::Result<String> {
    let path = path(launch, ending).ok_or(io::ErrorKind::NotFound)?;
    let text = file::text(&file::read(&path, 1, Streams::Refuse)?)?;
    Ok(text.trim().to_owned())
}

fn read_or_warn<T: Default>(
    session: &Session<'_>,
    path: Option<&Path>,
    read: impl FnOnce() -> io::Result<T>,
) -> T {
    let Some(path) = path else { return T::default() };
    read().unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            session.log(&format!("warning: ignoring {}: {error}", path.display()));
        }
        T::default()
    })
}

async fn write(session: &Session<'_>, path: &Path, text: &str) {
    let (file, line) = (path.to_owned(), format!("{text}\n"));
    // A slow disk must not stop the heartbeats.
    let written = tokio::task::spawn_blocking(move || {
        fs::create_dir_all(file.parent().unwrap_or(&file))?;
        Replacement::prepare(&file, 0o644)?.commit(line.as_bytes())
    });
    if let Err(error) = written.await.unwrap_or_else(|error| Err(error.into())) {
        session.log(&format!("warning: cannot write {}: {error}; see --state-dir", path.display()));
    }
}
