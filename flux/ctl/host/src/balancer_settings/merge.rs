//! Lays the keys of `flux.yaml` over those of a host's `balancer.yaml`, and finds them there again. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv6Addr, SocketAddr};

use serde_json::{Map, Value};

use super::{Change, HOST_KEYS, SEALING_KEY_FILE, address_of, is_internal, items};
use crate::config::applied::Entry;

type Keys = Map<String, Value>;

/// A balancer with only the role `internal` must not get these.
const PUBLIC_KEYS: [&str; 5] = ["acme", "listeners", "readinessUrl", "routes", "tagRoutes"];

/// What `init` or `join` has given a host in the keys that `flux.yaml` can also have.
pub(super) struct Base {
    pub is_public: bool,
    /// The listeners whose ports systemd opens. The balancer does not start without them.
    pub listeners: Vec<Value>,
    pub routes: Vec<Value>,
    pub sealing_key_file: String,
}

impl Base {
    /// Returns the keys among `keys` that this host takes.
    pub fn select(&self, keys: &Keys) -> Keys {
        let mut taken = keys.clone();
        taken.retain(|key, _| self.is_public || !PUBLIC_KEYS.contains(&key.as_str()));
        taken
    }

    /// Returns `present` with the entries of `wanted`, and without the other entries of `applied`.
    pub fn merge(&self, present: &Keys, applied: &BTreeSet<Entry>, wanted: &Keys) -> Keys {
        let (mut keys, wanted) = (present.clone(), entries(wanted));
        for entry in applied.iter().filter(|entry| !wanted.contains_key(entry)) {
            self.set(&mut keys, entry, None);
        }
        for (entry, value) in &wanted {
            self.set(&mut keys, entry, Some(value));
        }
        if let Some(Value::Object(acme)) = keys.get_mut("acme") {
            acme.entry(SEALING_KEY_FILE).or_insert_with(|| self.sealing_key_file.as_str().into());
            if acme.len() == 1 {
                keys.remove("acme");
            }
        }
        keys
    }

    fn set(&self, keys: &mut Keys, entry: &Entry, value: Option<&Value>) {
        let old = keys.remove(&entry.key).unwrap_or_default();
        let new = match (entry.key.as_str(), &entry.part) {
            ("listeners", Some(port)) => self.with_listener(items(&old), port, value).into(),
            ("routes", _) => {
                let routes = value.map(items).unwrap_or_default();
                let is_kept = |own: &&Value| routes.iter().all(|route| route["name"] != own["name"]);
                self.routes.iter().filter(is_kept).chain(routes).cloned().collect()
            }
            (_, Some(part)) => {
                let mut block = old.as_object().cloned().unwrap_or_default();
                block.remove(part);
                block.extend(value.map(|value| (part.clone(), value.clone())));
                if block.is_empty() { Value::Null } else { block.into() }
            }
            (_, None) => value.cloned().unwrap_or_default(),
        };
        if !new.is_null() {
            keys.insert(entry.key.clone(), new);
        }
    }

    /// A listener that exists keeps its address, which must match that of its socket.
    fn with_listener(&self, present: &[Value], port: &str, value: Option<&Value>) -> Vec<Value> {
        let has_port = |listener: &Value| public_port(listener).as_deref() == Some(port);
        let value = value.or_else(|| self.listeners.iter().find(|own| has_port(own)));
        let replace = |old: &Value| match has_port(old) {
            true => value.map(|value| with_address(value, &old["address"])),
            false => Some(old.clone()),
        };
        let added = value.filter(|_| !present.iter().any(has_port));
        present.iter().filter_map(replace).chain(added.cloned()).collect()
    }

