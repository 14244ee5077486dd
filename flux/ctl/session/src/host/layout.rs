//! The paths of a host's files, and the credentials in them.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use flux_client::Client;
use flux_client::internal::{Secret, Sources, TokenSource};

use crate::{CliError, Session, client};

/// The configuration directory. Like the other paths, it is relative to the root of a [`Layout`].
pub const ETC: &str = "etc/flux";
/// What `init` or `join` has made of this host.
pub const RECORD: &str = "etc/flux/host.json";
/// The token with which commands act as this host.
pub const HOST_TOKEN: &str = "etc/flux/host.token";
/// The certificate of the cluster's CA.
pub const CA: &str = "etc/flux/ca.pem";
/// The variables with which this host's clients reach the registry.
pub const CLIENT_ENV: &str = "etc/flux/client.env";

/// The node's configuration.
pub const NODE_CONFIG: &str = "etc/flux/registry-node.yaml";
/// The directory of the node's keys and tokens.
pub const NODE_SECRETS: &str = "etc/flux/registry";
/// The private key of the cluster's CA.
pub const CA_KEY: &str = "etc/flux/registry/ca-key.pem";
/// The private key of the node's certificate.
pub const NODE_KEY: &str = "etc/flux/registry/node-key.pem";
/// The token that has every grant.
pub const ROOT_TOKEN: &str = "etc/flux/registry/root.token";
/// The URL that `hosts heartbeat` requests.
pub const HEARTBEAT_URL: &str = "etc/flux/registry/heartbeat.url";
/// The data that the first node of a cluster starts with.
pub const SEED: &str = "etc/flux/registry/seed.json";
/// The directory that the node can write to.
pub const NODE_STATE: &str = "var/lib/flux-registry";
/// The node renews it, and cannot write to `/etc`.
pub const NODE_CERTIFICATE: &str = "var/lib/flux-registry/node.pem";
/// The node's Raft log and snapshots.
pub const NODE_DATA: &str = "var/lib/flux-registry/data";

/// The balancer's configuration.
pub const BALANCER_CONFIG: &str = "etc/flux/balancer.yaml";
/// The directory of the balancer's keys and tokens.
pub const BALANCER_SECRETS: &str = "etc/flux/balancer";
/// The balancer's token for the registry.
pub const BALANCER_TOKEN: &str = "etc/flux/balancer/registry.token";
/// The token for the balancer's admin API.
pub const ADMIN_TOKEN: &str = "etc/flux/balancer/admin.token";
/// The key that encrypts the certificates' private keys in the registry.
pub const SEALING_KEY: &str = "etc/flux/balancer/seal.key";
/// The directory that the balancer can write to.
pub const BALANCER_STATE: &str = "var/lib/flux-balancer";

/// The directory of the installed services' settings and tokens.
pub const SERVICES: &str = "etc/flux/services";
/// Unlike [`SERVICES`], a service can enter it, to read its own file.
pub const VARIABLES: &str = "etc/flux/variables";
/// The parent of each service's state directory.
pub const SERVICE_STATE: &str = "var/lib/flux-run";
/// The directory of the systemd units and their drop-in files.
pub const UNITS: &str = "etc/systemd/system";

/// The default directory of this host's backups.
pub const BACKUPS: &str = "var/backups/flux";
/// The settings of the daily backup.
pub const BACKUP_CONFIG: &str = "etc/flux/backup.yaml";
/// The private key that decrypts backups.
pub const BACKUP_KEY: &str = "etc/flux/registry/backup.key";
/// The public keys for which backups are encrypted.
pub const BACKUP_RECIPIENTS: &str = "etc/flux/backup.pub";
/// The progress of a restore, from which a repetition resumes.
pub const RESTORE_PROGRESS: &str = "etc/flux/restore.json";

/// The user that runs the node.
pub const NODE_USER: &str = "flux-registry";
/// The user that runs the balancer.
pub const BALANCER_USER: &str = "flux-balancer";

/// The start of the line in [`CLIENT_ENV`] that lists the nodes.
pub const ENDPOINTS_VARIABLE: &str = "REGISTRY_ENDPOINTS=";

/// This system, or one below `--root`.
#[derive(Clone, Debug)]
pub struct Layout {
    /// Absolute, and valid UTF-8.
    root: PathBuf,
    /// False with `--root`. Files then keep their creator as the owner, and no unit is started or stopped.
    pub is_system: bool,
}

impl Layout {
    /// Returns the layout below `root`, or that of this system.
    pub fn new(root: Option<&Path>) -> Result<Layout, CliError> {
        let Some(root) = root else { return Ok(Layout { root: "/".into(), is_system: true }) };
        let is_text = |path: &PathBuf| path.to_str().is_some_and(|text| !text.contains(char::is_control));
        let root = std::path::absolute(root).ok().filter(is_text).ok_or_else(|| CliError::Usage {
            what: "--root is empty, or is not printable UTF-8".to_owned(),
            hint: "name another directory".to_owned(),
        })?;
        Ok(Layout { root, is_system: false })
    }

