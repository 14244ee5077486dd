//! Applies what a command names to a stored route, and describes the options that it does not name.

use flux_config::yaml::Problem;
use serde_json::{Map, Value as Json};

use super::StoredRoute;

/// The keys that choose what a route does.
const ACTIONS: [&str; 5] = ["service", "version", "split", "redirect", "respond"];

/// The keys that only a forwarding route can use.
const OF_FORWARDING: [&str; 10] = [
    "mirror",
    "rewrite",
    "requestHeaders",
    "strategy",
    "hashOn",
    "hashBalanceFactor",
    "timeouts",
    "retry",
    "upgrades",
    "bufferRequests",
];

/// A longer value is left out of a message.
const SHOWN_BYTES_MAX: usize = 80;

/// A route as a command gives it.
#[derive(Clone, Debug)]
pub struct GivenRoute {
    /// What it means by itself.
    pub route: StoredRoute,
    /// The keys that the user has written, including those with their default value.
    pub(super) keys: Json,
}

impl GivenRoute {
    /// Takes a route in its one-word form, which names no action.
    pub fn of_shorthand(route: StoredRoute) -> GivenRoute {
        let mut keys = route.keys();
        remove(&mut keys, &["service"]);
        GivenRoute { route, keys }
    }

    /// Returns `stored` with these keys in place of its own. With `is_public`, it does not keep its policy.
    pub fn applied_to(
        &self,
        service: &str,
        stored: &StoredRoute,
        is_public: bool,
    ) -> Result<StoredRoute, Problem> {
        let names = |pointer: &str| self.keys.pointer(pointer).is_some();
        let mut keys = stored.keys();
        if is_public {
            remove(&mut keys, &["policy"]);
        }
        // A key also replaces its alternatives.
        if names("/redirect") || names("/respond") {
            remove(&mut keys, &ACTIONS);
            remove(&mut keys, &OF_FORWARDING);
        } else if names("/split") {
            remove(&mut keys, &ACTIONS);
        } else if names("/service") || names("/version") {
            remove(&mut keys, &["split", "redirect", "respond"]);
        }
        if names("/strategy") && self.keys["strategy"] != keys["strategy"] {
            remove(&mut keys, &["hashOn", "hashBalanceFactor"]);
        }
        if names("/rewrite/stripPrefix") || names("/rewrite/replacePrefix") {
            remove(&mut keys["rewrite"], &["stripPrefix", "replacePrefix"]);
        }
        // Both have the same conditions, perhaps in another spelling.
        let mut given = self.keys.clone();
        remove(&mut given, &["match"]);
        merge(&mut keys, given);
        StoredRoute::from_json(service, &keys.to_string())
    }
}

impl StoredRoute {
    /// Describes each option of this route, such as `timeouts.response: 2m`.
    pub fn options(&self) -> Vec<String> {
        self.describe_beyond(&["match", "service", "name"], &Json::Null)
    }

    /// Describes the name and each option of this route that `other` lacks.
    pub fn options_beyond(&self, other: &StoredRoute) -> Vec<String> {
        self.describe_beyond(&["match", "service"], &other.keys())
    }

    fn describe_beyond(&self, omitted: &[&str], other: &Json) -> Vec<String> {
        let (mut keys, mut found) = (self.keys(), Vec::new());
        remove(&mut keys, omitted);
        describe("", &keys, other, &mut found);
        found
    }

    fn keys(&self) -> Json {
        serde_json::from_str(&self.json).expect("it was written from JSON")
    }
}

fn remove(block: &mut Json, keys: &[&str]) {
    if let Some(block) = block.as_object_mut() {
        block.retain(|key, _| !keys.contains(&key.as_str()));
    }
}

/// Merges blocks key by key. Any other value replaces the old one.
fn merge(old: &mut Json, new: Json) {
    match (old, new) {
        (Json::Object(old), Json::Object(new)) => {
            for (key, value) in new {
                let mut merged = take(old, &key);
                merge(&mut merged, value);
                old.insert(key, merged);
            }
        }
        (old, new) => *old = new,
    }
}

/// Removes `key` in any case, because it may be the name of a header.
fn take(block: &mut Map<String, Json>, key: &str) -> Json {
    let found = block.keys().find(|name| name.eq_ignore_ascii_case(key)).cloned();
    found.and_then(|name| block.remove(&name)).unwrap_or_default()
}

fn describe(path: &str, own: &Json, other: &Json, found: &mut Vec<String>) {
    if let Json::Object(block) = own {
        for (key, value) in block {
            describe(format!("{path}.{key}").trim_start_matches('.'), value, &other[key], found);
        }
    } else if other.is_null() {
        let value = own.as_str().map_or_else(|| own.to_string(), str::to_owned);
        // A header for the backend may be a credential.
        let is_shown = value.len() <= SHOWN_BYTES_MAX && !path.starts_with("requestHeaders");
        found.push(if is_shown { format!("{path}: {value}") } else { path.to_owned() });
    }
}
