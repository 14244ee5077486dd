//! Converts between the messages of the `Keys` service and the catalog's types.

use proto::registry::v1 as pb;
use registry_catalog::keys::{Action, Entry, Failure, Key, KeyEvent, Op, OpResult};
use registry_core::registry::Error;

use crate::{api::convert::invalid, http::input::quote};

pub fn entry(from: &Entry) -> pb::KeyEntry {
    let mut entry = entry_without_value(from);
    entry.value = from.value.to_vec();
    entry
}

pub fn entry_without_value(Entry { key, value, meta }: &Entry) -> pb::KeyEntry {
    let mut entry = pb::KeyEntry::default();
    (entry.key, entry.value_bytes, entry.flags) = (key.to_string(), value.len() as u32, meta.flags);
    (entry.create_rev, entry.mod_rev) = (meta.create_rev, meta.mod_rev);
    (entry.session, entry.fence) = (meta.session.as_deref().unwrap_or_default().to_owned(), meta.fence);
    entry
}

pub fn change((revision, event): &(u64, KeyEvent)) -> pb::KeyChange {
    let mut change = pb::KeyChange::default();
    (change.revision, change.key) = (*revision, event.key.to_string());
    change.entry = event.entry.as_deref().map(entry);
    change
}

/// Reads the operation at a position. A field that its action does not use is an error, because it may be a condition.
pub fn operation((index, from): (usize, pb::KeyOperation)) -> Result<Op, Error> {
    let wrong = |field: &str, why: &str| invalid(&format!("operations[{index}].{field}"), why);
    let (name, expected) = (from.action.as_str(), from.expected_revision);
    let is_put = matches!(name, "put" | "put_unless_held");
    let unused = [
        ("value", !from.value.is_empty() && !is_put),
        ("flags", from.flags != 0 && !is_put),
        ("expected_revision", expected.is_some() && !matches!(name, "put" | "check_revision")),
        ("fence", from.fence != 0 && name != "check_fence"),
    ];
    let action =
        match name {
            "get" => Action::Get { required: false },
            "list" => Action::List,
            "put" => Action::Put { value: from.value.into(), flags: from.flags, expected },
            "put_unless_held" => {
                Action::Restore { value: Some(from.value.into()), flags: from.flags, replace: true }
            }
            "delete" => Action::Delete { expected: None },
            "delete_prefix" => Action::DeletePrefix,
            "check_revision" => Action::CheckRevision(expected.ok_or_else(|| {
                wrong("expected_revision", "is missing: give 0 for a key that must not exist")
            })?),
            "check_fence" if from.fence == 0 => {
                return Err(wrong("fence", "is missing: give the lock's fencing number"));
            }
            "check_fence" => Action::CheckFence(from.fence),
            _ => {
                let known =
                    "get, list, put, put_unless_held, delete, delete_prefix, check_revision or check_fence";
                return Err(wrong("action", &format!("is {}; use {known}", quote(name))));
            }
        };
    if let Some((field, _)) = unused.iter().find(|(_, is_unused)| *is_unused) {
        return Err(wrong(
            field,
            &format!("does not apply to {name}: move it to an operation of its own, or omit it"),
        ));
    }
    if from.key.is_empty() {
        return Err(wrong("key", "is empty: give a key or a prefix"));
    }
    Ok(Op::new(from.key, action))
}

pub fn result(from: &OpResult) -> pb::KeyOperationResult {
    let mut result = pb::KeyOperationResult::default();
    match from {
        OpResult::Entries(entries) => result.entries = entries.iter().map(|found| entry(found)).collect(),
        OpResult::Meta(meta) => result.mod_rev = meta.mod_rev,
        OpResult::Deleted(count) => result.deleted = *count,
        OpResult::None => {}
    }
    result
}

pub fn failure((index, from): &(u32, Failure)) -> pb::KeyOperationFailure {
    let mut failure = pb::KeyOperationFailure::default();
    (failure.index, failure.message) = (*index, from.to_string());
    if let Failure::Revision { current } = from {
        failure.current_revision = *current;
    }
    failure
}

/// Returns a token that needs no escaping in a URL.
pub fn page_token(cluster_id: &str, revision: u64, last_key: &str) -> String {
    format!("{cluster_id}.{revision}.{}", hex::encode(last_key))
}

/// Returns the revision and the key of a token, or `None` for the first page.
pub fn read_page_token(token: &str, cluster_id: &str) -> Result<Option<(u64, Key)>, Error> {
    let parse = || {
        let (revision, key) = token.strip_prefix(cluster_id)?.strip_prefix('.')?.split_once('.')?;
        Some((revision.parse::<u64>().ok()?, Key::from(String::from_utf8(hex::decode(key).ok()?).ok()?)))
    };
    match parse() {
        None if !token.is_empty() => Err(invalid(
            "page_token",
            "is not a next_page_token of this cluster: list again from the first page",
        )),
        position => Ok(position),
    }
}
