//! The `acme` key: the authority that issues automatic certificates. Its files are read later, by `preflight`.

use std::path::PathBuf;

use flux_config::yaml::List;
use flux_routes::Host;
use serde::Deserialize;

use super::error::Error;
use super::listeners::Listener;
use super::paths;

#[cfg(test)]
mod tests;

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// The validated settings for automatic certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The URL of the authority's directory.
    pub directory: String,
    /// The CA certificates that verify the authority, or `None` for those of the system.
    pub ca_file: Option<PathBuf>,
    /// The contact of a new account.
    pub email: Option<String>,
    /// The binding of a new account.
    pub external_account: Option<ExternalAccount>,
    /// The names that may get a certificate, or `None` for all.
    pub hosts: Option<Vec<Host>>,
    /// The file with the keys that seal private keys.
    pub seal_key_file: PathBuf,
    /// The certificate profile to ask for.
    pub profile: Option<String>,
    /// The program that publishes DNS challenges, and its first arguments. Never empty.
    pub dns_hook: Option<Vec<String>>,
    /// Whether to check that a name reaches a balancer before ordering.
    pub precheck: bool,
}

/// The keys of `acme`.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct AcmeFile {
    /// Must be `true`, which accepts the authority's terms of service. Default: required.
    #[serde(default)]
    agree_to_terms: bool,
    /// File with the [sealing keys](certificates.md#sealing-keys), the same on all balancers. Default: required.
    seal_key_file: Option<PathBuf>,
    /// The contact address of a new account. Default: none.
    email: Option<String>,
    /// List of the names and wildcards that may get certificates. Default: every host of a route.
    hosts: Option<List<String>>,
    /// `https` URL of the authority's ACME directory. Default: `https://acme-v02.api.letsencrypt.org/directory`.
    directory: Option<String>,
    /// CA certificates that verify `directory`. Default: the system's.
    ca_file: Option<PathBuf>,
    /// The authority's certificate profile, such as `shortlived`. Default: none.
    profile: Option<String>,
    /// [Binds a new account](#acmeexternalaccount) to one that you have with the authority. Default: none.
    external_account: Option<ExternalAccount>,
    /// The program that [publishes DNS challenges](certificates.md#wildcards), or a list of it and its first arguments.
    /// Default: none.
    dns_hook: Option<List<String>>,
    /// Checks that a name [reaches a balancer](certificates.md#orders) before ordering. Default: `true`.
    precheck: Option<bool>,
}

/// The keys of `acme.externalAccount`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ExternalAccount {
    /// The key id that the authority gave you. Default: required.
    pub id: String,
    /// File with the HMAC key that the authority gave you, in base64. Default: required.
    pub key_file: PathBuf,
}

fn invalid(message: impl Into<String>) -> Error {
    Error::Value(message.into())
}

/// Validates `acme` and the listeners that depend on it. `origin` is the path of the configuration file.
pub(super) fn resolve(
    keys: Option<AcmeFile>,
    listeners: &[Listener],
    origin: &str,
    warnings: &mut Vec<String>,
) -> Result<Option<Settings>, Error> {
    let automatic = listeners.iter().find(|listener| listener.tls.as_ref().is_some_and(|tls| tls.auto));
    let Some(keys) = keys else {
        let Some(Listener { address, .. }) = automatic else { return Ok(None) };
        return Err(invalid(format!(
            "listeners: {address}: tls.auto needs the top-level key acme, with agreeToTerms and sealKeyFile"
        )));
    };
    if !keys.agree_to_terms {
        return Err(invalid("acme: read the authority's terms of service, and set agreeToTerms: true"));
    }
    let Some(seal_key_file) = keys.seal_key_file else {
        return Err(invalid(
            "acme: sealKeyFile is missing; create a key with `openssl rand -hex 32`, and copy it to every balancer",
        ));
    };
    if automatic.is_none() {
        warnings
            .push("acme: no listener has tls: { auto: true }, so this balancer orders no certificate".into());
    } else if keys.dns_hook.is_none() && listeners.iter().all(|listener| listener.scheme() != "http") {
        warnings.push(
            "acme: the authority validates names on port 80; add a plain listener, or set dnsHook".into(),
        );
    }
    let path = |path| paths::existing(path, origin);
    Ok(Some(Settings {
        directory: keys.directory.map_or(Ok(LETS_ENCRYPT.to_owned()), directory)?,
        ca_file: keys.ca_file.map(path),
        email: keys.email.map(email).transpose()?,
        external_account: keys
            .external_account
            .map(|account| ExternalAccount { key_file: path(account.key_file), id: account.id }),
        hosts: keys.hosts.map(|list| hosts(list.into())).transpose()?,
        seal_key_file: path(seal_key_file),
        profile: keys.profile,
        dns_hook: keys.dns_hook.map(|words| hook(words.into(), origin)).transpose()?,
        precheck: keys.precheck.unwrap_or(true),
    }))
}

fn directory(text: String) -> Result<String, Error> {
    let is_valid = |uri: &http::Uri| uri.scheme_str() == Some("https") && uri.host().is_some();
    text.trim().parse().ok().filter(is_valid).map(|uri| uri.to_string()).ok_or_else(|| {
        invalid(format!("acme.directory {text:?} is not an https URL; write one like {LETS_ENCRYPT}"))
    })
}

fn email(text: String) -> Result<String, Error> {
    let address = text.trim().trim_start_matches("mailto:");
    let is_part =
        |part: &str| !part.is_empty() && !part.contains(|c: char| c.is_whitespace() || "@,<>".contains(c));
    match address.split_once('@') {
        Some((user, domain)) if is_part(user) && is_part(domain) => Ok(address.to_owned()),
        _ => Err(invalid(format!("acme.email {text:?} is not an address; write one like ops@example.com"))),
    }
}

fn hosts(texts: Vec<String>) -> Result<Vec<Host>, Error> {
    if texts.is_empty() {
        return Err(invalid(
            "acme.hosts is empty; list a name, or remove the key to allow every host of a route",
        ));
    }
    let host =
        |text: &String| Host::configured(text).map_err(|why| invalid(format!("acme.hosts: {text:?}: {why}")));
    texts.iter().map(host).collect()
}

fn hook(mut words: Vec<String>, origin: &str) -> Result<Vec<String>, Error> {
    let Some(program) = words.first_mut().filter(|program| !program.trim().is_empty()) else {
        return Err(invalid("acme.dnsHook is empty; name a program, or remove the key"));
    };
    if program.contains('/') {
        *program = paths::existing(PathBuf::from(&*program), origin).to_string_lossy().into_owned();
    }
    Ok(words)
}
