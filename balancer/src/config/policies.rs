//! The `policies` key.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use balancer_http1::Name;
use http::HeaderName;
use http::uri::PathAndQuery;
use serde::Deserialize;

use super::error::Error;
use super::paths;
use super::values::GoDuration;
use super::yaml::{List, Problem, Spanned};
use crate::cidr::AddressRange;
use crate::policy::{BasicAuth, ForwardAuth, Policy, UsersFile};

/// Maximum length of a policy's name, which labels a metric.
const NAME_BYTES_MAX: usize = 128;

/// An entry of `policies`.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct PolicyFile {
    /// Addresses and CIDR ranges of the clients that are admitted. Others get 403. Default: any address.
    allow: Option<List<AddressRange>>,
    /// Addresses and CIDR ranges that get 403, even if `allow` has them. Default: none.
    deny: Option<List<AddressRange>>,
    /// Requires a [name and password](#policiesbasicauth). Default: none.
    basic_auth: Option<BasicAuthFile>,
    /// [Asks another service](#policiesforwardauth) about each request. Default: none.
    forward_auth: Option<ForwardAuthFile>,
    /// With `any`, the clients in `allow` [need not authenticate](#an-address-or-a-password), and all others may. Default: `all`.
    satisfy: Option<Satisfy>,
}

#[derive(Deserialize, Debug, PartialEq, Eq)]
#[serde(remote = "Self", rename_all = "snake_case")]
enum Satisfy {
    All,
    Any,
}

flux_config::any_case!(Satisfy);

#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct BasicAuthFile {
    /// File written by `htpasswd -B`, of at most 1 MiB. Default: required.
    users_file: PathBuf,
    /// Name under which browsers store the password. Default: the policy's name.
    realm: Option<String>,
}

#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct ForwardAuthFile {
    /// Registered service that decides. Default: required.
    service: String,
    /// Path to request there, with an optional query. Default: required.
    path: String,
    /// Headers to copy from a 2xx response to the request. The client's own are always removed. Default: none.
    copy_headers: Option<List<String>>,
    /// Time limit for the response, including up to three attempts. Default: `5s`.
    timeout: Option<GoDuration>,
}

/// Validates the policies and reads their files. `origin` is the path of the configuration file.
pub(super) fn resolve(
    files: BTreeMap<String, Spanned<PolicyFile>>,
    origin: &str,
    warnings: &mut Vec<String>,
) -> Result<BTreeMap<String, Arc<Policy>>, Error> {
    let mut policies = BTreeMap::new();
    for (name, file) in files {
        let fail =
            |why| Error::in_file(origin, Problem::new(file.referenced, format!("policies.{name}: {why}")));
        let policy = policy(&name, &file.value, origin).map_err(fail)?;
        let ranges = policy.allow.iter().flatten().chain(&policy.deny);
        warnings.extend(ranges.filter_map(|range| range.host_bits_warning(&format!("policies.{name}"))));
        let unusable = policy.basic_auth.as_ref().and_then(|basic| basic.users.warning());
        warnings.extend(unusable.map(|warning| format!("policies.{name}: {warning}")));
        if !policy.satisfy_any && policy.allow.as_ref().is_some_and(Vec::is_empty) {
            warnings.push(format!("policies.{name}: allow is empty, so every client is refused"));
        }
        policies.insert(name, Arc::new(policy));
    }
    Ok(policies)
}

fn policy(name: &str, file: &PolicyFile, origin: &str) -> Result<Policy, String> {
    let is_valid = |b: u8| b.is_ascii_alphanumeric() || b"-_.@".contains(&b);
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_valid) {
        return Err(format!("a name must have 1 to {NAME_BYTES_MAX} letters, digits, or any of - _ . @"));
    }
    if let PolicyFile { allow: None, deny: None, basic_auth: None, forward_auth: None, .. } = file {
        return Err("the policy would admit everyone; add allow, deny, basicAuth or forwardAuth".into());
    }
    let satisfy_any = file.satisfy == Some(Satisfy::Any);
    if satisfy_any && (file.allow.is_none() || file.basic_auth.is_some() == file.forward_auth.is_some()) {
        return Err("satisfy: any needs allow, and either basicAuth or forwardAuth".into());
    }
    Ok(Policy {
        satisfy_any,
        name: name.into(),
        allow: file.allow.clone().map(Vec::from),
        deny: file.deny.clone().unwrap_or_default().into(),
        basic_auth: file.basic_auth.as_ref().map(|keys| basic_auth(name, keys, origin)).transpose()?,
        forward_auth: file.forward_auth.as_ref().map(forward_auth).transpose()?,
    })
}

fn basic_auth(name: &str, keys: &BasicAuthFile, origin: &str) -> Result<BasicAuth, String> {
    let realm = keys.realm.as_deref().unwrap_or(name).trim_end_matches('\n');
    if realm.contains(char::is_control) {
        return Err(format!("realm {realm:?} must be one line without control characters"));
    }
    let realm = realm.replace('\\', "\\\\").replace('"', "\\\"");
    Ok(BasicAuth { users: UsersFile::load(paths::existing(keys.users_file.clone(), origin))?, realm })
}

fn forward_auth(keys: &ForwardAuthFile) -> Result<ForwardAuth, String> {
    let ForwardAuthFile { service, path, .. } = keys;
    if !(1..=256).contains(&service.len()) || service == "*" || service.contains("://") {
        return Err(format!("service {service:?} must be the name of one registered service"));
    }
    let is_path = path.starts_with('/') && path.bytes().all(|b| b.is_ascii_graphic() && b != b'#');
    if !is_path || path.parse::<PathAndQuery>().is_err() {
        return Err(format!("path {path:?} is not a path; write one like /oauth2/auth"));
    }
    let timeout = keys.timeout.map_or(Duration::from_secs(5), |timeout| timeout.0);
    if timeout.is_zero() {
        return Err("timeout must be longer than 0".into());
    }
    let names = keys.copy_headers.iter().flatten().map(|name| copied_header(name));
    let mut copy_headers = names.collect::<Result<Vec<_>, _>>()?;
    copy_headers.sort();
    copy_headers.dedup();
    Ok(ForwardAuth { service: service.as_str().into(), path: path.clone(), copy_headers, timeout })
}

fn copied_header(text: &str) -> Result<String, String> {
    let name = HeaderName::try_from(text)
        .map_err(|_| format!("copyHeaders: {text:?} is not a header name; write a list as [a, b]"))?;
    match Name::of(name.as_str().replace('_', "-").as_bytes()) {
        Name::Other | Name::Authorization | Name::Cookie => Ok(name.as_str().to_owned()),
        _ => {
            Err(format!("copyHeaders: {text:?} cannot be copied, because the balancer controls that header"))
        }
    }
}
