//! The settings that all balancers share: the sealing key, `acme`, `policies` and `trustedProxies`, with their files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use flux_config::yaml;
use flux_input::file;
use flux_session::CliError;
use flux_session::host::layout::{
    BALANCER_CONFIG, BALANCER_TOKEN, ETC, Layout, NODE_CONFIG, ROOT_TOKEN, SEALING_KEY,
};
use flux_session::host::secret;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::applied::{Applied, Entry};
use crate::yaml_json::to_json;

/// The keys of `balancer.yaml` that an invitation passes on.
pub(crate) const SHARED_KEYS: [&str; 3] = ["trustedProxies", "acme", "policies"];

/// The key of `acme` that names the sealing key.
pub(crate) const SEALING_KEY_FILE: &str = "sealKeyFile";

/// The keys of `registry-node.yaml` that decide which clients a node admits.
pub(crate) const NODE_ACCESS_KEYS: [&str; 4] = ["anonymous", "tlsMode", "peerTlsMode", "tlsClientCa"];

/// It does not implement `Debug`, because it holds keys.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Shared {
    /// The text of the sealing key's file.
    pub(crate) sealing_key: String,
    /// The section without [`SEALING_KEY_FILE`]. A key that names a file has that file's text instead.
    pub(crate) acme: Option<Map<String, Value>>,
    /// The policies by name, with the text of their files as in `acme`.
    #[serde(default)]
    pub(crate) policies: Map<String, Value>,
    /// Without it, a policy's lists would apply to a proxy's address, and could admit all of that proxy's clients.
    pub(crate) trusted_proxies: Option<Value>,
    /// Which of these settings `apply` has set, and may therefore remove.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) applied: BTreeSet<Entry>,
    /// Only for comparing a restored host with the cluster. A new host takes nothing from it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) exposure: Option<Exposure>,
    /// The time of the backup that the registry comes from. Only the invitation of `init --restore` has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rebuilt_from_ms: Option<u64>,
}

/// What a host's own files make reachable.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Exposure {
    /// The policy of each route and TCP listener in `balancer.yaml`, by the id of its [`FileRoute`].
    pub(crate) routes: BTreeMap<String, Option<String>>,
    /// The values of [`NODE_ACCESS_KEYS`], if the host has a node.
    pub(crate) node: Option<Map<String, Value>>,
}

impl Exposure {
    fn read(layout: &Layout, balancer: &Value) -> Exposure {
        let mut balancer = balancer.clone();
        let policy = |route: FileRoute<'_>| (route.id, route.keys["policy"].as_str().map(str::to_owned));
        let routes = file_routes(&mut balancer).into_iter().map(policy).collect();
        let text = layout.read(NODE_CONFIG).ok().flatten().filter(|_| layout.has(ROOT_TOKEN));
        let node = text.and_then(|text| yaml::parse(&text).ok()?).as_ref().map(to_json);
        let access = |node: Value| NODE_ACCESS_KEYS.map(|key| (key.to_owned(), node[key].clone()));
        Exposure { routes, node: node.map(access).map(Map::from_iter) }
    }
}

/// A route or a TCP listener in `balancer.yaml`.
pub(crate) struct FileRoute<'a> {
    /// Identifies its requests or connections on any host.
    pub(crate) id: String,
    /// Describes it in messages.
    pub(crate) label: String,
    pub(crate) keys: &'a mut Value,
}

