//! The settings that all balancers share: the sealing key, and the section `acme` with the files that it names.

use std::fs;
use std::path::Path;

use flux_config::yaml::{self, Node};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::layout::{BALANCER_CONFIG, BALANCER_TOKEN, ETC, Layout, SEALING_KEY};
use crate::cli::CliError;

/// The key of `acme` that names the sealing key.
pub(super) const SEALING_KEY_FILE: &str = "sealKeyFile";

/// The keys of `balancer.yaml` that `join` writes.
const WRITTEN_KEYS: [&str; 10] = [
    "name",
    "serviceRegistryURL",
    "registryCaFile",
    "registryTokenFile",
    "stateDir",
    "adminTokenFile",
    "admin",
    "listeners",
    "acme",
    "registryRoutes",
];

/// It does not implement `Debug`, because it holds keys.
#[derive(Clone, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Shared {
    /// The text of the sealing key's file.
    pub(super) sealing_key: String,
    /// The section without [`SEALING_KEY_FILE`]. A key that names a file has that file's text instead.
    pub(super) acme: Option<Map<String, Value>>,
}

impl Shared {
    /// Reads the settings of this host's balancer, if it has one whose files this user can read.
    pub(super) fn read(layout: &Layout) -> Result<Option<Shared>, CliError> {
        if !layout.has(BALANCER_TOKEN) {
            return Ok(None);
        }
        let invalid =
            |why: String| CliError::Other(format!("cannot read {}: {why}", layout.shown(BALANCER_CONFIG)));
        let text = layout.read(BALANCER_CONFIG)?.unwrap_or_default();
        let root = yaml::parse(&text).map_err(|problem| invalid(problem.message))?;
        let mut settings = root.as_ref().map_or(Value::Null, to_json);
        let Some(Value::Object(mut acme)) = settings.get_mut("acme").map(Value::take) else {
            return Ok(layout.read(SEALING_KEY)?.map(|sealing_key| Shared { sealing_key, acme: None }));
        };
        replace_files(&mut acme, &mut |_, name| {
            let path = layout.path(ETC).join(name);
            read_text(&path)
                .map_err(|error| CliError::Other(format!("cannot read {}: {error}", path.display())))
        })?;
        match acme.remove(SEALING_KEY_FILE) {
            Some(Value::String(sealing_key)) => Ok(Some(Shared { sealing_key, acme: Some(acme) })),
            _ => Err(invalid(format!("acme has no {SEALING_KEY_FILE}"))),
        }
    }
}

/// Returns the keys of this host's `balancer.yaml` that a new balancer will lack, or that need a program there.
pub(super) fn left_behind(layout: &Layout) -> Vec<String> {
    let text = layout.read(BALANCER_CONFIG).ok().flatten().unwrap_or_default();
    let Some(Value::Object(settings)) = yaml::parse(&text).ok().flatten().as_ref().map(to_json) else {
        return Vec::new();
    };
    let is_lost = |key: &str, value: &Value| match key {
        "trustedProxies" => value.as_array().is_some_and(|list| !list.is_empty()),
        "routes" => value.as_array().is_some_and(|list| list.len() > 1),
        _ => !WRITTEN_KEYS.contains(&key),
    };
    let lost = settings.iter().filter(|(key, value)| is_lost(key.as_str(), value));
    let mut keys: Vec<String> = lost.map(|(key, _)| key.clone()).collect();
    if settings.get("acme").and_then(|acme| acme.get("dnsHook")).is_some() {
        keys.push("the program of acme.dnsHook, which `join` needs".to_owned());
    }
    keys
}

/// Passes each key that names a file to `replace`, with its value, and stores the result in its place.
pub(super) fn replace_files(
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

fn read_text(path: &Path) -> std::io::Result<String> {
    flux_input::file::text(&fs::read(path)?)
}

/// Scalars stay text, because the type of a key decides how its value is read.
fn to_json(node: &Node) -> Value {
    match &*node.value {
        yaml::Value::Null => Value::Null,
        yaml::Value::Scalar { text, is_plain: true } if text == "true" || text == "false" => {
            (text == "true").into()
        }
        yaml::Value::Scalar { text, .. } => text.as_str().into(),
        yaml::Value::List(items) => items.iter().map(to_json).collect(),
        yaml::Value::Map(entries) => Value::Object(
            entries.iter().map(|entry| (entry.key.to_string(), to_json(&entry.value))).collect(),
        ),
    }
}
