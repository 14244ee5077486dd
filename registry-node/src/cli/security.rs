//! The flags for TLS and access control.

use std::path::PathBuf;

use flux_tls::KeyFiles;
use ipnet::IpNet;
use registry_core::{
    access::{AccessConfig, AnonymousRule},
    config::{OpenNetworks, TlsFiles, TlsMode},
};

use super::{Error, values::Value};

/// TLS and access control. Both are off by default.
#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Security")]
pub struct SecurityArgs {
    /// This node's certificate, followed by any intermediates, in PEM. Turns TLS on for the client ports
    #[arg(long, env = "REGISTRY_TLS_CERT", value_name = "FILE")]
    pub tls_cert: Option<PathBuf>,
    /// The private key of --tls-cert
    #[arg(long, env = "REGISTRY_TLS_KEY", value_name = "FILE", hide_env_values = true)]
    pub tls_key: Option<PathBuf>,
    /// The CA certificates that verify peers. Turns mutual TLS on for the peer port. --tls-cert must then be bound to
    /// --id
    #[arg(long, env = "REGISTRY_TLS_CA", value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,
    /// The key of a CA in --tls-ca. The node then renews --tls-cert by itself, and admits hosts that have an invitation.
    /// `registryctl init` and `join` set it
    #[arg(long, env = "REGISTRY_TLS_CA_KEY", value_name = "FILE", hide_env_values = true)]
    pub tls_ca_key: Option<PathBuf>,
    /// Further DNS names or IP addresses for the certificate that the node renews. A renewal also keeps the earlier names
    #[arg(long, env = "REGISTRY_TLS_NAMES", value_name = "NAME", value_delimiter = ',', value_parser = Value(tls_name))]
    pub tls_names: Vec<String>,
    /// The first host, its tokens and an invitation, which a new cluster stores at its first start. `registryctl init`
    /// writes the file. It may be missing
    #[arg(long, env = "REGISTRY_SEED_FILE", value_name = "FILE")]
    pub seed_file: Option<PathBuf>,
    /// Require TLS clients to present a certificate from one of these CAs
    #[arg(long, env = "REGISTRY_TLS_CLIENT_CA", value_name = "FILE")]
    pub tls_client_ca: Option<PathBuf>,
    /// For moving a running cluster to TLS. allow: accept TLS and plain text, but call peers in plain text and advertise
    /// http. prefer: accept both, call peers with TLS and advertise https. require: only TLS [default: require]
    #[arg(long, env = "REGISTRY_TLS_MODE", value_name = "allow|prefer|require", value_parser = Value(str::parse::<TlsMode>))]
    pub tls_mode: Option<TlsMode>,
    /// The mode of the peer port, if it differs from --tls-mode
    #[arg(long, env = "REGISTRY_PEER_TLS_MODE", value_name = "allow|prefer|require", value_parser = Value(str::parse::<TlsMode>))]
    pub peer_tls_mode: Option<TlsMode>,
    /// File with the root token, or one per line during a rotation. Turns authentication on
    #[arg(long, env = "REGISTRY_ROOT_TOKEN_FILE", value_name = "FILE", hide_env_values = true)]
    pub root_token_file: Option<PathBuf>,
    /// Grants for clients in NETWORK that send no token. Repeat the flag, or separate rules with semicolons
    #[arg(long, env = "REGISTRY_ANONYMOUS", value_name = "NETWORK=GRANT[,GRANT]", value_delimiter = ';', value_parser = Value(str::parse::<AnonymousRule>))]
    pub anonymous: Vec<AnonymousRule>,
    /// Networks that may read and change everything, through a port that has no authentication. A node needs them to listen
    /// beyond loopback without --root-token-file, or for its peers without --tls-ca
    #[arg(long, env = "REGISTRY_OPEN_TO", value_name = "CIDR", value_delimiter = ',', value_parser = Value(flux_input::network::parse))]
    pub open_to: Vec<IpNet>,
    /// Append every change and every denial to this file, as lines of JSON
    #[arg(long, env = "REGISTRY_AUDIT_LOG", value_name = "FILE")]
    pub audit_log: Option<PathBuf>,
}

fn tls_name(text: &str) -> Result<String, String> {
    flux_tls::issue::check_host(text).map_err(|error| error.to_string())
}

impl SecurityArgs {
    /// Fails if a flag would have no effect without another, which would leave a port open unnoticed.
    pub(super) fn check(&self) -> Result<(), Error> {
        let (cert, ca) = (("--tls-cert", self.tls_cert.is_some()), ("--tls-ca", self.tls_ca.is_some()));
        let key = ("--tls-key", self.tls_key.is_some());
        let ca_key = ("--tls-ca-key", self.tls_ca_key.is_some());
        let needs = [
            (ca_key, ca),
            (ca_key, ("--root-token-file", self.root_token_file.is_some())),
            (("--seed-file", self.seed_file.is_some()), ca_key),
            (("--tls-names", !self.tls_names.is_empty()), ca_key),
            (cert, key),
            (key, cert),
            (ca, cert),
            (("--tls-client-ca", self.tls_client_ca.is_some()), cert),
            (("--tls-mode", self.tls_mode.is_some()), cert),
            (("--peer-tls-mode", self.peer_tls_mode.is_some()), ca),
        ];
        match needs.into_iter().find(|((_, is_set), (_, has_other))| *is_set && !has_other) {
            Some(((flag, _), (other, _))) => Err(Error::Needs { flag, other }),
            None => Ok(()),
        }
    }

    /// Returns the mode of the client ports, or `None` if they use only plain text.
    pub fn client_mode(&self) -> Option<TlsMode> {
        self.tls_cert.as_ref().map(|_| self.tls_mode.unwrap_or(TlsMode::Require))
    }

    /// Returns the mode of the peer port, or `None` if it uses only plain text.
    pub fn peer_mode(&self) -> Option<TlsMode> {
        self.tls_ca.as_ref().and(self.peer_tls_mode.or(self.client_mode()))
    }

    /// Returns the TLS files of node `id`, if it has a certificate.
    pub fn tls_files(&self, id: u64) -> Option<TlsFiles> {
        let identity = KeyFiles { cert: self.tls_cert.clone()?, key: self.tls_key.clone()? };
        Some(TlsFiles { id, identity, ca: self.tls_ca.clone(), client_ca: self.tls_client_ca.clone() })
    }

    /// Returns the settings of access control.
    pub fn access(&self) -> AccessConfig {
        AccessConfig {
            root_token_file: self.root_token_file.clone(),
            anonymous: self.anonymous.clone(),
            open_to: self.open_networks(),
            audit_log: self.audit_log.clone(),
        }
    }

    /// Returns the networks of `--open-to`, if it has any.
    pub fn open_networks(&self) -> Option<OpenNetworks> {
        (!self.open_to.is_empty()).then(|| OpenNetworks(self.open_to.clone()))
    }
}
