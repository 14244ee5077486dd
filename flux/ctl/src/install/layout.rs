//! The paths of a host's files, and the credentials in them.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use flux_client::Client;
use flux_client::internal::{Secret, Sources, TokenSource};

use crate::{CliError, Session, client};

pub(super) const ETC: &str = "etc/flux";
pub(super) const RECORD: &str = "etc/flux/host.json";
pub(super) const HOST_TOKEN: &str = "etc/flux/host.token";
pub(super) const CA: &str = "etc/flux/ca.pem";
pub(super) const CLIENT_ENV: &str = "etc/flux/client.env";

pub(super) const NODE_CONFIG: &str = "etc/flux/registry-node.yaml";
pub(super) const NODE_SECRETS: &str = "etc/flux/registry";
pub(super) const CA_KEY: &str = "etc/flux/registry/ca-key.pem";
pub(super) const NODE_KEY: &str = "etc/flux/registry/node-key.pem";
pub(super) const ROOT_TOKEN: &str = "etc/flux/registry/root.token";
pub(super) const SEED: &str = "etc/flux/registry/seed.json";
pub(super) const NODE_STATE: &str = "var/lib/flux-registry";
/// The node renews it, and cannot write to `/etc`.
pub(super) const NODE_CERTIFICATE: &str = "var/lib/flux-registry/node.pem";
pub(super) const NODE_DATA: &str = "var/lib/flux-registry/data";

pub(super) const BALANCER_CONFIG: &str = "etc/flux/balancer.yaml";
pub(super) const BALANCER_SECRETS: &str = "etc/flux/balancer";
pub(super) const BALANCER_TOKEN: &str = "etc/flux/balancer/registry.token";
pub(super) const ADMIN_TOKEN: &str = "etc/flux/balancer/admin.token";
pub(super) const SEALING_KEY: &str = "etc/flux/balancer/seal.key";
pub(super) const BALANCER_STATE: &str = "var/lib/flux-balancer";

pub(super) const SERVICES: &str = "etc/flux/services";
/// Unlike [`SERVICES`], a service can enter it, to read its own file.
pub(super) const VARIABLES: &str = "etc/flux/variables";
pub(super) const SERVICE_STATE: &str = "var/lib/flux-run";
pub(super) const UNITS: &str = "etc/systemd/system";

pub(super) const BACKUPS: &str = "var/backups/flux";
pub(super) const BACKUP_CONFIG: &str = "etc/flux/backup.yaml";
pub(super) const BACKUP_KEY: &str = "etc/flux/registry/backup.key";
pub(super) const BACKUP_RECIPIENTS: &str = "etc/flux/backup.pub";
pub(super) const RESTORE_PROGRESS: &str = "etc/flux/restore.json";

/// The users of the package's servers.
pub(super) const NODE_USER: &str = "flux-registry";
pub(super) const BALANCER_USER: &str = "flux-balancer";

/// The start of the line in [`CLIENT_ENV`] that lists the nodes.
pub(super) const ENDPOINTS_VARIABLE: &str = "REGISTRY_ENDPOINTS=";

/// This system, or one below `--root`.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    /// Absolute, and valid UTF-8.
    root: PathBuf,
    /// False with `--root`. Files then keep their creator as the owner, and no unit is started or stopped.
    pub(super) is_system: bool,
}

impl Layout {
    pub(crate) fn new(root: Option<&Path>) -> Result<Layout, CliError> {
        let Some(root) = root else { return Ok(Layout { root: "/".into(), is_system: true }) };
        let is_text = |path: &PathBuf| path.to_str().is_some_and(|text| !text.contains(char::is_control));
        let root = std::path::absolute(root).ok().filter(is_text).ok_or_else(|| CliError::Usage {
            what: "--root is empty, or is not printable UTF-8".to_owned(),
            hint: "name another directory".to_owned(),
        })?;
        Ok(Layout { root, is_system: false })
    }

    pub(super) fn path(&self, relative: &str) -> PathBuf {
        self.root.join(relative)
    }

    /// Returns a path as configuration files and messages have it.
    pub(super) fn shown(&self, relative: &str) -> String {
        self.path(relative).display().to_string()
    }

    pub(super) fn has(&self, relative: &str) -> bool {
        self.path(relative).symlink_metadata().is_ok()
    }

