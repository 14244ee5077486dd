//! The `balancers` of `flux.yaml`: the keys of `balancer.yaml` that are equal on all hosts, and the files that they name.
//!
//! | Module | Job |
//! |---|---|
//! | `named_files` | Which keys name files, and reading those |
//! | `merge` | Laying the keys over those of a host |
//! | `host` | Comparing and applying the settings on a host |
//! | `check` | Running `balancer check` on a file that is not yet in place |

#[cfg(target_os = "linux")]
mod check;
#[cfg(target_os = "linux")]
pub(crate) mod host;
#[cfg(target_os = "linux")]
mod merge;
mod named_files;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use self::named_files::Contents;

/// The size of the keys as JSON. A thousand routes take about 100 KB.
const KEYS_BYTES_MAX: usize = 1 << 20;

/// The keys that belong to one host, each with the reason or the remedy.
const HOST_KEYS: [(&str, &str); 17] = [
    ("name", WRITTEN_BY_JOIN),
    ("serviceRegistryURL", WRITTEN_BY_JOIN),
    ("serviceRegistryType", WRITTEN_BY_JOIN),
    ("registryCaFile", WRITTEN_BY_JOIN),
    ("registryCertFile", WRITTEN_BY_JOIN),
    ("registryKeyFile", WRITTEN_BY_JOIN),
    ("registryToken", WRITTEN_BY_JOIN),
    ("registryTokenFile", WRITTEN_BY_JOIN),
    ("registryRoutes", "the hosts always serve the services' routes"),
    ("stateDir", WRITTEN_BY_JOIN),
    ("admin", WRITTEN_BY_JOIN),
    ("adminTokenFile", WRITTEN_BY_JOIN),
    ("metrics", WRITTEN_BY_JOIN),
    ("host", WRITTEN_BY_JOIN),
    ("port", "`registryctl hosts ports` changes a host's ports"),
    ("floatingAddress", "`registryctl hosts float` sets it"),
    ("zone", "set it in each host's /etc/flux/balancer.yaml"),
];
const WRITTEN_BY_JOIN: &str = "`registryctl init` and `join` decide it";

/// The key of `acme` that names the sealing key.
const SEALING_KEY_FILE: &str = "sealKeyFile";

/// What every balancer is to have. It does not implement `Debug`, because it holds secrets.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Settings {
    keys: Map<String, Value>,
    /// By the names that `keys` has for them.
    files: BTreeMap<String, Contents>,
}

/// Why settings cannot be used.
#[derive(Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Invalid {
    /// The keys that lead to the fault, as in `["policies", "office"]`. They end at a list, and are empty if the place is unknown.
    pub key: Vec<String>,
    /// The cause and its remedy.
    pub message: String,
}

/// What a host would make of some settings.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Review {
    /// The host's present keys, as `flux.yaml` would have them. Applying them changes nothing.
    pub in_force: Map<String, Value>,
    pub difference: Result<Difference, Invalid>,
}

/// What settings change on a host. It has names, and no values.
#[derive(Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Difference {
    /// By names such as `accessLog`, `policies.office` and `listeners.443`.
    pub keys: BTreeMap<String, Change>,
    /// By their names in `flux.yaml`.
    pub files: BTreeMap<String, Change>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Change {
    Added,
    Changed,
    Removed,
}

impl Settings {
    /// Checks `keys`, and reads the files that they name. A relative name starts at `base_directory`. A name below `/etc/flux`
    /// is that of a file on the hosts, and is not read.
    pub(crate) fn read(keys: Map<String, Value>, base_directory: &Path) -> Result<Settings, Invalid> {
        check_keys(&keys)?;
        let files = named_files::read_all(&keys, base_directory)?;
        Ok(Settings { keys, files })
    }

    /// Returns the paths of the files that [`Settings::read`] reads.
    pub(crate) fn named_files(keys: &Map<String, Value>, base_directory: &Path) -> Vec<PathBuf> {
        let mut paths = Vec::new();
        named_files::for_each(&mut keys.clone(), |_, kind, name| {
            paths.extend(matches!(kind, named_files::Kind::File).then(|| base_directory.join(name)));
        });
        paths
    }
}

impl Invalid {
    fn at(key: &[&str], message: impl Into<String>) -> Invalid {
        Invalid { key: key.iter().map(|&part| part.to_owned()).collect(), message: message.into() }
    }
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Change::Added => "added",
            Change::Changed => "changed",
            Change::Removed => "removed",
        })
    }
}

/// Refuses what cannot be the same on all hosts. Everything else is left to `balancer check`.
fn check_keys(keys: &Map<String, Value>) -> Result<(), Invalid> {
    if serde_json::to_vec(keys).is_ok_and(|json| json.len() > KEYS_BYTES_MAX) {
        return Err(Invalid::at(&[], format!("the balancers' keys exceed {} MiB", KEYS_BYTES_MAX >> 20)));
    }
    for (key, value) in keys {
        let message = match HOST_KEYS.iter().find(|(name, _)| name == key) {
            Some((_, why)) => format!("{key} cannot be set for all balancers; remove it: {why}"),
            None if value.is_null() => format!("{key} has no value; give it one, or remove it"),
            None if matches!(key.as_str(), "acme" | "policies") && !value.is_object() => {
                format!("{key} must be a block of keys")
            }
            None => continue,
        };
        return Err(Invalid::at(&[key], message));
    }
    let acme = keys.get("acme").unwrap_or(&Value::Null);
    if acme.get(SEALING_KEY_FILE).is_some() {
        let message =
            format!("acme.{SEALING_KEY_FILE} cannot be set for all balancers; remove it: {WRITTEN_BY_JOIN}");
        return Err(Invalid::at(&["acme", SEALING_KEY_FILE], message));
    }
    let hook = items(&acme["dnsHook"]).first().and_then(Value::as_str);
    if hook.is_some_and(|program| program.contains('/') && !program.starts_with('/')) {
        let message =
            "acme.dnsHook names a program on the hosts; install it there, and give its absolute path";
        return Err(Invalid::at(&["acme", "dnsHook"], message));
    }
    let mut ports = BTreeSet::new();
    for listener in keys.get("listeners").map(items).unwrap_or_default() {
        let message = match address_of(listener) {
            _ if is_internal(listener) => {
                "an internal listener belongs to one host; remove it: `registryctl hosts internal` adds one"
                    .to_owned()
            }
            Some(address) if !address.ip().is_unspecified() => {
                format!(
                    "the listener's address {address} belongs to one host; write \"[::]:{}\"",
                    address.port()
                )
            }
            Some(address) if !ports.insert(address.port()) => {
                format!("two listeners have the port {0}; \"[::]:{0}\" also accepts IPv4", address.port())
            }
            Some(_) => continue,
            None => "each listener needs an address such as \"[::]:443\"".to_owned(),
        };
        return Err(Invalid::at(&["listeners"], message));
    }
    Ok(())
}

/// A single value stands for a list of one.
fn items(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(items) => items,
        single => std::slice::from_ref(single),
    }
}

fn address_of(listener: &Value) -> Option<SocketAddr> {
    listener["address"].as_str()?.parse().ok()
}

fn is_internal(listener: &Value) -> bool {
    listener["internal"] == true || listener["internal"] == "true"
}