/// Returns the parts of a balancer's `settings` that can name a policy.
pub(crate) fn file_routes(settings: &mut Value) -> Vec<FileRoute<'_>> {
    /// A single value stands for a list of one.
    fn maps(value: &mut Value) -> impl Iterator<Item = &mut Value> {
        let items = match value {
            Value::Array(items) => items.as_mut_slice(),
            single => std::slice::from_mut(single),
        };
        items.iter_mut().filter(|item| item.is_object())
    }
    let id = |mut value: Value| {
        value.sort_all_objects();
        format!("{:.12}", secret::hash(&value.to_string()))
    };
    let mut found = Vec::new();
    for (section, value) in settings.as_object_mut().into_iter().flatten() {
        for entry in maps(value) {
            if section == "routes" {
                let label = format!("the route {}", entry.get("name").unwrap_or(&entry["match"]));
                found.push(FileRoute { id: id(entry["match"].clone()), label, keys: entry });
            } else if section == "listeners" {
                let address = entry["address"].as_str().unwrap_or_default();
                let port = address.rsplit(':').next().unwrap_or_default().to_owned();
                let targets = entry.as_object_mut().into_iter().flatten();
                let targets = targets.filter(|(key, _)| matches!(key.as_str(), "tcp" | "passthrough"));
                for keys in targets.flat_map(|(_, value)| maps(value)) {
                    let label = format!("the TCP route of port {port} to {}", keys["service"]);
                    found.push(FileRoute { id: id(json!([port, keys["sni"]])), label, keys });
                }
            }
        }
    }
    found
}

impl Shared {
    /// Reads the settings of this host's balancer, if it has one whose files this user can read.
    pub(crate) fn read(layout: &Layout) -> Result<Option<Shared>, CliError> {
        if !layout.has(BALANCER_TOKEN) {
            return Ok(None);
        }
        let invalid =
            |why: String| CliError::Other(format!("cannot read {}: {why}", layout.shown(BALANCER_CONFIG)));
        let text = layout.read(BALANCER_CONFIG)?.unwrap_or_default();
        let root = yaml::parse(&text).map_err(|problem| invalid(problem.message))?;
        let mut settings = root.as_ref().map_or(Value::Null, to_json);
        // A restored host must lose the proxies that the cluster no longer trusts.
        let trusted_proxies =
            Some(settings.get("trustedProxies").cloned().unwrap_or(Value::Array(Vec::new())));
        let exposure = Some(Exposure::read(layout, &settings));
        let mut section =
            |key: &str| settings.get_mut(key).and_then(Value::as_object_mut).map(std::mem::take);
        let (mut acme, mut policies) = (section("acme"), section("policies").unwrap_or_default());
        replace_files(&mut policies, &mut |key, name| read_text(layout, key, name))?;
        let sealing_key = match &mut acme {
            None => layout.read(SEALING_KEY)?,
            Some(acme) => {
                replace_files(acme, &mut |key, name| read_text(layout, key, name))?;
                let Some(Value::String(text)) = acme.remove(SEALING_KEY_FILE) else {
                    return Err(invalid(format!("acme has no {SEALING_KEY_FILE}")));
                };
                Some(text)
            }
        };
        let mut applied = Applied::read(layout)?.entries;
        applied.retain(|entry| SHARED_KEYS.contains(&entry.key.as_str()));
        Ok(sealing_key.map(|sealing_key| Shared {
            sealing_key,
            acme,
            policies,
            trusted_proxies,
            applied,
            exposure,
            rebuilt_from_ms: None,
        }))
    }

    /// Returns the program of `acme.dnsHook`, without its arguments.
    pub(crate) fn dns_hook(&self) -> Option<&str> {
        let hook = self.acme.as_ref()?.get("dnsHook")?;
        hook.get(0).unwrap_or(hook).as_str()
    }
}

/// Passes each key that names a file to `replace`, with its value, and stores the result in its place.
pub(crate) fn replace_files(
    section: &mut Map<String, Value>,
    replace: &mut dyn FnMut(&str, &str) -> Result<String, CliError>,
) -> Result<(), CliError> {
    for (key, value) in section {
        match value {
            Value::String(text) if key.ends_with("File") => *text = replace(key, text)?,
            Value::Object(inner) => replace_files(inner, replace)?,
            _ => {}
        }
    }
    Ok(())
}

/// Reads the file `name`, which is the value of `key`.
fn read_text(layout: &Layout, key: &str, name: &str) -> Result<String, CliError> {
    let path = layout.path(ETC).join(name);
    // The balancer accepts comments in any encoding in an htpasswd file.
    let decode =
        |bytes: Vec<u8>| if key == "usersFile" { file::ascii_text(&bytes) } else { file::text(&bytes) };
    fs::read(&path)
        .and_then(decode)
        .map_err(|error| CliError::Other(format!("cannot read {}: {error}", path.display())))
}
