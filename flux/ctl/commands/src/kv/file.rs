//! Reads the file of `kv import` as `consul kv import` does. Does no I/O.
//!
//! Field names ignore case, a missing or null field is empty, unknown fields are ignored, and the last entry of a key
//! counts. Unlike Consul, this reader refuses an entry if those rules would probably store a wrong value.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use flux_client::{VALUE_BYTES_MAX, check_key};
use flux_input::file::{text, text_lossy};
use serde::de::{Deserialize, Deserializer, IgnoredAny, MapAccess, Visitor};

use super::name_keys;

/// Like Go's decoder, it ignores the unused bits of the last character.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&STANDARD, GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true));

/// The start of a file that shows whether it can be a JSON list.
const HEAD_BYTES: usize = 16;

/// What to store under a key.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Content {
    pub value: Vec<u8>,
    pub flags: u64,
}

/// A file that has been checked.
#[derive(Debug)]
pub(super) struct KeyFile {
    pub entries: BTreeMap<String, Content>,
    pub warnings: Vec<String>,
}

/// An element of the file's list.
#[derive(Default)]
struct Record {
    key: String,
    flags: u64,
    /// Base64, or `None` if the field is missing.
    value: Option<String>,
    /// The namespace or partition of Consul Enterprise, unless it is the default one.
    tenant: Option<String>,
    unknown_fields: Vec<String>,
}

/// Checks the whole file, and puts `prefix` and a slash before each key.
pub(super) fn parse(file: Vec<u8>, prefix: &str) -> Result<KeyFile, String> {
    let slash = if prefix.is_empty() || prefix.ends_with('/') { "" } else { "/" };
    let mut entries = BTreeMap::new();
    let (mut ignored, mut repeated, mut valueless) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for (number, record) in (1..).zip(records(file)?) {
        let key = format!("{prefix}{slash}{}", record.key);
        // With a prefix, an entry without a key would otherwise overwrite the prefix's own key.
        check_key(&record.key).and(check_key(&key)).map_err(|error| format!("entry {number}: {error}"))?;
        let content = record.content().map_err(|why| format!("entry {number}, {key:?}: {why}"))?;
        ignored.extend(record.unknown_fields);
        if record.value.is_none() && !key.ends_with('/') {
            valueless.insert(key.clone());
        }
        if entries.get(&key).is_some_and(|earlier| *earlier != content) {
            repeated.insert(key.clone());
        }
        entries.insert(key, content);
    }
    let warnings = [
        (ignored, "these unknown fields are ignored"),
        (repeated, "these keys appear more than once, and their last entry counts"),
        (valueless, "these keys have no field \"value\", and get an empty value"),
    ];
    let warnings = warnings.into_iter().filter(|(names, _)| !names.is_empty());
    let warnings = warnings.map(|(names, what)| format!("{what}: {}", name_keys(&Vec::from_iter(names))));
    Ok(KeyFile { entries, warnings: warnings.collect() })
}

fn records(file: Vec<u8>) -> Result<Vec<Record>, String> {
    // Decoding copies the file, which may be a large one of another kind.
    let head = text_lossy(&file[..file.len().min(HEAD_BYTES)]);
    let head = head.trim_start();
    if !head.is_empty() && !head.starts_with(['[', 'n']) {
        return Err("the file is not a JSON list".to_owned());
    }
    let text = text(&file).map_err(|error| error.to_string())?;
    drop(file);
    // Go writes an empty list as null.
    let records: Option<Vec<Record>> = serde_json::from_str(&text).map_err(|error| error.to_string())?;
    Ok(records.unwrap_or_default())
}

impl Record {
    fn content(&self) -> Result<Content, String> {
        if let Some(tenant) = &self.tenant {
            return Err(format!(
                "it belongs to the namespace or partition {tenant:?}, and this store has none; remove that field, and \
                 keep the keys apart with --prefix"
            ));
        }
        // The JSON output of `kv get` and `kv watch` has this field, and plain text in `value`.
        if self.unknown_fields.iter().any(|field| field == "value_base64") {
            return Err("it has the field \"value_base64\"; rename that to \"value\"".to_owned());
        }
        if let (None, Some(field)) = (&self.value, self.unknown_fields.first()) {
            return Err(format!("it has the unknown field {field:?} and no field \"value\""));
        }
        let encoded = self.value.as_deref().unwrap_or_default().replace(['\r', '\n'], "");
        let value = BASE64.decode(encoded).map_err(|_| "the value is not base64")?;
        if value.len() > VALUE_BYTES_MAX {
            return Err(format!("the value has {} bytes, and the limit is 512 KiB", value.len()));
        }
        Ok(Content { value, flags: self.flags })
    }
}

/// A derived implementation would also read a list as a record, and would compare the names' case.
impl<'de> Deserialize<'de> for Record {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Record, D::Error> {
        deserializer.deserialize_map(Record::default())
    }
}

impl<'de> Visitor<'de> for Record {
    type Value = Record;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("an object with the fields key, flags and value")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut fields: A) -> Result<Record, A::Error> {
        while let Some(name) = fields.next_key::<String>()? {
            match name.to_ascii_lowercase().as_str() {
                "key" => self.key = fields.next_value::<Option<String>>()?.unwrap_or(self.key),
                "flags" => self.flags = fields.next_value::<Option<u64>>()?.unwrap_or(self.flags),
                "value" => {
                    self.value =
                        Some(fields.next_value::<Option<String>>()?.or(self.value).unwrap_or_default());
                }
                "namespace" | "partition" => {
                    let tenant = fields.next_value::<Option<String>>()?;
                    self.tenant = tenant.filter(|name| !name.is_empty() && name != "default").or(self.tenant);
                }
                // The response to `GET /v1/kv/?recurse` has these fields.
                "lockindex" | "createindex" | "modifyindex" | "session" => {
                    _ = fields.next_value::<IgnoredAny>()?
                }
                _ => {
                    fields.next_value::<IgnoredAny>()?;
                    self.unknown_fields.push(name);
                }
            }
        }
        Ok(self)
    }
}