    /// Returns the absolute form of a path such as [`RECORD`].
    pub fn path(&self, relative: &str) -> PathBuf {
        self.root.join(relative)
    }

    /// Returns a path as configuration files and messages have it.
    pub fn shown(&self, relative: &str) -> String {
        self.path(relative).display().to_string()
    }

    /// Returns whether the path exists, even as a broken symbolic link.
    pub fn has(&self, relative: &str) -> bool {
        self.path(relative).symlink_metadata().is_ok()
    }

    /// Returns the text of a file, or `None` if it does not exist.
    pub fn read(&self, relative: &str) -> Result<Option<String>, CliError> {
        match fs::read(self.path(relative)).and_then(|bytes| flux_input::file::text(&bytes)) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(CliError::Other(format!("cannot read {}: {error}", self.shown(relative)))),
        }
    }

    /// Returns the endpoints of a host that `init` or `join` has set up, with the strongest token that this user can read.
    pub fn credentials(&self) -> Result<Option<(Vec<String>, Sources)>, CliError> {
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
        Ok(Some((self.endpoints()?, Sources { token, ca_file: Some(self.path(CA)), ..Sources::default() })))
    }

    /// Returns the error for a command that needs `init` or `join` first.
    pub fn not_set_up(&self) -> CliError {
        CliError::NotFound {
            what: format!("this host is not part of a cluster: {} does not exist", self.shown(RECORD)),
            hint:
                "run `registryctl init` or `registryctl join` first. For a host that was set up by hand, see \
                   /usr/share/doc/flux/docs/reference/manual-operation.md"
                    .to_owned(),
        }
    }

    /// Reads the URLs of the nodes from [`CLIENT_ENV`].
    pub fn endpoints(&self) -> Result<Vec<String>, CliError> {
        let text = self.read(CLIENT_ENV)?.unwrap_or_default();
        let value = text.lines().rev().find_map(|line| line.trim().strip_prefix(ENDPOINTS_VARIABLE));
        let value = value.ok_or_else(|| CliError::Refused {
            what: format!("{} has no line {ENDPOINTS_VARIABLE}URL", self.shown(CLIENT_ENV)),
            hint: "add it. If `registryctl init` or `join` was interrupted, repeat that command".to_owned(),
        })?;
        Ok(value.trim_matches(['"', '\'']).split(',').map(|url| url.trim().to_owned()).collect())
    }

    /// Returns a client of this host's cluster that has `token`.
    pub fn client(&self, session: &Session<'_>, token: &str) -> Result<Client, CliError> {
        let token = Some(TokenSource::Value(Secret(token.to_owned())));
        let sources = Sources { token, ca_file: Some(self.path(CA)), ..Sources::default() };
        client(&self.endpoints()?, &sources, session.timeouts())
            .map_err(|error| CliError::Other(format!("cannot load this host's credentials: {error}")))
    }

    /// Returns the sorted names in a directory, which may be missing.
    pub fn file_names(&self, relative: &str) -> Result<Vec<String>, CliError> {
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
    pub fn connect_as_root(&self, session: &mut Session<'_>, endpoints: &[String]) -> Result<(), CliError> {
        let (_, sources) = self.credentials()?.ok_or_else(|| self.not_set_up())?;
        connect(session, endpoints, &self.path(CA), sources.token)
    }

    /// Makes the session act as this host.
    pub fn connect(&self, session: &mut Session<'_>, endpoints: &[String]) -> Result<(), CliError> {
        connect(session, endpoints, &self.path(CA), Some(TokenSource::File(self.path(HOST_TOKEN))))
    }
}

/// Replaces the session's client.
pub fn connect(
    session: &mut Session<'_>,
    endpoints: &[String],
    ca: &Path,
    token: Option<TokenSource>,
) -> Result<(), CliError> {
    session.credentials = Sources { token, ca_file: Some(ca.to_owned()), ..Sources::default() };
    session.endpoints = endpoints.to_vec();
    session.client = client(endpoints, &session.credentials, session.timeouts())
        .map_err(|error| CliError::Other(format!("cannot load this host's credentials: {error}")))?;
    Ok(())
}

/// Describes a failed call of a client from [`connect`]. The usual hints name flags that such a client ignores.
pub fn failed(what: &str, error: &flux_client::Error) -> CliError {
    let (what, hint) = (format!("{what}: {error}"), str::to_owned);
    match error.code() {
        flux_client::Code::Unauthenticated => CliError::Refused {
            what,
            hint: hint("if this host was removed, run `registryctl join` with a new invitation"),
        },
        flux_client::Code::Unavailable | flux_client::Code::Timeout => CliError::TimedOut {
            what,
            hint: hint(
                "check that a majority of the nodes runs and that port 8081 is open, and repeat the command",
            ),
        },
        flux_client::Code::InvalidArgument => CliError::Usage { what, hint: String::new() },
        _ => CliError::Refused { what, hint: String::new() },
    }
}
