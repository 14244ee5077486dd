//! The global flags for a token and for TLS.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::Args;
use flux_client::internal::{Secret, Sources, TokenFile, TokenSource};
use flux_input::file::is_stream;

use crate::CliError;
use crate::flags::GLOBAL_FLAGS;
use crate::host::secret::sha256;

/// The variables that let a process act as this client.
pub const IDENTITY_VARIABLES: [&str; 4] =
    ["REGISTRY_TOKEN", "REGISTRY_TOKEN_FILE", "REGISTRY_CERT_FILE", "REGISTRY_KEY_FILE"];

// The SDK reads the variables instead of clap, so that `--token` also overrides `REGISTRY_TOKEN_FILE`.
#[derive(Debug, Args)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub struct CredentialFlags {
    /// Token to authenticate with. Other users can see it in the process list [env: REGISTRY_TOKEN].
    #[arg(long, global = true, help_heading = GLOBAL_FLAGS, allow_hyphen_values = true, value_parser = secret)]
    token: Option<Secret>,
    /// File that holds the token, or - for standard input. A file is read again when it changes [env: REGISTRY_TOKEN_FILE].
    #[arg(long, global = true, help_heading = GLOBAL_FLAGS, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// CA certificates that verify the nodes [env: REGISTRY_CA_FILE] [default: the system's].
    #[arg(long, global = true, help_heading = GLOBAL_FLAGS, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Client certificate, for nodes that require one [env: REGISTRY_CERT_FILE].
    #[arg(long, global = true, help_heading = GLOBAL_FLAGS, value_name = "FILE")]
    cert_file: Option<PathBuf>,
    /// Private key of the client certificate [env: REGISTRY_KEY_FILE].
    #[arg(long, global = true, help_heading = GLOBAL_FLAGS, value_name = "FILE")]
    key_file: Option<PathBuf>,
}

fn secret(text: &str) -> Result<Secret, !> {
    Ok(Secret(text.to_owned()))
}

impl CredentialFlags {
    /// Returns the credentials from the flags.
    pub(crate) fn sources(&self) -> Result<Sources, CliError> {
        // clap cannot check these rules, because one flag may precede the subcommand and the other follow it.
        let usage = |what: &str, hint: &str| CliError::Usage { what: what.to_owned(), hint: hint.to_owned() };
        if self.token.is_some() && self.token_file.is_some() {
            return Err(usage("both --token and --token-file are given", "remove one"));
        }
        if self.cert_file.is_some() != self.key_file.is_some() {
            return Err(usage("only one of --cert-file and --key-file is given", "give both or neither"));
        }
        let token_file = self.token_file.clone().map(TokenSource::File);
        Ok(Sources {
            token: self.token.clone().map(TokenSource::Value).or(token_file),
            ca_file: self.ca_file.clone(),
            certificate: self.cert_file.clone().zip(self.key_file.clone()),
            tunnel: None,
        })
    }
}

/// Returns whether two CA files have a certificate in common.
pub fn have_same_ca(one: &Path, other: &Path) -> bool {
    let theirs = authorities(other);
    authorities(one).iter().any(|own| theirs.contains(own))
}

/// Returns the hash of each certificate in a CA file, or none if it cannot be read. It does not consume a pipe.
pub fn authorities(path: &Path) -> Vec<String> {
    let certificates = path.is_file().then(|| flux_tls::pem::certificates(path).ok()).flatten();
    certificates.iter().flatten().map(|certificate| hex::encode(sha256(certificate))).collect()
}

/// Returns the environment variables that give another process the same credentials. A pipe has been read already, so its
/// token is passed as a value, and its certificate not at all.
pub fn variables(sources: &Sources) -> Vec<(&'static str, OsString)> {
    // The process may change its directory.
    let path = |name, path: &PathBuf| {
        (name, std::path::absolute(path).unwrap_or_else(|_| path.clone()).into_os_string())
    };
    let token = sources.token.iter().filter_map(|token| match token {
        TokenSource::Value(Secret(token)) => Some(("REGISTRY_TOKEN", OsString::from(token))),
        TokenSource::File(file) if is_stream(file) => {
            Some(("REGISTRY_TOKEN", OsString::from(&*TokenFile::open(file).ok()?.current())))
        }
        TokenSource::File(file) => Some(path("REGISTRY_TOKEN_FILE", file)),
    });
    let ca = sources.ca_file.iter().filter(|file| !is_stream(file));
    let certificate = sources.certificate.iter().filter(|(cert, key)| !is_stream(cert) && !is_stream(key));
    let certificate = certificate
        .flat_map(|(cert, key)| [path("REGISTRY_CERT_FILE", cert), path("REGISTRY_KEY_FILE", key)]);
    token.chain(ca.map(|file| path("REGISTRY_CA_FILE", file))).chain(certificate).collect()
}
