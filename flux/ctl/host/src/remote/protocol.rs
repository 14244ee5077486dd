//! The messages between `--on` and `registryctl over-ssh`. Each is a line of JSON on standard input or output, so no shell sees an
//! argument, and no process list a secret. The two sides can be of different releases, so fields may only be added.
//!
//! A host that fails writes the error to standard error, and exits with its code.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use flux_session::files::dotenv::Variable;
use proto::registry::v1 as wire;
use serde::{Deserialize, Serialize};

use crate::balancer_settings::Settings;
use crate::installed::KeptSettings;
use crate::own_address::OwnAddress;

/// Starts each reply. A login script may print other lines.
pub(crate) const REPLY_PREFIX: &str = "flux-reply ";

/// The longest message. The variables have at most 1 MiB, which escapes can lengthen.
pub(crate) const LINE_BYTES_MAX: u64 = 8 << 20;

/// The comment of a variable from `--env-file`. It has no path, because each machine has the file elsewhere.
pub(crate) const VARIABLES_SOURCE: &str = "from --on";

/// It does not implement `Debug`, because it holds secrets.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Request {
    /// Fails unless the machine is the host with this address, and with this name unless that is empty. It comes first.
    Greet { name: String, address: String },
    /// Checks the words of an `install`. The reply is an [`Inspection`].
    Inspect { words: Vec<String> },
    /// The reply has an [`Installed`](crate::installed::Installed) for each service, by name.
    ListServices,
    /// Tries the words of an `install` without changing anything, and looks for `releases`. The reply is a [`Preview`].
    Preview { words: Vec<String>, sent: Sent, releases: Vec<(Place, String)> },
    /// The reply is a [`Holding`].
    FindRelease { place: Place, version: String },
    /// Offers a release. If the reply is true, the archive follows, and then the directory as a second reply.
    Store {
        place: Place,
        version: String,
        archive: Archive,
        /// The files of `--env-file` that the archive omits. The host leaves them out of all later releases too.
        #[serde(default)]
        left_out: Vec<PathBuf>,
    },
    /// Asks for a release. The reply is an [`Archive`], and its bytes follow.
    Fetch { place: Place, version: String },
    /// Checks the settings of the host's balancer, and changes nothing. The reply is a [`Review`](crate::balancer_settings::Review).
    ReviewBalancer(Settings),
    /// Makes the host's balancer use these settings, or fails and leaves it as it was. The reply is the
    /// [`Difference`](crate::balancer_settings::Difference). Send it also if a review shows none, because the host records which keys
    /// it may remove later, and finishes an interrupted change.
    ApplyBalancer(Settings),
    /// Tests whether VRRP passes on the visitors' network. The reply is null, or the reason why it does not.
    ProbeVrrp,
    /// Stops keepalived until the next `hosts float`.
    StopVrrp,
    /// Makes a backup. The reply is its size and its [`Report`](super::backup::Report), and its bytes follow.
    Backup,
    /// Fails if the package that has come with the connection cannot be installed.
    CheckPackage,
    /// Installs that package.
    InstallPackage,
    /// Installs the packages that flux recommends, and warns of those that it cannot.
    InstallRecommended,
    /// A step of `init --on`. It needs no greeting.
    Setup(SetupStep),
    /// Runs a command, and replies with its output. It comes last, and the end of the input interrupts it.
    Run { words: Vec<String>, is_json: bool, sent: Sent },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum SetupStep {
    /// The reply is a [`Survey`].
    Look,
    /// Fails if the machine cannot take this place, or has been set up with other flags. The reply is its name. Unless it
    /// `is_listed` in `--on`, only the flags for the whole cluster apply to it.
    Check { init: SentInit, address: IpAddr, roles: Vec<String>, is_listed: bool, is_founder: bool },
    /// Listens where the host will, until it is set up. The reply is its [`OpenPorts`].
    Listen { address: IpAddr, roles: Vec<String> },
    /// Connects to each target. The reply is the first that fails with the reason, or null.
    Reach { targets: Vec<SocketAddr> },
    /// Runs `join`, or without an invitation `init`.
    Enter { init: SentInit, address: IpAddr, invitation: Option<String> },
    /// The reply is an invitation for one host. Without roles, it has the default ones.
    Invite { roles: Vec<String> },
    /// Removes a host whose `join` has not finished.
    Remove { name: String },
    /// The reply is an [`Access`], with `token` if that is valid, and otherwise with a new token.
    Access { token: Option<String>, name: String },
    /// The reply is the text of the private backup key, or null.
    BackupKey,
}

