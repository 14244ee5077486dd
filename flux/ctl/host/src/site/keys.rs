//! The keys of a service. A test generates the schema from the flags of `install` and `service set`. The keys are read from
//! it, because only Linux builds have the flags of `install`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde_json::Value;

/// The JSON schema of `flux.yaml`.
pub(super) const SCHEMA: &str = include_str!("../../flux.schema.json");

/// The flags that differ between hosts by nature. They are not keys, and each host keeps those that it has.
pub(super) const HOST_FLAGS: [&str; 3] = ["host", "nat", "no-nat"];

/// The names that other tools have for a key.
const SYNONYMS: [(&str, &str); 10] = [
    ("cmd", "command"),
    ("cron", "schedule"),
    ("depends_on", "uses"),
    ("domain", "route"),
    ("environment", "env"),
    ("host", "on"),
    ("hosts", "on"),
    ("replicas", "copies"),
    ("volume", "engine-flags"),
    ("volumes", "engine-flags"),
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// A flag without a value.
    Switch,
    One,
    Several,
}

static KEYS: LazyLock<BTreeMap<String, Form>> = LazyLock::new(|| {
    let schema: Value = serde_json::from_str(SCHEMA).expect("the schema is JSON");
    let form = |types: &Value| match types.as_array() {
        None => Form::Switch,
        Some(types) if types.contains(&"array".into()) => Form::Several,
        Some(_) => Form::One,
    };
    let keys = schema["$defs"]["service"]["properties"].as_object().expect("a service has keys");
    keys.iter().map(|(key, definition)| (key.clone(), form(&definition["type"]))).collect()
});

pub(super) fn form(key: &str) -> Option<Form> {
    KEYS.get(key).copied()
}

/// Returns the key that an unknown one probably stands for.
pub(super) fn likely(unknown: &str) -> Option<&'static str> {
    let synonym = SYNONYMS.into_iter().find(|(name, _)| *name == unknown).map(|(_, key)| key);
    synonym
        .or_else(|| flux_config::suggest::closest(unknown, &Vec::from_iter(KEYS.keys().map(String::as_str))))
}