    /// Returns the text of a file, or `None` if it does not exist.
    pub(super) fn read(&self, relative: &str) -> Result<Option<String>, CliError> {
        match fs::read(self.path(relative)).and_then(|bytes| flux_input::file::text(&bytes)) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(CliError::Other(format!("cannot read {}: {error}", self.shown(relative)))),
        }
    }

    /// Returns the endpoints of a host that `init` or `join` has set up, with the strongest token that this user can read.
    pub(crate) fn credentials(&self) -> Result<Option<(Vec<String>, Sources)>, CliError> {
        if !self.has(RECORD) {
            return Ok(None);
        }
        let token = [ROOT_TOKEN, HOST_TOKEN].into_iter().find_map(|file| {
            match &flux_input::token::read(&self.path(file)).ok()?[..] {
                // The root token file has two lines during a rotation.
                [_, .., last] => Some(TokenSource::Value(Secret(last.token().ok()?.to_owned()))),
                _ => Some(TokenSource::File(self.path(file))),
            }
        });
        Ok(Some((self.endpoints()?, Sources { token, ca_file: Some(self.path(CA)), certificate: None })))
    }

    /// Returns the error for a command that needs `init` or `join` first.
    pub(crate) fn not_set_up(&self) -> CliError {
        CliError::NotFound {
            what: format!("this host is not part of a cluster: {} does not exist", self.shown(RECORD)),
            hint:
                "run `registryctl init` or `registryctl join` first. For a host that was set up by hand, see \
                   /usr/share/doc/flux/docs/reference/manual-operation.md"
                    .to_owned(),
        }
    }

    pub(super) fn endpoints(&self) -> Result<Vec<String>, CliError> {
        let text = self.read(CLIENT_ENV)?.unwrap_or_default();
        let value = text.lines().rev().find_map(|line| line.trim().strip_prefix(ENDPOINTS_VARIABLE));
        let value = value.ok_or_else(|| CliError::Refused {
            what: format!("{} has no line {ENDPOINTS_VARIABLE}URL", self.shown(CLIENT_ENV)),
            hint: "add it. If `registryctl init` or `join` was interrupted, repeat that command".to_owned(),
        })?;
        Ok(value.trim_matches(['"', '\'']).split(',').map(|url| url.trim().to_owned()).collect())
    }

    /// Returns a client of this host's cluster that has `token`.
    pub(super) fn client(&self, session: &Session<'_>, token: &str) -> Result<Client, CliError> {
        let token = Some(TokenSource::Value(Secret(token.to_owned())));
        let sources = Sources { token, ca_file: Some(self.path(CA)), certificate: None };
        client(&self.endpoints()?, &sources, session.timeouts())
            .map_err(|error| CliError::Other(format!("cannot load this host's credentials: {error}")))
    }

    /// Returns the sorted names in a directory, which may be missing.
    pub(super) fn file_names(&self, relative: &str) -> Result<Vec<String>, CliError> {
        let list = || -> io::Result<Vec<String>> {
            let entries = fs::read_dir(self.path(relative))?;
            entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
        };
        let mut names = match list() {
            Ok(names) => names,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => {
                return Err(CliError::Other(format!("cannot read {}: {error}", self.shown(relative))));
            }
        };
        names.sort();
        Ok(names)
    }

    /// Makes the session use the root token, or this host's own if it has no node.
    pub(super) fn connect_as_root(
        &self,
        session: &mut Session<'_>,
        endpoints: &[String],
    ) -> Result<(), CliError> {
        let (_, sources) = self.credentials()?.ok_or_else(|| self.not_set_up())?;
        connect(session, endpoints, &self.path(CA), sources.token)
    }

    /// Makes the session act as this host.
    pub(super) fn connect(&self, session: &mut Session<'_>, endpoints: &[String]) -> Result<(), CliError> {
        connect(session, endpoints, &self.path(CA), Some(TokenSource::File(self.path(HOST_TOKEN))))
    }
}

/// Replaces the session's client.
pub(super) fn connect(
    session: &mut Session<'_>,
    endpoints: &[String],
    ca: &Path,
    token: Option<TokenSource>,
) -> Result<(), CliError> {
    session.credentials = Sources { token, ca_file: Some(ca.to_owned()), certificate: None };
    session.client = client(endpoints, &session.credentials, session.timeouts())
        .map_err(|error| CliError::Other(format!("cannot load this host's credentials: {error}")))?;
    Ok(())
}

/// Describes a failed call of a client from [`connect`]. The usual hints name flags that such a client ignores.
pub(super) fn failed(what: &str, error: &flux_client::Error) -> CliError {
    let (what, hint) = (format!("{what}: {error}"), str::to_owned);
    match (error.kind(), error.code()) {
        (flux_client::ErrorKind::Unauthenticated, _) => CliError::Refused {
            what,
            hint: hint("if this host was removed, run `registryctl join` with a new invitation"),
        },
        (_, flux_client::Code::Unavailable | flux_client::Code::Timeout) => CliError::TimedOut {
            what,
            hint: hint(
                "check that a majority of the nodes runs and that port 8081 is open, and repeat the command",
            ),
        },
        (flux_client::ErrorKind::Other, flux_client::Code::InvalidArgument) => {
            CliError::Usage { what, hint: String::new() }
        }
        _ => CliError::Refused { what, hint: String::new() },
    }
}
