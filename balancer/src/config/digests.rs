//! Hashes the keys of the file that decide how requests are served, so that `registryctl doctor` can compare the hosts.
//!
//! The hashes cover the file's values, and not the parsed settings, so they are the same in every release.

use std::collections::{BTreeMap, BTreeSet};

use flux_config::BALANCER_DEFAULTS;
use flux_input::{duration, size};
use sha2::{Digest, Sha256};

use super::yaml::{self, Entry, Node, Value};
use crate::cidr::AddressRange;

/// The keys that describe one host or its capacity, and `policies`, which have digests of their own.
const OWN_KEYS: &str = "accessLog admin floatingAddress host ioUring logFormat maxConnections metrics name nameServers policies \
    port registryToken requestBuffering serviceRegistryType serviceRegistryURL stateDir tracing workers zone";

/// The keys of a listener that belong to one host.
const OWN_LISTENER_KEYS: [&str; 2] = ["address", "tls"];

/// Returns a digest for each key that `text` or [`BALANCER_DEFAULTS`] sets. `listeners` always has one, which shows that a
/// balancer reports them.
pub fn of_file(text: &str) -> BTreeMap<String, String> {
    let roots = [BALANCER_DEFAULTS, text].map(|text| yaml::parse(text).ok().flatten());
    let mut values = BTreeMap::from([("listeners".to_owned(), String::new())]);
    for Entry { key, value, .. } in roots.iter().flatten().flat_map(entries) {
        match &**key {
            "listeners" => values.insert(key.to_string(), listeners(value)),
            key if OWN_KEYS.split(' ').any(|own| own == key) => continue,
            key => values.insert(key.to_owned(), normalised(value)),
        };
    }
    // The digests are short, because a value may be a secret.
    let digest =
        |value: String| Sha256::digest(value)[..3].iter().map(|byte| format!("{byte:02x}")).collect();
    values.into_iter().map(|(key, value)| (key, digest(value))).collect()
}

/// Iterates over the keys that have a value, except the paths of files, which may differ between hosts.
fn entries(node: &Node) -> impl Iterator<Item = &Entry> {
    let all = if let Value::Map(entries) = &*node.value { &entries[..] } else { &[] };
    let is_empty = |value: &Value| match value {
        Value::Null => true,
        Value::Scalar { .. } => false,
        Value::List(items) => items.is_empty(),
        Value::Map(entries) => entries.is_empty(),
    };
    all.iter().filter(move |entry| !entry.key.ends_with("File") && !is_empty(&entry.value.value))
}

/// Describes the options of the public listeners.
fn listeners(node: &Node) -> String {
    let all = if let Value::List(items) = &*node.value { &items[..] } else { std::slice::from_ref(node) };
    let is_internal = |listener: &&Node| {
        entries(listener).any(|entry| &*entry.key == "internal" && normalised(&entry.value) == "true")
    };
    let options =
        |listener| block(entries(listener).filter(|entry| !OWN_LISTENER_KEYS.contains(&&*entry.key)));
    let distinct = BTreeSet::from_iter(all.iter().filter(|listener| !is_internal(listener)).map(options));
    distinct.into_iter().collect()
}

/// Returns a text that is the same for all spellings of a value.
fn normalised(node: &Node) -> String {
    match &*node.value {
        Value::Null => String::new(),
        Value::Scalar { text, .. } => match (duration::parse(text), size::parse(text)) {
            (Ok(time), _) => time.as_nanos().to_string(),
            (_, Ok(bytes)) => bytes.to_string(),
            _ => text.parse::<AddressRange>().map_or_else(|_| text.clone(), |range| range.to_string()),
        },
        Value::List(items) => {
            let mut texts = Vec::from_iter(items.iter().map(normalised));
            // The order of routes matters, and that of addresses or statuses does not.
            if items.iter().all(|item| matches!(*item.value, Value::Scalar { .. })) {
                texts.sort();
            }
            texts.join("\n")
        }
        Value::Map(_) => block(entries(node)),
    }
}

fn block<'a>(entries: impl Iterator<Item = &'a Entry>) -> String {
    let sorted =
        BTreeSet::from_iter(entries.map(|entry| format!("{}={:?};", entry.key, normalised(&entry.value))));
    sorted.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_follow_the_shared_values_and_not_their_spelling() {
        let first = of_file(
            "name: a\nmaxBodyBytes: 1MiB\nresponseTimeout: 60s\ntrustedProxies: [10.0.0.1, 10.0.0.2]\nhealthyStatuses: [200]\n\
             listeners: [{address: '10.0.0.1:80'}, {address: '127.0.0.1:7090', internal: true}]\nacme: {email: a@b.c, caFile: x}",
        );
        let second = "# Edited.\r\nname: b\r\nworkers: 8\r\nkeepExpired: 60m\r\nstrategy: adaptive\r\nresponseTimeout: '1m'\r\nmaxBodyBytes: 1048576\r\nhealthyStatuses: 200\r\n\
             trustedProxies:\r\n  - 10.0.0.2\r\n  - 10.0.0.1/32\r\nroutes: []\r\nacme: {caFile: y, email: a@b.c}\r\nlisteners: [{address: '[::]:80'}]\r\n";
        assert_eq!(of_file(second), first);
        // A balancer of the previous release reports each key of its file, also one with the default value.
        assert!(first.contains_key("keepExpired"));
        for (old, new, key) in [
            ("1048576", "2MiB", "maxBodyBytes"),
            ("- 10.0.0.2", "- 10.0.0.3", "trustedProxies"),
            (":80'", ":80', proxyProtocol: true", "listeners"),
            ("60m", "0s", "keepExpired"),
            ("workers: 8", "via: false", "via"),
        ] {
            let mut edited = of_file(&second.replace(old, new));
            edited.retain(|key, digest| first.get(key) != Some(digest));
            assert_eq!(Vec::from_iter(edited.into_keys()), [key]);
        }
    }
}
