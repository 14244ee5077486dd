//! Finds and reads the files that a balancer's keys name.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flux_input::file::{self, Streams};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::Invalid;

/// A name that starts like this is that of a file on the hosts.
pub(super) const ON_HOSTS: &str = "/etc/flux/";

/// The balancer's own limit for an error page or an htpasswd file.
const FILE_MEBIBYTES_MAX: u64 = 1;
/// All files together. They must fit into one request, and into a host's backup.
const TOTAL_BYTES_MAX: usize = 4 << 20;
const FILES_MAX: usize = 1_000;

#[derive(Clone, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Contents {
    /// The bytes in base64.
    File(String),
    /// The error pages in a directory, by name and in base64.
    Pages(BTreeMap<String, String>),
}

#[derive(Clone, Copy)]
pub(super) enum Kind {
    File,
    Pages,
}

/// Returns what the text at the end of `keys` names, if it is a path.
fn kind(keys: &[&str], text: &str) -> Option<Kind> {
    match keys {
        ["policies", _, "basicAuth", "usersFile"]
        | ["listeners", "tls", "certificates", "cert" | "key"]
        | ["acme", "caFile"]
        | ["acme", "externalAccount", "keyFile"]
        | ["upstreamTls" | "tracing", "caFile" | "certFile" | "keyFile"]
        | ["upstreamTls", "services", _, "caFile" | "certFile" | "keyFile"] => Some(Kind::File),
        ["errorPages"] | ["routes", "errorPages"] if text.parse::<bool>().is_err() => Some(Kind::Pages),
        ["errorPages", "dir"] | ["routes", "errorPages", "dir"] => Some(Kind::Pages),
        _ => None,
    }
}

/// Calls `visit` for each path in `keys`, with the keys that lead to it.
pub(super) fn for_each(keys: &mut Map<String, Value>, mut visit: impl FnMut(&[&str], Kind, &mut String)) {
    fn descend(trail: &[&str], value: &mut Value, visit: &mut dyn FnMut(&[&str], Kind, &mut String)) {
        match value {
            Value::String(text) => {
                if let Some(kind) = kind(trail, text) {
                    visit(trail, kind, text);
                }
            }
            Value::Array(items) => items.iter_mut().for_each(|item| descend(trail, item, visit)),
            Value::Object(inner) => {
                for (key, value) in inner {
                    descend(&[trail, &[key.as_str()]].concat(), value, visit);
                }
            }
            _ => {}
        }
    }
    for (key, value) in keys {
        descend(&[key], value, &mut visit);
    }
}

/// Reads the files of this machine that `keys` names.
pub(super) fn read_all(
    keys: &Map<String, Value>,
    base: &Path,
) -> Result<BTreeMap<String, Contents>, Invalid> {
    let mut named = Vec::new();
    for_each(&mut keys.clone(), |trail, kind, name| {
        named.push((trail.iter().map(|&key| key.to_owned()).collect::<Vec<_>>(), kind, name.clone()));
    });
    let (mut files, mut room) = (BTreeMap::new(), Room { bytes: TOTAL_BYTES_MAX, files: FILES_MAX });
    for (mut key, kind, name) in named {
        if name.starts_with(ON_HOSTS) || files.contains_key(&name) {
            continue;
        }
        let path = base.join(&name);
        let contents = match kind {
            Kind::File => room.read(&path).map(Contents::File),
            Kind::Pages => room.read_pages(&path).map(Contents::Pages),
        };
        match contents {
            Ok(contents) => files.insert(name, contents),
            Err(error) => {
                let mut message = format!("{}: cannot read {}: {error}", key.join("."), path.display());
                if error.kind() == io::ErrorKind::NotFound {
                    message +=
                        &format!("; name a file on this machine, or one below {ON_HOSTS} on the hosts");
                }
                if matches!(key[0].as_str(), "listeners" | "routes") {
                    key.truncate(1);
                }
                return Err(Invalid { key, message });
            }
        };
    }
    Ok(files)
}

/// What is left of the limits.
struct Room {
    bytes: usize,
    files: usize,
}

impl Room {
    fn read(&mut self, path: &Path) -> io::Result<String> {
        let bytes = file::read(path, FILE_MEBIBYTES_MAX, Streams::Refuse)?;
        if bytes.len() > self.bytes || self.files == 0 {
            let mebibytes = TOTAL_BYTES_MAX >> 20;
            return Err(io::Error::other(format!(
                "the balancers' keys may name at most {FILES_MAX} files, with {mebibytes} MiB in all"
            )));
        }
        self.bytes -= bytes.len();
        self.files -= 1;
        Ok(STANDARD.encode(bytes))
    }

    /// Reads only the files that the balancer would use.
    fn read_pages(&mut self, directory: &Path) -> io::Result<BTreeMap<String, String>> {
        fs::read_dir(directory)?;
        let mut pages = BTreeMap::new();
        for name in page_names().filter(|name| directory.join(name).symlink_metadata().is_ok()) {
            let page = self.read(&directory.join(&name));
            let page = page.map_err(|error| io::Error::other(format!("{name}: {error}")))?;
            pages.insert(name, page);
        }
        if pages.is_empty() {
            return Err(io::Error::other("it has no page; name the files like 404.html or 5xx.html"));
        }
        Ok(pages)
    }
}

pub(super) fn page_names() -> impl Iterator<Item = String> {
    (400..600).map(|status| format!("{status}.html")).chain(["4xx.html", "5xx.html"].map(str::to_owned))
}