/// The `init` that a machine is to run.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SentInit {
    pub words: Vec<String>,
    /// The certificates of `--acme-ca-file`, if the user's computer has that file.
    pub acme_ca_pem: Option<String>,
}

/// What a machine is before `init --on` changes it.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Survey {
    pub addresses: Vec<OwnAddress>,
    /// What `init` or `join` has made of it.
    pub member: Option<Member>,
    /// The hashes of its CA certificates.
    pub authorities: Vec<String>,
    /// The hosts of its cluster, if it has a node and the registry responds.
    pub hosts: Option<Vec<wire::Host>>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Member {
    pub name: String,
    pub address: IpAddr,
    pub roles: Vec<String>,
    pub is_founder: bool,
    /// Whether its `init` or `join` has succeeded.
    pub is_complete: bool,
}

/// The ports at which other hosts must reach a host.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct OpenPorts {
    pub for_hosts: Vec<u16>,
    pub for_nodes: Vec<u16>,
    /// One of the ports that a service may get.
    pub for_balancers: Option<u16>,
}

/// What a context needs.
#[derive(Serialize, Deserialize)]
pub(crate) struct Access {
    pub endpoints: Vec<String>,
    pub ca_pem: String,
    pub token: String,
}

/// The argument of `over-ssh --exec`, which leaves standard input to the command.
#[derive(Serialize, Deserialize)]
pub(crate) struct Execution {
    /// The host's name and address, as in [`Request::Greet`].
    pub name: String,
    pub address: String,
    pub words: Vec<String>,
}

/// What tells a host where a service's releases are.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Place {
    /// The service is installed.
    Service(String),
    /// The words of its `install`.
    Install(Vec<String>),
}

/// Describes a tar archive.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Archive {
    pub bytes: u64,
    /// Covers the names, modes and contents of its files, but not their times.
    pub sha256: String,
}

/// What an `install` gets besides its words.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Sent {
    /// The last value of a name counts.
    pub variables: Vec<Variable>,
    /// Whether `--env-file` was given, so that the variables of its earlier files are deleted.
    pub has_files: bool,
    /// The path of one of those files that has no variables.
    pub empty_file: Option<String>,
    pub digest_key: Option<String>,
    pub site: Option<FromSite>,
}

/// What `apply` adds to an `install`. The variables that it sends are then all that the service has.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct FromSite {
    /// The version that the service runs, or empty.
    pub running: String,
    pub kept: KeptSettings,
}

/// What an `install` would do.
#[derive(Serialize, Deserialize)]
pub(crate) struct Preview {
    pub inspection: Inspection,
    /// Whether it would do anything.
    pub is_due: bool,
    /// Each is a clause such as `add --copies 2`.
    pub changes: Vec<String>,
    /// One for each release of the request.
    pub releases: Vec<Holding>,
}

/// Whether a host has a release.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Holding {
    /// The service has no directory with `{version}`.
    NoPlace,
    Missing,
    /// It has the hash of its archive, if an upload has brought it.
    Present(Option<String>),
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Inspection {
    pub digest_key: Option<DigestKey>,
    /// The value of `--version`.
    pub given_version: String,
    /// The version that the service will run: that of its last deploy, or else the given one.
    pub version: String,
    /// Whether the host has the directory of `version`. `None` if the flags name no such directory.
    pub has_release: Option<bool>,
    /// Whether an upload may replace that directory, because it has created it and nothing uses it.
    pub is_replaceable: bool,
    /// The version to which `rollback` would return, or empty.
    pub previous_version: String,
    /// Whether the host has the directory of `previous_version`. `None` if the flags name no such directory.
    pub has_previous: Option<bool>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct DigestKey {
    /// Whether it comes from the cluster's sealing key.
    pub is_derived: bool,
    pub key: String,
}