    /// Returns `present` without what belongs to this host. It also lacks the secrets that `flux.yaml` does not have.
    pub fn shared_part(&self, present: &Keys, applied: &BTreeSet<Entry>) -> Keys {
        let is_applied = |key: &str, part| applied.contains(&Entry { key: key.to_owned(), part });
        let mut shared = Keys::new();
        for (key, value) in self.select(present) {
            let is_secret = key == "stickySecret" || (key == "tracing" && !value["headers"].is_null());
            let value = match key.as_str() {
                _ if HOST_KEYS.iter().any(|(name, _)| *name == key) => continue,
                _ if is_secret && !is_applied(&key, None) => continue,
                "acme" => {
                    let mut acme = value.as_object().cloned().unwrap_or_default();
                    // A file that had the keys of `init` would own them, and a later one without them would end HTTPS.
                    acme.retain(|part, _| is_applied(&key, Some(part.clone())));
                    if acme.is_empty() { Value::Null } else { acme.into() }
                }
                "routes" => items(&value).strip_prefix(&self.routes[..]).unwrap_or(items(&value)).into(),
                "listeners" => {
                    let mut by_port = BTreeMap::new();
                    for listener in items(&value).iter().filter(|listener| !is_internal(listener)) {
                        let Some(address) = address_of(listener) else { continue };
                        let is_own = |own: &Value| {
                            public_port(own) == public_port(listener)
                                && with_address(own, &listener["address"]) == *listener
                        };
                        let is_shared = address.ip().is_unspecified() && !self.listeners.iter().any(is_own);
                        if is_shared || is_applied("listeners", public_port(listener)) {
                            let any = SocketAddr::from((Ipv6Addr::UNSPECIFIED, address.port()));
                            by_port.insert(address.port(), with_address(listener, &any.to_string().into()));
                        }
                    }
                    by_port.into_values().collect()
                }
                _ => value,
            };
            let is_left_empty = matches!(key.as_str(), "routes" | "listeners") && items(&value).is_empty();
            if !value.is_null() && !is_left_empty {
                shared.insert(key, value);
            }
        }
        shared
    }
}

/// Splits `keys` into the parts that `apply` sets one by one.
pub(super) fn entries(keys: &Keys) -> BTreeMap<Entry, Value> {
    let mut found = BTreeMap::new();
    for (key, value) in keys {
        let mut add = |part, value: &Value| found.insert(Entry { key: key.clone(), part }, value.clone());
        match (key.as_str(), value) {
            ("acme" | "policies", Value::Object(block)) => {
                for (part, value) in block {
                    add(Some(part.clone()), value);
                }
            }
            ("listeners", _) => {
                for listener in items(value) {
                    if let Some(port) = public_port(listener) {
                        add(Some(port), listener);
                    }
                }
            }
            _ => drop(add(None, value)),
        }
    }
    found
}

/// Returns how the entries of `new` differ from those of `old`, by their names.
pub(super) fn changed_keys(old: &Keys, new: &Keys) -> BTreeMap<String, Change> {
    let by_name = |keys| {
        let name =
            |entry: Entry| entry.part.map_or(entry.key.clone(), |part| format!("{}.{part}", entry.key));
        entries(keys).into_iter().map(|(entry, value)| (name(entry), value)).collect()
    };
    compare(&by_name(old), &by_name(new))
}

pub(super) fn compare<T: PartialEq>(
    old: &BTreeMap<String, T>,
    new: &BTreeMap<String, T>,
) -> BTreeMap<String, Change> {
    let change = |name: &String| match (old.get(name), new.get(name)) {
        (None, _) => Some((name.clone(), Change::Added)),
        (_, None) => Some((name.clone(), Change::Removed)),
        (old, new) => (old != new).then(|| (name.clone(), Change::Changed)),
    };
    old.keys().chain(new.keys()).filter_map(change).collect()
}

/// Gives each scalar the type that its text suggests, if that keeps the text. The balancer reads `8` and `"8"` alike, so they must
/// compare as equal.
pub(super) fn normalise(value: &mut Value) {
    match value {
        Value::String(text) => {
            let is_exact = |typed: &Value| {
                let written = typed.to_string();
                (typed.is_number() || typed.is_boolean()) && written == *text
            };
            if let Some(typed) = serde_json::from_str(text).ok().filter(is_exact) {
                *value = typed;
            }
        }
        Value::Array(items) => items.iter_mut().for_each(normalise),
        Value::Object(block) => block.values_mut().for_each(normalise),
        _ => {}
    }
}

fn public_port(listener: &Value) -> Option<String> {
    address_of(listener).filter(|_| !is_internal(listener)).map(|address| address.port().to_string())
}

fn with_address(listener: &Value, address: &Value) -> Value {
    let mut listener = listener.clone();
    listener["address"] = address.clone();
    listener
}
