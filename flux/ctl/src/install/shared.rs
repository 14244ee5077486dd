//! The settings that all balancers share: the sealing key, `acme`, `policies` and `trustedProxies`, with their files.

use std::fs;

use flux_config::yaml::{self, Node};
use flux_input::file;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::layout::{BALANCER_CONFIG, BALANCER_TOKEN, ETC, Layout, SEALING_KEY};
use crate::CliError;

/// The key of `acme` that names the sealing key.
pub(super) const SEALING_KEY_FILE: &str = "sealKeyFile";

/// It does not implement `Debug`, because it holds keys.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Shared {
    /// The text of the sealing key's file.
    pub(super) sealing_key: String,
    /// The section without [`SEALING_KEY_FILE`]. A key that names a file has that file's text instead.
    pub(super) acme: Option<Map<String, Value>>,
    /// The policies by name, with the text of their files as in `acme`.
    #[serde(default)]
    pub(super) policies: Map<String, Value>,
    /// Without it, a policy's lists would apply to a proxy's address, and could admit all of that proxy's clients.
    pub(super) trusted_proxies: Option<Value>,
    /// The time of the backup that the registry comes from. Only the invitation of `init --restore` has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) rebuilt_from_ms: Option<u64>,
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
        let trusted_proxies = settings.get("trustedProxies").filter(|value| !value.is_null()).cloned();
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
        Ok(sealing_key.map(|sealing_key| Shared {
            sealing_key,
            acme,
            policies,
            trusted_proxies,
            rebuilt_from_ms: None,
        }))
    }

    /// Returns the program of `acme.dnsHook`, without its arguments.
    pub(super) fn dns_hook(&self) -> Option<&str> {
        let hook = self.acme.as_ref()?.get("dnsHook")?;
        hook.get(0).unwrap_or(hook).as_str()
    }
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

/// Reads the file `name`, which is the value of `key`.
fn read_text(layout: &Layout, key: &str, name: &str) -> Result<String, CliError> {
    let path = layout.path(ETC).join(name);
    // The balancer accepts comments in any encoding in an htpasswd file.
    let decode =
        |bytes: Vec<u8>| if key == "usersFile" { Ok(file::text_lossy(&bytes)) } else { file::text(&bytes) };
    fs::read(&path)
        .and_then(decode)
        .map_err(|error| CliError::Other(format!("cannot read {}: {error}", path.display())))
}

/// Scalars stay text, because the type of a key decides how its value is read.
pub(super) fn to_json(node: &Node) -> Value {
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
