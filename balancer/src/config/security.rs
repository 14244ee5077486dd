//! The keys that secure connections to the registry and to instances. Their files are read later, by `preflight`.

use std::path::PathBuf;

use flux_tls::KeyFiles;

use super::args::Flags;
use super::error::Error;
use super::file::{File, TlsProfileFile, UpstreamTlsFile};
use super::paths;
use super::secret::{self, Secret};
use crate::pool::{AllowedNetworks, TlsProfile, TlsSettings};

#[cfg(test)]
mod tests;

/// How the balancer and the registry authenticate each other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Credentials {
    /// The token. At most one of this and `token_file` is set.
    pub token: Option<Secret>,
    /// The file that holds the token.
    pub token_file: Option<PathBuf>,
    /// The CA certificates that verify nodes, or `None` for those of the system.
    pub ca: Option<PathBuf>,
    /// The client certificate.
    pub identity: Option<KeyFiles>,
}

impl Credentials {
    /// Whether a CA file or a client certificate is set.
    pub fn has_tls_files(&self) -> bool {
        self.ca.is_some() || self.identity.is_some()
    }

    /// Adds these credentials to `builder`.
    pub fn apply(&self, mut builder: flux_client::Builder) -> flux_client::Builder {
        if let Some(token) = &self.token {
            builder = builder.token(token.0.clone());
        }
        if let Some(path) = &self.token_file {
            builder = builder.token_file(path.clone());
        }
        if let Some(path) = &self.ca {
            builder = builder.ca_file(path.clone());
        }
        if let Some(KeyFiles { cert, key }) = &self.identity {
            builder = builder.client_certificate(cert.clone(), key.clone());
        }
        builder
    }
}

/// Returns the path from a flag, or else the one from a key of `file`.
pub fn path(flag: &Option<PathBuf>, key: &Option<PathBuf>, file: &File) -> Option<PathBuf> {
    flag.clone().or_else(|| Some(paths::existing(key.clone()?, &file.origin)))
}

pub fn credentials(flags: &Flags, file: &File) -> Result<Credentials, Error> {
    let (token, token_file) = match (&flags.registry_token, &flags.registry_token_file) {
        (Some(_), Some(_)) => {
            let both = "--registry-token (REGISTRY_TOKEN) and --registry-token-file (REGISTRY_TOKEN_FILE)";
            return Err(Error::Value(format!("{both} are both set; remove one of them")));
        }
        (None, None) if file.registry_token.is_some() && file.registry_token_file.is_some() => {
            return Err(Error::Value(
                "registryToken and registryTokenFile are both set; remove one of them".into(),
            ));
        }
        (None, None) => {
            let expand =
                |token: &Secret| secret::expand(&token.0, |name| std::env::var(name).ok()).map(Secret);
            let token = file.registry_token.as_ref().map(expand).transpose();
            let token = token.map_err(|why| Error::Value(format!("registryToken: {why}")))?;
            (token, path(&None, &file.registry_token_file, file))
        }
        (token, token_file) => (token.clone(), token_file.clone()),
    };
    let identity = identity(
        ("registryCertFile", path(&flags.registry_cert_file, &file.registry_cert_file, file)),
        ("registryKeyFile", path(&flags.registry_key_file, &file.registry_key_file, file)),
    )?;
    Ok(Credentials {
        token,
        token_file,
        ca: path(&flags.registry_ca_file, &file.registry_ca_file, file),
        identity,
    })
}

/// Pairs a certificate with its private key. Each comes with the name of its setting.
pub fn identity(
    cert: (&str, Option<PathBuf>),
    key: (&str, Option<PathBuf>),
) -> Result<Option<KeyFiles>, Error> {
    match (cert, key) {
        ((_, Some(cert)), (_, Some(key))) => Ok(Some(KeyFiles { cert, key })),
        ((_, None), (_, None)) => Ok(None),
        ((set, Some(_)), (missing, None)) | ((missing, None), (set, Some(_))) => {
            Err(Error::Value(format!("{set} needs {missing}; set both, to the same file if it holds both")))
        }
    }
}

pub fn networks(file: &File, warnings: &mut Vec<String>) -> Result<AllowedNetworks, Error> {
    let Some(ranges) = &file.upstream_networks else { return Ok(AllowedNetworks::default()) };
    if ranges.is_empty() {
        let remedy = "list at least one network, or remove the key to allow all";
        return Err(Error::Value(format!(
            "upstreamNetworks is empty, so no instance could be used; {remedy}"
        )));
    }
    warnings.extend(ranges.iter().filter_map(|range| range.host_bits_warning("upstreamNetworks")));
    Ok(AllowedNetworks::only(ranges.to_vec()))
}

pub fn upstream_tls(keys: UpstreamTlsFile, origin: &str) -> Result<TlsSettings, Error> {
    let UpstreamTlsFile { ca_file, cert_file, key_file, server_name, services } = keys;
    let keys = TlsProfileFile { ca_file, cert_file, key_file, server_name };
    let default = profile("upstreamTls", keys, &TlsProfile::default(), origin)?;
    let service = |(name, keys): (String, TlsProfileFile)| {
        if name.contains('*') {
            let remedy = "name each service, and put the settings for all others directly under upstreamTls";
            return Err(Error::Value(format!(
                "upstreamTls.services: {name:?} is not a service name; {remedy}"
            )));
        }
        let profile = profile(&format!("upstreamTls.services.{name}"), keys, &default, origin)?;
        Ok((name, profile))
    };
    let services = services.into_iter().map(service).collect::<Result<_, _>>()?;
    Ok(TlsSettings { default, services })
}

/// Validates the `keys` of `block`. Those that it lacks come from `inherited`.
fn profile(
    block: &str,
    keys: TlsProfileFile,
    inherited: &TlsProfile,
    origin: &str,
) -> Result<TlsProfile, Error> {
    let path = |path: Option<PathBuf>| path.map(|path| paths::existing(path, origin));
    let identity = identity(
        (&format!("{block}.certFile"), path(keys.cert_file)),
        (&format!("{block}.keyFile"), path(keys.key_file)),
    )?;
    let profile = TlsProfile {
        ca: path(keys.ca_file).or_else(|| inherited.ca.clone()),
        identity: identity.or_else(|| inherited.identity.clone()),
        server_name: keys.server_name.or_else(|| inherited.server_name.clone()),
    };
    match &profile.server_name {
        Some(name) if profile.name_for("service", "").is_err() => Err(Error::Value(format!(
            "{block}.serverName: {name:?} is not a DNS name or IP address; write one like web.internal or \"{{service}}.internal\""
        ))),
        _ => Ok(profile),
    }
}
