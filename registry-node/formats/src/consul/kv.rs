//! The requests and responses of `/v1/kv`.

use base64::{display::Base64Display, engine::general_purpose::STANDARD};
use registry_catalog::keys::{Action, Entry, Meta};
use serde::{Serialize, Serializer};

use super::{Error, Query, quote};

/// A key as Consul shows it.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Pair<'a> {
    lock_index: u64,
    key: &'a str,
    flags: u64,
    #[serde(serialize_with = "base64_or_null")]
    value: &'a [u8],
    #[serde(skip_serializing_if = "Option::is_none")]
    session: Option<&'a str>,
    create_index: u64,
    modify_index: u64,
}

impl<'a> Pair<'a> {
    /// Shows `entry` with its value.
    pub fn of(entry: &'a Entry) -> Self {
        Pair { value: &entry.value[..], ..Pair::without_value(&entry.key, &entry.meta) }
    }

    pub(super) fn without_value(key: &'a str, meta: &'a Meta) -> Self {
        Pair {
            lock_index: meta.lock_index,
            key,
            flags: meta.flags,
            value: &[],
            session: meta.session.as_deref(),
            create_index: meta.create_rev,
            modify_index: meta.mod_rev,
        }
    }

    pub(super) fn missing(key: &'a str) -> Self {
        Pair { key, ..Pair::default() }
    }
}

fn base64_or_null<S: Serializer>(value: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    match value {
        [] => serializer.serialize_none(),
        _ => serializer.collect_str(&Base64Display::new(value, &STANDARD)),
    }
}

/// Returns `key` up to the end of the first `separator` after `prefix`, with which it must start.
pub fn folder<'a>(key: &'a str, prefix: &str, separator: &str) -> &'a str {
    let found = key[prefix.len()..].find(separator).filter(|_| !separator.is_empty());
    found.map_or(key, |at| &key[..prefix.len() + at + separator.len()])
}

/// Returns `path` without empty, `.` and `..` segments, if it has any. Consul redirects to that path.
pub fn cleaned(path: &str) -> Option<String> {
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => segments.truncate(segments.len().saturating_sub(1)),
            _ => segments.push(segment),
        }
    }
    segments.extend(path.ends_with('/').then_some(""));
    Some(segments.join("/")).filter(|clean| clean != path)
}

/// Reads a PUT.
pub fn put(query: &Query, body: &[u8]) -> Result<Action, Error> {
    refuse_together(query, &["cas", "acquire", "release"])?;
    let (value, flags) = (body.into(), number(query, "flags")?.unwrap_or(0));
    match (query.get("acquire"), query.get("release")) {
        (Some(""), _) | (_, Some("")) => {
            Err(Error("missing session: give the ID from session/create".into()))
        }
        (Some(session), _) => Ok(Action::Acquire { value, flags, session: session.into() }),
        (_, Some(session)) => Ok(Action::Release { value, flags, session: session.into() }),
        (None, None) => Ok(Action::Put { value, flags, expected: number(query, "cas")? }),
    }
}

/// Reads a DELETE.
pub fn delete(query: &Query) -> Result<Action, Error> {
    refuse_together(query, &["cas", "recurse"])?;
    match query.flag("recurse")? {
        Some(true) => Ok(Action::DeletePrefix),
        Some(false) => Err(Error("in Consul, recurse deletes the prefix whatever its value: to delete one key, remove the parameter".into())),
        None => Ok(Action::Delete { expected: number(query, "cas")? }),
    }
}

fn refuse_together(query: &Query, names: &[&str]) -> Result<(), Error> {
    match names.iter().filter(|name| query.get(name).is_some()).count() {
        0 | 1 => Ok(()),
        _ => Err(Error(format!("Conflicting flags: give only one of {}", names.join(", ")))),
    }
}

fn number(query: &Query, name: &str) -> Result<Option<u64>, Error> {
    let Some(text) = query.get(name) else { return Ok(None) };
    let invalid =
        |_| Error(format!("invalid {name} {}: use a whole number from 0 to {}", quote(text), u64::MAX));
    text.parse().map(Some).map_err(invalid)
}
